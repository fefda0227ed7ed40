//! Servers with empty disks and the same command line form exactly one cluster, also with a late start, a kill or a partition meanwhile.

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually, free_address,
    node::{self, CommandOutput, Node},
    proxy::Network,
    raw,
};
use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// Stopped servers that will form a cluster.
struct Machines {
    /// Directory of the formation token.
    token: TempDir,
    machines: Vec<Machine>,
}

struct Machine {
    name: String,
    /// Its address for the others.
    peer: String,
    /// Its listening address behind a proxy.
    listen_address: Option<String>,
    api: String,
    directory: TempDir,
}

/// A started server that the test does not wait for.
struct Started(Child);

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn temporary_directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a temporary path is text")
}

impl Machines {
    /// `machines[0]` is the first of the peers and thus the founder.
    fn new(count: usize) -> Self {
        let mut peers: Vec<String> = (0..count).map(|_| free_address()).collect();
        peers.sort();
        Self::at(peers.into_iter().map(|peer| (peer, None)))
    }

    /// The same behind proxies; also returns the index of each machine's proxy in the network.
    async fn behind_proxies(count: usize) -> (Self, Network, Vec<usize>) {
        let network = Network::default();
        let mut proxies = Vec::new();
        for number in 0..count {
            let listen = free_address();
            proxies.push((network.add_proxy(listen.clone()).await, listen, number));
        }
        proxies.sort();
        let numbers = proxies.iter().map(|(.., number)| *number).collect();
        let addresses = proxies.into_iter().map(|(proxy, listen, _)| (proxy, Some(listen)));
        (Self::at(addresses), network, numbers)
    }

    fn at(addresses: impl Iterator<Item = (String, Option<String>)>) -> Self {
        let token = temporary_directory();
        make_token(&token.path().join("token"));
        let names = (b'a'..).map(|letter| format!("node-{}", char::from(letter)));
        let machine =
            |(name, (peer, listen_address))| Machine { name, peer, listen_address, api: free_address(), directory: temporary_directory() };
        Self { token, machines: names.zip(addresses).map(machine).collect() }
    }

    fn peers(&self) -> String {
        self.machines.iter().map(|machine| machine.peer.clone()).collect::<Vec<_>>().join(",")
    }

    fn flags(&self, number: usize, peers: &str) -> Vec<String> {
        let Machine { name, peer, listen_address, api, .. } = &self.machines[number];
        let (token, count) = (self.token.path().join("token"), peers.split(',').count().to_string());
        let listen = listen_address.as_ref().unwrap_or(peer);
        let flags = ["--name", name, "--peer", listen, "--api", api, "--peers", peers, "--expect", &count, "--token-file", text(&token)];
        let advertised = listen_address.iter().flat_map(|_| ["--advertise-peer", peer]);
        flags.into_iter().chain(advertised).map(str::to_owned).collect()
    }

    /// Starts a machine without waiting until it is ready.
    fn start(&self, number: usize, peers: &str) -> Started {
        let directory = self.machines[number].directory.path();
        let mut command = node::node_command("server", &directory.join("data"), &directory.join("ready.json"));
        let log = fs::File::create(directory.join("first.log")).expect("a log file");
        command.args(["--mesh", "127.0.0.1:0"]).args(self.flags(number, peers)).stdout(Stdio::null()).stderr(log);
        Started(command.spawn().expect("the node starts"))
    }

    /// The log of a machine that [`Machines::start`] started.
    fn log(&self, number: usize) -> String {
        fs::read_to_string(self.machines[number].directory.path().join("first.log")).unwrap_or_default()
    }

