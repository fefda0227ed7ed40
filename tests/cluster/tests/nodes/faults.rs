//! Nodes that report and cannot serve.

use cluster_tests::{
    cluster::Cluster,
    disk::Disk,
    eventually, guest,
    node::{Node, kill},
    raw,
};
use tempfile::TempDir;

async fn join_sick(cluster: &Cluster, directory: TempDir, more: &[&str]) -> Node {
    let (token, peer) = (cluster.token("worker"), cluster.nodes[0].ready()["peer"].as_str().expect("a peer port"));
    let flags = ["--name", "sick", "--join", peer, "--token-file", token.to_str().expect("a temporary path is text")];
    Node::start_worker_in(directory, &[&flags[..], more].concat()).await
}

fn app(name: &str, source: &str, fields: &str) -> String {
    let web = format!("{{source: {}, routes: [{{host: {name}.localhost}}], {fields}}}", guest(source).display());
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}")
}

async fn until_sick_runs(server: &Node, app: &str, count: usize) {
    eventually("its share of the instances", || async {
        let listed = server.run("get instances").expect(0).out;
        (listed.lines().filter(|line| line.starts_with(app) && line.contains("sick")).count() == count).then_some(())
    })
    .await;
}

fn doctor(node: &Node) -> String {
    node.shoal(&["doctor", "--data-dir", node.data().to_str().expect("a temporary path is text")]).out
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_node_keeps_only_what_may_run_nowhere_else() {
    let (cluster, deaf) = (Cluster::start(1, 0).await, std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let sick = join_sick(&cluster, tempfile::tempdir().unwrap(), &["--advertise-mesh", &deaf.local_addr().unwrap().to_string()]).await;
    let server = &cluster.nodes[0];
    server.apply(&app("free", "hello", "scale: {replicas: 2}")).expect(0);
    server.until_says("get nodes", "unreachable").await;
    until_sick_runs(server, "free", 0).await;
    server.apply(&app("bound", "hello", "placement: {nodeSelector: {node: sick}}")).expect(0);
    assert_eq!(raw::get(&sick.http, "bound.localhost", "/").await.unwrap().status, 200);
    for command in ["why bound", "events", "doctor"] {
        server.until_says(command, "no other gateway reaches it").await;
    }
    let healthy = server.ready()["node"].as_str().unwrap();
    server.run(&format!("node drain {healthy} --timeout 1s"));
    server.until_says("why free", "for a node: sick is unreachable").await;
    assert_eq!(raw::get(&server.http, "free.localhost", "/").await.unwrap().status, 200);
    eventually("the word of its own doctor", || async { doctor(&sick).contains("other gateways do not reach it").then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_moves_nothing_that_runs_and_stalls_no_rollout() {
    let (disk, directory) = Disk::new();
    if !disk.is_mounted() {
        return test_support::skip("needs the right to mount a file system");
    }
    let cluster = Cluster::start(1, 0).await;
    let (sick, server) = (join_sick(&cluster, directory, &[]).await, &cluster.nodes[0]);
    server.apply(&app("old", "hello", "scale: {replicas: 2}")).expect(0);
    until_sick_runs(server, "old", 1).await;
    disk.fill(sick.supervisor());
    server.apply(&app("new", "lean", "scale: {replicas: 2}")).expect(0);
    server.apply(&app("all", "echo", "scale: {perNode: true}")).expect(0);
    server.until_says("why all", "its disk is full").await;
    until_sick_runs(server, "new", 0).await;
    until_sick_runs(server, "old", 1).await;
    assert_eq!(raw::get(&sick.http, "all.localhost", "/").await.unwrap().status, 200);
    disk.empty();
    server.until_says("why all", "on sick is ready").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_worker_keeps_dying_loses_its_instances() {
    let cluster = Cluster::start(1, 0).await;
    let (sick, server) = (join_sick(&cluster, tempfile::tempdir().unwrap(), &[]).await, &cluster.nodes[0]);
    server.apply(&app("free", "hello", "scale: {replicas: 2}")).expect(0);
    until_sick_runs(server, "free", 1).await;
    let healthy =
        eventually("a healthy worker", || async { Some(doctor(&sick)).filter(|said| said.contains("is connected to a server")) }).await;
    assert!(!healthy.contains("api.sock"), "{healthy}");
    let mut last = None;
    for _ in 0..3 {
        let next = eventually("the next worker", || async { sick.child("worker").filter(|worker| Some(*worker) != last) }).await;
        kill(*last.insert(next));
    }
    server.until_says("events", "crashing: its worker has died 3 times").await;
    until_sick_runs(server, "free", 0).await;
}
