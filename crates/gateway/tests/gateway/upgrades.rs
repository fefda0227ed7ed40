//! Refusal of protocol upgrades over HTTP/1.1 and HTTP/2.

use bytes::Bytes;
use gateway::BoxError;
use http::{Method, Request, StatusCode, Version};
use http_body_util::{BodyExt as _, Empty, combinators::UnsyncBoxBody};
use hyper::client::conn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{
    memory::{MemoryBench, after, patient},
    policies::{policy, request},
    support::{Bench, BenchOptions, with_deadline},
    tls::{Authority, connect, secure},
};

type Body = UnsyncBoxBody<Bytes, BoxError>;

fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Requests a WebSocket over HTTP/2 (RFC 8441), and then a page on the same connection.
async fn check_h2(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let (mut sender, connection) =
        with_deadline("a handshake", conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))).await.expect("HTTP/2");
    tokio::spawn(connection);
    let page = || Request::get("http://hello.localhost/").version(Version::HTTP_2).body(empty()).expect("a request");
    assert_eq!(with_deadline("a response", sender.send_request(page())).await.expect("a response").status(), StatusCode::OK);
    let mut request = page();
    *request.method_mut() = Method::CONNECT;
    request.extensions_mut().insert(hyper::ext::Protocol::from_static("websocket"));
    let response = with_deadline("a response", sender.send_request(request)).await.expect("a response");
    assert_eq!(response.status(), StatusCode::NOT_IMPLEMENTED);
    assert_eq!(response.headers()["proxy-status"], "shoal; error=http_request_error; details=\"E0508\"");
    let body = with_deadline("a body", response.into_body().collect()).await.expect("a whole body").to_bytes();
    assert!(body.starts_with(b"E0508: this route does not accept protocol upgrades"), "{body:?}");
    assert_eq!(with_deadline("a response", sender.send_request(page())).await.expect("a response").status(), StatusCode::OK);
}

const HANDSHAKE: &str = "Connection: upgrade\nUpgrade: websocket\nSec-WebSocket-Version: 13\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";

#[tokio::test]
async fn refuses_websocket_over_http_2() {
    let authority = Authority::new();
    let (bench, https, _certificates) = secure(&[authority.pair("one", &["hello.localhost"])], BenchOptions::default());
    check_h2(bench.connect().await.stream).await;
    let client = authority.client(rustls::ALL_VERSIONS, &["h2"]);
    check_h2(connect(https, "hello.localhost", &client).await.expect("TLS")).await;
}

#[tokio::test]
async fn refuses_upgrade_over_http_1() {
    let authority = Authority::new();
    let (bench, https, _certificates) = secure(&[authority.pair("one", &["hello.localhost"])], BenchOptions::default());
    for protocol in ["websocket", "WebSocket", "connect-udp", "foo/2, websocket"] {
        let request = format!("GET / HTTP/1.1\r\nHost: hello.localhost\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n");
        assert_eq!(bench.ask(&request).await.status_and_code(), "501 E0508", "{protocol}");
    }
    let stream = connect(https, "hello.localhost", &authority.client(rustls::ALL_VERSIONS, &["http/1.1"])).await.expect("TLS");
    let (mut sender, connection) = conn::http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1.1");
    tokio::spawn(connection);
    let upgrade = Request::get("/").header("host", "hello.localhost").header("connection", "upgrade").header("upgrade", "websocket");
    let response = with_deadline("a response", sender.send_request(upgrade.body(empty()).expect("a request"))).await.expect("a response");
    assert_eq!(response.status(), StatusCode::NOT_IMPLEMENTED);
    assert_eq!(
        Bench::start().ask("CONNECT hello.localhost:443 HTTP/1.1\r\nHost: hello.localhost\r\n\r\n").await.status_and_code(),
        "405 E0502"
    );
}

#[tokio::test(start_paused = true)]
async fn a_ping_is_answered_during_an_event_and_no_message_before_the_close_is_lost() {
    let edge =
        MemoryBench::with(patient(|rule| rule.policy = policy(serde_json::json!({"websocket": true}), gateway::Credentials::Missing)));
    let mut client = edge.connect();
    edge.open_gate(1);
    client.send(request(&format!("GET /wait\n{HANDSHAKE}"))).await;
    client.read_to(b"waited").await;
    // Empty frames with a mask of zero.
    let [text, ping, close] = [0x81, 0x89, 0x88].map(|first| [first, 0x80, 0, 0, 0, 0]);
    let large = [&[0x82, 0xfe, 0x40, 0][..], &[0; 4 + 0x4000]].concat();
    client.send([&text[..], &large, &ping, &text, &close].concat()).await;
    assert_eq!(after(gateway::limits::SOCKET_READ_AHEAD_AFTER, client.read_exact(2)).await, [0x8a, 0]);
    edge.open_gate(4);
    assert_eq!(String::from_utf8_lossy(&client.read_to(&[0x88]).await).matches("waited").count(), 3);
    crate::support::wait_until("open, three messages and close", || edge.calls() == 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_page_that_only_the_star_admits_replaces_no_cookie() {
    let spec = serde_json::json!({"websocket": true, "cors": {"origins": ["*"], "credentials": false, "maxAge": 0}});
    let edge = MemoryBench::with(patient(|rule| rule.policy = policy(spec, gateway::Credentials::Missing)));
    for (origin, is_set) in [("http://hello.localhost", true), ("https://other.example", false)] {
        let mut client = edge.connect();
        client.send(request(&format!("GET /script\nSet-Set-Cookie: user=nobody\nOrigin: {origin}\n{HANDSHAKE}"))).await;
        assert_eq!(String::from_utf8_lossy(&client.read_to(b"first").await).contains("user=nobody"), is_set, "{origin}");
    }
}
