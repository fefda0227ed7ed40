//! A dead node stays dead through a stall of the leader and an election.

use std::time::Duration;

use cluster_tests::{cluster::Cluster, eventually};
use rustix::process::{Signal, kill_process};

use crate::rebalancing::{instances, keeper};

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_gets_no_instance_after_a_stall_or_an_election() {
    let mut cluster = Cluster::start(3, 1).await;
    let worker = cluster.nodes.pop().expect("a worker");
    let dead = worker.ready()["node"].as_str().expect("a name").to_owned();
    cluster.nodes[0].apply(&keeper("before", "scale: {replicas: 4}")).expect(0);
    eventually("an instance on the worker", || async {
        instances(&cluster.nodes[0], "before/", "ready").contains_key(&dead).then_some(())
    })
    .await;
    let _disk = worker.cut_power();
    for server in &cluster.nodes {
        eventually("four ready instances on the others", || async {
            let ready = instances(server, "before/", "ready");
            (!ready.contains_key(&dead) && ready.values().sum::<usize>() == 4).then_some(())
        })
        .await;
    }
    let deploy = |name: &str| {
        cluster.nodes[0].apply(&keeper(name, "scale: {replicas: 4}")).expect(0);
        let listed = cluster.nodes[0].shoal(&["get", "instances"]).expect(0).out;
        assert!(!listed.lines().any(|line| line.contains(&format!("{name}/")) && line.contains(&dead)), "{listed}");
    };

    let leader = cluster.leader().await;
    let process = cluster.nodes[leader].child("control-plane").expect("it runs");
    kill_process(process, Signal::STOP).expect("the process exists");
    // The length of the stall is the subject.
    tokio::time::sleep(Duration::from_millis(500)).await;
    kill_process(process, Signal::CONT).expect("the process exists");
    deploy("after-stall");

    let next = cluster.nodes[(leader + 1) % 3].ready()["node"].as_str().expect("a name");
    cluster.nodes[0].shoal(&["member", "transfer", next]).expect(0);
    deploy("after-election");
}
