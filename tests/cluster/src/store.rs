//! The Store `data` with the bucket `notes`, and the app that exposes it over HTTP.

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::Value;

use crate::{
    cluster::Cluster,
    eventually, guest,
    node::Node,
    raw::{self, Answer},
};

pub const STORE: &str = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: data}\nspec: {buckets: {notes: {}}}\n";

/// The keys of the bucket in the API.
pub const KEYS: &str = "/v1/namespaces/default/stores/data/buckets/notes/keys";

/// An app of the sample `name` on every node, at `NAME.localhost`. `fields` are further fields of its component.
pub fn app(name: &str, fields: &str) -> String {
    let component = format!(
        "source: {}, scale: {{perNode: true}}, routes: [{{host: {name}.localhost}}], {fields}",
        guest(&name.replace('-', "_")).display()
    );
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{{component}}}}}}}\n")
}

/// The Store and the app `notes`.
pub fn notes() -> String {
    format!("{STORE}---\n{}", app("notes", "links: {store: {notes: {to: data, bucket: notes, access: write}}}"))
}

/// Sends a request to the bucket through the app `notes` behind the gateway `address`.
pub async fn request(address: &str, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> anyhow::Result<Answer> {
    let request = Request::builder().method(method).uri(target).header("host", "notes.localhost");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    raw::send(address, request.body(Full::new(Bytes::from(body.to_owned())))?).await
}

/// The Store as `shoal get` shows it; none while no majority answers.
pub fn status(node: &Node) -> Option<Value> {
    status_of(node, "data")
}

fn status_of(node: &Node, name: &str) -> Option<Value> {
    let store: Value = serde_json::from_str(&node.shoal(&["get", "store", name, "-o", "json"]).out).ok()?;
    Some(store["status"].clone()).filter(|status| status["storage"].is_object())
}

/// Waits until the storage group has `voters` and a leader among the nodes of `cluster`, and returns the position of that.
pub async fn until_voters(cluster: &Cluster, voters: usize) -> usize {
    until_voters_of(cluster, "data", voters).await
}

async fn until_voters_of(cluster: &Cluster, store: &str, voters: usize) -> usize {
    eventually("the voters of the storage group", || async {
        let storage = status_of(&cluster.nodes[0], store)?["storage"].take();
        let leader = cluster.nodes.iter().position(|node| node.ready()["node"] == storage["leader"]);
        leader.filter(|_| storage["voters"].as_array().is_some_and(|names| names.len() == voters))
    })
    .await
}

/// Whether the server with the metrics address `metrics` considers itself the leader of the storage group.
pub async fn leads(metrics: &str) -> bool {
    raw::get(metrics, "localhost", "/metrics").await.is_ok_and(|page| page.body.contains("\nshoal_store_leads 1\n"))
}

/// Waits until the metrics of `node` have `line`.
pub async fn until_metric(node: &Node, line: &str) {
    eventually(line, || async {
        raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body.lines().any(|one| one == line).then_some(())
    })
    .await;
}

/// The position of the node that leads a storage group of all nodes of `cluster`, also where no Store shows that group.
pub async fn until_leader(cluster: &Cluster) -> usize {
    // Written past the back end of the node, because its `spec` has another form.
    let probe = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: probe}\nspec:\n  buckets: {a: {maxBytes: 4Ki}}\n";
    eventually("a Store of the servers", || async { (cluster.nodes[0].apply(probe).code == 0).then_some(()) }).await;
    until_voters_of(cluster, "probe", cluster.nodes.len()).await
}
