//! Upstreams in the control plane: releases in both directions, targets as permissions, and what the commands show.

use std::{
    convert::Infallible,
    path::PathBuf,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use cluster_tests::{
    cluster::Cluster,
    eventually, free_address, guest,
    load::Load,
    node::{CommandOutput, Node},
    raw,
};
use http_body_util::Full;
use hyper::{Method, Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;

const HOST: &str = "shop.localhost";

/// An existing service that answers `legacy`.
struct Server {
    url: String,
    status: AtomicU16,
    posts: AtomicUsize,
}

impl Server {
    async fn start(status: u16) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self { url: format!("http://{}", listener.local_addr().unwrap()), status: status.into(), posts: 0.into() });
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = shared.clone();
                let service = service_fn(move |request| std::future::ready(Ok::<_, Infallible>(server.answer(&request))));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        server
    }

    fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        self.posts.fetch_add(usize::from(request.method() == Method::POST), Relaxed);
        Response::builder().status(self.status.load(Relaxed)).body("legacy".into()).unwrap()
    }

    fn upstream(&self) -> String {
        format!("upstream: {{targets: ['{}']}}", self.url)
    }
}

fn shop(fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  components:\n    web: {{{fields}, routes: [{{host: {HOST}}}]}}\n"
    )
}

async fn until_body(node: &Node, host: &str, path: &str, start: &str) {
    eventually(start, || async { raw::get(&node.http, host, path).await.ok().filter(|answer| answer.body.starts_with(start)) }).await;
}

