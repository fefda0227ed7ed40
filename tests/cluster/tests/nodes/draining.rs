//! Draining, stopping and losing nodes: their instances start elsewhere first, and no request fails.

use std::sync::atomic::Ordering::Relaxed;

use cluster_tests::{cluster::Cluster, eventually, guest, load::Load, node::Node, raw};

const HOST: &str = "keeper.localhost";

fn keeper() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: keeper}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: 1}}\n      routes: [{{host: {HOST}}}]\n",
        guest("keeper").display()
    )
}

fn name(node: &Node) -> String {
    node.ready()["node"].as_str().expect("a node has a name").to_owned()
}

/// The node of the only instance. There are two while a stalled node is being replaced.
async fn node_of_instance(node: &Node) -> String {
    eventually("one instance", || async {
        let output = node.shoal(&["get", "instances", "-o", "json"]).expect(0).out;
        let instances: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        let instances = instances["items"].as_array().or(instances.as_array()).expect("a list");
        let wanted: Vec<_> = instances.iter().filter(|instance| instance["wanted"] == "run").collect();
        (wanted.len() == 1).then(|| wanted[0]["node"].as_str().expect("an instance has a node").to_owned())
    })
    .await
}

async fn finish(loads: Vec<Load>) {
    for load in loads {
        load.answered(200).await;
        let counts = load.finish().await;
        assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed), counts.broken.load(Relaxed)), (0, 0, 0), "{counts:?}");
    }
}

/// A cluster, its node that ran the only instance, and clients of the other gateways.
async fn cluster_with_one_instance() -> (Cluster, Node, Vec<Load>) {
    // The node may lead, and requests wait 5 s at most.
    let mut cluster = Cluster::with_fast_elections(3).await;
    cluster.nodes[0].apply(&keeper()).expect(0);
    let owner_name = node_of_instance(&cluster.nodes[0]).await;
    let index = cluster.nodes.iter().position(|node| name(node) == owner_name).expect("the node is in the cluster");
    let owner = cluster.nodes.remove(index);
    let loads: Vec<Load> = cluster.nodes.iter().map(|node| Load::start(&node.http, HOST, 2)).collect();
    for load in &loads {
        load.answered(50).await;
    }
    (cluster, owner, loads)
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_moves_instances_without_failed_requests() {
    let cluster = Cluster::start(3, 0).await;
    let first = &cluster.nodes[0];
    first.apply(&keeper()).expect(0);
    let before = node_of_instance(first).await;
    let loads: Vec<Load> = cluster.nodes.iter().map(|node| Load::start(&node.http, HOST, 2)).collect();
    for load in &loads {
        load.answered(50).await;
    }
    let output = first.shoal(&["node", "drain", &before]).expect(0);
    assert!(output.out.contains(&format!("node/{before} runs no instances")), "{output:?}");
    let after = node_of_instance(first).await;
    assert_ne!(after, before);
    assert!(first.shoal(&["get", "nodes"]).out.contains("ready, drained"));

    first.shoal(&["node", "uncordon", &before]).expect(0);
    first.shoal(&["node", "cordon", &after]).expect(0);
    assert_eq!(node_of_instance(first).await, after, "a cordoned node keeps its instances");
    finish(loads).await;
    let output = first.shoal(&["node", "drain", "nowhere"]).expect(6);
    assert!(output.err.contains("E0402"), "{output:?}");
}

/// Goal: the operator learns what a drain waits for, and it ends with the last request.
#[tokio::test(flavor = "multi_thread")]
async fn drain_names_the_open_requests_that_it_waits_for() {
    let node = Node::start().await;
    let manifest = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: feed}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: feed.localhost, timeout: 10m}}]\n",
        guest("slow").display()
    );
    node.apply(&manifest).expect(0);
    let address = node.http.clone();
    let request = tokio::spawn(async move { raw::get(&address, "feed.localhost", "/?ms=600000").await.map(drop) });
    eventually("a request in flight", || async {
        let top = node.shoal(&["top", "instances", "-o", "json"]).out;
        top.replace(' ', "").contains("\"inFlight\":1,").then_some(())
    })
    .await;
    let name = name(&node);
    let named = format!("1 instance left on {name}: feed/web.1 has 1 open request or stream (terminated after 5 minutes)");
    eventually("the name of the instance", || async {
        node.shoal(&["node", "drain", &name, "--timeout", "1s"]).expect(4).out.contains(&named).then_some(())
    })
    .await;
    request.abort();
    node.shoal(&["node", "drain", &name]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_hands_over_its_instances_first() {
    cluster_tests::shared_code::disable();
    let (cluster, stops, loads) = cluster_with_one_instance().await;
    let before = name(&stops);
    assert_eq!(stops.stop().await, 0);
    let after = node_of_instance(&cluster.nodes[0]).await;
    assert_ne!(after, before);
    finish(loads).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_instances_of_a_lost_node_while_requests_wait() {
    let (cluster, lost, loads) = cluster_with_one_instance().await;
    let before = name(&lost);
    let _disk = lost.cut_power();
    for load in &loads {
        load.answered(200).await;
    }
    for load in loads {
        let counts = load.finish().await;
        // A response whose head was sent already breaks off with the node.
        assert_eq!((counts.bad_status.load(Relaxed), counts.refused.load(Relaxed)), (0, 0), "{counts:?}");
    }
    // A ready instance serves before its node has reported it.
    eventually("a ready instance elsewhere", || async {
        let instances = cluster.nodes[0].shoal(&["get", "instances"]).out;
        instances.lines().any(|line| line.contains("ready") && !line.contains(&before)).then_some(())
    })
    .await;
    eventually("the event", || async { cluster.nodes[0].shoal(&["events"]).out.contains("NodeSilent").then_some(()) }).await;
}
