//! Preloading on a node: unloading, a rotated Secret, and what the commands show. The guest's file explains its statuses.

use std::{
    fs,
    time::{Duration, Instant},
};

use cluster_tests::{eventually, node::Node, raw};

const GUEST: &str = include_str!("../../../../../crates/runtime/tests/runtime/preloaded.wat");

fn deploy(node: &Node, name: &str, guest: &str) {
    let source = node.data().with_file_name(format!("{name}.wasm"));
    fs::write(&source, wat::parse_str(guest).expect("a component")).expect("a temporary directory");
    let manifest = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         secrets: {{A: {{secret: db, key: password}}}}\n      routes: [{{host: {name}.localhost}}]\n",
        source.display()
    );
    node.apply_with_permissions(&manifest).expect(0);
}

fn set_secret(node: &Node, password: &str) {
    node.apply(&format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: db}}\nspec: {{data: {{password: {password}}}}}\n"))
        .expect(0);
}

async fn until_metric(node: &Node, line: &str) {
    eventually(line, || async {
        raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body.lines().any(|found| found == line).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_outlasts_idle_time_but_not_its_secret_and_why_explains_a_plain_start() {
    let node = Node::start_in(tempfile::tempdir().expect("a directory"), &["--unload-after", "1s"]).await;
    let status = || async { raw::get(&node.http, "fast.localhost", "/").await.expect("an answer").status };
    let labels = r#"{namespace="default",app="fast",component="web"}"#;
    set_secret(&node, "xqzjvkw");
    let fails_with_one_letter = "(if (i32.eq (i32.load (global.get $next-status)) (i32.const 211)) (then unreachable))";
    deploy(&node, "fast", &GUEST.replace("(;PREPARE;)", fails_with_one_letter));
    node.until_says("logs fast", "preloaded: the top level ran in").await;
    deploy(&node, "slow", &GUEST.replace("(;PREPARE;)", "(return (global.get $declined))"));
    deploy(&node, "plain", &GUEST.replace(r#"(export "shoal-preload")"#, ""));
    until_metric(&node, "shoal_worker_unloaded_total 1").await;
    assert_eq!([status().await, status().await], [217, 217]);
    until_metric(&node, &format!("shoal_component_preloads_total{labels} 1")).await;
    for file in fs::read_dir(node.data().join("code")).expect("the code store").flatten() {
        assert!(!fs::read(file.path()).unwrap_or_default().windows(7).any(|bytes| bytes == b"xqzjvkw"), "{file:?}");
    }

    set_secret(&node, "new");
    eventually("the new value", || async {
        let status = status().await;
        assert!(status == 217 || status == 213, "{status}");
        (status == 213).then_some(())
    })
    .await;
    until_metric(&node, &format!("shoal_component_preloads_total{labels} 2")).await;
    until_metric(&node, &format!("shoal_component_image_bytes{labels} 1048576")).await;

    node.until_says("logs slow", "not preloaded: it has its reasons; ask them").await;
    let why = node.until_says("why slow", "is not preloaded: it has its reasons").await.expect(0).out;
    assert!(why.contains("ask them"), "{why}");
    assert!(!node.run("why fast").expect(0).out.contains("preload"));

    set_secret(&node, "x");
    until_metric(&node, &format!("shoal_component_preload_failures_total{labels} 2")).await;
    assert_eq!(status().await, 213, "the old program serves while the top level of the new program is retried");

    let corrected = Instant::now();
    set_secret(&node, "good");
    eventually("the corrected value", || async { (status().await == 214).then_some(()) }).await;
    assert!(corrected.elapsed() < Duration::from_secs(30), "a correction does not wait for the retries, which last 60 s");
}
