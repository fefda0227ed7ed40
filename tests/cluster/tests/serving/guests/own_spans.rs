//! The official SDKs of OpenTelemetry send spans through the node. The programs are in tests/parity/tracing.

use cluster_tests::{engines, raw};
use http_body_util::Full;
use serde_json::json;

use crate::{
    collector::Collector,
    guests::parity::{self, run, shoal},
};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

async fn check_recipe(language: &str, build: &str) {
    if !engines::available(&[language]) {
        return;
    }
    let Some(collector) = Collector::start() else { return };
    let (project, _turn) = parity::copy_of(&format!("tests/parity/tracing/{language}"));
    if language == "javascript" {
        run(std::process::Command::new("npm").args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&project)).expect(0);
    }
    shoal(&project, build).expect(0);
    let node = collector.node(tempfile::tempdir().unwrap(), "--otlp URL").await;
    parity::supply_code(&node, language);
    let resources = "{memory: 256Mi, cpuTime: 1m, timeout: 2m}";
    let web = format!("{{source: {}, resources: {resources}, routes: [{{host: shop.localhost}}]}}", project.join("app.wasm").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}"))
        .expect(0);
    parity::keep_code(&node, language);

    let request = http::Request::get("/").header("host", "shop.localhost").header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"));
    let response = raw::send(&node.http, request.body(Full::default()).unwrap()).await.unwrap();
    assert_eq!(response.status, 200, "{}", node.run("logs shop").out);
    let [own, gateway] = ["price the cart", "GET /"].map(|name| json!({"span": name, "trace": TRACE}));
    tokio::join!(collector.wait_for(own.clone()), collector.wait_for(gateway.clone()));
    let [own, gateway] = [own, gateway].map(|fields| collector.events(&fields).remove(0));
    assert_eq!((&own["resource"]["service.name"], &own["resource"]), (&json!("shop"), &gateway["resource"]));
    assert_eq!(own["parent"], gateway["id"]);
    assert!(collector.events(&json!({"span": "POST shoal.internal"})).is_empty(), "the export itself has no span");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_javascript_joins_the_trace_as_its_app() {
    check_recipe("javascript", "componentize app.ts").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_python_joins_the_trace_as_its_app() {
    check_recipe("python", "componentize app.py").await;
}
