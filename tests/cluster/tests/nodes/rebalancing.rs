//! Instances spread over the nodes from the start, and again when a node joins.

use std::collections::BTreeMap;

use cluster_tests::{DEADLINE, cluster::Cluster, eventually, guest, load::Load, node::Node, raw};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

/// An app of the guest `keeper` with the host `NAME.localhost`.
pub fn keeper(name: &str, fields: &str) -> String {
    let source = guest("keeper");
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web: {{source: {}, routes: [{{host: {name}.localhost}}], \
         resources: {{memory: 8Mi, instanceMemory: 16Mi}}, {fields}}}\n",
        source.display()
    )
}

/// The instances in `phase` whose id starts with `prefix`, counted by node.
pub fn instances(node: &Node, prefix: &str, phase: &str) -> BTreeMap<String, usize> {
    let list: serde_json::Value = serde_json::from_str(&node.shoal(&["get", "instances", "-o", "json"]).expect(0).out).expect("JSON");
    let mut counts = BTreeMap::new();
    for instance in list["items"].as_array().expect("a list") {
        if instance["phase"] == phase && instance["instance"].as_str().is_some_and(|id| id.starts_with(prefix)) {
            *counts.entry(instance["node"].as_str().expect("a node").to_owned()).or_default() += 1;
        }
    }
    counts
}

/// A response that never ends.
struct Stream(BufReader<TcpStream>);

impl Stream {
    async fn open(node: &Node, host: &str) -> Self {
        let mut connection = TcpStream::connect(&node.http).await.expect("the gateway listens");
        connection.write_all(format!("GET /drip?every=50 HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).await.expect("the request is sent");
        let mut stream = Self(BufReader::new(connection));
        stream.read_pieces(1).await;
        stream
    }

    async fn read_pieces(&mut self, mut pieces: usize) {
        while pieces > 0 {
            let mut line = String::new();
            let read = timeout(DEADLINE, self.0.read_line(&mut line)).await.expect("the stream goes on").expect("it is readable");
            assert!(read > 0, "the stream was cut");
            pieces -= usize::from(line.contains("drip"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_apps_with_one_artifact_spread_from_the_start() {
    cluster_tests::shared_code::disable();
    let cluster = Cluster::start(1, 2).await;
    let server = &cluster.nodes[0];
    let apps: Vec<String> = (0..12).map(|number| keeper(&format!("app{number}"), "scale: {min: 0, max: 5}")).collect();
    server.apply(&apps.join("---\n")).expect(0);
    // A node that stalls loses instances, and gets them back.
    eventually("four instances on each node", || async { instances(server, "app", "ready").into_values().eq([4, 4, 4]).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_down_by_hand_keeps_the_instance_with_a_stream() {
    let node = Node::start().await;
    let metric = async |name: &str| {
        let page = raw::get(&node.metrics, "localhost", "/metrics").await.expect("the node answers").body;
        page.lines().find(|line| line.starts_with(name)).and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).unwrap_or_default()
    };
    // Each instance takes one stream. Without the load the younger one would stop.
    node.apply(&keeper("feed", "scale: {replicas: 1}").replace("memory: 8Mi", "maxInFlight: 1, memory: 8Mi")).expect(0);
    let first = Stream::open(&node, "feed.localhost").await;
    node.shoal(&["scale", "feed/web=2"]).expect(0);
    let _second = Stream::open(&node, "feed.localhost").await;
    drop(first);
    eventually("one stream", || async { (metric("shoal_gateway_requests_in_flight{").await == 1).then_some(()) }).await;
    let reports = metric("shoal_load_reports_total").await;
    eventually("a load report", || async { (metric("shoal_load_reports_total").await > reports + 2).then_some(()) }).await;
    node.shoal(&["scale", "feed/web=1"]).expect(0);
    assert_eq!(instances(&node, "feed/web.2", "ready").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_gets_its_share_without_a_failed_request_or_a_cut_stream() {
    cluster_tests::shared_code::disable();
    let mut cluster = Cluster::start(1, 0).await;
    let pinned = keeper("pinned", "scale: {replicas: 2}, placement: {rebalance: false}");
    cluster.nodes[0].apply(&format!("{}---\n{pinned}", keeper("feed", "scale: {replicas: 2}"))).expect(0);
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(Stream::open(&cluster.nodes[0], "feed.localhost").await);
    }
    let load = Load::paced(&cluster.nodes[0].http, "feed.localhost", 2, std::time::Duration::from_millis(10));

    cluster.join_worker("new").await;
    let server = &cluster.nodes[0];
    eventually("an instance of `feed` on each node", || async {
        instances(server, "feed/", "ready").into_values().eq([1, 1]).then_some(())
    })
    .await;
    let events = server.shoal(&["events"]).expect(0).out;
    assert!(events.contains("moved to new: node-a had 2 instances of `web`, new had 0"), "{events}");
    assert_eq!(instances(server, "pinned/", "ready"), [("node-a".to_owned(), 2)].into());

    load.answered(100).await;
    for stream in &mut streams {
        // More than can have waited in its buffers.
        let buffered = stream.0.fill_buf().await.expect("it is readable").len() / "drip\n".len();
        stream.read_pieces(buffered + 5).await;
    }
    assert_eq!(instances(server, "feed/", "draining"), [("node-a".to_owned(), 1)].into());
    drop(streams);
    eventually("the end of the moved instance", || async { instances(server, "feed/", "draining").is_empty().then_some(()) }).await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
}
