//! The official SDKs of OpenTelemetry send spans through the node. The programs are in tests/parity/tracing.

use std::{path::Path, process::Command};

use cluster_tests::{binary, engines, raw};
use http_body_util::Full;
use serde_json::json;

use crate::{
    collector::Collector,
    guests::{
        parity::{self, run, shoal},
        rust,
    },
};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// `project` has the built program, and `settings` are further fields of its component.
async fn check_recipe(language: &str, project: &Path, settings: &str) {
    let Some(collector) = Collector::start() else { return };
    let node = collector.node(tempfile::tempdir().unwrap(), "--otlp URL").await;
    parity::supply_code(&node, language);
    let resources = "{memory: 256Mi, cpuTime: 1m, timeout: 2m}";
    let web = format!(
        "{{source: {}, resources: {resources}, routes: [{{host: shop.localhost}}], {settings}}}",
        project.join("app.wasm").display()
    );
    node.apply_with_permissions(&format!(
        "{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}"
    ))
    .expect(0);
    parity::keep_code(&node, language);

    let request = http::Request::get("/").header("host", "shop.localhost").header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"));
    let response = raw::send(&node.http, request.body(Full::default()).unwrap()).await.unwrap();
    assert_eq!(response.status, 200, "{}", node.run("logs shop").out);
    // The last spans must not end with the sandbox.
    node.run("scale shop/web=0").expect(0);
    let [own, gateway] = ["price the cart", "GET /"].map(|name| json!({"span": name, "trace": TRACE}));
    tokio::join!(collector.wait_for(own.clone()), collector.wait_for(gateway.clone()));
    let [own, gateway] = [own, gateway].map(|fields| collector.events(&fields).remove(0));
    assert_eq!((&own["resource"]["service.name"], &own["resource"]), (&json!("shop"), &gateway["resource"]));
    assert_eq!(own["parent"], gateway["id"]);
    assert!(collector.events(&json!({"span": "POST shoal.internal"})).is_empty(), "the export itself has no span");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_javascript_joins_the_trace_as_its_app() {
    if !engines::available(&["javascript"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/tracing/javascript");
    run(Command::new("npm").args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&project)).expect(0);
    shoal(&project, "componentize app.ts").expect(0);
    let settings = "env: {OTEL_EXPORTER_OTLP_COMPRESSION: gzip}, egress: {allow: ['http://127.0.0.0/8']}";
    check_recipe("javascript", &project, settings).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_python_joins_the_trace_as_its_app() {
    if !engines::available(&["python"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/tracing/python");
    shoal(&project, "componentize app.py").expect(0);
    check_recipe("python", &project, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_rust_joins_the_trace_as_its_app() {
    let (project, _turn) = parity::copy_of("tests/parity/tracing/rust");
    rust::build(Command::new(binary()).args(["componentize", "."]), &project).expect(0);
    check_recipe("rust", &project, "listen: {port: 3000}").await;
}
