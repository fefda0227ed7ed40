//! The scenarios of a large cluster, each with its goal. One that does not end in time reports how far it got.

use std::{process::Stdio, sync::atomic::Ordering::Relaxed, time::Duration};

use cluster_tests::{
    hollow::apps::{self, App},
    node::Node,
    raw, session,
};
use harness::statistics::percentile;
use tokio::time::{sleep, timeout, timeout_at};

use super::{REAL_APPS, Run, Start, largest, processes::Reading, real_apps};
use crate::millis;

/// Apps per `shoal apply`: a manifest has at most one mebibyte.
const BATCH_APPS: usize = 500;

const SINGLE_APPLIES: usize = 5;
const SINGLE_APPLY_PAUSE: Duration = Duration::from_secs(2);

/// Lets the status of the last change reach the log before anything is measured.
const CALM_TIME: Duration = Duration::from_secs(3);

const IDLE_TIME: Duration = Duration::from_secs(20);

/// One app in so many is rolled out.
const ROLLOUT_EVERY: usize = 100;

const COMMAND_MAX: Duration = Duration::from_secs(30);

/// After the loss of a leader: longer than servers wait for a silent node.
const NEEDLESS_PLACEMENTS_WAIT: Duration = Duration::from_secs(15);

/// What the dashboard reads before it draws. The first is also `get apps` on a terminal; through a pipe, as here, that lists all.
const FIRST_PAGES: [&str; 3] = ["/v1/apps?summary=true", "/v1/nodes", "/v1/traffic"];

const COMMANDS: [&[&str]; 10] = [
    &["get", "apps"],
    &["get", "apps", "-l", "team=none"],
    &["get", "routes"],
    &["get", "revisions"],
    &["get", "nodes"],
    &["get", "instances"],
    &["top", "nodes"],
    &["top", "apps"],
    &["why", "http://real-one.localhost/"],
    &["logs", "real-one"],
];

impl Run {
    pub(super) async fn scenario(&mut self, name: &str) {
        match name {
            "join" => self.join().await,
            "deploy" => self.deploy().await,
            "idle" => drop(self.idle().await),
            "apply" => self.single_applies().await,
            "rollout" => self.rollout().await,
            "commands" => self.commands().await,
            "node" => self.lose("one node lost", 1, "5 s; placements 1.1 × lost").await,
            "quarter" => self.lose("a quarter lost", self.options.nodes / 4, "30 s; placements 1.1 × lost").await,
            "leader" => self.kill_leader().await,
            _ => unreachable!("the names of scenarios are checked"),
        }
    }

    async fn join(&mut self) {
        let (start, nodes) = (self.begin(), self.options.nodes);
        // The row says how many have joined.
        let _ = timeout(self.options.limit, self.hollow.join(nodes)).await;
        let result = match self.until(&start, || (nodes - self.hollow.following(None)) as u64).await {
            Ok(()) => format!("{nodes} nodes follow a server"),
            Err(missing) => format!("MISSED: {} of {nodes} joined, {missing} follow no server", self.hollow.living()),
        };
        self.row(&start, "join", result, "");
    }

    /// The apps of the mass deploy, which share the instances evenly.
    fn bulk_apps(&self) -> Vec<App> {
        let (count, instances) = (self.options.apps - REAL_APPS.len() - SINGLE_APPLIES, self.options.instances);
        let replicas = |number| (instances / count + usize::from(number < instances % count)) as u32;
        (0..count).map(|number| App::hollow(format!("bulk-{number}"), replicas(number))).collect()
    }

    /// Applies `apps` without waiting for them, and repeats a batch that fails. They get no requests that a gate could judge.
    async fn apply(&mut self, start: &Start, apps: &[App]) -> Result<(), String> {
        for (number, batch) in apps.chunks(BATCH_APPS).enumerate() {
            let attempts = async {
                while let Err(error) = apps::apply(&self.cluster.nodes[0], batch, &["--detach", "--no-gate"]).await {
                    eprintln!("`apply` failed and is repeated: {error}");
                    sleep(Duration::from_secs(1)).await;
                }
            };
            let late = |_| format!("MISSED: {} of {} apps applied", number * BATCH_APPS, apps.len());
            timeout_at((start.at + self.options.limit).into(), attempts).await.map_err(late)?;
            self.wanted.add(batch);
            if apps.len() > BATCH_APPS {
                let late = self.hollow.counters().late_heartbeats.load(Relaxed);
                let (applied, placements) = (number * BATCH_APPS + batch.len(), self.placements_since(start));
                eprintln!("after {:.0?}: {applied} apps applied, {placements} placements, {late} late heartbeats", start.at.elapsed());
            }
        }
        Ok(())
    }

