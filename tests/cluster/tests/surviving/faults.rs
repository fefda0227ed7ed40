//! Killed processes cost at most the requests that they had in flight.

use cluster_tests::{
    cluster::until_in_flight,
    eventually, guest,
    load::Load,
    node::{self, Node},
    raw,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{fs, process::Stdio, sync::atomic::Ordering::Relaxed};

const CLIENTS: usize = 8;

fn hello() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: hello.localhost}}]\n",
        guest("hello").display()
    )
}

async fn start_serving_node() -> Node {
    let node = Node::start().await;
    node.apply(&hello()).expect(0);
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_worker_loses_only_requests_in_flight() {
    let node = start_serving_node().await;
    let load = Load::start(&node.http, "hello.localhost", CLIENTS);
    load.answered(200).await;
    let old_pid = node.child("worker").expect("a worker runs");
    node::kill(old_pid);
    eventually("another worker", || async { node.child("worker").filter(|pid| *pid != old_pid) }).await;
    load.answered(200).await;
    let counts = load.finish().await;
    assert_eq!((counts.refused.load(Relaxed), counts.bad_status.load(Relaxed)), (0, 0), "{counts:?}");
    // Each client has one request at a time: one may be in flight, and its next one may lie in a socket that the killed process had accepted.
    assert!(counts.broken.load(Relaxed) <= 2 * CLIENTS as u64, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_control_plane_does_not_affect_traffic() {
    let node = start_serving_node().await;
    let load = Load::start(&node.http, "hello.localhost", CLIENTS);
    load.answered(100).await;
    let old_pid = node.child("control-plane").expect("a control plane runs");
    node::kill(old_pid);
    load.answered(200).await;
    eventually("another control plane", || async { node.child("control-plane").filter(|pid| *pid != old_pid) }).await;
    eventually("an API that answers", || {
        let output = node.shoal(&["get", "apps"]);
        async move { (output.code == 0 && output.out.contains("hello")).then_some(()) }
    })
    .await;
    let counts = load.finish().await;
    assert_eq!((counts.refused.load(Relaxed), counts.bad_status.load(Relaxed), counts.broken.load(Relaxed)), (0, 0, 0), "{counts:?}");
    node.apply(&hello().replace("hello.localhost", "other.localhost")).expect(0);
    assert_eq!(raw::get(&node.http, "other.localhost", "/").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_supervisor_leaves_no_orphans_and_can_restart() {
    let node = start_serving_node().await;
    let children = node.children();
    assert!(children.len() >= 2, "a worker and a control plane: {children:?}");
    let directory = node.kill_supervisor();
    eventually("the exit of all children", || async { (!children.iter().copied().any(node::is_running)).then_some(()) }).await;
    let node = Node::start_in(directory, &[]).await;
    let answer = eventually("an answer after the restart", || async {
        raw::get(&node.http, "hello.localhost", "/").await.ok().filter(|answer| answer.status == 200)
    })
    .await;
    assert!(!answer.body.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_during_startup_leaves_no_processes() {
    let directory = start_serving_node().await.cut_power();
    let mut command = node::server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
    let mut supervisor = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the node starts");
    let pid = Pid::from_child(&supervisor);
    let children = eventually("both children", || async { Some(node::children_of(pid)).filter(|children| children.len() == 2) }).await;
    kill_process(pid, Signal::TERM).expect("the supervisor runs");
    eventually("the exit of the supervisor", || {
        let ended = supervisor.try_wait().expect("a child can be waited for");
        async move { ended }
    })
    .await;
    assert!(!children.into_iter().any(node::is_running));
}

/// The current value of `key` in the ready file of `node`.
fn ready_value(node: &Node, key: &str) -> Option<String> {
    let text = fs::read_to_string(node.data().with_file_name("ready.json")).ok()?;
    let ready: serde_json::Value = serde_json::from_str(&text).ok()?;
    ready[key].as_str().map(|url| url.trim_start_matches("http://").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_while_one_process_cannot_start() {
    for (broken, missing) in [("control/cluster.key", "api"), ("worker/identity", "http")] {
        let directory = start_serving_node().await.cut_power();
        let (path, away) = (directory.path().join("data").join(broken), directory.path().join("away"));
        fs::rename(&path, &away).expect("the file exists");
        let node = Node::start_in(directory, &[]).await;
        assert_eq!(ready_value(&node, missing), None, "{broken}");
        assert!(node.log().contains("E0617"), "{}", node.log());
        match ready_value(&node, "http") {
            Some(http) => assert_eq!(raw::get(&http, "hello.localhost", "/").await.expect("an answer").status, 200),
            None => drop(node.shoal(&["get", "apps"]).expect(0)),
        }
        fs::rename(&away, &path).expect("the file is restored");
        let http = eventually("both processes", || async { ready_value(&node, missing).and(ready_value(&node, "http")) }).await;
        eventually("the app", || async { raw::get(&http, "hello.localhost", "/").await.ok().filter(|answer| answer.status == 200) }).await;
        assert!(ready_value(&node, "api").is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_apply_survives_a_power_loss() {
    cluster_tests::shared_code::disable();
    let mut node = start_serving_node().await;
    for round in 0..3 {
        node.apply(
            &hello().replace("name: hello", &format!("name: hello-{round}")).replace("hello.localhost", &format!("r{round}.localhost")),
        )
        .expect(0);
        node = Node::start_in(node.cut_power(), &[]).await;
        let apps = node.shoal(&["get", "apps"]).expect(0).out;
        for earlier in 0..=round {
            assert!(apps.contains(&format!("hello-{earlier}")), "round {round}: {apps}");
        }
        assert_eq!(raw::get(&node.http, &format!("r{round}.localhost"), "/").await.unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_shutdown_completes_accepted_requests() {
    let mut node = Node::start().await;
    node.apply(&hello().replace(&guest("hello").display().to_string(), &guest("slow").display().to_string())).expect(0);
    let address = node.http.clone();
    let request = tokio::spawn(async move { raw::get(&address, "hello.localhost", "/?ms=6000").await });
    until_in_flight(&node).await;
    node.terminate();
    eventually("a refusal of new connections", || async {
        let refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
        tokio::net::TcpStream::connect(&node.http).await.err().map(refused).filter(|refused| *refused)
    })
    .await;
    assert!(!request.is_finished(), "the request ended before the listener closed");
    assert_eq!(node.wait_for_exit().await, 0);
    assert_eq!(request.await.unwrap().expect("the request is answered").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_inherits_no_environment_and_no_control_plane_files() {
    let node = start_serving_node().await;
    let worker = node.child("worker").expect("a worker runs").as_raw_nonzero();
    let environment = std::fs::read(format!("/proc/{worker}/environ")).unwrap();
    let environment = String::from_utf8_lossy(&environment);
    assert!(environment.contains("LISTEN_FDS="), "{environment}");
    assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some(), "the test has no variable that a worker could inherit");
    assert!(!environment.contains("CARGO_MANIFEST_DIR="), "{environment}");
    let open: Vec<_> =
        std::fs::read_dir(format!("/proc/{worker}/fd")).unwrap().filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok()).collect();
    assert!(!open.iter().any(|path| path.starts_with(node.data().join("control"))), "{open:?}");
}

/// Sequence numbers of the audit lines in the log of `node`, in order.
fn audit_sequences(node: &Node) -> Vec<u64> {
    let log = node.log();
    let audit = log.lines().filter(|line| line.contains(" audit: "));
    audit.filter_map(|line| line.split("sequence=").nth(1)?.split(' ').next()?.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_each_audit_entry_once_across_restarts() {
    let mut node = Node::start().await;
    for round in 0..4 {
        if round > 0 {
            node = Node::start_in(node.cut_power(), &[]).await;
        }
        let before = audit_sequences(&node).into_iter().max();
        node.shoal(&["token", "create", "--role", "viewer", &format!("ci-{round}")]).expect(0);
        eventually("the audit line and its saved position", || async {
            let last = audit_sequences(&node).last().copied();
            let saved = fs::read_to_string(node.data().join("control/audited")).ok()?.trim().parse().ok();
            (last > before && saved == last).then_some(())
        })
        .await;
    }
    let sequences = audit_sequences(&node);
    assert!(sequences.is_sorted_by(|one, next| one < next), "{sequences:?}");
}
