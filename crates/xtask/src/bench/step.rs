//! A sudden load on an autoscaled component: failed requests, and the time until there are enough instances. Must never start with more than one
//! instance.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use harness::{cluster::Cluster, statistics::median, wait::wait_for};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::{Bench, scaled_app},
    wrk::{self, Run},
};

/// Each request takes 100 ms: 3,000 requests per second.
const CONNECTIONS: u32 = 300;
const PATH: &str = "/?ms=100";

/// Poll interval for the number of instances.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A shorter load would end before the last instance starts.
const SECONDS_MIN: u64 = 5;

/// Measurements of one step.
struct Step {
    /// Time from the first request until the second and the last instance accepted requests.
    first_ms: f64,
    last_ms: f64,
    instances: usize,
    load: wrk::Report,
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let seconds = seconds.max(SECONDS_MIN);
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    cluster.apply(&scaled_app(&bench.guests, directory.path(), "slow", "{min: 1, max: 20, stabilize: {down: 1s}}")?)?;
    let background = BackgroundLoad::start()?;
    let steps: Vec<Step> = (0..rounds).map(|_| step(&cluster, seconds)).collect::<Result<_>>()?;
    let mut section = Section::new(
        "From no load to 3,000 requests a second",
        &format!(
            "three nodes; `slow` with one instance and at most twenty, where each request waits 100 ms. {CONNECTIONS} connections of wrk to one \
             gateway, all at once. Medians of {rounds} rounds, the longest time in brackets; {}",
            background.finish()?
        ),
        &["second instance ms", "last instance ms", "instances", "requests/s", "p50 ms", "p99 ms", "failed"],
    );
    let middle = |pick: fn(&Step) -> f64| median(steps.iter().map(pick));
    let longest = |pick: fn(&Step) -> f64| steps.iter().map(pick).fold(0.0, f64::max);
    section.row(vec![
        format!("{:.0} ({:.0})", middle(|step| step.first_ms), longest(|step| step.first_ms)),
        format!("{:.0} ({:.0})", middle(|step| step.last_ms), longest(|step| step.last_ms)),
        format!("{:.0}", middle(|step| step.instances as f64)),
        format!("{:.0}", middle(|step| step.load.requests) / seconds as f64),
        format!("{:.0}", middle(|step| step.load.p50_ms)),
        format!("{:.0}", middle(|step| step.load.p99_ms)),
        format!("{:.0}", steps.iter().map(|step| step.load.bad + step.load.socket_errors).sum::<f64>()),
    ]);
    cluster.stop()?;
    Ok(section)
}

fn step(cluster: &Cluster, seconds: u64) -> Result<Step> {
    let count = || -> Result<usize> { Ok(cluster.ready_instances("slow")?.values().sum()) };
    wait_for("one instance", || count().ok().filter(|count| *count == 1))?;
    let gateway = cluster.nodes[0].address("http");
    let begin = Instant::now();
    let run = Run::start(gateway, "slow.localhost", PATH, CONNECTIONS, seconds)?;
    let mut instances = 1;
    let mut scale_ups = Vec::new();
    while begin.elapsed() < Duration::from_secs(seconds) {
        let now = count()?;
        if now > instances {
            scale_ups.push(begin.elapsed().as_secs_f64() * 1e3);
            instances = now;
        }
        thread::sleep(POLL_INTERVAL);
    }
    let load = run.finish()?;
    ensure!(!scale_ups.is_empty(), "no instance was added within {seconds} s: {load:?}");
    Ok(Step { first_ms: scale_ups[0], last_ms: scale_ups[scale_ups.len() - 1], instances, load })
}
