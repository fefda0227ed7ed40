//! Log export over HTTPS to a collector.

use cluster_tests::{
    guest,
    node::Node,
    raw,
    store::{app, until_metric},
};
use http_body_util::Full;
use serde_json::json;

use crate::{collector::Collector, guests::parity::run, observability::metric};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// Makes the guest log `LABEL reads` and a second line. Returns the request id.
async fn request(node: &Node, label: &str) -> String {
    let request = http::Request::get(format!("/read?{label}")).header("host", "exchanges.localhost");
    let request = request.header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01")).body(Full::default()).unwrap();
    let response = raw::send(&node.http, request).await.unwrap();
    assert_eq!(response.status, 200, "{response:?}");
    response.header("x-request-id").to_owned()
}

/// Waits until the queue is empty, and returns the number of dropped lines.
async fn drain(node: &Node) -> u64 {
    until_metric(node, "shoal_worker_log_export_pending{kind=\"lines\"} 0").await;
    metric(node, "shoal_worker_log_export_dropped_total{kind=\"lines\"}").await.expect("the metric exists")
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_output_and_access_logs_with_their_source_request_and_trace() {
    let Some(collector) = Collector::start() else { return };
    let flags = "--otlp URL --otlp-headers-file trace-headers --otlp-logs URL --otlp-logs-headers-file log-headers --otlp-access-logs";
    let node = collector.node(tempfile::tempdir().unwrap(), flags).await;
    for (mode, revision) in [("fresh", 1), ("serial", 2), ("concurrent", 3)] {
        let manifest = node.write("app.yaml", &app("exchanges", &format!("reuse: {{mode: {mode}}}")));
        run(node.command(&["apply", "--no-gate", "--accept-permissions", "-f"]).arg(manifest)).expect(0);
        let id = request(&node, mode).await;
        for (stream, body) in [("stdout", format!("{mode} reads")), ("access", "GET exchanges.localhost/read 200".to_owned())] {
            let record = json!({
                "body": body, "shoal.stream": stream, "shoal.request_id": id, "trace": TRACE, "key": "secret for logs",
                "service.name": "exchanges", "shoal.namespace": "default", "shoal.app": "exchanges", "shoal.component": "web",
                "shoal.revision": revision,
            });
            collector.wait_for(record).await;
        }
    }
    collector.wait_for(json!({"span": "GET /", "key": "secret for traces"})).await;
    raw::get(&node.http, "unknown.localhost", "/").await.unwrap();
    collector.wait_for(json!({"service.name": "shoal", "http.response.status_code": 404, "severity": 9})).await;

    let instance = |stream: &str| collector.events(&json!({"shoal.stream": stream}))[0]["service.instance.id"].clone();
    assert_ne!(instance("stdout"), instance("access"), "each queue needs its own stream in Loki");

    let spec = format!("{{source: {}, suspend: true}}", guest("task").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: report}}, spec: {spec}}}")).expect(0);
    node.run("job run report -- count 2500").expect(0);
    collector.wait_for(json!({"body": "2499"})).await;
    let mut lines = collector.events(&json!({"shoal.app": "report", "shoal.stream": "stdout"}));
    lines.sort_by_key(|line| line["time"].as_u64());
    lines.dedup_by_key(|line| line["time"].as_u64());
    let numbers: Vec<u32> = lines.iter().map(|line| line["body"].as_str().unwrap().parse().unwrap()).collect();
    assert_eq!(numbers, Vec::from_iter(0..2_500), "timestamps are unique and keep the order");
    assert_eq!(drain(&node).await, 0);
    assert!(!node.log().contains("secret for"));
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_lines_through_outages_and_crashes_and_counts_rejected_lines() {
    let Some(collector) = Collector::start() else { return };
    let node = collector.node(tempfile::tempdir().unwrap(), "--otlp URL").await;
    node.apply(&app("exchanges", "")).expect(0);
    request(&node, "private").await;
    node.until_says("logs exchanges", "private reads").await;

    let node = collector.node(node.cut_power(), "--otlp-logs URL").await;
    let failures = ["503", "html", "400", "401", "hang"];
    for mode in failures {
        collector.set_mode(mode);
        request(&node, mode).await;
        collector.wait_for(json!({"mode": mode})).await;
    }
    request(&node, "undelayed").await;
    node.until_says("logs exchanges", "undelayed saw").await;
    let directory = node.cut_power();
    collector.set_mode("200");
    let node = collector.node(directory, "--otlp-logs URL").await;
    assert_eq!(drain(&node).await, 0);
    assert_eq!(collector.events(&json!({"shoal.stream": "stdout", "mode": "200"})).len(), 2 * (failures.len() + 1));
    assert_eq!(metric(&node, "shoal_worker_log_export_sent_total{kind=\"lines\"}").await, Some(12));

    // `partial` rejects one line per batch, and the two lines may be in different batches.
    for (mode, dropped) in [("firewall", 1..=1), ("partial", 2..=3)] {
        collector.set_mode(mode);
        request(&node, mode).await;
        collector.wait_for(json!({"body": format!("{mode} saw: 0 bytes")})).await;
        assert!(dropped.contains(&drain(&node).await), "{mode}");
    }
    let refused = metric(&node, "shoal_worker_log_export_dropped_by_reason_total{kind=\"lines\",reason=\"refused\"}").await;
    assert_eq!(refused, Some(drain(&node).await));
    assert!(node.log().contains("403 Forbidden"), "{}", node.log());
    for unwanted in [json!({"body": "private reads"}), json!({"shoal.stream": "access"})] {
        assert!(collector.events(&unwanted).is_empty(), "{unwanted} was exported without its flag");
    }
}
