//! Every view agrees on which requests fail, and why: one table runs each kind of failure through all of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_tests::{DEADLINE, browser::Browser, eventually, guest, node::Node, queue, raw};
use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
};

use crate::observability::{attribute, collector};

/// Enough for an app to count as failing.
const REQUESTS: usize = 5;

/// An app that is named like the cause of its failures.
struct Case {
    cause: &'static str,
    /// A sample app, or `upstream`.
    program: &'static str,
    fields: &'static str,
    target: &'static str,
    reason: &'static str,
}

const CASES: [Case; 8] = [
    Case { cause: "trap", program: "crash", fields: "", target: "/?how=late", reason: "it trapped or exited" },
    Case { cause: "memory", program: "crash", fields: "resources: {memory: 8Mi}", target: "/?how=memory", reason: "its memory limit" },
    Case { cause: "cpu-time", program: "crash", fields: "resources: {cpuTime: 50ms}", target: "/?how=loop", reason: "its CPU time" },
    Case { cause: "no-response", program: "crash", fields: "", target: "/?how=error", reason: "it sent no response" },
    Case { cause: "timeout", program: "slow", fields: "resources: {timeout: 200ms}", target: "/?ms=60000", reason: "not answer in time" },
    Case { cause: "server-error", program: "upstream", fields: "", target: "/503", reason: "it answered with 5xx" },
    Case { cause: "grpc", program: "upstream", fields: "", target: "/13", reason: "a server error of gRPC" },
    // `NOT_FOUND` is the client's error.
    Case { cause: "none", program: "upstream", fields: "", target: "/5", reason: "" },
];

/// A server whose path is its HTTP status, or its gRPC status.
async fn start_target() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let respond = |request: Request<Incoming>| async move {
        let response = match request.uri().path()[1..].parse::<u16>().unwrap() {
            status @ 100.. => Response::builder().status(status),
            status => Response::builder().header("content-type", "application/grpc").header("grpc-status", status),
        };
        response.body(Full::<Bytes>::default())
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)));
        }
    });
    url
}

fn app(name: &str, program: &str, fields: &str) -> String {
    let web = format!("{{{program}, routes: [{{host: {name}.localhost}}], {fields}}}");
    format!("---\n{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}\n")
}

fn source(name: &str) -> String {
    format!("source: {}", guest(name).display())
}

/// Waits until the health of `app` has `status`, and a reason that contains `reason`.
async fn until_health(node: &Node, app: &str, status: &str, reason: &str) -> Value {
    eventually(&format!("{app} to be {status}: {reason}"), || async {
        let health = node.json(&format!("get app {app}"))["status"]["health"].take();
        (health["status"] == status && health["reasons"].to_string().contains(reason)).then_some(health)
    })
    .await
}

