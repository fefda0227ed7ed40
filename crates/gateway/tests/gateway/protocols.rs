//! Streaming in both directions, and HTTP/2 on the same port.

use bytes::Bytes;
use gateway::{BoxError, Limits};
use http::{Request, Response, StatusCode, Version};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Empty, Full, channel::Channel, combinators::UnsyncBoxBody};
use hyper::{
    body::Incoming,
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, mpsc},
};

use crate::{
    memory::{after, patient},
    support::{Bench, BenchOptions, Stub, bench_target, get, one_endpoint, table, table_of, wait_until, with_deadline},
    timeouts::streaming,
};

pub type Body = UnsyncBoxBody<Bytes, BoxError>;

pub fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// An HTTP/2 client whose connection runs in its own task.
async fn h2(bench: &Bench) -> SendRequest<Body> {
    h2_over(bench.connect().await.stream).await
}

pub async fn h2_over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> SendRequest<Body> {
    let (sender, connection) =
        with_deadline("a handshake", http2::handshake(TokioExecutor::new(), TokioIo::new(stream))).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

pub fn request(path: &str) -> http::request::Builder {
    Request::builder().uri(format!("http://hello.localhost{path}")).version(Version::HTTP_2)
}

async fn ask(sender: &mut SendRequest<Body>, request: Request<Body>) -> Response<Incoming> {
    with_deadline("a stream", sender.ready()).await.expect("the connection is open");
    with_deadline("a response", sender.send_request(request)).await.expect("a response")
}

async fn text(response: Response<Incoming>) -> String {
    let body = with_deadline("a body", response.into_body().collect()).await.expect("a whole body");
    String::from_utf8(body.to_bytes().to_vec()).expect("text")
}

/// Goal: client and component do not deadlock. Method: a component that responds first and reads later, one that does
/// not read, and one that reads first.
#[tokio::test]
async fn sends_100_continue_before_the_response() {
    const ASKED: &str = "HTTP/1.1 100 Continue\r\n\r\n";
    let bench = Bench::start();
    let waiting =
        |path: &str| format!("POST {path} HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n");
    for (path, expected) in [("/echo", "hello"), ("/read", "5 ")] {
        let mut raw = bench.connect().await;
        for _ in 0..2 {
            raw.send(waiting(path)).await;
            assert_eq!(raw.read_exact(ASKED.len()).await, ASKED.as_bytes(), "{path}");
            raw.send("hello").await;
            let reply = raw.reply().await;
            assert_eq!((reply.body.as_str(), reply.header("connection")), (expected, None), "{path}");
        }
    }
    // When the body is not read, the client may or may not send it: the connection closes, and the response announces
    // that.
    let other = waiting("/").replace("hello.localhost", "other.localhost");
    for (request, verdict) in [(waiting("/"), "200"), (waiting("/trap"), "500 E0510"), (other, "404 E0501")] {
        let mut raw = bench.connect().await;
        raw.send(request).await;
        let reply = raw.reply().await;
        assert_eq!((reply.status_and_code().as_str(), reply.header("connection")), (verdict, Some("close")), "{reply:?}");
        assert!(raw.read_end().await.is_empty(), "{verdict}");
    }
}

/// Goal: a component that responds first can still read its request to the end. Method: a client that sends the body
/// after the response, and then waits.
#[tokio::test]
async fn a_body_can_be_read_after_the_response() {
    let bench = Bench::start();
    let mut raw = bench.connect().await;
    for (number, expect) in ["", "", "Expect: 100-continue\r\n"].into_iter().enumerate() {
        raw.send(format!("POST /later HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 5\r\n{expect}\r\n")).await;
        if !expect.is_empty() {
            raw.read_to(b" 100 Continue\r\n\r\n").await;
        }
        assert_eq!(raw.reply().await.body, "answered");
        raw.send("hello").await;
        wait_until("the end of the body", || bench.stub.read_later.load(std::sync::atomic::Ordering::SeqCst) == 5 * (number + 1)).await;
    }
}

#[tokio::test]
async fn detects_http_2_by_its_preface() {
    let bench = Bench::start();
    let mut sender = h2(&bench).await;
    let response = ask(&mut sender, request("/see?x").header("x_under", "1").header("x-kept", "2").body(empty()).expect("a request")).await;
    assert_eq!(response.version(), Version::HTTP_2);
    assert!(response.headers().contains_key("x-request-id"));
    let seen = text(response).await;
    assert!(seen.starts_with("GET /see?x HTTP/1.1\nhost: hello.localhost\n") && !seen.contains("x_under"), "{seen}");
    let refused = ask(&mut sender, request("/").uri("http://other.localhost/").body(empty()).expect("a request")).await;
    assert_eq!(refused.status(), StatusCode::NOT_FOUND);
    assert!(!refused.headers().contains_key("connection"));
    assert!(text(refused).await.starts_with("E0501"));
}

/// Goal: a response without a body ends with its head on the wire, without an error. Method: component bodies where
/// none is allowed, one of which fails when it is read.
#[tokio::test]
async fn http_2_responses_without_a_body_end_the_stream_with_the_head() {
    let bench = Bench::start();
    let mut sender = h2(&bench).await;
    let check = async |sender: &mut SendRequest<Body>, method: &str, url: &str, status: u16, length: Option<&str>| {
        let request = request("/").method(method).uri(url).body(empty()).expect("a request");
        let response = ask(sender, request).await;
        let given = response.headers().get("content-length").map(|length| length.to_str().expect("ASCII"));
        assert_eq!((response.status().as_u16(), given), (status, length), "{method} {url}");
        assert!(response.body().is_end_stream(), "{method} {url}");
        assert_eq!(text(response).await, "", "{method} {url}");
    };
    check(&mut sender, "HEAD", "http://hello.localhost/", 200, Some("6")).await;
    check(&mut sender, "HEAD", "http://hello.localhost/half", 200, None).await;
    check(&mut sender, "GET", "http://hello.localhost/204", 204, None).await;
    check(&mut sender, "GET", "http://hello.localhost/304", 304, None).await;
    bench.log.wait_for("HEAD hello.localhost /half hello/web.1 200 in=0 out=0 -").await;
    bench.log.wait_for("GET hello.localhost /204 hello/web.1 204 in=0 out=0 -").await;
    wait_until("free slots", || bench.handle.in_flight(&bench_target()) == 0).await;
    let own = ask(&mut sender, request("/").method("HEAD").uri("http://other.localhost/").body(empty()).expect("a request")).await;
    assert!(own.status() == 404 && own.body().is_end_stream() && own.headers().contains_key("content-length"), "{own:?}");
}

#[tokio::test]
async fn http_2_requests_run_concurrently() {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut sender = h2(&bench).await;
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..50 {
        with_deadline("a stream", sender.ready()).await.expect("the connection is open");
        waiting.spawn(sender.send_request(request("/wait").body(empty()).expect("a request")));
    }
    wait_until("fifty requests at once", || bench.calls() == 50).await;
    assert_eq!(text(ask(&mut sender, request("/").body(empty()).expect("a request")).await).await, "hello\n");
    bench.stub.gate.as_ref().expect("a gate").add_permits(50);
    while let Some(response) = with_deadline("a response", waiting.join_next()).await {
        assert_eq!(text(response.expect("no panic").expect("a response")).await, "waited");
    }
}

#[tokio::test]
async fn an_http_2_reset_frees_its_slot() {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut sender = h2(&bench).await;
    with_deadline("a stream", sender.ready()).await.expect("the connection is open");
    let call = tokio::spawn(sender.send_request(request("/wait").body(empty()).expect("a request")));
    wait_until("a request in flight", || bench.calls() == 1).await;
    call.abort();
    wait_until("a dropped call", || bench.stub.dropped.load(std::sync::atomic::Ordering::SeqCst) == 1).await;
    bench.log.wait_for("GET hello.localhost /wait hello/web.1 499 in=0 out=0 -").await;
}

/// Goal: cookies reach the component in the same form over both protocols. Method: more cookies than the limit of
/// header fields, one field each over HTTP/2.
#[tokio::test]
async fn http_2_cookies_are_joined() {
    let bench = Bench::start();
    let cookies: Vec<_> = (0..150).map(|number| format!("c{number}=x")).collect();
    let mut many = request("/see");
    for cookie in &cookies {
        many = many.header("cookie", cookie);
    }
    let seen = text(ask(&mut h2(&bench).await, many.body(empty()).expect("a request")).await).await;
    let one = cookies.join("; ");
    let plain = bench.ask(&format!("GET /see HTTP/1.1\r\nHost: hello.localhost\r\nCookie: {one}\r\n\r\n")).await.body;
    for seen in [seen, plain] {
        let found: Vec<_> = seen.lines().filter_map(|line| line.strip_prefix("cookie: ")).collect();
        assert_eq!(found, [one.as_str()]);
    }
}

#[tokio::test]
async fn http_2_has_the_limits_of_http_1() {
    let bench = Bench::start();
    let mut sender = h2(&bench).await;
    let mut many = request("/");
    for number in 0..101 {
        many = many.header(format!("x-{number}"), "y");
    }
    let refused = ask(&mut sender, many.body(empty()).expect("a request")).await;
    assert_eq!(refused.status(), StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    let large = Full::new(Bytes::from(vec![0; 2 << 20])).map_err(|never| match never {}).boxed_unsync();
    let refused = ask(&mut sender, request("/read").method("POST").body(large).expect("a request")).await;
    assert_eq!(refused.status(), StatusCode::PAYLOAD_TOO_LARGE);
    let endless = Bench::with(BenchOptions { table: table(&one_endpoint(1), |rule| rule.max_body_bytes = 10), ..BenchOptions::default() });
    let mut sender = h2(&endless).await;
    let (mut writer, body) = Channel::<Bytes, BoxError>::new(1);
    let call = ask(&mut sender, request("/read").method("POST").body(body.boxed_unsync()).expect("a request"));
    let write = async {
        for _ in 0..3 {
            let _ = writer.send_data(Bytes::from_static(b"more")).await;
        }
        writer
    };
    let (response, _unfinished) = tokio::join!(call, write);
    assert_eq!(response.status(), StatusCode::PAYLOAD_TOO_LARGE);
}

/// Goal: the response is not lost to a reset while the client is still sending. Method: an unread body larger than the
/// window, sent after the response was read.
#[tokio::test]
async fn drains_an_unread_http_2_request_body() {
    const PIECES: usize = 8;
    let piece = Bytes::from(vec![b'x'; 64 * 1024]);
    let bench = Bench::with(BenchOptions { table: table(&one_endpoint(1), |rule| rule.max_body_bytes = 10), ..BenchOptions::default() });
    let mut sender = h2(&bench).await;
    let declared = request("/read").header("content-length", PIECES * piece.len());
    for (name, request, expected) in [
        ("a component that does not read", request("/"), StatusCode::OK),
        ("no route", request("/").uri("http://other.localhost/"), StatusCode::NOT_FOUND),
        ("too large", declared, StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let (mut writer, body) = Channel::<Bytes, BoxError>::new(1);
        let response = ask(&mut sender, request.method("POST").body(body.boxed_unsync()).expect("a request")).await;
        assert_eq!(response.status(), expected, "{name}");
        text(response).await;
        wait_until("a free slot", || bench.handle.in_flight(&bench_target()) == 0).await;
        for number in 0..PIECES {
            let sent = with_deadline("room to write, or an end", writer.send_data(piece.clone())).await;
            assert!(sent.is_ok(), "{name}: reset at piece {number}");
        }
    }
    assert_eq!(text(ask(&mut sender, request("/").body(empty()).expect("a request")).await).await, "hello\n");
    drop(sender);
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test(start_paused = true)]
async fn write_timeout_resets_a_stalled_http_2_stream() {
    let (bench, sender) = streaming(patient(|_| {}));
    let mut client = h2_over(bench.connect().stream).await;
    let response = ask(&mut client, request("/stream").body(empty()).expect("a request")).await;
    // Its window fills; then no frame of the component is read, until its body is dropped.
    after(Limits::standard().write_timeout, async { while sender.send(vec![b'x'; 1 << 20].into()).await.is_ok() {} }).await;
    // The connection and its other streams are not affected.
    assert_eq!(text(ask(&mut client, request("/").body(empty()).expect("a request")).await).await, "hello\n");
    drop(response);
}

/// Goal: the streams of a stopped instance end, and others on the same connection continue.
#[tokio::test(start_paused = true)]
async fn resets_http_2_streams_of_a_stopped_instance() {
    for takes in [true, false] {
        let (bench, sender) = streaming(patient(|_| {}));
        let mut client = h2_over(bench.connect().stream).await;
        let mut response = ask(&mut client, request("/stream").body(empty()).expect("a request")).await;
        if takes {
            sender.send(Bytes::from_static(b"first")).await.expect("the stub reads");
            with_deadline("a frame", response.frame()).await.expect("no end").expect("no error");
        } else {
            while tokio::time::timeout(std::time::Duration::from_millis(50), sender.send(vec![b'x'; 1 << 20].into())).await.is_ok() {}
        }
        bench.handle.publish(table_of(2, &one_endpoint(100), |_| {}));
        assert_eq!(bench.handle.abort_requests(&bench_target()), 1);
        with_deadline("the end of the stream", async { while sender.send(Bytes::from_static(b"more")).await.is_ok() {} }).await;
        assert!(!takes || with_deadline("an end", response.frame()).await.expect("no whole body").is_err());
        assert_eq!(text(ask(&mut client, request("/").body(empty()).expect("a request")).await).await, "hello\n");
    }
}

#[tokio::test]
async fn drain_sends_goaway_and_finishes_streams() {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut sender = h2(&bench).await;
    with_deadline("a stream", sender.ready()).await.expect("the connection is open");
    let call = tokio::spawn(sender.send_request(request("/wait").body(empty()).expect("a request")));
    wait_until("a request in flight", || bench.calls() == 1).await;
    bench.handle.drain();
    bench.stub.gate.as_ref().expect("a gate").add_permits(1);
    let response = with_deadline("the answer", call).await.expect("no panic").expect("a response");
    assert_eq!(text(response).await, "waited");
    wait_until("the end of the connection", || sender.is_closed()).await;
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test]
async fn streams_request_and_response_concurrently() {
    let bench = Bench::start();
    // HTTP/1: the first echoed chunk comes back before the second is sent.
    let mut raw = bench.connect().await;
    raw.send("POST /echo HTTP/1.1\r\nHost: hello.localhost\r\nTransfer-Encoding: chunked\r\n\r\n").await;
    raw.read_to(b"\r\n\r\n").await;
    for word in ["one", "three"] {
        raw.send(format!("{:x}\r\n{word}\r\n", word.len())).await;
        assert_eq!(raw.read_chunk().await, word.as_bytes());
    }
    raw.send("0\r\n\r\n").await;
    assert!(raw.read_chunk().await.is_empty());
    raw.send(get("/")).await;
    assert_eq!(raw.reply().await.body, "hello\n");
    // HTTP/2, with trailers.
    let mut sender = h2(&bench).await;
    let (mut writer, body) = Channel::<Bytes, BoxError>::new(1);
    let response = ask(&mut sender, request("/echo").method("POST").body(body.boxed_unsync()).expect("a request")).await;
    let mut echoed = response.into_body();
    for word in ["one", "three"] {
        writer.send_data(Bytes::from(word)).await.expect("the gateway reads");
        let frame = with_deadline("a frame", echoed.frame()).await.expect("no end").expect("no error");
        assert_eq!(frame.into_data().expect("data"), word);
    }
    let trailers = [("x-sum", "1"), ("x-forwarded-for", "6.6.6.6")]
        .map(|(name, value)| (http::HeaderName::from_static(name), http::HeaderValue::from_static(value)));
    writer.send_trailers(trailers.into_iter().collect()).await.expect("the gateway reads");
    drop(writer);
    let frame = with_deadline("trailers", echoed.frame()).await.expect("no end").expect("no error");
    let trailers = frame.into_trailers().expect("trailers");
    assert_eq!((trailers.len(), trailers["x-sum"].as_bytes()), (1, b"1".as_slice()));
}

#[tokio::test]
async fn streams_server_sent_events_without_buffering() {
    let (sender, frames) = mpsc::channel(1);
    let stub = Stub { frames: std::sync::Mutex::new(Some(frames)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut raw = bench.connect().await;
    raw.send(get("/stream")).await;
    raw.read_to(b"\r\n\r\n").await;
    for number in 0..10 {
        let event = format!("data: {number}\n\n");
        sender.send(Bytes::from(event.clone())).await.expect("the stub reads");
        assert_eq!(raw.read_chunk().await, event.as_bytes());
    }
    drop(sender);
    assert!(raw.read_chunk().await.is_empty());
}
