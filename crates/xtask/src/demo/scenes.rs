//! `demo --once`: a rush hour, a broken release and the loss of a machine, checked by what the page's event stream shows. Must never scale anything itself.

use std::{
    process::{Command, Output},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::cluster::Cluster;

use crate::fleet::{Fleet, Options, View, now_ms};

const DRONES: usize = 60;
const CALM_DRONES: usize = 10;

/// More than any machine manages, so every connection always has a request in flight.
const RUSH_RATE: f64 = 100.0;

/// The drones pause at this lag, which a slow machine works off in a few seconds.
const LAG_MAX: u64 = 300;

/// A scene fails after this time without progress. Its total time depends on the machine, and has no limit.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The components that scale with the reports, with their `min` in the manifest.
const SCALED: [(&str, u64); 2] = [("api", 2), ("processor", 1)];

/// Reports that a gateway gives to a revision that fails them all. It cannot send a `POST` to the old revision instead.
/// After the switch, the report that each drone has in flight can fail too.
const FAULTS_PER_GATEWAY_MAX: u64 = 3;

/// The exit code of `shoal apply` and `shoal wait` after a rollback.
const ROLLED_BACK: i32 = 3;

/// `broken_release` has the arguments of `shoal` that release a broken `api`.
///
/// # Errors
/// The drones fail, a scene stops making progress, the release stays or fails too many requests, or a report is lost.
pub fn play(cluster: &mut Cluster, options: Options, broken_release: &[&str]) -> Result<()> {
    let fleet = Fleet::launch(Options { drones: DRONES, rate: 1.0, ..options })?;
    fleet.set_load(CALM_DRONES, 1.0);
    let mut stage = Stage { fleet, start: Instant::now(), printed: Instant::now() };
    println!("\n{:>6} {:>10} {:>6} {:>5}  {:<10} processor", "time", "reports/s", "lag", "lost", "api");
    stage.until("the first drones appear on the page", |_, view| Progress::toward(CALM_DRONES as u64, view.reported_at.len() as u64))?;

    stage.until("rush hour: api and processor scale up", |fleet, view| {
        fleet.set_load(if view.lag < LAG_MAX { DRONES } else { 0 }, RUSH_RATE);
        let scaled = SCALED.iter().filter(|(name, min)| view.instances.get(*name).is_some_and(|count| count > min)).count();
        Progress::toward((DRONES + SCALED.len()) as u64, (view.reported_at.len() + scaled) as u64)
    })?;

    stage.fleet.set_load(CALM_DRONES, 1.0);
    let (mut peak, mut peak_lag) = (0, 0);
    stage.until("calm: instances scale down", |_, view| {
        let instances = SCALED.iter().filter_map(|(name, _)| view.instances.get(*name)).sum();
        peak = peak.max(instances);
        peak_lag = view.lag.max(peak_lag);
        Progress { is_done: instances < peak, steps: peak_lag - view.lag }
    })?;

    release_broken_api(&mut stage, cluster, broken_release)?;

    let killed = cluster.kill_storage_leader("fleet")?;
    let killed_at = now_ms();
    let title = format!("{killed}, the leader of store and queue, is killed: every drone moves on");
    stage.until(&title, |_, view| Progress::of_reports_after(killed_at + 2_000, view))?;

    let lost = stage.fleet.view().lost;
    println!();
    stage.fleet.land()?;
    ensure!(lost == 0, "the page showed {lost} lost reports");
    Ok(())
}

fn release_broken_api(stage: &mut Stage, cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let faults_before = stage.fleet.faults();
    let mut faults_max = FAULTS_PER_GATEWAY_MAX * cluster.nodes.len() as u64;
    let mut output = stage.run("a broken api is released", cluster.nodes[0].shoal(arguments))?;
    // On a busy machine, the trial can end before any failure is reported. The watch then rolls the release back.
    if output.status.success() {
        faults_max += CALM_DRONES as u64;
        let wait = cluster.nodes[0].shoal(&["wait", "app/drones", "--for", "stable"]);
        output = stage.run("it has passed the trial, and is watched", wait)?;
    }
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.code() == Some(ROLLED_BACK), "the broken release ended with {}:\n{err}{out}", output.status);
    let logged = err.lines().find(|line| line.contains("cannot publish")).with_context(|| format!("`shoal` showed no log line:\n{err}"))?;
    print!("{logged}\n{out}");

    let rolled_back_at = now_ms();
    stage.fleet.set_load(DRONES, 1.0);
    stage.until("the old api serves: every drone moves on", |_, view| Progress::of_reports_after(rolled_back_at, view))?;
    let faults = stage.fleet.faults() - faults_before;
    println!("the release failed {faults} requests, and their drones sent them again");
    ensure!((1..=faults_max).contains(&faults), "a broken release may fail 1 to {faults_max} requests, and failed {faults}");
    Ok(())
}