    /// Starts all machines at once and waits until they are ready.
    async fn start_all(&mut self) -> Cluster {
        let peers = self.peers();
        let flags: Vec<_> = (0..self.machines.len()).map(|number| self.flags(number, &peers)).collect();
        let starts = self.machines.iter_mut().zip(flags).map(|(machine, flags)| {
            let directory = std::mem::replace(&mut machine.directory, temporary_directory());
            tokio::spawn(async move { start_in(directory, &flags).await })
        });
        let mut nodes = Vec::new();
        for start in starts.collect::<Vec<_>>() {
            nodes.push(start.await.expect("the task does not panic"));
        }
        Cluster::from_nodes(nodes)
    }
}

async fn start_in(directory: TempDir, flags: &[String]) -> Node {
    Node::start_in(directory, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await
}

fn make_token(path: &Path) {
    let output: CommandOutput =
        Command::new(cluster_tests::binary()).args(["formation-token", "create", "--out", text(path)]).output().expect("shoal runs").into();
    output.expect(0);
}

/// Waits until the server at `api` is not ready and reports `words` as the reason.
async fn until_waiting_for(api: &str, words: &str) {
    eventually(words, || async {
        let answer = raw::get(api, "localhost", "/readyz").await.ok()?;
        (answer.status == 503 && answer.body.contains(words)).then_some(())
    })
    .await;
}

/// Makes `node.json` of the stopped node in `directory` one of release 0.1, which did not record how a cluster began.
pub fn forget_beginning(directory: &Path) {
    let path = directory.join("data/node.json");
    let mut file: serde_json::Value = serde_json::from_slice(&fs::read(&path).expect("a member")).expect("JSON");
    file.as_object_mut().expect("an object").remove("beginning").expect("it was recorded");
    fs::write(path, file.to_string()).expect("written");
}

/// Runs a command that must fail.
pub async fn run_expecting_failure(command: Command) -> CommandOutput {
    let mut command = command;
    let output = tokio::task::spawn_blocking(move || CommandOutput::from(command.stdin(Stdio::null()).output().expect("shoal runs")));
    let output = tokio::time::timeout(DEADLINE, output).await.expect("the command exits in time").expect("the task does not panic");
    assert_ne!(output.code, 0, "{output:?}");
    output
}

#[tokio::test(flavor = "multi_thread")]
async fn three_empty_servers_form_one_cluster_and_a_wiped_one_founds_no_second() {
    let mut machines = Machines::new(3);
    let peers = machines.peers();
    let flags: Vec<_> = (0..3).map(|number| machines.flags(number, &peers)).collect();
    let mut cluster = machines.start_all().await;
    cluster.until_members(3, 3).await;
    cluster.until_all_answer().await;
    for node in &cluster.nodes {
        assert!(!node.data().join("control/formation.json").exists() && !node.data().join("control/invitation.json").exists());
    }
    // No uses of the token are left.
    let tokens = cluster.nodes[1].shoal(&["join-token", "list", "-o", "json"]).expect(0).out;
    let tokens: serde_json::Value = serde_json::from_str(&tokens).expect("JSON");
    let items = tokens["items"].as_array().or(tokens.as_array()).expect("a list").clone();
    let formed = items.iter().find(|token| token["by"] == "formation").expect("the founder creates a join token");
    assert_eq!((&formed["usesLeft"], &formed["role"]), (&serde_json::json!(0), &serde_json::json!("server")), "{formed}");

    // A restart with the same command line ignores the formation flags.
    let stopped = cluster.nodes.pop().expect("three").cut_power();
    let back = start_in(stopped, &flags[2]).await;
    assert!(back.log().contains("already belongs to a cluster: --expect and --peers are ignored"), "{}", back.log());
    cluster.nodes.push(back);
    cluster.until_members(3, 3).await;

    // The founder and another server are wiped in turn: neither founds a cluster or joins.
    for (number, flags) in [(0, &flags[0]), (2, &flags[2])] {
        let node = cluster.nodes.remove(usize::from(number == 2));
        drop(node.cut_power());
        let empty = temporary_directory();
        let mut command = node::node_command("server", &empty.path().join("data"), &empty.path().join("ready.json"));
        command.args(["--mesh", "127.0.0.1:0"]).args(flags);
        let output = run_expecting_failure(command).await;
        assert!(output.err.contains("E0621") && output.err.contains("shoal join-token create server"), "{output:?}");
        assert!(!empty.path().join("data/node.json").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_server_keeps_its_formation_flags_and_refuses_another_token() {
    let mut machines = Machines::new(2);
    let flags = machines.flags(0, &machines.peers());
    let mut cluster = machines.start_all().await;
    cluster.until_members(2, 1).await;
    cluster.nodes[0].shoal(&["node", "remove", "node-b", "--yes"]).expect(0);
    let stopped = cluster.nodes.remove(0).cut_power();
    let stopped = start_in(stopped, &flags).await.cut_power();

    let token = machines.token.path().join("token");
    fs::remove_file(&token).expect("removed");
    make_token(&token);
    let mut command = node::node_command("server", &stopped.path().join("data"), &stopped.path().join("ready.json"));
    command.args(["--mesh", "127.0.0.1:0"]).args(&flags);
    let output = run_expecting_failure(command).await;
    assert!(output.err.contains("E0621") && output.err.contains("was formed with a different token"), "{output:?}");

    // Without the list of members, which may be outdated, only the log shows that the cluster was formed.
    fs::remove_file(&token).expect("removed");
    forget_beginning(stopped.path());
    let _ = fs::remove_file(stopped.path().join("data/control/identity/members.json"));
    drop(start_in(stopped, &flags).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_after_a_late_start_and_a_kill() {
    let mut machines = Machines::new(3);
    let peers = machines.peers();
    let (first, late) = (machines.start(0, &peers), machines.machines[2].peer.clone());
    let second = machines.start(1, &peers);
    let apis: Vec<String> = machines.machines.iter().map(|machine| machine.api.clone()).collect();
    for api in &apis[..2] {
        until_waiting_for(api, &format!("{late} to answer")).await;
    }
    let socket = machines.machines[0].directory.path().join("data");
    let output: CommandOutput =
        Command::new(cluster_tests::binary()).args(["get", "nodes", "--data-dir", text(&socket)]).output().expect("shoal runs").into();
    assert!(output.code == 10 && output.err.contains("E0622") && output.err.contains(&late), "{output:?}");
    let progress = output.err.lines().next().unwrap_or_default();
    assert!(
        progress.starts_with("no answer yet: the server waits for ") && progress.contains(&late),
        "the progress comes before the timeout: {output:?}"
    );
    drop(first);
    until_waiting_for(&apis[1], &format!("{} to answer", machines.machines[0].peer)).await;
    drop(second);
    let cluster = machines.start_all().await;
    cluster.until_members(3, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_mismatched_peers_and_tokens_until_they_are_fixed() {
    let mut machines = Machines::new(3);
    let peers = machines.peers();
    let two = peers.rsplit_once(',').expect("three").0.to_owned();
    let api = machines.machines[0].api.clone();
    let first = machines.start(0, &peers);
    let second = machines.start(1, &two);
    until_waiting_for(&api, "to have the same --peers: it has").await;
    let right = fs::read_to_string(machines.token.path().join("token")).expect("a token");
    fs::remove_file(machines.token.path().join("token")).expect("removed");
    make_token(&machines.token.path().join("token"));
    let third = machines.start(2, &peers);
    until_waiting_for(&api, "to have the same formation token").await;
    let log = eventually("both codes in the log", || {
        let log = machines.log(0);
        async move { (log.contains("E0619") && log.contains("E0620")).then_some(log) }
    })
    .await;
    assert!(log.contains("the cluster cannot be formed with these settings"), "{log}");
    drop((first, second, third));
    fs::write(machines.token.path().join("token"), right).expect("written");
    machines.start_all().await.until_members(3, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_contradictory_formation_flags() {
    let machines = Machines::new(2);
    let token = machines.token.path().join("token");
    let run = async |flags: &[&str]| {
        let empty = temporary_directory();
        let mut command = node::server_command(&empty.path().join("data"), &empty.path().join("ready.json"));
        command.args(flags);
        run_expecting_failure(command).await
    };
    let output = run(&["--expect", "2", "--peers", "127.0.0.1:1,127.0.0.1:2"]).await;
    assert!(output.err.contains("E0619") && output.err.contains("shoal formation-token create"), "{output:?}");
    let output = run(&["--join", "127.0.0.1:1", "--token-file", text(&token)]).await;
    assert!(output.err.contains("E0609") && output.err.contains("it is used with --expect and --peers"), "{output:?}");
}

/// When the network blocks one direction, and the expected behavior.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    /// From the start; all servers wait, and no server founds a cluster.
    BlocksFormation,
    /// From the start; the cluster still forms.
    Harmless,
    /// After the founder has created the CA; formation completes after the network heals.
    AfterFounding,
}

/// Checks that three servers form one cluster while messages from `sender` to `receiver` are blocked for a while.
async fn check_formation(sender: usize, receiver: usize, when: Partition) {
    if !Network::can_partition() {
        return;
    }
    let (mut machines, network, proxies) = Machines::behind_proxies(3).await;
    let peers: Vec<String> = machines.machines.iter().map(|machine| machine.peer.clone()).collect();
    let apis: Vec<String> = machines.machines.iter().map(|machine| machine.api.clone()).collect();
    let data: Vec<_> = machines.machines.iter().map(|machine| machine.directory.path().join("data")).collect();
    let start_partition = || network.block(proxies[sender], proxies[receiver]);
    if when != Partition::AfterFounding {
        start_partition();
    }
    let forming = tokio::spawn(async move { machines.start_all().await });
    match when {
        Partition::BlocksFormation => {
            // Requests of one server are lost, and so are the responses to the other.
            until_waiting_for(&apis[sender], &format!("{} to answer", peers[receiver])).await;
            until_waiting_for(&apis[receiver], &format!("{} to answer", peers[sender])).await;
            let third = 3 - sender - receiver;
            until_waiting_for(&apis[third], &format!("{}, the first of the peers, to create", peers[0])).await;
            for data in &data {
                assert!(!data.join("node.json").exists() && !data.join("control/formation.json").exists(), "{}", data.display());
            }
        }
        Partition::AfterFounding => {
            let has_started = || ["control/formation.json", "node.json"].iter().any(|name| data[0].join(name).exists());
            eventually("the start of the formation", || async { has_started().then_some(()) }).await;
            start_partition();
            eventually("a waiting server, or the cluster", || async {
                let answer = raw::get(&apis[0], "localhost", "/readyz").await.ok()?;
                (answer.status == 200 || answer.body.contains("to answer") || answer.body.contains("to bind itself")).then_some(())
            })
            .await;
        }
        Partition::Harmless => {
            for api in &apis {
                eventually("the cluster", || async { (raw::get(api, "localhost", "/readyz").await.ok()?.status == 200).then_some(()) })
                    .await;
            }
        }
    }
    network.heal();
    let cluster = forming.await.expect("the servers start");
    cluster.until_members(3, 3).await;
    cluster.until_all_answer().await;
    let mut ids = Vec::new();
    for node in &cluster.nodes {
        ids.push(eventually("a member list", || async { Cluster::view(node) }).await["id"].to_string());
    }
    assert!(ids.iter().all(|id| *id == ids[0]), "more than one cluster: {ids:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_waits_for_a_server_whose_messages_are_lost() {
    check_formation(1, 0, Partition::BlocksFormation).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_waits_for_a_server_that_does_not_receive_it() {
    check_formation(0, 2, Partition::BlocksFormation).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_after_founding_creates_no_second_cluster() {
    check_formation(0, 1, Partition::AfterFounding).await;
    check_formation(2, 0, Partition::AfterFounding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_while_two_other_servers_are_partitioned() {
    check_formation(1, 2, Partition::Harmless).await;
}
