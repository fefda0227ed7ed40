//! A cluster of three servers on this machine, for the demo and some benchmarks. Owns starting, querying and stopping them; must never depend on what
//! they are used for.

use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::{clients::Connection, process, signals};

/// Timeout of a start on a slow, busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a stop, above the time that a server waits for requests in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// Three servers of one cluster with real join tokens.
pub struct Cluster {
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts three servers of the program `shoal` with their data in `directory`, and waits until all of them vote. They listen on the default ports
    /// if these are free, else on any.
    ///
    /// # Errors
    /// A server does not start or does not become a member.
    pub fn start(shoal: &Path, directory: &Path, any_port: bool) -> Result<Self> {
        let first = Node::start(shoal, &directory.join("node-1"), &[("--api", 7070), ("--http", 8080)], any_port, None)?;
        let token = directory.join("token");
        fs::write(&token, first.ready_value("join", "server")?).context("keeping the join token for the other nodes")?;
        let peer = first.text("peer")?;
        let mut nodes = vec![first];
        for (number, api, http) in [(2, 7170, 8180), (3, 7270, 8280)] {
            let directory = directory.join(format!("node-{number}"));
            nodes.push(Node::start(shoal, &directory, &[("--api", api), ("--http", http)], any_port, Some((&peer, &token)))?);
        }
        let cluster = Self { nodes };
        cluster.wait_for_votes()?;
        Ok(cluster)
    }

