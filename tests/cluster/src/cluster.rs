//! Several real nodes that join one cluster on this machine with real tokens. Owns the nodes and their tokens; must never depend on what the servers
//! respond.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    eventually, free_address,
    node::{CommandOutput, Node},
    proxy::Network,
    raw,
    session::{ReadResult, Session},
};

/// Servers and workers of one cluster, its first server first.
pub struct Cluster {
    /// In order of joining.
    pub nodes: Vec<Node>,
    tokens: tempfile::TempDir,
    /// Peer address of the first server, for `--join`.
    pub peer: String,
    /// The flags that set the Raft timeouts of its servers.
    timeouts: &'static [&'static str],
}

/// Election timeouts of 1.5 to 3 s.
const STABLE_LEADER: &[&str] = &["--profile", "wan"];

impl Cluster {
    /// Starts `servers` servers and `workers` workers. Three servers vote where there are at least three, else one. The leader does not
    /// change when a busy machine stalls it for a second.
    pub async fn start(servers: usize, workers: usize) -> Self {
        let mut cluster = Self::start_with(servers, &[]).await;
        for number in servers..servers + workers {
            cluster.join_worker(&node_name(number)).await;
        }
        cluster
    }

    /// Starts `servers` servers as [`Self::start`] does, with additional flags.
    pub async fn start_with(servers: usize, flags: &[&str]) -> Self {
        Self::start_servers(servers, STABLE_LEADER, flags).await
    }

    /// Starts servers with the default timeouts, for tests and figures whose subject is elections.
    pub async fn with_fast_elections(servers: usize) -> Self {
        Self::start_servers(servers, &[], &[]).await
    }

    async fn start_servers(servers: usize, timeouts: &'static [&'static str], flags: &[&str]) -> Self {
        let mut cluster = Self::bootstrap_with(temporary_directory(), &[timeouts, flags].concat()).await;
        cluster.timeouts = timeouts;
        for number in 1..servers {
            let node = cluster.joining_with(temporary_directory(), &node_name(number), flags).await;
            cluster.nodes.push(node);
        }
        cluster.until_members(servers, if servers >= 3 { 3 } else { 1 }).await;
        cluster
    }

    /// Starts servers that reach each other only through the proxies of the returned network.
    pub async fn behind_proxies(servers: usize) -> (Self, Network) {
        let network = Network::default();
        let (peer, proxy) = proxied_address(&network).await;
        let mut cluster = Self::bootstrap_with(temporary_directory(), &["--peer", &peer, "--advertise-peer", &proxy]).await;
        cluster.peer = proxy;
        for number in 1..servers {
            let (peer, proxy) = proxied_address(&network).await;
            let node =
                cluster.joining_with(temporary_directory(), &node_name(number), &["--peer", &peer, "--advertise-peer", &proxy]).await;
            cluster.nodes.push(node);
        }
        cluster.until_members(servers, if servers >= 3 { 3 } else { 1 }).await;
        (cluster, network)
    }

    /// Starts one server on each of `directories`.
    pub async fn start_on(directories: Vec<TempDir>) -> Self {
        let (servers, mut directories) = (directories.len(), directories.into_iter());
        let mut cluster = Self::bootstrap_with(directories.next().expect("at least one server"), &[]).await;
        for (number, directory) in (1..).zip(directories) {
            let node = cluster.joining_with(directory, &node_name(number), &[]).await;
            cluster.nodes.push(node);
        }
        cluster.until_members(servers, if servers >= 3 { 3 } else { 1 }).await;
        cluster
    }

    /// Stops all nodes. Unlike after a drop, the processor time of their children then counts as that of this program.
    pub async fn stop(mut self) {
        self.nodes.iter().for_each(Node::terminate);
        for node in &mut self.nodes {
            node.wait_for_exit().await;
        }
    }

    /// Starts the first server.
    pub async fn bootstrap() -> Self {
        Self::bootstrap_with(temporary_directory(), &[]).await
    }

    /// Wraps the running servers of a cluster, without join tokens.
    pub fn from_nodes(nodes: Vec<Node>) -> Self {
        let peer = nodes.first().and_then(|node| node.ready()["peer"].as_str()).unwrap_or_default().to_owned();
        Self { nodes, tokens: temporary_directory(), peer, timeouts: &[] }
    }

    async fn bootstrap_with(directory: TempDir, flags: &[&str]) -> Self {
        let flags = [&["--name", "node-a"], flags].concat();
        let first = Node::start_in(directory, &flags).await;
        let ready = first.ready();
        let tokens = tempfile::tempdir().expect("a temporary directory");
        for role in ["server", "worker"] {
            let token = ready["join"][role].as_str().expect("the ready file of a new cluster has join tokens");
            std::fs::write(tokens.path().join(role), token).expect("a token is written");
        }
        let peer = ready["peer"].as_str().expect("a server has a peer address").to_owned();
        Self { nodes: vec![first], tokens, peer, timeouts: &[] }
    }

    /// Starts a server that joins.
    pub async fn join_server(&mut self, name: &str) {
        self.join_server_with(name, &[]).await;
    }

    /// The same with additional flags.
    pub async fn join_server_with(&mut self, name: &str, flags: &[&str]) {
        let node = self.joining_with(temporary_directory(), name, flags).await;
        self.nodes.push(node);
    }

    /// Starts a server that joins, without adding it to `nodes`.
    pub async fn joining_server(&self, name: &str) -> Node {
        self.joining_with(temporary_directory(), name, &[]).await
    }

    async fn joining_with(&self, directory: TempDir, name: &str, flags: &[&str]) -> Node {
        let token = self.token("server");
        let own = ["--name", name, "--join", &self.peer, "--token-file", token.to_str().expect("a temporary path is text")];
        let flags = [own.as_slice(), self.timeouts, flags].concat();
        Node::start_in(directory, &flags).await
    }

    /// Starts a worker that joins.
    pub async fn join_worker(&mut self, name: &str) {
        self.join_worker_with(name, &[]).await;
    }

    /// The same with additional flags.
    pub async fn join_worker_with(&mut self, name: &str, flags: &[&str]) {
        let token = self.token("worker");
        let own = ["--name", name, "--join", &self.peer, "--token-file", token.to_str().expect("a temporary path is text")];
        let node = Node::start_worker_in(temporary_directory(), &[&own, flags].concat()).await;
        self.nodes.push(node);
    }

    /// Path of the token file for `role`.
    pub fn token(&self, role: &str) -> PathBuf {
        self.tokens.path().join(role)
    }

    /// The member list as `node` reports it.
    pub fn view(node: &Node) -> Option<Value> {
        let output: CommandOutput = node.shoal(&["member", "list", "-o", "json"]);
        if output.code == 0 { serde_json::from_str(&output.out).ok() } else { None }
    }

    /// Waits until there are `members` members, `voters` of them voters.
    pub async fn until_members(&self, members: usize, voters: usize) {
        eventually("the members", || {
            let view = self.nodes.iter().find_map(Self::view);
            async move {
                let view = view?;
                let all = view["members"].as_array()?;
                let votes = all.iter().filter(|member| member["role"] == "voter").count();
                (all.len() == members && votes == voters).then_some(())
            }
        })
        .await;
    }

    /// Index in `nodes` of the current leader.
    pub async fn leader(&self) -> usize {
        let name = eventually("a leader", || {
            let leader = self.nodes.iter().find_map(Self::view).and_then(|view| view["leader"].as_str().map(str::to_owned));
            async move { leader }
        })
        .await;
        self.nodes.iter().position(|node| node.ready()["node"] == name.as_str()).expect("the leader is in `nodes`")
    }
}

