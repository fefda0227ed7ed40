//! The proxy of an upstream: what passes it, what it repeats, and how it treats failing targets.

mod connection_auth;
mod leftovers;
mod manifest;
mod nginx;
mod shared_connections;
mod targets;

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually, guest,
    load::Load,
    node::Node,
    raw::{self, Answer},
};
use http::{Request, Version};
use manifest::{Component, app, on_first_node, upstream};
use serde_json::json;
use targets::{Kind, Target};
use tokio::time::timeout;

use crate::edge::exchanges::client::{
    Client,
    Step::{self, Continue, Finish, Head, Read, ReadAll, Trailer, Write},
};

/// A request line, a header, the steps of the client, and what it receives.
type Exchange = (&'static str, (&'static str, &'static str), &'static [Step], &'static str);

const ANY: (&str, &str) = ("accept", "*/*");

const EXCHANGES: [Exchange; 5] = [
    (
        "POST /echo",
        ("trailer", "x-sum"),
        &[Write(1), Head, Read(1), Write(499_999), Read(500_000), Trailer, ReadAll],
        "200 x*500000 {x-sum: 1}",
    ),
    ("POST /count", ("content-length", "900000"), &[Write(900_000), Finish, Head, ReadAll], "200 length=6 900000"),
    ("POST /count", ("expect", "100-continue"), &[Continue, Write(3), Finish, Head, ReadAll], "100 200 length=1 3"),
    ("GET /count", ("transfer-encoding", "chunked"), &[Write(3), Finish, Head, ReadAll], "200 length=1 3"),
    ("GET /file", ANY, &[Finish, Head, ReadAll], "200 length=10 0123456789"),
];

/// A request line, the start of the response, and how often the two targets together receive the request.
const FAULTS: [(&str, &str, usize); 14] = [
    ("GET /spaces", "200 ok", 1),
    ("GET /old", "200 ok", 1),
    ("GET /hints", "200 ok", 1),
    ("GET /two-lengths", "200 ok", 1),
    ("GET /error", "503 busy", 1),
    ("GET /close", "502 E0523", 2),
    ("OPTIONS /close", "502 E0523", 2),
    ("POST /close", "502 E0523", 1),
    ("DELETE /close", "502 E0523", 1),
    ("GET /half-head", "502 E0523", 1),
    ("GET /garbage", "502 E0523", 1),
    ("GET /endless", "502 E0523", 1),
    ("GET /interim", "502 E0523", 1),
    ("GET /upgrade", "502 E0523", 1),
];

/// A guest that passes each request to `to` over a link.
fn relay(to: &str) -> Component {
    ("relay", json!({"source": guest("exchanges"), "env": {"RELAY": "1"}, "links": {"http": {"api": {"to": to}}}}))
}

async fn send(node: &Node, name: &str, line: &str) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path).header("host", format!("{name}.localhost"));
    raw::send(&node.http, request.body(Default::default()).unwrap()).await.unwrap()
}

fn summary(answer: &Answer) -> String {
    format!("{} {}", answer.status, answer.body.split(':').next().unwrap())
}

async fn until_served(node: &Node, name: &str) {
    eventually(name, || async { (send(node, name, "GET /").await.status == 200).then_some(()) }).await;
}

async fn start_exchange(node: &Node, name: &str, version: Version, line: &str, header: (&str, &str)) -> Client {
    let ((method, path), host) = (line.split_once(' ').unwrap(), format!("{name}.localhost"));
    let request = Request::builder().method(method).uri(format!("http://{host}{path}")).header("host", host).header("te", "trailers");
    Client::start(&node.http, version, request.header(header.0, header.1)).await
}

async fn run(client: &mut Client, steps: &[Step]) {
    for step in steps {
        timeout(DEADLINE, client.run(*step)).await.unwrap_or_else(|_| panic!("{step:?} timed out"));
    }
}

