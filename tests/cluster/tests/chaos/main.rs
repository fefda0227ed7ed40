//! Fault injection on three servers under concurrent writes. `robustness` checks the replicated data under every kind of fault. The tests
//! in this file also check gateways, workers and queued requests; `SHOAL_TEST_KILLS` sets how often the leader is killed.

mod robustness;
mod volumes;

use cluster_tests::{
    clients::{Clients, Workload},
    cluster::{Cluster, hello},
    disk::Disk,
    eventually, guest,
    load::Load,
    node,
    proxy::Network,
    raw,
    session::{Session, members},
};
use http::{Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

/// Default of `SHOAL_TEST_KILLS`.
const DEFAULT_KILLS: usize = 8;

/// Pause between two requests of one gateway client.
const PAUSE: Duration = Duration::from_millis(10);

/// Timeout of one request for the member list.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(5);

fn workload(cluster: &Cluster) -> Workload {
    Workload { servers: cluster.apis(), clients: 6, keys: 5 }
}

async fn deploy_hello(cluster: &Cluster) {
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    for node in &cluster.nodes {
        let answers = async || raw::get(&node.http, "hello.localhost", "/").await.is_ok_and(|answer| answer.status == 200);
        eventually("an answer of every gateway", || async { answers().await.then_some(()) }).await;
    }
}

/// Index of the leader, and its control plane.
async fn leader_process(cluster: &Cluster) -> (usize, Pid) {
    eventually("a leader that runs", || async {
        let leader = cluster.leader().await;
        cluster.nodes[leader].child("control-plane").map(|pid| (leader, pid))
    })
    .await
}

/// Waits until another server than `lost` reports another leader.
async fn until_replaced(cluster: &Cluster, lost: usize) {
    let lost_leader = cluster.nodes[lost].ready()["node"].as_str().expect("a name").to_owned();
    eventually("another leader", || async {
        for (index, node) in cluster.nodes.iter().enumerate() {
            let view = if index == lost { None } else { members(&node.api, MEMBERS_TIMEOUT).await };
            if view.and_then(|view| view["leader"].as_str().map(|leader| leader != lost_leader)).unwrap_or_default() {
                return Some(());
            }
        }
        None
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_acknowledged_writes_when_the_leader_is_killed() {
    let kills = std::env::var("SHOAL_TEST_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_KILLS);
    let cluster = Cluster::with_fast_elections(3).await;
    deploy_hello(&cluster).await;
    let loads: Vec<_> = cluster.nodes.iter().map(|node| Load::paced(&node.http, "hello.localhost", 2, PAUSE)).collect();
    let clients = Clients::start(&workload(&cluster));
    for _ in 0..kills {
        clients.acknowledged(20).await;
        let (leader, pid) = leader_process(&cluster).await;
        node::kill(pid);
        clients.acknowledged(20).await;
        eventually("another control plane", || async { cluster.nodes[leader].child("control-plane").filter(|found| *found != pid) }).await;
        cluster.until_all_answer().await;
    }
    for load in loads {
        let counts = load.finish().await;
        assert_eq!(counts.failed(), 0, "{counts:?}");
    }
    let summary = clients.finish().await;
    assert!(summary.acknowledged >= 40 * kills as u64);
    cluster.until_members(3, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_during_node_loss_and_rejoins_at_new_addresses() {
    let mut cluster = Cluster::with_fast_elections(3).await;
    deploy_hello(&cluster).await;
    let clients = Clients::start(&workload(&cluster));
    for _ in 0..2 {
        let (leader, _) = leader_process(&cluster).await;
        let others = cluster.nodes.iter().enumerate().filter(|(index, _)| *index != leader);
        let loads: Vec<_> = others.map(|(_, node)| Load::paced(&node.http, "hello.localhost", 2, PAUSE)).collect();
        clients.acknowledged(20).await;
        let lost = cluster.nodes.remove(leader);
        let name = lost.ready()["node"].as_str().expect("a name").to_owned();
        let directory = lost.cut_power();
        clients.acknowledged(20).await;
        // The restarted node listens on other ports.
        cluster.nodes.insert(leader, node::Node::start_in(directory, &["--name", &name]).await);
        clients.set_servers(cluster.apis());
        cluster.until_all_answer().await;
        for load in loads {
            let counts = load.finish().await;
            assert_eq!(counts.failed(), 0, "{counts:?}");
        }
    }
    clients.finish().await;
    cluster.until_members(3, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_stale_leader_serves_no_stale_reads() {
    let cluster = Cluster::with_fast_elections(3).await;
    let clients = Clients::start(&workload(&cluster));
    let mut completed = 0;
    for _ in 0..3 {
        clients.acknowledged(20).await;
        let (leader, pid) = leader_process(&cluster).await;
        let (own, other) = (&cluster.nodes[leader].api, &cluster.nodes[(leader + 1) % 3].api);
        clients.write_probe_key(own).await;
        kill_process(pid, Signal::STOP).expect("the control plane runs");
        until_replaced(&cluster, leader).await;
        let version = clients.write_probe_key(other).await;
        // The requests lie in its sockets until it resumes.
        let requests = clients.queue_requests(own, version, 8).await;
        kill_process(pid, Signal::CONT).expect("the control plane is stopped");
        completed += clients.collect_responses(requests).await;
        cluster.until_all_answer().await;
    }
    assert!(completed > 0, "no queued request was answered");
    clients.finish().await;
    cluster.until_members(3, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_switches_away_from_a_partitioned_server() {
    if !Network::can_partition() {
        return;
    }
    let (mut cluster, network) = Cluster::behind_proxies(3).await;
    cluster.join_worker("node-d").await;
    let (first, second) = (hello(&guest("hello"), ""), hello(&guest("hello"), "").replace("name: hello", "name: other"));
    cluster.nodes[0].apply(&first).expect(0);
    let worker = cluster.nodes.last().expect("the worker");
    assert_eq!(raw::get(&worker.http, "hello.localhost", "/").await.expect("an answer of the worker's gateway").status, 200);
    let followed = eventually("the server of the worker", || async {
        for (index, server) in cluster.nodes[..3].iter().enumerate() {
            if raw::get(&server.metrics, "localhost", "/metrics").await.ok()?.body.contains("\nshoal_remote_workers 1\n") {
                return Some(index);
            }
        }
        None
    })
    .await;
    network.isolate(followed);
    let other = &cluster.nodes[(followed + 1) % 3];
    let manifest = other.write("other.yaml", &second.replace("hello.localhost", "other.localhost"));
    let manifest = manifest.to_str().expect("a temporary path is text");
    eventually("a quorum that accepts an app", || {
        let output = other.shoal(&["apply", "-f", manifest, "--detach"]);
        async move { (output.code == 0).then_some(()) }
    })
    .await;
    eventually("the app at the worker", || async {
        let answer = raw::get(&worker.http, "other.localhost", "/").await.ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
    assert_eq!(
        raw::get(&worker.http, "hello.localhost", "/").await.expect("an answer of the worker's gateway").status,
        200,
        "running apps keep serving"
    );
    network.heal();
    cluster.until_all_answer().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_full_disks_and_loses_no_writes() {
    let (disks, directories): (Vec<_>, Vec<_>) = (0..3).map(|_| Disk::new()).unzip();
    let cluster = Cluster::start_on(directories).await;
    deploy_hello(&cluster).await;
    let clients = Clients::start(&workload(&cluster));
    clients.acknowledged(20).await;
    let follower = (cluster.leader().await + 1) % 3;
    let before = cluster.nodes[follower].child("control-plane").expect("the control plane runs");
    disks[follower].fill(before);
    clients.acknowledged(30).await;
    until_full_disk_reported(&cluster, follower, before).await;
    // The rollout does not wait for this node.
    cluster.nodes[(follower + 1) % 3].apply(&hello(&guest("hello"), "      env: {TURN: \"2\"}\n")).expect(0);
    assert_eq!(
        raw::get(&cluster.nodes[follower].http, "hello.localhost", "/").await.expect("an answer of the worker's gateway").status,
        200,
        "running apps keep serving"
    );
    disks[follower].empty();
    cluster.until_all_answer().await;

    let (leader, before) = leader_process(&cluster).await;
    disks[leader].fill(before);
    until_full_disk_reported(&cluster, leader, before).await;
    // The other servers have disk space and elect a leader.
    clients.acknowledged(30).await;
    disks[leader].empty();
    cluster.until_all_answer().await;
    clients.finish().await;
    cluster.until_members(3, 3).await;
}

/// Waits until the node reports that it cannot write, or its control plane exits.
async fn until_full_disk_reported(cluster: &Cluster, index: usize, before: Pid) {
    let node = &cluster.nodes[index];
    eventually("a report of the full disk", || async {
        let ended = node.child("control-plane").is_none_or(|pid| pid != before);
        let (status, body) = Session::new(&node.api).call(Method::GET, "/readyz", None, "", MEMBERS_TIMEOUT).await.ok()?;
        let is_reported = status == StatusCode::SERVICE_UNAVAILABLE && String::from_utf8_lossy(&body).contains("the log to be writable");
        (is_reported || ended).then_some(())
    })
    .await;
}
