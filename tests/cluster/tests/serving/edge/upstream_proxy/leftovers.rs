//! The part of a request body that the target of an app with `auth` has not read.

use std::process::Stdio;

use cluster_tests::{eventually, node::Node, raw};
use http::Request;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

use super::{send, until_served};

/// Answers an upload at once, and reads it afterwards. It ends if its handler gets the question of the node.
const NODE: &str = "
let seen = 'nothing';
const server = require('http').createServer((request, response) => {
  if (request.method === 'OPTIONS') process.exit(1);
  let bytes = 0;
  request.on('data', (data) => { bytes += data.length; });
  request.on('end', () => { if (request.method === 'POST') seen = `${bytes} bytes`; });
  response.end(request.method === 'POST' ? request.headers.connection ?? 'none' : seen);
}).listen(0, '127.0.0.1', () => console.log(server.address().port));";

/// Reads only ten bytes of a body, and takes the rest for the next request. With `Basic keep`, it ignores `Connection: close`.
const PYTHON: &str = "
import http.server
seen = []
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, server_version, sys_version = 'HTTP/1.1', 'nginx', ''
    def answer(self, text):
        self.send_response(200)
        self.send_header('Content-Length', str(len(text)))
        if self.headers['Authorization'] == 'Basic keep':
            self.send_header('Connection', 'keep-alive')
        self.end_headers()
        self.wfile.write(text.encode())
    def do_OPTIONS(self):
        self.answer('')
    def do_GET(self):
        self.answer(' '.join(seen))
    def do_DELETE(self):
        seen.append(self.path)
        self.answer('')
    def do_POST(self):
        if self.rfile.read(11 if self.path == '/more' else 10) == b'ordinary: ':
            seen.append(self.headers.get('Connection', 'none'))
        self.answer('')
server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()";

async fn guarded([program, flag, source]: [&str; 3]) -> (Child, Node) {
    let mut target = Command::new(program).args([flag, source]).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let port = BufReader::new(target.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    let keys = "{apiVersion: shoal.dev/v1, kind: Secret, metadata: {name: keys}, spec: {type: apiKeys, data: {one: k123456789abcdef0123456789abcdef}}}";
    let routes = "[{host: web.localhost}, {host: web.localhost, path: /admin, auth: {apiKeys: {secret: keys}}}]";
    let web = format!("{{upstream: {{targets: ['http://127.0.0.1:{port}']}}, routes: {routes}}}");
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: shop}}, spec: {{components: {{web: {web}}}}}}}");
    let node = Node::start().await;
    node.apply(&format!("{keys}\n---\n{app}")).expect(0);
    until_served(&node, "web").await;
    (target, node)
}

async fn upload(node: &Node, credentials: &str, body: String) -> Option<String> {
    let request = Request::post("/").header("host", "web.localhost").header("authorization", credentials);
    Some(raw::send(&node.http, request.body(body.into()).unwrap()).await.ok()?.body)
}

/// Sends the announced length over HTTP/2, and leaves the stream open. Returns the status.
async fn upload_without_end(node: &Node, body: String) -> u16 {
    use futures_util::{StreamExt as _, stream};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    let socket = TokioIo::new(TcpStream::connect(&node.http).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://web.localhost/").header("authorization", "Basic keep").header("content-length", body.len());
    let frames = stream::iter([std::io::Result::Ok(hyper::body::Frame::data(bytes::Bytes::from(body)))]).chain(stream::pending());
    sender.send_request(request.body(http_body_util::StreamBody::new(frames)).unwrap()).await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_would_take_leftovers_for_a_request_is_asked_to_close_and_gets_no_hidden_request() {
    let (_target, node) = guarded(["python3", "-c", PYTHON]).await;
    let cases = [("Basic", 0), ("Basic", 20_000), ("Basic", 20_000), ("NTLM TlRMTVNTUAAB", 0)];
    for (credentials, padding) in [("Basic keep", 0), ("Basic keep", 20_000)] {
        let refusal = upload(&node, credentials, format!("0123456789DELETE /admin HTTP/1.1\r\n\r\n{}", "x".repeat(padding))).await;
        assert!(padding > 0 || refusal.as_ref().is_some_and(|text| text.contains("contains an HTTP request")), "{refusal:?}");
    }
    upload(&node, "Basic keep", format!("0123456789{}DELETE /admin HTTP/1.1\r\n\r\n", " ".repeat(60_000))).await;
    // With `Trailer`, the upload is not buffered.
    for (path, chunks) in [
        ("/", "1f\r\n012345DELETE /admin/ab HTTP/1.1\r\n3\r\n x\n\r\n0\r\n\r\n"),
        ("/more", "1\r\na\r\n0\r\nx: DELETE /admin HTTP/1.1\r\n\r\n"),
    ] {
        let mut stream = BufReader::new(TcpStream::connect(&node.http).await.unwrap());
        let headers = "host: web.localhost\r\nauthorization: Basic keep\r\ntrailer: x\r\ntransfer-encoding: chunked\r\n\r\n";
        stream.write_all(format!("POST {path} HTTP/1.1\r\n{headers}{chunks}").as_bytes()).await.unwrap();
        stream.lines().next_line().await.unwrap();
    }
    assert_eq!(upload_without_end(&node, format!("{}GET /admin", "0".repeat(8_000))).await, 400);
    for (credentials, padding) in cases {
        upload(&node, credentials, format!("ordinary: {}", "x".repeat(padding))).await;
    }
    let seen = eventually("the uploads", || async {
        Some(send(&node, "web", "GET /").await.body).filter(|seen| seen.split(' ').count() >= cases.len())
    });
    assert_eq!(seen.await, "close close close close");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_discards_leftovers_gets_all_of_an_upload_that_it_answers_early() {
    let (_target, node) = guarded(["node", "-e", NODE]).await;
    for bytes in [900_000, 20_000] {
        // A stalled server is not recognized in time.
        eventually("an upload without `close`", || async {
            upload(&node, "Basic", "x".repeat(bytes)).await.filter(|asked| asked == "none")
        })
        .await;
        eventually("the whole upload", || async { (send(&node, "web", "GET /").await.body == format!("{bytes} bytes")).then_some(()) })
            .await;
    }
}

/// Answers with the length of a body, and is known for nothing.
const OTHER: &str = "
const server = require('http').createServer((request, response) => {
  let bytes = 0;
  request.on('data', (data) => { bytes += data.length; }).on('end', () => response.end(`${bytes}`));
}).on('checkExpectation', (_, response) => response.end()).listen(0, '127.0.0.1', () => console.log(server.address().port));";

#[tokio::test(flavor = "multi_thread")]
async fn any_other_server_gets_text_that_contains_a_request() {
    let (_target, node) = guarded(["node", "-e", OTHER]).await;
    for padding in [10, 300_000] {
        let text = format!("{0}\nGET /users HTTP/1.1\n{0}", ".".repeat(padding));
        // A stalled server counts as a simple one.
        eventually("the whole text", || async {
            upload(&node, "Basic", text.clone()).await.filter(|length| *length == text.len().to_string())
        })
        .await;
    }
}
