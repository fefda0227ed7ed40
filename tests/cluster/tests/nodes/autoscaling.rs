//! `shoal node autoscale` with the scripts of deploy/autoscale, and with programs that fail and hang.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually,
    load::Load,
    node::{Node, is_running},
    raw,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::rebalancing::{instances, keeper};

/// Two programs that log their calls, run the lines of a test, and then the scripts of deploy/autoscale.
struct Provider(tempfile::TempDir);

/// A running `shoal node autoscale`.
struct Autoscale {
    child: Child,
    log: tempfile::NamedTempFile,
}

fn script(verb: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../deploy/autoscale/{verb}-local-worker"))
}

impl Provider {
    fn new() -> Self {
        // A shell would split and expand this name.
        let provider = Self(tempfile::Builder::new().prefix("a $b;").tempdir().expect("a temporary directory"));
        for verb in ["add", "remove"] {
            let path = provider.path(verb);
            let text = format!("#!/bin/sh\necho \"$@\" >> {verb}.calls\n. ./{verb}.lines\nexec '{}' \"$1\"\n", script(verb).display());
            fs::write(&path, text).expect("it is written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it is ours");
            provider.before(verb, "");
        }
        provider
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn before(&self, verb: &str, lines: &str) {
        fs::write(self.path("next"), lines).expect("it is written");
        fs::rename(self.path("next"), self.path(&format!("{verb}.lines"))).expect("it is renamed");
    }

    fn lines(&self, name: &str) -> Vec<String> {
        fs::read_to_string(self.path(name)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    async fn until_lines(&self, name: &str, count: usize) -> Vec<String> {
        eventually(name, || async { Some(self.lines(name)).filter(|lines| lines.len() >= count) }).await
    }

    fn machines(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path("local-workers")).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }

    fn autoscale(&self, node: &Node, flags: &str) -> Autoscale {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let file = log.reopen().expect("it exists");
        let mut command = node.command(&["node", "autoscale", "--add-after", "1s", "--remove-after", "1s"]);
        command.args(flags.split(' ')).arg("--add").arg(self.path("add")).arg("--remove").arg(self.path("remove"));
        command.current_dir(self.0.path()).env("SHOAL_PROGRAM", binary()).stdout(file.try_clone().expect("a descriptor")).stderr(file);
        Autoscale { child: command.spawn().expect("shoal runs"), log }
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        for name in self.machines() {
            let _ = Command::new(script("remove")).arg(name).current_dir(self.0.path()).status();
        }
    }
}

impl Autoscale {
    fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("it exists")
    }

    async fn until(&self, text: &str) {
        eventually(text, || async { self.log().contains(text).then_some(()) }).await;
    }

    /// Returns its output.
    async fn stop(mut self, signal: Signal) -> String {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
        let status = eventually("the end of the loop", || std::future::ready(self.child.try_wait().expect("it is a child"))).await;
        assert!(status.success() || signal == Signal::KILL, "{status}");
        assert!(!self.log().contains("SHOAL1-"), "a token was printed");
        self.log()
    }
}

impl Drop for Autoscale {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- shoal node autoscale\n{}", self.log());
        }
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}

async fn capacity(node: &Node) -> Value {
    eventually("the capacity", || async {
        let answer = raw::get(&node.api, "localhost", "/v1/capacity").await.ok().filter(|answer| answer.status == 200)?;
        serde_json::from_str(&answer.body).ok()
    })
    .await
}

/// Waits until there are `count` nodes, and no change is recorded.
async fn until_nodes(node: &Node, count: usize) {
    eventually(&format!("{count} nodes"), || async {
        let has_count = capacity(node).await["nodes"].as_array().expect("a list").len() == count;
        let tokens = node.shoal(&["join-token", "list"]);
        (has_count && tokens.code == 0 && !tokens.out.contains("autoscale: ")).then_some(())
    })
    .await;
}

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().expect("a number")).expect("a process")
}

