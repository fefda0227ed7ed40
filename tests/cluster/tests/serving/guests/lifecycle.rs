//! A program that cannot start fails its deploy, and timers run between requests only in the serving revision.
//! The programs are in tests/parity. Each connects to a database when it starts, and sends it `KEY` at every tick. The
//! key `x` fails every request.

use std::{fs, path::Path};

use cluster_tests::{
    engines, eventually, guest,
    node::{CommandOutput, Node},
    raw,
};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpSocket, TcpStream},
    time::{Duration, timeout},
};

use crate::guests::parity::{self, run, shoal};

/// Shorter than the idle timeout and the watch, which would end the sandbox of the standby anyway.
const DEADLINE: Duration = Duration::from_secs(55);

/// More ticks than a program makes while it starts.
const TICKS: usize = 20;

/// Deploys the project with the manifest of `shoal init`.
pub async fn check(node: &Node, project: &Path) {
    assert!(shoal(project, "init --name ticker").expect(0).err.contains("one long-lived process"));
    // Bound, but not listening yet.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (port, manifest) = (socket.local_addr().unwrap().port(), project.join("app.yaml"));
    let written = fs::read_to_string(&manifest).unwrap().replace("      env:", "      # env:");
    let apply = |key: &str, flag: &str| -> CommandOutput {
        let settings = format!("      env: {{KEY: '{key}', DATABASE: '{port}'}}\n      egress: {{allow: ['tcp://127.0.0.1:{port}']}}\n");
        fs::write(&manifest, format!("{written}{settings}")).unwrap();
        run(node.command(&["apply", "--accept-permissions", flag, "-f"]).arg(&manifest))
    };
    let assert_fails = |applied: CommandOutput| {
        let said = format!("{}{}", applied.out, applied.err);
        assert!(applied.code == 8 && said.contains("cannot start") && said.contains("KEY is empty"), "{applied:?}");
    };
    let visit = async || raw::get(&node.http, "ticker.localhost", "/").await.unwrap().body;

    assert_fails(apply("", "--build"));
    assert_fails(apply("", "--timeout=2m"));
    apply("a", "--detach").expect(0);
    node.until_says("why ticker", &format!("waits for localhost:{port}")).await;
    let database = socket.listen(16).unwrap();
    let mut first = ticking(&database, b'a').await;
    eventually("the first visit", || async { (visit().await == "a 1").then_some(()) }).await;

    assert_fails(apply("", "--timeout=2m"));
    assert_eq!(visit().await, "a 2", "the old revision keeps its state, and has seen no wake request");

    apply("b", "--timeout=2m").expect(0);
    let _second = ticking(&database, b'b').await;
    timeout(DEADLINE, first.read_to_end(&mut Vec::new())).await.expect("the standby stops ticking").unwrap();
    assert_eq!(visit().await, "b 1");
    assert!(!node.run("logs ticker").out.contains("are suspended"));

    apply("x", "--timeout=2m").expect(0);
    let mut failing = ticking(&database, b'x').await;
    let first_good = eventually("the rollback", || async { Some(visit().await).filter(|body| body.starts_with("b ")) }).await;
    assert_eq!(first_good, "b 1", "the old revision has started again");
    timeout(DEADLINE, failing.read_to_end(&mut Vec::new())).await.expect("the failed revision stops ticking").unwrap();
    assert_eq!(visit().await, "b 2");
}

/// The database of the project is gone, so its component has never started when another component of the app changes.
async fn check_waiting_sibling(node: &Node, project: &Path) {
    let manifest = project.join("app.yaml");
    let written = fs::read_to_string(&manifest).unwrap().replace("ticker", "pair");
    for revision in 1..=2 {
        let front = format!("{{source: {}, env: {{V: '{revision}'}}, routes: [{{host: front.localhost}}]}}", guest("hello").display());
        fs::write(&manifest, format!("{written}    front: {front}\n")).unwrap();
        run(node.command(&["apply", "--accept-permissions", "--detach", "-f"]).arg(&manifest)).expect(0);
        node.until_says("why pair", &format!("1 of 2 instances of r{revision} are ready; pair/web.1 waits for localhost:")).await;
        node.until_says("events app/pair", "takes requests").await;
        assert_eq!(raw::get(&node.http, "front.localhost", "/").await.unwrap().status, 200);
    }
}