async fn check_counts(node: &Node, Case { cause, .. }: &Case, failed: usize) {
    let lines = eventually("the access lines", || async {
        Some(node.run(&format!("logs {cause} --access -o json")).out).filter(|log| log.matches(r#""type":"access""#).count() == REQUESTS)
    });
    assert_eq!(lines.await.matches(&format!(r#""failure":"{cause}""#)).count(), failed, "{cause}");
    assert_eq!(node.run(&format!("logs {cause} --status failed")).out.lines().count(), failed, "{cause}");
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    let series = format!(r#"shoal_gateway_requests_failed_total{{namespace="default",app="{cause}",component="web",cause="{cause}"}} "#);
    assert_eq!(metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap_or("0"), failed.to_string(), "{cause}");
    let top = node.json(&format!("top apps --app {cause} --interval 100ms"));
    assert_eq!(top["items"][0]["errors"].as_u64().unwrap_or(0), failed as u64, "{top}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_view_shows_every_kind_of_failure() {
    let browser = Browser::start().await;
    let (url, mut spans) = collector().await;
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--otlp", &url]).await;
    let upstream = format!("upstream: {{targets: ['{}']}}", start_target().await);
    let program = |case: &Case| if case.program == "upstream" { upstream.clone() } else { source(case.program) };
    node.apply(&CASES.iter().map(|case| app(case.cause, &program(case), case.fields)).collect::<String>()).expect(0);
    for Case { cause, program, target, .. } in CASES.iter().flat_map(|case| [case; REQUESTS]) {
        let kind = if *program == "upstream" { "application/grpc" } else { "text/plain" };
        let request = Request::post(*target).header("host", format!("{cause}.localhost")).header("content-type", kind);
        // A broken body is an error of the client library.
        let _ = raw::send(&node.http, request.body(Full::default()).unwrap()).await;
    }

    for case @ Case { cause, reason, .. } in &CASES {
        let is_healthy = reason.is_empty();
        let status = if is_healthy { "ready" } else { "failing" };
        let health = until_health(&node, cause, status, reason).await;
        let why = node.run(&format!("why {cause}")).expect(i32::from(!is_healthy)).out;
        let listed = node.run(&format!("get app {cause}")).expect(0);
        assert!(why.contains(reason) && listed.out.contains(status) && listed.err.contains(reason), "{why}\n{}\n{health}", listed.err);
        if let Some(browser) = &browser {
            browser.open(&format!("http://{}/?app={cause}", node.api)).await;
            let (tone, text) = (if is_healthy { "good" } else { "bad" }, json!(reason));
            browser.wait_for(&format!("summary.querySelector('h2 .{tone}') !== null && summary.textContent.includes({text})")).await;
        }
        check_counts(&node, case, if is_healthy { 0 } else { REQUESTS }).await;
    }
    assert!(node.run("logs grpc --access").out.contains("200 grpc=13 E0527"));
    let stopped = node.run("logs cpu-time").out;
    assert!(stopped.contains("CPU time used up") && stopped.contains("crash.wasm!"), "{stopped}");

    let mut seen = BTreeSet::new();
    while seen.len() < CASES.len() {
        let span = tokio::time::timeout(DEADLINE, spans.recv()).await.unwrap().unwrap();
        // SPAN_KIND_SERVER
        if span["kind"] == 2 {
            let service = span["service"].as_str().unwrap().to_owned();
            let cause = attribute(&span, "error.type")["stringValue"].take();
            assert_eq!((cause.as_str().unwrap_or("none"), span.get("status").is_some()), (&*service, service != "none"), "{span}");
            seen.insert(service);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_that_answers_no_client_is_degraded_and_a_new_app_of_its_name_is_not() {
    let node = Node::start().await;
    let manifest = app("hangs", &source("slow"), "");
    node.apply(&manifest).expect(0);
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = TcpStream::connect(&node.http).await.unwrap();
        client.write_all(b"GET /?ms=600000 HTTP/1.1\r\nHost: hangs.localhost\r\n\r\n").await.unwrap();
        clients.push(client);
    }
    eventually("three open requests", || async { (node.json("top apps --interval 100ms")["items"][0]["inFlight"] == 3).then_some(()) })
        .await;
    drop(clients);
    until_health(&node, "hangs", "degraded", "hangs/web answers no client: 3 requests").await;
    assert!(node.run("why hangs").expect(0).out.contains("answers no client"));

    node.run("delete app hangs --yes").expect(0);
    node.apply(&manifest).expect(0);
    assert_eq!(node.json("get app hangs")["status"]["health"], json!({"status": "ready", "level": "healthy"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_and_a_rollout_without_progress_need_attention() {
    let node = Node::start().await;
    let sick = node.write("sick.yaml", &app("sick", &source("crash"), "health: {http: {path: /health}}"));
    node.shoal(&["apply", "--detach", "-f", sick.to_str().unwrap()]).expect(0);
    node.apply(&queue::orders("{replicas: 1}", "")).expect(0);
    node.shoal(&["queue", "publish", "shop/orders", "order 0 400"]).expect(0);
    let reason = "the dead-letter topic shop/dead holds 1 message";
    assert_eq!(until_health(&node, "orders", "degraded", reason).await["level"], "warning");
    assert!(node.run("why orders").expect(0).out.contains(reason));

    let health = until_health(&node, "sick", "stalled", "the health check GET /health, which failed: the component trapped").await;
    assert_eq!((&health["level"], &health["reasons"][0]["subject"]), (&json!("critical"), &json!("instance")));
    node.run("why sick").expect(1);
}
