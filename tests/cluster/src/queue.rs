//! The Queue `shop`, and the app that publishes to it and consumes it.

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::Value;

use crate::{
    eventually, guest,
    node::Node,
    raw::{self, Answer},
    store::STORE,
};

pub const QUEUE: &str = "apiVersion: shoal.dev/v1\nkind: Queue\nmetadata: {name: shop}\nspec: {topics: {orders: {}, dead: {}}}\n";

/// The messages of the topic `orders` in the API.
pub const MESSAGES: &str = "/v1/namespaces/default/queues/shop/topics/orders/messages";

/// The Queue, the Store, and the app `orders`: `web` publishes on every node, and `consumer` has `scale` and the further `trigger` fields.
pub fn orders(scale: &str, trigger: &str) -> String {
    let source = guest("orders");
    let source = source.display();
    format!(
        "{QUEUE}---\n{STORE}---\napiVersion: shoal.dev/v1
kind: App
metadata: {{name: orders}}
spec:
  components:
    web:
      source: {source}
      scale: {{perNode: true}}
      routes: [{{host: orders.localhost}}]
      links: {{queue: {{queue: {{to: shop, topics: [orders]}}}}}}
    consumer:
      source: {source}
      scale: {scale}
      triggers: {{messages: {{from: shop, topic: orders, deadLetter: dead, {trigger}}}}}
      links: {{store: {{done: {{to: data, bucket: notes, access: write}}}}}}
"
    )
}

/// Sends a request to the Queue through the app behind the gateway `address`.
pub async fn request(address: &str, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> anyhow::Result<Answer> {
    let request = Request::builder().method(method).uri(target).header("host", "orders.localhost");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    raw::send(address, request.body(Full::new(Bytes::from(body.to_owned())))?).await
}

/// A topic as `shoal queue ls` shows it; none while no majority answers.
pub fn topic(node: &Node, name: &str) -> Option<Value> {
    let list: Value = serde_json::from_str(&node.shoal(&["queue", "ls", "-o", "json"]).out).ok()?;
    list["items"].as_array()?.iter().find(|topic| topic["name"] == name && topic["messages"].is_u64()).cloned()
}

/// Waits until the topic `name` holds `count` messages, and returns it.
pub async fn until_messages(node: &Node, name: &str, count: u64) -> Value {
    eventually("the messages of a topic", || async { topic(node, name).filter(|topic| topic["messages"] == count) }).await
}
