//! Rollouts, scaling, draining, restarts and kills under steady traffic, with the requests of clients compared to the calls of components: no GET
//! fails, no POST is executed twice, and a POST fails only during a kill.

mod traffic;

use cluster_tests::{
    call_recorder::CallRecorder,
    cluster::Cluster,
    eventually, guest,
    node::{Node, kill},
    raw,
};
use serde_json::Value;
use tempfile::TempDir;
use traffic::{Sent, Traffic};

const HOST: &str = "keeper.localhost";

/// Successful requests that each stage waits for.
const REQUESTS_PER_STAGE: u64 = 250;

/// Limit of printed violations.
const PRINTED_MAX: usize = 40;

/// The App; `turn` selects the revision.
fn keeper(recorder: &CallRecorder, turn: u64) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: keeper}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         scale: {{replicas: 3}}\n      routes: [{{host: {HOST}}}]\n      env: {{TURN: \"{turn}\"}}\n{}",
        guest("keeper").display(),
        recorder.egress()
    )
}

fn gateways(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.http.clone()).collect()
}

fn name(node: &Node) -> String {
    node.ready()["node"].as_str().expect("a node has a name").to_owned()
}

/// Kills the node at `index` with all its processes, and restarts it once its instances run elsewhere.
async fn kill_and_restart(cluster: &mut Cluster, index: usize, traffic: &Traffic) {
    let killed = cluster.nodes.remove(index);
    let name = name(&killed);
    let directory = killed.cut_power();
    traffic.answered(REQUESTS_PER_STAGE).await;
    traffic.stage(&format!("{name} is away"));
    until_running(&cluster.nodes[0], 3, &name).await;
    traffic.answered(REQUESTS_PER_STAGE).await;
    start_again(cluster, index, (directory, &name), traffic).await;
}

/// Stops and restarts the node at `index`, as for an upgrade.
async fn restart(cluster: &mut Cluster, index: usize, traffic: &Traffic) {
    let mut stopped = cluster.nodes.remove(index);
    let name = name(&stopped);
    traffic.stage(&format!("{name} is stopped"));
    stopped.terminate();
    assert_eq!(stopped.wait_for_exit().await, 0);
    start_again(cluster, index, (stopped.cut_power(), &name), traffic).await;
}

async fn start_again(cluster: &mut Cluster, index: usize, (directory, name): (TempDir, &str), traffic: &Traffic) {
    traffic.stage(&format!("{name} restarts"));
    cluster.nodes.insert(index, Node::start_in(directory, &["--name", name]).await);
    traffic.set_gateways(gateways(cluster));
    cluster.until_members(3, 3).await;
    // A leader that has no report of a node yet takes 10 s to find it lost.
    for node in &cluster.nodes {
        until_nodes_ready(node).await;
    }
    traffic.answered(REQUESTS_PER_STAGE).await;
}

/// Waits until `node` reports all nodes as ready.
async fn until_nodes_ready(node: &Node) {
    eventually("all nodes ready on this server", || async {
        items(node, "nodes")?.iter().all(|node| node["state"] == "ready").then_some(())
    })
    .await;
}

/// Waits until `count` instances are ready on other nodes than `killed`.
async fn until_running(node: &Node, count: usize, killed: &str) {
    let ready = |instance: &&Value| instance["phase"] == "ready" && instance["node"] != killed;
    eventually("the instances", || async { (items(node, "instances")?.iter().filter(ready).count() == count).then_some(()) }).await;
}

/// The items of `shoal get KIND`.
fn items(node: &Node, kind: &str) -> Option<Vec<Value>> {
    let list: Value = serde_json::from_str(&node.shoal(&["get", kind, "-o", "json"]).out).ok()?;
    list["items"].as_array().cloned()
}

/// Requests that failed without reason, were executed twice, or were answered without execution.
fn violations(sent: &[Sent], recorder: &CallRecorder) -> Vec<String> {
    let calls = recorder.calls();
    let violation = |sent: &Sent| {
        let executions = calls.get(&sent.call).copied().unwrap_or_default();
        let is_post = sent.method == "POST";
        let what = match sent.is_good {
            _ if is_post && executions > 1 => format!("was executed {executions} times"),
            true if executions == 0 => "was answered without an execution".to_owned(),
            false if !is_post || !sent.was_during_kill => "failed".to_owned(),
            _ => return None,
        };
        Some(format!("{what}: {sent}"))
    };
    sent.iter().filter_map(violation).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn fails_no_get_and_repeats_no_post_during_operations_and_kills() {
    let recorder = CallRecorder::start().await;
    let mut cluster = Cluster::with_fast_elections(3).await;
    cluster.nodes[0].apply_with_permissions(&keeper(&recorder, 1)).expect(0);
    for gateway in gateways(&cluster) {
        eventually("an answer of every gateway", || async {
            raw::get(&gateway, HOST, &recorder.path()).await.is_ok_and(|answer| answer.status == 200).then_some(())
        })
        .await;
    }
    let traffic = Traffic::start(HOST, recorder.path(), gateways(&cluster));
    traffic.answered(REQUESTS_PER_STAGE).await;

    run_routine_operations(&cluster, &recorder, &traffic).await;
    let leader = cluster.leader().await;
    restart(&mut cluster, leader, &traffic).await;

    traffic.kill("a worker is killed");
    let node = &cluster.nodes[1];
    let before = node.child("worker").expect("a worker runs");
    kill(before);
    eventually("another worker", || async { node.child("worker").filter(|pid| *pid != before) }).await;
    traffic.answered(REQUESTS_PER_STAGE).await;
    traffic.stage("the worker was replaced");
    traffic.answered(REQUESTS_PER_STAGE).await;

    let follower = (cluster.leader().await + 1) % 3;
    traffic.kill("a node is killed");
    kill_and_restart(&mut cluster, follower, &traffic).await;
    let leader = cluster.leader().await;
    traffic.kill("the leader's node is killed");
    kill_and_restart(&mut cluster, leader, &traffic).await;

    let sent = traffic.finish().await;
    let failed: Vec<_> = sent.iter().filter(|sent| !sent.is_good).collect();
    println!("{} requests, {} of them failed", sent.len(), failed.len());
    failed.iter().for_each(|sent| println!("{sent}"));
    let violations = violations(&sent, &recorder);
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations[..violations.len().min(PRINTED_MAX)].join("\n"));
}

/// Routine operations. Each command waits for its completion.
async fn run_routine_operations(cluster: &Cluster, recorder: &CallRecorder, traffic: &Traffic) {
    let node = &cluster.nodes[0];
    traffic.stage("a new revision is deployed");
    node.apply_with_permissions(&keeper(recorder, 2)).expect(0);
    traffic.answered(REQUESTS_PER_STAGE).await;
    let drained = name(&cluster.nodes[2]);
    for command in [
        ["rollout", "undo", "app/keeper"],
        ["scale", "keeper/web=1", "--quiet"],
        ["scale", "keeper/web=3", "--quiet"],
        ["node", "drain", &drained],
        ["node", "uncordon", &drained],
    ] {
        traffic.stage(&format!("shoal {}", command.join(" ")));
        node.shoal(&command).expect(0);
        traffic.answered(REQUESTS_PER_STAGE).await;
    }
}
