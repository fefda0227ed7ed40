//! Request and response trailers and the `te` header, which gRPC needs.

use bytes::Bytes;
use gateway::BoxError;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Version};
use http_body::Body;
use http_body_util::{BodyExt as _, Empty, channel::Channel};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::{
    forwarding::pair,
    support::{Bench, Stub, with_deadline},
};

fn trailers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
}

/// A gRPC call: `te: trailers`, a message, and the status in the response trailers.
#[tokio::test]
async fn forwards_grpc_status_trailers() {
    let bench = Bench::start();
    let io = TokioIo::new(bench.connect().await.stream);
    let (mut sender, connection) = with_deadline("a handshake", http2::handshake(TokioExecutor::new(), io)).await.expect("HTTP/2");
    tokio::spawn(connection);
    let call = |path: &str| {
        let request = Request::post(format!("http://hello.localhost{path}")).version(Version::HTTP_2);
        request.header("te", "trailers").header("content-type", "application/grpc").header("grpc-timeout", "5S")
    };
    let (_, nothing) = Channel::<Bytes, BoxError>::new(1);
    let seen = with_deadline("a response", sender.send_request(call("/see").body(nothing).expect("a request"))).await.expect("a response");
    let seen = String::from_utf8(seen.into_body().collect().await.expect("a body").to_bytes().to_vec()).expect("text");
    assert!(seen.contains("\nte: trailers\n") && seen.contains("\ngrpc-timeout: 5S\n"), "{seen}");

    let (mut writer, body) = Channel::<Bytes, BoxError>::new(1);
    let response =
        with_deadline("a response", sender.send_request(call("/echo").body(body).expect("a request"))).await.expect("a response");
    assert!(!response.body().is_end_stream());
    let mut answer = response.into_body();
    writer.send_data(Bytes::from_static(b"\0\0\0\0\x02hi")).await.expect("the gateway reads");
    let frame = with_deadline("a message", answer.frame()).await.expect("no end").expect("no error");
    assert_eq!(frame.into_data().expect("data"), b"\0\0\0\0\x02hi".as_slice());
    let sent = trailers(&[("grpc-status", "5"), ("grpc-message", "not found"), ("x-request-id", "forged")]);
    writer.send_trailers(sent).await.expect("the gateway reads");
    drop(writer);
    let frame = with_deadline("the status", answer.frame()).await.expect("no end").expect("no error");
    assert_eq!(frame.into_trailers().expect("trailers"), trailers(&[("grpc-status", "5"), ("grpc-message", "not found")]));

    let (_, nothing) = Channel::<Bytes, BoxError>::new(1);
    let forged = with_deadline("a response", sender.send_request(call("/forge-trailers").body(nothing).expect("a request")))
        .await
        .expect("a response");
    let trailers_only = with_deadline("the trailers", forged.into_body().collect()).await.expect("a whole body");
    assert_eq!(trailers_only.trailers(), Some(&trailers(&[("grpc-status", "0")])), "forged trailers are removed");

    let (_, nothing) = Channel::<Bytes, BoxError>::new(1);
    let broken = sender.send_request(call("/half").body(nothing).expect("a request")).await.expect("a response");
    let broken = with_deadline("the trailers", broken.into_body().collect()).await.expect("no reset");
    assert_eq!(broken.trailers().expect("trailers")["grpc-status"], "14", "a broken response ends with UNAVAILABLE");
}

/// Goal: clients read the status of a call that fails at once, which is in a head that ends the stream. Method: a local
/// component, and one on another node.
#[tokio::test]
async fn grpc_trailers_only_response_ends_with_its_head() {
    let (edge, there) = pair(Stub::default(), 100).await;
    for bench in [&there, &edge] {
        let io = TokioIo::new(bench.connect().await.stream);
        let (mut sender, connection) = with_deadline("a handshake", http2::handshake(TokioExecutor::new(), io)).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = Request::post("http://hello.localhost/grpc-status").version(Version::HTTP_2).body(Empty::<Bytes>::new());
        let response = with_deadline("a response", sender.send_request(request.expect("a request"))).await.expect("a response");
        assert_eq!(response.headers()["grpc-status"], "12");
        assert!(response.body().is_end_stream());
    }
}

#[tokio::test]
async fn forwards_http_1_trailers_when_accepted() {
    let bench = Bench::start();
    let exchange = async |te: &str| {
        let mut raw = bench.connect().await;
        let head = format!(
            "POST /echo HTTP/1.1\r\nHost: hello.localhost\r\n{te}Trailer: X-Sum\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n"
        );
        raw.send(head + "2\r\nhi\r\n0\r\nX-Sum: 7\r\nX-Other: 8\r\n\r\n").await;
        String::from_utf8(raw.read_end().await).expect("text")
    };
    let asked = exchange("TE: trailers, deflate;q=0.5\r\n").await;
    assert!(asked.contains("\r\ntrailer: X-Sum\r\n") && asked.ends_with("2\r\nhi\r\n0\r\nx-sum: 7\r\n\r\n"), "{asked}");
    let not_asked = exchange("").await;
    assert!(not_asked.ends_with("2\r\nhi\r\n0\r\n\r\n"), "trailers require `te: trailers`: {not_asked}");
    let other = bench.ask("GET /see HTTP/1.1\r\nHost: hello.localhost\r\nTE: deflate\r\nConnection: TE\r\n\r\n").await;
    assert!(!other.body.contains("\nte:"), "{other:?}");
    let named = bench.ask("GET /see HTTP/1.1\r\nHost: hello.localhost\r\nTE: Trailers\r\nConnection: TE\r\n\r\n").await;
    assert!(named.body.contains("\nte: trailers\n"), "{named:?}");
}
