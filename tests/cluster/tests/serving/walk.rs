//! The walkthrough of docs/ARCHITECTURE.md with real processes: apply a manifest, serve requests, roll out a new revision, and inspect everything.

use cluster_tests::{guest, load::Load, node::Node, raw};
use std::sync::atomic::Ordering::Relaxed;

fn hello(extra: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: hello.localhost}}]\n{extra}",
        guest("hello").display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn deploys_an_app_and_serves_requests() {
    cluster_tests::shared_code::disable();
    let node = Node::start().await;
    let output = node.apply(&hello("")).expect(0);
    assert!(output.out.contains("hello"), "{output:?}");
    let answer = raw::get(&node.http, "hello.localhost", "/").await.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    let request = answer.header("x-request-id").to_owned();
    assert!(!request.is_empty());
    assert!(node.log().contains("compiled an artifact"));

    assert!(node.shoal(&["get", "apps"]).expect(0).out.contains("hello"));
    assert!(node.shoal(&["get", "instances"]).expect(0).out.contains("hello/web.1"));
    assert!(node.shoal(&["describe", "app", "hello"]).expect(0).out.contains("sha256:"));
    assert!(node.shoal(&["events"]).expect(0).out.contains("hello"));
    assert_eq!(node.shoal(&["get", "events", "-l", "team=none"]).expect(0).out, "");
    for (selector, status, is_listed) in [("team%3Dnone", 200, false), ("!team", 200, true), ("a%20b", 400, false)] {
        let listed = raw::get(&node.api, "localhost", &format!("/v1/apps?selector={selector}")).await.unwrap();
        assert_eq!((listed.status, listed.body.contains("hello")), (status, is_listed), "{listed:?}");
    }
    assert!(node.shoal(&["get", "routes", "-l", "team notin (a, b)"]).expect(0).out.contains("hello.localhost"));
    assert!(node.shoal(&["why", "http://hello.localhost/"]).expect(0).out.contains("hello/web"));
    assert!(node.shoal(&["http", "hello/web", "GET", "/"]).expect(0).out.to_lowercase().contains("hello"));
    cluster_tests::eventually("the request in the access log", || {
        let found = node.shoal(&["logs", "hello", "--access"]).out.contains(&request);
        async move { found.then_some(()) }
    })
    .await;
    node.shoal(&["logs", "-f", "none"]).expect(6);
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap();
    assert!(metrics.body.contains("hello"), "{}", metrics.body);

    let yaml = node.shoal(&["get", "app", "hello", "-o", "yaml"]).expect(0).out;
    let again = node.apply(&yaml).expect(0);
    assert!(format!("{}{}", again.out, again.err).contains("unchanged"), "the printed manifest is not unchanged: {again:?}");

    for args in [&["delete", "app", "none"], &["delete", "config", "none"], &["secret", "rm", "none"]] {
        node.shoal(args).expect(6);
    }
    node.shoal(&["delete", "app", "hello", "--yes"]).expect(0);
    assert!(node.apply(&hello("")).expect(0).err.contains("created"), "the name is still in use after `delete`");
    node.shoal(&["delete", "app", "hello", "--yes", "--detach"]).expect(0);
    node.shoal(&["wait", "app/hello", "--for", "deleted"]).expect(0);
    let answer = raw::get(&node.http, "hello.localhost", "/").await.unwrap();
    assert_eq!(answer.status, 404, "{answer:?}");
    assert!(answer.header("proxy-status").starts_with("shoal;"), "{answer:?}");
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolls_out_a_new_revision_without_failed_requests() {
    let node = Node::start().await;
    node.apply(&hello("")).expect(0);
    let load = Load::start(&node.http, "hello.localhost", 8);
    load.answered(200).await;
    for turn in 0..3 {
        node.apply(&hello(&format!("      env: {{TURN: \"{turn}\"}}\n"))).expect(0);
        load.answered(100).await;
    }
    node.shoal(&["rollout", "undo", "app/hello"]).expect(0);
    load.answered(100).await;
    let counts = load.finish().await;
    assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed), counts.broken.load(Relaxed)), (0, 0, 0), "{counts:?}");
    let history = node.shoal(&["rollout", "history", "app/hello"]).expect(0).out;
    assert!(history.lines().count() >= 5, "fewer than five revisions: {history}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_sandbox_memory_outside_its_bounds() {
    let node = Node::start().await;
    let output = node.apply(&hello("      resources: {memory: 512Ki}\n")).expect(1);
    assert!(output.err.contains("E0106") && output.err.contains("1Mi to 256Mi"), "{output:?}");
    node.apply(&hello("      resources: {memory: 2Mi}\n")).expect(0);
    assert!(node.shoal(&["describe", "app", "hello"]).expect(0).out.contains("2Mi per sandbox"));
    assert_eq!(raw::get(&node.http, "hello.localhost", "/").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_shows_changes_without_applying_them() {
    let node = Node::start().await;
    let path = node.write("plan.yaml", &hello(""));
    let path = path.to_str().unwrap();
    node.shoal(&["plan", "-f", path]).expect(2);
    assert!(!node.shoal(&["get", "apps"]).expect(0).out.contains("hello"));
    node.apply(&hello("")).expect(0);
    node.shoal(&["plan", "-f", path]).expect(0);
    node.shoal(&["diff", "-f", path]).expect(0);
    let path = node.write("plan.yaml", &hello("      env: {A: b}\n"));
    let output = node.shoal(&["diff", "-f", path.to_str().unwrap()]).expect(2);
    assert!(output.out.contains("env"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_shared_code_serves_without_compiling() {
    Node::start().await.apply(&hello("")).expect(0);
    let node = Node::start().await;
    node.apply(&hello("")).expect(0);
    assert_eq!(raw::get(&node.http, "hello.localhost", "/").await.unwrap().status, 200);
    assert!(!node.log().contains("compiled an artifact"));
}
