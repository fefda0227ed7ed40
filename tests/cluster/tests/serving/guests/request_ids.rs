//! The lines of overlapping requests in one sandbox have the id and the trace of their own request, or none.

use cluster_tests::{engines, raw};
use futures_util::future::join_all;
use http_body_util::Full;
use serde_json::Value;

use crate::guests::parity::{self, run, shoal};

const MANIFEST: &str = "{apiVersion: shoal.dev/v1, kind: App, metadata: {name: overlap}, spec: {components: {web: {
  source: ./app.wasm, scale: {replicas: 1}, reuse: {mode: concurrent, sandboxes: 1}, routes: [{host: localhost}]}}}}";

/// For each request, the program logs `marked` lines that end with the id, and three lines that must have no id.
async fn check(language: &str, files: &[(&str, &str)], marked: usize) {
    let project = parity::directory_with(&[files, &[("app.yaml", MANIFEST)]].concat());
    let built = shoal(project.path(), &format!("componentize {}", files[0].0));
    if built.err.contains(" is needed: ") || built.err.contains("`npm ci") {
        return test_support::skip(if language == "go" { "needs Go 1.24 or later" } else { "needs Node.js 26 and the registry of npm" });
    }
    built.expect(0);
    let node = parity::node_with_code(language).await;
    run(node.command(&["apply", "--timeout=10m", "-f"]).arg(project.path().join("app.yaml"))).expect(0);
    parity::keep_code(&node, language);

    let traces = ["a".repeat(32), "b".repeat(32)];
    let responses = join_all(traces.iter().map(|trace| {
        let request = http::Request::get("/").header("host", "localhost").header("traceparent", format!("00-{trace}-b7ad6b7169203331-01"));
        raw::send(&node.http, request.body(Full::default()).unwrap())
    }));
    let ids: Vec<_> = responses.await.into_iter().map(|response| response.unwrap().header("x-request-id").to_owned()).collect();
    for id in &ids {
        node.until_says("logs overlap", &format!("last {id}")).await;
    }
    let output = node.run("logs overlap -o json").expect(0).out;
    let lines: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (id, trace) in ids.iter().zip(&traces) {
        let own: Vec<_> = lines.iter().filter(|line| line["text"].as_str().is_some_and(|text| text.ends_with(id))).collect();
        assert!(own.len() == marked && own.iter().all(|line| line["requestId"] == *id && line["traceId"] == *trace), "{output}");
    }
    assert_eq!(lines.iter().filter(|line| line["text"] == "unknown" && line["requestId"].is_null()).count(), 6, "{output}");
    assert!(!output.contains("shoal-request"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_names_the_request_of_a_line() {
    if engines::available(&["javascript"]) {
        check("javascript", &[("server.ts", include_str!("../../../../parity/javascript/overlap.ts"))], 5).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn go_names_the_request_of_a_line() {
    let program = include_str!("../../../../parity/go/cmd/overlap/main.go");
    check("go", &[("main.go", program), ("go.mod", "module shop\n\ngo 1.24\n")], 2).await;
}
