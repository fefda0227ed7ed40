//! Latency and throughput of SQLite on a Volume, beside a Store. The clients of both use the node that holds the Volume.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use cluster_tests::{
    cluster::Cluster,
    node::Node,
    session::Session,
    store::{self, KEYS},
};
use harness::statistics::percentile;
use http::Method;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{App, ONE_SANDBOX, Role, node_name};
use crate::{
    Table, millis,
    store::{CALL_TIMEOUT, CLIENTS, cluster_with_store},
};

/// What an insert changes in the database: about four pages, and the inode.
const WRITE_BYTES: usize = 18_000;

/// The size of a row.
const READ_BYTES: usize = 100;

/// The keys that Store writes cycle through. Their values fit into a bucket of the default size.
const KEY_COUNT: usize = 1_000;

/// The index of the node that runs every app.
const HOLDER: usize = 0;

/// Each app and its `reuse`.
const MANIFESTS: [(&str, &str); 3] = [("fresh", ""), ("serial", "reuse: {mode: serial}"), ("kept", ONE_SANDBOX)];

/// Numbers the rows and the keys, from 0.
static WRITES: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Copy)]
enum Call {
    /// Through the app with this name.
    Insert(&'static str),
    Select(&'static str),
    StoreWrite,
    StoreRead,
}

#[derive(Default)]
struct Samples {
    latencies_ms: Vec<f64>,
    failures: Vec<String>,
    elapsed: Duration,
}

pub async fn latency(guest: &str, rounds: u32, span: Duration) -> Table {
    let cluster = cluster_with_store().await;
    let node = &cluster.nodes[HOLDER];
    deploy(node, guest, "file", Some("64Mi"), ONE_SANDBOX);
    deploy(node, guest, "memory", None, ONE_SANDBOX);
    let value = Some(Value::from("x".repeat(READ_BYTES)));
    Session::new(&node.api).call(Method::PUT, &format!("{KEYS}/row"), value, "", CALL_TIMEOUT).await.expect("the Store answers");
    for app in ["file", "memory"] {
        Session::new(&node.http).call(Method::POST, &format!("/{app}/insert/-1"), None, "", CALL_TIMEOUT).await.expect("the app answers");
    }
    let subjects = [
        ("an insert, beside a write of 18 kB", [Call::Insert("file"), Call::Insert("memory"), Call::StoreWrite], "≤ 1.5"),
        ("a cached read, beside a read", [Call::Select("file"), Call::Select("memory"), Call::StoreRead], "≤ 1.2"),
    ];
    let mut rows = Vec::new();
    for role in Role::ALL {
        for (what, calls, goal) in subjects {
            let mut samples = alternate(&cluster, role, &calls, 1, rounds, span / 10).await;
            let [file, memory, store] = [0, 1, 2].map(|index| percentile(&mut samples[index].latencies_ms, 50));
            let figures = [file, memory, file - memory, store, (file - memory) / store].map(|figure| format!("{figure:.2}"));
            let failed: usize = samples.iter().map(|samples| samples.failures.len()).sum();
            rows.push([&[what.to_owned(), role.name().to_owned()], &figures[..], &[goal.to_owned(), failed.to_string()]].concat());
        }
    }
    cluster.stop().await;
    Table {
        title: "Latency of SQLite on a Volume, beside a Store",
        how: format!(
            "three servers on one disk; one client uses the gateway and the API of the node that holds the Volume; a Rust component with \
             `{ONE_SANDBOX}` has a table with two indexes, either on a Volume or in memory without a Volume; medians of {rounds} alternating rounds"
        ),
        head: &["what", "node", "Volume ms", "in memory ms", "added ms", "Store ms", "added × Store", "goal", "failed"],
        rows,
    }
}

pub async fn throughput(guest: &str, rounds: u32, span: Duration) -> Table {
    let cluster = cluster_with_store().await;
    let mut subjects = vec![("Store, writes of 18 kB".to_owned(), Call::StoreWrite)];
    for (name, reuse) in MANIFESTS {
        deploy(&cluster.nodes[HOLDER], guest, name, Some("128Mi"), reuse);
        let manifest = if reuse.is_empty() { "default manifest".to_owned() } else { format!("`{reuse}`") };
        subjects.push((format!("inserts, {manifest}"), Call::Insert(name)));
    }
    let calls: Vec<Call> = subjects.iter().map(|(_, call)| *call).collect();
    let mut rows = Vec::new();
    for role in Role::ALL {
        let samples = alternate(&cluster, role, &calls, CLIENTS, rounds, span / 5).await;
        let baseline = samples[0].rate();
        for ((what, call), mut samples) in subjects.iter().zip(samples) {
            let [median, tail] = [50, 99].map(|percent| format!("{:.1}", percentile(&mut samples.latencies_ms, percent)));
            let (rate, ratio) = (format!("{:.0}", samples.rate()), format!("{:.2}", samples.rate() / baseline));
            let goal = if matches!(call, Call::StoreWrite) { "" } else { "≥ 1" };
            rows.push(vec![what.clone(), role.name().into(), rate, ratio, goal.into(), median, tail, samples.failures.len().to_string()]);
        }
    }
    cluster.stop().await;
    Table {
        title: "Inserts into SQLite on a Volume, beside a Store",
        how: format!(
            "three servers on one disk; {CLIENTS} clients with a connection each use the gateway and the API of the node that holds the Volume; \
             a Rust component inserts one row per request into a table with two indexes; {rounds} alternating rounds"
        ),
        head: &["what", "node", "calls/s", "× Store", "goal", "p50 ms", "p99 ms", "failed"],
        rows,
    }
}

fn deploy(node: &Node, guest: &str, name: &str, volume_bytes: Option<&str>, reuse: &str) {
    let fields = format!("placement: {{nodeSelector: {{node: {}}}}}, {reuse}", node_name(node));
    App { name, volume_bytes, fields: &fields }.deploy(node, guest);
}

/// Repeats each of `calls` for `span` in each round, after a round that warms up. A round in which the holder loses `role` is repeated.
async fn alternate(cluster: &Cluster, role: Role, calls: &[Call], clients: usize, rounds: u32, span: Duration) -> Vec<Samples> {
    let node = &cluster.nodes[HOLDER];
    let mut totals: Vec<Samples> = calls.iter().map(|_| Samples::default()).collect();
    let (mut round, mut repeated) = (0, 0);
    role.give_to(cluster, HOLDER).await;
    while round <= rounds {
        let mut measured = Vec::new();
        for call in calls {
            measured.push(call.load(node, clients, span).await);
        }
        if store::leads(&node.metrics).await == matches!(role, Role::Leader) {
            totals.iter_mut().zip(measured).filter(|_| round > 0).for_each(|(total, samples)| total.add(samples));
            round += 1;
        } else {
            repeated += 1;
            assert!(repeated <= rounds + 2, "the leader changes in most rounds");
            role.give_to(cluster, HOLDER).await;
        }
    }
    totals
}

impl Call {
    async fn load(self, node: &Node, clients: usize, span: Duration) -> Samples {
        let address = if matches!(self, Self::Insert(_) | Self::Select(_)) { &node.http } else { &node.api };
        let start = Instant::now();
        let running: JoinSet<_> = (0..clients).map(|_| self.repeat(Session::new(address), start + span)).collect();
        let finished = running.join_all().await;
        let mut total = Samples { elapsed: start.elapsed(), ..Samples::default() };
        finished.into_iter().for_each(|samples| total.add(samples));
        if let Some(failure) = total.failures.first() {
            eprintln!("the first failed call: {failure}");
        }
        total
    }

    async fn repeat(self, mut session: Session, end: Instant) -> Samples {
        let mut samples = Samples::default();
        while Instant::now() < end {
            let (method, path, body) = self.request();
            let start = Instant::now();
            match session.call(method, &path, body, "", CALL_TIMEOUT).await {
                Ok((status, _)) if status.is_success() => samples.latencies_ms.push(millis(start.elapsed())),
                failure => samples.failures.push(format!("{path}: {failure:?}")),
            }
        }
        samples
    }

    fn request(self) -> (Method, String, Option<Value>) {
        let number = || WRITES.fetch_add(1, Relaxed);
        match self {
            Self::Insert(app) => (Method::POST, format!("/{app}/insert/{}", number()), None),
            Self::Select(app) => (Method::GET, format!("/{app}/read/-1"), None),
            Self::StoreWrite => (Method::PUT, format!("{KEYS}/key-{}", number() % KEY_COUNT), Some("x".repeat(WRITE_BYTES).into())),
            Self::StoreRead => (Method::GET, format!("{KEYS}/row"), None),
        }
    }
}

impl Samples {
    fn add(&mut self, other: Self) {
        self.latencies_ms.extend(other.latencies_ms);
        self.failures.extend(other.failures);
        self.elapsed += other.elapsed;
    }

    /// Successful calls per second.
    fn rate(&self) -> f64 {
        self.latencies_ms.len() as f64 / self.elapsed.as_secs_f64()
    }
}
