//! Servers in Python run under `listen`, with the manifest of `shoal init`. The programs are in tests/parity/python_servers.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    path::Path,
};

use cluster_tests::{
    DEADLINE,
    node::{CommandOutput, Node},
    raw,
};
use http_body_util::Full;
use hyper::Request;
use tokio::task::JoinSet;

use super::has_tools;
use crate::guests::{
    databases::port,
    parity::{self, run, shoal},
    realtime,
};

/// A project, and the manifest that `shoal init` has written for it.
pub struct Initialized<'a> {
    node: &'a Node,
    project: &'a Path,
    manifest: String,
}

impl<'a> Initialized<'a> {
    /// Also builds it.
    pub fn new(node: &'a Node, project: &'a Path, arguments: &str) -> Self {
        let _ = fs::remove_file(project.join("app.yaml"));
        shoal(project, &format!("init {arguments}")).expect(0);
        shoal(project, "build").expect(0);
        // A busy machine imports slowly.
        let manifest =
            fs::read_to_string(project.join("app.yaml")).unwrap().replace("queue: {wait: 20s}", "timeout: 3m, queue: {wait: 2m}");
        Self { node, project, manifest }
    }

    /// Each edit replaces a text of the manifest.
    pub fn apply(&self, edits: &[(&str, &str)]) -> CommandOutput {
        let edited = edits.iter().fold(self.manifest.clone(), |text, (old, new)| text.replace(old, new));
        fs::write(self.project.join("app.yaml"), edited).unwrap();
        run(self.node.command(&["apply", "--accept-permissions", "--no-gate", "--timeout=20m"]).current_dir(self.project))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_and_scripts_serve_on_their_port() {
    if !has_tools() {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/python_servers");
    let node = parity::node_with_code("python").await;
    one_sandbox_serves_requests_streams_and_sockets_at_once(&node, &project).await;
    an_application_stays_preloaded(&node, &project).await;
    a_script_runs_its_main_block_and_gets_sigterm(&node, &project).await;
    parity::keep_code(&node, "python");
}

/// The program answers only when 40 requests are inside.
pub async fn check_crowd(node: &Node, app: &str) {
    let request = |_| {
        let (address, host) = (node.http.clone(), format!("{app}.localhost"));
        async move { raw::get(&address, &host, "/together").await.unwrap().body }
    };
    let answers = (0..40).map(request).collect::<JoinSet<_>>().join_all().await;
    assert!(answers.iter().all(|body| body.trim_matches('"') == "together"), "{answers:?} {}", node.run(&format!("logs {app}")).out);
}

async fn one_sandbox_serves_requests_streams_and_sockets_at_once(node: &Node, project: &Path) {
    const HOST: &str = "api.localhost";
    let (app, gateway) = (Initialized::new(node, project, "--name api"), port(&node.http));
    let release = |name: &str| {
        let settings =
            format!("env: {{RELEASE: {name}, GATEWAY_PORT: '{gateway}'}}\n      egress: {{allow: ['tcp://127.0.0.1:{gateway}']}}");
        app.apply(&[("env: {}", &settings)]).expect(0);
    };
    release("first");
    assert_eq!(raw::get(&node.http, HOST, "/client").await.unwrap().body, "http 127.0.0.1");
    assert_eq!(raw::get(&node.http, HOST, "/nested").await.unwrap().body, "other: nobody False, inner: alice True, first: alice True");
    for (path, answer) in [("/brief", "()()()"), ("/borrowers", "100"), ("/writers", "(77, 1225)"), ("/waiters", "120")] {
        assert_eq!(raw::get(&node.http, HOST, path).await.unwrap().body, answer, "{path}: {}", node.run("logs api").out);
    }
    let large = "0123456789".repeat(50_000);
    let upload = Request::post("/echo").header("host", HOST).body(Full::new(large.clone().into())).unwrap();
    assert!(raw::send(&node.http, upload).await.unwrap().body == large);

    let mut stream = TcpStream::connect(&node.http).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    write!(stream, "GET /events HTTP/1.1\r\nHost: {HOST}\r\n\r\n").unwrap();
    let mut events = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(events.any(|line| line == "data: open"));
    let mut sockets = realtime::check_broadcast(node, "api", HOST, "").await;
    check_crowd(node, "api").await;
    assert!(events.any(|line| line == "data: news"));
    drop(events);
    node.until_says("logs api", "a stream has closed").await;

    release("second");
    assert!(sockets[0].wait_for("anything").unwrap_err().to_string().contains("1012"));
    let log = node.until_says("logs api", "the lifespan of first has ended").await.out;
    assert!(!log.contains("Traceback") && !log.contains("refused a call"), "{log}");
}

async fn an_application_stays_preloaded(node: &Node, project: &Path) {
    Initialized::new(node, project, "--name copies --stateless").apply(&[("sandboxes: 2", "sandboxes: 1")]).expect(0);
    node.until_says("logs copies", "preloaded: the top level ran").await;
    check_crowd(node, "copies").await;
    check_no_debug_page(node, "copies").await;
}

async fn check_no_debug_page(node: &Node, app: &str) {
    // uvicorn closes the connection after each failure, which must not fail the next request.
    for _ in 0..5 {
        let failure = raw::get(&node.http, &format!("{app}.localhost"), "/failure").await.unwrap();
        let is_of_program = failure.status == 500 && !failure.body.contains("E0510");
        assert!(is_of_program && !failure.body.contains("a private detail"), "{}", failure.body);
    }
}

/// The server has answered without reading the body, whose rest never comes.
fn answered_upload(node: &Node) -> TcpStream {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    write!(stream, "GET / HTTP/1.1\r\nHost: script.localhost\r\nContent-Length: 100\r\n\r\nunread").unwrap();
    assert_eq!(BufReader::new(&stream).lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
    stream
}

async fn a_script_runs_its_main_block_and_gets_sigterm(node: &Node, project: &Path) {
    let app = Initialized::new(node, project, "script.py --name script");
    let mut previous = None;
    for server in ["threading", "asyncio", "quart", "tornado", "flask"] {
        app.apply(&[("env: {}", &format!("env: {{SERVER: {server}}}"))]).expect(0);
        let _idle = ["threading", "flask"].contains(&server).then(|| answered_upload(node));
        assert_eq!(raw::get(&node.http, "script.localhost", "/").await.unwrap().body, format!("ready {server}"));
        if let Some(stopped) = previous.replace(server) {
            node.until_says("logs script", &format!("{stopped} has got SIGTERM")).await;
        }
        if !["threading", "asyncio"].contains(&server) {
            check_no_debug_page(node, "script").await;
        }
    }

    let spec =
        format!("{{source: {}, suspend: true, retries: 0, env: {{SERVER: threading, PORT: '80'}}}}", project.join("app.wasm").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: closed}}, spec: {spec}}}")).expect(0);
    let ran = node.run("job run closed");
    assert!(ran.code != 0 && format!("{}{}", ran.out, ran.err).contains("add `listen"), "{ran:?}");
}
