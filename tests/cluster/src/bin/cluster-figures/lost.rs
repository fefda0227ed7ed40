//! Counts acknowledged writes that are lost while leaders are killed. Each client owns one Config and writes each version with a compare-and-set on
//! the last acknowledged one, so a lost write causes a conflict. Owns the counting; must never count a write with an unknown outcome as lost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use cluster_tests::{
    cluster::Cluster,
    eventually, node,
    session::{Put, ReadResult, Session, WriteResult},
};
use tokio::task::JoinSet;

use crate::Table;

/// Number of clients.
const CLIENTS: usize = 64;

/// Total of acknowledged writes.
const WRITES: u64 = 100_000;

/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Backoff after a rejected attempt.
const BACKOFF: Duration = Duration::from_millis(5);

/// Counters of all clients.
#[derive(Debug, Default)]
struct Counters {
    acknowledged: AtomicU64,
    unknown: AtomicU64,
    lost: AtomicU64,
    stop: AtomicBool,
}

/// One client with the last known state of its Config.
struct Client {
    name: String,
    sessions: Vec<Session>,
    /// Number of attempts; selects the server.
    attempt: usize,
    value: u64,
    version: Option<u64>,
}

/// Kills the leader `kills` times while clients write at least [`WRITES`] acknowledged versions.
pub async fn measure(kills: u32) -> Table {
    let cluster = Cluster::with_fast_elections(3).await;
    let counters = Arc::new(Counters::default());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let sessions = cluster.apis().iter().map(|api| Session::new(api)).collect();
        let client = Client { name: format!("lost-{number}"), sessions, attempt: number, value: 0, version: None };
        clients.spawn(client.run(counters.clone()));
    }
    let until = |goal: u64| {
        let counters = counters.clone();
        async move { eventually("more acknowledged writes", || async { (counters.acknowledged.load(Relaxed) >= goal).then_some(()) }).await }
    };
    for kill in 1..=u64::from(kills) {
        until(WRITES * kill / (u64::from(kills) + 1)).await;
        let leader = cluster.leader().await;
        let pid = cluster.nodes[leader].child("control-plane").expect("the control plane runs");
        node::kill(pid);
        eventually("another control plane", || async { cluster.nodes[leader].child("control-plane").filter(|found| *found != pid) }).await;
        cluster.until_all_answer().await;
        eprintln!("kill {kill}: {} writes acknowledged so far", counters.acknowledged.load(Relaxed));
    }
    until(WRITES).await;
    counters.stop.store(true, Relaxed);
    let mut finished = Vec::new();
    while let Some(client) = clients.join_next().await {
        finished.push(client.expect("a client never panics"));
    }
    for client in &mut finished {
        client.read_everywhere(&counters).await;
    }
    for node in cluster.nodes {
        node.stop().await;
    }
    let counts = [&counters.acknowledged, &counters.unknown, &counters.lost].map(|count| count.load(Relaxed).to_string());
    Table {
        title: "Acknowledged writes while the leader is killed",
        how: format!(
            "three servers; the leader's control plane is killed repeatedly with -9. {CLIENTS} clients write over all three servers, each its \
             own Config on top of the last acknowledged version. At the end everything is read from every server. A write in doubt is one \
             whose connection broke and that was repeated with its idempotency key"
        ),
        head: &["kills", "acknowledged", "in doubt meanwhile", "lost"],
        rows: vec![[&[kills.to_string()][..], &counts].concat()],
    }
}

impl Client {
    async fn run(mut self, counters: Arc<Counters>) -> Self {
        while !counters.stop.load(Relaxed) {
            self.write(&counters).await;
        }
        self
    }

    /// Retries the next value until its outcome is known.
    async fn write(&mut self, counters: &Counters) {
        self.value += 1;
        let key = format!("{}-{}", self.name, self.value);
        let mut is_unknown = false;
        loop {
            let put = Put { name: &self.name, value: self.value, bytes: 20, expect: self.version, key: &key };
            let attempt = self.attempt;
            let count = self.sessions.len();
            match self.sessions[attempt % count].put(put, ATTEMPT_TIMEOUT).await {
                WriteResult::Committed(version) => {
                    self.version = Some(version);
                    counters.acknowledged.fetch_add(1, Relaxed);
                    return;
                }
                WriteResult::Conflict => return self.resolve_conflict(is_unknown, counters).await,
                WriteResult::Unexpected(what) => panic!("unexpected response: {what}"),
                WriteResult::Refused(_) => {}
                WriteResult::Unknown(_) => {
                    counters.unknown.fetch_add(u64::from(!is_unknown), Relaxed);
                    is_unknown = true;
                }
            }
            self.attempt += 1;
            tokio::time::sleep(BACKOFF).await;
        }
    }

    /// Resolves a conflict: it is caused by this write itself if an earlier attempt had an unknown outcome, else by a lost write.
    async fn resolve_conflict(&mut self, is_unknown: bool, counters: &Counters) {
        let found = self.read(self.attempt).await;
        if !is_unknown || found.is_none_or(|found| found.value != self.value) {
            counters.lost.fetch_add(1, Relaxed);
        }
        self.version = found.map(|found| found.version);
    }

    /// Retries a read until a server serves it.
    async fn read(&mut self, mut attempt: usize) -> Option<cluster_tests::history::VersionedValue> {
        loop {
            let count = self.sessions.len();
            match self.sessions[attempt % count].read(&self.name, ATTEMPT_TIMEOUT).await {
                ReadResult::Found(found) => return found,
                ReadResult::Unexpected(what) => panic!("unexpected response: {what}"),
                ReadResult::Unavailable(_) => attempt += 1,
            }
            tokio::time::sleep(BACKOFF).await;
        }
    }

    async fn read_everywhere(&mut self, counters: &Counters) {
        for server in 0..self.sessions.len() {
            let found = self.read(server).await;
            counters.lost.fetch_add(u64::from(found.is_none_or(|found| found.value != self.value)), Relaxed);
        }
    }
}
