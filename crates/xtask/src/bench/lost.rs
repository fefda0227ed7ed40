//! Loss of a machine: the time until its instances run elsewhere, and the latency of requests meanwhile. All processes of the machine are stopped, so
//! that, as after a power loss, its connections stay open. Must never stop a machine for so long that its return counts as a new one.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::{cluster::Cluster, http, node::Node, processes, signals, statistics::percentile, wait::wait_for};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::{Bench, scaled_app},
};

const HOST: &str = "lean.localhost";

/// Number of instances, one per node.
const INSTANCES: usize = 3;

/// Pause between two requests of the client, each on a new connection.
const PAUSE: Duration = Duration::from_millis(5);

/// Measurements of several losses.
#[derive(Default)]
struct Losses {
    /// Time until the same number of instances is ready on the other nodes.
    back_ms: Vec<f64>,
    /// Latency of the slowest response meanwhile.
    slowest_ms: Vec<f64>,
    failed: usize,
}

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    cluster.apply(&scaled_app(&bench.guests, directory.path(), "lean", &format!("{{replicas: {INSTANCES}}}"))?)?;
    let background = BackgroundLoad::start()?;
    let (mut followers, mut leaders) = (Losses::default(), Losses::default());
    for _ in 0..rounds {
        stop_node(&cluster, false, &mut followers)?;
        stop_node(&cluster, true, &mut leaders)?;
    }
    let mut section = Section::new(
        "From a lost machine to all its instances elsewhere",
        &format!(
            "three nodes with one instance of `lean` each. One node stops without closing its connections. Meanwhile requests go to another \
             gateway, each on a new connection; {}",
            background.finish()?
        ),
        &["lost", "times", "instances back p50 ms", "max ms", "slowest request p50 ms", "max ms", "failed"],
    );
    for (what, mut losses) in [("a node", followers), ("the leader's node", leaders)] {
        let cells =
            [&mut losses.back_ms, &mut losses.slowest_ms].map(|millis| [50, 100].map(|part| format!("{:.0}", percentile(millis, part))));
        section.row([vec![what.into(), rounds.to_string()], cells.concat(), vec![losses.failed.to_string()]].concat());
    }
    cluster.stop()?;
    Ok(section)
}

/// Stops the leader, or a follower, until its instances run elsewhere.
fn stop_node(cluster: &Cluster, leads: bool, losses: &mut Losses) -> Result<()> {
    let is_balanced = || cluster.ready_instances("lean").ok().filter(|nodes| nodes.values().all(|count| *count == 1));
    wait_for("one instance on each node", is_balanced)?;
    let (leader, follower) = cluster.leader()?;
    let lost = if leads { leader } else { follower };
    let other = cluster.nodes.iter().find(|node| node.name != lost.name).context("another node")?;
    let is_over = AtomicBool::new(false);
    let gateway = other.address("http");
    thread::scope(|scope| {
        let client = scope.spawn(|| send_requests(gateway, &is_over));
        signal(lost, libc::SIGSTOP);
        let begin = Instant::now();
        let back = wait_for("the instances", || {
            let nodes = other.ready_instances("lean").ok()?;
            let elsewhere: usize = nodes.iter().filter(|(name, _)| **name != lost.name).map(|(_, count)| count).sum();
            (elsewhere >= INSTANCES).then(|| begin.elapsed())
        });
        is_over.store(true, Ordering::Relaxed);
        signal(lost, libc::SIGCONT);
        let (slowest, failed) = client.join().expect("a client never panics");
        losses.back_ms.push(back?.as_secs_f64() * 1e3);
        losses.slowest_ms.push(slowest.as_secs_f64() * 1e3);
        losses.failed += failed;
        Ok(())
    })
}

/// Sends requests until `is_over`; returns the latency of the slowest response and the number of failures.
fn send_requests(gateway: &str, is_over: &AtomicBool) -> (Duration, usize) {
    let (mut slowest, mut failed) = (Duration::ZERO, 0);
    while !is_over.load(Ordering::Relaxed) {
        let begin = Instant::now();
        failed += usize::from(!http::status(gateway, HOST).is_ok_and(|status| status == 200));
        slowest = slowest.max(begin.elapsed());
        thread::sleep(PAUSE);
    }
    (slowest, failed)
}

/// Sends `signal` to all processes of `node`.
fn signal(node: &Node, signal: libc::c_int) {
    processes::descendants(node.process.id()).into_iter().for_each(|pid| signals::send(pid, signal));
}
