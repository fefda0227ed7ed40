//! The same requests through Shoal and through nginx reach the server alike, and have the same responses.

use std::process::{Child, Command};

use cluster_tests::{eventually, free_address, node::Node, raw, registry::is_installed};

use super::{
    manifest::{app, upstream},
    targets::{Kind, Target},
};

/// The request line, further headers, and the body.
const REQUESTS: [(&str, &str, &str); 12] = [
    ("GET /a%20b/c;d?x=%2F&y", "Cookie: a=1; b=2\r\nAccept: a/b\r\nAccept: c/d\r\nAuthorization: Basic eDp5\r\n", ""),
    ("GET /", "X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: other.example\r\n", ""),
    ("GET /", "X_Forwarded_For: 192.0.2.1\r\nKeep-Alive: timeout=5\r\n", ""),
    ("GET /", "Content-Length: 5\r\n", "query"),
    ("POST /", "Content-Length: 0\r\n", ""),
    ("PUT /", "Content-Length: 3\r\nExpect: 100-continue\r\n", "a=1"),
    ("POST /count", "Transfer-Encoding: chunked\r\n", "3\r\na=1\r\n0\r\n\r\n"),
    ("DELETE /", "", ""),
    ("GET /login", "", ""),
    ("HEAD /file", "", ""),
    ("GET /file", "Range: bytes=2-4\r\n", ""),
    ("GET /file", "If-None-Match: \"1\"\r\n", ""),
];

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The sorted lines of all response heads, without the headers of the proxy itself, and the body.
async fn response(address: &str, request: &str) -> (Vec<String>, String) {
    let text = raw::exchange(address, request.as_bytes(), usize::MAX).await.unwrap();
    let (head, body) = text.rsplit_once("\r\n\r\n").unwrap();
    let mut lines: Vec<_> = head.lines().map(str::to_lowercase).collect();
    lines.retain(|line| !["date:", "server:", "x-request-id:"].iter().any(|name| line.starts_with(name)));
    lines.sort();
    (lines, body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_responses_equal_those_through_nginx() {
    if !is_installed("nginx") {
        return;
    }
    let (target, node, address) = (Target::start(Kind::Http1).await, Node::start().await, free_address());
    node.apply(&app(&[upstream("web", &[&target.address])])).expect(0);
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};")).concat();
    let headers =
        ["Host $http_host", "X-Forwarded-Host $http_host", "X-Forwarded-For $remote_addr", "X-Forwarded-Proto $scheme", "Connection ''"];
    let headers = headers.map(|header| format!("proxy_set_header {header};")).concat();
    let server = format!("listen {address}; location / {{ proxy_pass http://{}; proxy_http_version 1.1; {headers} }}", target.address);
    let http = format!("http {{ access_log off; {paths} server {{ {server} }} }}");
    let file = node.write("nginx.conf", &format!("daemon off; master_process off; pid nginx.pid; events {{}} {http}"));
    let _nginx =
        Nginx(Command::new("nginx").args(["-e", "stderr", "-p"]).arg(file.with_file_name("")).arg("-c").arg(&file).spawn().unwrap());
    eventually("nginx", || async { raw::get(&address, "web.localhost", "/").await.ok() }).await;
    for (line, headers, body) in REQUESTS {
        let request = format!("{line} HTTP/1.1\r\nHost: web.localhost:8080\r\nConnection: close\r\n{headers}\r\n{body}");
        assert_eq!(response(&node.http, &request).await, response(&address, &request).await, "{request}");
    }
}
