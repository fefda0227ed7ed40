//! A failing release costs no GET and no message; a canary keeps browsers and links on one revision; a release outlasts its leader.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    load::Load,
    node::{Node, kill},
    queue,
    raw::{self, Answer},
};
use http::Request;
use http_body_util::Full;
use serde_json::Value;

const HOST: &str = "shop.localhost";

/// The app `shop`, whose `web` calls `api`. `env` is that of both.
fn shop(env: &str, rollout: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  rollout: {rollout}\n  \
         defaults: {{source: {}, env: {env}, scale: {{replicas: 2}}}}\n  components:\n    \
         web: {{routes: [{{host: {HOST}}}], links: {{http: {{next: {{to: api}}}}}}}}\n    api: {{}}\n",
        guest("versioned").display()
    )
}

/// Applies `manifest` without waiting for its rollout.
fn begin(node: &Node, manifest: &str) {
    let path = node.write("release.yaml", manifest);
    node.shoal(&["apply", "--detach", "-f", path.to_str().expect("a path")]).expect(0);
}

async fn until_status(node: &Node, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || async {
        let answer = raw::get(&node.api, "localhost", "/v1/namespaces/default/apps/shop").await.ok()?;
        Some(serde_json::from_str::<Value>(&answer.body).ok()?["status"].take()).filter(&holds)
    })
    .await
}

async fn until_stage(node: &Node, stage: &str) -> Value {
    until_status(node, stage, |status| status["release"]["stage"] == stage).await
}

async fn send(node: &Node, method: &str, path: &str, headers: &[(&str, &str)]) -> Answer {
    let request = headers
        .iter()
        .fold(Request::builder().method(method).uri(path).header("host", HOST), |request, (name, value)| request.header(*name, *value));
    raw::send(&node.http, request.body(Full::new(Bytes::new())).expect("a request")).await.expect("the gateway answers")
}

