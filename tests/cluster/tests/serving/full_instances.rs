//! Instances without a free sandbox or without memory: their requests wait where new instances can take them.

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};
use serde_json::Value;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

const HOST: &str = "full.localhost";

const TWO_SANDBOXES: &str = "reuse: {mode: serial, sandboxes: 2}\n      resources: {queue: {wait: WAIT}}";

/// Fewer than 32 sandboxes fit.
const LITTLE_MEMORY: &str = "resources: {memory: 4Mi, instanceMemory: 4Mi, queue: {wait: WAIT}}";

fn manifest(limit: &str, wait: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: full}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: 1}}\n      routes: [{{host: {HOST}, timeout: 10m}}]\n      {}\n",
        guest("slow").display(),
        limit.replace("WAIT", wait)
    )
}

/// Sends `count` requests that hold their sandbox until their connection is dropped.
async fn hold(node: &Node, count: usize) -> Vec<TcpStream> {
    // The memory of a sandbox is known after the first request.
    eventually("an answer", || async { raw::get(&node.http, HOST, "/?ms=1").await.ok().filter(|answer| answer.status == 200) }).await;
    let mut connections = Vec::new();
    for _ in 0..count {
        let mut connection = TcpStream::connect(&node.http).await.expect("the gateway listens");
        connection.write_all(format!("GET /?ms=600000 HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await.expect("it reads");
        connections.push(connection);
    }
    connections
}

/// Waits until the requests in flight, by instance and without idle instances, are as `wanted`.
async fn until_in_flight(node: &Node, what: &str, wanted: impl Fn(&[u64]) -> bool) {
    eventually(what, || async {
        let top: Value = serde_json::from_str(&node.shoal(&["top", "instances", "-o", "json"]).out).ok()?;
        let instances = top["instances"].as_array().or(top["items"].as_array()).or(top.as_array())?;
        let counts: Vec<u64> = instances.iter().filter_map(|instance| instance["inFlight"].as_u64()).filter(|count| *count > 0).collect();
        wanted(&counts).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_for_a_sandbox_go_to_new_instances_on_any_node() {
    let cluster = Cluster::start(1, 1).await;
    let server = &cluster.nodes[0];
    server.apply(&manifest(TWO_SANDBOXES, "1m")).expect(0);
    for node in &cluster.nodes {
        let held = hold(node, 8).await;
        until_in_flight(server, "one full instance", |counts| counts == [2]).await;
        server.shoal(&["scale", "full/web=4"]).expect(0);
        until_in_flight(server, "four full instances", |counts| counts == [2; 4]).await;
        drop(held);
        until_in_flight(server, "no requests", <[u64]>::is_empty).await;
        server.shoal(&["scale", "full/web=1"]).expect(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_for_memory_go_to_new_instances_of_the_same_node() {
    let node = Node::start().await;
    node.apply(&manifest(LITTLE_MEMORY, "1m")).expect(0);
    let _held = hold(&node, 32).await;
    until_in_flight(&node, "one full instance", |counts| matches!(counts, [..32])).await;
    node.shoal(&["scale", "full/web=8"]).expect(0);
    until_in_flight(&node, "all requests in sandboxes", |counts| counts.len() > 1 && counts.iter().sum::<u64>() == 32).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waited_in_vain_names_what_the_instance_lacks() {
    for (limit, code) in [(TWO_SANDBOXES, "E0308"), (LITTLE_MEMORY, "E0311")] {
        let node = Node::start().await;
        node.apply(&manifest(limit, "100ms")).expect(0);
        let _held = hold(&node, 32).await;
        let refused =
            eventually("a refusal", || async { raw::get(&node.http, HOST, "/?ms=1").await.ok().filter(|answer| answer.status != 200) })
                .await;
        assert!(refused.status == 503 && refused.header("proxy-status").contains(code), "{refused:?}");
    }
}
