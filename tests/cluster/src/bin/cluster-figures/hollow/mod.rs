//! A large cluster: three servers, three workers under traffic, and thousands of hollow nodes. Owns the cluster and what is noted around each
//! scenario; must never abort on a missed goal.

mod processes;
mod scenarios;

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use cluster_tests::{
    cluster::Cluster,
    eventually,
    hollow::{
        HollowNodes,
        apps::{self, App, POOL_LABEL, Wanted},
    },
    load::Load,
    node::Node,
    raw,
};
use tokio::time::{sleep, timeout};

use self::processes::Reading;
use crate::Table;

/// The scenarios in their order. The first two always run.
const SCENARIOS: [&str; 9] = ["join", "deploy", "idle", "apply", "rollout", "commands", "node", "quarter", "leader"];

const HEAD: &[&str] = &["scenario", "result", "goal", "wall s", "server CPU s", "server MiB", "own CPU s", "streams MB", "reconnects"];

const SERVERS: usize = 3;
const WORKERS: usize = 3;

/// The apps of the real workers, with their replicas. Two gateways need a hop for the first.
const REAL_APPS: [(&str, u32); 3] = [("real-one", 1), ("real-two", 2), ("real-three", 3)];

/// The value of the pool label on real workers.
const REAL_POOL: &str = "real";

/// With nine clients, 50 requests a second.
const LOAD_PAUSE: Duration = Duration::from_millis(180);

/// The default limit of a scenario.
const SCENARIO_SECONDS: u64 = 600;

/// The time for the comparison of all witnesses. It reads all tables once for each, while the servers may still be busy.
const COMPARE_MAX: Duration = Duration::from_secs(120);

/// What to measure.
pub struct Options {
    nodes: usize,
    with_ingress: usize,
    /// With those of the real workers and of single applies, since the cluster's limit counts them too.
    apps: usize,
    /// Of the mass deploy.
    instances: usize,
    only: Vec<String>,
    limit: Duration,
}

/// A running benchmark.
struct Run {
    options: Options,
    hollow: HollowNodes,
    /// The living servers.
    cluster: Cluster,
    workers: Vec<Node>,
    /// What should run on hollow nodes.
    wanted: Wanted,
    /// The share of a core of each idle server.
    idle_shares: Option<Vec<f64>>,
    rows: Vec<Vec<String>>,
}

/// The counters at the start of a measurement.
struct Start {
    at: Instant,
    reading: Reading,
    stream_bytes: u64,
    reconnects: u64,
    last_placement: u64,
}

impl Options {
    /// From `NODES NODES_WITH_INGRESS APPS INSTANCES [SCENARIO]...`.
    pub fn parse(arguments: &[String]) -> Option<Self> {
        let [nodes, with_ingress, apps, instances, only @ ..] = arguments else { return None };
        let seconds = std::env::var("SHOAL_SCENARIO_SECONDS").map_or(Some(SCENARIO_SECONDS), |text| text.parse().ok())?;
        let (nodes, apps, instances) = (nodes.parse().ok()?, apps.parse().ok()?, instances.parse().ok()?);
        let with_ingress = with_ingress.parse::<usize>().ok()?.min(nodes);
        let is_valid = nodes >= 8 && apps >= 10 && instances >= apps && only.iter().all(|name| SCENARIOS.contains(&name.as_str()));
        is_valid.then(|| Self { nodes, with_ingress, apps, instances, only: only.to_vec(), limit: Duration::from_secs(seconds) })
    }

    fn selects(&self, scenario: &str) -> bool {
        self.only.is_empty() || SCENARIOS[..2].contains(&scenario) || self.only.iter().any(|name| name == scenario)
    }

    fn witnesses(&self) -> usize {
        (self.nodes / 100).clamp(SERVERS, 10)
    }
}

pub async fn measure(options: Options) -> Table {
    let how = format!(
        "three servers without workers (`--profile wan`), three workers that get 50 GETs a second, and {} hollow nodes ({} with ingress) with {} apps and {} \
         instances; {} of them keep whole tables, which are compared with new streams after each scenario. Server figures are those of the \
         busiest control plane; own CPU is that of the hollow nodes and the clients",
        options.nodes,
        options.with_ingress,
        options.apps,
        options.instances,
        options.witnesses()
    );
    let mut run = Run::start(options).await;
    eprintln!("| {} |", HEAD.join(" | "));
    let mut checks = Vec::new();
    let mut requests = 0;
    for scenario in SCENARIOS {
        if !run.options.selects(scenario) {
            continue;
        }
        let loads = run.start_loads();
        run.scenario(scenario).await;
        let mut faults: Vec<String> = run.compare_tables().await.err().into_iter().collect();
        let (sent, failed) = finish_loads(loads).await;
        requests += sent;
        faults.extend((failed > 0).then(|| format!("{failed} of {sent} GETs failed")));
        if !faults.is_empty() {
            checks.push(format!("{scenario}: {}", faults.join(", ")));
            eprintln!("MISSED in {scenario}: {}", faults.join(", "));
        }
    }
    let result =
        if checks.is_empty() { format!("0 of {requests} GETs failed; tables equal") } else { format!("MISSED: {}", checks.join("; ")) };
    run.note("all scenarios", result, "no GET fails; tables equal");
    let changed = run.hollow.counters().changed_during_comparison.load(Relaxed);
    run.note("entries that changed while they were compared", changed.to_string(), "");
    run.note("benchmark's memory", format!("{:.0} MiB at most", processes::own_peak_mib()), "");
    Table { title: "A large cluster of hollow nodes", how, head: HEAD, rows: run.rows }
}

