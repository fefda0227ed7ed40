//! Programs with `listen` on real nodes: deploys, releases, links, triggers, Volumes and WebSockets.

use std::{collections::BTreeSet, process::Command};

use bytes::Bytes;
use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually, guest,
    load::Load,
    node::Node,
    raw::{self, Answer},
    store, volume,
};
use http_body_util::Full;
use tokio::{
    io::{AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use crate::{
    edge::tunnels::{Socket, expect_closed, expect_open, read_head},
    guests::{parity, rust},
};

const HOST: &str = "web.localhost";
const ONE_PROCESS: &str = "reuse: {keepRunning: true}, scale: {replicas: 1}";

fn component(fields: &str) -> String {
    format!("{{source: {}, listen: {{port: 8080}}, {fields}}}", guest("listener").display())
}

fn app(spec: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: web}}\nspec: {{{spec}}}\n")
}

/// An app with one component, whose release needs no watch.
fn simple(fields: &str) -> String {
    app(&format!("rollout: {{watch: 0s}}, components: {{web: {}}}", component(&format!("routes: [{{host: {HOST}}}], {fields}"))))
}

async fn send(node: &Node, method: &str, path: &str, body: &'static str) -> Answer {
    let request = http::Request::builder().method(method).uri(path).header("host", HOST);
    raw::send(&node.http, request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_fail_no_request_and_a_program_that_does_not_serve_fails_its_deploy() {
    let node = Node::start().await;
    let version = |env: &str| simple(&format!("env: {{{env}}}, resources: {{timeout: 5s}}, health: {{http: {{path: /head}}}}"));
    node.apply_with_permissions(&version("GREETING: one-")).expect(0);
    let load = Load::start(&node.http, HOST, 4);
    load.answered(50).await;
    for (env, cause) in
        [("OWN_PORT: '3000'", "listens on port 3000, and `listen.port` is 8080"), ("MODE: garbage", "does not speak HTTP/1.1")]
    {
        let output = node.apply(&version(env));
        assert!(output.code != 0 && format!("{}{}", output.out, output.err).contains(cause), "{output:?}");
    }
    node.apply(&version("GREETING: two-, MODE: serial")).expect(0);
    node.until_says("logs web", "stopped after").await;
    load.answered(50).await;
    assert_eq!(load.finish().await.failed(), 0);
    assert!(send(&node, "GET", "/", "").await.body.starts_with("two-"));

    let refused = node.apply(&simple("").replace("listen: {port: 8080},", ""));
    assert!(refused.err.contains("listen: {port: 8080}"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_the_program_has_refused_is_sent_again() {
    let node = Node::start().await;
    node.apply_with_permissions(&simple(&format!("{ONE_PROCESS}, env: {{MODE: http2}}")).replace("8080", "8080, protocol: http2"))
        .expect(0);
    for body in ["goaway", "refuse", "goaway", "plain"] {
        let answer = send(&node, "POST", "/", body).await;
        assert_eq!((answer.status, answer.body.as_str()), (200, body));
    }
    assert_eq!(send(&node, "POST", "/", "never").await.status, 500);
    node.until_says("logs web", "refused to process").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_newer_after_a_rollback_than_those_that_it_withdraws() {
    let node = Node::start().await;
    let time = || async { send(&node, "GET", "/time/page", "").await.body.parse::<u64>().unwrap() };
    for text in ["first", "second"] {
        node.write("page", text);
        node.apply_with_permissions(&simple("files: [{from: ./page, to: /page}]").replace("rollout: {watch: 0s}, ", "")).expect(0);
    }
    let withdrawn = time().await;
    node.run("rollout undo web").expect(0);
    eventually("a later time", || async { (time().await > withdrawn).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_process_that_fails_its_requests_is_rolled_back() {
    let node = Node::start().await;
    let version = |env: &str| simple(&format!("{ONE_PROCESS}, env: {{{env}}}")).replace("rollout: {watch: 0s}, ", "");
    node.apply_with_permissions(&version("GREETING: one-")).expect(0);
    let load = Load::start(&node.http, HOST, 2);
    load.answered(50).await;
    node.apply(&version("MODE: broken"));
    assert_ne!(node.run("wait app/web --for stable").code, 0);
    eventually("the old revision", || async { send(&node, "GET", "/", "").await.body.starts_with("one-").then_some(()) }).await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sockets_reach_links_and_nothing_else_and_a_trigger_is_a_request() {
    let node = Node::start().await;
    let links = "links: {http: {api: {to: api}}, store: {notes: {to: data, bucket: notes, access: write}}}";
    let (web, api) = (
        component(&format!("routes: [{{host: {HOST}}}], {links}")),
        component("triggers: {cron: [{schedule: '0 0 1 1 *', path: /log/ticked}]}"),
    );
    node.apply_with_permissions(&format!("{}---\n{}", store::STORE, app(&format!("components: {{web: {web}, api: {api}}}")))).expect(0);

    let called = send(&node, "GET", "/call/api.internal:80/head", "").await;
    for part in ["HTTP/1.1 200", "Host: api.internal", &format!("X-Request-Id: {}", called.header("x-request-id"))] {
        assert!(called.body.contains(part), "{part}: {}", called.body);
    }
    assert!(send(&node, "PUT", "/call/notes.internal:80/first", "text").await.body.starts_with("HTTP/1.1 20"));
    assert!(send(&node, "GET", "/call/notes.internal:80/first", "").await.body.contains("text"));
    // The program closes the socket without waiting for the response.
    send(&node, "POST", "/send/api.internal:80/log/delivered", "").await;
    node.until_says("logs web", "delivered").await;

    for (target, advice) in [
        ("api.internal:81".to_owned(), "the link is reached as http://api.internal/"),
        ("apo.internal:80".to_owned(), "did you mean http://api.internal/"),
        (node.http.clone(), "E0313: a connection to"),
    ] {
        assert_eq!(send(&node, "GET", &format!("/call/{target}/"), "").await.status, 500);
        node.until_says("logs web", advice).await;
    }
    node.run("trigger web/api").expect(0);
    node.until_says("logs web", "ticked").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_code_writes_to_its_volume_in_a_release_and_when_its_node_stops() {
    let mut node = Node::start().await;
    let version = |number: u32| {
        let fields = format!("{ONE_PROCESS}, volume: {{to: files, paths: {{data: /data}}}}, env: {{GREETING: v{number}-}}");
        format!("{}---\n{}", volume::volume(""), simple(&fields))
    };
    node.apply_with_permissions(&version(1)).expect(0);
    assert_eq!(send(&node, "PUT", "/write/stopped", "running").await.status, 200);
    node.apply(&version(2)).expect(0);
    assert_eq!(send(&node, "GET", "/read/stopped", "").await.body, "stopped");

    assert_eq!(send(&node, "PUT", "/write/stopped", "running").await.status, 200);
    node.terminate();
    assert_eq!(node.wait_for_exit().await, 0);
    let node = Node::start_in(node.kill_supervisor(), &[]).await;
    let read = || async { Some(raw::get(&node.http, HOST, "/read/stopped").await.ok()?).filter(|answer| answer.status == 200) };
    assert_eq!(eventually("the Volume", read).await.body, "stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_code_reaches_a_component_that_is_deleted_with_it() {
    let cluster = Cluster::start(1, 1).await;
    let server = &cluster.nodes[0];
    let on = |node: &str| format!("{ONE_PROCESS}, placement: {{nodeSelector: {{node: {node}}}}}");
    let caller = |to: &str, node| {
        component(&format!("{}, env: {{FAREWELL: db.internal/write/farewell}}, links: {{http: {{db: {{to: {to}}}}}}}", on(node)))
    };
    let target = component(&format!("{}, routes: [{{host: {HOST}}}], volume: {{to: files, paths: {{data: /data}}}}", on("node-b")));
    let alone = app(&format!("components: {{db: {target}}}"));
    let front = app(&format!("components: {{front: {}}}", caller("web/db", "node-a"))).replace("name: web", "name: front");
    let together = app(&format!("components: {{db: {target}, front: {}}}", caller("db", "node-b")));
    // The two apps link to each other, and their components do not.
    let entry = component("links: {http: {front: {to: front/front}}}");
    let mutual = format!("{}---\n{front}", app(&format!("components: {{db: {target}, entry: {entry}}}")));
    let read = || async { Some(send(server, "GET", "/read/farewell", "").await).filter(|answer| answer.status == 200) };
    for (manifests, names) in [(together, "web"), (mutual, "web front")] {
        server.apply_with_permissions(&format!("{}---\n{manifests}", volume::volume(""))).expect(0);
        eventually("the route", || async { (send(server, "PUT", "/write/farewell", "running").await.status == 200).then_some(()) }).await;
        server.run(&format!("delete app {names} --yes")).expect(0);
        server.apply_with_permissions(&alone).expect(0);
        assert_eq!(eventually("the Volume", read).await.body, "bye", "{names}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_code_reaches_a_component_that_its_release_removes() {
    let cluster = Cluster::start(1, 1).await;
    let server = &cluster.nodes[0];
    let deploy = |target: &str, node: &str, watch: &str| {
        let link = format!("env: {{FAREWELL: db.internal/log/farewell-{target}}}, links: {{http: {{db: {{to: {target}}}}}}}");
        let front = component(&format!("routes: [{{host: {HOST}}}], placement: {{nodeSelector: {{node: node-a}}}}, {ONE_PROCESS}, {link}"));
        let callee = component(&format!("placement: {{nodeSelector: {{node: {node}}}}}"));
        let manifest = app(&format!("rollout: {{watch: {watch}}}, components: {{front: {front}, {target}: {callee}}}"));
        let manifest = server.write("web.yaml", &manifest);
        server.run(&format!("apply -f {} --yes --accept-permissions --detach", manifest.display())).expect(0);
    };
    deploy("one", "node-a", "0s");
    eventually("the route", || async { (send(server, "GET", "/", "").await.status == 200).then_some(()) }).await;
    // Each release removes the previous target, which runs beside its caller or on another node. An open request outlasts the watch.
    for (round, (old, new, node, watch)) in [("one", "two", "node-b", "0s"), ("two", "three", "node-a", "1s")].into_iter().enumerate() {
        server.run("rollout status app/web").expect(0);
        let release = async {
            eventually("the request", || async { (server.run("logs web").out.matches("sleeping").count() > round).then_some(()) }).await;
            assert!(!server.run("logs web").out.contains(&format!("farewell-{old}")));
            deploy(new, node, watch);
        };
        assert_eq!(tokio::join!(send(server, "GET", "/sleep/6000", ""), release).0.status, 200);
        server.until_says("logs web", &format!("farewell-{old}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_caller_keeps_its_target_and_its_volume_through_further_releases() {
    let node = Node::start().await;
    let target = component(&format!("{ONE_PROCESS}, volume: {{to: files, paths: {{data: /data}}}}"));
    let caller = |name: &str| {
        let link = format!("env: {{FAREWELL: db.internal/write/{name}}}, links: {{http: {{db: {{to: db}}}}}}");
        format!("front: {}, db: {target}", component(&format!("routes: [{{host: {HOST}}}], {ONE_PROCESS}, {link}")))
    };
    let deploy = |components: &str| {
        let manifests = format!("{}---\n{}", volume::volume(""), app(&format!("rollout: {{watch: 0s}}, components: {{{components}}}")));
        let manifest = node.write("web.yaml", &manifests);
        node.run(&format!("apply -f {} --yes --accept-permissions", manifest.display())).expect(0);
    };
    deploy(&caller("first"));
    let releases = async {
        node.until_says("logs web", "sleeping").await;
        deploy(&caller("second"));
        deploy(&format!("front: {}", component(&format!("routes: [{{host: {HOST}}}]"))));
        deploy(&format!("store: {}", target.replacen("listen:", &format!("routes: [{{host: {HOST}}}], listen:"), 1)));
    };
    assert_eq!(tokio::join!(send(&node, "GET", "/sleep/15000", ""), releases).0.status, 200);
    assert_eq!(send(&node, "GET", "/read/first", "").await.body, "bye");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_server_in_c_serves_and_learns_of_its_end() {
    let (project, _turn) = parity::copy_of("tests/c-server");
    rust::build(Command::new(binary()).args(["componentize", "."]), &project).expect(0);
    let node = Node::start().await;
    let source = project.join("app.wasm").display().to_string();
    let version =
        |number: u32| simple(&format!("env: {{V: v{number}}}, {ONE_PROCESS}")).replace(&guest("listener").display().to_string(), &source);
    node.apply_with_permissions(&version(1)).expect(0);
    let answers = futures_util::future::join_all([(); 20].map(|()| send(&node, "GET", "/path", ""))).await;
    let bodies: BTreeSet<_> = answers.iter().map(|answer| answer.body.as_str()).filter(|body| body.starts_with("GET /path ")).collect();
    assert_eq!(bodies.len(), 20, "{bodies:?}");
    node.apply(&version(2)).expect(0);
    node.until_says("logs web", "accept failed with EINVAL").await;
}

async fn handshake(node: &Node, path: &str, header: &str) -> (String, Socket) {
    let mut socket = BufReader::new(TcpStream::connect(&node.http).await.unwrap());
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{header}\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    (read_head(&mut socket).await.unwrap(), socket)
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_pass_the_guards_on_every_node_and_a_release_closes_them_with_1012() {
    const KEY: &str = "0123456789abcdef0123456789abcdef";
    let cluster = Cluster::start(1, 1).await;
    let server = &cluster.nodes[0];
    server.write("key", KEY);
    server.run("secret set keys --type apiKeys --from-file ada=key").expect(0);
    let deploy = |number: u32| {
        let routes =
            format!("routes: [{{host: {HOST}, maxBody: 1}}, {{host: {HOST}, path: /private, auth: {{apiKeys: {{secret: keys}}}}}}]");
        let fields = format!("{routes}, {ONE_PROCESS}, placement: {{nodeSelector: {{node: node-b}}}}, env: {{GREETING: v{number}-}}");
        let manifest = server.write("web.yaml", &app(&format!("rollout: {{watch: 10m}}, components: {{web: {}}}", component(&fields))));
        server.run(&format!("apply -f {} --yes --accept-permissions --detach", manifest.display())).expect(0);
    };
    deploy(1);
    let mut sockets = Vec::new();
    for node in &cluster.nodes {
        eventually("the route", || async { handshake(node, "/", "A: b").await.0.starts_with("HTTP/1.1 101").then_some(()) }).await;
        for (path, header, status) in [
            ("/", format!("Origin: http://{HOST}"), 101),
            ("/", "Origin: https://other.example".to_owned(), 403),
            ("/private", format!("X-Api-Key: {KEY}"), 101),
            ("/private", "X-Api-Key: wrong".to_owned(), 401),
        ] {
            let (head, socket) = handshake(node, path, &header).await;
            assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{path} {header}: {head}");
            sockets.extend((status == 101).then_some(socket));
        }
    }
    expect_open(&mut sockets).await;
    deploy(2);
    expect_closed(sockets, 1012).await;

    let sockets = [handshake(server, "/", "A: b").await.1];
    server.run("delete app/web --yes --detach").expect(0);
    expect_closed(sockets, 1012).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_websockets_waits_for_the_autoscaler() {
    let node = Node::start().await;
    let limits = "resources: {maxInFlight: 10, queue: {wait: 25s}}, scale: {min: 1, max: 2}";
    node.apply_with_permissions(&simple(limits)).expect(0);
    let opened = futures_util::future::join_all([(); 18].map(|()| handshake(&node, "/", "A: b"))).await;
    assert!(opened.iter().all(|(head, _)| head.starts_with("HTTP/1.1 101")));
    assert_eq!(send(&node, "GET", "/", "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_release_keeps_its_own_links_and_other_apps_are_refused_at_once() {
    let node = Node::start().await;
    let front = |fields: &str| component(&format!("routes: [{{host: {HOST}}}], {fields}"));
    let outside = component(&format!("routes: [{{host: {HOST}, path: /call}}], links: {{http: {{web: {{to: web/front}}}}}}"));
    let outside = app(&format!("components: {{outside: {outside}}}")).replace("{name: web}", "{name: outside}");
    node.apply_with_permissions(&format!("{}---\n{outside}", app(&format!("components: {{front: {}}}", front("env: {V: one}"))))).expect(0);
    let caller = front("env: {FAREWELL: db.internal/log/farewell}, links: {http: {db: {to: db}}}");
    let components = format!("components: {{front: {caller}, db: {}}}", component("env: {V: two}"));
    let waiting = node.apply_with_permissions(&app(&format!("rollout: {{strategy: blueGreen}}, {components}"))).expect(0);
    let preview = waiting.out.trim_end().rsplit_once("?shoal-preview=").expect("a preview address").1;
    let request = http::Request::get("/").header("host", HOST).header("shoal-preview", preview);
    assert_eq!(raw::send(&node.http, request.body(Full::default()).unwrap()).await.unwrap().status, 200);

    let deletion = async {
        node.until_says("logs web", "sleeping").await;
        node.run("delete app web --yes --detach").expect(0);
        node.until_says("logs web", "farewell").await;
        let refused = send(&node, "GET", "/call/web.internal:80/", "").await.body;
        assert!(refused.starts_with("HTTP/1.1 5") && !refused.contains("waited"), "{refused}");
    };
    assert_eq!(tokio::join!(send(&node, "GET", "/sleep/10000", ""), deletion).0.status, 200);
}