/// How far a scene has come.
struct Progress {
    is_done: bool,
    /// In a unit of the scene. Only a new maximum is progress, so a scene that goes back and forth ends.
    steps: u64,
}

impl Progress {
    fn toward(goal: u64, steps: u64) -> Self {
        Self { is_done: steps >= goal, steps }
    }

    /// Done when the page shows every drone at a position that was reported after `time_ms`.
    fn of_reports_after(time_ms: u64, view: &View) -> Self {
        let goal = time_ms + 1;
        Self::toward(goal * view.reported_at.len() as u64, view.reported_at.values().map(|time| goal.min(*time)).sum())
    }
}

#[derive(Default)]
struct StallDetector {
    most_steps: u64,
    progress_at: Duration,
}

impl StallDetector {
    fn is_stalled(&mut self, steps: u64, elapsed: Duration) -> bool {
        if steps > self.most_steps {
            *self = Self { most_steps: steps, progress_at: elapsed };
        }
        elapsed - self.progress_at >= PROGRESS_TIMEOUT
    }
}

struct Stage {
    fleet: Fleet,
    start: Instant,
    printed: Instant,
}

impl Stage {
    /// Plays a scene until `command` ends. The command has its own timeout.
    fn run(&mut self, title: &str, mut command: Command) -> Result<Output> {
        let running = std::thread::spawn(move || command.output());
        self.until(title, |fleet, _| Progress { is_done: running.is_finished(), steps: fleet.accepted() })?;
        running.join().expect("the thread only waits for a process").context("starting `shoal`")
    }

    /// Prints a line each second until the scene is done. Fails as soon as the drones have failed.
    fn until(&mut self, title: &str, mut observe: impl FnMut(&Fleet, &View) -> Progress) -> Result<()> {
        println!("{title}");
        let start = Instant::now();
        let mut detector = StallDetector::default();
        loop {
            self.fleet.ensure_flying()?;
            let view = self.fleet.view();
            let progress = observe(&self.fleet, &view);
            if progress.is_done || self.printed.elapsed() >= LINE_INTERVAL {
                self.printed = Instant::now();
                let [api, processor] = SCALED.map(|(name, _)| "■".repeat(view.instances.get(name).map_or(0, |count| *count as usize)));
                println!(
                    "{:>4} s {:>10} {:>6} {:>5}  {api:<10} {processor}",
                    self.start.elapsed().as_secs(),
                    view.rate,
                    view.lag,
                    view.lost
                );
            }
            if progress.is_done {
                return Ok(());
            }
            ensure!(!detector.is_stalled(progress.steps, start.elapsed()), "no progress for {PROGRESS_TIMEOUT:?}: {title}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, net::TcpListener, path::Path};

    use super::*;

    #[test]
    fn a_scene_fails_with_the_cause_when_the_drones_cannot_start() {
        let gateway = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", gateway.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in gateway.incoming().flatten() {
                let _ = stream.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 9\r\nconnection: close\r\n\r\nwrong key");
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
            }
        });
        let options = Options::new(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), &[url]).unwrap();
        let fleet = Fleet::launch(Options { drones: 1, rate: RUSH_RATE, ..options }).unwrap();
        let mut stage = Stage { fleet, start: Instant::now(), printed: Instant::now() };
        let error = stage.until("the first report", |fleet, _| Progress::toward(1, fleet.accepted())).unwrap_err();
        assert_eq!(format!("{error:#}"), "the drones could not start: the API rejected a report with 401: wrong key");
    }

    #[test]
    fn a_scene_times_out_only_without_progress() {
        let stalled_in_minute = |steps: [u64; 5]| {
            let mut detector = StallDetector::default();
            (0..5_usize).find(|minute| detector.is_stalled(steps[*minute], Duration::from_secs(*minute as u64 * 60)))
        };
        assert_eq!(stalled_in_minute([0, 1, 2, 2, 3]), None);
        assert_eq!(stalled_in_minute([0, 0, 0, 0, 0]), Some(2));
        assert_eq!(stalled_in_minute([0, 2, 1, 2, 1]), Some(3));
    }
}