fn load(node: &Node) -> Load {
    Load::paced(&node.http, HOST, 2, Duration::from_millis(5))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_fails_costs_no_get_and_one_that_hangs_only_its_trial() {
    let cluster = Cluster::start(1, 1).await;
    let node = &cluster.nodes[0];
    node.apply(&shop("{VERSION: good}", "{}")).expect(0);
    let loads = [load(node), load(&cluster.nodes[1])];
    for (revision, fault) in [(2, "always"), (3, "one-in-five"), (4, "hang")] {
        loads[0].answered(100).await;
        // The route gives up on a hanging request only after 30 s.
        begin(node, &shop(&format!("{{VERSION: bad, FAULT: {fault}}}, resources: {{timeout: 5s}}"), "{}"));
        let status = until_status(node, fault, |status| status["wanted"] == revision && status["release"]["stage"] == "rolledBack").await;
        assert_eq!((&status["serving"], &status["rollout"]["code"]), (&1.into(), &"E0435".into()), "{status}");
        assert_eq!(status["release"]["failure"]["request"], "GET /", "{status}");
    }
    for load in loads {
        load.answered(20).await;
        let counts = load.finish().await;
        let is_timeout = format!("{:?}", counts.first_bad).contains("504");
        assert!(counts.failed() <= u64::from(is_timeout), "{:?} beside {} good ones", counts.first_bad, counts.good.load(Relaxed));
    }
    let instances =
        until_status(node, "the end of the bad instances", |status| status["instances"].as_array().is_some_and(|all| all.len() == 4)).await;
    assert_eq!(instances["release"]["standby"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_without_traffic_is_watched_and_costs_three_posts() {
    let node = Node::start().await;
    node.apply(&shop("{VERSION: good}", "{}")).expect(0);
    node.apply(&shop("{VERSION: bad, FAULT: always}", "{watch: 1h}")).expect(0);
    let release = until_stage(&node, "watch").await["release"].take();
    assert_eq!((&release["standby"], &release["proven"]), (&4.into(), &false.into()), "{release}");
    let mut statuses = Vec::new();
    for _ in 0..8 {
        statuses.push(send(&node, "POST", "/orders", &[]).await.status);
    }
    assert_eq!(statuses, [500, 500, 500, 200, 200, 200, 200, 200]);
    let status = until_stage(&node, "rolledBack").await;
    assert_eq!(status["rollout"]["message"], "web failed 3 of 3 requests, such as POST /orders (500)");
    let why = node.shoal(&["why", "shop"]).expect(0).out;
    assert!(why.contains("shop runs r1; r2 was rolled back: web failed"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_auto_rollback_a_failed_gate_pauses_the_canary_and_why_says_so() {
    let node = Node::start().await;
    node.apply(&shop("{VERSION: good}", "{}")).expect(0);
    let load = load(&node);
    begin(&node, &shop("{VERSION: bad, FAULT: always}", "{steps: [{weight: 50, hold: 1h}], autoRollback: false}"));
    let status = until_status(&node, "the failed gate", |status| status["release"]["gateFailed"] == true).await;
    assert_eq!((&status["release"]["paused"], &status["serving"]), (&true.into(), &1.into()), "{status}");
    let why = node.shoal(&["why", "shop"]).expect(1).out;
    assert!(why.contains("it failed its gate") && why.contains("shoal rollout abort shop"), "{why}");
    node.shoal(&["rollout", "status", "shop"]).expect(3);
    assert!(load.finish().await.failed() >= 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_condemns_no_release() {
    let node = Node::start().await;
    node.apply(&shop("{VERSION: one}", "{}")).expect(0);
    node.apply(&shop("{VERSION: two}", "{watch: 1h}")).expect(0);
    for method in ["POST", "GET"] {
        for _ in 0..40 {
            assert_eq!(send(&node, method, "/outage", &[]).await.status, 500);
        }
    }
    assert_eq!(send(&node, "GET", "/", &[]).await.body, "two");
    until_status(&node, "the excused failures", |status| status["release"]["components"][0]["excused"].as_u64() >= Some(43)).await;
    node.shoal(&["rollout", "promote", "app/shop"]).expect(0);
    assert_eq!(until_stage(&node, "stable").await["serving"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_consumer_loses_no_message_and_a_poison_message_condemns_nothing() {
    let node = Node::start().await;
    let good = queue::orders("{replicas: 1}", "retries: 0");
    let broken = good.replace(
        &format!("consumer:\n      source: {}", guest("orders").display()),
        &format!("consumer:\n      source: {}", guest("crash").display()),
    );
    let status = || {
        serde_json::from_str::<Value>(&node.shoal(&["get", "app", "orders", "-o", "json"]).expect(0).out).expect("JSON")["status"].take()
    };
    let publish =
        async |body: &str| assert!(queue::request(&node.http, "POST", "/orders", &[], body).await.expect("an answer").status < 300);
    node.apply(&good).expect(0);
    node.apply_with_permissions(&broken).expect(0);
    for number in 0..30 {
        publish(&format!("order-{number}")).await;
    }
    eventually("the rollback", || async { (status()["release"]["stage"] == "rolledBack").then_some(()) }).await;
    queue::until_messages(&node, "orders", 0).await;
    assert_eq!(queue::topic(&node, "dead").expect("a topic")["messages"], 0);
    let handled = node.shoal(&["store", "ls", "data/notes"]).expect(0).out;
    assert_eq!(handled.matches("order-").count(), 30, "{handled}");

    node.apply_with_permissions(&good.replace("retries: 0", "retries: 0, maxInFlight: 3")).expect(0);
    for _ in 0..10 {
        publish("poison 0 422").await;
    }
    queue::until_messages(&node, "dead", 10).await;
    let excused = |release: &Value| release["components"].as_array()?.iter().find(|one| one["name"] == "consumer")?["excused"].as_u64();
    eventually("excused failures", || async { excused(&status()["release"]).filter(|count| *count > 0) }).await;
    assert_eq!(status()["serving"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_keeps_browsers_and_links_on_one_revision() {
    let cluster = Cluster::start(1, 1).await;
    let node = &cluster.nodes[0];
    node.apply(&shop("{VERSION: old}", "{}")).expect(0);
    begin(node, &shop("{VERSION: new}", "{steps: [{weight: 0}, {weight: 50}]}"));
    let token = until_stage(node, "step").await["release"]["previewToken"].as_str().expect("a token").to_owned();
    for gateway in &cluster.nodes {
        eventually("the preview", || async {
            (send(gateway, "GET", "/call", &[("shoal-preview", &token)]).await.body == "new new").then_some(())
        })
        .await;
        assert_eq!(send(gateway, "GET", "/call", &[("shoal-preview", "guessed"), ("cookie", "shoal-release=0")]).await.body, "old old");
    }

    node.shoal(&["rollout", "promote", "app/shop"]).expect(0);
    until_status(node, "the second step", |status| status["release"]["weight"] == 50).await;
    for gateway in &cluster.nodes {
        let answer = async |cookie: &str| send(gateway, "GET", "/call", &[("cookie", cookie)]).await.body;
        eventually("the weight", || async {
            for _ in 0..10 {
                (answer("shoal-release=49").await == "new new").then_some(())?;
            }
            Some(())
        })
        .await;
    }
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let page = send(node, "GET", "/call", &[("accept", "text/html")]).await;
        let cookie = page.header("set-cookie").split(';').next().unwrap_or_default();
        assert_eq!(send(&cluster.nodes[1], "POST", "/call", &[("cookie", cookie)]).await.body, page.body, "{cookie}");
        seen.insert(page.body);
    }
    assert_eq!(seen, ["new new".to_owned(), "old old".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_survives_the_loss_of_the_leader_in_every_stage() {
    let cluster = Cluster::with_fast_elections(3).await;
    let node = &cluster.nodes[0];
    let steer = async |action: &str| {
        // The answer may be lost with the leader.
        eventually(action, || async { (node.shoal(&["rollout", action, "app/shop"]).code == 0).then_some(()) }).await;
    };
    let kill_leader = async || kill(cluster.nodes[cluster.leader().await].child("control-plane").expect("it runs"));
    node.apply(&shop("{VERSION: old}", "{}")).expect(0);
    let load = load(&cluster.nodes[1]);
    load.answered(100).await;
    // The trial never has enough requests, so it lasts its two seconds.
    begin(node, &shop("{VERSION: new}", "{steps: [{weight: 0}, {weight: 50, hold: 2s}], watch: 1h, gate: {requests: 1000}}"));
    let token = until_stage(node, "step").await["release"]["previewToken"].take();
    kill_leader().await;
    assert_eq!(until_stage(node, "step").await["release"]["previewToken"], token);
    let promote =
        Request::post("/v1/namespaces/default/apps/shop/rollout").header("host", "localhost").header("content-type", "application/json");
    let promote = promote.header("idempotency-key", "once").body(Full::new(Bytes::from(r#"{"action":"promote"}"#))).expect("a request");
    eventually("the promotion", || async { raw::send(&node.api, promote.clone()).await.ok().filter(|answer| answer.status == 200) }).await;
    until_status(node, "the trial", |status| status["release"]["weight"] != 0).await;
    kill_leader().await;
    until_status(node, "the second step", |status| status["release"]["weight"] == 50 || status["serving"] == 2).await;
    kill_leader().await;
    until_stage(node, "watch").await;
    kill_leader().await;
    steer("abort").await;
    until_status(node, "the rollback", |status| status["serving"] == 1 && status["routed"] == true).await;

    begin(node, &shop("{VERSION: bad, FAULT: always}", "{}"));
    until_status(node, "the release", |status| status["wanted"] == 3 && status["release"].is_object()).await;
    kill_leader().await;
    assert_eq!(until_stage(node, "rolledBack").await["serving"], 1);
    load.answered(20).await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{:?}", counts.first_bad);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_a_component_that_the_failed_revision_lacks_scales() {
    let node = Node::start().await;
    node.apply(&shop("{}", "{}")).expect(0);
    node.apply_with_permissions(&shop("{}", "{watch: 1h}").replace("to: api", "to: other").replace(" api: {}", " other: {}")).expect(0);
    node.run("rollout abort shop").expect(0);
    node.run("scale shop/api=3").expect(0);
    until_status(&node, "the new size", |status| status["instances"].as_array().is_some_and(|all| all.len() == 5)).await;
}

/// The app `shop` with the one component `name`.
fn single(name: &str, fields: &str) -> String {
    let component = format!("{{source: {}, routes: [{{host: {HOST}}}], scale: {{replicas: 1}}, {fields}}}", guest("versioned").display());
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{{name}: {component}}}}}}}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_component_is_tested_before_it_gets_the_traffic() {
    let node = Node::start().await;
    node.apply(&single("web", "env: {VERSION: good}")).expect(0);
    let load = load(&node);
    load.answered(300).await;
    node.write("release.yaml", &single("front", "env: {VERSION: bad, FAULT: always}"));
    node.run("apply --detach --accept-permissions -f release.yaml").expect(0);
    until_stage(&node, "rolledBack").await;
    load.finish().await;
    let events = node.run("events").expect(0).out;
    assert!(events.contains("r2 is being tested") && !events.contains("r2 had it"), "{events}");
}