    /// Waits until the witnesses know every wanted instance as ready.
    async fn until_ready(&self, start: &Start) -> Result<(), String> {
        let missed = |missing| format!("MISSED: {missing} of {} instances not ready", self.wanted.instances());
        self.until(start, || self.hollow.missing(&self.wanted)).await.map_err(missed)
    }

    async fn deploy_and_wait(&mut self, start: &Start, apps: &[App]) -> Result<(), String> {
        let applied = self.apply(start, apps).await;
        match (applied, self.until_ready(start).await) {
            (Err(applied), Err(ready)) => Err(format!("{applied}; {ready}")),
            (applied, ready) => applied.and(ready),
        }
    }

    fn placements_since(&self, start: &Start) -> u64 {
        self.hollow.counters().last_placement.load(Relaxed) - start.last_placement
    }

    async fn deploy(&mut self) {
        let start = self.begin();
        let ended = self.deploy_and_wait(&start, &self.bulk_apps()).await;
        let result = ended.err().unwrap_or_else(|| format!("{} instances ready", self.wanted.instances()));
        self.row(&start, "mass deploy", format!("{result}; last placement {}", self.placements_since(&start)), "120 s");
    }

    /// Waits until the log stands still: after a mass deploy it records the status of instances that are ready long since.
    async fn until_calm(&self) {
        let index = async || {
            let list =
                self.read("/v1/namespaces").await.inspect_err(|error| eprintln!("cannot read the index of the log: {error}")).ok()?;
            serde_json::from_str::<serde_json::Value>(&list).ok()?["resourceVersion"].as_u64()
        };
        let calm = async {
            loop {
                let before = index().await;
                sleep(CALM_TIME).await;
                if before.is_some() && index().await == before {
                    return;
                }
            }
        };
        // The row then shows what a busy server takes.
        let _ = timeout(self.options.limit, calm).await;
    }

    /// The body of a `GET` from the API.
    async fn read(&self, path: &str) -> Result<String, String> {
        match timeout(COMMAND_MAX, raw::get(&self.cluster.nodes[0].api, "localhost", path)).await {
            Ok(Ok(answer)) if answer.status == 200 => Ok(answer.body),
            Ok(Ok(answer)) => Err(format!("status {}: {}", answer.status, answer.body.trim())),
            Ok(Err(error)) => Err(format!("{error:#}")),
            Err(_) => Err("no answer".to_owned()),
        }
    }

    /// Returns the share of a core of each server.
    async fn idle(&mut self) -> Vec<f64> {
        self.until_calm().await;
        let start = self.begin();
        sleep(IDLE_TIME).await;
        let seconds = Reading::of(&self.cluster.nodes).server_seconds_since(&start.reading);
        let shares: Vec<f64> = seconds.iter().map(|seconds| seconds / start.at.elapsed().as_secs_f64()).collect();
        let percents: Vec<String> = shares.iter().map(|share| format!("{:.1}", share * 100.0)).collect();
        let result = format!("{} % of a core; {} placements", percents.join(", "), self.placements_since(&start));
        self.row(&start, "idle", result, "25 %; 700 MiB");
        self.idle_shares.insert(shares).clone()
    }

    async fn single_applies(&mut self) {
        let idle_shares = match self.idle_shares.clone() {
            Some(shares) => shares,
            None => self.idle().await,
        };
        let replicas = (self.options.instances / self.options.apps) as u32;
        self.hollow.start_timing();
        let start = self.begin();
        let mut ended = Ok(());
        for number in 0..SINGLE_APPLIES {
            ended = ended.and(self.apply(&start, &[App::hollow(format!("single-{number}"), replicas)]).await);
            sleep(SINGLE_APPLY_PAUSE).await;
        }
        let ended = ended.and(self.until_ready(&start).await);
        let (seconds, wall) = (Reading::of(&self.cluster.nodes).server_seconds_since(&start.reading), start.at.elapsed().as_secs_f64());
        let above_idle = largest(seconds.iter().zip(idle_shares).map(|(seconds, share)| seconds - share * wall));
        let result = ended.err().unwrap_or_else(|| format!("{:.0} ms each, above idle", above_idle * 1e3 / SINGLE_APPLIES as f64));
        self.row(&start, &format!("{SINGLE_APPLIES} single applies"), result, "100 ms per server");
        self.note_propagation("ready to last gateway");
    }

    fn note_propagation(&mut self, scenario: &str) {
        let mut spans: Vec<f64> = self.hollow.finish_timing().into_iter().map(millis).collect();
        let result = format!("p50 {:.0} ms, p99 {:.0} ms of {}", percentile(&mut spans, 50), percentile(&mut spans, 99), spans.len());
        self.note(scenario, result, "p99 500 ms");
    }

