//! Invalid requests are rejected with their code, and nothing is written.

use api::{
    client::ClientError,
    v1::{ApplyRequest, ConfigRequest, ErrorDetail, EventQuery, PlanRequest, SecretRequest, UndoRequest},
};
use model::id::{Digest, Index, Name};

use super::fixture::{ControlPlane, component, document, id, refusal};
use crate::{
    handlers::apply::LARGE_PLANS,
    limits::{LARGE_PLANS_MAX, PLAN_BYTES_SMALL},
};

/// Document, code and path of each problem.
fn problems(error: &ErrorDetail) -> Vec<(usize, &str, &str)> {
    error.details.problems.iter().map(|one| (one.document, one.problem.code.as_str(), one.problem.path.as_str())).collect()
}

#[tokio::test]
async fn invalid_documents_reject_the_whole_apply() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let digest = plane.upload(&component("one")).await;
    plane.apply(vec![document("owner", &digest, "taken.localhost", 1)]).await.expect("a good app");
    let before = plane.client.apps(None).await.expect("a list");

    let unknown = Digest::of(b"never uploaded");
    let good = document("good", &digest, "good.localhost", 1);
    let error = plane.apply(vec![good.clone(), document("bad", &unknown, "bad.localhost", 1)]).await.expect_err("unknown digest");
    assert_eq!(problems(&error), [(1, "E0206", "spec.components.web.source")]);

    let error = plane.apply(vec![good.clone(), document("thief", &digest, "taken.localhost", 1)]).await.expect_err("collision");
    assert_eq!(problems(&error), [(1, "E0401", "spec.components.web.routes[0]")]);
    assert!(error.message.contains("owner/web"), "{}", error.message);

    let error = plane.apply(vec![good.clone(), good.clone()]).await.expect_err("twice");
    assert_eq!(problems(&error), [(1, "E0104", "metadata.name")]);

    let mut foreign = good.clone();
    foreign["kind"] = "Deployment".into();
    assert_eq!(plane.apply(vec![foreign]).await.expect_err("another kind").code, "E0110");
    let mut typo = good.clone();
    typo["spec"]["componets"] = serde_json::json!({});
    assert_eq!(plane.apply(vec![typo]).await.expect_err("an unknown field").code, "E0103");
    assert_eq!(plane.apply(Vec::new()).await.expect_err("nothing").code, "E0408");

    for (bytes, code) in [(&b"\0asm\x01\0\0\0"[..], "E0202"), (&component("cut")[..20], "E0201"), (b"no wasm", "E0201")] {
        let digest = plane.upload(bytes).await;
        let error = plane.apply(vec![document("odd", &digest, "odd.localhost", 1)]).await.expect_err("no component");
        assert_eq!(problems(&error), [(0, code, "spec.components.web.source")], "{error:?}");
    }

    let stale = ApplyRequest {
        defaults: Vec::new(),
        signatures: Vec::new(),
        documents: vec![document("owner", &digest, "new.localhost", 1)],
        expect: Some(Index(1)),
        by: String::new(),
        accept_permissions: false,
    };
    assert_eq!(refusal(plane.client.apply(&stale).await.expect_err("stale")).code, "E0403");
    assert_eq!(plane.client.apps(None).await.expect("a list").items, before.items, "nothing was written");
    plane.stop().await;
}

#[tokio::test]
async fn unknown_objects_are_not_found() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let code = |error: ClientError| refusal(error).code;
    assert_eq!(code(plane.client.app(&id("none")).await.expect_err("nothing there")), "E0402");
    assert_eq!(code(plane.client.delete(&id("none"), "").await.expect_err("nothing there")), "E0402");
    assert_eq!(code(plane.client.undo(&id("none"), &UndoRequest::default()).await.expect_err("nothing there")), "E0402");
    assert_eq!(code(plane.client.watch_app(&id("none")).await.err().expect("nothing there")), "E0402");
    let foreign = EventQuery { app: Some("NOT A NAME".into()), ..EventQuery::default() };
    assert_eq!(code(plane.client.events(&foreign).await.expect_err("no name")), "E0408");
    assert_eq!(code(plane.client.logs(&Default::default()).await.err().expect("no worker")), "E0407");
    // The response does not reveal whether an unassigned artifact exists.
    for digest in [Digest::of(b"none"), plane.upload(&component("unassigned")).await] {
        assert_eq!(code(plane.node.artifact(&digest).await.err().expect("it is not assigned")), "E0407");
    }
    plane.stop().await;
}

