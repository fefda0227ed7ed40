//! Tests the HTTP client: headers, connection pool, limits, timeouts.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use antidote::Mutex;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::{Channel, StreamBody};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};

use super::{super::call_spans, *};
use crate::{
    logs::{LogRecord, LogSink, ProgramLog, SandboxLog},
    request::Trace,
};

#[tokio::test]
async fn forwards_request_headers_and_sets_host() {
    let server = Server::hello().await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    let request = Request::get(server.url("127.0.0.1")).header("x-own", "1").header("traceparent", "00-1").body(body("")).unwrap();
    let response = send(&client, request, None).await.ok().unwrap();
    let text = String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap();
    let host = format!("host: {}", server.address);
    assert_eq!(text.lines().collect::<Vec<_>>(), ["GET /path?query", "x-own: 1", "traceparent: 00-1", &host]);
}

/// `tracestate` belongs to exactly one trace.
#[test]
fn guest_traceparent_suppresses_tracestate() {
    struct Silent;
    impl LogSink for Silent {
        fn write(&self, _: LogRecord) {}
    }
    let program = ProgramLog {
        component: "hello/web".parse().unwrap(),
        revision: model::id::RevisionNumber(1),
        is_task: false,
        sink: std::sync::Arc::new(Silent),
        redactor: Default::default(),
        failures: Default::default(),
        profiles: Default::default(),
    };
    let log = SandboxLog::new(&program.into(), None);
    let trace = Trace {
        passage: None,
        calls: None,
        client_left: None,
        deadline: None,
        parent: HeaderValue::from_static("00-1"),
        state: Some(Box::new(HeaderValue::from_static("a=1"))),
        request_id: None,
        depth: 0,
    };
    let sent = |own: Option<&'static str>| {
        let own = own.map(|own| (HeaderName::from_static("traceparent"), HeaderValue::from_static(own)));
        let mut request = Request::new(());
        *request.headers_mut() = HeaderMap::from_iter(own);
        assert!(call_spans::join(&trace, &mut request, &log).is_none());
        ["traceparent", "tracestate"].map(|name| request.headers().get(name).cloned())
    };
    let value = |text| Some(HeaderValue::from_static(text));
    assert_eq!(sent(None), [value("00-1"), value("a=1")]);
    assert_eq!(sent(Some("00-2")), [value("00-2"), None]);
}

#[tokio::test]
async fn pools_connections_and_closes_them_with_client() {
    let mut server = Server::hello().await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    for _ in 0..20 {
        get(&client, &server.url("127.0.0.1")).await.unwrap();
    }
    assert_eq!(server.connections.load(SeqCst), 1);
    drop(client);
    server.open.wait_for(|open| *open == 0).await.unwrap();
}

/// The first request comes from another tokio runtime, which then ends, like a guest of the background pool.
#[test]
fn connections_run_on_executor_of_program() {
    let executor = || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let main = executor();
    let slow = executor();
    let server = main.block_on(Server::hello());
    let client = main.block_on(async { client_with_rules(&[server.rule("127.0.0.1")]) });
    slow.block_on(get(&client, &server.url("127.0.0.1"))).unwrap();
    drop(slow);
    for _ in 0..4 {
        main.block_on(get(&client, &server.url("127.0.0.1"))).unwrap();
    }
    // In this order, because a spare connection may still arrive.
    let accepted = server.connections.load(SeqCst);
    assert!(accepted <= *server.open.borrow(), "a connection was closed");
}

#[tokio::test]
async fn loopback_name_requires_rule_for_address() {
    let server = Server::hello().await;
    let url = server.url("localhost");
    let text = get(&client_with_rules(&[server.rule("localhost")]), &url).await.unwrap_err();
    assert!(text == "denied: 127.0.0.1 is loopback" || text == "denied: ::1 is loopback", "{text}");
    assert_eq!(server.connections.load(SeqCst), 0, "no connection was opened");
    let text = get(&client_with_rules(&[server.rule("127.0.0.1")]), &url).await.unwrap();
    assert!(text.contains(&format!("host: localhost:{}", server.address.port())), "{text}");
    // How components call each other on a developer's machine.
    let text = get(&client_with_rules(&[server.rule("127.0.0.1")]), &server.url("hello.localhost")).await.unwrap();
    assert!(text.contains(&format!("host: hello.localhost:{}", server.address.port())), "{text}");
    assert_eq!(get(&client_with_rules(&[]), &url).await.unwrap_err(), "denied");
    assert_eq!(get(&client_with_rules(&[server.rule("127.0.0.2")]), &server.url("127.0.0.1")).await.unwrap_err(), "denied");
}

