//! Three servers and optional workers on loopback, for the demo and the benchmarks.

use std::{collections::BTreeMap, net::TcpListener, path::Path, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{
    command,
    node::Node,
    supervisor::ANY_PORT,
    wait::{self, DEADLINE},
};

pub const SERVERS: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Cluster {
    /// In the order of joining.
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts three servers of the program `shoal` with their data in `directory`, and waits until all of them vote. They listen on the default ports
    /// if these are free, else on any.
    ///
    /// # Errors
    /// A server does not start or does not become a member.
    pub fn start(shoal: &Path, directory: &Path, any_port: bool) -> Result<Self> {
        let mut cluster = Self { nodes: Vec::new() };
        for (number, api, http) in [(1, 7070, 8080), (2, 7170, 8180), (3, 7270, 8280)] {
            let [api, http] = [api, http].map(|port| address(port, any_port));
            let flags = ["--api", &api, "--http", &http, "--peer", ANY_PORT, "--metrics", ANY_PORT];
            let node = Node::start(shoal, &directory.join(format!("node-{number}")), "server", &flags, cluster.nodes.first())?;
            cluster.nodes.push(node);
        }
        wait::poll("all servers to vote", DEADLINE, POLL_INTERVAL, || {
            let view = cluster.members()?;
            let voters = view["members"].as_array().map_or(0, |all| all.iter().filter(|member| member["role"] == "voter").count());
            Ok((voters == SERVERS).then_some(()))
        })?;
        Ok(cluster)
    }

    /// Adds a worker that is named after `directory`.
    pub fn join_worker(&mut self, directory: &Path) -> Result<()> {
        let founder = &self.nodes[0];
        let worker = Node::start(&founder.shoal, directory, "worker", &["--http", ANY_PORT], Some(founder))?;
        self.nodes.push(worker);
        Ok(())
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

    /// Applies through the last server, because every server accepts writes. Returns the output of the command line.
    pub fn apply(&self, manifest: &Path) -> Result<String> {
        let last = self.nodes.iter().rfind(|node| !node.api.is_empty()).context("the cluster has no server")?;
        command::output(last.shoal(&["apply", "--prebuilt", "-f"]).arg(manifest))
    }

    /// Number of ready instances of `app` on each node.
    pub fn ready_instances(&self, app: &str) -> Result<BTreeMap<String, usize>> {
        let mut nodes: BTreeMap<String, usize> = self.nodes.iter().map(|node| (node.name.clone(), 0)).collect();
        nodes.extend(self.nodes[0].ready_instances(app)?);
        Ok(nodes)
    }

    /// Waits until every node votes in the group that holds the Store `store`, so that its data survives one loss.
    pub fn wait_for_storage_votes(&self, store: &str) -> Result<()> {
        wait::poll(&format!("all servers to hold `{store}`"), DEADLINE, POLL_INTERVAL, || {
            Ok((self.storage_group(store)?["voters"].as_array().map(Vec::len) == Some(SERVERS)).then_some(()))
        })
    }

    /// Kills the node that leads the group of `store`, or the first one during an election. Returns its name.
    pub fn kill_storage_leader(&mut self, store: &str) -> Result<String> {
        let group = self.storage_group(store)?;
        let mut node = self.nodes.remove(self.nodes.iter().position(|node| group["leader"] == node.name.as_str()).unwrap_or(0));
        node.kill();
        Ok(node.name)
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
        while let Some(mut node) = self.nodes.pop() {
            node.process.stop()?;
        }
        Ok(())
    }
}

/// `port` on loopback if it is free, else any port.
fn address(port: u16, any: bool) -> String {
    let free = !any && TcpListener::bind(("127.0.0.1", port)).is_ok();
    format!("127.0.0.1:{}", if free { port } else { 0 })
}
