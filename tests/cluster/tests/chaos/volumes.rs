//! The owner of a Volume is frozen and then loses its power, while clients append to a file through every gateway. This test needs no engine.
//! `robustness` injects these and other faults under SQLite.

use cluster_tests::{
    cluster::Cluster,
    node::Node,
    stall::Freeze,
    store,
    volume::{Appenders, app, owner, volume},
};

fn gateways(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.http.clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn loses_no_line_when_machines_are_killed_or_frozen() {
    let mut cluster = Cluster::with_fast_elections(3).await;
    store::until_leader(&cluster).await;
    cluster.nodes[0].apply(&format!("{}---\n{}", volume(""), app(""))).expect(0);
    let appenders = Appenders::start(gateways(&cluster));
    appenders.acknowledged(10).await;

    // The clients of the frozen node stay, so it has requests when it continues.
    let freeze = Freeze::start(cluster.nodes[owner(&cluster).await].supervisor());
    appenders.acknowledged(10).await;
    drop(freeze);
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
    appenders.finish().await;
}
