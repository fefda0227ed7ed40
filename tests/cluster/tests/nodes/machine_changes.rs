//! The name and the memory of a machine change, and the cluster follows.

use std::process::Command;

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    node::{Node, node_command, server_command},
    raw,
};
use test_support::control_group::ControlGroup;

async fn until_logged(node: &Node, text: &str) -> String {
    eventually(text, || async { node.log().lines().find(|line| line.contains(text)).map(str::to_owned) }).await
}

/// Restarts a server and a worker with `flags`.
async fn restart_with(flags: &[&str]) -> [Node; 2] {
    let mut cluster = Cluster::start_with(1, &["--peer", &cluster_tests::free_address()]).await;
    cluster.join_worker("worker").await;
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("keeps the name") && !node.log().contains("node was refused")));
    let (server, worker) = (cluster.nodes.remove(0).cut_power(), cluster.nodes.remove(0).cut_power());
    let server = Node::start_in(server, &[&["--peer", &cluster.peer], flags].concat()).await;
    [server, Node::start_worker_in(worker, &[&["--join", &cluster.peer], flags].concat()).await]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_node_keeps_its_name_and_updates_everything_else() {
    let nodes = restart_with(&["--name", "new-host-name", "--label", "disk=ssd"]).await;
    for (node, name) in nodes.iter().zip(["node-a", "worker"]) {
        assert_eq!(node.ready()["node"], name);
        assert!(until_logged(node, "keeps the name with which it joined").await.contains("new-host-name"));
    }
    eventually("the label of both nodes", || async {
        (nodes[0].run("get nodes -o wide").out.matches("disk=ssd").count() == 2).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_update_is_logged_with_its_reason() {
    let [server, _worker] = restart_with(&["--zone", &"z".repeat(400)]).await;
    for text in ["the update of this node was refused", "the update of a node was refused"] {
        let line = until_logged(&server, text).await;
        assert!(line.to_lowercase().contains("warn") && line.contains("bytes in one text"), "{line}");
        assert_eq!(server.log().matches(text).count(), 1);
    }
}

fn within(group: &ControlGroup, node: &Command) -> Command {
    let mut command = group.command(node.get_program());
    command.args(node.get_args());
    command
}

async fn until_offers(server: &Node, name: &str, limit_mebibytes: u64) {
    eventually("the new offer", || async {
        let nodes = server.json("get nodes");
        let node = nodes["items"].as_array()?.iter().find(|node| node["name"] == name)?;
        let offer = (limit_mebibytes << 20) / 10 * 9;
        (node["memory"] == offer && node["memoryBooked"].as_u64()? <= offer).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_and_its_sandboxes_follow_the_memory_limit() {
    let Some(group) = ControlGroup::with_memory(1_000) else {
        return test_support::skip("needs the right to limit the memory of a control group");
    };
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
    let node = Node::spawn(directory, within(&group, command.args(["--name", "server"]))).await;
    let processes = node.children();
    for (mebibytes, capacity) in [(400, 1..400), (1_500, 400..1_500)] {
        group.set_memory(mebibytes);
        until_offers(&node, "server", mebibytes).await;
        eventually("the new capacity for sandboxes", || async {
            let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
            let line = metrics.lines().find(|line| line.starts_with("shoal_worker_node_memory_capacity_bytes"))?;
            capacity.contains(&(line.rsplit(' ').next()?.parse::<u64>().ok()? >> 20)).then_some(())
        })
        .await;
    }
    assert_eq!(node.children(), processes);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_leaves_a_worker_whose_memory_limit_is_lowered() {
    let Some(group) = ControlGroup::with_memory(1_100) else {
        return test_support::skip("needs the right to limit the memory of a control group");
    };
    let cluster = Cluster::bootstrap().await;
    let server = &cluster.nodes[0];
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = node_command("worker", &directory.path().join("data"), &directory.path().join("ready.json"));
    command.args(["--name", "worker", "--mesh", "127.0.0.1:0", "--join", &cluster.peer, "--token-file"]).arg(cluster.token("worker"));
    let worker = Node::spawn(directory, within(&group, &command)).await;
    server.run("node cordon node-a").expect(0);
    server.apply(&hello(&guest("hello"), "      resources: {instanceMemory: 600Mi}\n").replace("perNode: true", "replicas: 1")).expect(0);
    server.run("node uncordon node-a").expect(0);

    group.set_memory(400);
    until_offers(server, "worker", 400).await;
    server.until_says("events", "its node has no memory for it").await;
    assert_eq!(raw::get(&worker.http, "hello.localhost", "/").await.expect("a response").status, 200);
    group.set_memory(1_500);
    until_offers(server, "worker", 1_500).await;
    worker.stop().await;
}
