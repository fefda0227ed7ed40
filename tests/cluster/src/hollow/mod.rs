//! Hollow nodes: thousands of workers in one process, which speak the real protocol over TLS and run no guests.
//!
//! Most parse only what concerns their own instances. A few witnesses keep whole tables, as gateways do. Must never tell a server anything that
//! a worker would not.

pub mod apps;
mod backoff;
mod join;
mod lines;
mod mesh;
mod node;
mod state;
mod tables;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime},
};

use api::{node::Scope, peer::Introduction};
use model::id::NodeId;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    net::TcpSocket,
    task::{AbortHandle, JoinSet},
};

pub use self::state::Counters;
use self::{
    apps::{HOLLOW_POOL, POOL_LABEL, Wanted},
    node::HollowNode,
};
use crate::cluster::Cluster;

/// A peer port takes 64 connections without a certificate.
const JOINS_AT_ONCE: usize = 32;

/// The hollow nodes of one cluster. They end when it is dropped.
pub struct HollowNodes {
    /// In order of joining, so the witnesses come first.
    living: Vec<(Arc<HollowNode>, AbortHandle)>,
    killed: BTreeSet<NodeId>,
    witnesses: usize,
    with_ingress: usize,
    counters: Arc<Counters>,
    identities: mesh::Identities,
    tasks: JoinSet<()>,
    peer: String,
    token: String,
    /// All but the name is the same for every node.
    introduction: Introduction,
}

impl HollowNodes {
    /// No nodes yet. The first `witnesses` that join keep whole tables, and are never killed.
    pub fn new(cluster: &Cluster, witnesses: usize) -> Self {
        let most = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("a limit can be raised to its maximum");
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        // A server may ask all nodes at once.
        let listener = socket.listen(8192).expect("a bound socket listens");
        let introduction = Introduction {
            name: String::new(),
            peer: None,
            mesh: Some(listener.local_addr().expect("a bound socket has an address").to_string()),
            api: None,
            zone: None,
            region: None,
            labels: [(POOL_LABEL.to_owned(), HOLLOW_POOL.to_owned())].into(),
            memory_bytes: 64 << 30,
            cpu_millis: 16_000,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            // Never too old for the measured program. Only the schemas of servers decide what a cluster writes.
            schema: u32::MAX,
        };
        let identities = mesh::Identities::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(mesh::serve(listener, identities.clone()));
        let token = std::fs::read_to_string(cluster.token("worker")).expect("the cluster has a token for workers");
        let (peer, counters) = (cluster.peer.clone(), Arc::default());
        Self {
            living: Vec::new(),
            killed: BTreeSet::new(),
            witnesses,
            with_ingress: usize::MAX,
            counters,
            identities,
            tasks,
            peer,
            token,
            introduction,
        }
    }

    /// Only the first `count` nodes that join have ingress, and at least the witnesses. Some of the others keep their tables too.
    pub fn with_ingress(self, count: usize) -> Self {
        Self { with_ingress: count.max(self.witnesses), ..self }
    }

    /// Joins `count` nodes; call it once. Those that have joined stay when the future is dropped.
    pub async fn join(&mut self, count: usize) {
        let mut joins = JoinSet::new();
        let mut numbers = 0..count;
        loop {
            for number in numbers.by_ref().take(JOINS_AT_ONCE - joins.len()) {
                let introduction = Introduction { name: format!("hollow-{number}"), ..self.introduction.clone() };
                joins.spawn(join::join(self.peer.clone(), self.token.clone(), introduction));
            }
            let Some(member) = joins.join_next().await else { return };
            let member = member.expect("a join never panics");
            let credentials = member.credentials.clone();
            let number = self.living.len();
            let (scope, place) = number.checked_sub(self.with_ingress).map_or((Scope::Cluster, number), |place| (Scope::Own, place));
            let node = Arc::new(HollowNode::new(member, scope, place < self.witnesses, self.counters.clone()));
            lock(&self.identities).insert(node.id, credentials);
            self.living.push((node.clone(), self.tasks.spawn(node.run())));
        }
    }

