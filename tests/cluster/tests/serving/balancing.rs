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

/// The requests of each node, once they are `total` together.
async fn until_in_flight(cluster: &Cluster, total: usize) -> Vec<usize> {
    eventually("the requests of all nodes", || async {
        let mut counts = Vec::new();
        for node in &cluster.nodes {
            counts.push(metric(node, "requests_in_flight").await as usize);
        }
        (counts.iter().sum::<usize>() == total).then_some(counts)
    })
    .await
}

/// Gives each node the four requests that a gateway keeps for one core. They last until their connections are dropped. On a busy
/// machine the requests of a debug build count as CPU-heavy and are forwarded earlier, so each belongs to the node that it has reached.
async fn make_busy(cluster: &Cluster) -> Vec<Vec<TcpStream>> {
    for node in &cluster.nodes {
        eventually("the route", || async { raw::get(&node.http, HOST, "/").await.ok().filter(|answer| answer.status == 200) }).await;
    }
    let mut held: Vec<Vec<TcpStream>> = cluster.nodes.iter().map(|_| Vec::new()).collect();
    while let Some(least) = (0..held.len()).min_by_key(|at| held[*at].len()).filter(|at| held[*at].len() < 4) {
        // Their responses tell the gateway the load of the other nodes.
        forwarded_of(&cluster.nodes[least], 3).await;
        let total = held.iter().map(Vec::len).sum();
        until_in_flight(cluster, total).await;
        let mut connection = TcpStream::connect(&cluster.nodes[least].http).await.unwrap();
        connection.write_all(format!("GET /sleep HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await.unwrap();
        let counts = until_in_flight(cluster, total + 1).await;
        if let Some((own, _)) = held.iter_mut().zip(counts).find(|(own, count)| own.len() < *count && *count <= 4) {
            own.push(connection);
        }
    }
    held
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_stay_while_all_nodes_are_busy_and_leave_when_others_are_idle() {
    let cluster = Cluster::start(1, 2).await;
    cluster.nodes[0].apply(&manifest()).expect(0);
    let mut held = make_busy(&cluster).await;
    for node in &cluster.nodes {
        eventually("a first hop", || async { (forwarded_of(node, 10).await > 0).then_some(()) }).await;
        let forwarded = forwarded_of(node, 100).await;
        assert!(forwarded <= 10, "{forwarded} of 100 requests went to equally busy nodes");
    }
    held.truncate(1);
    eventually("hops to the idle nodes", || async { (forwarded_of(&cluster.nodes[0], 20).await == 20).then_some(()) }).await;
}