#[tokio::test]
async fn does_not_follow_redirects() {
    let server = Server::start(|_| async {
        Response::builder().status(StatusCode::FOUND).header("location", "http://169.254.169.254/").body(body("")).unwrap()
    })
    .await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    let request = Request::get(server.url("127.0.0.1")).body(body("")).unwrap();
    assert_eq!(send(&client, request, None).await.ok().unwrap().status(), StatusCode::FOUND);
}

#[tokio::test]
async fn applies_back_pressure_to_response_body() {
    let written = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&written);
    let mut server = Server::start(move |_| {
        let count = Arc::clone(&count);
        let endless = futures_util::stream::repeat_with(move || {
            count.fetch_add(64 << 10, SeqCst);
            Ok(hyper::body::Frame::data(Bytes::from(vec![0; 64 << 10])))
        });
        async { Response::new(StreamBody::new(endless).boxed_unsync()) }
    })
    .await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    let request = Request::get(server.url("127.0.0.1")).body(body("")).unwrap();
    let mut response = send(&client, request, None).await.ok().unwrap();
    response.body_mut().frame().await.unwrap().unwrap();
    let other = Server::hello().await;
    let others = client_with_rules(&[other.rule("127.0.0.1")]);
    for _ in 0..200 {
        get(&others, &other.url("127.0.0.1")).await.unwrap();
    }
    let before = written.load(SeqCst);
    assert!(before < 32 << 20, "{before} bytes were read without a reader");
    drop(response);
    server.open.wait_for(|open| *open == 0).await.unwrap();
}

#[tokio::test]
async fn times_out_silent_server() {
    let brief = Some(Duration::from_millis(50));
    let silent = Server::start(|_| std::future::pending()).await;
    let client = client_with_rules(&[silent.rule("127.0.0.1")]);
    let options = RequestOptions { first_byte_timeout: brief, ..RequestOptions::default() };
    let request = || Request::get(silent.url("127.0.0.1")).body(body("")).unwrap();
    assert!(matches!(failed(send(&client, request(), Some(options)).await), Error::ConnectionReadTimeout));

    let stuck = Server::start(|_| async {
        let (mut pieces, body) = Channel::<Bytes, Error>::new(1);
        pieces.send_data(Bytes::from_static(b"first")).await.unwrap();
        tokio::spawn(async move {
            let _pieces = pieces;
            std::future::pending::<()>().await
        });
        Response::new(body.boxed_unsync())
    })
    .await;
    let client = client_with_rules(&[stuck.rule("127.0.0.1")]);
    let options = RequestOptions { between_bytes_timeout: brief, ..RequestOptions::default() };
    let request = Request::get(stuck.url("127.0.0.1")).body(body("")).unwrap();
    let mut response = send(&client, request, Some(options)).await.ok().unwrap();
    assert_eq!(response.body_mut().frame().await.unwrap().unwrap().into_data().unwrap(), "first");
    assert!(matches!(response.body_mut().frame().await, Some(Err(Error::ConnectionReadTimeout))));
}

/// Every frame that is read restarts the timeout.
#[tokio::test]
async fn upload_progress_restarts_response_timeout() {
    let (mut pieces, body) = Channel::<Bytes, Error>::new(1);
    let sent = RequestBody::new(body.boxed_unsync());
    let mut upload = sent.upload();
    for piece in ["one", "two", "three"] {
        pieces.send_data(Bytes::from_static(piece.as_bytes())).await.unwrap();
        let before = Instant::now();
        assert_eq!(upload.frame().await.unwrap().unwrap().into_data().unwrap(), piece);
        assert!(sent.last_progress_at() >= before, "{piece}");
    }
}

