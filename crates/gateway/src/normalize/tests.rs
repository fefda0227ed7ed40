//! The checks that hyper does not make. Those on raw bytes are tested in `head_scan/tests.rs`.

use http::HeaderName;

use super::*;

/// Parses `METHOD target VERSION` and header lines into the parts that hyper would return.
fn parts(request: &str) -> Parts {
    let mut lines = request.split("\r\n");
    let mut words = lines.next().expect("a request line").split(' ');
    let mut next = || words.next().expect("three words");
    let method = next();
    let target = next();
    let version = next();
    let version = match version {
        "1.0" => Version::HTTP_10,
        "1.1" => Version::HTTP_11,
        _ => Version::HTTP_2,
    };
    let mut builder = http::Request::builder().method(method).uri(target).version(version);
    for line in lines {
        let (name, value) = line.split_once(": ").expect("a header line");
        builder = builder.header(name, value);
    }
    builder.body(()).expect("a request").into_parts().0
}

/// The routing host, `Host` and target after normalization, and the routing path if it differs; or the message of the
/// refusal.
fn read(request: &str) -> String {
    let mut parts = parts(request);
    match normalize(&mut parts, HeadFacts::default()) {
        Ok(HostAndPath { host, path, .. }) => {
            let given = parts.headers.get(header::HOST).map_or("-", |host| host.to_str().expect("ASCII"));
            let path = path.map(|path| format!(" as {path}")).unwrap_or_default();
            format!("{host} {given} {}{path}", parts.uri)
        }
        Err(refusal) => format!("{} {refusal}", refusal.status().as_u16()),
    }
}

fn check(request: &str, expected: &str) {
    assert_eq!(read(request), expected, "{request:?}");
}

#[test]
fn accepts_exactly_one_host() {
    check("GET / 1.1\r\nhost: Example.com:8080", "example.com Example.com:8080 /");
    check("GET / 1.1\r\nhost: a\r\nhost: b", "400 bad request: Host is given more than once");
    check("GET / 1.1\r\nhost: a\r\nhost: a", "400 bad request: Host is given more than once");
    check("GET / 1.1", "400 bad request: Host is missing");
    check("GET / 1.0", " - /");
    check("GET / 1.0\r\nhost: a", "a a /");
    check("GET / 1.1\r\nhost: a/b", "400 bad request: Host is not a host name");
    check("GET / 1.1\r\nhost: a, b", "400 bad request: Host is not a host name");
    check("GET / 1.1\r\nhost: ", "400 bad request: Host is not a host name");
}

#[test]
fn prefers_an_absolute_target_over_host() {
    check("GET http://a/x?y 1.1\r\nhost: a", "a a /x?y");
    check("GET http://A:80/x 1.1\r\nhost: a:80", "a a:80 /x");
    check("GET http://a 1.1\r\nhost: a", "a a /");
    check("GET http://a/x 1.1\r\nhost: b", "a a /x");
    check("GET http://a:81/x 1.1\r\nhost: a:80", "a a:81 /x");
    check("GET http://a/x 1.1\r\nhost: b/c", "400 bad request: Host is not a host name");
    check("GET http://a/x 1.1", "400 bad request: Host is missing");
    check("GET http://a/x 1.0", "a a /x");
    check("GET http://u@a/x 1.1\r\nhost: a", "400 bad request: Host is not a host name");
    check("GET ftp://a/x 1.1\r\nhost: a", "400 bad request: the request target is not a path");
    check("GET http://a/x 2", "a a /x");
    check("GET http://a/x 2\r\nhost: a", "a a /x");
    check("GET http://a/x 2\r\nhost: A:80", "a a /x");
    check("GET https://a/x 2\r\nhost: a:443", "a a /x");
    check("GET https://a:443/x 2\r\nhost: a", "a a:443 /x");
    check("GET https://a/x 2\r\nhost: a:80", "400 bad request: Host and the request target disagree");
    check("GET http://a/x 2\r\nhost: b", "400 bad request: Host and the request target disagree");
    check("GET /x 2", "400 bad request: Host is missing");
}

#[test]
fn keeps_the_target_as_sent() {
    check("OPTIONS * 1.1\r\nhost: a", "400 bad request: the request target is not a path");
    check("GET //x/%7Ey?a=%2e%2e//b 1.1\r\nhost: a", "a a //x/%7Ey?a=%2e%2e//b as /x/~y");
    check("GET /fit/https://b/c%2fd 1.1\r\nhost: a", "a a /fit/https://b/c%2fd as /fit/https:/b/c%2Fd");
    check("GET http://a//x/%2E%2e/y 1.1\r\nhost: a", "400 bad request: the path has a dot element");
    check("GET /x/../y 1.1\r\nhost: a", "400 bad request: the path has a dot element");
    check("CONNECT a:443 1.1\r\nhost: a:443", "405 CONNECT is not supported");
    check("CONNECT a:443 2", "405 CONNECT is not supported");
    check(&format!("GET /{} 1.1\r\nhost: a", "x".repeat(URI_BYTES_MAX)), "414 the request target is longer than 8192 bytes");
}

