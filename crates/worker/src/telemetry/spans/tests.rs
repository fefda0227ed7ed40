//! Tests with a collector stub that records its requests.

use std::net::IpAddr;

use axum::{Json, Router, extract::State, http::StatusCode, routing::post};
use gateway::{AccessRecord, EndpointLocation, RequestTrace, Target, TraceContext};
use http::Method;
use serde_json::{Value as Tree, json};
use tokio::{net::TcpListener, sync::mpsc as channel};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::*;
use crate::telemetry::otlp::settings::{CollectorHeaders, Ratio};

const DEADLINE: Duration = Duration::from_secs(20);

struct Receiver {
    settings: TraceSettings,
    requests: channel::Receiver<Tree>,
    _serving: AbortOnDropHandle<()>,
}

impl Receiver {
    async fn start(status: StatusCode) -> Self {
        Self::answering(vec![(status, "{}")]).await
    }

    /// Gives `answers` in order, and the last one from then on.
    async fn answering(answers: Vec<(StatusCode, &'static str)>) -> Self {
        let (sender, requests) = channel::channel(16);
        let answered = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let take = move |State(sender): State<channel::Sender<Tree>>, Json(body): Json<Tree>| {
            let (status, text) = answers[answered.fetch_add(1, Relaxed).min(answers.len() - 1)];
            async move {
                sender.send(body).await.unwrap();
                (status, [("retry-after", "0")], text)
            }
        };
        let router = Router::new().route("/v1/traces", post(take)).with_state(sender);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let settings = TraceSettings { collector, headers: CollectorHeaders::default(), ratio: Ratio(1_000_000) };
        Self { settings, requests, _serving: AbortOnDropHandle::new(serving) }
    }

    async fn request(&mut self) -> Tree {
        tokio::time::timeout(DEADLINE, self.requests.recv()).await.expect("spans come in time").expect("the collector lives")
    }
}

fn trace(sampled: bool) -> RequestTrace {
    let context = TraceContext { trace_id: [0xab; 16], parent_id: [0xcd; 8], sampled };
    RequestTrace { context, client_span: Some([0xef; 8]) }
}

fn target() -> Target {
    Target { component: "team/hello/web".parse().unwrap(), revision: RevisionNumber(3), location: EndpointLocation::Local { ordinal: 2 } }
}

fn record<'a>(target: &'a Target, trace: RequestTrace, status: u16, error: Option<&'static str>) -> AccessRecord<'a> {
    AccessRecord {
        time: SystemTime::UNIX_EPOCH + Duration::from_secs(1_000),
        request_id: "r-1",
        component: Some(&target.component),
        revision: Some(target.revision),
        instance: target.ordinal(),
        method: &Method::GET,
        host: "hello.localhost",
        path: "/a",
        protocol: "HTTP/1.1",
        tls: None,
        trace,
        status: StatusCode::from_u16(status).unwrap(),
        bytes_in: 0,
        bytes_out: 5,
        duration_us: 1_500,
        peer: IpAddr::from([127, 0, 0, 1]),
        error: error.and_then(model::Code::parse),
        grpc_status: None,
        route: Some("/"),
    }
}

fn value<'a>(span: &'a Tree, key: &str) -> &'a Tree {
    let attributes = span["attributes"].as_array().unwrap();
    &attributes.iter().find(|attribute| attribute["key"] == key).unwrap_or_else(|| panic!("no {key} in {span}"))["value"]
}

#[tokio::test]
async fn a_client_cannot_inflate_a_span_with_its_host() {
    let mut receiver = Receiver::start(StatusCode::OK).await;
    let (spans, exporter) = Spans::new(&receiver.settings, "one");
    let _task = tokio::spawn(exporter.run(CancellationToken::new()));
    spans.request(&AccessRecord { host: &"é".repeat(30_000), ..record(&target(), trace(true), 400, None) });
    assert!(receiver.request().await.to_string().len() < 4_000);
}

