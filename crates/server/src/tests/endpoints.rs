//! The endpoint stream, and the reports of workers.

use api::{
    client::JsonLines,
    endpoints::EndpointUpdate,
    load::{ComponentLoad, LoadReport},
    node::{REPORT_PATH, UNCHANGED_PATH},
};
use axum::http::Method;
use serde_json::json;
use transport::Role;

use super::{
    fixture::{ControlPlane, FakeWorker, component, document, refusal, within},
    listeners::{dial, status_and_code},
};
use crate::FOUNDER;

async fn next(lines: &mut JsonLines<EndpointUpdate>) -> EndpointUpdate {
    within(lines.next()).await.expect("a stream").expect("it goes on")
}

#[tokio::test]
async fn endpoint_stream_sends_full_table_then_changes() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let mut lines = plane.node.endpoints().await.expect("a stream");
    let whole = next(&mut lines).await;
    assert_eq!((whole.whole, whole.nodes.len(), whole.components.len()), (true, 1, 0));

    let digest = plane.upload(&component("one")).await;
    plane.apply(vec![document("hello", &digest, "hello.localhost", 1)]).await.expect("a good app");
    let mut worker = FakeWorker::connect(&plane).await;
    worker.follow_until(|assignment| !assignment.programs.is_empty()).await;
    let mut index = whole.index;
    loop {
        let update = next(&mut lines).await;
        assert!(!update.whole && update.index >= index, "{update:?}");
        index = update.index;
        if update.components.iter().any(|component| component.ready == [(worker.node(), 1)]) {
            break;
        }
    }
    let whole = next(&mut plane.node.endpoints().await.expect("another stream")).await;
    assert!(whole.whole && whole.index >= index && whole.components[0].ready.len() == 1, "{whole:?}");
    plane.stop().await;
}

#[tokio::test]
async fn rejects_load_report_of_another_node() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let node = FakeWorker::connect(&plane).await.node();
    let load = |pressure| ComponentLoad {
        component: "hello/web".parse().expect("an id"),
        memory: None,
        in_flight_1s: 3.5,
        in_flight_10s: 1.0,
        waiting: 2,
        finished: 100.0,
        pressure,
        cpu: 0.0,
        capacity: None,
        instance_cores: None,
        instances: Vec::new(),
    };
    let good = LoadReport {
        kept: Vec::new(),
        entered: Vec::new(),
        health: Default::default(),
        releases: Vec::new(),
        memory: None,
        node,
        sequence: 1,
        pressure: None,
        pace: Default::default(),
        components: vec![load(0.5)],
    };
    plane.node.load(&good).await.expect("a good report");
    let check = async |report: LoadReport, code: &str| {
        let refused = plane.node.load(&report).await.expect_err("a bad report");
        assert_eq!(refusal(refused).code, code, "{report:?}");
    };
    check(LoadReport { node: model::id::NodeId(node.0 + 1), ..good.clone() }, "E0403").await;
    check(LoadReport { components: vec![load(-1.0)], ..good }, "E0405").await;
    let page = plane.raw(plane.metrics, b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await;
    assert!(page.contains("shoal_load_reports_total 1"), "{page}");
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_number_of_the_last_report_can_be_repeated() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let worker = dial(plane.peer, directory.path(), Role::Worker);
    for (case, path, index, pid, sequence, expected) in [
        ("before any report", UNCHANGED_PATH, 1, 7, 1, 409),
        ("complete", REPORT_PATH, 1, 7, 1, 200),
        ("repeated", UNCHANGED_PATH, 1, 7, 1, 200),
        ("of another process", UNCHANGED_PATH, 1, 8, 1, 409),
        ("from a lost history", UNCHANGED_PATH, 9_000, 7, 1, 409),
        ("changed", REPORT_PATH, 1, 7, 2, 200),
        ("outdated", UNCHANGED_PATH, 1, 7, 1, 409),
        ("repeated again", UNCHANGED_PATH, 1, 7, 2, 200),
    ] {
        let report = json!({"node": FOUNDER, "pid": pid, "sequence": sequence, "generation": 1, "placements": []});
        let path = format!("{path}?process=1&index={index}");
        assert_eq!(status_and_code(&worker, Method::POST, &path, report.to_string().into_bytes()).await.0, expected, "{case}");
    }
    plane.stop().await;
}