#[tokio::test]
async fn limits_requests_in_flight() {
    let server = Server::hello().await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    let options = Some(RequestOptions { connect_timeout: Some(Duration::from_millis(50)), ..RequestOptions::default() });
    let one = Arc::new(Semaphore::new(1));
    let request = || Request::get(server.url("127.0.0.1")).body(body("")).unwrap();
    let held = client.send((request(), None), None, permit_of(Arc::clone(&one)), [(), ()], || {}).await.ok().unwrap();
    let second = client.send((request(), None), options, permit_of(Arc::clone(&one)), [(), ()], || {}).await;
    assert!(matches!(failed(second), Error::ConnectionLimitReached), "the first body still holds the permit");
    drop(held);
    assert!(client.send((request(), None), None, permit_of(one), [(), ()], || {}).await.is_ok());
}

/// The body has no known length; it is empty if it ends without a frame.
#[tokio::test]
async fn queued_request_releases_body_bytes_when_empty() {
    let server =
        Server::start(|request| async { Response::new(request.into_body().map_err(|_| Error::HttpProtocolError).boxed_unsync()) }).await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    for (piece, counted) in [("", [1, 0]), ("hello", [1, 1])] {
        let permits = Arc::new(Semaphore::new(0));
        let (mut pieces, body) = Channel::<Bytes, Error>::new(1);
        let request = Request::post(server.url("127.0.0.1")).body(body.boxed_unsync()).unwrap();
        let parts = [Arc::new(()), Arc::new(())];
        let counts = || parts.each_ref().map(|part| Arc::strong_count(part) - 1);
        let mut future = Box::pin(client.send((request, None), None, permit_of(Arc::clone(&permits)), parts.clone(), || {}));
        assert!(futures_util::poll!(&mut future).is_pending());
        assert_eq!(counts(), [1, 1], "the body may still get frames");
        if !piece.is_empty() {
            pieces.send_data(Bytes::from_static(piece.as_bytes())).await.unwrap();
        }
        drop(pieces);
        assert!(futures_util::poll!(&mut future).is_pending());
        assert_eq!(counts(), counted, "{piece:?}");
        permits.add_permits(1);
        let response = future.await.ok().unwrap();
        assert_eq!(counts(), [0, 0]);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), piece);
    }
}

#[tokio::test]
async fn rejects_oversized_response_headers() {
    let server = Server::start(|_| async {
        let mut response = text("");
        for number in 0..40 {
            response.headers_mut().insert(http::HeaderName::try_from(format!("x-{number}")).unwrap(), "y".repeat(2_000).parse().unwrap());
        }
        response
    })
    .await;
    let request = Request::get(server.url("127.0.0.1")).body(body("")).unwrap();
    let error = failed(send(&client_with_rules(&[server.rule("127.0.0.1")]), request, None).await);
    assert!(matches!(error, Error::HttpResponseHeaderSectionSize(_)), "{error:?}");
}

/// The guest then sees the actual error instead of a broken pipe.
#[tokio::test]
async fn drains_body_of_failed_request() {
    let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let client = client_with_rules(&[format!("http://{refusing}")]);
    let (mut pieces, upload) = Channel::<Bytes, Error>::new(1);
    let request = Request::post(format!("http://{refusing}/")).body(upload.boxed_unsync()).unwrap();
    let (done, wrote) = oneshot::channel();
    tokio::spawn(async move {
        for _ in 0..100 {
            pieces.send_data(Bytes::from_static(b"piece")).await.expect("the body is drained");
        }
        done.send(()).unwrap();
    });
    assert!(matches!(failed(send(&client, request, None).await), Error::ConnectionRefused));
    wrote.await.expect("the whole body is drained");
}

#[tokio::test]
async fn reports_request_body_length_mismatch() {
    let server = Server::start(|_| std::future::pending()).await;
    let client = client_with_rules(&[server.rule("127.0.0.1")]);
    let broken_off = async |error| {
        let (pieces, upload) = Channel::<Bytes, Error>::new(1);
        pieces.abort(error);
        let request = Request::post(server.url("127.0.0.1")).header("content-length", "11").body(upload.boxed_unsync()).unwrap();
        failed(send(&client, request, None).await)
    };
    let error = broken_off(Error::HttpRequestBodySize(Some(18))).await;
    assert!(matches!(error, Error::HttpRequestBodySize(Some(18))), "{error:?}");
    let error = broken_off(Error::LoopDetected).await;
    assert!(matches!(error, Error::InternalError(Some(_))), "{error:?}");
}

