//! WebSocket libraries work unmodified under `listen`. The program for JavaScript is in tests/parity/realtime.

use std::path::Path;

use cluster_tests::{browser::Browser, engines, node::Node, raw};
use harness::websocket::Socket;

use crate::guests::{
    databases::port,
    parity::{self, run, shoal},
};

/// Applies a manifest with the variables `release` and `port`, which is that of the gateway.
pub fn release(node: &Node, manifest: &Path, name: &str) {
    let variables = [format!("--var=release={name}"), format!("--var=port={}", port(&node.http))];
    run(node.command(&["apply", "--accept-permissions", "-f"]).arg(manifest).args(variables)).expect(0);
}

/// The program sends each message on PREFIX/chat to all sockets. At PREFIX/relay it sends `news` there as a client, and answers with
/// what came back.
pub async fn check_broadcast(node: &Node, app: &str, host: &str, prefix: &str) -> [Socket; 3] {
    let mut sockets = [(); 3].map(|()| Socket::open(&node.http, host, &format!("{prefix}/chat")).unwrap());
    for (number, socket) in sockets.iter_mut().enumerate() {
        socket.send(&format!("joined {number}")).and_then(|()| socket.wait_for(&format!("joined {number}"))).unwrap();
    }
    let relayed = raw::get(&node.http, host, &format!("{prefix}/relay")).await.unwrap();
    assert!(relayed.body.starts_with("news"), "{}: {}", relayed.body, node.run(&format!("logs {app}")).out);
    sockets.iter_mut().for_each(|socket| socket.wait_for("news").unwrap());
    sockets
}

/// Also checks that the program sees a client leave, and that a release closes the sockets.
pub async fn check_chat(node: &Node, app: &str, host: &str, manifest: &Path) {
    let mut sockets = check_broadcast(node, app, host, "").await;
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
        return test_support::skip("needs Node.js 26 and the registry of npm");
    }
    built.expect(0);
    let node = parity::node_with_code("realtime").await;
    release(&node, &project.join("app.yaml"), "first");
    parity::keep_code(&node, "realtime");
    for (path, expected) in [
        ("/large", "1048576 4000"),
        ("/refused", "Unexpected server response: 401"),
        ("/socket-io", "hello ada over websocket"),
        ("/global", "second, welcome, grüß, 200, 70000, in parts, pong, 4001 done true"),
        ("/global/refused", "Received the status 401 instead of 101. 1006"),
        ("/global/abandoned", "Connection was closed before it was established. 1006"),
        ("/agent", "refused"),
        ("/connection", "Error: filtered"),
        ("/assigned", "Unexpected server response: 403"),
    ] {
        let answer = raw::get(&node.http, "realtime.localhost", path).await.unwrap();
        assert_eq!(answer.body, expected, "{}", node.run("logs realtime").out);
    }
    Socket::open(&node.http, "realtime.localhost", "/terminated").unwrap().wait_for("bye object").unwrap();
    let _never_read = Socket::open(&node.http, "realtime.localhost", "/chat").unwrap();
    assert_eq!(raw::get(&node.http, "realtime.localhost", "/flood").await.unwrap().body, "closed");
    let script = http::Request::get("/socket.io/socket.io.js").header("host", "realtime.localhost").header("accept-encoding", "br");
    assert!(raw::send(&node.http, script.body("".into()).unwrap()).await.unwrap().body.contains("Socket.IO"));
    let log = node.run("logs realtime").out;
    assert!(!log.contains("not valid"), "{log}");
    check_browser(&node).await;
    check_chat(&node, "realtime", "realtime.localhost", &project.join("app.yaml")).await;
}

/// The page has two clients of Socket.IO. One uses only a WebSocket, and the other starts by polling, as by default.
async fn check_browser(node: &Node) {
    let Some(browser) = Browser::start().await else { return };
    browser.open(&format!("http://realtime.localhost:{}/page", port(&node.http))).await;
    browser.wait_for("sockets.every((socket) => socket.connected && socket.io.engine.transport.name === 'websocket')").await;
    assert_eq!(raw::get(&node.http, "realtime.localhost", "/announce").await.unwrap().body, "true");
    browser.wait_for("document.body.innerText === 'news;news;'").await;
    assert_eq!(browser.run("return sockets[1].emitWithAck('greet', 'bob')").await, "hello bob over websocket");
    assert_eq!(browser.console_errors().await, [""; 0]);
}
