//! A Job that runs through the loss of a worker and of the leader. The tasks' own writes show that no task is missing.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{cluster::Cluster, http, node::Node, signals};
use serde_json::Value;

use super::{
    report::Section,
    server::{Bench, Server},
};
use crate::process;

const RECORDED_TASKS: u64 = 100_000;

/// Each task waits for its write, and the Store commits those of many at once.
const RECORDED_PARALLELISM: u32 = 48;

/// How long a run may show no progress.
const STALL_MAX: Duration = Duration::from_secs(120);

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

pub fn measure(bench: &Bench) -> Result<Section> {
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
    leader.kill();
    wait_for_tasks(&cluster.nodes[0], RECORDED_TASKS)?;
    let seconds = begin.elapsed().as_secs_f64();
    let recorded = recorded_indexes(&cluster.nodes[0])?;
    let missing = (0..RECORDED_TASKS).filter(|index| !recorded.contains(index)).count();
    cluster.stop()?;
    ensure!(missing == 0, "{missing} tasks that count as succeeded wrote nothing");
    let how = "each task writes its index to a Store on three servers; a worker process is killed after a quarter of the tasks, and the \
               leader's node after half";
    let mut section = Section::new("A Job through failures", how, &["tasks", "parallelism", "missing", "seconds"]);
    section.row(vec![RECORDED_TASKS.to_string(), RECORDED_PARALLELISM.to_string(), missing.to_string(), format!("{seconds:.0}")]);
    Ok(section)
}

fn get(node: &Node, path: &str) -> Result<Value> {
    let body = http::body(&node.api, "localhost", &format!("/v1/namespaces/default/{path}"))?;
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
