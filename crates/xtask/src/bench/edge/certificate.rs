//! Time from `shoal apply` of a route with `tls: auto` until every node has a certificate that curl verifies.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::part::{Figure, Run, apply, gateways};
use crate::{
    bench::{
        nodes::cluster::{Cluster, poll},
        report::percentile,
    },
    pebble::{self, Pebble},
};

const LOOPBACK: &str = "127.0.0.1";

/// Less than the wait after a failed order.
const PATIENCE: Duration = Duration::from_secs(45);

/// The first round also opens the account.
pub fn measure(run: &Run<'_>) -> Result<Vec<Figure>> {
    let what = "from `apply` to a verified handshake on each of three nodes";
    if !pebble::is_installed() {
        return Ok(vec![Figure::without_goal(what, format!("skipped, {}", pebble::NEEDS))]);
    }
    let directory = tempfile::tempdir()?;
    let authority = pebble::prepare(directory.path(), LOOPBACK)?.display().to_string();
    let cluster = Cluster::start_with(run.bench, 0, &[("SSL_CERT_FILE", &authority), ("SHOAL_HTTPS", "127.0.0.1:0")])?;
    let follower = (cluster.leader()? + 1) % cluster.machines.len();
    let pebble = Pebble::start(directory.path(), LOOPBACK, &gateways(&cluster)[follower])?;
    apply(cluster.command(), &pebble.cluster_manifest())?;
    // Compiles the component.
    apply(cluster.command(), &run.app("warm", "lean", "scale: {perNode: true}, routes: [{host: warm.localhost}]"))?;
    let mut seconds = Vec::new();
    for round in 0..run.rounds {
        let (name, start) = (format!("secure-{round}"), Instant::now());
        let host = format!("{name}.test");
        apply(cluster.command(), &run.app(&name, "lean", &format!("routes: [{{host: {host}, tls: auto}}]")))?;
        for machine in cluster.living() {
            let get = || pebble.get(machine.address("https").trim_start_matches("https://"), &host);
            poll(PATIENCE, || get().ok()).map_or_else(get, Ok).with_context(|| format!("{} has no certificate", machine.name))?;
        }
        seconds.push(start.elapsed().as_secs_f64());
    }
    let [median, slowest] = [50, 100].map(|rank| percentile(&mut seconds, rank));
    Ok(vec![Figure::new(what, format!("{median:.1} s, at most {slowest:.1} s"), "≤ 10 s", slowest <= 10.0)])
}