async fn metric(node: &Node, name: &str, address: &str) -> u64 {
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    let lines = metrics.lines().filter(|line| line.starts_with(&format!("shoal_upstream_{name}{{")) && line.contains(address));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

async fn until_up(node: &Node, address: &str) {
    eventually("the target is up", || async { (metric(node, "up", address).await == 1).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_pass_in_every_protocol_directly_through_a_hop_and_over_a_link() {
    let (tls, ca) = targets::tls("old.test");
    let (plain, grpc, secure) = (Target::start(Kind::Http1).await, Target::start(Kind::Http2).await, Target::start(tls).await);
    let (https, tls) = ([format!("https://{}", secure.address)], json!({"ca": ca, "serverName": "old.test"}));
    let components = [
        upstream("plain", &[&plain.address]),
        ("grpc", json!({"upstream": {"targets": [format!("http://{}", grpc.address)], "protocol": "http2"}})),
        ("tls", json!({"upstream": {"targets": https, "tls": tls, "hostHeader": "target"}})),
        (
            "tls-grpc",
            json!({"upstream": {"targets": https, "tls": tls, "protocol": "http2"}, "health": {"http": {"path": "/", "timeout": "30s"}}}),
        ),
        relay("plain"),
    ];
    let cluster = Cluster::start(1, 1).await;
    cluster.nodes[0].apply(&app(&components.map(on_first_node))).expect(0);
    for node in &cluster.nodes {
        for name in ["plain", "grpc", "tls", "tls-grpc", "relay"] {
            until_served(node, name).await;
            for (line, header, steps, expected) in EXCHANGES {
                // The gateway sends `100 Continue` only on HTTP/1.1.
                let version = if name.ends_with("grpc") && header.0 != "expect" { Version::HTTP_2 } else { Version::HTTP_11 };
                let mut client = start_exchange(node, name, version, line, header).await;
                run(&mut client, steps).await;
                assert_eq!(client.transcript(), expected, "{name} {line} {header:?}");
            }
        }
        for (name, host) in [("plain", "plain.localhost"), ("grpc", "grpc.localhost"), ("tls", secure.address.as_str())] {
            let forged = ["x-shoal-caller", "x-shoal-timeout", "forwarded", "x-real-ip", "x-forwarded-host", "client-ip", "proxy"];
            let request = forged.into_iter().fold(Request::post("/"), |request, name| request.header(name, "0"));
            let answer =
                raw::send(&node.http, request.header("host", format!("{name}.localhost")).body("a".into()).unwrap()).await.unwrap();
            let forwarded = format!("x-forwarded-for: 127.0.0.1\nx-forwarded-host: {name}.localhost\nx-forwarded-proto: http");
            assert_eq!(answer.body, format!("POST /\ncontent-length: 1\nhost: {host}\n{forwarded}\nb\"a\""));
            let metadata = ["user_id", "x_forwarded_for", "x_shoal_caller", "x_shoal.caller", "x_original_uri", "tenant_id", "tenant-id"];
            let request = metadata.into_iter().fold(Request::post("/"), |request, name| request.header(name, "0"));
            let request = request.header("host", format!("{name}.localhost")).header("app.build_id", "0");
            let request = request.header("content-type", "application/grpc").header("script_name", "/a");
            let answer = raw::send(&node.http, request.body("a".into()).unwrap()).await.unwrap();
            let passed: Vec<&str> = answer.body.lines().filter(|line| line.contains('_')).collect();
            assert_eq!(passed.join(", "), if name == "grpc" { "app.build_id: 0, user_id: 0" } else { "" }, "{name}");
            let request = Request::post("/").header("host", format!("{name}.localhost")).header("content-type", "application/grpc");
            let request =
                request.header("connection", "content-type").header("x_user", "0").header("x-amz-meta-a_b", "0").body("a".into()).unwrap();
            let seen = raw::send(&node.http, request).await.unwrap().body;
            assert!(seen.contains("x-amz-meta-a_b") && seen.contains("x_user") == (name == "grpc"), "{name}: {seen}");
            let answer = send(node, name, "GET /forged").await;
            assert_eq!((answer.status, answer.header("x-shoal-refused"), answer.header("x-large").len()), (200, "", 50_000));
        }
    }
    let node = &cluster.nodes[0];
    for (name, Target { address, .. }) in [("plain", &plain), ("grpc", &grpc), ("tls", &secure)] {
        eventually("a reused connection", || async {
            for _ in 0..2 {
                send(node, name, "GET /").await;
            }
            (metric(node, "connections_total", address).await < metric(node, "requests_total", address).await).then_some(())
        })
        .await;
        assert_eq!(metric(node, "failures_total", address).await, 0);
    }

    let _impostor = Target::start_at(secure.stop().await, targets::tls("old.test").0).await;
    eventually("E0522", || async { (summary(&send(&cluster.nodes[1], "tls", "GET /").await) == "502 E0522").then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_gets_a_length_unless_it_is_large_has_trailers_or_pauses() {
    const MIB: usize = 1 << 20;
    let (target, cluster) = (Target::start(Kind::Http1).await, Cluster::start(1, 1).await);
    cluster.nodes[0].apply(&app(&[on_first_node(upstream("web", &[&target.address]))])).expect(0);
    let exchanges: [Exchange; 5] = [
        ("POST /length", ANY, &[Write(3), Finish, Head, ReadAll], " 3/3"),
        ("POST /length", ANY, &[Write(MIB), Finish, Head, ReadAll], " 1048576/1048576"),
        ("POST /length", ANY, &[Write(MIB + 1), Finish, Head, ReadAll], " none/1048577"),
        ("POST /length", ("trailer", "x-sum"), &[Write(3), Trailer, Head, ReadAll], " none/3"),
        ("POST /echo", ANY, &[Write(1), Head, Read(1), Write(2), Read(3), Finish, ReadAll], "200 x*3"),
    ];
    for node in &cluster.nodes {
        until_served(node, "web").await;
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for (line, header, steps, expected) in exchanges {
                let mut client = start_exchange(node, "web", version, line, header).await;
                run(&mut client, steps).await;
                assert!(client.transcript().ends_with(expected), "{version:?} {steps:?}: {}", client.transcript());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_repeated_only_if_it_is_a_read_that_lost_its_connection() {
    let (first, second, cluster) = (Target::start(Kind::Faulty).await, Target::start(Kind::Faulty).await, Cluster::start(1, 1).await);
    let (mut web, mut slow) = (upstream("web", &[&first.address, &second.address]), upstream("slow", &[&first.address, &second.address]));
    slow.1["resources"] = json!({"timeout": "500ms"});
    let manifest = |web: &Component| app(&[web.clone(), slow.clone(), upstream("one", &[&first.address]), relay("web")].map(on_first_node));
    cluster.nodes[0].apply(&manifest(&web)).expect(0);
    let count = |line: &str| first.count(line) + second.count(line);
    for (number, name) in [(0, "web"), (1, "web"), (0, "relay")] {
        let node = &cluster.nodes[number];
        until_served(node, name).await;
        for (line, expected, sends) in FAULTS {
            let line = format!("{line}?{name}{number}");
            assert_eq!((summary(&send(node, name, &line).await).as_str(), count(&line)), (expected, sends), "{line}");
        }
        let mut client = start_exchange(node, name, Version::HTTP_11, "GET /half-body", ANY).await;
        run(&mut client, &[Head, ReadAll]).await;
        assert_eq!(client.transcript(), "200 half (broken)", "{name}");
    }
    for node in &cluster.nodes {
        until_served(node, "one").await;
        for _ in 0..5 {
            let mut client = start_exchange(node, "one", Version::HTTP_2, "POST /error", ANY).await;
            run(&mut client, &[Write(900_000), Head, ReadAll]).await;
            assert_eq!(client.transcript(), "503 length=4 busy", "an early response");
            for line in ["GET /keep", "POST /", "GET /"] {
                assert_eq!(send(node, "one", line).await.status, 200, "{line} beside a kept connection that is about to be closed");
            }
        }
        for line in ["GET /late-body", "GET /late-response"] {
            assert_eq!([send(node, "one", line).await.status, send(node, "one", "GET /").await.status], [304, 200], "{line}");
        }
        let answer = send(node, "slow", "GET /hang").await;
        assert_eq!(summary(&answer), "504 E0524");
        cluster.nodes[0].until_says("logs shop/slow -o json", answer.header("x-request-id")).await;
    }
    assert!(count("GET /hang") <= 2);
    let hanging = || first.state.hanging.load(SeqCst) + second.state.hanging.load(SeqCst);
    eventually("closed connections", || async { (hanging() == 0).then_some(()) }).await;

    web.1["upstream"]["hostHeader"] = json!("target");
    cluster.nodes[0].apply(&manifest(&web)).expect(0);
    for _ in 0..10 {
        assert_eq!(send(&cluster.nodes[0], "web", "GET /error?release").await.status, 503);
    }
    assert_eq!(count("GET /error?release"), 10, "a release has fallen back to the same targets");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_read_goes_to_another_node_if_its_own_node_can_no_longer_connect() {
    let mut targets = [Target::start(Kind::Faulty).await, Target::start(Kind::Faulty).await];
    let cluster = Cluster::start(1, 1).await;
    let node = &cluster.nodes[0];
    let mut web = upstream("web", &[&targets[0].address, &targets[1].address]);
    web.1["scale"] = json!({"perNode": true});
    web.1["health"] = json!({"http": {"path": "/", "interval": "60s", "timeout": "30s"}});
    node.apply(&app(&[web])).expect(0);
    for node in &cluster.nodes {
        until_served(node, "web").await;
        for target in &targets {
            until_up(node, &target.address).await;
        }
    }
    let stop_targets = async move {
        eventually("the request", || async { targets.iter().any(|target| target.count("GET /hang") > 0).then_some(()) }).await;
        targets.sort_by_key(|target| target.count("GET /hang"));
        for target in targets {
            target.stop().await;
        }
    };
    let (answer, ()) = tokio::join!(send(node, "web", "GET /hang"), stop_targets);
    assert_eq!(summary(&answer), "502 E0521");
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(metrics.lines().any(|line| line.starts_with("shoal_gateway_requests_sent_again") && !line.ends_with(" 0")), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_targets_are_taken_out_and_back_in() {
    let (first, second, cluster) = (Target::start(Kind::Http1).await, Target::start(Kind::Http1).await, Cluster::start(1, 2).await);
    let (node, mut web) = (&cluster.nodes[0], upstream("web", &[&first.address, &second.address]));
    web.1["health"] = json!({"http": {"path": "/health", "interval": "200ms", "timeout": "30s"}});
    web.1["scale"] = json!({"perNode": true});
    node.apply(&app(&[web])).expect(0);
    let load = Load::paced(&node.http, "web.localhost", 4, Duration::from_millis(20));
    first.state.is_sick.store(true, SeqCst);
    node.until_says("why shop", "GET /health answered 503").await;
    for node in &cluster.nodes {
        eventually("the target is out", || async { (metric(node, "up", &first.address).await == 0).then_some(()) }).await;
    }
    for _ in 0..10 {
        send(node, "web", "POST /sick").await;
    }
    assert_eq!([first.count("POST /sick"), second.count("POST /sick")], [0, 10]);
    second.state.is_sick.store(true, SeqCst);
    for node in &cluster.nodes {
        eventually("no target is up", || async { (metric(node, "up", &second.address).await == 0).then_some(()) }).await;
    }
    for node in cluster.nodes.iter().cycle().take(10) {
        let request = Request::post("/last").header("host", "web.localhost").body("a".into()).unwrap();
        assert_eq!(raw::send(&node.http, request).await.unwrap().status, 200);
    }
    assert_eq!(first.count("POST /last") + second.count("POST /last"), 10);
    first.state.is_sick.store(false, SeqCst);
    for node in &cluster.nodes {
        until_up(node, &first.address).await;
    }
    let address = second.stop().await;
    load.answered(40).await;
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");

    first.stop().await;
    for node in cluster.nodes.iter().cycle().take(20) {
        let answer = send(node, "web", "GET /").await;
        assert!(summary(&answer) == "502 E0521" && !answer.body.contains("127.0.0.1"), "{answer:?}");
    }
    node.until_says("logs shop/web", &format!("target http://{address} is failing: connection refused")).await;
    let _restarted = Target::start_at(address, Kind::Http1).await;
    until_served(node, "web").await;
    assert!(!node.log().contains("node ejected"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_does_not_count_while_the_client_uploads() {
    let (target, faulty, cluster) = (Target::start(Kind::Http1).await, Target::start(Kind::Faulty).await, Cluster::start(1, 1).await);
    let components = [upstream("web", &[&target.address]), upstream("slow", &[&faulty.address])].map(|(name, mut fields)| {
        fields["routes"] = json!([{"host": format!("{name}.localhost"), "timeout": "3s"}]);
        on_first_node((name, fields))
    });
    cluster.nodes[0].apply(&app(&components)).expect(0);
    let node = &cluster.nodes[1];
    until_served(node, "web").await;
    let mut client = start_exchange(node, "web", Version::HTTP_11, "POST /count", ANY).await;
    run(&mut client, &[Write(1)]).await;
    eventually("the upload", || async { (target.count("POST /count") == 1).then_some(()) }).await;
    let mut later = start_exchange(node, "slow", Version::HTTP_11, "POST /hang", ANY).await;
    run(&mut later, &[Write(1), Finish, Head, ReadAll]).await;
    assert!(later.transcript().contains("E0524"), "{}", later.transcript());
    run(&mut client, &[Write(1), Finish, Head, ReadAll]).await;
    assert_eq!(client.transcript(), "200 length=1 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_is_not_asked_to_close_while_a_part_of_the_upload_is_missing() {
    let (target, node) = (Target::start(Kind::Http1).await, Node::start().await);
    node.apply(&app(&[upstream("web", &[&target.address])])).expect(0);
    until_served(&node, "web").await;
    assert_eq!(send(&node, "web", "POST /connection").await.body, "close");
    // A server that answers early and closes would cut a body that has not arrived with the head.
    let large = http::Request::post("/connection").header("host", "web.localhost").body(vec![b'x'; 20_000].into()).unwrap();
    assert_ne!(cluster_tests::raw::send(&node.http, large).await.unwrap().body, "close");
    let mut client = start_exchange(&node, "web", Version::HTTP_11, "POST /connection", ("content-length", "2")).await;
    run(&mut client, &[Write(1), Head, ReadAll]).await;
    assert_eq!(client.transcript(), "200 length=4 none");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loop_is_stopped_and_the_api_of_the_node_is_no_target() {
    let (target, node) = (Target::start(Kind::Http1).await, Node::start().await);
    node.apply(&app(&[upstream("loop", &[&node.http]), upstream("web", &[&node.api, &target.address])])).expect(0);
    assert_eq!(summary(&send(&node, "loop", "GET /").await), "508 E0526");
    node.until_says("why shop", "belongs to the cluster itself").await;
    for _ in 0..4 {
        let request = Request::get("/").header("host", "web.localhost").header("via", "1.1 shoal, 1.1 cdn");
        assert_eq!(raw::send(&node.http, request.body(Default::default()).unwrap()).await.unwrap().status, 200);
    }
    assert_eq!(target.count("GET /"), 4);
}
