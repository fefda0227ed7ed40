//! How messages reach their handlers when a sandbox ends, a worker crashes, a node stops, or a component is idle or new.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{self, Node},
    queue::{QUEUE, topic, until_messages},
    raw, store,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::watch,
};

/// What a handler calls. It holds each request until it has a status to answer with.
struct Backend {
    address: String,
    status: watch::Sender<Option<u16>>,
    calls: Arc<AtomicUsize>,
}

impl Backend {
    async fn start(status: Option<u16>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend =
            Self { address: listener.local_addr().unwrap().to_string(), status: watch::Sender::new(status), calls: Arc::default() };
        let (status, calls) = (backend.status.subscribe(), backend.calls.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (mut status, calls) = (status.clone(), calls.clone());
                tokio::spawn(async move {
                    let _ = stream.read(&mut [0; 4096]).await;
                    calls.fetch_add(1, SeqCst);
                    let Ok(Some(status)) = status.wait_for(Option::is_some).await.map(|status| *status) else { return };
                    let _ =
                        stream.write_all(format!("HTTP/1.1 {status} -\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").as_bytes()).await;
                    let _ = stream.read_to_end(&mut Vec::new()).await;
                });
            }
        });
        backend
    }

    /// Applies a consumer without retries that calls this backend for each message.
    fn apply_consumer(&self, node: &Node, fields: &str) {
        let Self { address, .. } = self;
        let fields = format!("egress: {{allow: [\"http://{address}\"]}}, {fields}");
        let consumer = consumer("keeper", &format!("path: \"/ask?{address}/\", retries: 0"), &fields);
        node.apply_with_permissions(&format!("{QUEUE}{}", app("jobs", &[consumer]))).expect(0);
    }

    async fn until_calls(&self, calls: usize) {
        eventually("calls of the handler", || async { (self.calls.load(SeqCst) >= calls).then_some(()) }).await;
    }
}

fn consumer(source: &str, trigger: &str, fields: &str) -> String {
    let trigger = format!("triggers: {{messages: {{from: shop, topic: orders, deadLetter: dead, {trigger}}}}}");
    format!("{{source: {}, {trigger}, {fields}}}", guest(source).display())
}

/// An app with the components `c0`, `c1` and so on.
fn app(name: &str, components: &[String]) -> String {
    let components: String = components.iter().enumerate().map(|(number, fields)| format!("    c{number}: {fields}\n")).collect();
    format!("---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n{components}")
}

fn publish(node: &Node, count: usize) {
    (0..count).for_each(|_| drop(node.shoal(&["queue", "publish", "shop/orders", "order"]).expect(0)));
}

async fn until_logged(node: &Node, text: &str) {
    eventually(text, || async { node.shoal(&["logs", "jobs"]).out.contains(text).then_some(()) }).await;
}

/// The totals `handled` and `deadLettered`, once the topic is empty.
async fn fates(node: &Node) -> Value {
    let totals = until_messages(node, "orders", 0).await["totals"].take();
    json!([totals["handled"], totals["deadLettered"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_outlive_their_shared_sandbox_and_the_stop_of_their_node() {
    let mut node = Node::start().await;
    let backend = Backend::start(None).await;
    backend.apply_consumer(&node, "routes: [{host: jobs.localhost}], scale: {replicas: 1}, resources: {timeout: 5m}");
    publish(&node, 4);
    backend.until_calls(4).await;
    eventually("messages that run again", || async {
        raw::get(&node.http, "jobs.localhost", "/trap").await.ok()?;
        (backend.calls.load(SeqCst) > 4).then_some(())
    })
    .await;
    until_logged(&node, "(E0314: the sandbox ended) and runs again in a sandbox of its own").await;
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.expect("metrics").body;
    let repeated = metrics.lines().find(|line| line.starts_with("shoal_worker_deliveries_repeated_total{") && line.contains("\"sandbox\""));
    assert!(repeated.is_some_and(|line| !line.ends_with(" 0")), "{metrics}");

    node.terminate();
    eventually("the end of the gateway", || async { node.log().contains("gateway drain finished").then_some(()) }).await;
    backend.status.send_replace(Some(200));
    assert_eq!(node.wait_for_exit().await, 0);
    // A handler that was cut would now wait for ever.
    backend.status.send_replace(None);
    let node = Node::start_in(node.kill_supervisor(), &[]).await;
    assert_eq!(fates(&node).await, json!([4, 0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_crashes_its_worker_or_fills_its_instance_becomes_a_dead_letter() {
    let node = Node::start().await;
    let backend = Backend::start(None).await;
    backend.apply_consumer(&node, "scale: {replicas: 1}, resources: {timeout: 5m}");
    publish(&node, 1);
    for crash in 1..=5 {
        backend.until_calls(crash).await;
        node::kill(node.child("worker").expect("it runs the message"));
    }
    assert_eq!(fates(&node).await, json!([0, 1]));
    until_logged(&node, "failed at attempt 1 (its worker crashed 5 times) and goes to shop/dead").await;

    let hog = consumer("hog", "retries: 0", "scale: {replicas: 1}, resources: {memory: 16Mi, instanceMemory: 16Mi}");
    // A rollback would give the last message to the first revision.
    let manifest = node.write("hog.yaml", &app("jobs", &[hog]));
    node.shoal(&["apply", "--no-gate", "-f", manifest.to_str().expect("a temporary path is text")]).expect(0);
    publish(&node, 3);
    assert_eq!(fates(&node).await, json!([0, 4]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_consumer_gets_a_message_only_after_its_health_check() {
    let node = Node::start().await;
    let database = Backend::start(Some(200)).await;
    let path = format!("path: \"/forward?to={}\"", database.address);
    let fields = format!(
        "egress: {{allow: [\"http://{}\"]}}, health: {{http: {{{path}, interval: 100ms, timeout: 30s}}}}, scale: {{min: 0, max: 2, stabilize: {{down: 1s}}}}",
        database.address
    );
    node.apply_with_permissions(&format!("{QUEUE}{}", app("jobs", &[consumer("keeper", &format!("{path}, retries: 0"), &fields)])))
        .expect(0);
    eventually("an idle consumer on the worker", || async {
        std::fs::read_to_string(node.data().join("worker/assignment.json")).ok()?.contains("idleHealth").then_some(())
    })
    .await;
    database.status.send_replace(Some(503));
    publish(&node, 1);
    until_logged(&node, "messages of shop/orders wait for the health check GET /forward").await;
    assert_eq!(topic(&node, "orders").expect("a topic")["messages"], 1);
    database.status.send_replace(Some(200));
    assert_eq!(fates(&node).await, json!([1, 0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_and_idle_consumers_get_every_message_through_a_follower() {
    let cluster = Cluster::start(3, 0).await;
    let node = &cluster.nodes[0];
    node.apply(&format!("{QUEUE}---\n{}", store::STORE)).expect(0);
    store::until_voters(&cluster, 3).await;
    // On every node, and more than a worker has waiting pulls.
    let consumers = vec![consumer("hello", "", "scale: {perNode: true}, resources: {memory: 8Mi, instanceMemory: 8Mi}"); 45];
    let mut handled = 0;
    for (round, node) in (1..).zip(&cluster.nodes) {
        node.apply(&app(&format!("app{round}"), &consumers)).expect(0);
        assert_eq!(topic(node, "orders").expect("a topic")["consumers"].as_array().map(Vec::len), Some(round * consumers.len()));
        publish(node, 1);
        handled += round * consumers.len();
        assert_eq!(fates(node).await, json!([handled, 0]));
    }
}
