//! Time from the first response of a new instance until all gateways use it. Must never send other requests meanwhile.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    report::percentile,
    server::{Bench, scaled_app, wait_for},
};
use crate::{clients::Connection, cluster::Cluster, process};

const HOST: &str = "lean.localhost";

/// Retry interval for a gateway without an instance.
const RETRY_INTERVAL: Duration = Duration::from_micros(500);

/// Timeout for an instance.
const START_TIMEOUT: Duration = Duration::from_secs(30);

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    cluster.apply(&scaled_app(&bench.guests, directory.path(), "lean", "{replicas: 1}")?)?;
    let node = &cluster.nodes[0];
    let background = BackgroundLoad::start()?;
    let mut millis = Vec::new();
    // The first round is a warm-up.
    for round in 0..=rounds {
        process::output(&mut node.shoal(&["scale", "lean/web=0"]))?;
        // The gateways would hold earlier requests until an instance is ready.
        let is_stopped = || cluster.ready_instances("lean").is_ok_and(|nodes| nodes.values().all(|instances| *instances == 0));
        wait_for("the instance to be gone", || is_stopped().then_some(()))?;
        let gateways: Vec<String> = cluster.nodes.iter().map(|node| node.http.clone()).collect();
        let clients: Vec<_> = gateways.into_iter().map(|gateway| thread::spawn(move || until_answered(&gateway))).collect();
        process::output(&mut node.shoal(&["scale", "lean/web=1"]))?;
        let answered: Result<Vec<Instant>> = clients.into_iter().map(|client| client.join().expect("a client never panics")).collect();
        let answered = answered?;
        let (first, last) = (answered.iter().min().context("a gateway")?, answered.iter().max().context("a gateway")?);
        if round > 0 {
            millis.push(last.duration_since(*first).as_secs_f64() * 1e3);
        }
    }
    let mut section = Section::new(
        "From the first answer of an instance to answers through all gateways",
        &format!(
            "three nodes and one instance of `lean`, which is stopped and started again while each gateway gets continuous requests; {}",
            background.finish()?
        ),
        &["rounds", "p50 ms", "p99 ms", "max ms"],
    );
    let cells = [50, 99, 100].map(|percent| format!("{:.1}", percentile(&mut millis, percent)));
    section.row([vec![rounds.to_string()], cells.to_vec()].concat());
    cluster.stop()?;
    Ok(section)
}

fn is_answered(gateway: &str) -> Result<bool> {
    Ok(Connection::open(gateway)?.get(HOST, "/")?.status == 200)
}

/// The time of the first response 200 of `gateway`.
fn until_answered(gateway: &str) -> Result<Instant> {
    let begin = Instant::now();
    while begin.elapsed() < START_TIMEOUT {
        if is_answered(gateway)? {
            return Ok(Instant::now());
        }
        thread::sleep(RETRY_INTERVAL);
    }
    ensure!(false, "{gateway} did not answer within {START_TIMEOUT:?}");
    Ok(begin)
}
