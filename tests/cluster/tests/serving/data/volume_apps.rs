//! Apps and Jobs that keep files in a Volume, embedded and in PostgreSQL.

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::Node,
    on_both_backends,
    postgres::Backend,
    raw,
    volume::{Appenders, app, read, request, volume},
};

on_both_backends!(keeps_files_through_releases_a_job_and_a_restart);

/// Requests wait during a handover, however slow the machine is.
const PATIENT: &str = "resources: {queue: {wait: 25s}}";

fn job(arguments: &str) -> String {
    let spec = format!("source: {}, args: [{arguments}], volume: {{to: files, paths: {{data: /mnt}}}}", guest("task").display());
    format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: migrate}}\nspec: {{{spec}}}\n")
}

async fn keeps_files_through_releases_a_job_and_a_restart(backend: &mut Backend) {
    let node = backend.node().await;
    let provider = backend.0.as_ref().map(|postgres| postgres.provider()).unwrap_or_default();
    node.apply(&format!("{}---\n{}", volume(&provider), app(PATIENT))).expect(0);
    let large = "0123456789".repeat(250_000);
    assert_eq!(request(&node.http, "PUT", "/media/large", &large).await.unwrap().status, 200);

    let appenders = Appenders::start(vec![node.http.clone(); 2]);
    appenders.acknowledged(5).await;
    node.apply(&app(&format!("{PATIENT}, env: {{TURN: two}}"))).expect(0);
    appenders.acknowledged(5).await;
    node.apply_with_permissions(&job("append, /mnt/migrated, once")).expect(0);
    assert_eq!(read(&node.http, "/migrated").await, "once");
    appenders.acknowledged(5).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(metrics.contains("shoal_volume_gate_waits_total{namespace=\"default\",volume=\"files\""), "{metrics}");

    let node = Node::start_in(node.cut_power(), &[]).await;
    assert!(read(&node.http, "/media/large").await == large);
    assert_eq!(read(&node.http, "/").await, "log\nmedia\nmigrated\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_volume_stays_readable_and_can_be_enlarged() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume("maxBytes: 1Mi"), app(""))).expect(0);
    let half = "x".repeat(600_000);
    assert_eq!(request(&node.http, "PUT", "/first", &half).await.unwrap().status, 200);
    assert_eq!(request(&node.http, "PUT", "/second", &half).await.unwrap().status, 507);
    node.until_says("logs files", "raise its `maxBytes`").await;
    assert!(read(&node.http, "/first").await == half);
    node.apply(&volume("maxBytes: 2Mi")).expect(0);
    eventually("room in the Volume", || async { (request(&node.http, "PUT", "/second", &half).await.ok()?.status == 200).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_and_a_new_app_keep_the_files() {
    let node = Node::start().await;
    let secret =
        |value: &str| format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: key}}\nspec: {{data: {{key: {value}}}}}\n");
    let fields = format!("{PATIENT}, reuse: {{mode: serial}}, secrets: {{KEY: {{secret: key, key: key}}}}");
    node.apply(&format!("{}---\n{}---\n{}", secret("one"), volume(""), app(&fields))).expect(0);
    let appenders = Appenders::start(vec![node.http.clone(); 3]);
    appenders.acknowledged(5).await;
    node.apply(&secret("two")).expect(0);
    eventually("the reload", || async { node.log().contains("reloaded a program with new values").then_some(()) }).await;
    appenders.acknowledged(10).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());

    let before = read(&node.http, "/log").await;
    node.run("delete app files --yes").expect(0);
    node.apply(&app("")).expect(0);
    assert_eq!(read(&node.http, "/log").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_and_releases_fail_no_request_at_any_gateway() {
    let cluster = Cluster::start(1, 2).await;
    let server = &cluster.nodes[0];
    server.apply(&format!("{}---\n{}", volume(""), app(PATIENT))).expect(0);
    for node in &cluster.nodes {
        read(&node.http, "/").await;
    }
    let appenders = Appenders::start(cluster.nodes.iter().map(|node| node.http.clone()).collect());
    for turn in 0..2 {
        appenders.acknowledged(10).await;
        server.apply(&app(&format!("{PATIENT}, env: {{TURN: t{turn}}}"))).expect(0);
    }
    appenders.acknowledged(10).await;
    let owner = cluster_tests::volume::owner(&cluster).await;
    server.run(&format!("node drain {}", cluster.nodes[owner].ready()["node"].as_str().unwrap())).expect(0);
    eventually("another owner", || async { (cluster_tests::volume::owner(&cluster).await != owner).then_some(()) }).await;
    appenders.acknowledged(10).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());
}
