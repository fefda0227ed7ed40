//! A named server or worker on loopback that can lose power and start again.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    http::Connection,
    processes, signals,
    supervisor::{self, ANY_PORT, READY_FILE, Supervisor},
};

/// Killed when dropped. It also stops when the thread that started it ends.
pub struct Node {
    pub name: String,
    /// The path of the program.
    pub shoal: PathBuf,
    pub data: PathBuf,
    pub process: Supervisor,
    /// `http://HOST:PORT` of the API; empty for a worker.
    pub api: String,
    /// `http://HOST:PORT` of the gateway.
    pub http: String,
    ready: Value,
    directory: PathBuf,
    command: Command,
}

impl Node {
    /// Starts a `server` or a `worker` that is named after `directory`, and waits until it is ready. It joins the cluster of `founder`.
    pub fn start(shoal: &Path, directory: &Path, role: &str, flags: &[&str], founder: Option<&Self>) -> Result<Self> {
        fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))?;
        let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let data = directory.join("data");
        let mut command = supervisor::node_command(Command::new(shoal), role, &data, &directory.join(READY_FILE));
        command.args(["--name", &name, "--mesh", ANY_PORT]).args(flags);
        if let Some(founder) = founder {
            let token = founder.ready["join"][role].as_str().context("the founder's ready file has no join token")?;
            command.args(["--join", founder.address("peer")]).env("SHOAL_JOIN_TOKEN", token);
        }
        // With a separate process group, Ctrl-C reaches only this program, which then stops the nodes in order.
        signals::end_with_parent(command.process_group(0));
        let process = Supervisor::spawn(&mut command, directory)?;
        let mut node = Self {
            name,
            shoal: shoal.to_owned(),
            data,
            process,
            api: String::new(),
            http: String::new(),
            ready: Value::Null,
            directory: directory.to_owned(),
            command,
        };
        node.wait_until_ready()?;
        Ok(node)
    }

    /// Starts a killed node without waiting. Its ports may change.
    pub fn restart(&mut self) -> Result<()> {
        self.process = Supervisor::spawn(&mut self.command, &self.directory)?;
        Ok(())
    }

    pub fn wait_until_ready(&mut self) -> Result<()> {
        self.ready = self.process.wait_until_ready()?;
        [self.api, self.http] = ["api", "http"].map(|listener| self.ready[listener].as_str().unwrap_or_default().to_owned());
        Ok(())
    }

    /// Kills all its processes, like a power loss.
    pub fn kill(&mut self) {
        self.process.kill();
        self.ready = Value::Null;
    }

    /// False from [`Self::kill`] until the node is ready again.
    pub fn is_running(&self) -> bool {
        !self.ready.is_null()
    }

    /// `127.0.0.1:PORT` of a listener in the ready file.
    pub fn address(&self, listener: &str) -> &str {
        supervisor::address(&self.ready, listener)
    }

    pub fn control_plane(&self) -> Result<u32> {
        processes::child(self.process.id(), "control-plane")
    }

    /// The supervisor, the control plane and the worker process of a server.
    pub fn processes(&self) -> Result<[u32; 3]> {
        Ok([self.process.id(), self.control_plane()?, processes::child(self.process.id(), "worker")?])
    }

    /// A command of `shoal` against this node.
    pub fn shoal(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.shoal);
        command.args(words).env("SHOAL_SERVER", &self.api).stdin(Stdio::null());
        command
    }

    /// Number of ready instances of `app` on each node that has any, as this node reports it.
    pub fn ready_instances(&self, app: &str) -> Result<BTreeMap<String, usize>> {
        let answer = Connection::open(&self.api)?.get("localhost", "/v1/instances?consistency=stale")?;
        ensure!(answer.status == 200, "listing the instances failed with {}: {}", answer.status, answer.body);
        let list: Value = serde_json::from_str(&answer.body).context("reading the list of instances")?;
        let mut nodes = BTreeMap::new();
        for instance in list["items"].as_array().context("the instances are no list")? {
            let is_of_app = instance["instance"].as_str().is_some_and(|id| id.split('/').rev().nth(1) == Some(app));
            if is_of_app && instance["phase"] == "ready" && instance["wanted"] == "run" {
                *nodes.entry(instance["node"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
            }
        }
        Ok(nodes)
    }
}
