//! A machine with the only instance vanishes without closing its connections: requests wait for the replacement.

use std::sync::atomic::Ordering::Relaxed;

use cluster_tests::{
    cluster::Cluster,
    guest,
    load::Load,
    node::{Node, is_running},
};
use rustix::process::{Signal, kill_process};

const HOST: &str = "keeper.localhost";

fn name(node: &Node) -> &str {
    node.ready()["node"].as_str().expect("a node has a name")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_get_fails_when_the_machine_of_the_only_instance_freezes() {
    let mut cluster = Cluster::start(1, 1).await;
    let lost = cluster.nodes.pop().expect("a worker");
    let server = &cluster.nodes[0];
    server.shoal(&["node", "cordon", name(server)]).expect(0);
    let manifest = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: keeper}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: 1}}\n      resources: {{queue: {{wait: 1m}}}}\n      routes: [{{host: {HOST}, timeout: 2m}}]\n",
        guest("keeper").display()
    );
    server.apply(&manifest).expect(0);
    server.shoal(&["node", "uncordon", name(server)]).expect(0);
    let load = Load::start(&server.http, HOST, 4);
    load.answered(50).await;
    for process in lost.children().into_iter().chain([lost.supervisor()]) {
        // A compile process may have ended.
        assert!(kill_process(process, Signal::STOP).is_ok() || !is_running(process));
    }
    load.answered(200).await;
    let _disk = lost.cut_power();
    let counts = load.finish().await;
    // A response whose head was sent already breaks off with the node.
    assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed)), (0, 0), "{counts:?}");
}