/// No standby can be asked, and no request need fail.
pub async fn check_rollbacks(node: &Node) {
    const HOST: &str = "faulty.localhost";
    const KEPT: &str = "{mode: concurrent, sandboxes: 1, maxRequests: 0, keepRunning: true}";
    let project = parity::directory_with(&[("app.ts", include_str!("../../../../parity/javascript/faulty.ts"))]);
    shoal(project.path(), "componentize app.ts").expect(0);
    let source = project.path().join("app.wasm");
    let apply = |fault: &str, reuse: &str| {
        // A hang shows only at the timeout.
        let limit = if fault == "hang" { ", timeout: 10s" } else { "" };
        let settings = format!("scale: {{replicas: 1}}, reuse: {reuse}, env: {{FAULT: {fault}}}, routes: [{{host: {HOST}{limit}}}]");
        let spec = format!("{{components: {{web: {{source: {}, {settings}}}}}}}", source.display());
        node.apply_with_permissions(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: faulty}}, spec: {spec}}}"))
    };
    let until_served_by = async |fault: &str| {
        let visit = || timeout(Duration::from_secs(2), raw::get(&node.http, HOST, "/"));
        eventually(fault, || async { visit().await.ok()?.ok().filter(|answer| answer.body == fault) }).await
    };
    let assert_rolled_back = |reason: &str| {
        let waited = node.run("wait app/faulty --for stable");
        assert!(waited.code == 3 && format!("{}{}", waited.out, waited.err).contains(reason), "{waited:?}");
    };
    apply("healthy", KEPT).expect(0);
    until_served_by("healthy").await;

    // The new revision has several sandboxes, but the old revision must not answer beside it.
    apply("error", "{mode: concurrent}").expect(0);
    assert_eq!(until_served_by("error").await.status, 500);
    until_served_by("healthy").await;
    assert_rolled_back("GET / (500)");

    apply("crash", KEPT);
    assert_rolled_back("lost its memory each time");
    // A slow start must not make it a slow path.
    for _ in 0..100 {
        until_served_by("healthy").await;
    }

    apply("hang", KEPT).expect(0);
    let visit = || timeout(Duration::from_secs(2), raw::get(&node.http, HOST, "/"));
    eventually("a request that hangs", || async { visit().await.err() }).await;
    until_served_by("healthy").await;
    assert_rolled_back("GET / (no answer in time)");
}

/// The next connection on which `key` keeps arriving.
async fn ticking(database: &TcpListener, key: u8) -> TcpStream {
    let accept = async {
        loop {
            let (mut stream, mut ticks) = (database.accept().await.unwrap().0, [0; TICKS]);
            if stream.read_exact(&mut ticks).await.is_ok() && ticks == [key; TICKS] {
                return stream;
            }
        }
    };
    timeout(DEADLINE, accept).await.expect("the program ticks without a request")
}

#[test]
fn the_build_warns_of_packages_that_are_known_not_to_work() {
    if !engines::available(&["javascript"]) {
        return;
    }
    let package = r#"{"dependencies": {"next": "file:local", "@prisma/client": "file:local"}, "devDependencies": {"sharp": "file:local"}}"#;
    let project = parity::directory_with(&[("package.json", package), ("local/package.json", "{}"), ("app.js", "")]);
    let said = shoal(project.path(), "componentize app.js").err;
    if said.contains(" is needed: ") || said.contains("`npm ci") {
        return test_support::skip("needs Node.js 26 and the registry of npm");
    }
    assert_eq!(["next", "@prisma/client", "sharp"].map(|name| said.contains(&format!("warning: {name} "))), [true, true, false], "{said}");
}

pub async fn check_javascript(node: &Node) {
    let files = [("package.json", "{}"), ("server.ts", include_str!("../../../../parity/javascript/ticker.ts"))];
    let project = parity::directory_with(&files);
    check(node, project.path()).await;
    check_waiting_sibling(node, project.path()).await;
}

pub async fn check_python(node: &Node) {
    check(node, parity::directory_with(&[("app.py", include_str!("../../../../parity/python/ticker.py"))]).path()).await;
}
