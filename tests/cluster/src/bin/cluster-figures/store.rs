//! Stores beside etcd: throughput, the effect on the control plane, and the gap after a killed leader. Three servers each, one after the other.

use std::time::{Duration, Instant};

use cluster_tests::{
    cluster::Cluster,
    node,
    session::Session,
    store::{self, KEYS, STORE},
};
use harness::{processes::own_cpu_micros, statistics::percentile};
use http::Method;
use rustix::process::Pid;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    Table,
    etcd::{Etcd, EtcdClient},
    millis,
};

pub const CLIENTS: usize = 64;
const KEY_COUNT: usize = 10_000;
const VALUE_BYTES: usize = 256;
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A client of etcd gives up after this: etcd holds a write that it sent to a dead leader for seven seconds.
const ETCD_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);

const PACED_WRITES_PER_SECOND: u32 = 5_000;

pub enum Client {
    Shoal(Session),
    Etcd(EtcdClient),
}

impl Client {
    pub async fn call(&mut self, key: &str, writes: bool) -> bool {
        match self {
            Self::Shoal(session) => {
                // A JSON string with its quotes.
                let (method, body) =
                    if writes { (Method::PUT, Some(Value::from("x".repeat(VALUE_BYTES - 2)))) } else { (Method::GET, None) };
                session.call(method, &format!("{KEYS}/{key}"), body, "", CALL_TIMEOUT).await.is_ok_and(|(status, _)| status.is_success())
            }
            Self::Etcd(client) => client.call(key, writes.then_some(&[b'x'; VALUE_BYTES])).await.is_ok(),
        }
    }
}

/// Clients for all `addresses` in turn.
fn clients(addresses: &[String], client: fn(&str) -> Client) -> Vec<Client> {
    addresses.iter().cycle().take(CLIENTS).map(|address| client(address)).collect()
}

pub fn shoal_client(address: &str) -> Client {
    Client::Shoal(Session::new(address))
}

pub fn etcd_client(address: &str) -> Client {
    Client::Etcd(EtcdClient::new(address))
}

pub async fn cluster_with_store() -> Cluster {
    let cluster = Cluster::with_fast_elections(3).await;
    cluster.nodes[0].apply(STORE).expect(0);
    store::until_voters(&cluster, 3).await;
    cluster
}

/// Calls for `span`, each client at most once per `pace`. Returns the milliseconds of each success, and the number of failures.
async fn load(clients: Vec<Client>, writes: bool, span: Duration, pace: Option<Duration>) -> (Vec<f64>, usize) {
    let start = Instant::now();
    let mut running = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        running.spawn(async move {
            let mut spans = Vec::new();
            let mut keys = (number..KEY_COUNT).step_by(CLIENTS).cycle();
            let mut ticks = pace.map(|pace| tokio::time::interval_at((start + pace * number as u32 / CLIENTS as u32).into(), pace));
            while start.elapsed() < span {
                if let Some(ticks) = &mut ticks {
                    ticks.tick().await;
                }
                let begun = Instant::now();
                let key = format!("key-{}", keys.next().unwrap_or_default());
                spans.push(client.call(&key, writes).await.then(|| millis(begun.elapsed())));
            }
            spans
        });
    }
    let all: Vec<Option<f64>> = running.join_all().await.concat();
    (all.iter().flatten().copied().collect(), all.iter().filter(|span| span.is_none()).count())
}

async fn throughput_rows(
    name: &str,
    addresses: &[String],
    client: fn(&str) -> Client,
    processes: &[Pid],
    span: Duration,
) -> Vec<Vec<String>> {
    let cpu = || processes.iter().map(|pid| own_cpu_micros(node::to_id(*pid)).expect("the server runs")).sum::<f64>();
    load(clients(addresses, client), true, span / 2, None).await;
    let mut rows = Vec::new();
    for (what, writes) in [("writes", true), ("reads", false)] {
        let before = cpu();
        let (mut spans, failed) = load(clients(addresses, client), writes, span, None).await;
        let count = spans.len() as f64;
        let figures = [
            (count / span.as_secs_f64(), 0),
            (percentile(&mut spans, 50), 1),
            (percentile(&mut spans, 99), 1),
            ((cpu() - before) / count, 0),
        ];
        let cells = figures.map(|(figure, digits)| format!("{figure:.digits$}"));
        rows.push([format!("{name}, {what}")].into_iter().chain(cells).chain([failed.to_string()]).collect());
    }
    rows
}

pub async fn throughput(span: Duration) -> Table {
    let cluster = cluster_with_store().await;
    let processes: Vec<Pid> = cluster.nodes.iter().filter_map(|node| node.child("control-plane")).collect();
    let mut rows = throughput_rows("Store", &cluster.apis(), shoal_client, &processes, span).await;
    cluster.stop().await;
    let etcd = Etcd::start().await;
    rows.extend(throughput_rows("etcd", &etcd.addresses, etcd_client, &etcd.processes(), span).await);
    Table {
        title: "Writes and reads of a Store, beside etcd",
        how: format!(
            "three servers on one disk; {CLIENTS} clients with a connection each, spread over the servers, use {KEY_COUNT} keys of {VALUE_BYTES} bytes for {} s, \
             through the API and through gRPC; reads are linearizable; CPU time is the sum over the three servers; only Shoal's servers use TLS between them",
            span.as_secs()
        ),
        head: &["what", "calls/s", "p50 ms", "p99 ms", "CPU µs per call", "failed"],
        rows,
    }
}

