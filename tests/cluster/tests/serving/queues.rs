//! Queues as components and the command line use them.

use cluster_tests::{
    cluster::Cluster,
    eventually,
    node::Node,
    queue::{self, QUEUE, orders, until_messages},
    raw,
};
use serde_json::{Value, json};

async fn until_logged(node: &Node, text: &str) {
    eventually(text, || async { node.shoal(&["logs", "orders"]).out.contains(text).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_delivered_retried_and_dead_lettered() {
    let cluster = Cluster::start(1, 1).await;
    let [server, worker] = &cluster.nodes[..] else { panic!("two nodes") };
    let applied = server.apply(&orders("{replicas: 2}", "retries: 1")).expect(0);
    assert!(applied.err.contains("queue/shop created") && applied.err.contains("consume the topic shop/orders"), "{applied:?}");
    let post = async |target: &str, headers: &[(&str, &str)], body: &str| {
        let answer = queue::request(&worker.http, "POST", target, headers, body).await.expect("an answer");
        (answer.status, serde_json::from_str::<Value>(&answer.body).unwrap_or_else(|_| panic!("{answer:?}")))
    };
    let headers = [("idempotency-key", "one"), ("content-type", "text/plain"), ("ce-type", "order.placed"), ("x-shoal-attempt", "9")];
    assert_eq!(post("/orders", &headers, "once").await, (202, json!({"id": 1, "duplicate": false})));
    assert_eq!(post("/orders", &headers, "once").await, (202, json!({"id": 1, "duplicate": true})));
    for body in ["flaky 0 503 1", "broken 0 500", "poison 0 400"] {
        assert_eq!(post("/orders", &[], body).await.0, 202);
    }
    assert_eq!(post("/orders?delay=1h", &[], "later").await.0, 202);
    assert_eq!(post("/dead", &[], "unlinked").await.0, 403);
    assert_eq!(post("/orders", &[], &"x".repeat((256 << 10) + 1)).await.0, 413);

    let topic = until_messages(server, "orders", 1).await;
    assert_eq!(topic["consumers"], json!([{"component": "orders/consumer", "lag": 0, "delayed": 1}]));
    assert_eq!(topic["totals"], json!({"published": 5, "handled": 2, "retried": 2, "deadLettered": 2, "dropped": 0, "expired": 0}));
    for name in ["once", "flaky"] {
        assert_eq!(server.shoal(&["store", "get", "data/notes", name]).expect(0).out, "1");
    }
    until_logged(server, "once: attempt 1 of /queues/shop/orders 1-").await;
    until_logged(server, " order.placed text/plain").await;
    until_logged(server, "message 3 of shop/orders failed at attempt 1 (status 500: cannot handle broken) and comes again in ").await;
    until_logged(server, "message 3 of shop/orders failed at attempt 2 (status 500: cannot handle broken) and goes to shop/dead").await;
    let lines = server.shoal(&["logs", "orders", "-o", "json"]).expect(0).out;
    let failure: Value =
        serde_json::from_str(lines.lines().find(|line| line.contains("message 3 of shop/orders failed at attempt 2")).expect("a line"))
            .expect("JSON");
    let of_request = server.shoal(&["logs", "orders", "--request", failure["requestId"].as_str().expect("an id")]).expect(0).out;
    assert!(of_request.contains("broken: attempt 2") && of_request.contains("goes to shop/dead"), "{of_request}");
    let peeked = server.shoal(&["queue", "peek", "shop/dead"]).expect(0).out;
    assert!(peeked.contains("status 400: cannot handle poison") && peeked.contains("broken 0 500"), "{peeked}");
    let why = server.shoal(&["why", "orders/consumer"]).expect(0).out;
    assert!(why.contains("consumes shop/orders: lag 0, 1 delayed") && why.ends_with("shop/dead holds 2 messages\n"), "{why}");
    let mistyped = server.apply(&orders("{replicas: 2}", "").replace("from: shop", "from: shpo"));
    assert!(mistyped.code != 0 && mistyped.err.contains("did you mean `shop`? Otherwise add the document"), "{mistyped:?}");
    let metrics = raw::get(&server.metrics, "localhost", "/metrics").await.expect("metrics").body;
    assert!(metrics.contains("shoal_queue_messages{namespace=\"default\",queue=\"shop\",topic=\"dead\"} 2\n"), "{metrics}");

    assert_eq!(server.shoal(&["queue", "retry", "shop/dead"]).expect(0).out, "shop/dead: 2 messages given back\n");
    until_logged(server, "poison: attempt 1 of /queues/shop/orders 6").await;
    assert!(server.shoal(&["queue", "retry", "shop/orders", "5"]).expect(1).err.contains("only a dead letter"));
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_scales_a_consumer_from_zero_and_back() {
    let node = Node::start().await;
    node.apply(&orders("{min: 0, max: 4, stabilize: {down: 1s}}", "maxInFlight: 2")).expect(0);
    let events = || node.shoal(&["get", "events"]).expect(0).out;
    eventually("an idle consumer", || async { events().contains("no requests for").then_some(()) }).await;
    for number in 0..60 {
        assert_eq!(queue::request(&node.http, "POST", "/orders", &[], &format!("m{number} 500")).await.expect("an answer").status, 202);
    }
    eventually("four instances", || async {
        let app: Value = serde_json::from_str(&queue::request(&node.http, "GET", "/app", &[], "").await.ok()?.body).ok()?;
        (app["components"]["consumer"]["instances"] == 4).then_some(())
    })
    .await;
    assert!(events().contains("messages to handle"), "{}", events());
    assert_eq!(until_messages(&node, "orders", 0).await["totals"]["handled"], 60);
    eventually("an idle consumer again", || async { (events().matches("no requests for").count() > 1).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_for_a_consumer_and_are_deleted_only_on_request() {
    let node = Node::start().await;
    let app = orders("{replicas: 1}", "");
    assert!(node.apply(&app.replace(QUEUE, "")).expect(6).err.contains("kind: Queue"));
    node.apply(&QUEUE.replace("dead: {}", "dead: {maxBytes: 4Ki}, short: {retention: 100ms}")).expect(0);
    for topic in ["shop/orders", "shop/dead", "shop/short"] {
        assert_eq!(node.shoal(&["queue", "publish", topic, "early"]).expect(0).out, format!("{topic}: message 1 published\n"));
    }
    assert!(node.shoal(&["queue", "publish", "shop/dead", &"x".repeat(4_000)]).expect(1).err.contains("E0432"));
    assert_eq!(until_messages(&node, "short", 0).await["totals"]["expired"], 1);
    assert!(node.apply(&QUEUE.replace(", dead: {}", "")).expect(7).err.contains("shoal queue purge shop/dead"));

    node.apply(&app).expect(0);
    until_messages(&node, "orders", 0).await;
    assert_eq!(node.shoal(&["store", "get", "data/notes", "early"]).expect(0).out, "1");
    node.apply(&node.shoal(&["get", "queue", "shop", "-o", "yaml"]).expect(0).out).expect(0);
    assert!(node.shoal(&["delete", "queue", "shop", "--with-data", "--yes"]).expect(7).err.contains("still in use by component"));
    node.shoal(&["delete", "app", "orders", "--yes"]).expect(0);
    assert!(node.shoal(&["delete", "queue", "shop", "--yes"]).expect(7).err.contains("--with-data"));
    assert_eq!(node.shoal(&["queue", "purge", "shop/dead", "--yes"]).expect(0).out, "shop/dead: 1 message deleted\n");
    node.shoal(&["delete", "queue", "shop", "--yes"]).expect(0);
}
