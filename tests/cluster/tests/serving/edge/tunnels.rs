//! WebSockets to an upstream, on the node of its instance and through a hop.

use std::io;

use bytes::Bytes;
use cluster_tests::{DEADLINE, cluster::Cluster, eventually, guest, node::Node, raw};
use data_encoding::BASE64;
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

const HOST: &str = "old.localhost";
const KEY: &str = "0123456789abcdef0123456789abcdef";
const FRAME: &[u8] = b"\x81\x02hi";

pub(crate) type Socket = BufReader<TcpStream>;

/// Starts a target that echoes bytes. The channel has what each client of `/mute` has sent after the target's half close.
async fn start_target() -> (String, mpsc::Receiver<Vec<u8>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, (sender, receiver)) = (format!("http://{}", listener.local_addr().unwrap()), mpsc::channel(1));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(BufReader::new(stream), sender.clone()));
        }
    });
    (url, receiver)
}

async fn answer(mut socket: Socket, heard: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let head = read_head(&mut socket).await?;
    let header = |name: &str| head.lines().find_map(|line| line.split_once(": ").filter(|(own, _)| own.eq_ignore_ascii_case(name)));
    let value = |name: &str| header(name).map_or("", |(_, value)| value);
    let path = head.split(' ').nth(1).unwrap_or_default();
    if path != "/unasked" && (value("upgrade") != "websocket" || ["/page", "/denied"].contains(&path)) {
        let status = if path == "/denied" { 403 } else { 200 };
        return socket.write_all(format!("HTTP/1.1 {status} X\r\nContent-Length: 4\r\nConnection: close\r\n\r\npage").as_bytes()).await;
    }
    let key = format!("{}258EAFA5-E914-47DA-95CA-C5AB0DC85B11", if path == "/wrong" { "" } else { value("sec-websocket-key") });
    let response = format!(
        "HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: {}\r\nSec-WebSocket-Accept: {}\r\nSec-WebSocket-Protocol: {}\r\n\
         Sec-WebSocket-Extensions: {}\r\nSet-Cookie: {}\r\nSet-Cookie: caller={}\r\n\r\n",
        if path == "/h2c" { "h2c" } else { "websocket" },
        BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes()).as_ref()),
        value("sec-websocket-protocol"),
        value("sec-websocket-extensions"),
        value("cookie"),
        value("x-shoal-caller"),
    );
    // A greeting in the same packet as the head.
    socket.write_all(&[response.as_bytes(), FRAME].concat()).await?;
    if path == "/mute" {
        socket.shutdown().await?;
        return heard.send(read_rest(&mut socket).await).await.map_err(io::Error::other);
    }
    let (mut from, mut to) = tokio::io::split(socket);
    tokio::io::copy(&mut from, &mut to).await?;
    to.write_all(b"bye").await
}

pub(crate) async fn read_head(socket: &mut Socket) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && timeout(DEADLINE, socket.read_line(&mut head)).await?? > 0 {}
    Ok(head)
}

async fn read_rest(socket: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut rest = Vec::new();
    timeout(DEADLINE, socket.read_to_end(&mut rest)).await.unwrap().unwrap();
    rest
}

async fn expect_bytes(socket: &mut (impl AsyncRead + Unpin), expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    timeout(DEADLINE, socket.read_exact(&mut received)).await.unwrap().unwrap();
    assert_eq!(received, expected);
}

async fn handshake(node: &Node, path: &str, protocol: &str, key: &str) -> (String, Socket) {
    let mut socket = BufReader::new(TcpStream::connect(&node.http).await.unwrap());
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: chat\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\
         Cookie: a=1\r\nX-Api-Key: {key}\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    (read_head(&mut socket).await.unwrap(), socket)
}

async fn open(node: &Node, path: &str) -> Socket {
    let (head, mut socket) = handshake(node, path, "websocket", KEY).await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    expect_bytes(&mut socket, FRAME).await;
    socket
}

pub(crate) async fn expect_open(sockets: &mut [Socket]) {
    for socket in sockets {
        socket.write_all(FRAME).await.unwrap();
        expect_bytes(socket, FRAME).await;
    }
}

pub(crate) async fn expect_closed(sockets: impl IntoIterator<Item = Socket>, code: u16) {
    for mut socket in sockets {
        let frame = read_rest(&mut socket).await;
        assert_eq!((frame[0], u16::from_be_bytes([frame[2], frame[3]])), (0x88, code));
    }
}