#[tokio::test]
async fn sandbox_span_is_child_of_request_span() {
    let mut receiver = Receiver::start(StatusCode::OK).await;
    let (spans, exporter) = Spans::new(&receiver.settings, "one");
    let stop = CancellationToken::new();
    let task = tokio::spawn(exporter.run(stop.clone()));
    let target = target();
    let mut sandbox = spans.sandbox(trace(true), &target, 2).unwrap();
    sandbox.failed(model::Code::E0303);
    drop(sandbox);
    spans.request(&record(&target, trace(true), 500, Some("E0303")));
    spans.request(&record(&target, trace(false), 200, None));
    assert!(spans.sandbox(trace(false), &target, 2).is_none(), "a trace that is not sampled");

    let received = receiver.request().await;
    let received = &received["resourceSpans"][0];
    assert_eq!(value(&received["resource"], "service.name"), &json!({"stringValue": "hello"}));
    assert_eq!(value(&received["resource"], "host.name"), &json!({"stringValue": "one"}));
    let received = received["scopeSpans"][0]["spans"].as_array().unwrap();
    let [sandbox, request] = received.as_slice() else { panic!("{received:?}") };
    assert_eq!((&request["name"], &request["kind"]), (&json!("GET /"), &json!(2)));
    assert_eq!((&request["traceId"], &request["spanId"]), (&json!("ab".repeat(16)), &json!("cd".repeat(8))));
    assert_eq!(request["parentSpanId"], "ef".repeat(8));
    assert_eq!((&request["startTimeUnixNano"], &request["endTimeUnixNano"]), (&json!("1000000000000"), &json!("1000001500000")));
    assert_eq!(value(request, "http.response.status_code"), &json!({"intValue": "500"}));
    assert_eq!(value(request, "shoal.app"), &json!({"stringValue": "hello"}));
    assert_eq!(
        (&sandbox["name"], &sandbox["traceId"], &sandbox["parentSpanId"]),
        (&json!("sandbox"), &request["traceId"], &request["spanId"])
    );
    assert_eq!(value(sandbox, "shoal.error.code"), &json!({"stringValue": "E0303"}));
    assert_eq!(sandbox["status"], json!({"code": 2, "message": "E0303"}));

    spans.request(&record(&target, trace(true), 200, None));
    stop.cancel();
    task.await.unwrap();
    let last = receiver.request().await;
    let last = &last["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!((&last["name"], last.get("status")), (&json!("GET /"), None), "remaining spans are sent at the end");
    assert_eq!((spans.counts().sent(), spans.counts().dropped()), (3, 0));
}

#[tokio::test]
async fn counts_dropped_spans_without_blocking() {
    let refusing = Receiver::start(StatusCode::SERVICE_UNAVAILABLE).await;
    let (spans, exporter) = Spans::new(&refusing.settings, "one");
    let target = target();
    for _ in 0..SPANS_WAITING_MAX + 10 {
        spans.request(&record(&target, trace(true), 200, None));
    }
    assert_eq!(spans.counts().dropped(), 10, "the queue is full and nothing waits");
    let stop = CancellationToken::new();
    stop.cancel();
    exporter.run(stop).await;
    assert_eq!((spans.counts().sent(), spans.counts().dropped()), (0, SPANS_WAITING_MAX as u64 + 10));
}

#[tokio::test]
async fn repeats_a_throttled_batch_and_counts_rejected_spans() {
    let mut answers: Vec<_> = [429, 502, 503, 504].into_iter().map(|status| (StatusCode::from_u16(status).unwrap(), "")).collect();
    answers.push((StatusCode::OK, r#"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"too old"}}"#));
    let mut receiver = Receiver::answering(answers).await;
    let (spans, exporter) = Spans::new(&receiver.settings, "one");
    (0..5).for_each(|_| spans.request(&record(&target(), trace(true), 200, None)));
    let counts = spans.counts().clone();
    drop(spans);
    exporter.run(CancellationToken::new()).await;
    assert_eq!((counts.sent(), counts.dropped(), receiver.requests.len()), (3, 2, 5));
    let first = receiver.request().await;
    assert_eq!(receiver.request().await, first);
}

#[test]
fn a_request_is_named_by_its_route_or_its_grpc_method() {
    let (target, odd) = (target(), Method::from_bytes(b"X1").unwrap());
    let plain = record(&target, trace(true), 200, None);
    for (record, name) in [
        (AccessRecord { route: Some("/users/:id"), ..plain.clone() }, "GET /users/:id"),
        (AccessRecord { route: None, method: &odd, ..plain.clone() }, "HTTP"),
        (AccessRecord { grpc_status: Some(0), path: "/shop.Pricing/Quote", ..plain.clone() }, "shop.Pricing/Quote"),
        (AccessRecord { grpc_status: Some(12), path: "/made.Up/Name", ..plain.clone() }, "GET /"),
    ] {
        assert_eq!(request_name(&record), name);
    }
}

#[test]
fn reads_partial_success() {
    let check = |response: &str, expected: Option<u64>| {
        assert_eq!(otlp::rejected_spans(response.as_bytes()).map(|(spans, _)| spans), expected, "{response}");
    };
    check("", None);
    check(r#"{"partialSuccess":{}}"#, None);
    check(r#"{"partialSuccess":{"rejectedSpans":"0","errorMessage":"a warning"}}"#, None);
    check(r#"{"partialSuccess":{"rejectedSpans":"7"}}"#, Some(7));
    check(r#"{"partialSuccess":{"rejectedSpans":7}}"#, Some(7));
}

#[tokio::test]
async fn unreachable_collector_drops_spans() {
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let settings = TraceSettings {
        collector: format!("http://{closed}").parse().unwrap(),
        headers: CollectorHeaders::default(),
        ratio: Ratio(1_000_000),
    };
    let (spans, exporter) = Spans::new(&settings, "one");
    spans.request(&record(&target(), trace(true), 200, None));
    let stop = CancellationToken::new();
    stop.cancel();
    exporter.run(stop).await;
    assert_eq!((spans.counts().sent(), spans.counts().dropped()), (0, 1));
}
