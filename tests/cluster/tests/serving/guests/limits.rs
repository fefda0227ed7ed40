//! A limit that changes a result is in the log and in `why`, and a request cannot end a program that it would not end natively.
//! The programs are in tests/parity/limits.

use std::path::Path;

use cluster_tests::{node::Node, raw};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::{
    guests::{
        disconnects::Peer,
        parity::{self, shoal},
    },
    profiles::{check_shares, profile_under_load},
};

const HOST: &str = "limits.localhost";
const ONE_SANDBOX: &str = "reuse: {mode: concurrent, sandboxes: 1, maxRequests: 0, keepRunning: true}";

pub async fn check_python(node: &Node) {
    let files = [
        ("app.py", include_str!("../../../../parity/limits/app.py")),
        ("pyproject.toml", include_str!("../../../../parity/limits/pyproject.toml")),
    ];
    let project = parity::directory_with(&files);
    shoal(project.path(), "componentize app.py").expect(0);
    let peer = Peer::start().await;
    deploy(node, project.path(), &format!("{}, {}", ONE_SANDBOX.replace("concurrent", "serial"), peer.settings()));
    let waits = r#"[1, "TimeoutError", "TimeoutError", 1, null, null, [2], "TimeoutError", null]"#;
    assert_eq!(get(node, "/timeouts").await, format!(r#"[{waits}, "TimeoutError"]"#));
    let pools = r#"[[false, "ValueError", null, true], ["TimeoutError", 8], "can't interrupt work in a thread pool"]"#;
    assert_eq!(get(node, "/pools").await, pools);
    assert_eq!(get(node, "/locales").await, r#"[["C", "Error", "C"], "ValueError"]"#);
    peer.check_transfer(node, "limits", "POST").await;
    assert_eq!(get(node, "/system").await, r#"[[[1, 2], 8, 5], "nobody", ["tax"], "distutils"]"#);
    assert!(!node.run("why limits").expect(0).out.contains("E0317"), "no request has waited for a stream");

    let mut stream = TcpStream::connect(&node.http).await.unwrap();
    stream.write_all(format!("GET /events HTTP/1.1\r\nhost: {HOST}\r\n\r\n").as_bytes()).await.unwrap();
    stream.read_u8().await.unwrap();
    let leave = async {
        node.until_says("why limits", "event streams occupied every sandbox").await;
        drop(stream);
    };
    let (clients, ()) = tokio::join!(get(node, "/clients"), leave);
    assert_eq!(clients, r#"["http.request", "http.disconnect"]"#);

    assert_eq!(get(node, "/leaked").await, "0", "the empty lists and strings of the host are freed");
    check_sent_bytes_are_freed(node).await;
    assert_eq!(get(node, "/recursion").await, r#"[["RecursionError"], 400, 1, 5000]"#);
    assert_eq!(get(node, "/patterns").await, r#"[[1, 1], "LIKE or GLOB pattern too complex"]"#);
    assert_eq!(get(node, "/clients").await, clients, "the sandbox has kept its state");
    check_shares(node, "limits", ["three_parts (app.py)", "one_part (app.py)"]).await;
    profile_under_load(node, "limits", "/deep").await;
    check_kept_files(node).await;
}

pub async fn check_javascript(node: &Node) {
    let project = parity::directory_with(&[("app.ts", include_str!("../../../../parity/limits/app.ts"))]);
    shoal(project.path(), "componentize app.ts").expect(0);
    let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", peer.local_addr().unwrap());
    for limit in [3, 2] {
        deploy(node, project.path(), &format!("env: {{PEER: '{url}'}}, egress: {{allow: ['{url}'], maxInFlight: {limit}}}"));
        let answer = async {
            let mut calls = Vec::new();
            for _ in 0..limit {
                calls.push(peer.accept().await.unwrap().0);
            }
            if limit < 3 {
                node.until_says("why limits", "raise `egress.maxInFlight`").await;
            }
            for _ in 0..3 {
                let mut call = if let Some(call) = calls.pop() { call } else { peer.accept().await.unwrap().0 };
                let _ = call.read(&mut [0; 4096]).await.unwrap();
                call.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
            }
        };
        assert_eq!(tokio::join!(get(node, "/calls"), answer).0, r#"["ok","ok","ok"]"#);
        assert_eq!(node.run("logs limits").out.contains("E0316: outgoing requests wait, because the sandbox has"), limit < 3);
    }
    assert_eq!(get(node, "/order").await, r#"["end","close"]"#);
    assert_eq!(get(node, "/digits").await, "[true,true]");
    let peer = Peer::start().await;
    deploy(node, project.path(), &format!("{}, {}", ONE_SANDBOX.replace("maxRequests", "maxConcurrent: 4, maxRequests"), peer.settings()));
    // The program continues only after the event `close`.
    for method in ["POST", "GET"] {
        peer.check_transfer(node, "limits", method).await;
    }
    check_unanswered_posts_are_freed(node, &peer).await;
    for (declared, expected) in [(4, "HTTP/1.1 200"), (5, "HTTP/1.1 408")] {
        let request = format!("POST /late HTTP/1.1\r\nhost: {HOST}\r\ncontent-length: {declared}\r\n\r\nfour");
        let answer = raw::exchange(&node.http, request.as_bytes(), expected.len()).await.unwrap();
        assert!(answer.starts_with(expected), "{answer}");
    }
    check_shares(node, "limits", ["threeParts (app.ts)", "onePart (app.ts)"]).await;
    check_sent_bytes_are_freed(node).await;
    check_kept_files(node).await;
}

pub async fn check_go(node: &Node) {
    let project =
        parity::directory_with(&[("main.go", include_str!("../../../../parity/limits/main.go")), ("go.mod", "module limits\n\ngo 1.24\n")]);
    shoal(project.path(), "componentize .").expect(0);
    let peer = Peer::start().await;
    deploy(node, project.path(), &format!("{ONE_SANDBOX}, {}", peer.settings()));
    peer.check_transfer(node, "limits", "POST").await;
    check_shares(node, "limits", ["main.threeParts", "main.onePart"]).await;
    check_sent_bytes_are_freed(node).await;
    check_kept_files(node).await;
}

/// If the requests stayed open after their timeout, the last round would fill the sandbox, and restart it.
async fn check_unanswered_posts_are_freed(node: &Node, peer: &Peer) {
    for _ in 0..3 {
        let mut call = peer.leave_during(node, "limits", "POST /poll", "/waiting").await;
        call.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        assert_eq!(raw::get(&node.http, HOST, "/poll/patient").await.unwrap().status, 504);
    }
    let log = node.run("logs limits --tail 500").out;
    assert!(!log.contains("abandoned requests have not finished") && !log.contains("InternalError"), "{log}");
}

/// One sandbox sends more bytes than its memory can hold. Each response has 4 MiB, and contains the number of earlier responses.
async fn check_sent_bytes_are_freed(node: &Node) {
    for earlier in 0..70 {
        let body = get(node, "/large").await;
        assert!(body.len() >= 4 << 20);
        assert_eq!(body.trim_start_matches(['[', '"']).split(' ').next(), Some(earlier.to_string().as_str()));
    }
}

/// A warning names only the first file of a sandbox, so a warning about the scratch file would hide the upload.
async fn check_kept_files(node: &Node) {
    for path in ["/scratch", "/scratch", "/upload"] {
        get(node, path).await;
    }
    let log = node.until_says("logs limits --tail 500", "warning: E0115: ").await.out;
    assert!(log.contains("/tmp/photo.png") && !log.contains("page.cache"), "{log}");
    node.until_says("why limits", "kept a file in `/tmp`").await;
    node.run("delete app limits --yes").expect(0);
}

fn deploy(node: &Node, project: &Path, settings: &str) {
    let source = project.join("app.wasm");
    let resources = "{memory: 256Mi, cpuTime: 2m, timeout: 3m, queue: {wait: 3m}}";
    let routes = format!("[{{host: {HOST}}}, {{host: {HOST}, path: /poll, timeout: 5s}}]");
    let web = format!("{{source: {}, scale: {{replicas: 1}}, resources: {resources}, routes: {routes}, {settings}}}", source.display());
    let spec = format!("{{rollout: {{autoRollback: false}}, components: {{web: {web}}}}}");
    node.apply_with_permissions(&format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: limits}}, spec: {spec}}}")).expect(0);
}

async fn get(node: &Node, path: &str) -> String {
    let answer = raw::get(&node.http, HOST, path).await.unwrap();
    assert_eq!(answer.status, 200, "{path}: {}\n{}", answer.body, node.run("logs limits").out);
    answer.body
}