/// Sends more than any window and than `maxBody`, and reads the rest after a half close.
async fn check_echo(socket: impl AsyncRead + AsyncWrite) {
    let (mut from, mut to) = tokio::io::split(socket);
    let data: Vec<u8> = (0..1_000_000_u32).map(|number| (number % 251) as u8).collect();
    let send = async {
        to.write_all(&data).await.unwrap();
        to.shutdown().await.unwrap();
    };
    let ((), received) = tokio::join!(send, read_rest(&mut from));
    assert!(received.strip_suffix(b"bye") == Some(&data[..]), "{} bytes", received.len());
}

/// The upstream has one instance on `node-b`, with room for two requests.
fn deploy(node: &Node, target: &str, version: u32) {
    let manifest = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec:\n  rollout: {{watch: 0s}}\n  components:\n    \
         old: {{upstream: {{targets: ['{target}']}}, scale: {{replicas: 1}}, placement: {{nodeSelector: {{node: node-b}}}}, \
         resources: {{maxInFlight: 2}}, routes: [{{host: {HOST}, maxBody: 1Ki}}, {{host: {HOST}, path: /private, auth: {{apiKeys: {{secret: keys}}}}}}]}}\n    \
         new: {{source: {}, env: {{VERSION: v{version}}}, routes: [{{host: {HOST}, path: /api}}]}}\n",
        guest("hello").display()
    );
    node.apply_with_permissions(&manifest).expect(0);
    node.run("wait app/shop --for stable").expect(0);
}

