//! Real servers behave behind Shoal as they do behind nginx: in single exchanges, under overload and during reloads.

mod servers;

use cluster_tests::{cluster::Cluster, eventually, raw};
use futures_util::future::join_all;
use http::Request;
use serde_json::json;
use servers::{Server, Servers};

use super::manifest::{Component, app, on_first_node, upstream};

/// The request line, further headers, and the body.
type Exchange<'a> = (&'a str, &'a str, &'a str);

const CHUNKED: &str = "Transfer-Encoding: chunked\r\n";

const EQUAL: [Exchange; 23] = [
    ("GET /a%20b/c;d?x=%2F&y", "Cookie: a=1; b=2\r\nAccept: a/b\r\nAccept: c/d\r\nAuthorization: Basic eDp5\r\n", ""),
    ("GET /", "X-Forwarded-For: 127.0.0.9\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: other.example\r\n", ""),
    ("GET /", "X_Forwarded_For: 192.0.2.1\r\nKeep-Alive: timeout=5\r\n", ""),
    ("GET /", "Content-Length: 5\r\n", "query"),
    ("POST /", "Content-Length: 0\r\n", ""),
    ("PUT /", "Content-Length: 3\r\nExpect: 100-continue\r\n", "a=1"),
    ("POST /count", CHUNKED, "3\r\na=1\r\n0\r\n\r\n"),
    ("POST /length", CHUNKED, "3\r\na=1\r\n4\r\n&b=2\r\n0\r\n\r\n"),
    ("POST /length", CHUNKED, "0\r\n\r\n"),
    ("GET /length", CHUNKED, "3\r\na=1\r\n0\r\n\r\n"),
    ("PUT /length", "Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n", "3\r\na=1\r\n0\r\n\r\n"),
    ("DELETE /", "", ""),
    ("GET /login", "", ""),
    ("HEAD /", "", ""),
    ("GET /", "Range: bytes=2-4\r\nIf-None-Match: \"1\"\r\n", ""),
    ("POST /", "SOAPAction: a\r\nX-API-Key: b\r\napikey: c\r\nContent-Length: 4\r\n", "<a/>"),
    ("POST /", "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 7\r\n", "a=1&b=2"),
    ("PROPFIND /a//b?c[]={d}|e", "Depth: 1\r\nX-Empty:\r\n", ""),
    ("GET /large", "", ""),
    ("GET /status?204", "", ""),
    ("GET /status?304", "", ""),
    ("GET /status?403", "", ""),
    ("GET /status?503", "", ""),
];

/// Differences that docs/reference/upstreams.md lists, with a part of gunicorn's response through Shoal and through nginx.
const DELIBERATE: [(Exchange, &str, &str); 2] = [
    (("GET /?a={\"b\":1}", "", ""), "/?a={%22b%22:1}", "/?a={\"b\":1}"),
    (("POST /length", "Transfer-Encoding: chunked\r\nTrailer: X-Sum\r\n", "3\r\na=1\r\n0\r\nX-Sum: 1\r\n\r\n"), "none", "3"),
];

#[derive(Debug, PartialEq)]
struct Response {
    status: String,
    /// Sorted, and without the headers that each proxy sets by itself.
    headers: Vec<String>,
    body: String,
}

async fn exchange(address: &str, name: &str, (line, headers, body): Exchange<'_>) -> Response {
    let request = format!("{line} HTTP/1.1\r\nHost: {name}.localhost:8080\r\nConnection: close\r\n{headers}\r\n{body}");
    let text = raw::exchange(address, request.as_bytes(), usize::MAX).await.unwrap();
    let (head, body) = text.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n").split_once("\r\n\r\n").unwrap();
    let mut headers: Vec<_> = head.lines().skip(1).map(str::to_lowercase).collect();
    // No body of the applications contains CRLF, so sizes and chunks alternate.
    let is_chunked = headers.iter().any(|line| line == "transfer-encoding: chunked");
    let body = if is_chunked { body.split("\r\n").skip(1).step_by(2).collect() } else { body.to_owned() };
    let own = ["date:", "server:", "x-request-id:", "transfer-encoding:", "content-length:", "cache-control: no-store"];
    headers.retain(|line| !own.iter().any(|name| line.starts_with(name)));
    headers.sort();
    Response { status: head[..12].to_owned(), headers, body }
}

