//! Kills each operation that builds or converts a data directory at every write, rename and removal. The directory must not start as a
//! new cluster, and repeating the operation must complete it.

mod kill_points;

use std::{fs, path::Path, process::Command};

use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually, free_address,
    node::{CommandOutput, Node, node_command},
    store::{self, STORE},
};
use harness::{processes, supervisor::Supervisor};
use tempfile::TempDir;

use crate::recovery::copy_all;

const FIRST: [&str; 3] = ["--no-worker", "--name", "node-a"];
const SECOND: [&str; 3] = ["--no-worker", "--name", "node-b"];

/// A directory with a copy of the data directory in `template`, if there is one.
fn machine(template: Option<&TempDir>) -> TempDir {
    let machine = tempfile::tempdir().unwrap();
    if let Some(template) = template {
        copy_all(&template.path().join("data"), &machine.path().join("data"));
    }
    machine
}

fn offline(machine: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).arg("--data-dir").arg(machine.join("data")).env("XDG_CONFIG_HOME", machine);
    command
}

fn restore(machine: &TempDir, origin: &TempDir) -> Command {
    offline(machine.path(), &["snapshot", "restore", origin.path().join("backup").to_str().unwrap()])
}

fn server(machine: &TempDir, flags: &[&str]) -> Command {
    let mut command = node_command("server", &machine.path().join("data"), &machine.path().join("ready.json"));
    command.args(["--api", "127.0.0.1:0", "--mesh", "127.0.0.1:0"]).args(flags);
    if !flags.contains(&"--peer") {
        command.args(["--peer", "127.0.0.1:0"]);
    }
    command
}

fn run(mut command: Command) -> CommandOutput {
    command.output().unwrap().into()
}

async fn write_data(node: &Node) {
    node.apply(STORE).expect(0);
    eventually("a write", || async { (node.run("store set data/notes key kept").code == 0).then_some(()) }).await;
}

async fn check_data(node: &Node) {
    node.until_says("store get data/notes key", "kept").await;
}

/// A stopped server with data, and its snapshot `backup`.
async fn origin() -> TempDir {
    let node = Node::start_in(machine(None), &SECOND).await;
    write_data(&node).await;
    node.run("snapshot save backup --with-keys --data-dir data").expect(0);
    node.cut_power()
}

fn restored(origin: &TempDir) -> TempDir {
    let machine = machine(None);
    run(restore(&machine, origin)).expect(0);
    machine
}

/// Starts a server without further options, as a service manager may after a reboot. It must exit with `code`, or keep the membership
/// that the directory already has. Returns whether it has exited.
async fn check_plain_start(machine: &TempDir, code: &str) -> bool {
    let membership = || fs::read(machine.path().join("data/node.json")).ok();
    let before = membership();
    let mut process = Supervisor::spawn(&mut server(machine, &["--no-worker"]), machine.path()).unwrap();
    let has_exited = eventually("an exit or a control plane", || {
        let has_exited = process.exit_status().is_some();
        std::future::ready((has_exited || processes::child(process.id(), "control-plane").is_ok()).then_some(has_exited))
    })
    .await;
    assert!(membership() == before && (!has_exited || process.log().contains(code)), "{}", process.log());
    has_exited
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_restore_can_be_repeated() {
    let (origin, complete) = (origin().await, machine(None));
    let Some(points) = kill_points::record(&restore(&complete, &origin), complete.path()).await else { return };
    assert!(run(restore(&complete, &origin)).expect(1).err.contains("a completed restore"));
    for point in points {
        let machine = machine(None);
        assert!(point.kill(&restore(&machine, &origin), machine.path()).await);
        assert!(check_plain_start(&machine, "E0612").await);
        run(restore(&machine, &origin)).expect(0);
        check_data(&Node::start_in(machine, &FIRST).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_first_start_after_a_restore_can_be_repeated() {
    let template = restored(&origin().await);
    let complete = machine(Some(&template));
    let Some(points) = kill_points::record(&server(&complete, &FIRST), complete.path()).await else { return };
    let mut reached = 0;
    for point in &points {
        let machine = machine(Some(&template));
        reached += usize::from(point.kill(&server(&machine, &FIRST), machine.path()).await);
        check_data(&Node::start_in(machine, &FIRST).await).await;
    }
    assert!(reached > points.len() / 2, "{reached} of {points:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_recovery_can_be_repeated() {
    let mut cluster = Cluster::start_with(3, &["--no-worker"]).await;
    write_data(&cluster.nodes[0]).await;
    let survivor = cluster.nodes.remove(store::until_voters(&cluster, 3).await);
    let name = survivor.ready()["node"].as_str().unwrap().to_owned();
    let template = survivor.cut_power();
    drop(cluster);
    let recover = |machine: &TempDir| offline(machine.path(), &["recover", "--yes", &name]);
    let complete = machine(Some(&template));
    let Some(points) = kill_points::record(&recover(&complete), complete.path()).await else { return };
    for point in points {
        let machine = machine(Some(&template));
        assert!(point.kill(&recover(&machine), machine.path()).await);
        let has_begun = machine.path().join("data/control/recovery.json").exists();
        assert_eq!(check_plain_start(&machine, "E0613").await, has_begun);
        run(recover(&machine)).expect(0);
        let node = Node::start_in(machine, &["--no-worker"]).await;
        check_data(&node).await;
        node.run("store set data/notes key new").expect(0);
    }
}

/// Joins a cluster that was restored from `origin`, with a single-use token. `member` is the previous directory of the joining server.
async fn check_killed_join(origin: &TempDir, member: Option<&TempDir>) {
    let first = Node::start_in(restored(origin), &FIRST).await;
    let token = first.write("token", &first.run("join-token create server --uses 1").expect(0).out);
    let template = first.cut_power();
    let start_cluster = || Node::start_in(machine(Some(&template)), &FIRST);
    // A server with a new address would wait 15 s before it searches for the leader.
    let peer = free_address();
    let join = |machine: &TempDir, first: &Node| {
        let mut command = server(machine, &[&SECOND[..], &["--peer", &peer]].concat());
        command.args(["--join", first.ready()["peer"].as_str().unwrap(), "--token-file"]).arg(&token);
        command.args(member.map(|_| "--replace=node-b"));
        command
    };
    let complete = machine(member);
    let Some(points) = kill_points::record(&join(&complete, &start_cluster().await), complete.path()).await else { return };
    let mut reached = 0;
    for point in &points {
        let (first, machine) = (start_cluster().await, machine(member));
        reached += usize::from(point.kill(&join(&machine, &first), machine.path()).await);
        check_plain_start(&machine, "E0609").await;
        let command = join(&machine, &first);
        let second = Node::spawn(machine, command).await;
        second.until_says("get nodes", "node-a").await;
        for archive in ["control/log.before/identity", "control/storage.before"] {
            assert_eq!(second.data().join(archive).exists(), member.is_some(), "{archive}");
        }
    }
    assert!(reached > points.len() / 2, "{reached} of {points:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_join_can_be_repeated() {
    check_killed_join(&origin().await, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_move_to_a_restored_cluster_can_be_repeated() {
    let origin = origin().await;
    check_killed_join(&origin, Some(&origin)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_created_after_a_refused_join_but_never_over_a_log() {
    let machine = machine(None);
    assert!(run(server(&machine, &["--no-worker", "--join", "127.0.0.1:0"])).err.contains("a join token is required"));
    let machine = Node::start_in(machine, &FIRST).await.cut_power();
    fs::remove_file(machine.path().join("data/node.json")).unwrap();
    assert!(check_plain_start(&machine, "E0603").await);
}
