//! Workers of release 0.3, which send no timeline and do not discard a lost history.

use api::{
    endpoints::{ENDPOINTS_PATH, EndpointUpdate},
    node::{ASSIGNMENTS_PATH, AssignmentPart, REPORT_PATH},
};
use axum::http::{Method, Request};
use http_body_util::BodyExt;
use serde_json::json;
use transport::Role;

use super::{
    fixture::{ControlPlane, component, document, within},
    listeners::{ANSWER_MAX, dial, status_and_code},
};
use crate::FOUNDER;

#[tokio::test(flavor = "multi_thread")]
async fn older_worker_with_a_lost_history_is_refused_until_it_restarts() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let worker = dial(plane.peer, directory.path(), Role::Worker);
    for (case, pid, sequence, generation, expected) in [
        ("healthy", 7, 1, 1, 200),
        ("ahead of the cluster", 7, 2, 9_000, 410),
        ("overtaken", 7, 3, 1, 410),
        ("restarted with the lost assignment", 8, 5_000, 9_000, 410),
        ("overtaken again", 8, 5_001, 1, 410),
        ("restarted in a container", 8, 10_000, 1, 200),
    ] {
        let report = json!({"node": FOUNDER, "pid": pid, "sequence": sequence, "generation": generation, "placements": []});
        assert_eq!(status_and_code(&worker, Method::POST, REPORT_PATH, report.to_string().into_bytes()).await.0, expected, "{case}");
    }
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_worker_gets_a_complete_assignment_that_it_accepts() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start_with_newest_schema(directory.path()).await;
    // The first write of a leader begins its timeline.
    let digest = plane.upload(&component("one")).await;
    plane.apply(vec![document("hello", &digest, "hello.localhost", 1)]).await.expect("a valid app");
    let worker = dial(plane.peer, directory.path(), Role::Worker);
    let first_part = async |query: String| -> AssignmentPart {
        let request = Request::get(format!("{ASSIGNMENTS_PATH}?{query}")).body(transport::body(Vec::new())).expect("a request");
        let mut body = worker.request(request, ANSWER_MAX).await.expect("a stream").into_body();
        let line = within(body.frame()).await.expect("a frame").expect("no error").into_data().expect("data");
        serde_json::from_slice(&line).expect("an assignment")
    };
    let (generation, timeline) = within(async {
        loop {
            let part = first_part("checked=0".to_owned()).await;
            if let Some(timeline) = part.cluster.and_then(|cluster| cluster.timeline) {
                return (part.generation, timeline);
            }
        }
    })
    .await;
    let position = format!("since={0}&checked={0}", generation.0);
    let newer_worker = format!("{position}&process=1&index={}", generation.0);
    assert_eq!(first_part(format!("{newer_worker}&timeline={}", timeline.0)).await.since, Some(generation));
    assert_eq!(first_part(newer_worker).await.since, None, "its assignment may come from a server of release 0.3");
    assert_eq!(first_part(position).await.since, None);
    assert!(first_part("checked=0".to_owned()).await.generation.0 < 9_000);
    let ahead = first_part("since=9000&checked=9000".to_owned()).await;
    assert_eq!((ahead.generation.0, ahead.since), (9_000, None));
    let report = json!({"node": FOUNDER, "pid": 7, "sequence": 1, "generation": 8_000, "placements": []});
    assert_eq!(status_and_code(&worker, Method::POST, REPORT_PATH, report.to_string().into_bytes()).await.0, 410);
    assert_eq!(first_part("checked=0".to_owned()).await.generation.0, 8_000, "restarted with the lost assignment");
    // An upgraded worker without a table must not get the index of its stale predecessor.
    for (query, is_raised) in [("?since=8000", true), ("", false)] {
        let request = Request::get(format!("{ENDPOINTS_PATH}{query}")).body(transport::body(Vec::new())).expect("a request");
        let mut body = worker.request(request, ANSWER_MAX).await.expect("a stream").into_body();
        let line = within(body.frame()).await.expect("a frame").expect("no error").into_data().expect("data");
        let table: EndpointUpdate = serde_json::from_slice(&line).expect("a table");
        assert_eq!((table.index.0 == 8_000, table.whole), (is_raised, true), "{query}");
    }
    plane.stop().await;
}