    /// Joins `count` nodes that never speak again.
    pub async fn join_and_leave(&self, count: usize) {
        for first in (0..count).step_by(JOINS_AT_ONCE) {
            let joins = (first..count.min(first + JOINS_AT_ONCE)).map(|number| {
                let introduction = Introduction { name: format!("silent-{number}"), ..self.introduction.clone() };
                join::join(self.peer.clone(), self.token.clone(), introduction)
            });
            JoinSet::from_iter(joins).join_all().await;
        }
    }

    /// Drops the connections of `count` nodes, the last ones that have instances first. Returns the number of their instances.
    pub fn kill(&mut self, count: usize) -> usize {
        let witnesses = self.witnesses.min(self.living.len());
        self.living[witnesses..].sort_by_cached_key(|(node, _)| node.state().running() > 0);
        let mut lost = 0;
        for (node, task) in self.living.split_off(self.living.len().saturating_sub(count).max(witnesses)) {
            task.abort();
            lock(&self.identities).remove(&node.id);
            self.killed.insert(node.id);
            lost += node.state().running();
        }
        lost
    }

    /// The number of living nodes.
    pub fn living(&self) -> usize {
        self.living.len()
    }

    /// What all nodes have counted.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The nodes that follow both streams and whose report was accepted, at another server than that with the peer address `except`.
    pub fn following(&self, except: Option<&str>) -> usize {
        self.nodes().filter(|node| node.state().followed().is_some_and(|server| Some(server) != except)).count()
    }

    /// The placements on living nodes, also those that stop.
    pub fn held(&self) -> u64 {
        self.nodes().map(|node| node.state().placements().count() as u64).sum()
    }

    /// The instances of `wanted` that a witness does not know as ready on a living node; 0 if all witnesses know all.
    pub fn missing(&self, wanted: &Wanted) -> u64 {
        let missing = |node: &HollowNode| node.state().tables.as_ref().map_or(0, |tables| tables.missing(wanted, &self.killed));
        if self.living.is_empty() { wanted.instances() } else { self.witnesses().map(missing).find(|count| *count > 0).unwrap_or(0) }
    }

    /// Compares the tables of each witness with those of new streams.
    ///
    /// # Errors
    /// The first difference, or a stream that failed.
    pub async fn compare_tables(&self) -> anyhow::Result<()> {
        for node in self.nodes().filter(|node| node.is_witness) {
            node.compare_tables().await?;
        }
        Ok(())
    }

    /// Starts to note when instances become ready, and when the witnesses learn of it.
    pub fn start_timing(&self) {
        lock(&self.counters.ready_at).clear();
        self.witnesses().for_each(|node| node.state().known_at.clear());
        self.counters.is_timing.store(true, Relaxed);
    }

    /// For each instance since [`Self::start_timing`], the time from ready until the last witness knew it, or until now.
    pub fn finish_timing(&self) -> Vec<Duration> {
        self.counters.is_timing.store(false, Relaxed);
        let now = Instant::now();
        let ready_at = std::mem::take(&mut *lock(&self.counters.ready_at));
        let known_at = |endpoint| self.witnesses().map(|node| node.state().known_at.get(endpoint).copied().unwrap_or(now)).max();
        ready_at.iter().filter_map(|(endpoint, ready)| Some(known_at(endpoint)?.saturating_duration_since(*ready))).collect()
    }

    fn nodes(&self) -> impl Iterator<Item = &HollowNode> {
        self.living.iter().map(|(node, _)| &**node)
    }

    fn witnesses(&self) -> impl Iterator<Item = &HollowNode> {
        self.nodes().take(self.witnesses)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no hollow node panics")
}

/// Milliseconds since 1970.
fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |span| span.as_millis() as u64)
}
