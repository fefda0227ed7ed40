//! Records what a release stores and sends, for the tests of all later ones: see tests/formats/README.md. Never replaces a recording.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use harness::postgres;

use crate::{guests, process};

const GUESTS: [&str; 9] = ["settings", "orders", "task", "notes", "files", "listener", "wiki-login", "wiki-web", "wiki-markdown"];
const STORED: [&str; 3] = ["data.tar.gz", "all.backup.gz", "postgres.sql"];
const LOG_DIRECTORIES: [&str; 2] = ["crates/state/tests/state/past", "crates/storage/tests/storage/past"];

fn stored(root: &Path, version: &str) -> PathBuf {
    root.join("tests/formats").join(version)
}

/// Fails if `version` is still to be recorded, and this machine cannot do that.
pub fn check_tools(root: &Path, version: &str) -> Result<()> {
    if !stored(root, version).exists() {
        process::output(Command::new("strace").arg("--version")).context("recording the formats needs strace")?;
        ensure!(postgres::programs().is_some(), "recording the formats {}", postgres::NEEDS);
        ensure!(process::output(Command::new("id").arg("--user"))?.trim() == "0", "recording the formats needs root");
    }
    Ok(())
}

/// Fails unless the logs, the stored files and the messages of `version` are recorded.
pub fn check_recorded(root: &Path, version: &str) -> Result<()> {
    let log = format!("schema-{}.hex", schema(root)?);
    let logs = LOG_DIRECTORIES.map(|directory| root.join(directory).join(&log));
    for path in logs.into_iter().chain([stored(root, version), root.join("tests/wire").join(version)]) {
        ensure!(path.exists(), "{} is missing: run `cargo xtask release record PROGRAM`, and commit the result", path.display());
    }
    Ok(())
}

pub fn record(root: &Path, version: &str, binary: &Path) -> Result<()> {
    let log = format!("schema-{}.hex", schema(root)?);
    if LOG_DIRECTORIES.iter().any(|directory| !root.join(directory).join(&log).exists()) {
        let mut test = Command::new(std::env::current_exe()?);
        process::run(test.args(["test", "the_log_for_the_next_release"]).env("RECORD_LOG", log).current_dir(root))?;
    }
    if !stored(root, version).exists() {
        record_cluster(root, version, binary)?;
    }
    Ok(())
}

/// The highest version of commands.
fn schema(root: &Path) -> Result<u32> {
    let source = fs::read_to_string(root.join("crates/state/src/command/mod.rs"))?;
    let number = source.lines().find_map(|line| line.strip_prefix("pub const SCHEMA: u32 = ")?.strip_suffix(';')?.parse().ok());
    number.context("the crate `state` has no constant SCHEMA")
}

fn record_cluster(root: &Path, version: &str, binary: &Path) -> Result<()> {
    let guests = guests::build_named(root, &GUESTS)?;
    let directory = tempfile::tempdir()?;
    // PostgreSQL and the worker run as other users.
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755))?;
    let recorded = directory.path().join("recorded");
    let python = |script: &str, paths: &[&Path]| process::run(Command::new("python3").arg("-B").arg(root.join(script)).args(paths));
    let paths: Vec<&Path> = [binary, &recorded].into_iter().chain(guests.iter().map(PathBuf::as_path)).collect();
    python("tests/formats/recording/record.py", &paths)?;
    python("tests/wire/extract.py", &[&recorded.join("trace"), &root.join("tests/wire").join(version)])?;
    let stored = stored(root, version);
    fs::create_dir(&stored)?;
    STORED.iter().try_for_each(|name| fs::write(stored.join(name), fs::read(recorded.join(name))?).context(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_schema_and_the_recorded_logs() {
        let root = process::root();
        assert!(schema(&root).unwrap() >= 16);
        assert!(LOG_DIRECTORIES.iter().all(|directory| root.join(directory).join("schema-15.hex").is_file()));
        assert!(check_recorded(&root, "99.0.0").unwrap_err().to_string().contains("release record"));
    }
}
