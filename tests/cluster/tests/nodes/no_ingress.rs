//! A worker without ingress serves hops and links, and learns nothing about other apps.

use std::{fs, process::Command, sync::atomic::Ordering::Relaxed};

use cluster_tests::{binary, cluster::Cluster, eventually, guest, load::Load, node::Node, raw};
use tempfile::TempDir;

/// An app on the node `on`, whose `/call` also has the version of `next`.
fn app(name: &str, version: &str, on: &str, next: Option<&str>) -> String {
    let link =
        next.map(|next| format!(", links: {{http: {{next: {{to: {next}/web}}}}}}, health: {{http: {{path: /call}}}}")).unwrap_or_default();
    format!(
        "{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {{source: {}, env: {{VERSION: {version}}}, \
         scale: {{replicas: 1}}, placement: {{nodeSelector: {{node: {on}}}}}, routes: [{{host: {name}.localhost}}]{link}}}}}}}}}",
        guest("versioned").display()
    )
}

async fn start_inner(directory: TempDir, cluster: &Cluster) -> Node {
    let (data, ready) = (directory.path().join("data"), directory.path().join("ready.json"));
    let mut command = harness::supervisor::node_command(Command::new(binary()), "worker", &data, &ready);
    command.args(["--no-ingress", "--name", "inner", "--mesh", "127.0.0.1:0", "--join", &cluster.peer]);
    command.arg("--token-file").arg(cluster.token("worker"));
    Node::spawn_with_shared_code(directory, command).await
}

async fn until_answers(gateway: &str, expected: &str) {
    eventually(expected, || async { raw::get(gateway, "shop.localhost", "/call").await.ok().filter(|answer| answer.body == expected) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn links_follow_their_targets_and_work_without_a_control_plane() {
    let mut cluster = Cluster::start_with(1, &["--no-worker"]).await;
    let inner = start_inner(tempfile::tempdir().unwrap(), &cluster).await;
    cluster.join_worker("edge").await;
    let edge = cluster.nodes.pop().unwrap();
    let server = &cluster.nodes[0];
    assert_eq!(inner.ready().get("http"), None);
    assert!(server.run("get nodes -o json").expect(0).out.contains(r#""shoal.dev/ingress": "false""#));

    server.apply(&app("stock", "s1", "edge", None)).expect(0);
    server.apply(&app("other", "o1", "edge", None)).expect(0);
    server.apply_with_permissions(&app("shop", "a1", "inner", Some("stock"))).expect(0);
    until_answers(&edge.http, "a1 s1").await;
    let why = server.run("why http://shop.localhost/").out;
    assert!(why.contains("shop/web"), "a gateway with routes is asked: {why}");

    // The target is rolled out, and then moves to the node of its caller.
    let load = Load::of_path(&edge.http, "shop.localhost", "/call", 2);
    for (version, on) in [("s2", "edge"), ("s3", "inner"), ("s4", "edge")] {
        server.apply(&app("stock", version, on, None)).expect(0);
        until_answers(&edge.http, &format!("a1 {version}")).await;
    }
    let counts = load.finish().await;
    assert!(counts.failed() == 0 && counts.good.load(Relaxed) > 0, "{counts:?}");

    for file in ["assignment.json", "endpoints.json"] {
        let saved = fs::read_to_string(inner.data().join("worker").join(file)).unwrap();
        assert!(!saved.contains("other") && !saved.contains(r#""host":"#), "{saved}");
    }
    cluster.stop().await;
    until_answers(&edge.http, "a1 s4").await;
}

#[test]
fn flags_for_clients_are_refused() {
    for flag in ["--http", "--https"] {
        let mut command = Command::new(binary());
        command.args(["worker", "--join", "127.0.0.1:1", "--no-ingress", flag, "127.0.0.1:0"]).env("SHOAL_HTTP", "127.0.0.1:0");
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(64) && said.contains(&format!("remove --no-ingress, or remove {flag} ")), "{said}");
    }
}
