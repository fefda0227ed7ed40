//! Tests successful requests.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Body;
use http_body_util::{BodyExt, Channel, Full};
use runtime::{LogSource, ProgramConfig, Scheme};

use crate::support::{TestRuntime, config, fetch, get, next, request_context, within};

#[tokio::test]
async fn hello_responds() {
    let bench = TestRuntime::new();
    let program = bench.sample("hello");
    program.probe().await.unwrap();
    for _ in 0..50 {
        assert_eq!(fetch(&program, "/some/path?x=1").await.unwrap(), (200, "Hello from Shoal! You asked for /some/path\n".into()));
    }
    assert_eq!(bench.live_sandboxes(), 0);
    let metrics = bench.runtime.metrics();
    assert_eq!((metrics.instantiations, metrics.traps, metrics.bad_responses), (51, 0, 0));
}

#[tokio::test]
async fn guest_without_framework_responds() {
    let bench = TestRuntime::new();
    assert_eq!(fetch(&bench.sample("lean"), "/").await.unwrap(), (200, "Hello from Shoal, lean\n".into()));
}

/// The second chunk is sent after the first one came back.
#[tokio::test]
async fn streams_request_and_response_bodies_concurrently() {
    let bench = TestRuntime::new();
    let program = bench.sample("echo");
    let (mut sender, body) = Channel::<Bytes, std::io::Error>::new(1);
    let request = http::Request::post("/").header("host", "x").header("content-type", "text/x").body(body).unwrap();
    let response = program.handle(request, request_context("request-1")).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/x");
    let mut body = response.into_body();
    for chunk in ["one", "two", "three"] {
        sender.send_data(Bytes::from_static(chunk.as_bytes())).await.unwrap();
        assert_eq!(next(&mut body).await.unwrap().unwrap(), chunk);
    }
    drop(sender);
    assert!(next(&mut body).await.is_none());
    drop(body);
    bench.runtime.shutdown().await;
    assert_eq!(bench.live_sandboxes(), 0);
}

#[tokio::test]
async fn empty_response_body_is_end_of_stream() {
    let bench = TestRuntime::new();
    let program = bench.sample("echo");
    for sent in ["", "piece"] {
        // The time slice of a guest may end between its head and the end of its body.
        let mut has_ended = false;
        for _ in 0..20 {
            let request = http::Request::post("/").header("host", "x").body(Full::new(Bytes::from_static(sent.as_bytes()))).unwrap();
            let body = program.handle(request, request_context("request-1")).await.unwrap().into_body();
            has_ended |= body.is_end_stream();
            assert_eq!(body.collect().await.unwrap().to_bytes(), sent);
        }
        assert_eq!(has_ended, sent.is_empty(), "{sent:?}");
    }
}

#[tokio::test]
async fn unread_response_releases_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample("hello");
    let mut request = get("/");
    *request.method_mut() = http::Method::HEAD;
    drop(program.handle(request, request_context("request-1")).await.unwrap());
    bench.runtime.shutdown().await;
    assert_eq!(bench.live_sandboxes(), 0);
    assert_eq!(bench.lines.all(), []);
}

#[tokio::test]
async fn guest_sleeps_with_monotonic_clock() {
    let bench = TestRuntime::new();
    let (_, text) = fetch(&bench.sample("slow"), "/?ms=30").await.unwrap();
    let millis: u64 = text.trim_start_matches("slept for ").trim_end_matches(" ms\n").parse().unwrap();
    assert!(millis >= 30, "{text}");
}

#[tokio::test]
async fn passes_env_arguments_and_config_to_guest() {
    let bench = TestRuntime::new();
    let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect::<BTreeMap<_, _>>();
    let program = bench.program_from_wat_with(
        include_str!("printer.wat"),
        ProgramConfig {
            env: map(&[("GREETING", "moin"), ("PLACE", "Kiel")]),
            args: vec!["--loud".into()],
            config: map(&[("color", "blue"), ("other", "x")]),
            ..config()
        },
    );
    program.probe().await.unwrap();
    let lines = bench.lines.all();
    let texts: Vec<_> = lines.iter().map(|line| line.text.as_str()).collect();
    assert_eq!(texts, ["GREETING", "moin", "PLACE", "Kiel", "web", "--loud", "blue", "rest without an end"]);
    for line in lines {
        assert_eq!((line.component.to_string(), line.revision.0), ("hello/web".into(), 7));
        assert_eq!((line.stream, line.request_id), (LogSource::Stdout, None));
    }
}

#[tokio::test]
async fn denied_outbound_request_logs_suggested_rule() {
    let bench = TestRuntime::new();
    let (status, text) = fetch(&bench.sample("caller"), "/?url=http://api.example:8080/secret").await.unwrap();
    assert_eq!(status, 502);
    assert!(text.contains("HttpRequestDenied"), "{text}");
    let lines = bench.lines.of(LogSource::Host);
    assert_eq!(lines.len(), 1, "{lines:?}");
    let line = "E0313: outbound HTTP to http://api.example:8080 denied: no rule of `hello/web` allows it; in the component, this line allows it:\n  egress: {allow: [\"http://api.example:8080\"]}";
    assert_eq!(lines[0], line);
}

#[tokio::test]
async fn accepts_https_scheme() {
    let bench = TestRuntime::new();
    let program = bench.sample("hello");
    let call = runtime::RequestContext { scheme: Scheme::Https, deadline: within(Duration::from_secs(5)), ..request_context("request-1") };
    assert_eq!(program.handle(get("/"), call).await.unwrap().status(), 200);
}

/// The runtime is dropped while its program is in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shares_program_between_threads() {
    let bench = TestRuntime::new();
    let program = bench.sample("lean");
    drop(bench);
    let tasks: Vec<_> = (0..4).map(|_| tokio::spawn(fetch_many(Arc::clone(&program)))).collect();
    for task in tasks {
        task.await.unwrap();
    }
}

async fn fetch_many(program: Arc<runtime::Program>) {
    for _ in 0..100 {
        let response = program.handle(get("/"), request_context("request-1")).await.unwrap();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "Hello from Shoal, lean\n");
    }
}
