//! A server whose disk and addresses outlive its processes. Unlike a `Node`, it may refuse to start.

use std::{
    cell::RefCell,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
};

use cluster_tests::{
    binary,
    disk::Disk,
    eventually, free_address,
    node::{self, CommandOutput},
    proxy::Network,
    stall::Freeze,
};
use harness::{
    processes,
    supervisor::{self, ANY_PORT, LOG_FILE, READY_FILE, Supervisor},
};
use rustix::process::Pid;
use tempfile::TempDir;

/// Stores refuse writes when less than 256 MiB is free.
pub const DISK_BYTES: u64 = 448 << 20;

/// Lines of the log that a failure prints.
const LOG_TAIL_LINES: usize = 40;

pub struct Machine {
    pub name: &'static str,
    pub api: String,
    pub gateway: String,
    /// The advertised peer address.
    pub proxy: String,
    peer: String,
    /// `None` while the machine is powered off. Must be dropped before the disk.
    process: Option<RefCell<Supervisor>>,
    /// Where the log of the latest start begins.
    log_offset: usize,
    pub disk: Disk,
    directory: TempDir,
}

impl Machine {
    /// A machine with an empty disk, powered off.
    pub async fn new(name: &'static str, network: &Network, disk_bytes: u64) -> Self {
        let (disk, directory) = Disk::with_bytes(disk_bytes);
        let peer = free_address();
        let proxy = network.add_proxy(peer.clone()).await;
        Self { name, api: free_address(), gateway: free_address(), proxy, peer, process: None, log_offset: 0, disk, directory }
    }

    /// Takes effect at the next start.
    pub async fn change_address(&mut self, network: &Network) {
        self.peer = free_address();
        self.proxy = network.add_proxy(self.peer.clone()).await;
    }

    /// Starts the server without waiting for it.
    pub fn power_on(&mut self) {
        self.spawn(&mut self.server_command());
    }

    /// Starts the server with an empty directory and a join token.
    pub fn join(&mut self, token: &str, flags: &[&str]) {
        empty_directory(&self.data());
        self.spawn(self.server_command().args(flags).env("SHOAL_JOIN_TOKEN", token));
    }

    fn server_command(&self) -> Command {
        let mut command = supervisor::node_command(Command::new(binary()), "server", &self.data(), &self.directory.path().join(READY_FILE));
        command.args(["--name", self.name, "--api", &self.api, "--metrics", ANY_PORT, "--http", &self.gateway, "--mesh", ANY_PORT]);
        command.args(["--peer", &self.peer, "--advertise-peer", &self.proxy]);
        command
    }

    fn spawn(&mut self, command: &mut Command) {
        self.log_offset = self.log().len();
        self.process = Some(Supervisor::spawn(command, self.directory.path()).expect("the server starts").into());
    }

    /// Kills all processes, and waits until they have released their sockets.
    pub async fn power_off(&mut self) {
        self.process = None;
        let is_free = |address: &&String| std::net::TcpListener::bind(address).is_ok();
        eventually("the ports of a killed server", || async { [&self.api, &self.gateway, &self.peer].iter().all(is_free).then_some(()) })
            .await;
    }

    pub fn is_on(&self) -> bool {
        self.process.is_some()
    }

    pub fn is_ready(&self) -> bool {
        self.directory.path().join(READY_FILE).exists()
    }

    /// Set if the server has exited by itself.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.process.as_ref()?.borrow_mut().exit_status()
    }

    /// Waits for the server to exit, and asserts that it reported an error with `text`.
    pub async fn expect_failure(&mut self, text: &str) {
        let status = eventually(&format!("{} to exit", self.name), || async { self.exit_status() }).await;
        let has_failed = status.code().is_some_and(|code| code != 0) && self.log()[self.log_offset..].contains(text);
        assert!(has_failed, "{} must fail with `{text}`, but ended with {status}", self.name);
        self.power_off().await;
    }

    pub fn supervisor(&self) -> Pid {
        node::to_pid(self.process.as_ref().expect("the machine is on").borrow().id())
    }

    pub async fn control_plane(&self) -> Pid {
        self.child("control-plane").await
    }

    pub async fn child(&self, role: &str) -> Pid {
        let supervisor = node::to_id(self.supervisor());
        eventually(&format!("a {role} process"), || async { processes::child(supervisor, role).ok().map(node::to_pid) }).await
    }

    /// Runs a command of the CLI against this server.
    pub fn run(&self, words: &str) -> CommandOutput {
        let mut command = Command::new(binary());
        command.args(words.split(' ')).env("SHOAL_SERVER", format!("http://{}", self.api)).env("XDG_CONFIG_HOME", self.directory.path());
        command.stdin(Stdio::null()).output().expect("shoal runs").into()
    }

    /// Saves `manifest`, and returns the command that applies it.
    pub fn apply_command(&self, manifest: &str) -> String {
        let path = self.directory.path().join("manifest.yaml");
        fs::write(&path, manifest).expect("the manifest is written");
        format!("apply --accept-permissions -f {}", path.display())
    }

    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Copies the data directory of the running server, like a disk snapshot.
    pub async fn snapshot_to(&self, destination: &Path) {
        let _freeze = Freeze::start(self.supervisor());
        // A thread may still complete a rename after the signal was sent.
        eventually("a copy of the data directory", || async { replace_directory(destination, &self.data()).then_some(()) }).await;
    }

    /// The log of all starts.
    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join(LOG_FILE)).unwrap_or_default()
    }

    pub fn append_to_log(&self, line: &str) {
        let mut log = fs::File::options().append(true).open(self.directory.path().join(LOG_FILE)).expect("the server has a log");
        log.write_all(format!("=== {line}\n").as_bytes()).expect("the log is writable");
    }

    /// Asserts that no process has panicked, and that the state has not diverged (E0618).
    pub fn check_log(&self) {
        let log = self.log();
        assert_eq!(log.lines().find(|line| line.contains("panicked") || line.contains("E0618")), None, "in the log of {}", self.name);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            let log = self.log();
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains(" audit: ")).collect();
            let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
            eprintln!("--- {}: the end of {}\n{tail}", self.name, self.directory.path().join(LOG_FILE).display());
        }
    }
}

/// Replaces the contents of `destination` with the contents of `source`. Returns whether the copy is complete.
pub fn replace_directory(destination: &Path, source: &Path) -> bool {
    empty_directory(destination);
    Command::new("cp").arg("-a").arg(source.join(".")).arg(destination).status().expect("cp runs").success()
}

/// Keeps the directory itself, which may be a mount point.
fn empty_directory(directory: &Path) {
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let path = entry.expect("the directory is readable").path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.expect("no process writes to the directory");
    }
}
