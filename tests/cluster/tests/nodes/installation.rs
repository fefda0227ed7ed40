//! A node as the package sets it up: the users and capabilities of its unit, the mount of its data, and flags that come too late.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    process::Command,
};

use bytes::Bytes;
use cluster_tests::{
    cluster::{Cluster, hello},
    disk::Disk,
    eventually, guest,
    node::{self, Node},
    raw,
};
use http_body_util::Full;
use rustix::process::Pid;

use crate::formation::{forget_beginning, run_expecting_failure};

/// In the range that neither Debian nor systemd assigns.
const SERVER_USER: u32 = 60_771;

/// `program` as the unit starts it, but without systemd.
fn as_service(program: &Command) -> Command {
    let unit = include_str!("../../../../deploy/systemd/shoal.service");
    let granted = unit.lines().find_map(|line| line.strip_prefix("AmbientCapabilities=")).expect("the unit has some");
    let granted = granted.to_lowercase().replace("cap_", "+").replace(' ', ",");
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={SERVER_USER}"), format!("--regid={SERVER_USER}"), "--clear-groups".to_owned()]);
    command.args([format!("--inh-caps={granted}"), format!("--ambient-caps={granted}")]);
    command.arg(program.get_program()).args(program.get_args());
    command
}

/// The user id and the permitted capabilities of a process.
fn privileges(process: Pid) -> (u32, u64) {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero())).expect("it runs");
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()).expect("a field");
    (field("Uid:").parse().expect("a number"), u64::from_str_radix(field("CapPrm:"), 16).expect("a mask"))
}

#[tokio::test(flavor = "multi_thread")]
async fn service_runs_components_from_noexec_under_another_user() {
    let (disk, directory) = Disk::with_bytes(1 << 30);
    let succeeds = |command: &mut Command| command.status().is_ok_and(|status| status.success());
    if !disk.is_mounted() || !succeeds(&mut as_service(&Command::new("true"))) {
        test_support::skip("needs the right to mount and to become another user");
        return;
    }
    let data = directory.path().join("data");
    assert!(succeeds(Command::new("mount").args(["-o", "remount,noexec"]).arg(&data)));
    // The files are root's, as after `sudo shoal snapshot restore`.
    let directory = Node::start_in(directory, &[]).await.cut_power();
    chown(&data, Some(SERVER_USER), Some(SERVER_USER)).expect("root may");
    let command = as_service(&node::server_command(&data, &directory.path().join("ready.json")));
    let node = Node::spawn(directory, command).await;

    node.apply(&hello(&guest("hello"), "")).expect(0);
    assert_eq!(raw::get(&node.http, "hello.localhost", "/served").await.expect("an answer").status, 200);
    eventually("the log of the worker", || async { node.shoal(&["logs", "hello", "--access"]).out.contains("/served").then_some(()) })
        .await;

    assert_eq!(privileges(node.child("control-plane").expect("it runs")), (SERVER_USER, 0));
    let (worker, capabilities) = privileges(node.child("worker").expect("it runs"));
    assert!(worker != 0 && worker != SERVER_USER && capabilities == 0, "{worker} {capabilities:x}");
    let control = fs::metadata(data.join("control")).expect("it is there");
    assert_eq!((control.uid(), control.mode() & 0o777), (SERVER_USER, 0o700));
    let report = node.command(&["doctor", "--data-dir"]).arg(&data).output().expect("shoal runs");
    let report = String::from_utf8_lossy(&report.stdout);
    assert!(report.contains("mounted with noexec") && report.contains(&format!("belong to {SERVER_USER}")), "{report}");
    assert_eq!(node.stop().await, 0);
}

async fn check_refused(directory: &Path, flags: &[&str], code: &str) {
    let mut command = node::server_command(&directory.join("data"), &directory.join("ready.json"));
    command.args(flags);
    let output = run_expecting_failure(command).await;
    assert!(output.err.contains(code) && output.err.contains("help:"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_founder_refuses_another_cluster_until_its_own_has_grown() {
    const FORM: [&str; 4] = ["--expect", "3", "--peers", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"];
    const JOIN: [&str; 2] = ["--join", "127.0.0.1:1"];
    let mut other = Cluster::bootstrap().await;
    let token = other.token("server");
    let directory = Node::start().await.cut_power();
    check_refused(directory.path(), &FORM, "E0621").await;
    check_refused(directory.path(), &JOIN, "E0621").await;
    check_refused(directory.path(), &["--token-file", token.to_str().expect("text")], "E0609").await;
    forget_beginning(directory.path());
    check_refused(directory.path(), &FORM, "E0621").await;
    drop(Node::start_in(directory, &["--expect", "1", "--peers", "127.0.0.1:1"]).await);

    other.join_server("node-b").await;
    other.until_members(2, 1).await;
    let founder = other.nodes.remove(0).cut_power();
    let founder = Node::start_in(founder, &JOIN).await.cut_power();
    drop(Node::start_in(founder, &FORM).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_proxy_of_the_owner_need_a_token() {
    let node = Node::start().await;
    let token = node.shoal(&["token", "create", "ana", "--role", "viewer"]).expect(0).out;
    let bearer = format!("Bearer {}", token.trim());
    for (headers, expected) in [
        (vec![], 200),
        (vec![("x-forwarded-for", "192.0.2.1")], 401),
        (vec![("forwarded", "for=192.0.2.1")], 401),
        (vec![("x-forwarded-for", "192.0.2.1"), ("authorization", bearer.as_str())], 200),
    ] {
        let request = http::Request::get("/v1/nodes").header("host", "localhost");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let answer = raw::send(&node.api, request.body(Full::new(Bytes::new())).expect("a request")).await.expect("an answer");
        assert_eq!(answer.status, expected, "{headers:?}: {}", answer.body);
    }
}
