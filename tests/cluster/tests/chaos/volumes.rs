//! The owner of a Volume and the leader of its storage are killed, frozen and partitioned, while clients append to a file through every
//! gateway. `SHOAL_TEST_ROUNDS` sets how often each fault happens.

use cluster_tests::{
    cluster::Cluster,
    node::{self, Node},
    proxy::Network,
    store,
    volume::{Appenders, app, owner, volume},
};
use rustix::process::{Signal, kill_process};

fn gateways(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.http.clone()).collect()
}

fn rounds() -> usize {
    std::env::var("SHOAL_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1)
}

async fn deploy(cluster: &Cluster) -> Appenders {
    store::until_leader(cluster).await;
    cluster.nodes[0].apply(&format!("{}---\n{}", volume(""), app(""))).expect(0);
    let appenders = Appenders::start(gateways(cluster));
    appenders.acknowledged(10).await;
    appenders
}

#[tokio::test(flavor = "multi_thread")]
async fn loses_no_line_when_machines_are_killed_or_frozen() {
    let mut cluster = Cluster::with_fast_elections(3).await;
    let appenders = deploy(&cluster).await;
    for _ in 0..rounds() {
        // The clients of the frozen node stay, so it has requests when it continues.
        let frozen = &cluster.nodes[owner(&cluster).await];
        let processes = frozen.children();
        processes.iter().for_each(|process| kill_process(*process, Signal::STOP).expect("it runs"));
        appenders.acknowledged(10).await;
        processes.iter().for_each(|process| kill_process(*process, Signal::CONT).expect("it is stopped"));
        cluster.until_all_answer().await;
        appenders.acknowledged(10).await;

        let victim = owner(&cluster).await;
        let lost = cluster.nodes.remove(victim);
        let name = lost.ready()["node"].as_str().expect("a name").to_owned();
        let directory = lost.cut_power();
        appenders.acknowledged(10).await;
        cluster.nodes.insert(victim, Node::start_in(directory, &["--name", &name]).await);
        appenders.set_gateways(gateways(&cluster));
        cluster.until_all_answer().await;

        for (victim, role) in [(store::until_leader(&cluster).await, "control-plane"), (owner(&cluster).await, "worker")] {
            node::kill(cluster.nodes[victim].child(role).expect("it runs"));
            appenders.acknowledged(20).await;
            cluster.until_all_answer().await;
        }
    }
    appenders.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_owner_gives_no_stale_answer() {
    if !Network::can_partition() {
        return;
    }
    let (cluster, network) = Cluster::behind_proxies(3).await;
    let appenders = deploy(&cluster).await;
    for _ in 0..rounds() {
        network.isolate(owner(&cluster).await);
        appenders.acknowledged(20).await;
        network.heal();
        cluster.until_all_answer().await;
        appenders.acknowledged(10).await;
    }
    appenders.finish().await;
}
