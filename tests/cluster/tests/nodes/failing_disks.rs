//! A leader that cannot write hands over while a majority can. Snapshots without a leader, and to pipes.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    disk::Disk,
    eventually,
    node::{CommandOutput, Node, kill},
    raw,
    store::{self, STORE},
};
use http_body_util::Full;
use rustix::process::{Signal, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::history::{AUTH, deploy, until_status};

const FALLBACK: &str = "following another server";
const RETURNED: &str = "following the local control plane again";

const CONFIG: &str = "{apiVersion: shoal.dev/v1, kind: Config, metadata: {name: c}, spec: {data: {a: b}}}";

/// A fault in every fsync of a process, until it is dropped.
struct FsyncFault(Child);

impl FsyncFault {
    /// `fault` is an argument of `strace --inject`. `None` if the test is skipped.
    async fn inject(node: &Node, fault: &str) -> Option<Self> {
        Self::inject_into(node, "control-plane", fault).await
    }

    async fn inject_into(node: &Node, role: &str, fault: &str) -> Option<Self> {
        let pid = node.child(role).expect("the process runs").as_raw_nonzero().to_string();
        let log = node.write(&format!("strace-{role}.log"), "");
        let mut command = Command::new("strace");
        command.args(["-f", "-p", &pid, "--trace=fsync,fdatasync", &format!("--inject=fsync,fdatasync:{fault}")]);
        let Ok(mut tracer) = command.stderr(fs::File::create(&log).expect("a file")).spawn().map(Self) else {
            test_support::skip("there is no strace; on Debian: apt-get install strace");
            return None;
        };
        let is_attached = || fs::read_to_string(&log).is_ok_and(|text| text.contains("attached"));
        eventually("strace", || std::future::ready((is_attached() || matches!(tracer.0.try_wait(), Ok(Some(_)))).then_some(()))).await;
        if !is_attached() {
            test_support::skip("strace lacks the permission to attach");
            return None;
        }
        Some(tracer)
    }
}

impl Drop for FsyncFault {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn name(node: &Node) -> &str {
    node.ready()["node"].as_str().expect("a node has a name")
}

/// Applies a site whose only page is `page`, without waiting for its rollout.
fn apply_site(node: &Node, page: &str) -> CommandOutput {
    node.write("site/index.html", page);
    let spec = "{components: {web: {source: ./site, routes: [{host: site.localhost}]}}}";
    node.write("site.yaml", &format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: site}}, spec: {spec}}}"));
    node.run("apply -f site.yaml --detach")
}

async fn until_succeeds(what: &str, command: impl Fn() -> CommandOutput) {
    eventually(what, || std::future::ready((command().code == 0).then_some(()))).await;
}

/// Counts the transfers that an artifact caused. The leader alone does not show them: a busy machine causes elections too.
fn hand_overs(cluster: &Cluster) -> usize {
    cluster.nodes.iter().map(|node| node.log().matches("asked another server to take over leadership").count()).sum()
}

