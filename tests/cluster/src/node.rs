//! One real `shoal server` or `shoal worker` with its own data directory. Owns its processes and its command line; must never depend on its
//! responses.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::Arc,
};

use harness::{
    processes,
    supervisor::{self, Supervisor},
};
use rustix::process::{Pid, Signal};
use serde_json::Value;

use crate::{binary, eventually, polling, shared_code::SharedCode};

/// A running node on ports that the kernel chose. Killed when dropped.
pub struct Node {
    /// Dropped first, which kills the node.
    supervisor: Supervisor,
    /// Must be dropped before the directory.
    _shared_code: Option<Arc<SharedCode>>,
    directory: tempfile::TempDir,
    /// `127.0.0.1:PORT` of the gateway.
    pub http: String,
    /// `127.0.0.1:PORT` of the gateway's TLS listener; empty without one.
    pub https: String,
    /// `127.0.0.1:PORT` of the API.
    pub api: String,
    /// `127.0.0.1:PORT` of the metrics.
    pub metrics: String,
    ready: Value,
    flags: Vec<String>,
    data_field: std::sync::OnceLock<String>,
}

/// Output and exit code of one command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { code: output.status.code().unwrap_or(-1), out: text(output.stdout), err: text(output.stderr) }
    }
}

impl CommandOutput {
    /// Panics with the output unless the exit code is `code`.
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "exit code\n--- out\n{}\n--- err\n{}", self.out, self.err);
        self
    }
}

