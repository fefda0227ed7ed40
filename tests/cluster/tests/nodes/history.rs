//! Workers follow the current history of the cluster when its servers start from older data.

use std::{net::TcpStream, path::Path, process::Command, time::Duration};

use cluster_tests::{cluster::Cluster, eventually, free_address, guest, node::Node, raw};
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

const RESET: &str = "the cluster has returned to an older state";

const KEYS: &str = "{apiVersion: shoal.dev/v1, kind: Secret, metadata: {name: keys}, \
                    spec: {type: apiKeys, data: {one: k123456789abcdef0123456789abcdef}}}";

pub const AUTH: &str = "auth: {apiKeys: {secret: keys}}";

/// A directory for a node, with a copy of the data directory in `directory`.
pub fn copy_of(directory: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    assert!(Command::new("cp").arg("-a").arg(directory.join("data")).arg(copy.path()).status().unwrap().success());
    copy
}

pub fn deploy(server: &Node, name: &str, policy: &str) {
    let web = format!("{{source: {}, scale: {{perNode: true}}, routes: [{{host: {name}.localhost, {policy}}}]}}", guest("hello").display());
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}");
    server.apply(&format!("{KEYS}\n---\n{app}")).expect(0);
}

pub async fn until_status(node: &Node, app: &str, status: u16) {
    let host = format!("{app}.localhost");
    let what = format!("{status} from {host}");
    eventually(&what, || async { raw::get(&node.http, &host, "/").await.ok().filter(|answer| answer.status == status) }).await;
}

fn extend_log(server: &Node) {
    let config = |number| format!("{{apiVersion: shoal.dev/v1, kind: Config, metadata: {{name: c{number}}}, spec: {{data: {{a: b}}}}}}");
    server.apply(&(0..60).map(config).collect::<Vec<_>>().join("\n---\n")).expect(0);
}

async fn start_server(directory: TempDir, peer: &str) -> Node {
    Node::start_in(directory, &["--name", "node-a", "--peer", peer]).await
}

/// A worker that serves `lost`, and `shop` without `auth`; and a copy of its stopped server from before both apps.
async fn worker_ahead_of_a_copy(peer: &str) -> (Node, TempDir) {
    let mut cluster = Cluster::start_with(1, &["--peer", peer]).await;
    cluster.join_worker("worker").await;
    let directory = cluster.nodes.remove(0).cut_power();
    let (worker, copy) = (cluster.nodes.remove(0), copy_of(directory.path()));
    let server = start_server(directory, peer).await;
    for app in ["shop", "lost"] {
        deploy(&server, app, "");
        until_status(&worker, app, 200).await;
    }
    assert!(!worker.log().contains(RESET), "a restart of the server keeps the history");
    drop(server.cut_power());
    (worker, copy)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_worker_follows_a_server_that_starts_from_an_older_directory() {
    let peer = free_address();
    let (worker, copy) = worker_ahead_of_a_copy(&peer).await;
    let server = start_server(copy, &peer).await;
    until_status(&worker, "lost", 404).await;
    deploy(&server, "shop", AUTH);
    until_status(&worker, "shop", 401).await;
    assert!(worker.log().contains(RESET));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_starts_with_a_lost_assignment_discards_it() {
    let peer = free_address();
    let (worker, copy) = worker_ahead_of_a_copy(&peer).await;
    let directory = worker.cut_power();
    let server = start_server(copy, &peer).await;
    let worker = Node::start_worker_in(directory, &["--name", "worker", "--join", &peer]).await;
    deploy(&server, "new", "");
    until_status(&worker, "new", 200).await;
    until_status(&worker, "shop", 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_notices_another_history_that_has_overtaken_it() {
    let peer = free_address();
    let (worker, copy) = worker_ahead_of_a_copy(&peer).await;
    let process = worker.child("worker").unwrap();
    kill_process(process, Signal::STOP).unwrap();
    let server = start_server(copy, &peer).await;
    deploy(&server, "shop", AUTH);
    extend_log(&server);
    // On a slow machine the supervisor has replaced the process by now.
    let _ = kill_process(process, Signal::CONT);
    until_status(&worker, "shop", 401).await;
    until_status(&worker, "lost", 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_joined_after_the_copy_closes_its_gateway_and_names_the_remedy() {
    let peer = free_address();
    let mut cluster = Cluster::start_with(1, &["--peer", &peer]).await;
    let directory = cluster.nodes.remove(0).cut_power();
    let copy = copy_of(directory.path());
    cluster.nodes.push(start_server(directory, &peer).await);
    // A node counts as removed once the log has passed its id.
    extend_log(&cluster.nodes[0]);
    cluster.join_worker("late").await;
    deploy(&cluster.nodes[0], "shop", "");
    let worker = cluster.nodes.remove(1);
    until_status(&worker, "shop", 200).await;
    let current = cluster.nodes.remove(0).cut_power();

    let server = start_server(copy, &peer).await;
    worker.until_says("doctor --data-dir data", "join it again").await;
    assert!(worker.log().contains("join it again"));
    let is_closed = || TcpStream::connect_timeout(&worker.http.parse().unwrap(), Duration::from_millis(200)).is_err();
    eventually("a closed gateway", || async { is_closed().then_some(()) }).await;

    drop(server.cut_power());
    let _server = start_server(current, &peer).await;
    until_status(&worker, "shop", 200).await;
    assert!(!worker.run("doctor --data-dir data").out.contains("join it again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_leader_restarts_no_worker() {
    let mut cluster = Cluster::start(3, 1).await;
    deploy(&cluster.nodes[0], "before", "");
    let leader = cluster.leader().await;
    cluster.nodes.remove(leader).stop().await;
    deploy(&cluster.nodes[0], "after", "");
    for node in &cluster.nodes {
        until_status(node, "after", 200).await;
        assert!(!node.log().contains(RESET));
    }
}
