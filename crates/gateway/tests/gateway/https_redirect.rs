//! Routes that redirect to HTTPS, without calling the component.

use bytes::Bytes;
use http::{Method, Request, StatusCode, Version};
use http_body_util::{BodyExt as _, Empty, combinators::UnsyncBoxBody};
use hyper::client::conn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::app::Https;

use crate::{
    support::{Bench, BenchOptions, get, one_endpoint, table, wait_until, with_deadline},
    tls::{Authority, connect, secure},
};

/// A gateway whose only route redirects to HTTPS.
fn strict(authority: &Authority, options: BenchOptions) -> (Bench, std::net::SocketAddr) {
    let table = table(&one_endpoint(100), |rule| rule.https = Https::Redirect);
    let (bench, https, _) = secure(&[authority.pair("one", &["hello.localhost"])], BenchOptions { table, ..options });
    (bench, https)
}

#[tokio::test]
async fn redirects_plain_http_to_the_same_url() {
    let (bench, https) = strict(&Authority::new(), BenchOptions::default());
    let http = bench.address().port();
    let https = https.port();
    for (method, body) in [("GET", ""), ("POST", "Content-Length: 5\r\nExpect: 100-continue\r\n"), ("DELETE", "")] {
        let request = format!("{method} /a%20b//c?d=e&f HTTP/1.1\r\nHost: HELLO.localhost:{http}\r\n{body}\r\n");
        let reply = bench.ask(&request).await;
        assert_eq!((reply.status, reply.header("proxy-status")), (308, Some("shoal; details=\"E0514\"")), "{reply:?}");
        assert_eq!(reply.header("location"), Some(format!("https://hello.localhost:{https}/a%20b//c?d=e&f").as_str()), "{method}");
        assert_eq!((reply.header("cache-control"), reply.header("connection")), (Some("no-store"), Some("close")));
        let id = reply.header("x-request-id").expect("every answer has one");
        assert_eq!(reply.body, format!("E0514: this address is served over HTTPS only (request {id})\n"));
    }
    // Default port to default port.
    assert_eq!(bench.ask(&get("/")).await.header("location"), Some("https://hello.localhost/"));
    let json = bench.ask("GET / HTTP/1.1\r\nHost: hello.localhost\r\nAccept: application/json\r\n\r\n").await;
    assert!(json.status == 308 && json.body.starts_with("{\"error\":{\"code\":\"E0514\""), "{json:?}");
    assert_eq!(bench.calls(), 0);
    bench.log.wait_for(&format!("DELETE HELLO.localhost:{http} /a%20b//c hello/web.- 308 in=0 out=93 E0514")).await;
    assert_eq!(bench.metric("gateway_refused_total{reason=\"E0514\"}"), Some(5.0));
    let counted = "gateway_requests_total{namespace=\"default\",app=\"hello\",component=\"web\",code=\"308\"}";
    wait_until("the answers are counted", || bench.metric(counted) == Some(5.0)).await;
}

#[tokio::test]
async fn refuses_bad_requests_before_redirecting() {
    let (bench, _) = strict(&Authority::new(), BenchOptions::default());
    assert_eq!(bench.ask("GET / HTTP/1.1\r\nHost: other.localhost\r\n\r\n").await.status_and_code(), "404 E0501");
    assert_eq!(bench.ask("GET / HTTP/1.1\r\nHost: hello.localhost\r\nHost: hello.localhost\r\n\r\n").await.status_and_code(), "400 E0507");
    assert_eq!(bench.ask("CONNECT hello.localhost:443 HTTP/1.1\r\nHost: hello.localhost:443\r\n\r\n").await.status_and_code(), "405 E0502");
}

#[tokio::test]
async fn accepts_tls_terminated_by_a_trusted_proxy() {
    let authority = Authority::new();
    let (bench, https) = strict(&authority, BenchOptions::default());
    let stream = connect(https, "hello.localhost", &authority.client(rustls::ALL_VERSIONS, &["http/1.1"])).await.expect("TLS");
    let (mut sender, connection) = conn::http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1.1");
    tokio::spawn(connection);
    let request = Request::get("/").header("host", "hello.localhost").body(Empty::<Bytes>::new()).expect("a request");
    assert_eq!(with_deadline("a response", sender.send_request(request)).await.expect("a response").status(), StatusCode::OK);

    let forwarded = |proto: &str| format!("GET / HTTP/1.1\r\nHost: hello.localhost\r\nX-Forwarded-Proto: {proto}\r\n\r\n");
    assert_eq!(bench.ask(&forwarded("https")).await.status, 308, "an untrusted client can send this header");
    let trusted = vec!["127.0.0.0/8".parse().expect("a network")];
    let (bench, _) = strict(&authority, BenchOptions { trusted, ..BenchOptions::default() });
    // Each proxy of a chain may append its own element, in the same field or in another.
    for proto in ["https", "https, https", "https,http", "https\r\nX-Forwarded-Proto: http"] {
        assert_eq!(bench.ask(&forwarded(proto)).await.status, 200, "{proto}");
    }
    for proto in ["http", "http, https"] {
        assert_eq!(bench.ask(&forwarded(proto)).await.status, 308, "{proto}");
    }
    assert_eq!(bench.ask(&get("/")).await.status, 308);
}