impl Cluster {
    /// API addresses of all servers, in order of joining.
    pub fn apis(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.api.clone()).filter(|api| !api.is_empty()).collect()
    }

    /// Waits until every server responds to a linearizable read.
    pub async fn until_all_answer(&self) {
        for api in self.apis() {
            eventually("a linearizable read through every server", || {
                let mut session = Session::new(&api);
                async move { matches!(session.read("none", READ_TIMEOUT).await, ReadResult::Found(_)).then_some(()) }
            })
            .await;
        }
    }
}

fn temporary_directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// A free address for a server to listen on, and that of a proxy to it.
async fn proxied_address(network: &Network) -> (String, String) {
    let free = free_address();
    let proxy = network.add_proxy(free.clone()).await;
    (free, proxy)
}

/// Timeout of one read.
const READ_TIMEOUT: Duration = Duration::from_secs(6);

/// `node-a`, `node-b`, …
fn node_name(number: usize) -> String {
    let letter = char::from(b'a' + u8::try_from(number).expect("fewer than 26 nodes"));
    format!("node-{letter}")
}

/// A manifest of the sample `hello` with the host `hello.localhost` and one instance per node.
pub fn hello(guest: &Path, extra: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: hello.localhost}}]\n      scale: {{perNode: true}}\n{extra}",
        guest.display()
    )
}

/// Waits until `node` reports one request to the app `hello` in flight.
pub async fn until_in_flight(node: &Node) {
    eventually("a request in flight", || async {
        let text = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
        let in_flight = |line: &&str| line.contains("in_flight") && line.contains("hello") && line.trim_end().ends_with(" 1");
        text.lines().find(in_flight).map(|_| ())
    })
    .await;
}
