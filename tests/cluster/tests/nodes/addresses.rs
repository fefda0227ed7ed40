//! Servers that all restart with other addresses find each other, elect a leader, accept writes and get their workers back.

use cluster_tests::{cluster::Cluster, eventually, free_address, guest, node::Node, raw};
use tempfile::TempDir;

const CONFIG: &str = "apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {name: after}\nspec: {data: {the: move}}\n";

/// A stopped server.
struct StoppedServer {
    directory: TempDir,
    name: String,
    peer: String,
}

async fn three_stopped_servers() -> Vec<StoppedServer> {
    let cluster = Cluster::start(3, 0).await;
    let stopped = |node: Node| {
        let text = |key: &str| node.ready()[key].as_str().expect("a server has it").to_owned();
        let (name, peer) = (text("node"), text("peer"));
        StoppedServer { directory: node.cut_power(), name, peer }
    };
    cluster.nodes.into_iter().map(stopped).collect()
}

/// Waits until every node reports a leader, then writes through each of them.
async fn check_writes(nodes: &[Node]) {
    for node in nodes {
        eventually("a leader", || async { Cluster::view(node)?["leader"].as_str().map(|_| ()) }).await;
        node.apply(CONFIG).expect(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_new_addresses_rejoin_through_one_peer() {
    let first = free_address();
    let mut nodes = Vec::new();
    for StoppedServer { directory, name, .. } in three_stopped_servers().await {
        let own = if nodes.is_empty() { ["--peer", &first] } else { ["--join", &first] };
        nodes.push(Node::start_in(directory, &[&["--name", &name], own.as_slice()].concat()).await);
    }
    check_writes(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_swapped_addresses_find_each_other() {
    let stopped = three_stopped_servers().await;
    let mut peers: Vec<String> = stopped.iter().map(|server| server.peer.clone()).collect();
    peers.rotate_left(1);
    let mut nodes = Vec::new();
    for (StoppedServer { directory, name, .. }, peer) in stopped.into_iter().zip(&peers) {
        nodes.push(Node::start_in(directory, &["--name", &name, "--peer", peer]).await);
    }
    check_writes(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_finds_its_only_server_at_a_new_address() {
    cluster_tests::shared_code::disable();
    let mut nodes = Cluster::start(1, 1).await.nodes;
    let (old, worker) = (nodes.remove(0), nodes.remove(0));
    let (name, peer) = (old.ready()["node"].as_str().expect("a name").to_owned(), free_address());
    let server = Node::start_in(old.cut_power(), &["--name", &name, "--peer", &peer]).await;
    let web = format!("{{source: {}, routes: [{{host: later.localhost}}]}}", guest("hello").display());
    server
        .apply(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: later}}, spec: {{components: {{web: {web}}}}}}}"))
        .expect(0);
    eventually("the new app through the worker", || async {
        raw::get(&worker.http, "later.localhost", "/").await.ok().filter(|answer| answer.status == 200)
    })
    .await;
}