/// The old revision stands by for longer than a test takes.
fn deploy_watched(node: &Node, components: &str) {
    let spec = format!("rollout: {{watch: 10m}}, components: {{{components}}}");
    node.apply_with_permissions(&format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec: {{{spec}}}\n")).expect(0);
}

fn set_key(node: &Node, key: &str) {
    node.write("key", key);
    node.run("secret set keys --type apiKeys --from-file ada=key").expect(0);
}

async fn start_cluster(target: &str) -> Cluster {
    let cluster = Cluster::start(1, 1).await;
    set_key(&cluster.nodes[0], KEY);
    deploy(&cluster.nodes[0], target, 1);
    for node in &cluster.nodes {
        eventually("the route", || async { handshake(node, "/private", "h2c", KEY).await.0.starts_with("HTTP/1.1 200").then_some(()) })
            .await;
    }
    cluster
}

async fn until_metric(node: &Node, line: &str) {
    eventually(line, || async {
        raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body.lines().any(|own| own == line).then_some(())
    })
    .await;
}

async fn check_http_2(node: &Node) {
    let stream = TokioIo::new(TcpStream::connect(&node.http).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    for (path, status) in [("/page", 501), ("/denied", 403), ("/", 200)] {
        let request = http::Request::connect(format!("http://{HOST}{path}")).header("sec-websocket-version", "13");
        let request = request.extension(hyper::ext::Protocol::from_static("websocket")).body(Empty::<Bytes>::new()).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(response.status().as_u16(), status, "{path}");
        if status == 200 {
            let mut socket = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
            expect_bytes(&mut socket, FRAME).await;
            check_echo(socket).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_handshake_of_the_target_opens_a_tunnel() {
    let (target, mut heard) = start_target().await;
    let cluster = start_cluster(&target).await;
    for node in &cluster.nodes {
        let (head, _) = handshake(node, "/private", "websocket", KEY).await;
        for part in [" 101 ", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=", "protocol: chat", "permessage-deflate", "cookie: a=1", "cookie: caller=ada"] {
            assert!(head.contains(part) && !head.contains("x-shoal"), "{part}: {head}");
        }
        for (path, protocol, status, body) in [
            ("/private", "websocket", 401, ""),
            ("/denied", "websocket", 403, "page"),
            ("/page", "websocket", 200, "page"),
            ("/wrong", "websocket", 502, ""),
            ("/h2c", "websocket", 502, ""),
            ("/unasked", "h2c", 502, ""),
            ("/", "websocket, h2c", 501, ""),
        ] {
            let (head, mut socket) = handshake(node, path, protocol, "none").await;
            assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{path} {protocol}: {head}");
            if !body.is_empty() {
                expect_bytes(&mut socket, body.as_bytes()).await;
                socket.write_all(format!("GET /private HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await.unwrap();
                expect_bytes(&mut socket, b"HTTP/1.1 401").await;
            }
        }
        check_echo(open(node, "/").await).await;
        check_http_2(node).await;
        let mut socket = open(node, "/mute").await;
        assert!(read_rest(&mut socket).await.is_empty());
        socket.write_all(FRAME).await.unwrap();
        drop(socket);
        assert_eq!(timeout(DEADLINE, heard.recv()).await.unwrap().unwrap(), FRAME);
        until_metric(node, "shoal_gateway_tunnels_open 0").await;
    }
    cluster.nodes[0].run(&format!("why ws://{HOST}/")).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tunnel_outlives_instances_and_ends_with_its_key_its_target_or_its_node() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let ((first, _), (second, _)) = (start_target().await, start_target().await);
    let cluster = start_cluster(&first).await;
    let (entry, host) = (&cluster.nodes[0], &cluster.nodes[1]);
    let private = [open(entry, "/private").await, open(host, "/private").await];
    let mut idle = vec![open(host, "/").await];
    for _ in 0..1_000 {
        idle.push(open(entry, "/").await);
    }
    until_metric(entry, "shoal_gateway_tunnels_open 1001").await;
    deploy(entry, &first, 2);
    set_key(entry, &KEY.to_uppercase());
    expect_closed(private, 1008).await;
    expect_open(&mut idle).await;

    deploy(entry, &second, 2);
    expect_closed(idle, 1001).await;
    until_metric(entry, "shoal_gateway_tunnels_closed_total{reason=\"route\"} 1000").await;
    until_metric(host, "shoal_gateway_tunnels_open 0").await;

    let last = [open(entry, "/").await, open(host, "/").await];
    host.terminate();
    expect_closed(last, 1012).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tunnel_ends_when_its_path_gets_a_middleware() {
    let ((target, _), node) = (start_target().await, Node::start().await);
    let old = format!("old: {{upstream: {{targets: ['{target}']}}, routes: [{{host: {HOST}}}]}}");
    deploy_watched(&node, &old);
    let guarded = [open(&node, "/admin/events").await, open(&node, "/ADMIN/events").await, open(&node, "/admin.ws").await];
    let mut public = [open(&node, "/events").await];
    let login = format!("login: {{source: {}, next: old, routes: [{{host: {HOST}, path: /admin}}]}}", guest("parts-forger").display());
    deploy_watched(&node, &format!("{old}, {login}"));
    let [exact, capitals, suffix] = guarded;
    expect_closed([exact], 1001).await;
    expect_closed([capitals, suffix], 1008).await;
    expect_open(&mut public).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tunnel_of_the_standby_ends_with_a_new_auth() {
    let ((first, _), (second, _), node) = (start_target().await, start_target().await, Node::start().await);
    set_key(&node, KEY);
    node.write("other", &KEY.to_uppercase());
    node.run("secret set others --type apiKeys --from-file ada=other").expect(0);
    let old = |target: &str, secret: &str| {
        let private = format!("{{host: {HOST}, path: /private, auth: {{apiKeys: {{secret: {secret}}}}}}}");
        format!("old: {{upstream: {{targets: ['{target}']}}, routes: [{{host: {HOST}}}, {private}]}}")
    };
    deploy_watched(&node, &old(&first, "keys"));
    let private = [open(&node, "/private").await, open(&node, "/PRIVATE/events").await, open(&node, "/private.ws").await];
    let mut public = [open(&node, "/").await];
    deploy_watched(&node, &old(&second, "others"));
    expect_closed(private, 1001).await;
    expect_open(&mut public).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_that_would_refuse_the_sockets_of_an_upstream_is_rolled_back() {
    let ((target, _), node) = (start_target().await, Node::start().await);
    for fields in [format!("upstream: {{targets: ['{target}']}}"), format!("source: {}", guest("hello").display())] {
        let spec = format!(
            "rollout: {{strategy: canary, steps: [{{weight: 50}}]}}, components: {{web: {{{fields}, routes: [{{host: {HOST}}}]}}}}"
        );
        node.apply_with_permissions(&format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec: {{{spec}}}\n"))
            .expect(0);
    }
    // A handshake that the upstream declines says nothing about the guest.
    for _ in 0..20 {
        assert!(handshake(&node, "/denied", "websocket", KEY).await.0.starts_with("HTTP/1.1 403"));
    }
    eventually("the canary", || async { raw::get(&node.http, HOST, "/").await.ok().filter(|answer| answer.body.starts_with("Hello")) })
        .await;
    let mut sockets = vec![open(&node, "/").await];
    node.until_says("rollout history app/shop", "rolled back").await;
    expect_open(&mut sockets).await;
}
