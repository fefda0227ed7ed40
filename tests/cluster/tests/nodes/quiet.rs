//! Servers with a worker show a node that stopped reporting, long before it counts as silent.

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
};
use rustix::process::{Signal, kill_process};

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_followers_show_a_quiet_node() {
    let mut cluster = Cluster::start(3, 1).await;
    let worker = cluster.nodes.pop().expect("a worker");
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let process = worker.child("worker").expect("it runs");
    let signal = |signal| kill_process(process, signal).expect("the process exists");
    for server in &cluster.nodes {
        let why = eventually("a quiet node", || async {
            let nodes = server.shoal(&["get", "nodes"]).out;
            // A slow machine may miss the seconds in between: the node then reports once more.
            signal(if nodes.contains("silent") { Signal::CONT } else { Signal::STOP });
            let why = server.shoal(&["why", "hello"]).out;
            (nodes.contains("ready, quiet") && why.contains("its node is quiet")).then_some(why)
        })
        .await;
        assert!(why.lines().any(|line| line.contains(" look ") && line.contains("may be lost")), "{why}");
    }
    signal(Signal::CONT);
    for server in &cluster.nodes {
        eventually("four nodes that report", || async {
            let nodes = server.shoal(&["get", "nodes"]).out;
            (nodes.matches("ready").count() == 4 && !nodes.contains("quiet")).then_some(())
        })
        .await;
    }
}
