//! The memory, open files and disk of the first server. No scene of a soak restarts it, so what leaks there adds up.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use harness::processes;

use super::plateau;
use crate::rehearse::{
    machine::Machine,
    raft_group::{self, GROUPS},
    scenes::data,
    shell::DATA_DIRECTORY,
    stage::Stage,
};

const MEBIBYTE: u64 = 1 << 20;

/// Directories that are meant to grow up to a limit, with that limit for this cluster. docs/contributing/rehearsal.md gives the reasons.
const GROWING: [(&str, u64); 4] =
    [("control/log", 256 * MEBIBYTE), ("control/storage", 256 * MEBIBYTE), ("worker/logs", 256 * MEBIBYTE), ("code", 256 * MEBIBYTE)];

pub struct Footprint(Vec<Figure>);

struct Figure {
    name: String,
    samples: Vec<u64>,
    limit: Option<u64>,
}

impl Figure {
    fn new(name: &str, samples: Vec<u64>) -> Self {
        Self { name: name.to_owned(), samples, limit: None }
    }
}

impl Footprint {
    /// Samples a window that spans a rotation of both logs, while the server leads and no scene runs. Each window has the same data.
    pub fn measure(stage: &mut Stage) -> Result<Self> {
        stage.hand_leadership_to(0)?;
        // The logs keep an index of their entries in memory. This rotation removes the entries of the scenes, whose number varies.
        rotate_logs(&stage.servers[0], || Ok(()))?;
        stage.delete_orders()?;
        let server = &stage.servers[0];
        let supervisor = server.supervisor()?;
        let (mut memory, mut files) = (Vec::new(), Vec::new());
        rotate_logs(server, || {
            memory.push(processes::anonymous_bytes(supervisor)? >> 10);
            files.push(open_files(supervisor));
            Ok(())
        })?;
        println!("KiB of memory by process: {}", memory_by_process(supervisor));
        raft_group::remove_large_writes(&stage.laptop)?;
        let mut figures = vec![Figure::new("KiB of memory", memory), Figure::new("open files", files)];
        let data = server.shell.directory.join(DATA_DIRECTORY);
        let growing = GROWING.map(|(directory, _)| data.join(directory));
        for (directory, limit) in GROWING {
            let size = bytes_below(&data.join(directory), &[])? >> 10;
            figures.push(Figure { limit: Some(limit >> 10), ..Figure::new(&format!("KiB in {directory}"), vec![size]) });
        }
        figures.push(Figure::new("KiB in other files", vec![bytes_below(&data, &growing)? >> 10]));
        let lowest = figures.iter().filter_map(|figure| Some(format!("{} {}", figure.samples.iter().min()?, figure.name)));
        println!("lowest of {} samples: {}", figures[0].samples.len(), lowest.collect::<Vec<_>>().join(", "));
        Ok(Self(figures))
    }

    /// For each figure, whether it has reached a plateau since `early`, and a line that says so.
    pub fn compare(&self, early: &Self) -> Vec<(bool, String)> {
        let compare = |(late, early): (&Figure, &Figure)| {
            let (is_within, line) = plateau::judge(&early.samples, &late.samples, late.limit);
            (is_within, format!("{}: {line}", late.name))
        };
        self.0.iter().zip(&early.0).map(compare).collect()
    }
}

/// Removes all entries that the Raft logs of the first server have now.
pub fn truncate_logs(stage: &Stage) -> Result<()> {
    rotate_logs(&stage.servers[0], || Ok(()))?;
    raft_group::remove_large_writes(&stage.laptop)
}

/// Overwrites large values until `server` has deleted every file that its logs have now. Calls `sample` after each round of writes.
fn rotate_logs(server: &Machine, mut sample: impl FnMut() -> Result<()>) -> Result<()> {
    let mut old_files = Vec::new();
    for group in GROUPS {
        let files = group.log_files(server)?;
        ensure!(!files.is_empty(), "the log of {} has no file", group.name());
        old_files.extend(files);
    }
    let value = data::large_value(0);
    raft_group::write_until_deleted(old_files, || {
        GROUPS.into_iter().try_for_each(|group| group.write_large(&server.shell, &value))?;
        sample()
    })
}

/// Shows which child of the supervisor has grown, if a soak fails.
fn memory_by_process(supervisor: u32) -> String {
    let describe = |process: u32| {
        let command = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
        Some(format!("{} {}", command.split('\0').nth(2)?, processes::anonymous_bytes(process).ok()? >> 10))
    };
    processes::descendants(supervisor).into_iter().skip(1).filter_map(describe).collect::<Vec<_>>().join(", ")
}

fn open_files(supervisor: u32) -> u64 {
    let descriptors = processes::descendants(supervisor).into_iter().filter_map(|process| fs::read_dir(format!("/proc/{process}/fd")).ok());
    let targets = descriptors.flatten().flatten().filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    targets.filter(|target| !is_kept_log_file(target)).count() as u64
}

/// A Raft log keeps all its files open, and the limit of its directory bounds their number. The name of a removed one ends otherwise.
fn is_kept_log_file(target: &Path) -> bool {
    raft_group::is_log_file(target)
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
    fn a_removed_log_file_that_is_still_open_counts() {
        let targets = ["/data/r-1.wal", "/data/r-1.wal (deleted)", "socket:[7]"];
        assert_eq!(targets.map(|target| is_kept_log_file(Path::new(target))), [true, false, false]);
    }
}
