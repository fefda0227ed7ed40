//! `demo --once`: a rush hour and the loss of a machine, checked by what the page's event stream shows. Must never scale anything itself.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::{
    cluster::Cluster,
    fleet::{Fleet, Options, View, now_ms},
};

const DRONES: usize = 60;
const CALM_DRONES: usize = 10;

/// More than any machine manages, so every connection always has a request in flight.
const RUSH_RATE: f64 = 100.0;

/// The drones pause at this lag, which a slow machine works off in a few seconds.
const LAG_MAX: u64 = 300;

/// Timeout of a scene on a slow, busy machine.
const SCENE_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The components that scale with the reports, with their `min` in the manifest.
const SCALED: [(&str, u64); 2] = [("api", 2), ("processor", 1)];

/// # Errors
/// A scene does not reach its state in time, or a report is lost.
pub fn play(cluster: &mut Cluster, options: Options) -> Result<()> {
    let fleet = Fleet::launch(Options { drones: DRONES, rate: 1.0, ..options })?;
    fleet.set_load(CALM_DRONES, 1.0);
    let mut stage = Stage { fleet, start: Instant::now(), printed: Instant::now() };
    println!("\n{:>6} {:>10} {:>6} {:>5}  {:<10} processor", "time", "reports/s", "lag", "lost", "api");
    stage.until("the first drones appear on the page", |_, view| view.reported_at.len() >= CALM_DRONES)?;

    stage.until("rush hour: api and processor scale up", |fleet, view| {
        fleet.set_load(if view.lag < LAG_MAX { DRONES } else { 0 }, RUSH_RATE);
        view.reported_at.len() == DRONES && SCALED.iter().all(|(name, min)| view.instances.get(*name).is_some_and(|count| count > min))
    })?;

    stage.fleet.set_load(CALM_DRONES, 1.0);
    let mut peak = 0;
    stage.until("calm: instances scale down", |_, view| {
        let instances = SCALED.iter().filter_map(|(name, _)| view.instances.get(*name)).sum();
        peak = peak.max(instances);
        instances < peak
    })?;

    stage.fleet.set_load(DRONES, 1.0);
    let killed = cluster.kill_storage_leader("fleet")?;
    let killed_at = now_ms();
    let title = format!("{killed}, the leader of store and queue, is killed: every drone moves on");
    stage.until(&title, |_, view| view.reported_at.values().all(|time| *time > killed_at + 2_000))?;

    let lost = stage.fleet.view().lost;
    println!();
    stage.fleet.land()?;
    ensure!(lost == 0, "the page showed {lost} lost reports");
    Ok(())
}

struct Stage {
    fleet: Fleet,
    start: Instant,
    printed: Instant,
}

impl Stage {
    /// Prints a line each second until `is_shown` holds. Also ends when the fleet has failed, whose error the ledger reports.
    fn until(&mut self, title: &str, mut is_shown: impl FnMut(&Fleet, &View) -> bool) -> Result<()> {
        println!("{title}");
        let start = Instant::now();
        loop {
            let view = self.fleet.view();
            let is_over = is_shown(&self.fleet, &view) || !self.fleet.is_flying();
            if is_over || self.printed.elapsed() >= LINE_INTERVAL {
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
            if is_over {
                return Ok(());
            }
            ensure!(start.elapsed() < SCENE_TIMEOUT, "not reached after {SCENE_TIMEOUT:?}: {title}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
