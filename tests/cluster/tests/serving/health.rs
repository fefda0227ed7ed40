//! Health checks and failing components: which instances get requests, and what the commands show.

use cluster_tests::{eventually, guest, node::Node, raw};

const HOST: &str = "settings.localhost";

/// The App `settings`. Its config value `health` is the status of its health check responses.
fn settings(config: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: settings}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         config: {{{config}}}\n      resources: {{queue: {{wait: 100ms}}}}\n      health: {{http: {{path: /health, interval: 100ms}}}}\n      \
         routes: [{{host: {HOST}}}]\n",
        guest("settings").display()
    )
}

/// The Config `colors`; changing it creates no revision.
fn colors(health: u16) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {{name: colors}}\nspec: {{data: {{color: blue, health: \"{health}\"}}}}\n")
}

/// Placement, revision and pending reason of each instance.
fn instances(node: &Node) -> Vec<(u64, u64, String)> {
    let output = node.shoal(&["get", "instances", "-o", "json"]).expect(0).out;
    let instances: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    let instances = instances["items"].as_array().or(instances.as_array()).expect("a list");
    let number = |value: &serde_json::Value| value.as_u64().expect("a number");
    let each = instances.iter().map(|one| {
        let message = one["message"].as_str().unwrap_or_default().to_owned();
        (number(&one["placement"]), number(&one["revision"]), message)
    });
    each.collect()
}

/// Waits until an instance of `revision` fails its health checks.
async fn until_unhealthy(node: &Node, revision: u64) {
    eventually("an unhealthy instance", || async {
        let is_unhealthy = |(_, of, message): &(u64, u64, String)| *of == revision && message.contains("GET /health, which answered 503");
        instances(node).iter().any(is_unhealthy).then_some(())
    })
    .await;
}

async fn until_answered(node: &Node, line: &str) {
    eventually(line, || async {
        raw::get(&node.http, HOST, "/").await.is_ok_and(|answer| answer.body.lines().any(|found| found == line)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_health_check_stops_requests_until_it_passes() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", settings("config: colors"), colors(200))).expect(0);
    until_answered(&node, "config color=blue").await;
    let placed = instances(&node)[0].0;

    node.apply(&colors(503)).expect(0);
    until_unhealthy(&node, 1).await;
    assert_eq!(raw::get(&node.http, HOST, "/").await.expect("an answer of the gateway").status, 503);
    let why = node.shoal(&["why", "settings"]).out;
    assert!(why.contains("GET /health, which answered 503"), "{why}");
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.expect("metrics").body;
    let failures = "shoal_component_health_failures_total{namespace=\"default\",app=\"settings\",component=\"web\"}";
    assert!(metrics.contains(failures), "{metrics}");

    node.apply(&colors(200)).expect(0);
    until_answered(&node, "config color=blue").await;
    let after: Vec<u64> = instances(&node).into_iter().map(|(placement, ..)| placement).collect();
    assert_eq!(after, [placed], "the unhealthy instance was replaced");

    // A revision that never becomes healthy gets no traffic.
    let broken = node.write("broken.yaml", &settings("color: red, health: \"503\""));
    node.shoal(&["apply", "--detach", "-f", broken.to_str().expect("a temporary path is text")]).expect(0);
    until_unhealthy(&node, 2).await;
    let answer = raw::get(&node.http, HOST, "/").await.expect("an answer");
    assert!(answer.body.contains("config color=blue"), "{answer:?}");
    node.apply(&settings("color: red, health: \"200\"")).expect(0);
    until_answered(&node, "config color=red").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn app_that_fails_every_request_is_shown_as_failing() {
    let node = Node::start().await;
    let crash = guest("crash");
    let component = format!("{{source: {}, routes: [{{host: crash.localhost}}]}}", crash.display());
    node.apply(&format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: crash}}\nspec: {{components: {{web: {component}}}}}\n"))
        .expect(0);
    let shown = |word: &'static str| {
        let node = &node;
        eventually(word, move || async move { node.shoal(&["get", "apps"]).out.contains(word).then_some(()) })
    };
    shown("ready").await;
    for _ in 0..5 {
        assert_eq!(raw::get(&node.http, "crash.localhost", "/").await.expect("an answer").status, 500);
    }
    shown("failing").await;
    let why = node.shoal(&["why", "crash"]).out;
    assert!(why.contains("crash/web is failing"), "{why}");
    // The failures of the last minute still show.
    for _ in 0..50 {
        assert_eq!(raw::get(&node.http, "crash.localhost", "/?how=not").await.expect("an answer").status, 200);
    }
    shown("degraded").await;
}