    /// Waits until every node votes, so that the cluster tolerates one loss.
    fn wait_for_votes(&self) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            let view = self.members()?;
            let votes = view["members"].as_array().map_or(0, |all| all.iter().filter(|member| member["role"] == "voter").count());
            if votes == self.nodes.len() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        bail!("not every node voted after {START_TIMEOUT:?}:\n{}", self.nodes[0].log_tail())
    }

    /// The member list of the first node.
    fn members(&self) -> Result<Value> {
        let listed = self.nodes[0].shoal(&["member", "list", "-o", "json"]).output().context("asking for the members")?;
        Ok(serde_json::from_slice(&listed.stdout).unwrap_or_default())
    }

    /// The leader and a follower.
    pub fn leader(&self) -> Result<(&Node, &Node)> {
        let view = self.members()?;
        let (leaders, others): (Vec<_>, Vec<_>) = self.nodes.iter().partition(|node| view["leader"] == node.name.as_str());
        Ok((leaders.first().copied().context("no node leads")?, others.first().copied().context("no other node is there")?))
    }

    /// Applies through the last node, because every node accepts writes. Returns the output of the command line.
    pub fn apply(&self, manifest: &Path) -> Result<String> {
        let last = self.nodes.last().context("a cluster has nodes")?;
        process::output(last.shoal(&["apply", "-f"]).arg(manifest))
    }

    /// Number of ready instances of `app` on each node.
    pub fn ready_instances(&self, app: &str) -> Result<BTreeMap<String, usize>> {
        let mut nodes: BTreeMap<String, usize> = self.nodes.iter().map(|node| (node.name.clone(), 0)).collect();
        nodes.extend(self.nodes[0].ready_instances(app)?);
        Ok(nodes)
    }

    /// Waits until every node votes in the group that holds the Store `store`, so that its data survives one loss.
    pub fn wait_for_storage_votes(&self, store: &str) -> Result<()> {
        let start = Instant::now();
        while self.storage_group(store)?["voters"].as_array().map_or(0, Vec::len) < self.nodes.len() {
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "not every node held `{store}` after {START_TIMEOUT:?}:\n{}",
                self.nodes[0].log_tail()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Kills the node that leads the group of `store`, or the first one during an election. Returns its name.
    pub fn kill_storage_leader(&mut self, store: &str) -> Result<String> {
        let group = self.storage_group(store)?;
        let mut node = self.nodes.remove(self.nodes.iter().position(|node| group["leader"] == node.name.as_str()).unwrap_or(0));
        node.processes()?.into_iter().for_each(signals::kill);
        node.server.wait()?;
        Ok(node.name.clone())
    }

    /// The name of the node that leads the group of `store`.
    pub fn storage_leader(&self, store: &str) -> Result<String> {
        Ok(self.storage_group(store)?["leader"].as_str().with_context(|| format!("no node leads `{store}`"))?.to_owned())
    }

    fn storage_group(&self, store: &str) -> Result<Value> {
        let shown = self.nodes[0].shoal(&["get", "store", store, "-o", "json"]).output().context("asking for the Store")?;
        Ok(serde_json::from_slice::<Value>(&shown.stdout).unwrap_or_default()["status"]["storage"].clone())
    }

    /// Stops the newest node first, so that the leader can transfer leadership as long as possible.
    pub fn stop(mut self) -> Result<()> {
        while let Some(node) = self.nodes.pop() {
            node.stop()?;
        }
        Ok(())
    }
}

/// A running server.
pub struct Node {
    pub name: String,
    /// Path of the program.
    pub shoal: PathBuf,
    /// The supervisor process.
    pub server: Child,
    pub log: PathBuf,
    ready: Value,
    /// `http://HOST:PORT` of its API.
    pub api: String,
    /// `http://HOST:PORT` of its gateway.
    pub http: String,
}

impl Node {
    /// Starts a server in `directory` that listens on `ports` if they are free, and joins a cluster if `join` is given.
    fn start(shoal: &Path, directory: &Path, ports: &[(&str, u16)], any_port: bool, join: Option<(&str, &Path)>) -> Result<Self> {
        fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let ready = directory.join("ready.json");
        let log = directory.join("server.log");
        let mut command = Command::new(shoal);
        command.args(["server", "--name", &name, "--peer", "127.0.0.1:0", "--mesh", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(directory.join("data")).arg("--ready-file").arg(&ready);
        for (flag, port) in ports {
            command.arg(flag).arg(address(*port, any_port));
        }
        if let Some((peer, token)) = join {
            command.args(["--join", peer, "--token-file"]).arg(token);
        }
        command.stdin(Stdio::null()).stdout(fs::File::create(&log)?).stderr(fs::File::options().append(true).open(&log)?);
        // In its own process group Ctrl-C reaches only this program, which then stops the server gracefully.
        command.process_group(0);
        // SAFETY: between fork and exec only prctl is called, which is async-signal-safe.
        unsafe { command.pre_exec(signals::end_with_parent) };
        let server = command.spawn().with_context(|| format!("starting {}", shoal.display()))?;
        let (shoal, none) = (shoal.to_owned(), Value::Null);
        let mut node = Self { name, shoal, server, log, ready: none, api: String::new(), http: String::new() };
        node.ready = node.wait_until_ready(&ready)?;
        (node.api, node.http) = (node.text("api")?, node.text("http")?);
        Ok(node)
    }

    fn text(&self, key: &str) -> Result<String> {
        Ok(self.ready[key].as_str().with_context(|| format!("the ready file has no `{key}`"))?.to_owned())
    }

    fn ready_value(&self, key: &str, inner: &str) -> Result<String> {
        Ok(self.ready[key][inner].as_str().with_context(|| format!("the ready file has no `{key}.{inner}`"))?.to_owned())
    }

    /// The supervisor and its children. Killing all of them is like a power loss; without its supervisor alone a node stops gracefully.
    pub fn processes(&self) -> Result<[u32; 3]> {
        let supervisor = self.server.id();
        Ok([supervisor, process::child(supervisor, "control-plane")?, process::child(supervisor, "worker")?])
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

    fn wait_until_ready(&mut self, ready: &Path) -> Result<Value> {
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            if let Some(value) = fs::read_to_string(ready).ok().and_then(|text| serde_json::from_str(&text).ok()) {
                return Ok(value);
            }
            if let Some(status) = self.server.try_wait()? {
                bail!("the server ended with {status} before it was ready:\n{}", self.log_tail());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        bail!("the server was not ready after {START_TIMEOUT:?}:\n{}", self.log_tail())
    }

    fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let last: Vec<&str> = text.lines().rev().take(20).collect();
        last.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    fn stop(mut self) -> Result<()> {
        signals::terminate(self.server.id());
        let start = Instant::now();
        while start.elapsed() < STOP_TIMEOUT {
            if let Some(status) = self.server.try_wait()? {
                ensure!(status.success(), "{} ended with {status}:\n{}", self.name, self.log_tail());
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        bail!("the server still ran {STOP_TIMEOUT:?} after it was asked to end:\n{}", self.log_tail())
    }
}

impl Drop for Node {
    /// After an error no process may remain.
    fn drop(&mut self) {
        if matches!(self.server.try_wait(), Ok(None)) {
            let _ = self.server.kill();
            let _ = self.server.wait();
        }
    }
}

/// `port` on loopback if it is free, else any port.
fn address(port: u16, any: bool) -> String {
    let free = !any && TcpListener::bind(("127.0.0.1", port)).is_ok();
    format!("127.0.0.1:{}", if free { port } else { 0 })
}
