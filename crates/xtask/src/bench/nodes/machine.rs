//! A server or a worker on loopback that can lose power and start again. Must never leave a process behind.

use std::{
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::{bench::processes, process, signals};

/// Timeout of a start beside a hundred other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// One node. Killed when dropped.
pub struct Machine {
    pub name: String,
    pub is_server: bool,
    directory: PathBuf,
    command: Command,
    supervisor: Option<Child>,
    /// The ready file of its last start.
    pub ready: Value,
}

impl Machine {
    /// A node that does not run yet, with its files below `parent`. `join` is the peer address of a server and a token.
    pub fn new(shoal: &Path, parent: &Path, name: String, is_server: bool, join: Option<(&str, &str)>) -> Result<Self> {
        let directory = parent.join(&name);
        fs::create_dir(&directory)?;
        let mut command = Command::new(shoal);
        command.args([if is_server { "server" } else { "worker" }, "--name", &name]);
        command.arg("--data-dir").arg(directory.join("data")).arg("--ready-file").arg(directory.join("ready.json"));
        let ports: &[&str] = if is_server { &["--http", "--mesh", "--api", "--peer", "--metrics"] } else { &["--http", "--mesh"] };
        command.args(ports.iter().flat_map(|flag| [*flag, "127.0.0.1:0"]));
        if let Some((peer, token)) = join {
            command.args(["--join", peer]).env("SHOAL_JOIN_TOKEN", token);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(directory.join("stderr.log"))?);
        // SAFETY: between fork and exec only prctl is called, which is async-signal-safe.
        unsafe { command.pre_exec(signals::end_with_parent) };
        Ok(Self { name, is_server, directory, command, supervisor: None, ready: Value::Null })
    }

    /// Call it on the main thread: the node stops when the thread that started it ends.
    pub fn start(&mut self) -> Result<()> {
        // There is none before the first start.
        let _ = fs::remove_file(self.directory.join("ready.json"));
        self.supervisor = Some(self.command.spawn().with_context(|| format!("starting {}", self.name))?);
        Ok(())
    }

    pub fn wait_until_ready(&mut self) -> Result<()> {
        let begin = Instant::now();
        loop {
            if let Some(ready) = fs::read(self.directory.join("ready.json")).ok().and_then(|text| serde_json::from_slice(&text).ok()) {
                self.ready = ready;
                return Ok(());
            }
            if let Some(status) = self.supervisor.as_mut().context("a started node")?.try_wait()? {
                self.supervisor = None;
                bail!("{} ended with {status}:\n{}", self.name, self.log_tail());
            }
            ensure!(begin.elapsed() < START_TIMEOUT, "{} was not ready after {START_TIMEOUT:?}:\n{}", self.name, self.log_tail());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn is_running(&self) -> bool {
        self.supervisor.is_some()
    }

    /// `127.0.0.1:PORT` of the listener `key` in the ready file.
    pub fn address(&self, key: &str) -> &str {
        self.ready[key].as_str().unwrap_or_default().trim_start_matches("http://").trim_end_matches("/metrics").trim_end_matches('/')
    }

    /// Sends SIGKILL to all its processes, the supervisor first.
    pub fn kill(&mut self) {
        let Some(mut supervisor) = self.supervisor.take() else { return };
        processes::descendants(supervisor.id()).unwrap_or_else(|_| vec![supervisor.id()]).into_iter().for_each(signals::kill);
        // The exit status is that of the signal.
        let _ = supervisor.wait();
    }

    /// The supervisor starts another one.
    pub fn kill_control_plane(&self) -> Result<()> {
        self.control_plane().map(signals::kill)
    }

    /// Its process id.
    pub fn supervisor(&self) -> Result<u32> {
        Ok(self.supervisor.as_ref().context("a running node")?.id())
    }

    /// Its process id.
    pub fn control_plane(&self) -> Result<u32> {
        process::child(self.supervisor()?, "control-plane")
    }

    /// Whether it has compiled the artifact with the hexadecimal `digest`.
    pub fn has_code(&self, digest: &str) -> bool {
        contains_name(&self.directory.join("data/code"), digest)
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.directory.join("stderr.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
    }
}

fn contains_name(directory: &Path, part: &str) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().contains(part) || contains_name(&entry.path(), part))
}
