//! Where the assignment stream of a worker resumes.

use api::node::{ASSIGNMENTS_PATH, AssignmentPart};
use axum::http::Request;
use http_body_util::BodyExt;
use transport::Role;

use super::{
    fixture::{ControlPlane, component, document, within},
    listeners::{ANSWER_MAX, dial},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_resumes_only_on_a_known_timeline() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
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
    let worker_query = format!("{position}&process=1&index={}", generation.0);
    assert_eq!(first_part(format!("{worker_query}&timeline={}", timeline.0)).await.since, Some(generation));
    assert_eq!(first_part(worker_query).await.since, None, "a saved assignment may have no timeline");
    plane.stop().await;
}
