//! Processor use of other programs during a measurement: absolute figures of a busy machine are invalid. Must never hide it.

use std::{fs, time::Instant};

use anyhow::{Context, Result};
use harness::processes;

/// Limit of cores used by others for valid absolute figures.
const OTHERS_MAX: f64 = 0.12;

/// A running measurement.
pub struct BackgroundLoad {
    start: Instant,
    machine: f64,
    ours: f64,
}

impl BackgroundLoad {
    /// Starts the measurement. This program and its children do not count as others.
    pub fn start() -> Result<Self> {
        Ok(Self { start: Instant::now(), machine: machine_micros()?, ours: processes::cpu_micros_with_exited(std::process::id())? })
    }

    /// Describes how many cores others have used, and whether the figures are valid.
    pub fn finish(&self) -> Result<String> {
        let ours = processes::cpu_micros_with_exited(std::process::id())? - self.ours;
        let others = (machine_micros()? - self.machine) - ours;
        let cores = (others / self.start.elapsed().as_micros() as f64).max(0.0);
        let verdict = if cores < OTHERS_MAX { "" } else { ": too much for absolute figures, they do not count" };
        Ok(format!("other processes used {cores:.2} cores{verdict}"))
    }
}

/// Whether `text` is a result of [`BackgroundLoad::finish`] that leaves the figures valid.
pub fn is_quiet(text: &str) -> bool {
    text.starts_with("other processes used ") && text.ends_with(" cores")
}

/// User, nice, system and interrupt time of the machine in microseconds.
fn machine_micros() -> Result<f64> {
    let text = fs::read_to_string("/proc/stat")?;
    let line = text.lines().next().context("a first line")?;
    let fields: Vec<f64> = line.split_whitespace().skip(1).filter_map(|field| field.parse().ok()).collect();
    let busy: f64 = [0, 1, 2, 5, 6].iter().filter_map(|index| fields.get(*index)).sum();
    Ok(busy * processes::MICROS_PER_TICK)
}