impl Node {
    /// Starts a server on an empty directory.
    pub async fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a temporary directory"), &[]).await
    }

    /// Starts a server on `directory` with additional flags and waits until it is ready.
    pub async fn start_in(directory: tempfile::TempDir, flags: &[&str]) -> Self {
        let mut command = node_command("server", &directory.path().join("data"), &directory.path().join("ready.json"));
        command.args(["--api", "127.0.0.1:0", "--mesh", "127.0.0.1:0"]).args(flags);
        if !flags.contains(&"--peer") {
            command.args(["--peer", "127.0.0.1:0"]);
        }
        let mut node = Self::spawn_with_shared_code(directory, command).await;
        node.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        node
    }

    /// The additional flags of its start.
    pub fn flags(&self) -> &[String] {
        &self.flags
    }

    /// Starts a worker without a control plane on `directory` and waits until it is ready.
    pub async fn start_worker_in(directory: tempfile::TempDir, flags: &[&str]) -> Self {
        let mut command = node_command("worker", &directory.path().join("data"), &directory.path().join("ready.json"));
        command.args(["--mesh", "127.0.0.1:0"]).args(flags);
        Self::spawn_with_shared_code(directory, command).await
    }

    /// Starts the node of `command`, with its data and its ready file (`data`, `ready.json`) in `directory`, and waits until it is ready.
    /// The node compiles all its guests.
    pub async fn spawn(directory: tempfile::TempDir, command: Command) -> Self {
        Self::launch(directory, command, None).await
    }

    /// As [`Self::spawn`], with [shared code](crate::shared_code). `command` must run [`binary`] as the user of the test.
    pub async fn spawn_with_shared_code(directory: tempfile::TempDir, command: Command) -> Self {
        let shared_code = SharedCode::for_node(&directory.path().join("data"));
        Self::launch(directory, command, shared_code).await
    }

    async fn launch(directory: tempfile::TempDir, mut command: Command, shared_code: Option<Arc<SharedCode>>) -> Self {
        let mut supervisor = Supervisor::spawn(&mut command, directory.path()).expect("the node starts");
        let ready: Value = eventually("the ready file", || {
            let ready = supervisor.ready().unwrap_or_else(|error| panic!("{error}:\n{}", supervisor.log()));
            // A node that joins starts instances before it is ready.
            if let Some(shared_code) = &shared_code {
                shared_code.supply();
            }
            std::future::ready(ready)
        })
        .await;
        let address = |listener: &str| supervisor::address(&ready, listener).to_owned();
        Self {
            http: address("http"),
            https: address("https"),
            api: address("api"),
            metrics: address("metrics"),
            supervisor,
            _shared_code: shared_code,
            directory,
            ready,
            flags: Vec::new(),
            data_field: Default::default(),
        }
    }

    /// Its ready file.
    pub fn ready(&self) -> &Value {
        &self.ready
    }

    /// Runs `shoal ARGS` against this server, without a terminal.
    pub fn shoal(&self, args: &[&str]) -> CommandOutput {
        self.command(args).output().expect("shoal runs").into()
    }

    /// The command `shoal ARGS` against this server.
    pub fn command(&self, args: &[&str]) -> Command {
        polling::count_command();
        let mut command = Command::new(binary());
        command
            .args(args)
            .env("SHOAL_SERVER", format!("http://{}", self.api))
            .env("XDG_CONFIG_HOME", self.directory.path())
            .current_dir(self.directory.path())
            .stdin(Stdio::null());
        command
    }

    /// Writes the file `name` beside the data directory and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        let mut text = text.to_owned();
        for (field, parts) in self.data_field.get().into_iter().flat_map(|field| [(field, "buckets"), (field, "topics")]) {
            text = text.replace(&format!("spec: {{{parts}:"), &format!("spec: {{{field}, {parts}:"));
        }
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory is made");
        fs::write(&path, text).expect("a manifest is written");
        path
    }

    /// Gives `field` to each Store and Queue that [`Self::write`] finds in the form `spec: {buckets: …}` or `spec: {topics: …}`.
    pub fn add_to_stores_and_queues(&self, field: String) {
        self.data_field.set(field).expect("a node has one back end");
    }

    /// Applies a manifest and waits for the rollout.
    pub fn apply(&self, manifest: &str) -> CommandOutput {
        let path = self.write("app.yaml", manifest);
        self.shoal(&["apply", "-f", path.to_str().expect("a temporary path is text")])
    }

    /// The same with `--accept-permissions`.
    pub fn apply_with_permissions(&self, manifest: &str) -> CommandOutput {
        let path = self.write("app.yaml", manifest);
        self.shoal(&["apply", "-f", path.to_str().expect("a temporary path is text"), "--accept-permissions"])
    }

    /// The same with `--yes`.
    pub fn apply_confirmed(&self, manifest: &str) -> CommandOutput {
        let path = self.write("app.yaml", manifest);
        self.shoal(&["apply", "-f", path.to_str().expect("a temporary path is text"), "--yes"])
    }

    /// As [`Self::shoal`], for arguments without spaces.
    pub fn run(&self, words: &str) -> CommandOutput {
        self.shoal(&words.split_whitespace().collect::<Vec<_>>())
    }

    /// What such a command prints with `-o json`; null if it prints none.
    pub fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{words} -o json")).out).unwrap_or_default()
    }

    /// Repeats such a command until it says `text` on either stream.
    pub async fn until_says(&self, words: &str, text: &str) -> CommandOutput {
        let says = |output: &CommandOutput| output.out.contains(text) || output.err.contains(text);
        eventually(&format!("`{text}` from `{words}`"), || std::future::ready(Some(self.run(words)).filter(says))).await
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// The server's standard error.
    pub fn log(&self) -> String {
        self.supervisor.log()
    }

    /// The process id of the supervisor.
    pub fn supervisor(&self) -> Pid {
        to_pid(self.supervisor.id())
    }

    /// Process id of the running child `shoal internal ROLE`.
    pub fn child(&self, role: &str) -> Option<Pid> {
        processes::child(self.supervisor.id(), role).ok().map(to_pid)
    }

    /// All children of the supervisor.
    pub fn children(&self) -> Vec<Pid> {
        children_of(self.supervisor())
    }

    /// Kills the supervisor with SIGKILL and returns the directory for a restart.
    pub fn kill_supervisor(mut self) -> tempfile::TempDir {
        self.supervisor.kill_alone();
        self.take_directory()
    }

    /// Kills the supervisor and all children with SIGKILL at once, like a power loss, and returns the directory.
    pub fn cut_power(mut self) -> tempfile::TempDir {
        self.supervisor.kill();
        self.take_directory()
    }

    /// Sends SIGTERM and returns the exit code.
    pub async fn stop(mut self) -> i32 {
        self.terminate();
        self.wait_for_exit().await
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        rustix::process::kill_process(self.supervisor(), Signal::TERM).expect("the supervisor runs");
    }

    /// Waits until the supervisor exits and returns the exit code.
    pub async fn wait_for_exit(&mut self) -> i32 {
        eventually("the exit of the supervisor", || std::future::ready(self.supervisor.exit_status())).await.code().unwrap_or(-1)
    }

    fn take_directory(&mut self) -> tempfile::TempDir {
        std::mem::replace(&mut self.directory, tempfile::tempdir().expect("a temporary directory"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- server log\n{}", self.log());
        }
    }
}

/// The command `shoal server` on free ports.
pub fn server_command(data: &Path, ready: &Path) -> Command {
    let mut command = node_command("server", data, ready);
    command.args(["--api", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--mesh", "127.0.0.1:0"]);
    command
}

/// The command `shoal server` or `shoal worker` on free ports.
pub fn node_command(kind: &str, data: &Path, ready: &Path) -> Command {
    let mut command = supervisor::node_command(Command::new(binary()), kind, data, ready);
    command.args(["--http", "127.0.0.1:0", "--metrics", "127.0.0.1:0"]);
    command
}

/// Sends SIGKILL; the process may be gone already.
pub fn kill(pid: Pid) {
    let _ = rustix::process::kill_process(pid, Signal::KILL);
}

/// Whether the process runs; a zombie does not.
pub fn is_running(pid: Pid) -> bool {
    processes::is_running(to_id(pid))
}

/// All children of a process.
pub fn children_of(parent: Pid) -> Vec<Pid> {
    processes::children(to_id(parent)).into_iter().map(to_pid).collect()
}

/// The command line of a process, with a NUL after each argument.
pub fn command_line(pid: Pid) -> String {
    processes::command_line(to_id(pid))
}

/// The process id in the form that `harness` takes.
pub fn to_id(pid: Pid) -> u32 {
    pid.as_raw_nonzero().get().unsigned_abs()
}

/// The reverse of [`to_id`].
pub fn to_pid(id: u32) -> Pid {
    Pid::from_raw(id.cast_signed()).expect("a process id is positive")
}
