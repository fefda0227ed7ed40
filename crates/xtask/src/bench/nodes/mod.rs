//! A cluster of many nodes and apps under traffic: how it spreads instances, replaces lost ones, and fills nodes that return. A cluster
//! that does not recover is a figure, not an error.

pub(super) mod cluster;
mod traffic;

use std::{
    fs,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::{cluster::SERVERS, signals};

use super::{background_load::BackgroundLoad, report::Section, server::Bench};
use cluster::{Cluster, RECOVERY_MAX, SETUP_TIMEOUT, poll};
use traffic::{REQUESTS_PER_SECOND, Traffic};

/// Replicas of the one large app.
const REPLICAS: usize = 200;

/// How long the share of returned nodes is waited for: they must be steady for a while before instances move.
const SHARE_MAX: Duration = Duration::from_secs(90);

/// The part of the mean from which a node has its share.
const SHARE_MIN: f64 = 0.75;

/// Placements are counted until this long after a kill: a node is silent after 10 s, which may cause more.
const AFTERMATH: Duration = Duration::from_secs(13);

/// A figure that has not changed for this long is final.
const STEADY_AFTER: Duration = Duration::from_secs(5);

struct Run<'a> {
    cluster: Cluster<'a>,
    traffic: Traffic,
    rows: Vec<[String; 2]>,
}

pub fn measure(bench: &Bench, workers: usize, apps: usize) -> Result<Section> {
    let mut cluster = Cluster::start(bench, workers)?;
    let background = BackgroundLoad::start()?;
    let small = (0..apps).map(|number| (format!("app-{number:05}"), 1));
    cluster.apply(&small.chain([("large".to_owned(), REPLICAS)]).collect::<Vec<_>>(), 0)?;
    poll(SETUP_TIMEOUT, || cluster.is_complete().then_some(())).context("the apps did not become ready")?;
    // Lets the last routes reach every gateway.
    steady(|| cluster.instances());
    let hosts = cluster.apps.keys().map(|app| format!("{app}.localhost")).collect();
    let traffic = Traffic::start(hosts, cluster.living().map(|machine| machine.address("http").to_owned()).collect());

    let mut run = Run { cluster, traffic, rows: Vec::new() };
    run.spread("after the deploy");
    run.compile();
    run.kill_control_plane()?;
    run.kill("one worker", &[SERVERS]);
    run.kill("a quarter of the workers", &(SERVERS + 1..).take(workers / 4).collect::<Vec<_>>());
    run.kill("the leader's machine", &[run.cluster.leader()?]);
    run.restart()?;
    run.spread("at the end");
    run.count_requests();

    let how = format!(
        "{SERVERS} servers and {workers} workers on loopback; {apps} apps of one replica and one of {REPLICAS}; {REQUESTS_PER_SECOND} GETs a \
         second to random apps through random living gateways; `kill -9` in the order of the rows, and the machines stay down until all start \
         again; {}",
        background.finish()?
    );
    let mut section = Section::new(&format!("Losing and regaining machines among {workers} workers"), &how, &["figure", "value"]);
    run.rows.into_iter().for_each(|row| section.row(row.into()));
    Ok(section)
}

