//! Jobs beside the live shop, by docs/operate/jobs.md.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context, Result, ensure};

use crate::rehearse::{
    stage::{Stage, TASK_COMPONENT},
    wait::{self, PATIENCE},
};

const TASKS: usize = 600;

/// Far above the rate limit of the logs of services.
const LINES: usize = 100_000;

const STORE: &str = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: thumbnails}\nspec: {buckets: {done: {}}}\n---\n";

pub fn play(stage: &Stage) -> Result<()> {
    migrate(stage)?;
    work_through_drain(stage)?;
    for object in ["job migrate", "job resize", "store thumbnails --with-data"] {
        stage.laptop.run(&format!("delete {object} --yes"))?;
    }
    Ok(())
}

/// A script deploys only after `apply` of its migration has succeeded.
fn migrate(stage: &Stage) -> Result<()> {
    let failed = stage.laptop.apply(&job("migrate", "args: [print, locked, exit, 3], retries: 0"));
    stage.check(failed.is_err(), "`apply` of a migration that exits with 3 has succeeded");
    wait::until(PATIENCE, || {
        let logs = stage.laptop.run("job logs migrate")?;
        ensure!(logs.contains("locked"), "`job logs` lacks the line of the failed migration: {logs}");
        Ok(())
    })?;
    stage.laptop.apply(&job("migrate", "args: [print, migrated], retries: 0"))?;
    stage.laptop.apply(&job("migrate", "args: [print, migrated], retries: 0, timeout: 2h"))?;
    let runs = stage.laptop.json("get job migrate")?["status"]["job"]["runs"].take();
    stage.check(runs.as_array().map(Vec::len) == Some(2), format!("a new timeout has repeated the migration: {runs}"));
    let lines = stage.laptop.run(&format!("job run migrate -- count {LINES}"))?.lines().count();
    stage.check(lines == LINES, format!("`job run` has delivered {lines} of {LINES} lines"));
    Ok(())
}

fn work_through_drain(stage: &Stage) -> Result<()> {
    let fields = format!(
        "args: [sleep, 50, record, done], completions: {TASKS}, parallelism: 6, suspend: true, \
         links: {{store: {{done: {{to: thumbnails, bucket: done, access: write}}}}}}"
    );
    stage.laptop.apply(&format!("{STORE}{}", job("resize", &fields)))?;
    let start = Instant::now();
    stage.laptop.run("job run resize --detach")?;
    let node = wait::until(PATIENCE, || {
        let status = stage.laptop.json("get job resize")?["status"].take();
        ensure!(status["job"]["runs"][0]["succeeded"].as_u64() > Some(0), "no task has succeeded: {status}");
        Ok(status["instances"][0]["node"].as_str().context("the Job has no instance")?.to_owned())
    })?;
    let server = &stage.servers[0].shell;
    let ended = server.run(&format!("node drain {node}")).and_then(|_| stage.laptop.run("job wait resize"));
    server.run(&format!("node uncordon {node}"))?;
    ended?;
    stage.note(format!("{TASKS} tasks took {} s, with a drain of {node}", start.elapsed().as_secs()));
    let keys = stage.laptop.run("store list thumbnails/done -o name")?;
    let recorded: BTreeSet<usize> = keys.lines().filter_map(|key| key.strip_prefix("1/")?.parse().ok()).collect();
    stage.check(recorded == (0..TASKS).collect(), format!("{} of {TASKS} tasks have written their result", recorded.len()));
    Ok(())
}

pub fn job(name: &str, fields: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: {name}}}\nspec: {{source: {TASK_COMPONENT}, {fields}}}\n")
}