#[tokio::test]
async fn no_rule_allows_cluster_sockets() {
    let server = Server::start(|_| async { text("in") }).await;
    let cluster = Arc::new(ClusterSockets::default());
    let context = Arc::new(HttpContext::new(Arc::clone(&cluster), TaskTracker::new(), 1));
    let url = format!("http://{}/", server.address);
    let port = server.address.port();
    let ask = async || get(&client_with_context(Arc::clone(&context), &[format!("http://{}", server.address)]), &url).await;
    assert_eq!(ask().await, Ok("in".to_owned()));
    // By address, by other addresses of this machine, and by name.
    for place in [server.address.to_string(), format!("0.0.0.0:{port}"), format!("[::1]:{port}"), format!("LOCALHOST:{port}")] {
        cluster.set_blocked(std::slice::from_ref(&place));
        assert_eq!(ask().await, Err("closed: 127.0.0.1".to_owned()), "{place}");
    }
    cluster.set_blocked(&[format!("10.0.0.9:{port}"), "localhost:1".to_owned()]);
    assert_eq!(ask().await, Ok("in".to_owned()), "other hosts and ports are not blocked");
}

/// The rule names the address, so the request itself needs no lookup.
#[tokio::test]
async fn unresolved_cluster_name_keeps_addresses_blocked() {
    let server = Server::start(|_| async { text("in") }).await;
    let cluster = Arc::new(ClusterSockets::default());
    let resolved = Arc::new(Mutex::new(None));
    let answer = Arc::clone(&resolved);
    let resolve = move |_: &str| answer.lock().map(|address| vec![address]).ok_or_else(|| io::Error::other("no answer"));
    let context = http_context_with_resolver(&cluster, resolve);
    cluster.set_blocked(&[format!("node.example:{}", server.address.port())]);
    let ask = async || get(&client_with_context(Arc::clone(&context), &[server.rule("127.0.0.1")]), &server.url("127.0.0.1")).await;
    for (address, expected) in [
        (None, Err("doubtful: 127.0.0.1")),
        (Some("127.0.0.1"), Err("closed: 127.0.0.1")),
        (None, Err("closed: 127.0.0.1")),
        (Some("10.0.0.9"), Ok("in")),
        (None, Ok("in")),
    ] {
        *resolved.lock() = address.map(|address| address.parse().unwrap());
        assert_eq!(ask().await, expected.map(str::to_owned).map_err(str::to_owned), "{address:?}");
    }
    context.lookups.close();
    assert_eq!(ask().await, Err("DnsTimeout".to_owned()), "denied without a DNS lookup permit");
}

/// Lookups of one name block until the test ends; they use up the permits of only one component.
#[tokio::test]
async fn limits_dns_lookups_per_component() {
    let server = Server::start(|_| async { text("in") }).await;
    let (asked, mut hanging) = mpsc::unbounded_channel();
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let held = Mutex::new(held);
    let context = http_context_with_resolver(&Arc::default(), move |name| {
        if name == "silent.example" {
            asked.send(()).unwrap();
            // Blocks until the sender is dropped.
            let _ = held.lock().recv();
        }
        Ok(vec![IpAddr::from([127, 0, 0, 1])])
    });
    let client = || Arc::new(client_with_context(Arc::clone(&context), &[server.rule("127.0.0.1")]));
    let greedy = client();
    let other = client();
    let mut requests = JoinSet::new();
    for _ in 0..2 * limits::EGRESS_LOOKUPS_MAX {
        let greedy = Arc::clone(&greedy);
        let url = server.url("silent.example");
        requests.spawn(async move { get(&greedy, &url).await });
    }
    for _ in 0..limits::EGRESS_LOOKUPS_OF_COMPONENT_MAX {
        hanging.recv().await.unwrap();
    }
    assert_eq!(get(&other, &server.url("other.example")).await, Ok("in".to_owned()));
    requests.shutdown().await;
    let options = RequestOptions { connect_timeout: Some(Duration::from_millis(50)), ..RequestOptions::default() };
    let request = Request::get(server.url("other.example")).body(body("")).unwrap();
    let error = failed(send(&greedy, request, Some(options)).await);
    assert!(matches!(error, Error::ConnectionTimeout), "lookups keep their permits after a timeout: {error:?}");
    assert!(hanging.try_recv().is_err(), "the limit per component holds");
    drop(hold);
    assert_eq!(get(&greedy, &server.url("other.example")).await, Ok("in".to_owned()));
}
