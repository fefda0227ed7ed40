//! The commands that a new cluster prints for joining: they work as printed, and the documents show the same ones.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually,
    node::{CommandOutput, Node},
};
use tempfile::TempDir;

const DOCUMENT: &str = include_str!("../../../../docs/operate/cluster.md");

/// Several nodes share this machine, so none can use the default ports.
fn use_free_ports(command: &mut Command, directory: &Path, name: &str) {
    for port in ["SHOAL_API", "SHOAL_PEER", "SHOAL_MESH", "SHOAL_HTTP"] {
        command.env(port, "127.0.0.1:0");
    }
    command.env("SHOAL_NODE_NAME", name).env("SHOAL_READY_FILE", directory.join("ready.json")).stdin(Stdio::null());
}

/// Starts `shoal server` on a terminal whose output goes to the file `shown`.
async fn start_on_terminal(directory: TempDir) -> Node {
    let (shoal, data) = (binary(), directory.path().join("data"));
    let line = format!("exec '{}' server --data-dir '{}'", shoal.display(), data.display());
    // `script` is part of util-linux.
    let mut command = Command::new("script");
    command.args(["--quiet", "--flush", "--return", "--command", &line]).arg(directory.path().join("shown")).env("SHELL", "/bin/sh");
    use_free_ports(&mut command, directory.path(), "node-a");
    Node::spawn(directory, command).await
}

/// Runs the printed command `line` with an empty data directory.
async fn run_printed_command(line: &str, name: &str) -> Node {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("data");
    let mut words = line.split(' ');
    let (variable, token) = words.next().and_then(|word| word.split_once('=')).expect("the command starts with the token");
    assert_eq!(words.next(), Some("shoal"), "{line}");
    let mut command = Command::new(binary());
    command.env(variable, token);
    command.args(words.map(|word| if word == "/var/lib/shoal" { data.to_str().expect("a temporary path is text") } else { word }));
    use_free_ports(&mut command, directory.path(), name);
    Node::spawn(directory, command).await
}

/// `line` as in the documents: without its token, and with an example address.
fn as_documented(line: &str) -> String {
    let word = |word: &str| match word.split_once('=') {
        Some((variable, _)) => format!("{variable}=…"),
        None if word.starts_with("127.0.0.1:") => "10.0.0.1:7071".to_owned(),
        None => word.to_owned(),
    };
    line.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_join_commands_form_a_cluster() {
    let tried = Command::new("script").args(["--quiet", "--return", "--command", "true", "/dev/null"]).stdin(Stdio::null()).output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        test_support::skip("a terminal needs `script` of util-linux and a pty");
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let shown = directory.path().join("shown");
    let first = start_on_terminal(directory).await;
    let printed = |role: &'static str| {
        let shown = fs::read_to_string(&shown).unwrap_or_default();
        let is_it = |line: &&str| line.starts_with("SHOAL_JOIN_TOKEN=") && line.contains(&format!(" shoal {role} "));
        shown.lines().map(str::trim).find(is_it).map(str::to_owned)
    };
    let server = eventually("the command for servers", || async { printed("server") }).await;
    let worker = eventually("the command for workers", || async { printed("worker") }).await;
    for line in [&server, &worker] {
        assert!(DOCUMENT.contains(&as_documented(line)), "not in docs/operate/cluster.md: {}", as_documented(line));
    }

    let second = run_printed_command(&server, "node-b").await;
    let third = run_printed_command(&server, "node-c").await;
    let mut cluster = Cluster::from_nodes(vec![first, second, third]);
    cluster.until_members(3, 3).await;
    let worker_node = run_printed_command(&worker, "node-d").await;
    let output: CommandOutput = cluster.nodes[1].shoal(&["get", "nodes", "-o", "name"]).expect(0);
    assert_eq!(output.out.lines().count(), 4, "{output:?}");
    drop(worker_node);

    // The server is the only child of the terminal; SIGTERM must end it like Ctrl-C does.
    let mut first = cluster.nodes.remove(0);
    let shoal = first.children()[0];
    rustix::process::kill_process(shoal, rustix::process::Signal::TERM).expect("the server runs");
    assert_eq!(first.wait_for_exit().await, 0);
}
