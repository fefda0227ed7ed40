//! What one more `apply` costs real workers and the leader, beside few and beside many apps. Must never charge it for what idle nodes do.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::{cluster::SERVERS, processes, statistics::median};

use super::{
    background_load::BackgroundLoad,
    nodes::cluster::{Cluster, SETUP_TIMEOUT, poll},
    report::Section,
    server::Bench,
};

pub const WORKERS: usize = 30;

const APPS: [usize; 2] = [100, 2_000];

const APPLIES_PER_ROUND: usize = 10;

/// After each `apply`, so that all of its work is done, and none is shared with the next.
const PAUSE: Duration = Duration::from_millis(300);

/// After the deployment of the other apps: instances move only between nodes that have reported for 10 s.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// Whole periods of the reports of workers.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// Of one `apply`.
#[derive(Clone, Copy)]
pub struct Cost {
    /// The mean of all workers.
    pub worker_micros: f64,
    /// Of its control plane.
    pub leader_micros: f64,
    command_millis: f64,
}

pub fn measure(bench: &Bench, workers: usize, rounds: usize) -> Result<Section> {
    let background = BackgroundLoad::start()?;
    let costs = costs(bench, workers, rounds)?;
    let how = format!(
        "{SERVERS} servers and {workers} workers; a new app with one instance, until it is ready; CPU time minus the idle CPU time; \
         medians of {rounds} rounds of {APPLIES_PER_ROUND}; {}",
        background.finish()?
    );
    let mut section = Section::new("One more `apply`", &how, &["other apps", "a worker, µs", "the leader, µs", "the command, ms"]);
    for (apps, cost) in APPS.into_iter().zip(costs) {
        let figures = [apps as f64, cost.worker_micros, cost.leader_micros, cost.command_millis];
        section.row(figures.map(|figure| format!("{figure:.0}")).to_vec());
    }
    Ok(section)
}

/// Beside few apps, and beside many.
pub fn costs(bench: &Bench, workers: usize, rounds: usize) -> Result<[Cost; 2]> {
    let mut cluster = Cluster::start(bench, workers)?;
    let mut beside = |apps: usize| {
        cluster.apply(&(cluster.apps.len()..apps).map(|number| (name(number), 1)).collect::<Vec<_>>(), 0)?;
        poll(SETUP_TIMEOUT, || cluster.is_complete().then_some(())).context("the apps did not become ready")?;
        sleep(SETTLE_TIME);
        let costs = (0..rounds).map(|_| round(&mut cluster)).collect::<Result<Vec<_>>>()?;
        let of = |figure: fn(&Cost) -> f64| median(costs.iter().map(figure));
        Ok::<_, anyhow::Error>(Cost {
            worker_micros: of(|cost| cost.worker_micros),
            leader_micros: of(|cost| cost.leader_micros),
            command_millis: of(|cost| cost.command_millis),
        })
    };
    Ok([beside(APPS[0])?, beside(APPS[1])?])
}

fn round(cluster: &mut Cluster<'_>) -> Result<Cost> {
    let leader = cluster.machines[cluster.leader()?].control_plane()?;
    let workers = cluster.machines[SERVERS..].iter().map(|machine| machine.process.id()).collect::<Vec<_>>();
    let read = || {
        let of_workers = workers.iter().map(|worker| processes::cpu_micros(*worker)).sum::<Result<f64>>()?;
        Ok::<_, anyhow::Error>((Instant::now(), [of_workers / workers.len() as f64, processes::cpu_micros(leader)?]))
    };
    let (idle_from, before) = read()?;
    sleep(IDLE_TIME);
    let (busy_from, between) = read()?;
    let mut millis = Vec::new();
    for _ in 0..APPLIES_PER_ROUND {
        let begin = Instant::now();
        cluster.apply_and_wait(&name(cluster.apps.len()))?;
        millis.push(begin.elapsed().as_secs_f64() * 1e3);
        sleep(PAUSE);
    }
    let (end, after) = read()?;
    let idle_periods = (end - busy_from).div_duration_f64(busy_from - idle_from);
    let above_idle = |at: usize| (after[at] - between[at] - (between[at] - before[at]) * idle_periods) / APPLIES_PER_ROUND as f64;
    Ok(Cost { worker_micros: above_idle(0), leader_micros: above_idle(1), command_millis: median(millis.into_iter()) })
}

fn name(number: usize) -> String {
    format!("app-{number:05}")
}
