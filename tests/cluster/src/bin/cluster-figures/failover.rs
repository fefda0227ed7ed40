//! Time from `kill -9` of the leader to the next acknowledged write, and the failed requests of gateway clients meanwhile. Owns the kills; must never
//! count a write that started before the kill.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    load::Load,
    node::{self, Node},
    raw,
    session::{Put, Session, WriteResult},
};
use harness::statistics::percentile;

use crate::{Table, millis};

/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Backoff of a client after a rejected attempt.
const BACKOFF: Duration = Duration::from_millis(2);

/// Pause of the gateway clients between requests: their load must not be what is measured.
const LOAD_PAUSE: Duration = Duration::from_millis(10);

/// Size of a value.
const VALUE_BYTES: usize = 256;

/// The killed processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The leader's control plane; its supervisor restarts it.
    ControlPlane,
    /// All processes of the leader's node at once; the test restarts the node on its directory.
    Node,
}

pub async fn measure(killed: Target, kills: u32) -> Table {
    let mut cluster = Cluster::with_fast_elections(3).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let mut spans = Vec::new();
    let mut requests = 0;
    let mut failed = 0;
    for round in 0..kills {
        cluster.until_all_answer().await;
        until_served(&cluster).await;
        let leader = cluster.leader().await;
        let survives = |index: &usize| killed == Target::ControlPlane || *index != leader;
        let gateways: Vec<_> = (0..3).filter(survives).map(|index| cluster.nodes[index].http.clone()).collect();
        let loads: Vec<_> = gateways.iter().map(|gateway| Load::paced(gateway, "hello.localhost", 2, LOAD_PAUSE)).collect();
        for load in &loads {
            load.answered(5).await;
        }
        spans.push(millis(kill(&mut cluster, killed, leader, round).await));
        for load in loads {
            load.answered(5).await;
            let counts = load.finish().await;
            requests += counts.good.load(Relaxed) + counts.failed();
            failed += counts.failed();
        }
        eprintln!("kill {}: {:.0} ms, {failed} failed requests so far", round + 1, spans.last().copied().unwrap_or_default());
    }
    for node in cluster.nodes {
        node.stop().await;
    }
    let (title, gateways) = match killed {
        Target::ControlPlane => ("Leader's control plane killed with -9 to the next acknowledged write", "all three gateways"),
        Target::Node => ("All processes of the leader killed with -9 to the next acknowledged write", "the other two gateways"),
    };
    Table {
        title,
        how: format!(
            "three servers. After the kill a write is sent through each of the other two and repeated until one is acknowledged. Meanwhile \
             requests go to {gateways}, each on a new connection"
        ),
        head: &["kills", "p50 ms", "p99 ms", "max ms", "requests", "failed"],
        rows: vec![vec![
            kills.to_string(),
            format!("{:.0}", percentile(&mut spans, 50)),
            format!("{:.0}", percentile(&mut spans, 99)),
            format!("{:.0}", percentile(&mut spans, 100)),
            requests.to_string(),
            failed.to_string(),
        ]],
    }
}

/// Kills the leader and returns the time until the next acknowledged write. Restarts a node that was killed as a whole.
async fn kill(cluster: &mut Cluster, killed: Target, leader: usize, round: u32) -> Duration {
    let survivors: Vec<_> = (0..3).filter(|index| *index != leader).map(|index| cluster.nodes[index].api.clone()).collect();
    let control_plane = cluster.nodes[leader].child("control-plane").expect("the control plane runs");
    let first = Session::new(&survivors[0]);
    let second = Session::new(&survivors[1]);
    let lost = match killed {
        Target::ControlPlane => None,
        Target::Node => Some(cluster.nodes.remove(leader)),
    };
    let flags = lost.as_ref().map(|node| node.flags().to_vec()).unwrap_or_default();
    let start = Instant::now();
    let directory = match lost {
        None => {
            node::kill(control_plane);
            None
        }
        Some(node) => Some(node.cut_power()),
    };
    tokio::select! {
        () = write_until_committed(first, u64::from(round) * 2 + 1) => {}
        () = write_until_committed(second, u64::from(round) * 2 + 2) => {}
    }
    let span = start.elapsed();
    if let Some(directory) = directory {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        cluster.nodes.insert(leader, Node::start_in(directory, &flags).await);
    }
    span
}

/// Retries the write until it is acknowledged.
pub async fn write_until_committed(mut session: Session, value: u64) {
    let name = format!("figure-{}", value % 8);
    let key = format!("figure-{value}");
    loop {
        match session.put(Put { name: &name, value, bytes: VALUE_BYTES, expect: None, key: &key }, ATTEMPT_TIMEOUT).await {
            WriteResult::Committed(_) => return,
            WriteResult::Unexpected(what) => panic!("unexpected response: {what}"),
            WriteResult::Conflict | WriteResult::Refused(_) | WriteResult::Unknown(_) => tokio::time::sleep(BACKOFF).await,
        }
    }
}

async fn until_served(cluster: &Cluster) {
    for node in &cluster.nodes {
        let answers = async || raw::get(&node.http, "hello.localhost", "/").await.is_ok_and(|answer| answer.status == 200);
        eventually("an answer of every gateway", || async { answers().await.then_some(()) }).await;
    }
}