fn component(server: &Server) -> Component {
    let (name, mut fields) = upstream(server.name, &[&server.address]);
    match name {
        "http2" => fields["upstream"]["protocol"] = json!("http2"),
        // The second node's requests take a hop.
        "php" => return on_first_node((name, fields)),
        // Under overload, these checks time out in the server's queue.
        _ => fields["health"] = json!({"http": {"path": "/", "interval": "200ms", "timeout": "500ms", "unhealthyAfter": 1}}),
    }
    fields["scale"] = json!({"perNode": true});
    (name, fields)
}

/// Far more clients than the server has processes.
async fn overload(proxies: &[&str], name: &str) {
    let clients = proxies.iter().cycle().take(30).map(|proxy| async move {
        for line in ["GET /slow", "GET /"] {
            let response = exchange(proxy, name, (line, "", "")).await;
            assert_eq!(response.status, "HTTP/1.1 200", "{name} through {proxy}: {response:?}");
        }
    });
    join_all(clients).await;
}

/// Returns what has been written.
async fn write_during_reloads(proxies: &[&str], server: &Server) -> Vec<String> {
    let Some((process, signal)) = server.reload else { return Vec::new() };
    let clients = proxies.iter().cycle().take(6).enumerate().map(|(client, proxy)| async move {
        let writes: Vec<_> = (0..40).map(|number| format!("{} {client} {number}", server.name)).collect();
        for (number, write) in writes.iter().enumerate() {
            if client == 0 && number % 20 == 1 {
                harness::signals::send(process, signal.as_raw());
            }
            let request = Request::post("/write").header("host", format!("{}.localhost", server.name));
            let answer = raw::send(proxy, request.body(write.clone().into()).unwrap()).await.unwrap();
            assert_eq!(answer.status, 200, "{write}: {answer:?}");
        }
        writes
    });
    join_all(clients).await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn real_servers_behave_as_they_do_behind_nginx() {
    let Some(servers) = Servers::start() else { return };
    let cluster = Cluster::start(1, 1).await;
    cluster.nodes[0].apply(&app(&servers.all.each_ref().map(component))).expect(0);
    let proxies = [cluster.nodes[0].http.as_str(), &cluster.nodes[1].http, &servers.nginx];
    let upload = "x".repeat(900_000);
    // nginx accepts 1 MiB by default.
    let chunks = format!("8000\r\n{}\r\n", &upload[..0x8000]).repeat(32) + "0\r\n\r\n";
    let large = [("PUT /", "Content-Length: 900000\r\n", upload.as_str()), ("PUT /", CHUNKED, &chunks), ("PUT /length", CHUNKED, &chunks)];
    for Server { name, .. } in &servers.all {
        let host = format!("{name}.localhost");
        for proxy in proxies {
            eventually(name, || async { raw::get(proxy, &host, "/").await.ok().filter(|answer| answer.status == 200) }).await;
        }
        for request in EQUAL.into_iter().chain(large) {
            let expected = exchange(&servers.nginx, name, request).await;
            for node in &cluster.nodes {
                assert_eq!(exchange(&node.http, name, request).await, expected, "{name}: {} {:?}", request.0, request.1);
            }
        }
    }
    for (request, through_shoal, through_nginx) in DELIBERATE {
        for (proxy, expected) in proxies.into_iter().zip([through_shoal, through_shoal, through_nginx]) {
            let response = exchange(proxy, "gunicorn", request).await;
            assert!(response.body.lines().any(|line| line == expected), "{request:?}: {response:?}");
        }
    }
    join_all(["apache", "gunicorn", "http2"].map(|name| overload(&proxies, name))).await;

    let mut sent = Vec::new();
    for server in &servers.all {
        sent.extend(write_during_reloads(&proxies, server).await);
    }
    let written = std::fs::read_to_string(servers.directory.path().join("writes")).unwrap();
    let mut written: Vec<_> = written.lines().collect();
    written.sort();
    sent.sort();
    assert_eq!(written, sent);
}
