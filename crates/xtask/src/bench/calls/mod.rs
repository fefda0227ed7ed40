//! CPU time of typical requests of real apps: a hop, a call over a link, to a Store or to a Queue, on three nodes. Must never
//! count a wrong answer, or hide a goal that is missed or a row that did not run.

mod baselines;
mod deployment;
pub(super) mod load;
pub(super) mod proxy;
mod row;
mod table;
pub(super) mod wasmtime;

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use harness::{http, load::Request, nginx, processes};

use super::{background_load::BackgroundLoad, report::Section, server::Bench};
use crate::guests;
use deployment::Deployment;
use load::Sample;
use row::{Guests, Language, Program, Row};
use table::Outcome;

/// Time for a new server to finish what it does at its start.
const IDLE_SETTLE_TIME: Duration = Duration::from_secs(5);

/// An idle node is watched this many times `--seconds`, so that its slower timers count too.
const IDLE_PERIODS: u64 = 4;

pub struct Run<'a> {
    pub root: &'a Path,
    pub bench: &'a Bench,
    pub old: Option<&'a Bench>,
    pub rounds: usize,
    /// Of one row in one round.
    pub seconds: u64,
}

pub fn has_row(name: &str) -> bool {
    row::all().iter().any(|row| row.name() == name)
}

/// Measures the rows `only`, or all. A row that fails does not keep the others from running.
pub fn measure(run: &Run<'_>, only: &[String]) -> Result<Section> {
    measure_rows(run, only).map(|(_, section)| section)
}

/// The medians of the rows `names`.
pub fn medians<const N: usize>(run: &Run<'_>, names: [&str; N]) -> Result<[Sample; N]> {
    let (outcomes, _) = measure_rows(run, &names.map(str::to_owned))?;
    let of = |name: &str| outcomes.iter().find(|outcome| outcome.row.name() == name).context("no such row")?.medians();
    let samples = names.into_iter().map(of).collect::<Result<Vec<_>>>()?;
    Ok(std::array::from_fn(|at| samples[at]))
}

fn measure_rows(run: &Run<'_>, only: &[String]) -> Result<(Vec<Outcome>, Section)> {
    let rows: Vec<Row> = row::all().into_iter().filter(|row| only.is_empty() || only.contains(&row.name())).collect();
    let guests = build_guests(run.root, &rows)?;
    let mut outcomes: Vec<Outcome> = rows.into_iter().map(|row| Outcome::new(row, missing_tool(row, &guests))).collect();
    let background = BackgroundLoad::start()?;
    let mut failures = Vec::new();
    for round in 1..=run.rounds {
        eprintln!("calls: round {round} of {}", run.rounds);
        if let Err(error) = measure_round(run, &guests, &mut outcomes, &mut failures) {
            failures.push(format!("round {round}: {error:#}"));
            break;
        }
    }
    let section = table::section(&outcomes, run.rounds, run.seconds, &background.finish()?);
    if !failures.is_empty() {
        section.print();
        bail!("{}", failures.join("\n"));
    }
    Ok((outcomes, section))
}

/// Deploys the guests in Rust and hands `send` each kind of call, with the gateway beside the guests. Returns the directory of the stopped nodes.
pub fn with_each_call(root: &Path, bench: &Bench, send: impl Fn(Request, &[&str]) -> Result<()>) -> Result<tempfile::TempDir> {
    let rows: Vec<Row> = row::all().into_iter().filter(|row| row.language == Language::Rust && row.needs_cluster()).collect();
    let deployment = Deployment::start(bench, &build_guests(root, &rows)?, &rows)?;
    for request in rows.iter().filter_map(|row| deployment::request(row.work)) {
        send(request, &deployment.gateways()[..1])?;
    }
    deployment.stop()
}

fn build_guests(root: &Path, rows: &[Row]) -> Result<Guests> {
    let built = guests::build_named(root, &["hello", "calls", "notes", "parts-host", "parts-plain"])?;
    let [hello, calls, notes, host, library] = built.try_into().ok().context("a component for each guest")?;
    let needs_javascript = rows.iter().any(|row| row.language == Language::JavaScript);
    let javascript = if needs_javascript { guests::try_build_language(root, "calls-js")? } else { None };
    Ok(Guests { hello, calls, notes, parts: [host, library], javascript })
}

/// Why `row` cannot run on this machine.
fn missing_tool(row: Row, guests: &Guests) -> Option<String> {
    if row.language == Language::JavaScript && guests.javascript.is_none() {
        return Some("needs jco, which `cargo xtask guests --languages` installs with npm".to_owned());
    }
    let wasmtime = || wasmtime::find_wasmtime().err().map(|error| error.to_string());
    let nginx = || (!nginx::is_installed()).then(|| nginx::NEEDS.to_owned());
    match row.program {
        Program::Shoal => None,
        Program::Wasmtime => wasmtime(),
        Program::ProxiedWasmtime => nginx().or_else(wasmtime),
        Program::Nginx => nginx(),
    }
}

/// Starts all servers anew, because the same program can be half as fast after a restart, and measures each row once.
fn measure_round(run: &Run<'_>, guests: &Guests, outcomes: &mut [Outcome], failures: &mut Vec<String>) -> Result<()> {
    let on_cluster: Vec<Row> =
        outcomes.iter().filter(|outcome| outcome.excuse.is_none()).map(|outcome| outcome.row).filter(Row::needs_cluster).collect();
    let mut programs = Vec::new();
    for bench in [run.bench].into_iter().chain(run.old) {
        programs.push((bench, (!on_cluster.is_empty()).then(|| Deployment::start(bench, guests, &on_cluster)).transpose()?));
    }
    for outcome in outcomes.iter_mut().filter(|outcome| outcome.excuse.is_none()) {
        let row = outcome.row;
        eprintln!("calls: {}", row.name());
        let on_shoal = |(bench, deployment): &(&Bench, Option<Deployment>)| match deployment {
            Some(deployment) if row.needs_cluster() => deployment.measure(row, run.seconds),
            _ => idle(bench, run.seconds * IDLE_PERIODS),
        };
        let samples = match row.program {
            Program::Shoal => programs.iter().map(on_shoal).collect(),
            Program::Wasmtime | Program::ProxiedWasmtime => baselines::wasmtime(row, guests, run.seconds).map(|sample| vec![sample]),
            Program::Nginx => baselines::nginx(run.seconds).map(|sample| vec![sample]),
        };
        match samples {
            Ok(samples) => outcome.add(&samples),
            Err(error) => {
                outcome.excuse = Some("**failed**".to_owned());
                failures.push(format!("{}: {error:#}", row.name()));
            }
        }
    }
    programs.into_iter().filter_map(|(_, deployment)| deployment).try_for_each(|deployment| deployment.stop().map(drop))
}

/// One server with its worker and no app. Each second counts as a request.
fn idle(bench: &Bench, seconds: u64) -> Result<Sample> {
    let server = bench.start()?;
    std::thread::sleep(IDLE_SETTLE_TIME);
    let sample = load::charge(&[server.process.id()], || {
        std::thread::sleep(Duration::from_secs(seconds));
        Ok(seconds as f64)
    })?;
    let running = processes::descendants(server.process.id()).len();
    ensure!(running == 3, "the node has {running} processes in place of supervisor, control plane and worker");
    let status = http::status(&server.http, "localhost")?;
    ensure!(status == 404, "a node without apps answers {status}");
    Ok(sample)
}
