//! Messages per second through a Queue: published through the API, and settled by the smallest guest.

use std::time::{Duration, Instant};

use cluster_tests::{
    cluster::Cluster,
    guest,
    queue::{self, MESSAGES, QUEUE},
    session::Session,
};
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;

use crate::{Table, millis, percentile};

const CLIENTS: usize = 64;
const BODY_BYTES: usize = 256;

/// Publishes for `span`, and returns the milliseconds of each accepted message.
async fn publish(cluster: &Cluster, span: Duration) -> Vec<f64> {
    let start = Instant::now();
    let mut clients = JoinSet::new();
    for address in cluster.apis().iter().cycle().take(CLIENTS) {
        let mut session = Session::new(address);
        clients.spawn(async move {
            let mut spans = Vec::new();
            while start.elapsed() < span {
                let begun = Instant::now();
                let answer = session.call(Method::POST, MESSAGES, Some(json!({"body": "x".repeat(BODY_BYTES)})), "", span * 4).await;
                spans.extend(answer.is_ok_and(|(status, _)| status.is_success()).then(|| millis(begun.elapsed())));
            }
            spans
        });
    }
    clients.join_all().await.concat()
}

pub async fn throughput(span: Duration) -> Table {
    let cluster = Cluster::with_fast_elections(3).await;
    let node = &cluster.nodes[0];
    node.apply(&QUEUE.replace("orders: {}", "orders: {maxBytes: 512Mi}")).expect(0);
    queue::until_messages(node, "orders", 0).await;
    let row = |what: &str, count: usize, took: Duration, spans: &mut [f64]| {
        let mut latency = |percent| if spans.is_empty() { "-".to_owned() } else { format!("{:.1}", percentile(spans, percent)) };
        vec![what.to_owned(), format!("{:.0}", count as f64 / took.as_secs_f64()), latency(50), latency(99)]
    };
    let mut spans = publish(&cluster, span).await;
    let mut rows = vec![row("published, no consumer", spans.len(), span, &mut spans)];

    let trigger = "triggers: {messages: {from: shop, topic: orders, maxInFlight: 64}}";
    let component = format!("source: {}, scale: {{perNode: true}}, {trigger}", guest("hello").display());
    node.apply(&format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: sink}}\nspec: {{components: {{sink: {{{component}}}}}}}\n"
    ))
    .expect(0);
    let left = queue::topic(node, "orders").and_then(|topic| topic["messages"].as_u64()).unwrap_or_default();
    let start = Instant::now();
    queue::until_messages(node, "orders", 0).await;
    rows.push(row("backlog settled by `hello`", left as usize, start.elapsed(), &mut []));

    let start = Instant::now();
    let mut spans = publish(&cluster, span).await;
    queue::until_messages(node, "orders", 0).await;
    rows.push(row("published and settled by `hello`", spans.len(), start.elapsed(), &mut spans));
    cluster.stop().await;
    Table {
        title: "Messages through a Queue",
        how: format!(
            "three servers on one disk; {CLIENTS} clients spread over them publish messages of {BODY_BYTES} bytes through the API for {} s; the \
             consumer has an instance on each, with a fresh sandbox per message; the time runs until the topic is empty",
            span.as_secs()
        ),
        head: &["what", "messages/s", "publish p50 ms", "p99 ms"],
        rows,
    }
}
