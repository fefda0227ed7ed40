//! The two Raft groups of a cluster: their leaders, their files, and writes that fill their logs. Must use only what the previous release offers.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use anyhow::{Context, Result, bail};

use super::{
    machine::Machine,
    shell::{DATA_DIRECTORY, Shell},
    stage::Stage,
    wait::{self, PATIENCE},
};

/// Of about 1 MiB each. A server writes a snapshot every 64 MiB, and purges its log up to the one before.
const LARGE_WRITES_MAX: usize = 200;

/// Configs of one large write.
const LARGE_CONFIGS: usize = 4;

pub const GROUPS: [Group; 2] = [Group::Control, Group::Storage];

#[derive(Debug, Clone, Copy)]
pub enum Group {
    Control,
    Storage,
}

impl Group {
    pub fn name(self) -> &'static str {
        match self {
            Self::Control => "the control plane",
            Self::Storage => "the Stores and Queues",
        }
    }

    pub fn leader(self, stage: &Stage) -> Result<usize> {
        wait::until(PATIENCE, || match self {
            Self::Control => stage.leader(),
            Self::Storage => stage.storage_leader(),
        })
    }

    /// Adds about 1 MiB to the log, and replaces the data of the previous call. The Store gets `value`.
    pub fn write_large(self, shell: &Shell, value: &str) -> Result<()> {
        wait::until(PATIENCE, || match self {
            Self::Control => shell.apply(&configs(LARGE_CONFIGS, 60_000)),
            Self::Storage => shell.pipe(value, "store set shop/files filler").map(drop),
        })
    }

    /// The last entry of each snapshot on the disk of `server`.
    pub fn snapshots(self, server: &Machine) -> Result<BTreeSet<u64>> {
        let log = self.directory(server)?;
        let files = fs::read_dir(log.join("snapshots")).with_context(|| format!("listing the snapshots in {}", log.display()))?;
        Ok(files.flatten().filter_map(|file| file.file_name().to_str()?.split_once('-')?.0.parse().ok()).collect())
    }

    /// The files of the log on the disk of `server`. A name is never used again.
    pub fn log_files(self, server: &Machine) -> Result<Vec<PathBuf>> {
        let log = self.directory(server)?;
        let files = fs::read_dir(&log).with_context(|| format!("listing {}", log.display()))?;
        Ok(files.flatten().map(|file| file.path()).filter(|path| is_log_file(path)).collect())
    }

    fn directory(self, server: &Machine) -> Result<PathBuf> {
        let control = server.shell.directory.join(DATA_DIRECTORY).join("control");
        Ok(match self {
            Self::Control => control.join("log"),
            Self::Storage => fs::read_dir(control.join("storage"))?.next().context("the Stores have no log")??.path(),
        })
    }
}

/// Repeats `write_large` until the servers have purged all of `log_files`.
pub fn write_until_deleted(mut log_files: Vec<PathBuf>, mut write_large: impl FnMut() -> Result<()>) -> Result<()> {
    for _ in 0..LARGE_WRITES_MAX {
        write_large()?;
        log_files.retain(|file| file.exists());
        if log_files.is_empty() {
            return Ok(());
        }
    }
    bail!("{LARGE_WRITES_MAX} large writes did not rotate the log: {} still exists", log_files[0].display())
}

pub fn is_log_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "wal")
}

/// Deletes the data of [`Group::write_large`].
pub fn remove_large_writes(shell: &Shell) -> Result<()> {
    shell.write("filler.yaml", configs(LARGE_CONFIGS, 0))?;
    shell.run("delete -f filler.yaml --yes")?;
    shell.run("store rm shop/files filler").map(drop)
}

/// A manifest of `count` Configs with four values each. It differs at each call, because an unchanged Config is not written.
pub fn configs(count: usize, value_bytes: usize) -> String {
    static VERSION: AtomicUsize = AtomicUsize::new(0);
    let value = format!("v{}{}", VERSION.fetch_add(1, Relaxed), "x".repeat(value_bytes));
    let spec = format!("{{data: {{a: &value {value}, b: *value, c: *value, d: *value}}}}");
    let config = |number| format!("apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {{name: filler-{number}}}\nspec: {spec}\n");
    (0..count).map(config).collect::<Vec<_>>().join("---\n")
}
