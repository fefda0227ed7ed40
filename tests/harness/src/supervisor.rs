//! The processes of a node: start, readiness, log, stop and kill.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;

use crate::{processes, signals, wait};

/// Files in the directory of a node.
pub const READY_FILE: &str = "ready.json";
pub const LOG_FILE: &str = "stderr.log";

pub const ANY_PORT: &str = "127.0.0.1:0";

/// `TimeoutStartSec` and `TimeoutStopSec` of the systemd unit.
const START_TIMEOUT: Duration = Duration::from_secs(150);
const STOP_TIMEOUT: Duration = Duration::from_secs(100);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The top process of a node. Dropping it kills the node.
pub struct Supervisor {
    child: Child,
    directory: PathBuf,
}

/// Adds the subcommand `role` (`server` or `worker`) with its files to `program`.
pub fn node_command(mut program: Command, role: &str, data: &Path, ready: &Path) -> Command {
    program.arg(role).arg("--data-dir").arg(data).arg("--ready-file").arg(ready).stdin(Stdio::null());
    program
}

/// `HOST:PORT` of a listener in a ready file; empty if the node has no such listener.
pub fn address<'a>(ready: &'a Value, listener: &str) -> &'a str {
    let url = ready[listener].as_str().unwrap_or_default();
    url.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches("/metrics").trim_end_matches('/')
}

impl Supervisor {
    /// Starts `command`, which must write [`READY_FILE`] in `directory`, without waiting. Appends its log to [`LOG_FILE`].
    pub fn spawn(command: &mut Command, directory: &Path) -> Result<Self> {
        let _ = fs::remove_file(directory.join(READY_FILE));
        let log = fs::File::options().create(true).append(true).open(directory.join(LOG_FILE)).context("opening the node's log")?;
        let child = command.stdout(Stdio::null()).stderr(log).spawn();
        Ok(Self { child: child.with_context(|| format!("starting {}", command.get_program().display()))?, directory: directory.to_owned() })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// The ready file, once it is written. Fails if the node has exited.
    pub fn ready(&mut self) -> Result<Option<Value>> {
        if let Some(status) = self.exit_status() {
            bail!("the node ended with {status}");
        }
        Ok(fs::read(self.directory.join(READY_FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok()))
    }

    pub fn wait_until_ready(&mut self) -> Result<Value> {
        wait::poll("the ready file", START_TIMEOUT, POLL_INTERVAL, || self.ready()).map_err(|error| self.with_log(&error))
    }

    /// Sends SIGTERM and waits for a successful exit.
    pub fn stop(&mut self) -> Result<()> {
        if self.exit_status().is_none() {
            signals::terminate(self.id());
        }
        let stopped = wait::poll("the node to stop", STOP_TIMEOUT, POLL_INTERVAL, || {
            let Some(status) = self.exit_status() else { return Ok(None) };
            ensure!(status.success(), "the node stopped with {status}");
            Ok(Some(()))
        });
        stopped.map_err(|error| self.with_log(&error))
    }

    /// Kills all processes of the node, like a power loss, and waits until they have released their ports.
    pub fn kill(&mut self) {
        // After the exit, the process id may belong to another process.
        if self.exit_status().is_none() {
            let killed = processes::descendants(self.id());
            killed.iter().copied().for_each(signals::kill);
            let _ = self.child.wait();
            let _ = wait::wait_for("the exit of the node", || (!killed.iter().copied().any(processes::is_running)).then_some(()));
        }
    }

    /// Kills only the supervisor, whose children then stop gracefully.
    pub fn kill_alone(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }

    pub fn log_path(&self) -> PathBuf {
        self.directory.join(LOG_FILE)
    }

    /// The log of all starts in this directory.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn with_log(&self, error: &anyhow::Error) -> anyhow::Error {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        anyhow!("{error}; {} ends with:\n{}", self.log_path().display(), lines[lines.len().saturating_sub(10)..].join("\n"))
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spawn(directory: &Path, script: &str) -> Supervisor {
        Supervisor::spawn(Command::new("sh").args(["-c", script]).current_dir(directory), directory).unwrap()
    }

    #[test]
    fn a_drop_kills_descendants_and_a_failed_restart_shows_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut node = spawn(directory.path(), "(sleep 600 & echo $! > ready.json; wait) & wait");
        let grandchild = u32::try_from(node.wait_until_ready().unwrap().as_u64().unwrap()).unwrap();
        assert!(processes::is_running(grandchild));
        drop(node);
        assert!(!processes::is_running(grandchild));

        let error = spawn(directory.path(), "echo disk full >&2; exit 3").wait_until_ready().unwrap_err().to_string();
        assert!(error.contains("exit status: 3") && error.ends_with("disk full"), "{error}");
    }
}
