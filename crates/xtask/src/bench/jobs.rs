//! Jobs and schedules: tasks per second, the time to a task's first line, lateness, and a run through the loss of a worker and of the
//! leader. Must never trust the count of a run: the tasks' own writes show that none is missing.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    background_load::BackgroundLoad,
    client,
    report::{Section, median, percentile},
    server::{Bench, Server},
};
use crate::{
    cluster::{Cluster, Node},
    process, signals,
};

/// Each instance also costs about five entries at the start and the end of a run, which a run of a few seconds would show as a rate.
const EMPTY_TASKS: u32 = 300_000;
const EMPTY_PARALLELISM: u32 = 8;

const RECORDED_TASKS: u64 = 100_000;

/// Each task waits for its write, and the Store commits those of many at once.
const RECORDED_PARALLELISM: u32 = 48;

/// Scheduled times that are measured, a minute apart: the succeeded runs that a Job keeps.
const TIMES_MAX: usize = 3;

/// How long a run or a schedule may show no progress.
const STALL_MAX: Duration = Duration::from_secs(120);

/// What was measured, the result, and the goal.
type Row = [String; 3];

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let others = BackgroundLoad::start()?;
    let server = bench.start()?;
    let mut rows = Vec::from(empty_tasks(bench, &server, rounds)?);
    rows.push(first_output(bench, &server, rounds * 8)?);
    rows.extend(lateness(bench, &server, rounds.min(TIMES_MAX))?);
    drop(server);
    rows.push(through_losses(bench)?);
    let how = format!(
        "The guest is `task`. One node, except for the last row: there each task writes its index to a Store on three servers, a worker \
         process is killed after a quarter of the tasks and the leader's node after half; {}",
        others.finish()?
    );
    let mut section = Section::new("Jobs and schedules", &how, &["", "measured", "goal"]);
    rows.into_iter().for_each(|row| section.row(row.into()));
    Ok(section)
}

/// Applies the Job `name` with the guest `task` and further `fields` of its `spec`.
pub fn apply(bench: &Bench, server: &Server, name: &str, fields: &str) -> Result<()> {
    let manifest = write_manifest(bench, server.directory.path(), name, fields, "")?;
    process::output(bench.command(server).args(["apply", "-f"]).arg(manifest)).map(drop)
}

fn write_manifest(bench: &Bench, directory: &Path, name: &str, fields: &str, before: &str) -> Result<PathBuf> {
    let (path, source) = (directory.join(format!("{name}.yaml")), bench.guests.join("task.wasm"));
    let job =
        format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: {name}}}\nspec: {{source: '{}', {fields}}}\n", source.display());
    std::fs::write(&path, format!("{before}{job}"))?;
    Ok(path)
}

fn empty_tasks(bench: &Bench, server: &Server, rounds: usize) -> Result<[Row; 2]> {
    apply(bench, server, "empty", &format!("suspend: true, completions: {EMPTY_TASKS}, parallelism: {EMPTY_PARALLELISM}"))?;
    let log_index = || client::metric(&server.metrics, "shoal_log_index");
    let (mut tasks, mut entries) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let (before, begin) = (log_index()?, Instant::now());
        process::output(bench.command(server).args(["job", "run", "empty"]))?;
        let seconds = begin.elapsed().as_secs_f64();
        tasks.push(f64::from(EMPTY_TASKS) / seconds);
        entries.push((log_index()? - before) / seconds);
    }
    let what = format!("empty tasks a second, {EMPTY_PARALLELISM} at once, over a whole `job run` of {EMPTY_TASKS}");
    Ok([
        [what, format!("{:.0}", median(tasks.into_iter())), "≥ 5,000".into()],
        ["entries of the Raft log a second meanwhile".into(), format!("{:.1}", median(entries.into_iter())), "≤ 5".into()],
    ])
}

