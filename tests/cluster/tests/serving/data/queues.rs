//! Queues as components and the command line use them.

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::Node,
    on_both_backends,
    postgres::Backend,
    queue::{self, MESSAGES, QUEUE, orders, until_messages},
    raw,
    store::{STORE, until_metric},
};
use serde_json::{Value, json};

on_both_backends!(
    a_message_is_delivered_retried_and_dead_lettered,
    lag_scales_a_consumer_from_zero_and_back,
    messages_wait_for_a_consumer_and_are_deleted_only_on_request,
    commands_say_beforehand_how_many_messages_they_delete_or_repeat,
    a_message_keeps_its_identity_and_ends_in_a_ring,
    failed_messages_are_kept_unless_the_consumer_drops_them,
    an_event_starts_the_notice_period_of_failed_messages
);

/// Continues the manifest of `orders`. The consumer quotes this password when it refuses the message `poison`.
const CONSUMER_SECRET: &str = "      secrets: {URL: {secret: mail, key: url}}
---
apiVersion: shoal.dev/v1
kind: Secret
metadata: {name: mail}
spec: {data: {url: 'smtp://shop:poison@mail'}}
";

async fn until_logged(node: &Node, text: &str) {
    eventually(text, || async { node.shoal(&["logs", "orders"]).out.contains(text).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_masks_the_value_that_was_rotated_during_its_delivery() {
    let node = Node::start().await;
    node.apply(&(orders("{replicas: 1}", "retries: 0") + CONSUMER_SECRET)).expect(0);
    let publish = async |body| assert_eq!(queue::request(&node.http, "POST", "/orders", &[], body).await.expect("an answer").status, 202);
    publish("poison 6000 400").await;
    eventually("the delivery", || async {
        let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
        let is_delivery = |line: &str| line.starts_with("shoal_gateway_requests_in_flight") && line.contains("consumer");
        metrics.lines().any(|line| is_delivery(line) && line.ends_with(" 1")).then_some(())
    })
    .await;
    node.write("url", "smtp://shop:rotated@mail");
    node.run("secret set mail --from-file url=url").expect(0);
    until_messages(&node, "dead", 1).await;
    publish("harmless 0 400").await;
    until_messages(&node, "dead", 2).await;
    let peeked = node.run("queue peek shop/dead").expect(0).out;
    assert!(peeked.contains("cannot handle ***") && peeked.contains("cannot handle harmless"), "{peeked}");
    assert!(!node.run("logs orders").expect(0).out.contains("cannot handle poison"));
}

async fn a_message_is_delivered_retried_and_dead_lettered(backend: &mut Backend) {
    let cluster = Cluster::start(1, 1).await;
    backend.serve(&cluster.nodes[0]);
    let [server, worker] = &cluster.nodes[..] else { panic!("two nodes") };
    let applied = server.apply(&(orders("{replicas: 2}", "retries: 1") + CONSUMER_SECRET)).expect(0);
    assert!(applied.err.contains("queue/shop created") && applied.err.contains("consume the topic shop/orders"), "{applied:?}");
    let post = async |target: &str, headers: &[(&str, &str)], body: &str| {
        let answer = queue::request(&worker.http, "POST", target, headers, body).await.expect("an answer");
        (answer.status, serde_json::from_str::<Value>(&answer.body).unwrap_or_else(|_| panic!("{answer:?}")))
    };
    let headers = [("idempotency-key", "one"), ("content-type", "text/plain"), ("ce-type", "order.placed"), ("x-shoal-attempt", "9")];
    let (status, first) = post("/orders", &headers, "once").await;
    assert_eq!((status, &first["duplicate"]), (202, &json!(false)));
    assert_eq!(post("/orders", &headers, "once").await, (202, json!({"id": first["id"], "duplicate": true})));
    let mut ids = vec![first["id"].as_u64().expect("an id")];
    for (query, body) in [("", "flaky 0 503 1"), ("", "broken 0 500"), ("", "poison 0 400"), ("?delay=1h", "later")] {
        ids.extend(post(&format!("/orders{query}"), &[], body).await.1["id"].as_u64());
    }
    let [once, _, broken, poison, later] = ids[..] else { panic!("{ids:?}") };
    assert!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");
    assert_eq!(post("/dead", &[], "unlinked").await.0, 403);
    assert_eq!(post("/orders", &[], &"x".repeat((256 << 10) + 1)).await.0, 413);

    let topic = until_messages(server, "orders", 1).await;
    assert_eq!(topic["consumers"], json!([{"component": "orders/consumer", "lag": 0, "delayed": 1}]));
    assert_eq!(topic["totals"], json!({"published": 5, "handled": 2, "retried": 2, "deadLettered": 2, "dropped": 0, "expired": 0}));
    for name in ["once", "flaky"] {
        assert_eq!(server.shoal(&["store", "get", "data/notes", name]).expect(0).out, "1");
    }
    until_logged(server, &format!("once: attempt 1 of /queues/shop/orders {once}-")).await;
    until_logged(server, " order.placed text/plain").await;
    until_logged(
        server,
        &format!("message {broken} of shop/orders failed at attempt 1 (status 500: cannot handle broken) and will be redelivered in "),
    )
    .await;
    until_logged(
        server,
        &format!("message {broken} of shop/orders failed at attempt 2 (status 500: cannot handle broken) and goes to shop/dead"),
    )
    .await;
    let lines = server.shoal(&["logs", "orders", "-o", "json"]).expect(0).out;
    let failure: Value = serde_json::from_str(
        lines.lines().find(|line| line.contains(&format!("message {broken} of shop/orders failed at attempt 2"))).expect("a line"),
    )
    .expect("JSON");
    let of_request = server.shoal(&["logs", "orders", "--request", failure["requestId"].as_str().expect("an id")]).expect(0).out;
    assert!(of_request.contains("broken: attempt 2") && of_request.contains("goes to shop/dead"), "{of_request}");
    let peeked = server.shoal(&["queue", "peek", "shop/dead"]).expect(0).out;
    assert!(peeked.contains("status 400: cannot handle ***") && peeked.contains("broken 0 500"), "{peeked}");
    // The exit code depends on whether the workers have reported the failed attempts yet.
    let why = server.shoal(&["why", "orders/consumer"]).out;
    assert!(why.contains("consumes shop/orders: lag 0, 1 delayed") && why.contains("shop/dead holds 2 messages\n"), "{why}");
    let mistyped = server.apply(&orders("{replicas: 2}", "").replace("from: shop", "from: shpo"));
    assert!(mistyped.code != 0 && mistyped.err.contains("did you mean `shop`? Otherwise add the document"), "{mistyped:?}");
    until_metric(server, "shoal_queue_messages{namespace=\"default\",queue=\"shop\",topic=\"dead\"} 2").await;

    let retried = server.shoal(&["queue", "retry", "shop/dead"]).expect(0);
    assert_eq!(retried.out, "shop/dead: 2 messages requeued\n");
    assert!(retried.err.contains("2 messages to be delivered again"), "{retried:?}");
    eventually("the dead letter under its first id", || async {
        let logs = server.shoal(&["logs", "orders"]).out;
        let events: Vec<&str> =
            logs.lines().filter_map(|line| line.split(&format!("poison: attempt 1 of /queues/shop/orders {poison}-")).nth(1)).collect();
        matches!(events[..], [first, again] if first == again).then_some(())
    })
    .await;
    assert!(server.shoal(&["queue", "retry", "shop/orders", &later.to_string()]).expect(1).err.contains("only dead letters"));
}

async fn lag_scales_a_consumer_from_zero_and_back(backend: &mut Backend) {
    let node = backend.node().await;
    node.apply(&orders("{min: 0, max: 4, stabilize: {down: 1s}}", "maxInFlight: 2")).expect(0);
    let events = || node.shoal(&["get", "events"]).expect(0).out;
    eventually("an idle consumer", || async { events().contains("no requests for").then_some(()) }).await;
    // One after the other, a slow machine would publish no faster than a single instance consumes.
    let publish =
        async |number| queue::request(&node.http, "POST", "/orders", &[], &format!("m{number} 500")).await.expect("an answer").status;
    assert_eq!(futures_util::future::join_all((0..60).map(publish)).await, [202; 60]);
    eventually("four instances", || async {
        let app: Value = serde_json::from_str(&queue::request(&node.http, "GET", "/app", &[], "").await.ok()?.body).ok()?;
        (app["components"]["consumer"]["instances"] == 4).then_some(())
    })
    .await;
    assert!(events().contains("messages to handle"), "{}", events());
    assert_eq!(until_messages(&node, "orders", 0).await["totals"]["handled"], 60);
    eventually("an idle consumer again", || async { (events().matches("no requests for").count() > 1).then_some(()) }).await;
}

async fn messages_wait_for_a_consumer_and_are_deleted_only_on_request(backend: &mut Backend) {
    let node = backend.node().await;
    let app = orders("{replicas: 1}", "");
    assert!(node.apply(&app.replace(QUEUE, "")).expect(6).err.contains("kind: Queue"));
    node.apply(&QUEUE.replace("dead: {}", "dead: {maxBytes: 4Ki}, short: {retention: 100ms}")).expect(0);
    for topic in ["shop/orders", "shop/dead", "shop/short"] {
        assert!(node.shoal(&["queue", "publish", topic, "early"]).expect(0).out.starts_with(&format!("{topic}: message ")));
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
    let unconfirmed = node.shoal(&["delete", "queue", "shop", "--with-data"]);
    assert!(unconfirmed.code != 0 && unconfirmed.err.contains("deleting the topic `shop/dead` deletes 1 message"), "{unconfirmed:?}");
    assert!(node.shoal(&["queue", "purge", "shop/dead"]).err.contains("shop/dead holds 1 message"));
    assert_eq!(node.shoal(&["queue", "purge", "shop/dead", "--yes"]).expect(0).out, "shop/dead: 1 message deleted\n");
    assert_eq!(until_messages(&node, "dead", 0).await["totals"]["purged"], 1);
    node.shoal(&["delete", "queue", "shop", "--yes"]).expect(0);
}

/// The Queue, the Store, and the app `shop` with `consumers` of the topic `orders`, of which only `mail` and `mailer` run.
fn shop(consumers: &[&str]) -> String {
    let source = guest("orders");
    let component = |name: &&str| {
        let replicas = u8::from(name.starts_with("mail"));
        format!("    {name}: {{scale: {{replicas: {replicas}}}, triggers: {{messages: {{from: shop, topic: orders}}}}}}\n")
    };
    let defaults = format!("{{source: {}, links: {{store: {{done: {{to: data, bucket: notes, access: write}}}}}}}}", source.display());
    let components: String = consumers.iter().map(component).collect();
    format!(
        "{QUEUE}---\n{STORE}---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  defaults: {defaults}\n  components:\n{components}"
    )
}

async fn until_lags(node: &Node, expected: &[(&str, u64)]) -> Value {
    let expected: Value =
        expected.iter().map(|(name, lag)| json!({"component": format!("shop/{name}"), "lag": lag, "delayed": 0})).collect();
    eventually("the lag of the consumers", || async { queue::topic(node, "orders").filter(|topic| topic["consumers"] == expected) }).await
}

async fn commands_say_beforehand_how_many_messages_they_delete_or_repeat(backend: &mut Backend) {
    let node = backend.node().await;
    let run = |words: &[&str], manifest: &str| {
        let path = node.write("shop.yaml", manifest);
        node.shoal(&[words, &["-q", "-f", path.to_str().expect("a temporary path is text")]].concat()).err
    };
    let said_once = |err: String, text: &str| assert_eq!(err.matches(text).count(), 1, "{text} in {err}");
    node.apply(&shop(&["mail", "stats"])).expect(0);
    until_lags(&node, &[("mail", 0), ("stats", 0)]).await;
    for _ in 0..2 {
        node.shoal(&["queue", "publish", "shop/orders", "order"]).expect(0);
    }
    until_lags(&node, &[("mail", 0), ("stats", 2)]).await;

    let apply = ["apply", "--accept-permissions", "--yes"];
    for words in [&["plan"][..], &apply] {
        let repeats = "`shop/mailer` starts with 2 messages that the topic `shop/orders` holds, also 2 that `shop/mail` has handled";
        said_once(run(words, &shop(&["mailer", "stats"])), repeats);
    }
    node.shoal(&["rollout", "promote", "shop"]).expect(0);
    assert_eq!(until_lags(&node, &[("mailer", 0), ("stats", 2)]).await["totals"]["replayed"], 2);
    let undone = node.shoal(&["rollout", "undo", "shop", "-q"]).expect(0);
    said_once(undone.err, "`shop/mail` starts with 2 messages");
    until_lags(&node, &[("mail", 0), ("stats", 2)]).await;

    said_once(run(&["plan"], &QUEUE.replace("orders: {}", "orders: {retention: 1ms}")), "`retention: 1ms` deletes 2 messages");
    said_once(run(&apply, &STORE.replace("notes: {}", "notes: {ttl: 1h}")), "does not change the expiry of 1 key");
    node.apply(&shop(&["audit"]).replace("kind: App\nmetadata: {name: shop}", "kind: App\nmetadata: {name: other}")).expect(0);
    eventually("a third consumer", || async { queue::topic(&node, "orders").filter(|topic| topic["consumers"][2].is_object()) }).await;
    said_once(node.shoal(&["delete", "app", "other", "--yes", "-q"]).expect(0).err, "`other/audit` drops 2 messages");
    assert_eq!(until_lags(&node, &[("mail", 0), ("stats", 2)]).await["totals"]["dropped"], 2);
    for words in [&["plan"][..], &apply] {
        said_once(run(words, &shop(&["mail"])), "removing the consumer `shop/stats` drops 2 messages of the topic `shop/orders`");
    }
    // The standby keeps its backlog for a rollback.
    until_lags(&node, &[("mail", 0), ("stats", 2)]).await;
    node.shoal(&["rollout", "promote", "shop"]).expect(0);
    assert_eq!(until_messages(&node, "orders", 0).await["totals"]["dropped"], 4);
}

async fn a_message_keeps_its_identity_and_ends_in_a_ring(backend: &mut Backend) {
    let node = backend.node().await;
    let back = format!(
        "    back: {{source: {}, triggers: {{messages: {{from: shop, topic: dead, deadLetter: orders}}}}}}\n",
        guest("orders").display()
    );
    node.apply(&(orders("{replicas: 1}", "") + &back)).expect(0);
    let headers = json!({"ce-specversion": "1.0", "ce-id": "order-7", "CE-Source": "/checkout", "ce-time": "2026-01-02T03:04:05Z"});
    let request = http::Request::post(MESSAGES).header("host", "localhost").header("content-type", "application/json");
    let request = request.body(json!({"body": "bad 0 400", "headers": headers}).to_string().into()).expect("a request");
    let answer = raw::send(&node.api, request).await.expect("an answer");
    assert_eq!(answer.status, 200, "{answer:?}");

    until_logged(&node, "is kept as the failed message").await;
    let topic = until_messages(&node, "orders", 0).await;
    assert_eq!([&topic["totals"]["published"], &topic["totals"]["dropped"], &topic["failed"]["messages"]], [2, 0, 1]);
    until_messages(&node, "dead", 0).await;
    eventually("three deliveries", || async {
        (node.shoal(&["logs", "orders"]).out.matches("bad: attempt 1 of /checkout order-7 ").count() == 3).then_some(())
    })
    .await;
}

async fn an_event_starts_the_notice_period_of_failed_messages(backend: &mut Backend) {
    let node = backend.node().await;
    node.apply(&orders("{replicas: 1}", "").replace("deadLetter: dead,", "").replace("orders: {}", "orders: {maxBytes: 4Ki}")).expect(0);
    let mut failed = Value::Null;
    while failed["bytes"].as_u64().is_none_or(|bytes| bytes <= 4 << 10) {
        node.shoal(&["queue", "publish", "shop/orders", "bad 0 400"]).expect(0);
        let has_failed = |topic: &Value| topic["failed"]["messages"] != failed["messages"];
        failed = eventually("a failed message", || async { queue::topic(&node, "orders").filter(has_failed) }).await["failed"].take();
    }
    // Without a recorded warning, the next expiry is in 14 days.
    eventually("an expiry within two hours", || async {
        let view: api::v1::FailedView = serde_json::from_value(queue::topic(&node, "orders")?["failed"].take()).ok()?;
        (u128::from(view.next_expiry_at.0.0) < std::time::UNIX_EPOCH.elapsed().ok()?.as_millis() + 7_200_000).then_some(())
    })
    .await;
    assert!(node.run("get events").out.contains("will soon delete the oldest to stay below 4Ki"));
    assert_eq!(queue::topic(&node, "orders").expect("the topic")["totals"]["dropped"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_failures_refuses_no_publisher() {
    let node = Node::start().await;
    node.apply(&orders("{replicas: 1}", "").replace("deadLetter: dead,", "").replace("orders: {}", "orders: {maxBytes: 4Ki}")).expect(0);
    let body = format!("bad 0 400{}", " ".repeat(2_500));
    for _ in 0..8 {
        let answer = queue::request(&node.http, "POST", "/orders", &[], &body).await.expect("an answer");
        assert_eq!(answer.status, 202, "{}", answer.body);
        until_messages(&node, "orders", 0).await;
    }
    assert!(queue::topic(&node, "orders").expect("the topic")["totals"]["dropped"].as_u64() > Some(0));
    assert!(node.run("get events").out.contains("will soon delete the oldest"));
}

async fn failed_messages_are_kept_unless_the_consumer_drops_them(backend: &mut Backend) {
    let node = backend.node().await;
    let manifest = |dead_letter: &str| orders("{replicas: 1}", "").replace("deadLetter: dead,", dead_letter);
    let until_total = async |name: &str, count: u64| {
        eventually(name, || async { queue::topic(&node, "orders").filter(|topic| topic["totals"][name] == count) }).await
    };
    node.apply(&manifest("")).expect(0);
    node.shoal(&["queue", "publish", "shop/orders", "bad 0 400"]).expect(0);
    let topic = until_total("deadLettered", 1).await;
    assert_eq!([&topic["messages"], &topic["bytes"], &topic["failed"]["messages"]], [0, 0, 1]);
    assert!(node.run("queue peek shop/orders --failed").expect(0).out.contains("status 400: cannot handle bad"));
    assert!(node.run("why orders/consumer").out.contains("keeps 1 message that failed"));
    node.until_says("get events", "keeps 1 failed message, each for 14 days").await;
    until_metric(&node, "shoal_queue_failed_messages{namespace=\"default\",queue=\"shop\",topic=\"orders\"} 1").await;

    assert_eq!(node.run("queue retry shop/orders").expect(0).out, "shop/orders: 1 message requeued\n");
    assert_eq!(until_total("deadLettered", 2).await["failed"]["messages"], 1);
    node.shoal(&["queue", "publish", "shop/orders", "later", "--delay", "1h"]).expect(0);
    assert_eq!(node.run("queue purge shop/orders --failed --yes").expect(0).out, "shop/orders: 1 failed message deleted\n");
    assert_eq!(until_messages(&node, "orders", 1).await["failed"], Value::Null);

    node.apply(&manifest("deadLetter: none,")).expect(0);
    // The earlier revision may still take the first messages.
    eventually("a dropped message", || async {
        node.shoal(&["queue", "publish", "shop/orders", "bad 0 400"]).expect(0);
        queue::topic(&node, "orders").filter(|topic| topic["totals"]["dropped"] != 0)
    })
    .await;
    until_logged(&node, "and is dropped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_are_not_retried_into_a_consumer_that_a_release_removes() {
    let node = Node::start().await;
    let manifest = orders("{replicas: 1}", "").replace("deadLetter: dead,", "");
    let until_failed = async |count: u64| {
        eventually("a failed message", || async { queue::topic(&node, "orders").filter(|topic| topic["totals"]["deadLettered"] == count) })
            .await
    };
    node.apply(&manifest).expect(0);
    node.shoal(&["queue", "publish", "shop/orders", "bad 0 400"]).expect(0);
    until_failed(1).await;
    let renamed = manifest.replace("    consumer:", "    worker:").replace("  components:", "  rollout: {watch: 1h}\n  components:");
    node.write("renamed.yaml", &renamed);
    node.run("apply renamed.yaml --accept-permissions --yes").expect(0);
    for flags in ["", "--to orders/consumer"] {
        let refused = node.run(&format!("queue retry shop/orders {flags}"));
        assert!(refused.code != 0 && refused.err.contains("removes the consumer `orders/consumer`"), "{refused:?}");
    }
    assert_eq!(node.run("queue retry shop/orders --to orders/worker").expect(0).out, "shop/orders: 1 message requeued\n");
    assert_eq!(until_failed(2).await["failed"]["messages"], 1);
}
