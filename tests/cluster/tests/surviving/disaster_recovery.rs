//! Recovery after disasters: a snapshot restored on another machine, one surviving server of three, a server without its log, a lost machine.

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    node::{self, CommandOutput, Node},
    raw,
};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

/// Recovery adds this to indexes and ids, so that new ones never collide with those of the lost log.
const STEP: u64 = 1_000_000_000;

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

fn run(mut command: Command) -> CommandOutput {
    command.stdin(Stdio::null()).output().expect("shoal runs").into()
}

/// Runs `shoal ARGS` without a server.
pub fn run_offline(args: &[&str]) -> CommandOutput {
    let mut command = Command::new(cluster_tests::binary());
    command.args(args).env("SHOAL_CONFIG", "/nonexistent");
    run(command)
}

/// Timeout for a server that must refuse to start. It contacts the others first; a server that starts never exits.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a server that must refuse to start.
pub async fn run_refused(directory: &Path, flags: &[&str]) -> CommandOutput {
    let mut command = node::server_command(&directory.join("data"), &directory.join("ready.json"));
    command.args(flags);
    let mut command = tokio::process::Command::from(command);
    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output =
        CommandOutput::from(tokio::time::timeout(REFUSAL_TIMEOUT, ended).await.expect("the server exits in time").expect("shoal runs"));
    assert_ne!(output.code, 0, "{output:?}");
    output
}

/// Waits until `node` has saved its log position and the addresses of `others` servers.
async fn until_position_saved(node: &Node, others: usize) {
    let file = node.data().join("control/reached.json");
    eventually("the saved log position", || {
        let saved = fs::read(&file).ok().and_then(|text| serde_json::from_slice::<serde_json::Value>(&text).ok());
        async move { (saved?["servers"].as_array()?.len() == others).then_some(()) }
    })
    .await;
}

async fn until_served(node: &Node) {
    let answered = async || raw::get(&node.http, "hello.localhost", "/").await.is_ok_and(|answer| answer.status == 200);
    eventually("an answer", || async { answered().await.then_some(()) }).await;
}

/// Ids of the members, in order.
fn members(node: &Node) -> Vec<u64> {
    let view = Cluster::view(node).expect("a member list");
    let id = |member: &serde_json::Value| {
        let id = &member["id"];
        id.as_u64().or_else(|| id.as_str()?.rsplit('-').next()?.parse().ok()).unwrap_or_else(|| panic!("an id: {member}"))
    };
    view["members"].as_array().expect("members").iter().map(id).collect()
}

fn create_join_token(node: &Node) -> tempfile::NamedTempFile {
    let made = node.shoal(&["join-token", "create", "server", "-o", "json"]).expect(0).out;
    let made: serde_json::Value = serde_json::from_str(&made).expect("JSON");
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(file.path(), made["token"].as_str().expect("a token")).expect("written");
    file
}

