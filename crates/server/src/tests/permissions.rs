//! New permissions must be accepted, and files must be uploaded before an apply.

use api::v1::{ApplyAnswer, ApplyRequest, ArtifactFacts, Direction, PlanRequest};
use model::id::Digest;
use serde_json::{Value, json};

use super::fixture::{ControlPlane, component, document, refusal};

fn with(mut document: Value, field: &str, value: Value) -> Value {
    document["spec"]["components"]["web"][field] = value;
    document
}

async fn planned_permissions(plane: &ControlPlane, document: &Value) -> Vec<(Direction, String)> {
    let request = PlanRequest {
        defaults: Vec::new(),
        signatures: Vec::new(),
        documents: vec![document.clone()],
        expect: None,
        artifacts: Vec::new(),
    };
    let plan = plane.client.plan(&request).await.expect("a plan");
    plan.objects[0].permissions.iter().map(|change| (change.direction, change.what.clone())).collect()
}

#[tokio::test]
async fn new_permissions_must_be_accepted() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let digest = plane.upload(&component("one")).await;
    let plain = document("hello", &digest, "hello.localhost", 1);
    let rules = |rules: &[&str]| with(plain.clone(), "egress", json!({"allow": rules}));
    let reach = |rule: &str| format!("reach {rule}");

    let first = rules(&["https://*.example:443"]);
    assert_eq!(planned_permissions(&plane, &first).await, [(Direction::Gained, reach("https://*.example:443"))]);
    let listed = |answer: ApplyAnswer| answer.permissions.into_values().flatten().map(|change| change.what).collect::<Vec<_>>();
    let answer = plane.apply(vec![first]).await.expect("a first apply needs no acceptance");
    assert_eq!(listed(answer), [reach("https://*.example:443")], "the response lists it");
    let answer = plane.apply(vec![rules(&["https://api.example:443"])]).await.expect("fewer permissions need no acceptance");
    assert_eq!(listed(answer), Vec::<String>::new());

    let more = rules(&["http://10.0.0.0/8:80", "https://api.example:443"]);
    assert_eq!(planned_permissions(&plane, &more).await, [(Direction::Gained, reach("http://10.0.0.0/8:80"))]);
    let error = plane.apply(vec![more.clone()]).await.expect_err("the new permission is not accepted");
    let problem = &error.details.problems[0].problem;
    assert_eq!((error.code.as_str(), problem.path.as_str()), ("E0211", "spec.components.web.egress.allow"));
    assert!(problem.message.contains("reach http://10.0.0.0/8:80") && problem.help.contains("--accept-permissions"), "{problem:?}");
    assert_eq!(planned_permissions(&plane, &more).await.len(), 1, "nothing was written");

    let accepted = ApplyRequest {
        defaults: Vec::new(),
        signatures: Vec::new(),
        documents: vec![more.clone()],
        expect: None,
        by: String::new(),
        accept_permissions: true,
    };
    plane.client.apply(&accepted).await.map_err(refusal).expect("the permission is accepted");
    plane.apply(vec![more.clone()]).await.expect("existing permissions need no acceptance");
    plane.apply(vec![plain.clone()]).await.expect("removed permissions need no acceptance");

    let shared = with(plain.clone(), "reuse", json!({"mode": "serial", "maxConcurrent": 16, "maxRequests": 128}));
    let error = plane.apply(vec![shared]).await.expect_err("a reused sandbox is a new permission");
    assert_eq!(error.details.problems[0].problem.path, "spec.components.web.reuse");

    let mut added = plain.clone();
    added["spec"]["components"]["other"] = more["spec"]["components"]["web"].clone();
    added["spec"]["components"]["other"]["routes"] = json!([]);
    let error = plane.apply(vec![added]).await.expect_err("a new component of an existing app");
    assert_eq!(error.details.problems.len(), 2, "{error:?}");
    plane.stop().await;
}

