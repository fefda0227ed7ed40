//! What a bad release costs under traffic, and how soon the old revision has it all back.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::{cluster::SERVERS, http::Connection, wait::wait_for};

use super::{background_load::BackgroundLoad, nodes::cluster::Cluster, report::Section, server::Bench};
use crate::process;

const REQUESTS_PER_SECOND: u32 = 1_000;
const CONNECTIONS: u32 = 100;

/// Longer than the timeout of a route.
const PATIENCE: Duration = Duration::from_secs(40);

/// Traffic before the release and after the rollback.
const MARGIN: Duration = Duration::from_secs(2);

/// Whether the app has traffic when it is released, and so gets a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    Before,
    AfterSwitch,
}

#[derive(Debug, Default)]
struct Outcomes {
    requests: u32,
    failed_gets: u32,
    failed_posts: u32,
    slowest_get: Duration,
}

pub fn measure(bench: &Bench) -> Result<Section> {
    let cluster = Cluster::start(bench, 0)?;
    let background = BackgroundLoad::start()?;
    let mut rows = Vec::new();
    for (start, traffic) in [(Start::Before, "throughout"), (Start::AfterSwitch, "from the switch on")] {
        for fault in ["always", "one-in-five", "hang"] {
            let (outcomes, took) = release(bench, &cluster, &format!("app-{}", rows.len()), fault, start)?;
            let Outcomes { requests, failed_gets, failed_posts, slowest_get } = outcomes;
            let figures = [requests, failed_gets, failed_posts, slowest_get.as_millis() as u32, took.as_millis() as u32];
            rows.push([fault.to_owned(), traffic.to_owned()].into_iter().chain(figures.map(|figure| figure.to_string())).collect());
        }
    }
    let how = format!(
        "{SERVERS} nodes on loopback with one instance each; {REQUESTS_PER_SECOND} requests a second over {CONNECTIONS} connections to all \
         gateways, half of them POSTs; the time is from the start of `shoal apply`, or from the first request after the switch, until \
         every node has reported that it routes to the old revision; {}",
        background.finish()?
    );
    let columns = ["the release fails", "traffic", "requests", "failed GETs", "failed POSTs", "slowest GET, ms", "rolled back, ms"];
    let mut section = Section::new("What a bad release costs", &how, &columns);
    rows.into_iter().for_each(|row| section.row(row));
    Ok(section)
}

fn release(bench: &Bench, cluster: &Cluster<'_>, app: &str, fault: &str, start: Start) -> Result<(Outcomes, Duration)> {
    let apply = |fault: &str, flags: &[&str]| {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
        fs::write(&file, manifest(bench, app, fault))?;
        process::output(cluster.command().arg("apply").args(flags).arg("-f").arg(file.path()))
    };
    apply("none", &[])?;
    if start == Start::AfterSwitch {
        apply(fault, &[])?;
    }
    let gateways: Vec<&str> = cluster.living().map(|machine| machine.address("http")).collect();
    let (stop, mut begin) = (AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        let (stop, gateways) = (&stop, &gateways);
        let clients: Vec<_> = (0..CONNECTIONS).map(|number| scope.spawn(move || send(gateways, app, number, begin, stop))).collect();
        let took = (|| {
            if start == Start::Before {
                sleep(MARGIN);
                begin = Instant::now();
                apply(fault, &["--detach"])?;
            }
            let is_back =
                |status: &serde_json::Value| status["wanted"] == 2 && status["rollout"]["phase"] == "failed" && status["routed"] == true;
            wait_for("the rollback", || cluster.status(app).filter(is_back).map(|_| begin.elapsed()))
        })();
        sleep(MARGIN);
        stop.store(true, Relaxed);
        let mut sum = Outcomes::default();
        for client in clients {
            let one = client.join().ok().context("a client panicked")??;
            sum.requests += one.requests;
            sum.failed_gets += one.failed_gets;
            sum.failed_posts += one.failed_posts;
            sum.slowest_get = sum.slowest_get.max(one.slowest_get);
        }
        Ok((sum, took?))
    })
}

/// Sends the share of one connection. It skips the times that pass while it waits for an answer.
fn send(gateways: &[&str], app: &str, number: u32, begin: Instant, stop: &AtomicBool) -> Result<Outcomes> {
    let mut connection = Connection::open_with_timeout(gateways[number as usize % gateways.len()], PATIENCE)?;
    let (host, gap) = (format!("{app}.localhost"), Duration::from_secs(1) / REQUESTS_PER_SECOND);
    let (mut outcomes, mut due) = (Outcomes::default(), begin + gap * number);
    while !stop.load(Relaxed) {
        sleep(due.saturating_duration_since(Instant::now()));
        let sent = Instant::now();
        if (number + outcomes.requests).is_multiple_of(2) {
            outcomes.failed_gets += u32::from(connection.get(&host, "/")?.status != 200);
            outcomes.slowest_get = outcomes.slowest_get.max(sent.elapsed());
        } else {
            outcomes.failed_posts += u32::from(connection.post(&host, "/", &[], "")?.status != 200);
        }
        outcomes.requests += 1;
        due = (due + gap * CONNECTIONS).max(Instant::now());
    }
    Ok(outcomes)
}

fn manifest(bench: &Bench, app: &str, fault: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {app}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         env: {{FAULT: {fault}}}\n      scale: {{perNode: true}}\n      routes: [{{host: {app}.localhost}}]\n",
        bench.guests.join("versioned.wasm").display()
    )
}
