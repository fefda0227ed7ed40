//! One identity has one live process: a copy of a machine is named and refused, and a restarted worker is no copy.

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{Node, kill},
    queue, raw,
};

use crate::history::copy_of;

const REFUSED: &str = "another machine runs with the identity of this node";

/// Deploys an app that runs only on the worker, and calls it through the gateway of `server`.
async fn check_hop(server: &Node) {
    let fields = "routes: [{host: bound.localhost}], placement: {nodeSelector: {node: worker}}";
    let web = format!("{{source: {}, {fields}}}", guest("hello").display());
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: bound}}, spec: {{components: {{web: {web}}}}}}}");
    server.apply(&app).expect(0);
    eventually("a hop", || async { raw::get(&server.http, "bound.localhost", "/").await.ok().filter(|answer| answer.status == 200) }).await;
}

async fn consume(server: &Node) {
    for number in 0..8 {
        server.run(&format!("queue publish shop/orders order-{number}")).expect(0);
    }
    queue::until_messages(server, "orders", 0).await;
}

async fn has_consumed(worker: &Node) -> bool {
    let page = raw::get(&worker.metrics, "localhost", "/metrics").await.unwrap().body;
    page.lines().any(|line| line.contains("requests_total{") && line.contains("\"consumer\"") && !line.ends_with(" 0"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_worker_is_named_and_refused_until_the_original_stops() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.join_worker("worker").await;
    let directory = cluster.nodes.remove(1).cut_power();
    let (server, image) = (&cluster.nodes[0], copy_of(directory.path()));
    let flags = ["--name", "worker", "--join", &cluster.peer];
    let original = Node::start_worker_in(directory, &flags).await;
    let scale = "{replicas: 1}\n      placement: {nodeSelector: {node: worker}}";
    server.apply(&queue::orders(scale, "maxInFlight: 1")).expect(0);
    let copy = Node::start_worker_in(image, &flags).await;
    server.until_says("get nodes", "duplicated").await;
    eventually("the warning of the copy", || async { copy.log().contains(REFUSED).then_some(()) }).await;
    check_hop(server).await;
    for command in ["events", "doctor", "why bound"] {
        server.until_says(command, "several machines run with its identity").await;
    }
    assert!(!original.log().contains(REFUSED));

    let first = original.child("worker").unwrap();
    kill(first);
    let second = eventually("a new worker", || async { original.child("worker").filter(|process| *process != first) }).await;
    server.until_says("events", &format!("the worker serves as process {}", second.as_raw_nonzero())).await;
    check_hop(server).await;
    copy.until_says("doctor --data-dir data", "another machine runs with its identity").await;
    consume(server).await;
    assert!(has_consumed(&original).await && !has_consumed(&copy).await);

    drop(original.cut_power());
    eventually("the end of the fault", || async { (!server.run("get nodes").expect(0).out.contains("duplicated")).then_some(()) }).await;
    check_hop(server).await;
    consume(server).await;
    assert!(has_consumed(&copy).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_restarts_at_new_addresses_is_no_copy() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.join_worker("worker").await;
    let mut worker = cluster.nodes.remove(1);
    for _ in 0..6 {
        worker = Node::start_worker_in(worker.cut_power(), &["--name", "worker", "--join", &cluster.peer]).await;
        check_hop(&cluster.nodes[0]).await;
    }
    assert!(!worker.log().contains(REFUSED));
    assert!(!cluster.nodes[0].run("events").expect(0).out.contains("duplicated"));
}
