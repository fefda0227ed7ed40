//! The drone tracker of `sample-apps` on three nodes, from a report to the Store. Must never count a report that is only accepted.

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use harness::{cluster::Cluster, processes, statistics::median};

use super::{background_load::BackgroundLoad, report::Section, server::Bench};
use crate::fleet::{Fleet, Options, Summary};

const APP: &str = "drones";

/// Of one round at full speed.
const REPORTS: u64 = 20_000;

/// So many that two reports of one drone are seldom processed at once.
const DRONES: usize = 2_000;

/// The steady load: this many drones report once a second, for this many seconds.
const STEADY: (usize, u64) = (500, 20);

const GOAL_PER_SECOND: f64 = 1_200.0;

/// What one program achieved.
struct Figures {
    per_second: f64,
    /// CPU time of all nodes for each report.
    micros: f64,
    /// How old the positions were under the steady load.
    ages: String,
}

/// Measures `bench`, and then `other` if it is given.
pub fn measure(root: &Path, bench: &Bench, other: Option<&Bench>, rounds: usize) -> Result<Section> {
    let background = BackgroundLoad::start()?;
    let own = figures(root, bench, rounds)?;
    let other = other.map(|other| figures(root, other, rounds)).transpose()?;
    let how = format!(
        "[sample-apps/drones](../sample-apps/drones) on three nodes: a report passes a gateway, a guest, the Queue and another guest, which reads \
         and writes the Store; medians of {rounds} rounds; {}",
        background.finish()?
    );
    let mut section = Section::new("The drone tracker", &how, &["load", "result", "goal"]);
    let rate =
        |figures: &Figures| format!("{:.0} a second into the Store, with {:.0} µs of CPU time each", figures.per_second, figures.micros);
    let load = format!("{REPORTS} reports of {DRONES} drones, as fast as they are accepted");
    section.row(vec![load, rate(&own), format!("≥ {GOAL_PER_SECOND} a second")]);
    if let Some(other) = other {
        section.row(vec!["the same, other program".to_owned(), rate(&other), String::new()]);
    }
    let (drones, seconds) = STEADY;
    section.row(vec![format!("{drones} drones, a report a second each, for {seconds} s"), format!("age {}", own.ages), String::new()]);
    Ok(section)
}

fn figures(root: &Path, bench: &Bench, rounds: usize) -> Result<Figures> {
    let directory = tempfile::tempdir()?;
    let cluster = deploy(root, &bench.shoal, directory.path())?;
    let clock = || cluster.nodes.iter().map(|node| processes::cpu_micros(node.process.id())).sum::<Result<f64>>();
    let (drones, seconds) = STEADY;
    let steady = fly(root, &cluster, drones, 1.0, drones as u64 * seconds)?;
    let (mut rates, mut micros) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let before = clock()?;
        let summary = rush(root, &cluster, REPORTS)?;
        let reports = summary.accepted as f64;
        rates.push(reports / summary.storing.as_secs_f64());
        micros.push((clock()? - before) / reports);
    }
    cluster.stop()?;
    Ok(Figures { per_second: median(rates.into_iter()), micros: median(micros.into_iter()), ages: steady.ages })
}

/// Starts three servers in `directory` with the app, whose guests are built.
pub fn deploy(root: &Path, shoal: &Path, directory: &Path) -> Result<Cluster> {
    let cluster = Cluster::start(shoal, directory, true)?;
    cluster.apply(&root.join("sample-apps").join(APP).join("app.yaml"))?;
    cluster.wait_for_storage_votes("fleet")?;
    Ok(cluster)
}

/// Sends `reports` as fast as they are accepted.
pub fn rush(root: &Path, cluster: &Cluster, reports: u64) -> Result<Summary> {
    fly(root, cluster, DRONES, 1_000.0, reports)
}

fn fly(root: &Path, cluster: &Cluster, drones: usize, rate: f64, reports: u64) -> Result<Summary> {
    let gateways: Vec<String> = cluster.nodes.iter().map(|node| node.http.clone()).collect();
    let fleet = Fleet::launch(Options { drones, rate, reports: Some(reports), ..Options::new(root, &gateways)? })?;
    while fleet.is_flying() {
        std::thread::sleep(Duration::from_millis(20));
    }
    let summary = fleet.finish()?;
    ensure!(summary.lost == 0, "{} of {} accepted reports are not in the Store", summary.lost, summary.accepted);
    Ok(summary)
}