#[tokio::test]
async fn rejected_write_is_counted_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let digest = plane.upload(&component("one")).await;
    let mut more = document("hello", &digest, "hello.localhost", 1);
    plane.apply(vec![more.clone()]).await.expect("a good app");
    more["spec"]["components"]["web"]["egress"] = serde_json::json!({"allow": ["https://a.example:443"]});
    assert_eq!(plane.apply(vec![more]).await.expect_err("the new permission is not accepted").code, "E0211");
    let home = Name::default_namespace();
    let name = "own".parse().expect("a name");
    let empty = SecretRequest { kind: Some("tls".to_owned()), data: Default::default(), expect: None };
    assert_eq!(refusal(plane.client.put_secret(&home, &name, &empty).await.expect_err("no certificate")).code, "E0513");
    let stale = ConfigRequest { data: Default::default(), expect: Some(Index(1)) };
    assert_eq!(refusal(plane.client.put_config(&home, &name, &stale).await.expect_err("it is not there")).code, "E0403");
    // Reads are not counted.
    let plan = PlanRequest { defaults: Vec::new(), signatures: Vec::new(), documents: Vec::new(), expect: None, artifacts: Vec::new() };
    assert_eq!(refusal(plane.client.plan(&plan).await.expect_err("nothing")).code, "E0408");
    assert_eq!(refusal(plane.client.app(&id("none")).await.expect_err("nothing there")).code, "E0402");
    let page = plane.raw(plane.metrics, b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await;
    assert!(page.contains("\nshoal_writes_refused_total 3\n"), "{page}");
    plane.stop().await;
}

#[tokio::test]
async fn rejects_uploads_with_wrong_digest_or_size() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let path = directory.path().join("file");
    std::fs::write(&path, "bytes").expect("a file of ours");
    let wrong = Digest::of(b"others");
    let error = plane.client.put_artifact(&wrong, &path, |_, _| {}).await.expect_err("another digest");
    assert_eq!(refusal(error).code, "E0209");
    assert!(!plane.client.has_artifact(&wrong).await.expect("an answer"));

    let head = format!("PUT /v1/artifacts/{wrong} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 1073741824\r\n\r\n");
    let answer = plane.raw(plane.api, head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 413 ") && answer.contains("E0409"), "rejected before the body: {answer}");
    plane.stop().await;
}

#[tokio::test]
async fn malformed_requests_get_error_body() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let json = "Content-Type: application/json\r\n";
    let check = async |line: &str, headers: &str, body: &str, status: &str, code: &str| {
        let length = body.len();
        let request = format!("{line} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
        let answer = plane.raw(plane.api, request.as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(code), "{line} {headers} {body}: {answer}");
    };
    let host = "Host: localhost\r\n";
    check("GET /v1/apps", host, "", "200", "\"items\":[]").await;
    check("GET /v1/apps", "Host: evil.example\r\n", "", "421", "E0410").await;
    check("GET /healthz", "", "", "421", "E0410").await;
    check("POST /v1/apply", &format!("{host}{json}Origin: http://evil.example\r\n"), "{}", "403", "E0410").await;
    check("POST /v1/apply", &format!("{host}{json}"), "{", "400", "E0408").await;
    check("POST /v1/apply", &format!("{host}{json}"), "{\"documents\": 1}", "400", "E0408").await;
    check("POST /v1/apply", host, "{}", "415", "E0408").await;
    check("DELETE /v1/apply", host, "", "405", "E0408").await;
    check("GET /v2/apps", host, "", "404", "E0402").await;
    check("GET /v1/apps?namspace=a", host, "", "400", "E0408").await;
    check("GET /v1/namespaces/a/apps/A_B", host, "", "400", "E0408").await;
    check("GET /v1/why", host, "", "400", "E0408").await;
    check("GET /openapi.json", host, "", "200", "\"openapi\":\"3.1.0\"").await;
    let large = format!("{{\"documents\": [\"{}\"]}}", "x".repeat(api::limits::JSON_BYTES_MAX));
    check("POST /v1/apply", &format!("{host}{json}"), &large, "413", "E0409").await;
    plane.stop().await;
}

#[tokio::test]
async fn large_plans_are_queued_and_small_ones_are_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let configs = |bytes: usize| {
        let data = serde_json::json!({"a": "x".repeat(bytes)});
        let config = serde_json::json!({"apiVersion": "shoal.dev/v1", "kind": "Config", "metadata": {"namespace": "default", "name": "a"}, "spec": {"data": data}});
        PlanRequest { defaults: Vec::new(), signatures: Vec::new(), documents: vec![config], expect: None, artifacts: Vec::new() }
    };
    let large = configs(PLAN_BYTES_SMALL);
    let small = configs(1);
    let others = LARGE_PLANS.acquire_many(u32::try_from(LARGE_PLANS_MAX).expect("a few")).await.expect("it is never closed");
    let mut waiting = Box::pin(plane.client.plan(&large));
    tokio::select! {
        biased;
        answer = &mut waiting => panic!("it does not wait: {answer:?}"),
        answer = plane.client.plan(&small) => assert!(answer.expect("a plan").has_changes()),
    }
    drop(others);
    assert!(waiting.await.expect("a plan").has_changes());
    plane.stop().await;
}
