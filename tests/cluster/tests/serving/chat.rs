//! The sample `chat` in Chromium, with its WebSocket over HTTP/1.1 and over HTTP/2.

use std::{future::ready, path::Path};

use cluster_tests::{
    browser::{Browser, ENTER},
    eventually, guest,
    node::Node,
    raw,
    tls::Authority,
};
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

const HOST: &str = "chat.localhost";
const MARKUP: &str = "<img src=x onerror=alert(1)> & <b>ä</b>";

/// The manifest of the sample, with a certificate.
fn manifest() -> String {
    let sample = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sample-apps/chat/app.yaml")).unwrap();
    let sample = sample.replace("../target/wasm32-wasip2/release/chat.wasm", guest("chat").to_str().unwrap());
    let sample = sample.replace("watch: [sample-apps/chat/src]", "watch: []");
    let app = sample.replace("{host: chat.localhost,", "{host: chat.localhost, tls: {secret: web}, https: both,");
    let (chain, key) = Authority::new().issue(&[HOST], 2100);
    let data = json!({"tls.crt": chain, "tls.key": key});
    format!("{app}---\napiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: web}}\nspec: {{type: tls, data: {data}}}\n")
}

/// Whether the access log has an accepted handshake. Over HTTP/2 its method is CONNECT, and its status 200.
fn has_handshake(node: &Node, method: &str, protocol: &str, status: u16) -> bool {
    let log = node.shoal(&["logs", "chat", "--access", "-o", "json"]).out;
    let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.any(|line| line["path"] == "/ws" && line["method"] == method && line["protocol"] == protocol && line["status"] == status)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_chats_over_both_versions_of_http() {
    let Some(browser) = Browser::start().await else { return };
    let mut node = Node::start_in(tempfile::tempdir().unwrap(), &["--https", "127.0.0.1:0"]).await;
    node.apply(&manifest()).expect(0);
    for (scheme, address, method, protocol, status) in
        [("http", &node.http, "GET", "HTTP/1.1", 101), ("https", &node.https, "CONNECT", "HTTP/2 TLSv1.3", 200)]
    {
        let port = address.rsplit(':').next().unwrap();
        browser.open(&format!("{scheme}://{HOST}:{port}/?room={scheme}&name=Zo%C3%AB+%3Ci%3E")).await;
        browser.wait_for("document.getElementById('status').textContent == 'connected'").await;
        browser.run("document.getElementById('text').focus()").await;
        browser.press(&format!("{MARKUP}{ENTER}")).await;
        browser.wait_for("document.querySelector('#log p') != null").await;
        let news = Request::post(format!("/rooms/{scheme}")).header("host", HOST).body(Full::from("news")).unwrap();
        assert_eq!(raw::send(&node.http, news).await.unwrap().status, 202);
        browser.wait_for("document.querySelectorAll('#log p').length == 2").await;
        let shown = browser.run("return [...document.querySelectorAll('#log *')].map((line) => line.textContent)").await;
        assert_eq!(shown, json!([format!("Zoë <i>: {MARKUP}"), "news"]));
        browser.screenshot(&format!("chat-{scheme}")).await;

        // The largest message is beyond the windows of HTTP/2.
        let script = "const socket = new WebSocket(location.origin.replace('http', 'ws') + '/ws?echo=1');
            let bytes;
            socket.onopen = () => socket.send(new Uint8Array(1 << 20));
            socket.onmessage = ({ data }) => { bytes = data.size; socket.close(4000); };
            return new Promise((resolve) => socket.onclose = ({ code, wasClean }) => resolve([bytes, code, wasClean]));";
        assert_eq!(browser.run(script).await, json!([1 << 20, 4000, true]), "{protocol}");
        eventually(protocol, || ready(has_handshake(&node, method, protocol, status).then_some(()))).await;
    }
    assert_eq!(browser.console_errors().await, [""; 0]);
    // The page notes the first end, because it soon tries again.
    let observe = "const status = document.getElementById('status');
        new MutationObserver(() => window.end ??= status.textContent).observe(status, { childList: true });";
    browser.run(observe).await;
    node.terminate();
    assert_eq!(browser.wait_for("window.end").await, "disconnected: 1012 this node is stopping");
    assert_eq!(node.wait_for_exit().await, 0);
}