#[test]
fn rejects_content_length_with_transfer_encoding() {
    check(
        "POST / 1.1\r\nhost: a\r\ncontent-length: 1\r\ntransfer-encoding: chunked",
        "400 bad request: Content-Length and Transfer-Encoding are both given",
    );
    check("POST / 1.1\r\nhost: a\r\ntransfer-encoding: chunked", "a a /");
    check("POST / 1.0\r\nhost: a\r\ntransfer-encoding: chunked", "400 bad request: HTTP/1.0 has no Transfer-Encoding");
    check("POST http://a/ 2\r\ntransfer-encoding: chunked", "400 bad request: Transfer-Encoding is not `chunked`");
}

#[test]
fn refuses_upgrades_and_unknown_expectations() {
    let upgrade = |protocols: &str| {
        let parts = parts(&format!("GET / 1.1\r\nhost: a\r\nupgrade: {protocols}"));
        check_upgrade(&Request::from_parts(parts, ())).is_ok()
    };
    let asked = ["websocket", "h2c, websocket", "h2c", "TLS/1.0"].map(upgrade);
    assert_eq!(asked, [false, false, true, true], "an offer may be ignored");
    check("POST / 1.1\r\nhost: a\r\nexpect: 100-Continue", "a a /");
    check("POST / 1.1\r\nhost: a\r\nexpect: more", "417 bad request: Expect is not `100-continue`");
}

/// Goal: clients cannot set the headers between gateways.
#[test]
fn removes_internal_headers_of_clients() {
    let mut parts = parts("GET / 1.1\r\nhost: a\r\nx-shoal-call: a/b r1 5\r\nx-shoal-refused: E0504\r\nx-shoal: kept");
    normalize(&mut parts, HeadFacts::default()).expect("a good request");
    assert_eq!(parts.headers.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["host", "x-shoal"]);
}

#[test]
fn joins_cookie_headers() {
    let cookies = |request: &str| {
        let mut parts = parts(request);
        normalize(&mut parts, HeadFacts::default()).expect("a good request");
        parts.headers.get_all(header::COOKIE).iter().map(|cookie| cookie.to_str().expect("ASCII").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(cookies("GET http://a/ 2\r\ncookie: a=1\r\ncookie: b=2; c=3\r\ncookie: d=4"), ["a=1; b=2; c=3; d=4"]);
    assert_eq!(cookies("GET http://a/ 2\r\ncookie: a=1"), ["a=1"]);
    assert!(cookies("GET http://a/ 2").is_empty());
    assert_eq!(
        cookies("GET / 1.1\r\nhost: a\r\ncookie: a=1\r\ncookie: b=2"),
        ["a=1; b=2"],
        "a proxy that speaks HTTP/2 to the browser may do this"
    );
    let many = (0..2 * HEADERS_MAX).map(|number| format!("c{number}=1")).collect::<Vec<_>>();
    let fields = many.iter().map(|cookie| format!("\r\ncookie: {cookie}")).collect::<String>();
    assert_eq!(cookies(&format!("GET http://a/ 2{fields}")), [many.join("; ")], "they count as one field");
}

#[test]
fn refuses_heads_with_a_scanner_fault() {
    use crate::connection::head_scan::HeadFault;
    let check = |fault: HeadFault, status: u16| {
        let facts = HeadFacts { fault: Some(fault) };
        let refusal = normalize(&mut parts("GET / 1.1\r\nhost: a"), facts).expect_err("a fault is refused");
        assert_eq!(refusal.status().as_u16(), status, "{fault:?}");
        assert!(refusal.closes_connection() || status == 405, "{fault:?} ends the connection");
    };
    check(HeadFault::Bad(BadRequest::BareLineFeed), 400);
    check(HeadFault::TooManyHeaders, 431);
    check(HeadFault::TooLarge, 431);
    check(HeadFault::UriTooLong, 414);
    check(HeadFault::Connect, 405);
    check(HeadFault::Timeout, 408);
    let many = (0..=HEADERS_MAX).map(|number| format!("\r\nx-{number}: y")).collect::<String>();
    assert!(read(&format!("GET / 1.1\r\nhost: a{many}")).starts_with("431"));
}
