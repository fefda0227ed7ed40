//! Joining with tokens: expiry, number of uses, roles, data directories of other clusters, and the right to vote. A rejected node leaves no state
//! behind, and a valid token works afterwards.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually,
    node::{self, CommandOutput, Node},
};
use serde_json::Value;
use tempfile::TempDir;

fn temporary_directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

/// Runs `shoal KIND --join` with `token` on `directory`, which must fail, and returns its output.
async fn run_rejected(kind: &str, directory: &Path, cluster: &Cluster, token: &str) -> CommandOutput {
    let file = directory.join("token");
    fs::write(&file, token).expect("a token is written");
    let mut command = node::node_command(kind, &directory.join("data"), &directory.join("ready.json"));
    command.args(["--mesh", "127.0.0.1:0", "--join", &cluster.peer, "--token-file", text(&file)]).stdout(Stdio::piped());
    if kind == "server" {
        command.args(["--peer", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    }
    let finished = tokio::task::spawn_blocking(move || CommandOutput::from(command.output().expect("shoal runs")));
    let output = tokio::time::timeout(DEADLINE, finished).await.expect("the command exits in time").expect("the task does not panic");
    output.expect(1)
}

/// Creates a token; returns it with its id.
fn token(server: &Node, kind: &str, limits: &[&str]) -> (String, String) {
    let made = server.shoal(&[&["join-token", "create", kind, "-o", "json"], limits].concat()).expect(0);
    let made: Value = serde_json::from_str(&made.out).expect("JSON");
    let field = |name: &str| made[name].as_str().expect("a field of a new token").to_owned();
    (field("token"), field("id"))
}

/// The valid tokens that `server` lists, by id.
fn listed_tokens(server: &Node) -> BTreeMap<String, Value> {
    let list = server.shoal(&["join-token", "list", "-o", "json"]).expect(0).out;
    let list: Value = serde_json::from_str(&list).expect("JSON");
    let items = list["items"].as_array().or(list.as_array()).expect("a list");
    items.iter().map(|token| (token["id"].as_str().expect("an id").to_owned(), token.clone())).collect()
}

/// Names of all nodes.
fn nodes(server: &Node) -> Vec<String> {
    server.shoal(&["get", "nodes", "-o", "name"]).expect(0).out.lines().map(str::to_owned).collect()
}

/// Starts `kind` on `directory` with a valid token.
async fn join(kind: &str, directory: TempDir, cluster: &Cluster, name: &str) -> Node {
    let token = cluster.token(kind);
    let flags = ["--name", name, "--join", &cluster.peer, "--token-file", text(&token)];
    if kind == "server" { Node::start_in(directory, &flags).await } else { Node::start_worker_in(directory, &flags).await }
}

/// Every file of a node's identity below `directory`, with its bytes.
fn identity_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut pending = vec![directory.join("control/identity"), directory.join("worker/identity")];
    while let Some(next) = pending.pop() {
        for entry in fs::read_dir(&next).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() { pending.push(path) } else { drop(files.insert(path.clone(), fs::read(path).expect("a file"))) }
        }
    }
    for name in ["node.json", "control/cluster.key"] {
        files.insert(directory.join(name), fs::read(directory.join(name)).expect("a server has this file"));
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_an_expired_join_token_and_accepts_a_valid_one_afterwards() {
    let cluster = Cluster::start(1, 0).await;
    for (kind, name) in [("server", "node-b"), ("worker", "node-c")] {
        let (expired, id) = token(&cluster.nodes[0], kind, &["--ttl", "1s"]);
        eventually("the expiry of the token", || async { (!listed_tokens(&cluster.nodes[0]).contains_key(&id)).then_some(()) }).await;
        let before = nodes(&cluster.nodes[0]);
        let directory = temporary_directory();
        let output = run_rejected(kind, directory.path(), &cluster, &expired).await;
        assert!(output.err.contains("E0609") && output.err.contains("its join token has expired"), "{output:?}");
        assert!(output.err.contains("shoal join-token create"), "{output:?}");
        assert!(!directory.path().join("data/node.json").exists(), "a rejected node has no identity");
        assert_eq!(nodes(&cluster.nodes[0]), before, "a rejected node was registered");
        let joined = join(kind, directory, &cluster, name).await;
        assert_eq!(nodes(&cluster.nodes[0]).len(), before.len() + 1);
        // A restart needs no token.
        let flags = ["--name", name, "--join", &cluster.peer];
        let directory = joined.cut_power();
        drop(if kind == "server" { Node::start_in(directory, &flags).await } else { Node::start_worker_in(directory, &flags).await });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_use_join_token_admits_one_node() {
    let cluster = Cluster::start(1, 0).await;
    let (once, id) = token(&cluster.nodes[0], "worker", &["--uses", "1"]);
    assert_eq!(listed_tokens(&cluster.nodes[0])[&id]["usesLeft"], 1);
    let first = temporary_directory();
    fs::write(first.path().join("token"), &once).expect("a token is written");
    let file = first.path().join("token");
    let first = Node::start_worker_in(first, &["--name", "node-b", "--join", &cluster.peer, "--token-file", text(&file)]).await;
    assert_eq!(listed_tokens(&cluster.nodes[0])[&id]["usesLeft"], 0);
    let directory = temporary_directory();
    let output = run_rejected("worker", directory.path(), &cluster, &once).await;
    assert!(output.err.contains("E0609") && output.err.contains("its join token is used up"), "{output:?}");
    assert!(!directory.path().join("data/node.json").exists());
    assert_eq!(nodes(&cluster.nodes[0]).len(), 2);
    // A node that has joined restarts with its token and uses nothing up.
    let flags = ["--name", "node-b", "--join", &cluster.peer, "--token-file", text(&file)];
    let restarted = Node::start_worker_in(first.cut_power(), &flags).await;
    let joined = join("worker", directory, &cluster, "node-c").await;
    assert_eq!(nodes(&cluster.nodes[0]).len(), 3);
    drop((restarted, joined));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_the_data_directory_of_another_cluster_unchanged() {
    let (cluster, other) = (Cluster::start(1, 0).await, Cluster::start(1, 1).await);
    let mut other_nodes = other.nodes;
    let name = |node: &Node| node.ready()["node"].as_str().expect("a name").to_owned();
    let worker = other_nodes.pop().expect("two nodes");
    let worker_name = name(&worker);
    let worker = worker.cut_power();
    let server = other_nodes.pop().expect("one node");
    let (server_name, server_flags) = (name(&server), server.flags().to_vec());
    let server = server.cut_power();
    let before = identity_files(&server.path().join("data"));
    let worker_identity = || fs::read(worker.path().join("data/node.json")).expect("a worker has an identity");
    let worker_before = worker_identity();
    for (kind, directory) in [("server", &server), ("worker", &worker)] {
        let good = fs::read_to_string(cluster.token(kind)).expect("a token");
        let output = run_rejected(kind, directory.path(), &cluster, &good).await;
        assert!(output.err.contains("E0609") && output.err.contains("and the token is for another"), "{output:?}");
        assert!(output.err.contains("help: omit the token"), "{output:?}");
    }
    assert_eq!((identity_files(&server.path().join("data")), worker_identity()), (before, worker_before));
    assert_eq!(nodes(&cluster.nodes[0]).len(), 1, "a rejected node was registered");

    // Both nodes still work in their own cluster.
    let server_flags: Vec<&str> = server_flags.iter().map(String::as_str).collect();
    let server = Node::start_in(server, &server_flags).await;
    let peer = server.ready()["peer"].as_str().expect("a server has a peer address").to_owned();
    let worker = Node::start_worker_in(worker, &["--name", &worker_name, "--join", &peer]).await;
    assert_eq!((name(&server), name(&worker)), (server_name, worker_name));
    assert_eq!(nodes(&server).len(), 2);
}

/// Roles of the members, in order of id.
fn roles(server: &Node) -> Option<Vec<String>> {
    let view = Cluster::view(server)?;
    view["members"].as_array()?.iter().map(|member| Some(member["role"].as_str()?.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn promotes_a_fourth_server_to_voter_on_request() {
    let mut cluster = Cluster::start(4, 0).await;
    cluster.join_worker("node-e").await;
    assert_eq!(roles(&cluster.nodes[0]).expect("a list"), ["voter", "voter", "voter", "learner"]);
    let promote = |index: usize, name: &str| cluster.nodes[index].shoal(&["member", "promote", name]);
    // Requests to any server work, also to the promoted one.
    let output = promote(1, "node-z").expect(6);
    assert!(output.err.contains("E0402") && output.err.contains("`node-z`"), "{output:?}");
    let output = promote(1, "node-e").expect(6);
    assert!(output.err.contains("E0402"), "a worker is no member: {output:?}");
    let promotions = || {
        let audit = cluster.nodes[0].shoal(&["audit", "-o", "json"]).expect(0).out;
        audit.matches("\"promote\"").count()
    };
    let before = promotions();
    let output = promote(2, "node-b").expect(0);
    assert!(output.out.contains("node-b is already a voter"), "{output:?}");
    assert_eq!(promotions(), before, "a voter was promoted again");

    let output = promote(3, "member/node-d").expect(0);
    assert!(output.out.contains("member/node-d: node-d votes") && !output.out.contains("already"), "{output:?}");
    cluster.until_members(4, 4).await;
    // Each attempt is logged: a learner that is unreachable for a moment is promoted again.
    assert!(promotions() > before, "the audit log has the promotion");
    eventually("four voters that tolerate one loss", || async {
        cluster.nodes[0].shoal(&["member", "list"]).err.contains("tolerates the loss of 1 member").then_some(())
    })
    .await;
    assert!(promote(0, "node-d").expect(0).out.contains("node-d is already a voter"));
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_server_keeps_the_chosen_number_of_voters() {
    let mut cluster = Cluster::start_with(3, &["--no-worker"]).await;
    for name in ["s4", "s5"] {
        cluster.join_server_with(name, &["--no-worker"]).await;
        cluster.nodes[0].until_says(&format!("member promote {name}"), "vote").await;
    }
    cluster.until_members(5, 5).await;
    drop(cluster.nodes.pop());
    cluster.join_server_with("s5", &["--no-worker", "--replace", "s5"]).await;
    cluster.nodes[0].until_says("member list", "tolerates the loss of 2 members").await;

    cluster.nodes[0].run("member demote s5").expect(0);
    cluster.until_members(5, 4).await;
    cluster.nodes[0].run("member remove s5 --yes").expect(0);
    drop(cluster.nodes.pop());
    cluster.join_server_with("s6", &["--no-worker"]).await;
    cluster.until_members(5, 5).await;

    cluster.nodes[0].run("member demote s6").expect(0);
    cluster.nodes[0].run("member demote s4").expect(0);
    cluster.until_members(5, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_prints_join_commands_without_tokens() {
    let node = Node::start().await;
    let log = eventually("the join commands", || {
        let log = node.log();
        async move { log.contains("shoal join-token create server").then_some(log) }
    })
    .await;
    assert!(log.contains("shoal join-token create worker"), "{log}");
    assert!(node.ready()["join"]["server"].as_str().is_some_and(|token| token.starts_with("SHOAL1-s-")));
    assert!(!log.contains("SHOAL1-"), "a token is in the log: {log}");
    let output = node.shoal(&["member", "list"]).expect(0);
    assert!(output.err.contains("next: shoal join-token create server"), "{output:?}");

    // A restarted server does not print the join commands again.
    let restarted = Node::start_in(node.cut_power(), &[]).await;
    assert_eq!(restarted.log().matches("shoal join-token create server").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_server_without_a_peer_port_prints_no_join_commands() {
    let directory = temporary_directory();
    let (data, log) = (directory.path().join("data"), directory.path().join("log"));
    let file = fs::File::create(&log).expect("a log file");
    let mut dev = std::process::Command::new(cluster_tests::binary());
    dev.args(["dev", "--data-dir", text(&data), "--http", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
    let mut dev = dev.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn().expect("shoal runs");
    let supervisor = rustix::process::Pid::from_child(&dev);
    let output = eventually("the members", || async {
        let output: CommandOutput = std::process::Command::new(cluster_tests::binary())
            .args(["member", "list", "--data-dir", text(&data)])
            .env("XDG_CONFIG_HOME", directory.path())
            .output()
            .expect("shoal runs")
            .into();
        (output.code == 0).then_some(output)
    })
    .await;
    rustix::process::kill_process(supervisor, rustix::process::Signal::TERM).expect("the supervisor runs");
    tokio::task::spawn_blocking(move || dev.wait()).await.expect("the task does not panic").expect("the child is reaped");
    assert!(output.err.contains("no other server can join") && output.err.contains("shoal server"), "{output:?}");
    let log = fs::read_to_string(log).expect("its log");
    assert!(!output.err.contains("join-token") && !log.contains("join-token"), "{output:?}\n{log}");
}