fn state_hash(output: &str) -> String {
    let at = output.find("sha256:").unwrap_or_else(|| panic!("no state hash in: {output}"));
    output[at..].chars().take(71).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_without_an_artifact_of_an_app_is_written_and_fails() {
    let node = Node::start().await;
    node.apply(&hello(&guest("hello"), "")).expect(0);
    let digest = model::id::Digest::of(&fs::read(guest("hello")).expect("the guest"));
    fs::remove_file(node.data().join(format!("control/artifacts/{}.wasm", digest.hex()))).expect("the server has the artifact");
    let file = node.data().with_file_name("incomplete");
    let error = node.shoal(&["snapshot", "save", text(&file), "--with-keys", "--data-dir", text(&node.data())]).expect(8).err;
    assert!(error.contains("E0623") && error.contains(&digest.to_string()), "{error}");
    assert!(file.exists() && !node.data().join("control/backed-up").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_a_snapshot_on_another_machine() {
    let before = Node::start_in(tempfile::tempdir().expect("a directory"), &["--name", "node-a"]).await;
    before.apply(&hello(&guest("hello"), "")).expect(0);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("all");
    let bare = directory.path().join("bare");
    let data = directory.path().join("data");
    let saved = before.shoal(&["snapshot", "save", text(&file), "--with-keys", "--data-dir", text(&before.data())]).expect(0).out;
    let counted = before.data().join("control/backed-up");
    fs::remove_file(&counted).expect("a snapshot with its key counts as a backup");
    let error = before.shoal(&["snapshot", "save", text(&bare)]).expect(8).err;
    assert!(error.contains("E0623") && error.contains("export-key") && !counted.exists(), "{error}");
    let key = directory.path().join("cluster.key");
    before.shoal(&["snapshot", "export-key", text(&key), "--data-dir", text(&before.data())]).expect(0);
    before.run("snapshot save later").expect(0);
    assert!(counted.exists());
    drop(before);

    let whole = fs::read(&file).expect("readable");
    let torn = directory.path().join("torn");
    fs::write(&torn, &whole[..whole.len() - 7]).expect("written");
    let restore =
        |file: &Path, more: &[&str]| run_offline(&[&["snapshot", "restore", text(file), "--data-dir", text(&data)], more].concat());
    let error = restore(&torn, &[]).expect(1).err;
    assert!(error.contains("E0612") && error.contains("torn"), "{error}");
    let error = restore(&bare, &[]).expect(1).err;
    assert!(error.contains("E0612") && error.contains("--key-file"), "{error}");
    let restored = restore(&bare, &["--key-file", text(&key)]).expect(0);
    assert!(restored.out.contains("1 artifacts") && !restored.err.contains("warning"), "{restored:?}");
    fs::remove_dir_all(&data).expect("removed");
    let restored = restore(&file, &["--with-artifacts"]).expect(0).out;
    assert_eq!(state_hash(&restored), state_hash(&saved), "the restored state differs");
    let error = restore(&file, &[]).expect(1).err;
    assert!(error.contains("is not empty"), "{error}");

    let mut after = Node::start_in(directory, &["--name", "node-a"]).await;
    until_served(&after).await;
    let id = members(&after);
    assert!(id.len() == 1 && id[0] >= STEP, "{id:?}");
    after.apply(&hello(&guest("hello"), "      env: {TURN: \"2\"}\n")).expect(0);
    let token = create_join_token(&after);
    let peer = after.ready()["peer"].as_str().expect("a peer port").to_owned();
    let flags = ["--name", "node-b", "--join", &peer, "--token-file", text(token.path())];
    let joined = Node::start_in(tempfile::tempdir().expect("a directory"), &flags).await;
    until_served(&joined).await;
    let ids = members(&after);
    assert!(ids.iter().all(|id| *id >= STEP), "{ids:?}");
    // A second start needs no recovery.
    after = Node::start_in(after.cut_power(), &["--name", "node-a", "--peer", &peer]).await;
    until_served(&after).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovers_one_of_three_servers_and_rejects_the_lost_ones() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    until_served(&cluster.nodes[2]).await;
    for node in &cluster.nodes {
        until_position_saved(node, 2).await;
    }
    let survivor = cluster.nodes.pop().expect("three");
    let data = survivor.data();
    let peer = survivor.ready()["peer"].as_str().expect("a peer port").to_owned();
    let recover = |data: &Path, yes: &str| run_offline(&["recover", "--data-dir", text(data), "--yes", yes]);
    let running = recover(&data, "node-c");
    assert!(running.code == 1 && running.err.contains("E0602"), "{running:?}");
    let directory = survivor.cut_power();
    let data = directory.path().join("data");
    let needless = recover(&data, "node-c");
    assert!(needless.code == 1 && needless.err.contains("E0613") && needless.err.contains("a majority"), "{needless:?}");

    let lost: Vec<_> = cluster.nodes.drain(..).map(Node::cut_power).collect();
    let other = recover(&data, "node-b");
    assert!(other.code == 1 && other.err.contains("nothing was changed"), "{other:?}");
    let done = recover(&data, "node-c").expect(0);
    assert!(done.err.contains("log ends at entry") && done.err.contains("node-a at"), "{done:?}");

    let flags = ["--name", "node-c", "--peer", &peer];
    let survivor = Node::start_in(directory, &flags).await;
    until_served(&survivor).await;
    assert_eq!(members(&survivor).len(), 1);
    survivor.apply(&hello(&guest("hello"), "      env: {TURN: \"2\"}\n"));
    let token = create_join_token(&survivor);
    let mut joined = Vec::new();
    for name in ["node-d", "node-e"] {
        let flags = ["--name", name, "--join", &peer, "--token-file", text(token.path())];
        joined.push(Node::start_in(tempfile::tempdir().expect("a directory"), &flags).await);
    }
    cluster.nodes = joined;
    cluster.nodes.push(survivor);
    cluster.until_members(3, 3).await;
    let ids = members(&cluster.nodes[2]);
    assert!(ids.iter().filter(|id| **id > STEP).count() == 2, "{ids:?}");
    let output = run_refused(lost[0].path(), &["--name", "node-a"]).await;
    assert!(
        output.err.contains("E0611") && output.err.contains("was recovered without this server") && output.err.contains("--replace node-a"),
        "{output:?}"
    );
    let flags = ["--join", &peer, "--token-file", text(token.path()), "--replace", "node-a"];
    let replacement = Node::start_in(lost.into_iter().next().expect("two"), &flags).await;
    assert_eq!(replacement.ready()["node"], "node-a");
    until_served(&replacement).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_lost_servers_that_join_the_recovered_cluster() {
    let mut cluster = Cluster::start(3, 0).await;
    for node in &cluster.nodes {
        until_position_saved(node, 2).await;
    }
    let mut lost: Vec<_> = cluster.nodes.drain(..).map(Node::cut_power).collect();
    let directory = lost.pop().expect("three");
    let data = directory.path().join("data");
    run_offline(&["recover", "--data-dir", text(&data), "--yes", "node-c"]).expect(0);
    // The recovered server listens on an address that the lost servers do not know.
    let survivor = Node::start_in(directory, &["--name", "node-c"]).await;
    let peer = survivor.ready()["peer"].as_str().expect("a peer port").to_owned();
    for (directory, name) in lost.iter().zip(["node-a", "node-b"]) {
        let output = run_refused(directory.path(), &["--name", name, "--join", &peer]).await;
        assert!(output.err.contains("E0611") && output.err.contains("was recovered without this server"), "{output:?}");
    }
    assert_eq!(members(&survivor).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_a_server_without_its_log_until_it_is_replaced() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let leader = cluster.leader().await;
    let wiped = cluster.nodes.remove((leader + 1) % 3);
    until_position_saved(&wiped, 2).await;
    let name = wiped.ready()["node"].as_str().expect("a name").to_owned();
    let directory = wiped.cut_power();
    let control = directory.path().join("data/control");
    fs::remove_dir_all(control.join("log")).expect("removed");
    let output = run_refused(directory.path(), &["--name", &name]).await;
    assert!(output.err.contains("E0611") && output.err.contains("older than what it had acknowledged: it is empty"), "{output:?}");
    // Without its own position file, the leader's record still rejects it.
    fs::remove_file(control.join("reached.json")).expect("removed");
    let output = run_refused(directory.path(), &["--name", &name]).await;
    assert!(output.err.contains("E0611") && output.err.contains("as the server at") || output.err.contains("it is empty"), "{output:?}");
    for node in &cluster.nodes {
        until_served(node).await;
    }
    let leader = cluster.leader().await;
    let peer = cluster.nodes[leader].ready()["peer"].as_str().expect("a peer port").to_owned();
    let token = cluster.token("server");
    let flags = ["--join", &peer, "--token-file", text(&token), "--replace", &name];
    let before = members(&cluster.nodes[leader]);
    let replacement = Node::start_in(directory, &flags).await;
    assert_eq!(replacement.ready()["node"], name.as_str());
    cluster.nodes.push(replacement);
    cluster.until_members(3, 3).await;
    let after = members(&cluster.nodes[2]);
    assert!(after.iter().filter(|id| before.contains(id)).count() == 2 && after.iter().max() > before.iter().max(), "{before:?} {after:?}");
    until_served(&cluster.nodes[2]).await;

    // The same after the loss of a machine with its disk.
    let leader = cluster.leader().await;
    let gone = cluster.nodes.remove((leader + 1) % 3);
    let name = gone.ready()["node"].as_str().expect("a name").to_owned();
    drop(gone.cut_power());
    let leader = cluster.leader().await;
    let peer = cluster.nodes[leader].ready()["peer"].as_str().expect("a peer port").to_owned();
    let flags = ["--join", &peer, "--token-file", text(&token), "--replace", &name];
    cluster.nodes.push(Node::start_in(tempfile::tempdir().expect("a directory"), &flags).await);
    cluster.until_members(3, 3).await;
    until_served(&cluster.nodes[2]).await;
}
