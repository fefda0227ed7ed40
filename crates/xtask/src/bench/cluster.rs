//! A cluster of three servers: failover time, lost writes and Stores. Owns which figures are measured; the program `cluster-figures` measures them
//! with the clients of the cluster tests.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{background_load::BackgroundLoad, programs, report::Section, server::Bench};

/// Every figure with its amount per round: kills, transfers, seconds.
const FIGURES: [(&str, usize); 4] = [("transfer", 20), ("failover", 40), ("group", 10), ("lost", 10)];

/// The same for Stores.
const STORE_FIGURES: [(&str, usize); 3] = [("store", 2), ("store-apply", 2), ("store-kill", 4)];

/// Measures the figures of Stores.
pub fn measure_stores(bench: &Bench, rounds: usize) -> Result<Vec<Section>> {
    STORE_FIGURES.iter().map(|(name, per_round)| figure(bench, name, per_round * rounds)).collect()
}

/// Measures all figures.
pub fn measure(bench: &Bench, rounds: usize) -> Result<Vec<Section>> {
    FIGURES.iter().map(|(name, per_round)| figure(bench, name, per_round * rounds)).collect()
}

/// Runs `cluster-figures NAME COUNT`.
pub fn figure(bench: &Bench, name: &str, count: usize) -> Result<Section> {
    figure_with(bench, name, &[count.to_string()])
}

/// Runs `cluster-figures NAME ARGUMENTS`.
pub fn figure_with(bench: &Bench, name: &str, arguments: &[String]) -> Result<Section> {
    let program = programs::helper(bench, "cluster-figures")?;
    let background = BackgroundLoad::start()?;
    let output = Command::new(&program)
        .arg(name)
        .args(arguments)
        .env("SHOAL_BINARY", &bench.shoal)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("starting {}", program.display()))?;
    ensure!(output.status.success(), "measuring `{name}` of a cluster failed");
    let table: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("reading the figures of `{name}`"))?;
    section(&table, &background.finish()?).with_context(|| format!("a whole table of `{name}`"))
}

fn section(table: &Value, others: &str) -> Option<Section> {
    let texts = |value: &Value| value.as_array()?.iter().map(|cell| cell.as_str().map(str::to_owned)).collect::<Option<Vec<_>>>();
    let head = texts(&table["head"])?;
    let how = format!("{}; {others}", table["how"].as_str()?);
    let mut section = Section::new(table["title"].as_str()?, &how, &head.iter().map(String::as_str).collect::<Vec<_>>());
    for row in table["rows"].as_array()? {
        section.row(texts(row)?);
    }
    Some(section)
}