fn first_output(bench: &Bench, server: &Server, runs: usize) -> Result<Row> {
    apply(bench, server, "greet", "args: [print, greeting]")?;
    let mut millis = Vec::new();
    for _ in 0..runs {
        let begin = Instant::now();
        let mut command = bench.command(server).args(["job", "run", "greet"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let lines = BufReader::new(command.stdout.take().context("its output")?).lines().map_while(Result::ok);
        let seen: Vec<_> = lines.filter(|line| line.contains("greeting")).map(|_| begin.elapsed()).collect();
        ensure!(command.wait()?.success() && seen.len() == 1, "`job run` failed, or showed its task's line {} times", seen.len());
        millis.push(seen[0].as_secs_f64() * 1e3);
    }
    Ok([format!("from starting `shoal job run` to the task's first line, {runs} runs"), spread(&mut millis), "≤ 50 ms".into()])
}

/// Both run every minute, so the seconds in the time of a line are its lateness.
fn lateness(bench: &Bench, server: &Server, times: usize) -> Result<[Row; 2]> {
    bench.apply_with(server, "nightly", "nightly", "triggers: {cron: {schedule: '* * * * *', path: /tick}}", false)?;
    apply(bench, server, "minutely", "args: [print, /tick], schedule: {cron: '* * * * *'}")?;
    let late_millis = |words: &[&str]| ticks(bench.command(server).args(words));
    let (mut trigger, mut job) = (Vec::new(), Vec::new());
    let begin = Instant::now();
    while job.len() < times {
        ensure!(begin.elapsed() < STALL_MAX * u32::try_from(times)?, "the schedule ran {} of {times} times", job.len());
        // Looks in the middle of a minute, when it disturbs nothing.
        let second = std::time::UNIX_EPOCH.elapsed()?.as_secs() % 60;
        thread::sleep(Duration::from_secs(65 - second));
        trigger = late_millis(&["logs", "nightly"])?;
        job.extend(late_millis(&["job", "logs", "minutely"])?);
    }
    ensure!(trigger.len() >= times, "the trigger ran {} of {times} times", trigger.len());
    let row = |what: &str, mut millis: Vec<f64>| {
        [format!("from the scheduled time to the first line of {what}, {} times", millis.len()), spread(&mut millis), "≤ 50 ms".into()]
    };
    Ok([row("`triggers.cron`", trigger), row("a Job", job)])
}

/// Milliseconds after the full minute of the lines with `/tick` that `logs` prints.
fn ticks(logs: &mut Command) -> Result<Vec<f64>> {
    let output = process::output(logs.args(["-o", "json"]))?;
    let late = |line: &str| {
        let line: Value = serde_json::from_str(line).ok()?;
        Some(line["at"].as_str()?.rsplit_once(':')?.1.trim_end_matches('Z').parse::<f64>().ok()? * 1e3)
    };
    output.lines().filter(|line| line.contains("/tick")).map(|line| late(line).with_context(|| format!("the time of {line}"))).collect()
}

fn spread(millis: &mut [f64]) -> String {
    format!("p50 {:.0} ms, max {:.0} ms", percentile(millis, 50), percentile(millis, 100))
}

fn through_losses(bench: &Bench) -> Result<Row> {
    let directory = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    let store = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: results}\nspec: {buckets: {done: {}}}\n---\n";
    let fields = format!(
        "suspend: true, args: [record, done], completions: {RECORDED_TASKS}, parallelism: {RECORDED_PARALLELISM}, \
         links: {{store: {{done: {{to: results, bucket: done, access: write}}}}}}"
    );
    cluster.apply(&write_manifest(bench, directory.path(), "record", &fields, store)?)?;
    cluster.wait_for_storage_votes("results")?;
    let begin = Instant::now();
    process::output(&mut cluster.nodes[0].shoal(&["job", "run", "record", "--detach"]))?;
    wait_for_tasks(&cluster.nodes[0], RECORDED_TASKS / 4)?;
    signals::kill(cluster.leader()?.1.processes()?[2]);
    ensure!(wait_for_tasks(&cluster.nodes[0], RECORDED_TASKS / 2)? < RECORDED_TASKS, "the run ended before the leader was killed");
    let leader = cluster.leader()?.0.name.clone();
    let mut leader = cluster.nodes.remove(cluster.nodes.iter().position(|node| node.name == leader).context("the leader's node")?);
    leader.processes()?.into_iter().for_each(signals::kill);
    leader.server.wait()?;
    wait_for_tasks(&cluster.nodes[0], RECORDED_TASKS)?;
    let seconds = begin.elapsed().as_secs_f64();
    let recorded = recorded_indexes(&cluster.nodes[0])?;
    let missing = (0..RECORDED_TASKS).filter(|index| !recorded.contains(index)).count();
    cluster.stop()?;
    ensure!(missing == 0, "{missing} tasks that count as succeeded wrote nothing");
    let what = format!("{RECORDED_TASKS} tasks, {RECORDED_PARALLELISM} at once, through a killed worker and a killed leader");
    Ok([what, format!("{missing} missing, {seconds:.0} s"), "0 missing".into()])
}

fn get(node: &Node, path: &str) -> Result<Value> {
    let body = client::body(node.api.trim_start_matches("http://"), "localhost", &format!("/v1/namespaces/default/{path}"))?;
    serde_json::from_str(&body).with_context(|| format!("reading {path}: {body:.200}"))
}

/// Waits until at least `wanted` tasks have succeeded, and returns how many.
fn wait_for_tasks(node: &Node, wanted: u64) -> Result<u64> {
    let (mut succeeded, mut progress_at) = (0, Instant::now());
    while succeeded < wanted {
        thread::sleep(Duration::from_millis(100));
        // It fails during an election.
        let run = get(node, "jobs/record").unwrap_or_default()["status"]["job"]["runs"][0].clone();
        if let Some(more) = run["succeeded"].as_u64().filter(|now| *now > succeeded) {
            (succeeded, progress_at) = (more, Instant::now());
        }
        ensure!(run["state"] != "failed" && progress_at.elapsed() < STALL_MAX, "the run does not go on: {run}");
    }
    Ok(succeeded)
}

fn recorded_indexes(node: &Node) -> Result<BTreeSet<u64>> {
    let (mut indexes, mut cursor) = (BTreeSet::new(), Some(String::new()));
    while let Some(after) = cursor {
        let page = get(node, &format!("stores/results/buckets/done/keys?limit=1000&cursor={after}"))?;
        let keys = page["items"].as_array().with_context(|| format!("a page of keys: {page}"))?;
        indexes.extend(keys.iter().filter_map(|item| item["key"].as_str()?.strip_prefix("1/")?.parse::<u64>().ok()));
        cursor = page["cursor"].as_str().map(str::to_owned);
    }
    Ok(indexes)
}