#[tokio::test(flavor = "multi_thread")]
async fn two_loops_add_and_remove_machines_through_an_election_without_a_failed_request() {
    let cluster = Cluster::start(3, 0).await;
    let (server, provider) = (&cluster.nodes[0], Provider::new());
    let mebibytes = (capacity(server).await["memory"].as_u64().expect("bytes") / 3 * 11 / 20) >> 20;
    let large = keeper("large", "scale: {replicas: 1}").replace("instanceMemory: 16Mi", &format!("instanceMemory: {mebibytes}Mi"));
    server.apply(&large).expect(0);
    let load = Load::paced(&server.http, "large.localhost", 2, Duration::from_millis(20));
    let loops = [&cluster.nodes[1], &cluster.nodes[2]].map(|node| provider.autoscale(node, "--min 3 --max 5"));

    server.shoal(&["scale", "large/web=9", "--detach"]).expect(0);
    for one in &loops {
        one.until("no machine is added, because --max is 5, although large/web waits for memory").await;
    }
    eventually("an instance on every machine", || async { (instances(server, "large/", "ready").len() == 5).then_some(()) }).await;
    eventually("the gauge", || async {
        raw::get(&server.metrics, "localhost", "/metrics").await.ok()?.body.contains("\nshoal_capacity_nodes_wanted 4\n").then_some(())
    })
    .await;
    server.shoal(&["member", "transfer", "node-b"]);

    // It has instances on the added machines, which must move.
    server.apply(&keeper("small", "scale: {replicas: 5}")).expect(0);
    let small = Load::paced(&server.http, "small.localhost", 2, Duration::from_millis(20));
    server.shoal(&["scale", "large/web=2", "--detach"]).expect(0);
    until_nodes(server, 3).await;
    for load in [load, small] {
        load.answered(20).await;
        let counts = load.finish().await;
        assert_eq!(counts.failed(), 0, "{counts:?}");
    }
    assert_eq!((provider.lines("add.calls").len(), provider.machines().len()), (2, 0));
    for one in loops {
        one.stop(Signal::INT).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_and_cleans_up_after_programs_that_fail_or_hang() {
    let (node, provider) = (Node::start().await, Provider::new());
    let refused = node.shoal(&["node", "autoscale", "--max", "2", "--add", "./nothing", "--remove", "true"]).expect(64);
    assert!(refused.err.contains("--add: `./nothing` is not an executable file"), "{refused:?}");
    node.shoal(&["node", "autoscale", "--min", "3", "--max", "2", "--add", "true", "--remove", "true"]).expect(64);

    provider.before("add", "echo \"no machine for $(cat)\"; exit 3");
    provider.before("remove", "echo 'try later' >&2; exit 1");
    let autoscale = provider.autoscale(&node, "--min 2 --max 2");
    autoscale.until("failed (exit status: 3)\n  | no machine for [token]\n").await;
    autoscale.until("failed (exit status: 1)\n  | try later\n").await;
    autoscale.until("no machine is added, because --max is 2").await;
    let removals = provider.until_lines("remove.calls", 2).await;
    assert_eq!(provider.lines("add.calls"), removals[..1], "what may be left counts for --max");
    let log = autoscale.stop(Signal::INT).await;
    assert!(log.contains(&format!("warning: {} is not in the cluster, and its machine may exist", removals[0])), "{log}");

    // The child ignores SIGTERM.
    provider.before("add", "(trap '' TERM; exec sleep 600) & echo $! >> children; wait");
    provider.before("remove", "");
    let autoscale = provider.autoscale(&node, "--min 2 --max 2 --timeout 2s");
    autoscale.until(&format!("{} is removed", removals[0])).await;
    let child = pid(&provider.until_lines("children", 1).await[0]);
    autoscale.until("was stopped after 2s").await;
    eventually("the end of the child", || async { (!is_running(child)).then_some(()) }).await;
    autoscale.stop(Signal::TERM).await;

    provider.before("add", "");
    let autoscale = provider.autoscale(&node, "--min 2 --max 2");
    autoscale.until("has joined").await;
    until_nodes(&node, 2).await;
    assert_eq!(provider.machines().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn next_loop_finishes_what_a_killed_one_began() {
    let (node, provider) = (Node::start().await, Provider::new());
    let until_go = |file: &str| format!("for _ in $(seq 1200); do [ -e {file} ] && break; sleep 0.1; done");
    provider.before("add", &until_go("add.go"));
    let first = provider.autoscale(&node, "--min 2 --max 3");
    let name = provider.until_lines("add.calls", 1).await.remove(0);
    first.stop(Signal::KILL).await;
    let second = provider.autoscale(&node, "--min 2 --max 3");
    second.until(&format!("waiting for {name} to join")).await;
    fs::write(provider.path("add.go"), "").expect("it is written");
    second.until(&format!("{name} has joined")).await;
    second.stop(Signal::INT).await;

    provider.before("remove", &format!("{}; exit 1", until_go("remove.go")));
    let third = provider.autoscale(&node, "--min 1 --max 3");
    provider.until_lines("remove.calls", 1).await;
    third.stop(Signal::KILL).await;
    fs::write(provider.path("remove.go"), "").expect("it is written");
    provider.before("remove", "");
    let fourth = provider.autoscale(&node, "--min 1 --max 3");
    fourth.until(&format!("{name} is removed")).await;
    until_nodes(&node, 1).await;
    assert_eq!((provider.lines("add.calls"), provider.machines()), (vec![name], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn tries_one_machine_for_a_hopeless_wait_and_survives_a_lost_api() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.join_worker("by-hand").await;
    let (node, provider) = (&cluster.nodes[0], Provider::new());
    node.write("db.yaml", &keeper("db", "scale: {replicas: 3}, placement: {nodeSelector: {disk: ssd}}"));
    node.shoal(&["apply", "-f", "db.yaml", "--detach"]).expect(0);
    let autoscale = provider.autoscale(node, "--max 9");
    autoscale.until("has joined").await;
    cluster_tests::node::kill(node.child("control-plane").expect("it runs"));
    autoscale.until("the last machine did not help").await;
    assert!(autoscale.log().contains("a new machine would not help: it lacks the labels"));
    until_nodes(node, 2).await;
    assert_eq!((provider.lines("add.calls").len(), provider.lines("remove.calls").first()), (1, provider.lines("add.calls").first()));
}
