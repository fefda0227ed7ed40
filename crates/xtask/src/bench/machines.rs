//! `shoal node autoscale` under load that rises and falls. Must never add, remove or scale anything itself.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    nodes::{
        cluster::{Cluster, SERVERS, SETUP_TIMEOUT, poll},
        traffic::{REQUESTS_PER_SECOND, Traffic},
    },
    report::Section,
    server::Bench,
};
use crate::{
    clients::Clients,
    local_workers::{LocalWorkers, script},
    process, signals,
};

/// Apps of two replicas, which move onto the new machines and off them again.
const SMALL_APPS: usize = 50;

/// The load rises in this many steps, and falls in as many.
const STEPS: usize = 3;

const FLAGS: &str = "--add-after 2s --remove-after 5s";

const STEP_TIMEOUT: Duration = Duration::from_secs(600);

pub fn measure(bench: &Bench, max: usize) -> Result<Section> {
    // The workers are no children of this program, so Ctrl-C must not end it before it has stopped them.
    signals::catch_stop();
    let directory = tempfile::tempdir()?;
    let mut cluster = Cluster::start(bench, 0)?;
    cluster.apply(&(0..SMALL_APPS).map(|number| (format!("app-{number}"), 2)).collect::<Vec<_>>(), 0)?;
    let memory = cluster.get("/v1/nodes").and_then(|nodes| nodes["items"][0]["memory"].as_u64()).context("a node has memory")?;
    fs::write(directory.path().join("app.yaml"), manifest(bench, (memory * 11 / 20) >> 20, max)?)?;
    process::output(cluster.command().args(["apply", "-f"]).arg(directory.path().join("app.yaml")))?;
    poll(SETUP_TIMEOUT, || cluster.is_complete().then_some(())).context("the apps did not become ready")?;

    let mut command = cluster.command();
    command.args(format!("node autoscale --min {SERVERS} --max {max} {FLAGS} --add").split(' ')).arg(script("add-local-worker"));
    let workers = LocalWorkers::start(&mut command, directory.path())?;
    let gateways: Vec<String> = cluster.living().map(|machine| machine.address("http").to_owned()).collect();
    let mut traffic = Traffic::start(cluster.apps.keys().map(|app| format!("{app}.localhost")).collect(), gateways.clone());
    let mut run = Run { cluster: &cluster, workers: &workers, most: 0, rows: Vec::new() };
    let (answered, failed) = run.rise_and_fall(&gateways, max)?;
    traffic.stop();

    let (small, log) = (traffic.outcomes(), workers.log());
    let count = |part: &str| log.lines().filter(|line| line.contains(part)).count();
    run.row("most machines at once", run.most);
    run.row("machines that joined / were removed", format!("{} / {}", count(" has joined"), count(" is removed")));
    run.row("failed commands / undone drains", format!("{} / {}", count(" warning: "), count(" after all: ")));
    run.row("requests", answered + failed + small.all as u64);
    run.row("failed requests", failed + small.failed() as u64);
    let how = format!(
        "{SERVERS} servers and local workers on loopback, `--max {max} {FLAGS}`; clients send requests of one second to an app whose instance \
         books 55 % of a node; beside them {REQUESTS_PER_SECOND} GETs a second to {SMALL_APPS} small apps; all through the gateways of the \
         servers, without retries"
    );
    let mut section = Section::new(&format!("From {SERVERS} to {max} machines and back"), &how, &["figure", "value"]);
    run.rows.into_iter().for_each(|row| section.row(row.into()));
    Ok(section)
}

struct Run<'a> {
    cluster: &'a Cluster<'a>,
    workers: &'a LocalWorkers,
    most: usize,
    rows: Vec<[String; 2]>,
}

impl Run<'_> {
    fn row(&mut self, figure: &str, value: impl ToString) {
        eprintln!("{figure}: {}", value.to_string());
        self.rows.push([figure.to_owned(), value.to_string()]);
    }

    /// Returns the answered and the failed requests.
    fn rise_and_fall(&mut self, gateways: &[String], max: usize) -> Result<(u64, u64)> {
        let urls: Vec<String> = gateways.iter().map(|address| format!("http://{address}")).collect();
        // An instance is planned for two requests, so these need `max` instances and a margin.
        let per_step = (2 * max).div_ceil(STEPS);
        let mut groups: Vec<Clients> = Vec::new();
        for step in 1..=STEPS {
            let mut clients = Clients::new("large.localhost", "/?ms=1000");
            clients.grow(per_step, &urls.iter().map(String::as_str).collect::<Vec<_>>());
            groups.push(clients);
            self.follow(step * per_step, |machines| machines >= max * step / STEPS)?;
        }
        let (mut answered, mut failed) = (0, 0);
        while let Some(mut clients) = groups.pop() {
            clients.stop();
            (answered, failed) = (answered + clients.counts().0, failed + clients.counts().1);
            self.follow(groups.len() * per_step, |machines| machines == SERVERS || !groups.is_empty())?;
        }
        Ok((answered, failed))
    }

    /// Waits until the machines are `enough`, and their number has stopped changing.
    fn follow(&mut self, clients: usize, enough: impl Fn(usize) -> bool) -> Result<()> {
        /// Longer than the windows of the app and of the loop together.
        const STEADY_AFTER: Duration = Duration::from_secs(25);
        let begin = Instant::now();
        let (mut last, mut changed) = (None, begin);
        let followed = poll(STEP_TIMEOUT, || {
            self.most = self.most.max(SERVERS + self.workers.names().len());
            let machines = self.cluster.get("/v1/nodes")?["items"].as_array()?.len();
            if last.replace(machines).is_some_and(|before| before != machines) {
                changed = Instant::now();
            }
            (signals::is_stop_caught() || enough(machines) && changed.elapsed() >= STEADY_AFTER).then_some(machines)
        });
        ensure!(!signals::is_stop_caught(), "interrupted");
        let machines = followed.with_context(|| format!("the machines did not follow {clients} clients:\n{}", self.workers.log()))?;
        self.row(&format!("{clients} clients"), format!("{machines} machines after {:.0} s", (changed - begin).as_secs_f64()));
        Ok(())
    }
}

fn manifest(bench: &Bench, mebibytes: u64, max: usize) -> Result<String> {
    let source = bench.guests.join("slow.wasm").canonicalize().context("finding the guest `slow`; `cargo xtask guests` builds it")?;
    Ok(format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: large}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         resources: {{instanceMemory: {mebibytes}Mi}}\n      scale: {{min: 1, max: {max}, target: {{concurrency: 2}}, stabilize: {{down: 5s}}}}\n      \
         routes: [{{host: large.localhost}}]\n",
        source.display()
    ))
}