/// Applies a changed Config every 20 ms for `span`, and returns the milliseconds of each.
async fn applies(address: &str, span: Duration) -> Vec<f64> {
    let mut session = Session::new(address);
    let mut spans = Vec::new();
    let start = Instant::now();
    while start.elapsed() < span {
        let begun = Instant::now();
        let config = json!({"kind": "Config", "metadata": {"name": "figure", "namespace": "default"}, "spec": {"data": {"at": format!("{begun:?}")}}});
        let answer = session.call(Method::POST, "/v1/apply", Some(json!({"documents": [config]})), "", CALL_TIMEOUT).await;
        assert!(answer.as_ref().is_ok_and(|(status, _)| status.is_success()), "{answer:?}");
        spans.push(millis(begun.elapsed()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    spans
}

pub async fn apply_beside_writes(span: Duration) -> Table {
    let cluster = cluster_with_store().await;
    let leader = &cluster.nodes[cluster.leader().await];
    let term = || Cluster::view(leader).and_then(|view| view["term"].as_u64()).expect("a term");
    let address = &cluster.apis()[cluster.leader().await];
    let mut rows = Vec::new();
    for rate in [0, PACED_WRITES_PER_SECOND / 5, PACED_WRITES_PER_SECOND] {
        let before = term();
        let writers = if rate == 0 { Vec::new() } else { clients(&cluster.apis(), shoal_client) };
        let pace = Duration::from_secs(CLIENTS as u64).checked_div(rate);
        let (mut spans, (written, _)) = tokio::join!(applies(address, span), load(writers, true, span, pace));
        let rate = format!("{:.0}", written.len() as f64 / span.as_secs_f64());
        rows.push(vec![
            rate,
            format!("{:.1}", percentile(&mut spans, 50)),
            format!("{:.1}", percentile(&mut spans, 99)),
            (term() - before).to_string(),
        ]);
    }
    cluster.stop().await;
    Table {
        title: "`apply` while a Store is written to",
        how: format!(
            "three servers and the writers on one machine; a changed Config is applied at the leader every 20 ms for {} s",
            span.as_secs()
        ),
        head: &["writes/s to the Store", "apply p50 ms", "p99 ms", "elections of the control plane"],
        rows,
    }
}

/// Writes new keys through `client` from just before `kill` until ten have been acknowledged after it. Returns the longest gap and the keys.
async fn gap(mut client: Client, round: u32, kill: impl FnOnce()) -> (f64, Vec<String>) {
    let attempt = if matches!(client, Client::Etcd(_)) { ETCD_ATTEMPT_TIMEOUT } else { CALL_TIMEOUT };
    let keys: Vec<String> = (0..20).map(|number| format!("round-{round}-{number}")).collect();
    let mut kill = Some(kill);
    let mut longest: f64 = 0.0;
    for (number, key) in keys.iter().enumerate() {
        if let Some(kill) = kill.take_if(|_| number == keys.len() / 2) {
            kill();
        }
        let start = Instant::now();
        while timeout(attempt, client.call(key, true)).await != Ok(true) {}
        longest = longest.max(millis(start.elapsed()));
    }
    (longest, keys)
}

pub async fn killed_leaders(kills: u32) -> Table {
    let row = |name: &str, mut gaps: Vec<f64>, lost: String| {
        vec![
            name.to_owned(),
            kills.to_string(),
            format!("{:.0}", percentile(&mut gaps, 50)),
            format!("{:.0}", percentile(&mut gaps, 100)),
            lost,
        ]
    };
    let cluster = cluster_with_store().await;
    let mut gaps = Vec::new();
    let mut lost = 0;
    for round in 0..kills {
        cluster.until_all_answer().await;
        let leader = store::until_voters(&cluster, 3).await;
        let process = cluster.nodes[leader].child("control-plane").expect("the control plane runs");
        let address = &cluster.apis()[(leader + 1) % 3];
        let (longest, keys) = gap(shoal_client(address), round, || node::kill(process)).await;
        gaps.push(longest);
        for key in keys {
            lost += u32::from(!shoal_client(address).call(&key, false).await);
        }
    }
    cluster.stop().await;
    let mut rows = vec![row("Store", std::mem::take(&mut gaps), lost.to_string())];
    let mut etcd = Etcd::start().await;
    for round in 0..kills {
        let leader = etcd.leader().await;
        gaps.push(gap(etcd_client(&etcd.addresses[(leader + 1) % 3]), round, || etcd.kill_and_restart(leader)).await.0);
    }
    rows.push(row("etcd", gaps, "not counted".to_owned()));
    Table {
        title: "Leader of a Store killed with -9, beside etcd",
        how: "one client writes through another server; the gap is its longest write around each kill; both systems use their default timeouts"
            .to_owned(),
        head: &["what", "kills", "gap p50 ms", "max ms", "acknowledged writes lost"],
        rows,
    }
}