/// Makes every new artifact fail on `node`, while its log works.
fn break_artifact_store(node: &Node) {
    fs::rename(node.data().join("control/artifacts/tmp"), node.data().join("moved")).expect("the directory exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_that_cannot_store_an_artifact_hands_over_only_to_a_majority_that_can() {
    let cluster = Cluster::start(3, 0).await;
    apply_site(&cluster.nodes[1], "healthy").expect(0);
    assert_eq!(hand_overs(&cluster), 0);

    let first = cluster.leader().await;
    break_artifact_store(&cluster.nodes[first]);
    apply_site(&cluster.nodes[first], "one fault").expect(0);
    let second = cluster.leader().await;
    let transfers = hand_overs(&cluster);
    assert!(second != first && transfers > 0);

    break_artifact_store(&cluster.nodes[second]);
    let healthy = &cluster.nodes[3 - first - second];
    let error = apply_site(healthy, "two faults").expect(1).err;
    for broken in [first, second] {
        let cause = format!("server {} cannot write to its disk: cannot store the artifact: No such file", name(&cluster.nodes[broken]));
        assert!(error.contains("E0406") && error.contains(&cause), "{error}");
    }
    break_artifact_store(healthy);
    assert!(apply_site(healthy, "three faults").expect(1).err.contains("E0406"));
    healthy.apply(CONFIG).expect(0);
    assert_eq!(hand_overs(&cluster), transfers);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_server_with_the_full_disk() {
    let (disk, directory) = Disk::with_bytes(320 << 20);
    if !disk.is_mounted() {
        return test_support::skip("free space cannot be limited without the permission to mount");
    }
    let node = Node::start_in(directory, &["--name", "full"]).await;
    node.apply(STORE).expect(0);
    node.run("store set data/notes a kept").expect(0);
    disk.fill(node.child("control-plane").expect("the control plane runs"));
    for output in [node.apply(CONFIG), apply_site(&node, "new"), node.run("store set data/notes a refused")] {
        assert!(["E0406", "server full cannot write to its disk", "space"].iter().all(|text| output.err.contains(text)), "{output:?}");
    }
}

/// Gives the leader of both groups `fault`, and waits until both groups have accepted a write.
async fn write_despite(fault: &str) -> Option<(FsyncFault, Cluster)> {
    let cluster = Cluster::start(3, 0).await;
    let (healthy, broken) = (&cluster.nodes[0], &cluster.nodes[1]);
    healthy.apply(STORE).expect(0);
    store::until_voters(&cluster, 3).await;
    until_succeeds("the transfer", || healthy.run("member transfer node-b")).await;
    assert_eq!((cluster.leader().await, store::until_voters(&cluster, 3).await), (1, 1));
    let fault = FsyncFault::inject(broken, fault).await?;
    until_succeeds("a write to the Store", || healthy.run("store set data/notes a during")).await;
    until_succeeds("a change", || healthy.apply(CONFIG)).await;
    Some((fault, cluster))
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_hanging_fsync_hands_over_both_groups_and_recovers() {
    let Some((fault, cluster)) = write_despite("delay_enter=600s").await else { return };
    let (healthy, stalled) = (&cluster.nodes[0], &cluster.nodes[1]);
    apply_site(healthy, "new").expect(0);
    for metric in ["shoal_log_writable 0", "shoal_store_log_writable 0", "shoal_store_leads 0"] {
        store::until_metric(stalled, metric).await;
    }
    assert!(cluster.leader().await != 1 && store::until_voters(&cluster, 3).await != 1);
    until_succeeds("a write through the former leader", || stalled.run("store set data/notes a forwarded")).await;
    drop(fault);
    store::until_metric(stalled, "shoal_log_writable 1").await;
    stalled.until_says("store get data/notes a", "forwarded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_of_a_server_with_hanging_fsync_gets_new_auth_also_after_a_restart() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let healthy = &cluster.nodes[leader];
    let stalled = &cluster.nodes[(leader + 1) % 3];
    deploy(healthy, "shop", "");
    until_status(stalled, "shop", 200).await;
    let Some(_fault) = FsyncFault::inject(stalled, "delay_enter=600s").await else { return };
    healthy.apply(CONFIG).expect(0);
    store::until_metric(stalled, "shoal_log_writable 0").await;
    deploy(healthy, "shop", AUTH);
    until_status(stalled, "shop", 401).await;
    kill(stalled.child("worker").expect("the worker runs"));
    deploy(healthy, "new", "");
    until_status(stalled, "new", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_token_reaches_no_store_or_log_through_a_server_with_hanging_fsync() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let healthy = &cluster.nodes[leader];
    let stalled = &cluster.nodes[(leader + 1) % 3];
    healthy.apply(STORE).expect(0);
    store::until_voters(&cluster, 3).await;
    let token = healthy.run("token create leaver --role admin").expect(0).out;
    let status = async |method: &str| {
        let request = http::Request::builder().method(method).uri(format!("{}/a", store::KEYS));
        let request = request.header("host", "localhost").header("authorization", format!("Bearer {}", token.trim()));
        raw::send(&stalled.api, request.body(Full::default()).expect("a request")).await.expect("an answer").status
    };
    assert_eq!(status("PUT").await, 201);
    deploy(healthy, "shop", "");
    let mut logs = TcpStream::connect(&stalled.api).await.expect("a connection");
    let headers = format!("host: localhost\r\nconnection: close\r\nauthorization: Bearer {}\r\n", token.trim());
    logs.write_all(format!("GET /v1/logs?app=shop&follow=true HTTP/1.1\r\n{headers}\r\n").as_bytes()).await.expect("a request");
    let mut status_line = [0; 12];
    logs.read_exact(&mut status_line).await.expect("a response");
    assert_eq!(&status_line, b"HTTP/1.1 200");
    let Some(_fault) = FsyncFault::inject(stalled, "delay_enter=600s").await else { return };
    healthy.apply(CONFIG).expect(0);
    store::until_metric(stalled, "shoal_log_writable 0").await;
    let listed = healthy.run("token list -o name").expect(0).out;
    healthy.run(&format!("token revoke {}", listed.trim().trim_start_matches("token/"))).expect(0);
    for method in ["GET", "DELETE"] {
        assert!([401, 503].contains(&status(method).await), "{method}");
    }
    timeout(DEADLINE, logs.read_to_end(&mut Vec::new())).await.expect("the open stream ends").expect("it is readable");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_is_pinned_to_a_server_with_hanging_fsync_keeps_its_store() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let healthy = &cluster.nodes[leader];
    let stalled = &cluster.nodes[(leader + 1) % 3];
    let pinned = format!("{{replicas: 1}}, placement: {{nodeSelector: {{node: {}}}}}", name(stalled));
    healthy.apply(&store::notes().replace("{perNode: true}", &pinned)).expect(0);
    store::until_voters(&cluster, 3).await;
    let round_trip = async |value: &str| {
        until_succeeds("a write", || healthy.run(&format!("store set data/notes a {value}"))).await;
        let read = || async { store::request(&healthy.http, "GET", "/a", &[], "").await.ok().filter(|answer| answer.status == 200) };
        assert_eq!(eventually("a read", read).await.body, value);
    };
    round_trip("healthy").await;
    let Some(_logs) = FsyncFault::inject(stalled, "delay_enter=600s").await else { return };
    let Some(_assignment) = FsyncFault::inject_into(stalled, "worker", "delay_enter=600s").await else { return };
    round_trip("forwarded").await;
    // This rollout needs new code on every node.
    deploy(healthy, "shop", "");
    healthy.until_says("get nodes", "disk-full").await;
    round_trip("moved").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_of_a_server_follows_another_server_only_while_its_control_plane_hangs() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let healthy = &cluster.nodes[leader];
    let hanging = &cluster.nodes[(leader + 1) % 3];
    deploy(healthy, "shop", "");
    let process = hanging.child("control-plane").expect("the control plane runs");
    let peers = hanging.data().join("worker/identity/peers.json");
    eventually("the saved servers", || async { peers.exists().then_some(()) }).await;
    kill_process(process, Signal::STOP).expect("the process exists");
    kill(hanging.child("worker").expect("the worker runs"));
    healthy.run("delete app shop --yes --detach").expect(0);
    until_status(hanging, "shop", 404).await;
    assert!(hanging.log().contains(FALLBACK));
    kill_process(process, Signal::CONT).expect("the process exists");
    let is_local = |log: String| log.rfind(RETURNED) >= log.rfind(FALLBACK);
    eventually("local streams", || async { cluster.nodes.iter().map(Node::log).all(is_local).then_some(()) }).await;
    deploy(healthy, "new", "");
    until_status(hanging, "new", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_through_an_idle_leader_with_hanging_fsync_succeeds() {
    let cluster = Cluster::start(3, 0).await;
    let first = cluster.leader().await;
    let Some(_fault) = FsyncFault::inject(&cluster.nodes[first], "delay_enter=600s").await else { return };
    apply_site(&cluster.nodes[first], "new").expect(0);
    assert_ne!(cluster.leader().await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_after_io_errors_on_the_leader() {
    let Some((_fault, cluster)) = write_despite("error=EIO").await else { return };
    until_succeeds("a deployment", || apply_site(&cluster.nodes[0], "new")).await;
    cluster.nodes[0].until_says("store get data/notes a", "during").await;
    assert!(cluster.nodes[1].log().contains("Input/output error"));
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_without_a_leader_is_saved_with_a_warning_and_replaces_no_backup() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.nodes[0].apply(CONFIG).expect(0);
    cluster.nodes[0].run("snapshot export-key key --data-dir data").expect(0);
    assert!(!cluster.nodes[0].run("snapshot save current.backup").expect(0).err.contains("warning"));
    cluster.nodes[0].run("snapshot save current.backup --yes").expect(0);
    cluster.nodes.truncate(1);
    let node = &cluster.nodes[0];
    let noted = node.data().join("control/backed-up");
    fs::remove_file(&noted).expect("the current snapshot counts as a backup");
    let saved = node.run("snapshot save last.backup").expect(0);
    assert!(saved.err.contains("may lack recent changes: it comes from node-a") && !noted.exists(), "{saved:?}");
    let backup = || fs::read(node.data().with_file_name("current.backup")).expect("the backup exists");
    let before = backup();
    let refused = node.run("snapshot save current.backup --yes").expect(1);
    assert!(refused.err.contains("save to a new file") && backup() == before, "{refused:?}");
    node.write("empty.backup", "");
    node.run("snapshot save empty.backup --yes").expect(0);
    node.run("snapshot restore last.backup --key-file data/control/cluster.key --data-dir restored").expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_is_written_to_standard_output_and_named_pipes() {
    let node = Node::start().await;
    node.run("snapshot export-key key --data-dir data").expect(0);
    let at = |name: &str| node.data().with_file_name(name);
    let restore = |name: &str, bytes: &[u8]| {
        fs::write(at("copy"), bytes).expect("written");
        node.run(&format!("snapshot restore copy --key-file data/control/cluster.key --data-dir {name}")).expect(0);
    };
    for (name, target) in [("dash", "-"), ("descriptor", "/proc/self/fd/1")] {
        let output = node.command(&["snapshot", "save", target]).output().expect("shoal runs");
        assert!(output.status.success() && !at("-").exists(), "{}", String::from_utf8_lossy(&output.stderr));
        restore(name, &output.stdout);
    }
    let pipe = at("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
    let reader = std::thread::spawn(move || fs::read(pipe).expect("readable"));
    node.run("snapshot save pipe").expect(0);
    assert!(!at("pipe").is_file());
    restore("named", &reader.join().expect("the reader ends"));

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let closed = node.command(&["snapshot", "save", "-"]).stdout(Stdio::from(writer)).output().expect("shoal runs");
    assert!(CommandOutput::from(closed).expect(1).err.contains("cannot write to standard output"));
}
