//! Jobs: results of `apply` and `job run`, retries, logs, schedules, and runs that lose their leader, a worker and a node.

use std::{collections::BTreeSet, future::ready};

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node, kill},
};
use serde_json::Value;

const STORE: &str = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: data}\nspec: {buckets: {done: {}}}\n---\n";
const LINK: &str = "links: {store: {done: {to: data, bucket: done, access: write}}}";

pub fn job(name: &str, source: &str, fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: {name}}}\nspec: {{source: \"{}\", {fields}}}\n",
        guest(source).display()
    )
}

fn says(text: &str, part: &str) {
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part), "`{part}` is not in:\n{text}");
}

/// The newest run of `job`, once `holds`.
async fn until_run(node: &Node, job: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let read = || serde_json::from_str::<Value>(&node.run(&format!("get job {job} -o json")).out).ok();
    eventually("the run", || ready(read().map(|job| job["status"]["job"]["runs"][0].clone()).filter(&holds))).await
}

async fn until_logged(node: &Node, words: &str, count: usize) -> String {
    eventually(words, || ready(Some(node.run(words).out).filter(|out| out.lines().count() >= count))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_and_run_end_with_the_result() {
    let node = Node::start().await;
    node.apply(&job("nightly", "task", "args: [print, tick], schedule: {cron: '* * * * *'}")).expect(0);
    for source in ["task", "task_p3"] {
        let name = source.replace('_', "-");
        let manifest = job(&name, source, "args: [fail-until, 2, print, hello], completions: 3, parallelism: 3, retries: 1");
        says(&node.apply(&manifest).expect(0).out, "run 1 succeeded: 3 of 3 tasks");
        says(&node.apply(&manifest).expect(0).out, "`shoal job run` starts another");
        says(&until_logged(&node, &format!("job logs {name} --task 2"), 1).await, "hello run=1 index=2 attempt=2");
        let failed = node.run(&format!("job run {name} -o json -- exit 3")).expect(8);
        assert_eq!(serde_json::from_str::<Value>(&failed.out).expect("JSON")["failure"]["exitCode"], 3);
    }
    says(&node.run("job run task -- print again sleep 2000").expect(0).out, "[1] again run=3 index=1 attempt=1");
    says(&node.run("job ls task").expect(0).out, "exited with 3 after 2 attempts");
    assert!(!node.run("get apps").expect(0).out.contains("task"));
    says(&node.run("why task-p3").out, "run 2 failed");

    let printed = node.run("get job task -o yaml").expect(0).out;
    says(&node.apply(&printed).expect(0).err, "unchanged");
    says(&node.run("describe job task").expect(0).out, "Runs:");
    let tick = until_logged(&node, "job logs nightly --run 1", 1).await;
    assert!(tick.trim_end().ends_with(":00.000Z"), "{tick}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_waits_for_the_jobs_of_its_directory() {
    let node = Node::start().await;
    let app = |name: &str, version: u32| {
        let web = format!("{{source: \"{}\", env: {{VERSION: '{version}'}}}}", guest("lean").display());
        format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {web}}}}}\n")
    };
    let release = |version, arguments: &str, flags: &str| {
        let migration = job("migrate", "task", &format!("args: [{arguments}], retries: 0"));
        node.write("shop/app.yaml", &format!("{}---\n{migration}", app("shop", version)));
        node.write("blog/app.yaml", &app("blog", version));
        node.run(&format!("apply -f shop -f blog --no-gate {flags}"))
    };
    let wanted = || ["shop", "blog"].map(|name| node.json(&format!("get app {name}"))["status"]["wanted"].as_u64());
    release(1, "print, one", "").expect(0);
    for flags in ["", "--detach"] {
        says(&release(2, "exit, 1", flags).expect(8).err, "app/shop was not applied: it waits for the success of job/migrate");
        assert_eq!(wanted(), [Some(1), Some(2)]);
    }
    // The second apply starts no run, and finds the run of the first.
    for _ in 0..2 {
        let printed: Value = serde_json::from_str(&release(2, "sleep, 600000", "--timeout 1s -o json").expect(4).out).expect("JSON");
        assert_eq!(printed["notApplied"], serde_json::json!(["shop"]));
    }
    node.run("job cancel migrate").expect(0);
    release(2, "print, two", "").expect(0);
    assert_eq!(wanted(), [Some(2), Some(2)]);

    let with_egress = app("shop", 3).replace("env:", "egress: {allow: ['https://a.example']}, env:");
    let refused = node.apply(&format!("{with_egress}---\n{}", job("unwritten", "task", "args: [print, three]"))).expect(7);
    says(&refused.err, "add --accept-permissions");
    node.run("get job unwritten").expect(6);

    node.apply(&app("shop", 2).replace("{name: shop}", "{name: shop, protected: true}")).expect(0);
    let unprotected = format!("{}---\n{}", app("shop", 3), job("unwritten", "task", "args: [print, three]"));
    says(&node.apply(&unprotected).expect(1).err, "confirm with --yes");
    node.run("get job unwritten").expect(6);
    node.apply_confirmed(&unprotected).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_and_waits_name_their_cause() {
    let node = Node::start().await;
    let slow = job("slow", "task", "args: [sleep, 600000], timeout: 100ms, retries: 0");
    says(&node.apply(&slow).expect(8).out, "raise `timeout` of the Job");
    says(&node.apply(&slow).expect(8).out, "run 2 failed");
    let gate = job("gate", "task", "args: [exit, 1], retries: 0");
    node.apply(&gate).expect(8);
    node.run("job run gate -- print dry").expect(0);
    says(&node.apply(&gate).expect(8).out, "run 3 failed");
    node.apply(&job("picky", "task", "placement: {nodeSelector: {disk: ssd}}")).expect(5);
    says(&node.apply(&job("picky", "task", "")).expect(0).out, "run 2 succeeded");
    says(&node.apply(&job("greedy", "task", "args: [allocate, 100], retries: 0")).expect(8).out, "`resources.memory`");
    says(&node.apply(&job("web", "lean", "")).expect(1).err, "exports no `wasi:cli/run`");
    says(&node.apply(&job("far", "task", "placement: {nodeSelector: {disk: ssd}}")).expect(5).out, "disk");
    says(&node.run("job cancel far").expect(0).out, "run 1 was cancelled");
    says(&node.apply(&cluster_tests::cluster::hello(&guest("hello"), "").replace("name: hello", "name: slow")).expect(9).err, "is a Job");
    says(&node.run("scale slow/task=2").expect(1).err, "is a Job");

    let team = "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\nspec: {quota: {instances: 2}}\n---\n";
    let wide = job("wide, namespace: team", "task", "completions: 5, parallelism: 5, suspend: true");
    node.apply(&format!("{team}{wide}")).expect(0);
    node.run("job run wide -n team").expect(0);
    node.run("job run wide -n team --timeout 1s -- sleep 600000").expect(4);
    says(until_run(&node, "wide -n team", |run| run["running"] == 2).await["message"].as_str().expect("text"), "quota");
    says(&node.run("delete job wide -n team --yes").expect(0).err, "cancels its run 2");
    node.run("job run wide -n team").expect(6);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_task_is_lost_with_a_leader_a_worker_or_a_drained_node() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[(leader + 1) % 3];
    let once = job("once", "task", &format!("{LINK}, suspend: true, retries: 0, completions: 3, parallelism: 3"));
    let many = job("many", "task", &format!("{LINK}, suspend: true, retries: 20, completions: 60, parallelism: 6"));
    node.apply(&format!("{STORE}{once}---\n{many}")).expect(0);

    // Without retries a task outlives a leader and a drain.
    node.run("job run once --detach -- print begun wait-for done first").expect(0);
    until_logged(node, "job logs once", 3).await;
    kill(cluster.nodes[leader].child("control-plane").expect("it runs"));
    let instances =
        || serde_json::from_str::<Value>(&node.run("get job once -o json").out).ok().map(|job| job["status"]["instances"].clone());
    let drained = eventually("a leader", || ready(instances())).await[0]["node"].as_str().expect("a node").to_owned();
    node.run(&format!("node drain {drained} --timeout 1s"));
    eventually("the drain", || ready(instances().filter(|all| all.to_string().contains("\"draining\"")))).await;
    node.run("store put data/done first x").expect(0);
    node.run("job wait once").expect(0);
    assert_eq!(node.run("job logs once").out.lines().count(), 3);
    node.run(&format!("node drain {drained}")).expect(0);

    node.run("job run many --detach -- wait-for done second record done").expect(0);
    until_run(node, "many", |run| run["running"] == 6).await;
    cluster.nodes.iter().for_each(|node| kill(node.child("worker").expect("it runs")));
    node.run("store put data/done second x").expect(0);
    node.run("job wait many").expect(0);
    let keys = node.run("store list data/done -o name").expect(0).out;
    let recorded: BTreeSet<u32> = keys.lines().filter_map(|key| key.strip_prefix("1/")?.parse().ok()).collect();
    assert_eq!(recorded, (0..60).collect(), "{keys}");
    says(&node.run("events").out, "has restarted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_all_output_or_is_told() {
    let node = Node::start().await;
    let rows: String = (0..200_000).map(|row| format!("{row}\n")).collect();
    for (name, source) in [("p2", "task"), ("p3", "task_p3")] {
        node.apply(&job(name, source, "suspend: true, retries: 1")).expect(0);
        let end = format!("{}\r\n\x1b", "long".repeat(1_000));
        let output = node.shoal(&["job", "run", name, "--", "count", "200000", "write", &end]).expect(0);
        assert!(output.out == rows.clone() + &end, "{} lines; {}", output.out.lines().count(), output.err);
    }
    node.run("job run p2 -- count 10000 fail-index 0").expect(8);
    says(&until_run(&node, "p2", |run| run["state"] == "failed").await["lastLines"].to_string(), "index 0 fails");
    eventually("no instance without a run", || ready(node.run("get instances -o name").out.is_empty().then_some(()))).await;

    let reader =
        node.command(&["job", "run", "p2", "--", "sleep", "3000"]).stderr(std::process::Stdio::piped()).spawn().expect("shoal runs");
    until_run(&node, "p2", |run| run["running"] == 1).await;
    kill(node.child("worker").expect("it runs"));
    says(&CommandOutput::from(reader.wait_with_output().expect("it ends")).expect(1).err, "is incomplete");
}