#[tokio::test]
async fn files_must_be_uploaded_and_within_limits() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let digest = plane.upload(&component("one")).await;
    let plain = document("hello", &digest, "hello.localhost", 1);
    let files = |files: &[(&str, &Digest)]| {
        let entry = |(to, digest): &(&str, &Digest)| json!({"source": {"digest": {"digest": digest, "from": digest}}, "to": to});
        with(plain.clone(), "files", files.iter().map(entry).collect())
    };
    let text = plane.upload(b"no component at all").await;
    let missing = Digest::of(b"never uploaded");
    let empty = plane.upload(b"").await;

    plane.apply(vec![files(&[("/etc/a", &text), ("/etc/b", &empty)])]).await.expect("bytes of any kind");
    let refused = async |document: Value| {
        let error = plane.apply(vec![document]).await.expect_err("it cannot be used");
        let found = error.details.problems.into_iter().map(|found| (found.problem.code, found.problem.path));
        found.collect::<Vec<_>>()
    };
    let at = |code: &str, rest: &str| vec![(code.to_owned(), format!("spec.components.web.{rest}"))];
    assert_eq!(refused(files(&[("/a", &text), ("/b", &missing)])).await, at("E0206", "files[1]"));
    assert_eq!(refused(files(&[("/a", &text), ("/a/b", &text)])).await, at("E0106", "files[1].to"));
    assert_eq!(refused(files(&[("/a/../b", &text)])).await, at("E0106", "files[0].to"));
    assert_eq!(refused(files(&[("/", &text)])).await, at("E0106", "files[0].to"));

    let large = plane.upload(&vec![0; 16 * 1024 * 1024 + 1]).await;
    assert_eq!(refused(files(&[("/a", &large)])).await, at("E0212", "files[0]"));
    let facts = ArtifactFacts { digest: missing, size: u64::MAX / 2, language: None, imports: Vec::new(), exports: Vec::new() };
    let plan = |artifacts| PlanRequest {
        defaults: Vec::new(),
        signatures: Vec::new(),
        documents: vec![files(&[("/a", &missing)])],
        expect: None,
        artifacts,
    };
    assert!(plane.client.plan(&plan(vec![facts])).await.is_err(), "the plan uses the size in the request");
    assert!(plane.client.plan(&plan(Vec::new())).await.is_ok(), "the artifact may be uploaded later");
    plane.stop().await;
}

/// Goal: a local connection alone is not enough; other users and closed connections do not count as the owner.
#[tokio::test(flavor = "multi_thread")]
async fn other_local_users_need_a_token() {
    if !rustix::process::geteuid().is_root() {
        test_support::skip("only root can become another user");
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let ask = |path: &'static str, user: u32| {
        let api = plane.api;
        let asking = move || {
            use std::io::{Read, Write};
            // The kernel assigns a socket to the user of the calling thread.
            let user = rustix::thread::Uid::from_raw(user);
            rustix::thread::set_thread_res_uid(user, user, user).expect("root may");
            let mut stream = std::net::TcpStream::connect(api).expect("it listens");
            write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").expect("it reads");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).expect("it answers");
            answer
        };
        // In a thread of its own, because the change of user is permanent.
        tokio::task::spawn_blocking(move || std::thread::spawn(asking).join().expect("an answer"))
    };
    let answer = ask("/v1/apps", 60_773).await.expect("asked");
    assert!(answer.starts_with("HTTP/1.1 401") && answer.contains("E0423") && answer.contains("user 60773"), "{answer}");
    assert!(answer.contains("shoal login") && answer.contains("sudo") && answer.contains("--data-dir"), "{answer}");
    let answer = ask("/healthz", 60_773).await.expect("asked");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let answer = ask("/v1/apps", 0).await.expect("asked");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let answer = ask("/v1/snapshot?keys=true", 0).await.expect("asked");
    assert!(answer.starts_with("HTTP/1.1 403") && answer.contains("E0421"), "the key is only sent over the socket: {answer}");
    plane.stop().await;
}

#[tokio::test]
async fn apply_warns_of_ineffective_egress_rules() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let digest = plane.upload(&component("one")).await;
    let mut document = with(document("hello", &digest, "hello.localhost", 1), "egress", json!({"allow": ["http://localhost:9000"]}));
    // No gateway can check the certificate; that causes no warning.
    document["spec"]["components"]["web"]["routes"][0]["https"] = json!("redirect");
    let request = PlanRequest {
        defaults: Vec::new(),
        signatures: Vec::new(),
        documents: vec![document.clone()],
        expect: None,
        artifacts: Vec::new(),
    };
    let plan = plane.client.plan(&request).await.expect("a plan");
    let applied = plane.apply(vec![document]).await.expect("it is allowed");
    for warnings in [&plan.objects[0].warnings, &applied.objects[0].warnings] {
        let codes: Vec<_> = warnings.iter().map(|one| (one.code.as_str(), one.path.as_str())).collect();
        assert_eq!(codes, [("E0313", "spec.components.web.egress.allow")]);
    }
    plane.stop().await;
}