#[tokio::test]
async fn serves_plain_http_when_the_route_or_node_has_no_tls() {
    let authority = Authority::new();
    let (bench, _https, _certificates) = secure(&[authority.pair("one", &["hello.localhost"])], BenchOptions::default());
    assert_eq!(bench.get("/").await.status, 200);
    let without =
        Bench::with(BenchOptions { table: table(&one_endpoint(100), |rule| rule.https = Https::Redirect), ..BenchOptions::default() });
    assert_eq!(without.get("/").await.status, 200);
}

type Body = UnsyncBoxBody<Bytes, gateway::BoxError>;

fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

#[tokio::test]
async fn redirects_websocket_and_http_2_without_tls() {
    let (bench, _) = strict(&Authority::new(), BenchOptions::default());
    for protocol in ["websocket", "h2c"] {
        let request = format!("GET /chat HTTP/1.1\r\nHost: hello.localhost\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n");
        let reply = bench.ask(&request).await;
        assert_eq!((reply.status, reply.header("location")), (308, Some("https://hello.localhost/chat")), "{protocol}");
    }
    // HTTP/2 with prior knowledge, and a WebSocket over it.
    let stream = bench.connect().await.stream;
    let (mut sender, connection) =
        with_deadline("a handshake", conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))).await.expect("HTTP/2");
    tokio::spawn(connection);
    let page = || Request::get("http://hello.localhost/x?y").version(Version::HTTP_2).body(empty()).expect("a request");
    let mut websocket = page();
    *websocket.method_mut() = Method::CONNECT;
    websocket.extensions_mut().insert(hyper::ext::Protocol::from_static("websocket"));
    // The settings that allow extended CONNECT arrive with the first response.
    for request in [page(), websocket] {
        let response = with_deadline("a response", sender.send_request(request)).await.expect("a response");
        assert_eq!(response.status(), StatusCode::PERMANENT_REDIRECT);
        assert_eq!(response.headers()["location"], "https://hello.localhost/x?y");
    }
    assert_eq!(bench.calls(), 0);
}

#[tokio::test]
async fn why_explains_redirect_and_certificate() {
    let authority = Authority::new();
    let (bench, _) = strict(&authority, BenchOptions::default());
    let steps = |bench: &Bench, url: &str| {
        let answer = bench.handle.why(&Method::GET, url);
        let steps: Vec<_> = answer.steps.iter().filter(|step| matches!(step.step.as_str(), "https" | "certificate")).collect();
        let steps: Vec<_> = steps.into_iter().map(|step| format!("{} {} {}", step.step, step.ok, step.message)).collect();
        (steps.join("\n"), answer.code)
    };
    let certificate = "certificate true the certificate `one` is used for `hello.localhost`";
    let sent = "https true a request over HTTP is redirected to https://hello.localhost/ (308), and there:";
    assert_eq!(steps(&bench, "http://hello.localhost/"), (format!("{sent}\n{certificate}"), None));
    assert_eq!(steps(&bench, "https://hello.localhost/"), (certificate.to_owned(), None));
    let other = table(&one_endpoint(100), |rule| rule.host = "other.localhost".to_owned());
    bench.handle.publish(other);
    let missing = "certificate false no certificate on this node covers `other.localhost`: TLS is refused".to_owned();
    assert_eq!(steps(&bench, "https://other.localhost/"), (missing, Some("E0513".to_owned())));
    assert_eq!(steps(&bench, "http://other.localhost/"), (String::new(), None));
    // The handshake comes before routing.
    let missing = "certificate false no certificate on this node covers `new.localhost`: TLS is refused".to_owned();
    assert_eq!(steps(&bench, "https://new.localhost/"), (missing, Some("E0513".to_owned())));
    let proxied = BenchOptions { trusted: vec!["10.0.0.0/8".parse().expect("a network")], ..BenchOptions::default() };
    let left = "certificate true no certificate on this node covers `new.localhost`: the proxy in front must have a certificate".to_owned();
    assert_eq!(steps(&strict(&authority, proxied).0, "https://new.localhost/"), (left, Some("E0501".to_owned())));
    let without =
        Bench::with(BenchOptions { table: table(&one_endpoint(100), |rule| rule.https = Https::Redirect), ..BenchOptions::default() });
    let clear = "https true the route redirects to HTTPS, but this node has no TLS listener: the request is served over HTTP".to_owned();
    assert_eq!(steps(&without, "http://hello.localhost/"), (clear, None));
    assert_eq!(steps(&without, "https://hello.localhost/").1, Some("E0513".to_owned()));
}
