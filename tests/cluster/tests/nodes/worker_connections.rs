//! Which server a worker follows, and where its heartbeats go while that one does not answer.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    node::{Node, kill},
    raw, store,
};
use rustix::process::{Signal, kill_process};
use serde_json::Value;

/// The load reports of one worker in three seconds, which is three times what makes a node quiet.
const HEARTBEATS: u64 = 12;

async fn metric(server: &Node, name: &str) -> u64 {
    eventually(name, || async {
        let page = raw::get(&server.metrics, "localhost", "/metrics").await.ok()?.body;
        page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    })
    .await
}

/// Waits until the numbers of remote workers at `servers` satisfy `fits`.
async fn until_workers(servers: &[&Node], fits: impl Fn(&[u64]) -> bool) {
    eventually("the workers of the servers", || async {
        let mut workers = Vec::new();
        for server in servers {
            workers.push(metric(server, "shoal_remote_workers").await);
        }
        fits(&workers).then_some(())
    })
    .await;
}

/// Waits until `servers` together have received [`HEARTBEATS`] more load reports from each of `workers` workers.
async fn until_heartbeats(servers: &[&Node], workers: u64) {
    let received = async || {
        let mut sum = 0;
        for server in servers {
            sum += metric(server, "shoal_load_reports_total").await;
        }
        sum
    };
    let before = received().await;
    eventually("load reports", || async { (received().await >= before + HEARTBEATS * workers).then_some(()) }).await;
}

fn signal(server: &Node, signal: Signal) {
    // The supervisor replaces a control plane that stays stopped.
    let _ = server.child("control-plane").map(|process| kill_process(process, signal));
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_spread_leave_a_stopped_server_and_return_without_a_failed_call() {
    let cluster = Cluster::start(3, 3).await;
    let (servers, workers): (Vec<&Node>, _) = (cluster.nodes[..3].iter().collect(), &cluster.nodes[3..]);
    servers[0].apply_with_permissions(&store::notes()).expect(0);
    until_workers(&servers, |workers| workers == [1, 1, 1]).await;
    let storage_leader = store::until_voters(&cluster, 3).await;
    let leader = cluster.leader().await;
    let mut others = servers.clone();
    let stopped = others.remove((0..3).find(|server| ![leader, storage_leader].contains(server)).expect("a third server"));

    signal(stopped, Signal::STOP);
    // The worker of the stopped server moves too.
    until_workers(&others, |workers| workers.iter().sum::<u64>() == 4).await;
    signal(stopped, Signal::CONT);

    let is_spread = AtomicBool::new(false);
    let write = async {
        while !is_spread.load(Ordering::Relaxed) {
            for worker in workers {
                let answer = store::request(&worker.http, "PUT", "/key", &[], "value").await.expect("a response");
                assert!((200..300).contains(&answer.status), "{answer:?}");
            }
        }
    };
    tokio::join!(write, async {
        until_workers(&servers, |workers| workers == [1, 1, 1]).await;
        is_spread.store(true, Ordering::Relaxed);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_of_a_stopped_control_plane_sends_heartbeats_elsewhere_and_returns() {
    let mut cluster = Cluster::start_with(2, &["--no-worker"]).await;
    cluster.join_server("node-c").await;
    cluster.until_members(3, 3).await;
    // The only worker is that of the third server.
    let (others, stopped) = ([&cluster.nodes[0], &cluster.nodes[1]], &cluster.nodes[2]);
    // It learns of the other servers from the answer to its first report.
    eventually("a report", || async { (metric(stopped, "shoal_worker_connected").await == 1).then_some(()) }).await;
    until_heartbeats(&[stopped], 1).await;
    signal(stopped, Signal::STOP);
    until_heartbeats(&others, 1).await;
    until_workers(&others, |workers| workers.contains(&1)).await;
    signal(stopped, Signal::CONT);
    until_heartbeats(&[stopped], 1).await;
    until_workers(&others, |workers| workers == [0, 0]).await;
}

/// Places a new app `marker`, and returns the id of that placement. Ids are consecutive, also those of instances that have stopped.
fn place(server: &Node, marker: &str) -> u64 {
    server.apply(&replicas(marker, 1)).expect(0);
    let list: Value = serde_json::from_str(&server.shoal(&["get", "instances", "-o", "json"]).expect(0).out).expect("JSON");
    let instances = list.as_array().or(list["items"].as_array()).expect("a list");
    instances.iter().filter_map(|instance| instance["placement"].as_u64()).max().expect("the marker")
}

fn replicas(app: &str, replicas: usize) -> String {
    hello(&guest("hello"), "")
        .replace("name: hello", &format!("name: {app}"))
        .replace("hello.localhost", &format!("{app}.localhost"))
        .replace("perNode: true", &format!("replicas: {replicas}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_or_stopped_control_plane_causes_no_placement() {
    let cluster = Cluster::start(3, 2).await;
    let servers: Vec<&Node> = cluster.nodes[..3].iter().collect();
    servers[0].apply(&replicas("everywhere", 5)).expect(0);
    let mut markers = (0..).map(|number| format!("marker-{number}"));
    let mut next_placement = || place(servers[0], &markers.next().expect("endless"));
    for is_killed in [true, false] {
        // A stall of this machine makes nodes quiet too, so one attempt without a placement is enough.
        let mut made = Vec::new();
        while made.last() != Some(&0) {
            assert!(made.len() < 5, "placements of each attempt: {made:?}; killed: {is_killed}");
            let before = next_placement();
            let leader = cluster.leader().await;
            let mut others = servers.clone();
            let failing = others.remove(if is_killed { leader } else { (leader + 1) % 3 });
            if is_killed {
                kill(failing.child("control-plane").expect("it runs"));
            } else {
                signal(failing, Signal::STOP);
            }
            until_heartbeats(&others, 5).await;
            signal(failing, Signal::CONT);
            cluster.until_all_answer().await;
            until_heartbeats(&servers, 5).await;
            made.push(next_placement() - before - 1);
        }
    }
}
