//! The memory, open files and disk of the first server. No scene of a soak restarts it, so what leaks there adds up.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::Result;
use harness::processes;

use crate::rehearse::{shell::DATA_DIRECTORY, stage::Stage};

/// The lowest of so many samples counts: requests are under way in most.
const SAMPLES: u32 = 30;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

const GROWTH_PERCENT_MAX: u64 = 10;

/// The Store keeps every order in memory: two keys, and five entries in the index of its log until that is cut.
const KIB_PER_ORDER: u64 = 2;

const MEBIBYTE: u64 = 1 << 20;

/// The entries of the newest file of the Stores' log stay in memory, in buffers of up to twice their size. The file has up to 8 MiB,
/// and may be empty at one measurement and full at the other.
const NEWEST_LOG_FILE_KIB: u64 = (16 * MEBIBYTE) >> 10;

/// Directories that are meant to grow up to a limit, with that limit for this cluster. docs/contributing/rehearsal.md gives the reasons.
const GROWING: [(&str, u64); 4] =
    [("control/log", 256 * MEBIBYTE), ("control/storage", 256 * MEBIBYTE), ("worker/logs", 256 * MEBIBYTE), ("code", 256 * MEBIBYTE)];

pub struct Footprint(Vec<Figure>);

struct Figure {
    name: String,
    value: u64,
    limit: Option<u64>,
    /// The part of `value` that the orders may take.
    for_orders: u64,
    /// By how much `value` rises and falls without any leak.
    swing: u64,
}

impl Figure {
    fn new(name: &str, value: u64) -> Self {
        Self { name: name.to_owned(), value, limit: None, for_orders: 0, swing: 0 }
    }
}

impl Footprint {
    /// Measures while the server leads and only the shop's users are at work.
    pub fn at_rest(stage: &Stage) -> Result<Self> {
        stage.hand_leadership_to(0)?;
        let server = &stage.servers[0];
        let supervisor = server.supervisor()?;
        let (mut memory, mut files) = (u64::MAX, u64::MAX);
        for _ in 0..SAMPLES {
            thread::sleep(SAMPLE_INTERVAL);
            memory = memory.min(processes::anonymous_bytes(supervisor)?);
            files = files.min(open_files(supervisor));
        }
        let for_orders = stage.traffic.acknowledged().len() as u64 * KIB_PER_ORDER;
        let memory = Figure { for_orders, swing: NEWEST_LOG_FILE_KIB, ..Figure::new("KiB of memory", memory >> 10) };
        let mut figures = vec![memory, Figure::new("open files", files)];
        let data = server.shell.directory.join(DATA_DIRECTORY);
        let growing = GROWING.map(|(directory, _)| data.join(directory));
        for (directory, limit) in GROWING {
            let value = bytes_below(&data.join(directory), &[])? >> 10;
            figures.push(Figure { limit: Some(limit >> 10), ..Figure::new(&format!("KiB in {directory}"), value) });
        }
        figures.push(Figure::new("KiB in other files", bytes_below(&data, &growing)? >> 10));
        println!("at rest: {}", figures.iter().map(|figure| format!("{} {}", figure.value, figure.name)).collect::<Vec<_>>().join(", "));
        Ok(Self(figures))
    }

    /// For each figure, whether it is close to that of `baseline` or within its limit, and a line that says so.
    pub fn compare(&self, baseline: &Self) -> Vec<(bool, String)> {
        let compare = |(Figure { name, value, limit, for_orders, swing }, before): (&Figure, &Figure)| {
            let growth = before.value * GROWTH_PERCENT_MAX / 100 + (for_orders - before.for_orders) + swing;
            let allowed = (before.value + growth).max(limit.unwrap_or(0));
            (*value <= allowed, format!("{name}: from {} to {value}, of {allowed} allowed", before.value))
        };
        self.0.iter().zip(&baseline.0).map(compare).collect()
    }
}

fn open_files(supervisor: u32) -> u64 {
    let descriptors = processes::descendants(supervisor).into_iter().filter_map(|process| fs::read_dir(format!("/proc/{process}/fd")).ok());
    let targets = descriptors.flatten().flatten().filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    targets.filter(|target| !is_kept_log_file(target)).count() as u64
}

/// A Raft log keeps all its files open, and the limit of its directory bounds their number. The name of a removed one ends otherwise.
fn is_kept_log_file(target: &Path) -> bool {
    target.extension().is_some_and(|extension| extension == "wal")
}

/// A file that is removed meanwhile has no size.
fn bytes_below(path: &Path, except: &[PathBuf]) -> io::Result<u64> {
    let size = || match path.symlink_metadata()? {
        _ if except.iter().any(|other| other == path) => Ok(0),
        found if found.is_dir() => fs::read_dir(path)?.map(|entry| bytes_below(&entry?.path(), except)).sum(),
        found => Ok(found.len()),
    };
    size().or_else(|error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(0) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_may_grow_by_a_tenth_or_up_to_its_limit() {
        for (value, limit, is_within) in
            [(40, None, true), (110, None, true), (111, None, false), (500, Some(500), true), (501, Some(500), false)]
        {
            let footprint = |value| Footprint(vec![Figure { limit, ..Figure::new("files", value) }]);
            assert_eq!(footprint(value).compare(&footprint(100))[0].0, is_within, "{value} of {limit:?}");
        }
    }

    #[test]
    fn memory_may_grow_by_what_the_new_orders_take_and_by_its_swing() {
        let footprint = |value, for_orders| Footprint(vec![Figure { for_orders, swing: 5, ..Figure::new("memory", value) }]);
        assert_eq!([145, 146].map(|value| footprint(value, 50).compare(&footprint(100, 20))[0].0), [true, false]);
    }

    #[test]
    fn a_removed_log_file_that_is_still_open_counts() {
        let targets = ["/data/r-1.wal", "/data/r-1.wal (deleted)", "socket:[7]"];
        assert_eq!(targets.map(|target| is_kept_log_file(Path::new(target))), [true, false, false]);
    }
}