#[track_caller]
fn says(output: &str, text: &str) {
    assert!(output.contains(text), "`{text}` is not in: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_between_upstream_and_source_is_a_release() {
    let [hello, crash] = ["hello", "crash"].map(|name| format!("source: {:?}", guest(name)));
    let (good, bad, node) = (Server::start(200).await, Server::start(500).await, Node::start().await);
    node.apply(&shop(&good.upstream())).expect(0);
    let load = Load::paced(&node.http, HOST, 2, Duration::from_millis(20));
    let rolls_back = async |fields: &str, serving: &str| {
        load.answered(10).await;
        node.apply_with_permissions(&shop(fields));
        node.run("wait app/shop --for stable").expect(3);
        until_body(&node, HOST, "/", serving).await;
    };
    rolls_back(&crash, "legacy").await;
    node.apply_with_permissions(&shop(&hello)).expect(0);
    until_body(&node, HOST, "/", "Hello").await;
    node.run("rollout promote app/shop --full").expect(0);
    rolls_back(&bad.upstream(), "Hello").await;
    node.run("rollout undo app/shop --to 1").expect(0);
    until_body(&node, HOST, "/", "legacy").await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");

    // A POST that the new revision has failed does not go to the old revision.
    node.apply_with_permissions(&shop(&bad.upstream())).expect(0);
    for _ in 0..20 {
        raw::send(&node.http, Request::post("/").header("host", HOST).body(Full::default()).unwrap()).await.unwrap();
    }
    let posts = [&good, &bad].map(|server| server.posts.load(Relaxed));
    assert!(posts[0] > 0 && posts[1] > 0 && posts[0] + posts[1] == 20, "{posts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_is_a_permission() {
    let (first, second, node) = (Server::start(200).await, Server::start(200).await, Node::start().await);
    node.apply(&shop(&first.upstream())).expect(0);
    says(&node.apply(&shop(&second.upstream())).expect(7).err, &format!("reach {}", second.url));
    let damaged = r#"upstream: {targets: ['https://old.invalid'], tls: {ca: "-----BEGIN CERTIFICATE-----\nAAAA"}}"#;
    says(&node.apply(&shop(damaged)).err, "has an invalid certificate");

    let object =
        |kind, name, spec| json!({"apiVersion": "shoal.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string();
    let ceiling = |allowed: &[&String]| object("Namespace", "default", json!({"egress": {"allowed": allowed}}));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().public_key_pem();
    node.apply(&object("Cluster", "cluster", json!({"signatures": [{"key": key}]}))).expect(0);
    node.apply(&shop(&first.upstream())).expect(0);
    says(&node.apply_with_permissions(&shop(&second.upstream())).err, "E0440");
    node.apply(&ceiling(&[&first.url])).expect(0);
    says(&node.apply_with_permissions(&shop(&second.upstream())).err, "E0418");
    node.apply(&ceiling(&[&first.url, &second.url])).expect(0);
    node.apply_with_permissions(&shop(&second.upstream())).expect(0);
    node.run("rollout promote app/shop --full").expect(0);
    node.apply(&ceiling(&[&second.url])).expect(0);
    says(&node.run("rollout undo app/shop").err, "E0418");

    let backup = node.data().with_file_name("all.backup");
    let snapshot = |words: &str, data: PathBuf| {
        let mut command = Command::new(cluster_tests::binary());
        command.arg("snapshot").args(words.split_whitespace()).arg(&backup).args(["--with-artifacts", "--data-dir"]).arg(data);
        CommandOutput::from(command.env_remove("SHOAL_SERVER").output().unwrap()).expect(0);
    };
    snapshot("save --with-keys", node.data());
    let restore = async |flag: &str| {
        let directory = tempfile::tempdir().unwrap();
        snapshot(&format!("restore {flag}"), directory.path().join("data"));
        Node::start_in(directory, &["--name", "copy"]).await
    };
    until_body(&restore("").await, HOST, "/", "legacy").await;
    restore("--drill").await.until_says("why shop", "E0525").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_failed_target_and_blame_no_node() {
    let caller = format!(
        "    caller: {{source: {:?}, links: {{http: {{web: {{to: web}}}}}}, routes: [{{host: caller.localhost}}]}}\n",
        guest("caller")
    );
    let (server, dead, cluster) = (Server::start(200).await, format!("http://{}", free_address()), Cluster::start(1, 1).await);
    let node = &cluster.nodes[0];
    let others = "health: {http: {path: /, unhealthyAfter: 1, timeout: 30s}}, triggers: {cron: {schedule: '@yearly'}}";
    let manifest = shop(&format!("upstream: {{targets: ['{}', '{dead}']}}, {others}", server.url)) + &caller;
    node.apply(&manifest).expect(0);
    until_body(node, "caller.localhost", "/?url=http://web.internal/", "legacy").await;
    node.run("trigger shop/web").expect(0);
    assert!(server.posts.load(Relaxed) > 0);

    let failure = format!("{dead} fails from");
    says(&node.until_says("why shop", &failure).await.out, &format!("{} is in use", server.url));
    assert_eq!(node.json("why shop")["works"], true);
    for (command, text) in [("describe app shop", &*failure), ("get apps", "degraded"), ("get components", "upstream")] {
        says(&node.run(command).expect(0).out, text);
    }
    says(&node.apply(&node.run("get app shop -o yaml").expect(0).out).expect(0).out, "unchanged");

    server.status.store(503, Relaxed);
    let blocked = async || {
        let why = node.json(&format!("why http://{HOST}/"));
        (why["works"] == false && why["verdict"].as_str()?.contains("fails from")).then_some(())
    };
    eventually("`why` to name a target", blocked).await;
    says(&node.run("get apps").out, "failing");
    for gateway in &cluster.nodes {
        assert_ne!(raw::get(&gateway.http, HOST, "/").await.unwrap().status, 200);
    }
    let nodes = node.json("get nodes");
    assert!(nodes["items"].as_array().unwrap().iter().all(|node| node["fault"].is_null()), "{nodes}");
    // The outage does not block a change of another component.
    node.apply(&manifest.replace("caller: {", "caller: {env: {FIX: urgent}, ")).expect(0);
    server.status.store(200, Relaxed);
    node.until_says("why shop", &format!("{} is in use", server.url)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_for_a_working_target() {
    let (server, node) = (Server::start(200).await, Node::start().await);
    let queue = "---\napiVersion: shoal.dev/v1\nkind: Queue\nmetadata: {name: shop}\nspec: {topics: {orders: {}}}\n";
    let others = "health: {http: {path: /, unhealthyAfter: 1, timeout: 30s}}, triggers: {messages: {from: shop, topic: orders}}";
    node.apply(&(shop(&format!("{}, {others}", server.upstream())) + queue)).expect(0);
    server.status.store(503, Relaxed);
    node.until_says("why shop", "fails from").await;
    node.run("queue publish shop/orders 7").expect(0);
    let logs = node.until_says("logs shop", "wait for a target").await.out;
    assert!(!logs.contains("failed at attempt"), "{logs}");
    server.status.store(200, Relaxed);
    eventually("the message", || async { (server.posts.load(Relaxed) == 1).then_some(()) }).await;
}
