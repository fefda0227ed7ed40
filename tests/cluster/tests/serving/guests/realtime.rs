//! WebSocket libraries work unmodified under `listen`. The program for JavaScript is in tests/parity/realtime.

use std::path::Path;

use cluster_tests::{engines, node::Node, raw};
use harness::websocket::Socket;

use crate::guests::parity::{self, run, shoal};

/// Applies a manifest with the variables `gateway` and `release`.
pub fn release(node: &Node, manifest: &Path, name: &str) {
    let variables = [format!("--var=release={name}"), format!("--var=gateway={}", node.http)];
    run(node.command(&["apply", "--accept-permissions", "-f"]).arg(manifest).args(variables)).expect(0);
}

/// The program sends each message on /chat to all sockets. At /relay it sends `news` there as a client, and answers with what came back.
pub async fn check_chat(node: &Node, app: &str, host: &str, manifest: &Path) {
    let mut sockets = [(); 3].map(|()| Socket::open(&node.http, host, "/chat").unwrap());
    for (number, socket) in sockets.iter_mut().enumerate() {
        socket.send(&format!("joined {number}")).and_then(|()| socket.wait_for(&format!("joined {number}"))).unwrap();
    }
    let relayed = raw::get(&node.http, host, "/relay").await.unwrap();
    assert!(relayed.body.starts_with("news"), "{}: {}", relayed.body, node.run(&format!("logs {app}")).out);
    sockets.iter_mut().for_each(|socket| socket.wait_for("news").unwrap());
    node.until_says(&format!("logs {app}"), "a socket has closed").await;
    release(node, manifest, "second");
    let error = sockets[0].wait_for("anything").unwrap_err();
    assert!(!matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ws_and_socket_io_work_as_servers_and_as_clients() {
    if !engines::available(&["javascript"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/realtime");
    let built = shoal(&project, "componentize server.ts");
    if built.err.contains(" is needed: ") {
        return test_support::skip("needs Node.js 20 and the registry of npm");
    }
    built.expect(0);
    let node = parity::node_with_code("realtime").await;
    release(&node, &project.join("app.yaml"), "first");
    parity::keep_code(&node, "realtime");
    for (path, expected) in
        [("/large", "1048576 4000"), ("/refused", "Unexpected server response: 401"), ("/socket-io", "hello ada over websocket")]
    {
        let answer = raw::get(&node.http, "realtime.localhost", path).await.unwrap();
        assert_eq!(answer.body, expected, "{}", node.run("logs realtime").out);
    }
    check_chat(&node, "realtime", "realtime.localhost", &project.join("app.yaml")).await;
}