impl Run<'_> {
    /// Also shows the row at once, because a run takes minutes.
    fn row(&mut self, figure: &str, value: Option<impl ToString>) {
        let value = value.map_or_else(|| "unknown".to_owned(), |value| value.to_string());
        eprintln!("{figure}: {value}");
        self.rows.push([figure.to_owned(), value]);
    }

    fn spread(&mut self, when: &str) {
        let ratio = steady(|| self.cluster.instances()).and_then(|nodes| Some(*nodes.values().max()? as f64 / mean(nodes.values())));
        self.row(&format!("{when}: instances of the largest node / mean"), ratio.map(|ratio| format!("{ratio:.2}")));
        self.row(&format!("{when}: workers per server"), self.cluster.workers_per_server().ok());
    }

    fn compile(&mut self) {
        let applied = self.cluster.apply(&[("own-code".to_owned(), 1)], 1).ok();
        let digest = applied.and_then(|()| {
            poll(RECOVERY_MAX, || {
                let component = self.cluster.status("own-code")?["components"][0].take();
                component["digest"].as_str()?.rsplit(':').next().filter(|_| component["ready"] == 1).map(str::to_owned)
            })
        });
        let nodes = digest
            .map(|digest| steady(|| self.cluster.living().filter(|machine| contains_name(&machine.data.join("code"), &digest)).count()));
        self.row("nodes that compiled the code of a one-replica app", nodes);
    }

    fn kill_control_plane(&mut self) -> Result<()> {
        let before = self.counts();
        signals::kill(self.cluster.machines[self.cluster.leader()?].control_plane()?);
        sleep(AFTERMATH);
        self.count_since("the leader's control plane", before);
        Ok(())
    }

    /// Kills the machines at these positions.
    fn kill(&mut self, what: &str, victims: &[usize]) {
        let before = self.counts();
        let nodes = poll(RECOVERY_MAX, || self.cluster.is_complete().then(|| self.cluster.instances())?);
        let nodes = nodes.or_else(|| self.cluster.instances());
        let lost = nodes.map(|nodes| victims.iter().map(|victim| nodes[&self.cluster.machines[*victim].name]).sum::<usize>());
        victims.iter().for_each(|victim| self.traffic.remove_gateway(self.cluster.machines[*victim].address("http")));
        let begin = Instant::now();
        victims.iter().for_each(|victim| self.cluster.machines[*victim].kill());
        let back = poll(RECOVERY_MAX, || self.cluster.is_complete().then(|| begin.elapsed()));
        self.row(&format!("{what}: replicas back, s"), Some(seconds(back, RECOVERY_MAX)));
        self.row(&format!("{what}: instances lost"), lost);
        sleep(AFTERMATH.saturating_sub(begin.elapsed()));
        let made = self.count_since(what, before);
        let ratio =
            made.zip(lost).map(|(made, lost)| if lost == 0 { "none lost".into() } else { format!("{:.2}", made as f64 / lost as f64) });
        self.row(&format!("{what}: placements / lost"), ratio);
    }

    /// The placements and the failed requests so far.
    fn counts(&mut self) -> (Option<u64>, usize) {
        (self.cluster.placements(), self.traffic.outcomes().failed())
    }

    /// Returns the placements.
    fn count_since(&mut self, what: &str, (placements_before, failed_before): (Option<u64>, usize)) -> Option<u64> {
        let (placements, failed) = self.counts();
        let made = placements.zip(placements_before).map(|(now, before)| now.saturating_sub(before));
        self.row(&format!("{what}: placements"), made);
        self.row(&format!("{what}: failed GETs"), Some(failed - failed_before));
        made
    }

    fn restart(&mut self) -> Result<()> {
        let begin = Instant::now();
        let mut killed: Vec<_> = self.cluster.machines.iter_mut().filter(|machine| !machine.is_running()).collect();
        killed.iter_mut().try_for_each(|machine| machine.restart())?;
        let mut names = Vec::new();
        for machine in killed {
            machine.wait_until_ready()?;
            self.traffic.add_gateway(machine.address("http"));
            names.push(machine.name.clone());
        }
        let wanted: usize = self.cluster.apps.values().sum();
        let filled = poll(SHARE_MAX.saturating_sub(begin.elapsed()), || {
            let nodes = self.cluster.instances()?;
            let share = SHARE_MIN * wanted as f64 / nodes.len() as f64;
            let has_share = names.iter().all(|name| nodes[name] as f64 >= share) && self.cluster.runs_at_least(&names, share);
            has_share.then(|| begin.elapsed())
        });
        self.row("started again: each has its share, s", Some(seconds(filled, SHARE_MAX)));
        Ok(())
    }

    fn count_requests(&mut self) {
        self.traffic.stop();
        let outcomes = self.traffic.outcomes();
        self.row("GETs", Some(outcomes.all));
        self.row("failed GETs", Some(outcomes.failed()));
        let kinds: Vec<_> = outcomes.failures.iter().map(|(kind, count)| format!("{count} × {kind}")).collect();
        self.row("failed GETs by status", Some(if kinds.is_empty() { "none".to_owned() } else { kinds.join(", ") }));
    }
}

/// The value of `read` once it has stopped changing, or its last one after [`RECOVERY_MAX`].
fn steady<T: PartialEq>(mut read: impl FnMut() -> T) -> T {
    let begin = Instant::now();
    let (mut value, mut since) = (read(), begin);
    while since.elapsed() < STEADY_AFTER && begin.elapsed() < RECOVERY_MAX {
        sleep(STEADY_AFTER / 10);
        let next = read();
        if next != value {
            (value, since) = (next, Instant::now());
        }
    }
    value
}

fn contains_name(directory: &Path, part: &str) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().contains(part) || contains_name(&entry.path(), part))
}

fn mean<'a>(counts: impl ExactSizeIterator<Item = &'a usize>) -> f64 {
    let nodes = counts.len();
    counts.sum::<usize>() as f64 / nodes as f64
}

fn seconds(took: Option<Duration>, limit: Duration) -> String {
    took.map_or_else(|| format!("not in {} s", limit.as_secs()), |took| format!("{:.2}", took.as_secs_f64()))
}
