//! Throughput by the number of cores. The nodes get the first cores of the machine, and the clients get the others.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use harness::{cluster::Cluster, http, statistics::median, wait::wait_for};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::Bench,
    wrk::{self, Exchange},
};
use crate::process;

const CONNECTIONS_PER_CORE: usize = 16;

/// One process of wrk keeps this many cores of a node busy.
const CORES_PER_CLIENT: usize = 4;

/// The node that receives each load, and its host.
const LOADS: [(usize, &str); 3] = [(0, "fresh.localhost"), (0, "reused.localhost"), (1, "reused.localhost")];

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let status = fs::read_to_string("/proc/self/status")?;
    let cores =
        status.lines().find_map(|line| parse_list(line.strip_prefix("Cpus_allowed_list:")?)).context("reading the allowed cores")?;
    let background = BackgroundLoad::start()?;
    let counts = std::iter::successors(Some(1), |count| Some(count * 2)).take_while(|count| *count <= cores.len());
    let rates = counts.map(|count| Ok((count, rates(bench, &cores, count, rounds, seconds)?))).collect::<Result<Vec<_>>>();
    run_on(&cores)?;
    let (rates, others) = (rates?, background.finish()?);
    let how = format!(
        "requests per second of `hello`, and their multiple of one core. Three servers share the cores, and the first runs `hello`. \
         A hop enters at the second server, and reaches reused sandboxes. Medians of {rounds} rounds; {others}"
    );
    let mut section = Section::new("Throughput by cores", &how, &["cores", "fresh sandboxes", "reused sandboxes", "a hop"]);
    for (count, row) in &rates {
        let shared = if *count == cores.len() { ", shared with the clients" } else { "" };
        let cells = row.iter().zip(&rates[0].1).map(|(rate, first)| format!("{rate:.0} ({:.2} ×)", rate / first));
        section.row([format!("{count}{shared}")].into_iter().chain(cells).collect());
    }
    Ok(section)
}

/// The requests per second of each of [`LOADS`], with nodes on `count` of `cores`.
fn rates(bench: &Bench, cores: &[usize], count: usize, rounds: usize, seconds: u64) -> Result<Vec<f64>> {
    let (of_nodes, of_clients) = cores.split_at(count);
    run_on(of_nodes)?;
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    run_on(if of_clients.is_empty() { cores } else { of_clients })?;
    let path = directory.path().join("app.yaml");
    fs::write(&path, manifest(&bench.guests.join("hello.wasm"), &cluster.nodes[0].name, count))?;
    cluster.apply(&path)?;
    let clients = count.div_ceil(CORES_PER_CLIENT);
    let rate = |(node, host): (usize, &str)| {
        let address = cluster.nodes[node].address("http");
        wait_for(host, || http::status(address, host).ok().filter(|status| *status == 200))?;
        let exchange = Exchange { host, method: "GET", path: "/", paths: 1, body: "", answer: "Hello from Shoal! You asked for /\n" };
        let round = |_| wrk::load_each(&vec![address; clients], &exchange, u32::try_from(CONNECTIONS_PER_CORE * count / clients)?, seconds);
        // The first round warms up.
        Ok(median((0..=rounds).map(round).collect::<Result<Vec<_>>>()?.into_iter().skip(1)) / seconds as f64)
    };
    let rates = LOADS.into_iter().map(rate).collect();
    cluster.stop()?;
    rates
}

/// One instance for each four cores, so that the default limits of an instance admit all connections.
fn manifest(hello: &Path, node: &str, cores: usize) -> String {
    let (source, replicas) = (hello.display(), cores.div_ceil(4));
    let common = format!("source: \"{source}\", scale: {{replicas: {replicas}}}, placement: {{nodeSelector: {{node: {node}}}}}");
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: cores}}\nspec:\n  components:\n    \
         fresh: {{{common}, routes: [{{host: fresh.localhost}}]}}\n    \
         reused: {{{common}, reuse: {{mode: serial}}, routes: [{{host: reused.localhost}}]}}\n"
    )
}

/// The processes that this thread starts from now on run on `cores`.
fn run_on(cores: &[usize]) -> Result<()> {
    let list = cores.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
    process::output(Command::new("taskset").args(["--pid", "--cpu-list", &list, &std::process::id().to_string()])).map(drop)
}

/// Reads a list such as `0-3,8`.
fn parse_list(text: &str) -> Option<Vec<usize>> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    Some(text.trim().split(',').map(range).collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn reads_ranges_and_single_cores() {
        assert_eq!(super::parse_list("\t0-2,8"), Some(vec![0, 1, 2, 8]));
    }
}
