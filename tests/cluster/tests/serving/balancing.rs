//! A request leaves a busy node only for a node that is less busy.

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

const HOST: &str = "busy.localhost";

/// With one sandbox, an instance can use one core on a machine of any size.
fn manifest() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: busy}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{perNode: true}}\n      routes: [{{host: {HOST}, timeout: 10m}}]\n      \
         reuse: {{mode: concurrent, sandboxes: 1, maxConcurrent: 100, maxRequests: 0}}\n",
        guest("hostile_p3").display()
    )
}

async fn metric(node: &Node, name: &str) -> u64 {
    let (text, name) = (raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body, format!("shoal_gateway_{name}"));
    text.lines().filter(|line| line.starts_with(&name)).map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// Sends `count` requests in a row, and returns how many of them `node` has forwarded.
async fn forwarded_of(node: &Node, count: u64) -> u64 {
    let before = metric(node, "requests_forwarded").await;
    for _ in 0..count {
        let answer = raw::get(&node.http, HOST, "/").await.unwrap();
        assert_eq!((answer.status, answer.header("x-shoal-load")), (200, ""), "{answer:?}");
    }
    metric(node, "requests_forwarded").await - before
}

/// Waits until the instances of all nodes together have `expected` requests.
async fn until_in_flight(cluster: &Cluster, expected: u64) {
    eventually("the requests of all nodes", || async {
        let mut total = 0;
        for node in &cluster.nodes {
            total += metric(node, "requests_in_flight").await;
        }
        (total == expected).then_some(())
    })
    .await;
}

/// Opens the four requests that a gateway keeps for one core, beside `others` on other nodes. They last until their connections are
/// dropped. On a stalling machine, requests may look CPU-heavy for a moment. The gateway then keeps only one, so this starts again.
async fn make_busy(cluster: &Cluster, node: &Node, others: u64) -> Vec<TcpStream> {
    eventually("the route", || async { raw::get(&node.http, HOST, "/").await.ok().filter(|answer| answer.status == 200) }).await;
    eventually("four local requests", || async {
        until_in_flight(cluster, others).await;
        eventually("a local instance", || async { (forwarded_of(node, 10).await == 0).then_some(()) }).await;
        let mut connections = Vec::new();
        for _ in 0..4 {
            let mut connection = TcpStream::connect(&node.http).await.unwrap();
            connection.write_all(format!("GET /sleep HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await.unwrap();
            connections.push(connection);
        }
        until_in_flight(cluster, others + 4).await;
        (metric(node, "requests_in_flight").await == 4).then_some(connections)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_stay_while_all_nodes_are_busy_and_leave_when_others_are_idle() {
    let cluster = Cluster::start(1, 2).await;
    cluster.nodes[0].apply(&manifest()).expect(0);
    let mut held = Vec::new();
    for node in &cluster.nodes {
        held.push(make_busy(&cluster, node, 4 * held.len() as u64).await);
    }
    for node in &cluster.nodes {
        eventually("a first hop", || async { (forwarded_of(node, 10).await > 0).then_some(()) }).await;
        let forwarded = forwarded_of(node, 100).await;
        assert!(forwarded <= 10, "{forwarded} of 100 requests went to equally busy nodes");
    }
    held.truncate(1);
    eventually("hops to the idle nodes", || async { (forwarded_of(&cluster.nodes[0], 20).await == 20).then_some(()) }).await;
}
