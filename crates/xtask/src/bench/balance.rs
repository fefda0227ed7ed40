//! The share of requests that leave their entry node, when every node has an instance.

use anyhow::{Result, ensure};
use harness::{cluster::Cluster, http, statistics::median, wait::wait_for};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::{Bench, host, scaled_app},
    wrk::Run,
};

/// Three times the load from which a gateway considers other nodes.
const CLIENTS_PER_CORE: u32 = 12;

/// Below the default `maxInFlight`, so that no instance is full.
const CLIENTS_MAX: u32 = 96;

/// The name of each load, its number of entry nodes, and its goal.
const LOADS: [(&str, usize, &str); 2] = [("equal on all nodes", 3, "at most 10"), ("a single entry node", 1, "at least 50")];

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let clients = (u32::try_from(std::thread::available_parallelism()?.get())? * CLIENTS_PER_CORE).min(CLIENTS_MAX);
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    cluster.apply(&scaled_app(&bench.guests, directory.path(), "slow", "{perNode: true}")?)?;
    wait_for("an instance on every node", || cluster.ready_instances("slow").ok().filter(|nodes| nodes.len() == cluster.nodes.len()))?;
    let background = BackgroundLoad::start()?;
    let mut rows = Vec::new();
    for (name, entries, goal) in LOADS {
        // The gateways still know the previous load.
        round(&cluster, entries, clients, 2)?;
        let rounds: Vec<Round> = (0..rounds).map(|_| round(&cluster, entries, clients, seconds)).collect::<Result<_>>()?;
        let percent = median(rounds.iter().map(|round| 100.0 * round.forwarded / round.requests));
        let rate = median(rounds.iter().map(|round| round.requests)) / seconds as f64;
        rows.push(vec![name.to_owned(), format!("{percent:.1}"), goal.to_owned(), format!("{rate:.0}")]);
    }
    let how = format!(
        "three nodes with one instance of `slow` each, where a request waits 50 ms. {clients} connections of wrk to each entry node. \
         Medians of {rounds} rounds; {}",
        background.finish()?
    );
    let mut section = Section::new("Requests forwarded to another node", &how, &["load", "forwarded %", "goal", "requests/s"]);
    rows.into_iter().for_each(|row| section.row(row));
    cluster.stop()?;
    Ok(section)
}

struct Round {
    requests: f64,
    forwarded: f64,
}

fn round(cluster: &Cluster, entries: usize, clients: u32, seconds: u64) -> Result<Round> {
    let before = forwarded(cluster)?;
    let runs = cluster.nodes[..entries].iter().map(|node| Run::start(node.address("http"), &host("slow"), "/?ms=50", clients, seconds));
    let mut requests = 0.0;
    for run in runs.collect::<Result<Vec<_>>>()? {
        let report = run.finish()?;
        ensure!(report.bad + report.socket_errors == 0.0, "requests failed: {report:?}");
        requests += report.requests;
    }
    Ok(Round { requests, forwarded: forwarded(cluster)? - before })
}

fn forwarded(cluster: &Cluster) -> Result<f64> {
    let mut total = 0.0;
    for node in &cluster.nodes {
        let metrics = http::body(node.address("metrics"), "localhost", "/metrics")?;
        let series = metrics.lines().filter(|line| line.starts_with("shoal_gateway_requests_forwarded"));
        total += series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
    }
    Ok(total)
}