    /// The real workers come first: hollow nodes learn of their placements only by the ids of later ones.
    async fn rollout(&mut self) {
        let real = self.begin();
        let result = match timeout(self.options.limit, apps::apply(&self.cluster.nodes[0], &real_apps(2), &[])).await {
            Ok(Ok(())) => "`apply` succeeded".to_owned(),
            Ok(Err(error)) => format!("MISSED: {error}"),
            Err(_) => "MISSED: `apply` did not end".to_owned(),
        };
        self.row(&real, "rollout on the real workers", result, "");

        let apps: Vec<App> = self.bulk_apps().into_iter().step_by(ROLLOUT_EVERY).map(|app| App { revision: 2, ..app }).collect();
        self.hollow.start_timing();
        let start = self.begin();
        let ended = self.deploy_and_wait(&start, &apps).await;
        let result = ended.err().unwrap_or_else(|| "new revision ready".to_owned());
        self.row(&start, &format!("rollout of {} apps", apps.len()), result, "");
        self.note_propagation("the same, ready to last gateway");

        // Old instances would count as lost in later scenarios.
        let result = match self.until(&start, || self.hollow.held().saturating_sub(self.wanted.instances())).await {
            Ok(()) => "old instances gone".to_owned(),
            Err(left) => format!("MISSED: {left} old instances left"),
        };
        self.row(&start, "the same, to its end", result, "");
    }

    async fn commands(&mut self) {
        for path in FIRST_PAGES {
            let start = self.begin();
            let result = self.read(path).await.map_or_else(|error| format!("MISSED: {error}"), |body| format!("{} kB", body.len() / 1_000));
            self.row(&start, &format!("`GET {path}`"), result, "1 s");
        }
        for arguments in COMMANDS {
            let start = self.begin();
            let result = match timeout(COMMAND_MAX, run_on_terminal(&self.cluster.nodes[0], arguments)).await {
                Ok(Ok(lines)) => format!("{lines} lines"),
                Ok(Err(error)) => format!("MISSED: {error}"),
                Err(_) => "MISSED: no end".to_owned(),
            };
            let goal = if arguments[0] == "top" { "1 s, and 1 s between its readings" } else { "1 s" };
            self.row(&start, &format!("`{}`", arguments.join(" ")), result, goal);
        }
    }

    async fn lose(&mut self, scenario: &str, nodes: usize, goal: &str) {
        sleep(CALM_TIME).await;
        let start = self.begin();
        let lost = self.hollow.kill(nodes);
        let state = self.until_ready(&start).await.err().unwrap_or_else(|| "replaced".to_owned());
        let placements = self.placements_since(&start);
        let ratio = placements as f64 / lost.max(1) as f64;
        self.row(&start, scenario, format!("{state}; {placements} placements for {lost} lost, {ratio:.2} ×"), goal);
    }

    async fn kill_leader(&mut self) {
        sleep(CALM_TIME).await;
        let view = session::members(&self.cluster.nodes[0].api, COMMAND_MAX).await.unwrap_or_default();
        let Some(leader) = self.cluster.nodes.iter().position(|server| server.ready()["node"] == view["leader"]) else {
            return self.note("leader killed", "MISSED: no leader is known".to_owned(), "");
        };
        let leader = self.cluster.nodes.remove(leader);
        let peer = leader.ready()["peer"].as_str().unwrap_or_default().to_owned();
        let away = || (self.hollow.living() - self.hollow.following(Some(&peer))) as u64;
        let (start, followers) = (self.begin(), away());
        drop(leader.cut_power());
        let result = match self.until(&start, away).await {
            Ok(()) => format!("its {followers} nodes resumed"),
            Err(missing) => format!("MISSED: {missing} nodes follow no server"),
        };
        self.row(&start, "leader killed", result, "10 s");
        sleep(NEEDLESS_PLACEMENTS_WAIT).await;
        let (placements, missing) = (self.placements_since(&start), self.hollow.missing(&self.wanted));
        let mismatches = self.hollow.counters().checksum_mismatches.load(Relaxed);
        let result = format!("{placements} placements; {missing} instances not ready; {mismatches} wrong checksums at witnesses so far");
        self.row(&start, &format!("the same and {} s more", NEEDLESS_PLACEMENTS_WAIT.as_secs()), result, "no placement");
    }
}

/// Runs a command on a pseudo-terminal, where tables are as long as a person gets them. Returns the number of its lines.
async fn run_on_terminal(server: &Node, arguments: &[&str]) -> Result<usize, String> {
    let shoal = server.command(&[]);
    let mut script = tokio::process::Command::new("script");
    script.args(["-qec", &format!("stty cols 200 rows 50; exec \"$SHOAL\" {}", arguments.join(" ")), "/dev/null"]);
    script.env("SHOAL", shoal.get_program()).envs(shoal.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = script.stdin(Stdio::null()).kill_on_drop(true).output().await.map_err(|error| format!("cannot run `script`: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if output.status.success() { Ok(text.lines().count()) } else { Err(text.lines().last().unwrap_or_default().replace('|', "")) }
}