impl Run {
    async fn start(options: Options) -> Self {
        let cluster = Cluster::start_with(SERVERS, &["--no-worker"]).await;
        for server in &cluster.nodes {
            let pid = server.child("control-plane").expect("the control plane runs").as_raw_nonzero();
            eprintln!("server {}: control plane {pid}, API {}, data {}", server.ready()["node"], server.api, server.data().display());
        }
        let (token, label) = (cluster.token("worker"), format!("{POOL_LABEL}={REAL_POOL}"));
        let mut workers = Vec::new();
        for number in 0..WORKERS {
            let (name, token) = (format!("real-{number}"), token.to_str().expect("a temporary path is text"));
            let flags = ["--name", &name, "--join", &cluster.peer, "--token-file", token, "--label", &label];
            workers.push(Node::start_worker_in(tempfile::tempdir().expect("a temporary directory"), &flags).await);
        }
        apps::apply(&cluster.nodes[0], &real_apps(1), &[]).await.expect("the apps of the real workers run");
        for (gateway, host) in targets(&workers) {
            let answers = async || raw::get(gateway, &host, "/").await.is_ok_and(|answer| answer.status == 200);
            eventually("an answer of every gateway", || async { answers().await.then_some(()) }).await;
        }
        processes::take_precedence();
        let hollow = HollowNodes::new(&cluster, options.witnesses()).with_ingress(options.with_ingress);
        Self { options, hollow, cluster, workers, wanted: Wanted::default(), idle_shares: None, rows: Vec::new() }
    }

    fn start_loads(&self) -> Vec<Load> {
        targets(&self.workers).map(|(gateway, host)| Load::paced(gateway, &host, 1, LOAD_PAUSE)).collect()
    }

    async fn compare_tables(&self) -> Result<(), String> {
        let compared = timeout(COMPARE_MAX, self.hollow.compare_tables()).await.map_err(|_| "no new stream in time")?;
        compared.map_err(|error| format!("{error:#}"))
    }

    fn begin(&self) -> Start {
        let counters = self.hollow.counters();
        Start {
            reading: Reading::of(&self.cluster.nodes),
            stream_bytes: counters.stream_bytes.load(Relaxed),
            reconnects: counters.reconnects.load(Relaxed),
            last_placement: counters.last_placement.load(Relaxed),
            at: Instant::now(),
        }
    }

    /// Waits until `missing` is 0, up to the limit from `start`. Otherwise returns what is still missing.
    async fn until(&self, start: &Start, missing: impl Fn() -> u64) -> Result<(), u64> {
        let mut printed = Instant::now();
        loop {
            let begin = Instant::now();
            match missing() {
                0 => return Ok(()),
                count if start.at.elapsed() > self.options.limit => return Err(count),
                count if printed.elapsed() > Duration::from_secs(10) => {
                    eprintln!("after {:.0?}: {count} to go, {} nodes follow a server", start.at.elapsed(), self.hollow.following(None));
                    printed = begin;
                }
                _ => {}
            }
            // Looking must not be what is measured.
            sleep((begin.elapsed() * 20).clamp(Duration::from_millis(20), Duration::from_millis(500))).await;
        }
    }

    /// Adds a row with the costs since `start`.
    fn row(&mut self, start: &Start, scenario: &str, result: String, goal: &str) {
        let wall = start.at.elapsed();
        let (now, counters) = (Reading::of(&self.cluster.nodes), self.hollow.counters());
        let restart = if now.has_restart_since(&start.reading) { "; a control plane restarted" } else { "" };
        self.push(vec![
            scenario.to_owned(),
            result + restart,
            goal.to_owned(),
            format!("{:.2}", wall.as_secs_f64()),
            format!("{:.2}", largest(now.server_seconds_since(&start.reading))),
            format!("{:.0}", now.largest_mib()),
            format!("{:.2}", now.own_seconds - start.reading.own_seconds),
            format!("{:.1}", (counters.stream_bytes.load(Relaxed) - start.stream_bytes) as f64 / 1e6),
            (counters.reconnects.load(Relaxed) - start.reconnects).to_string(),
        ]);
    }

    /// Adds a row without costs.
    fn note(&mut self, scenario: &str, result: String, goal: &str) {
        self.push(vec![scenario.to_owned(), result, goal.to_owned()]);
    }

    fn push(&mut self, mut row: Vec<String>) {
        row.resize(HEAD.len(), String::new());
        eprintln!("| {} |", row.join(" | "));
        self.rows.push(row);
    }
}

fn real_apps(revision: u32) -> [App; 3] {
    REAL_APPS.map(|(name, replicas)| App { pool: REAL_POOL, revision, ..App::hollow(name.to_owned(), replicas) })
}

/// Every gateway with every host of the real workers.
fn targets(workers: &[Node]) -> impl Iterator<Item = (&str, String)> {
    workers.iter().flat_map(|worker| REAL_APPS.map(|(name, _)| (worker.http.as_str(), format!("{name}.localhost"))))
}

/// Returns the numbers of all and of failed requests. A client that hangs counts as one failure.
async fn finish_loads(loads: Vec<Load>) -> (u64, u64) {
    let finishing: Vec<_> = loads.into_iter().map(|load| tokio::spawn(timeout(cluster_tests::DEADLINE, load.finish()))).collect();
    let (mut good, mut failed) = (0, 0);
    for finished in finishing {
        let counts = finished.await.expect("a client never panics").ok();
        good += counts.as_ref().map_or(0, |counts| counts.good.load(Relaxed));
        failed += counts.as_ref().map_or(1, |counts| counts.failed());
        if let Some(answer) = counts.as_ref().and_then(|counts| counts.first_bad.get()) {
            eprintln!("a GET was answered with {}: {}", answer.status, answer.body.trim());
        }
    }
    (good + failed, failed)
}

fn largest(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}
