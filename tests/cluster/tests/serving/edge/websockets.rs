//! WebSockets with real nodes: the events and answers of a component, bad clients, the ends of a socket, and a chat on three nodes that outlives
//! its instances.

use std::future::ready;

use bytes::Bytes;
use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually, guest,
    node::Node,
    raw::{self, Answer},
};
use data_encoding::BASE64URL_NOPAD;
use futures_util::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, Request};
use http_body_util::Full;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};
use tokio_websockets::{ClientBuilder, CloseCode, Message, WebSocketStream};

const HOST: &str = "ws.localhost";
const MIB: usize = 1 << 20;
const ROUTE: &str = "{host: ws.localhost, websocket: true}";

type Headers<'a> = &'a [(&'a str, &'a str)];

struct Socket {
    stream: WebSocketStream<TcpStream>,
    /// Of the response to its handshake.
    headers: HeaderMap,
}

impl Socket {
    async fn open(node: &Node, path: &str, headers: Headers<'_>) -> Self {
        let builder = ClientBuilder::from_uri(format!("ws://{HOST}{path}").parse().unwrap());
        let builder =
            headers.iter().fold(builder, |all, (name, value)| all.add_header(name.parse().unwrap(), value.parse().unwrap()).unwrap());
        let connection = TcpStream::connect(&node.http).await.unwrap();
        let (stream, response) = timeout(DEADLINE, builder.connect_on(connection)).await.expect("a response in time").expect("a socket");
        Self { stream, headers: response.headers().clone() }
    }

    /// A socket of `puppet`, and its id.
    async fn with_id(node: &Node) -> (Self, String) {
        let mut socket = Self::open(node, "/", &[("do-show", "x-shoal-connection")]).await;
        let id = socket.text().await;
        (socket, id)
    }

    /// A socket that `puppet` tells of the end of all others.
    async fn watcher(node: &Node) -> Self {
        Self::open(node, "/", &[("do-websocket-subscribe", "closed")]).await
    }

    async fn send(&mut self, text: &str) {
        self.stream.send(Message::text(text.to_owned())).await.expect("an open socket");
    }

    async fn next(&mut self) -> Message {
        loop {
            let message = timeout(DEADLINE, self.stream.next()).await.expect("a message in time").expect("a message").expect("a frame");
            if !message.is_ping() {
                return message;
            }
        }
    }

    async fn text(&mut self) -> String {
        let message = self.next().await;
        message.as_text().unwrap_or_else(|| panic!("no text: {:?}", message.as_close())).to_owned()
    }

    async fn ask(&mut self, text: &str) -> String {
        self.send(text).await;
        self.text().await
    }

    /// The code and the reason of the next message, which must be a close frame.
    async fn end(mut self) -> (u16, String) {
        let message = self.next().await;
        let (code, reason) = message.as_close().unwrap_or_else(|| panic!("no close frame: {:?}", message.as_text()));
        (code.into(), reason.to_owned())
    }
}

/// The app `ws` with one component of the sample `name`.
fn app(name: &str, routes: &str, more: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: ws}}\nspec:\n  components:\n    web: {{source: {}, routes: [{routes}], {more}}}\n",
        guest(name).display()
    )
}

async fn puppet(routes: &str) -> Node {
    let node = Node::start().await;
    node.apply(&app("puppet", routes, "")).expect(0);
    node
}

async fn send(node: &Node, method: &str, path: &str, headers: Headers<'_>, body: &str) -> Answer {
    let mut request = Request::builder().method(method).uri(path).header("host", HOST).body(Full::new(body.to_owned().into())).unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap());
    }
    raw::send(&node.http, request).await.expect("the gateway answers")
}

/// The response to a valid handshake in which `headers` are added or replaced.
async fn handshake(node: &Node, path: &str, headers: Headers<'_>) -> Answer {
    let key = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
    let valid = [("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-version", "13"), key];
    send(node, "GET", path, &[&valid, headers].concat(), "").await
}

/// The sum of the series whose names start with `shoal_gateway_` and `name`.
async fn metric(node: &Node, name: &str) -> u64 {
    let (text, name) = (raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body, format!("shoal_gateway_{name}"));
    text.lines().filter(|line| line.starts_with(&name)).map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// A frame of a client whose first byte is `first`. Its mask is zero.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        length @ ..126 => vec![0x80 | length as u8],
        length @ ..65_536 => [&[0xfe][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[0xff][..], &(length as u64).to_be_bytes()].concat(),
    };
    [&[first][..], &length, &[0; 4], payload].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_component_gets_events_and_answers_with_messages_state_and_channels() {
    let node = puppet(ROUTE).await;
    let mut watcher = Socket::watcher(&node).await;
    let opening =
        [("do-show", "x-shoal-event"), ("do-websocket-state", "one"), ("do-sec-websocket-protocol", "v2"), ("do-set-cookie", "a=b")];
    let forged = [("x-shoal-state", "forged"), ("cookie", "user=ada"), ("sec-websocket-protocol", "v1, v2")];
    let mut ada = Socket::open(&node, "/", &[&opening[..], &forged].concat()).await;
    assert!(ada.headers["sec-websocket-protocol"] == "v2" && ada.headers["set-cookie"] == "a=b", "{:?}", ada.headers);
    assert_eq!(ada.text().await, "open");
    let show = "show: x-shoal-event x-shoal-state cookie x-forwarded-for content-type";
    assert_eq!(ada.ask(&format!("{show}\nwebsocket-state: two")).await, "message one user=ada 127.0.0.1 text/plain; charset=utf-8");
    assert_eq!(ada.ask("show: x-shoal-state\nwebsocket-state: ").await, "two");
    assert_eq!(ada.ask("show: x-shoal-state\nwebsocket-state: three").await, "-");

    let largest: Bytes = (0..MIB).map(|at| at as u8).collect();
    ada.stream.send(Message::binary(largest.clone())).await.unwrap();
    let echoed = ada.next().await;
    assert!(echoed.is_binary() && **echoed.as_payload() == *largest);
    // The read buffer is replaced after a large message, and what follows it at once must not be lost with it.
    let large = [frame(0x82, &[1; 20_000]), frame(0x82, &[2; 70_000]), frame(0x82, &[3; 10])].concat();
    let (first, rest) = large.split_at(20_009);
    for (piece, lengths) in [(first, &[20_000][..]), (rest, &[70_000, 10])] {
        ada.stream.get_mut().write_all(piece).await.unwrap();
        for length in lengths {
            assert_eq!(ada.next().await.as_payload().len(), *length);
        }
    }
    // A ping between the fragments of a message, one of which ends within a character.
    let fragments = [frame(0x01, b"\n\n\xc3"), frame(0x89, b"there?"), frame(0x80, b"\xa4")].concat();
    ada.stream.get_mut().write_all(&fragments).await.unwrap();
    assert!(ada.next().await.is_pong());
    assert_eq!(ada.text().await, "ä");

    let (mut bob, id) = Socket::with_id(&node).await;
    assert_eq!(bob.ask("websocket-subscribe: a, b\n\njoined").await, "joined");
    ada.send("broadcast: a\n\nto a").await;
    assert_eq!(bob.text().await, "to a");
    assert_eq!(bob.ask("websocket-unsubscribe: a\n\nleft").await, "left");
    for channel in ["a", "b", &id] {
        ada.send(&format!("broadcast: {channel}\n\n{channel}")).await;
    }
    assert_eq!([bob.text().await, bob.text().await], ["b", &id]);

    assert_eq!(bob.ask("websocket-close: 4001 good bye\n\nlast").await, "last");
    assert_eq!(bob.end().await, (4001, "good bye".to_owned()));
    assert_eq!(watcher.text().await, format!("{id} 4001 -"));
    ada.stream.send(Message::close(Some(CloseCode::GOING_AWAY), "")).await.unwrap();
    assert_eq!(ada.end().await.0, 1001);
    assert!(watcher.text().await.ends_with(" 1001 three"));
    let (_, id) = Socket::with_id(&node).await;
    assert_eq!(watcher.text().await, format!("{id} 1006 -"));

    assert_eq!(metric(&node, "websockets_open").await, 1);
    assert_eq!(metric(&node, "websockets_closed_total{code=\"3000\"}").await, 1);
    assert_eq!(metric(&node, "websocket_messages_total{direction=\"in\"}").await, 15);
    assert_eq!(metric(&node, "websocket_broadcasts_total").await, 7);
    let why = node.shoal(&["why", &format!("ws://{HOST}/")]).expect(0).out;
    assert!(why.contains("it accepts WebSockets"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_are_refused_and_failures_of_the_component_close_the_socket() {
    let others =
        "{host: ws.localhost, path: /plain}, {host: ws.localhost, path: /cors, websocket: true, cors: {origins: ['https://b.example']}}";
    let limited = "{host: ws.localhost, path: /limited, websocket: true, rateLimit: {requests: 2, every: 1h}}";
    let node = puppet(&format!("{ROUTE}, {others}, {limited}")).await;
    for (path, header, status, text) in [
        ("/", ("origin", "http://ws.localhost:1234"), 101, ""),
        ("/cors", ("origin", "https://b.example"), 101, ""),
        ("/", ("origin", "https://b.example"), 403, "E0520"),
        ("/", ("origin", "null"), 403, "E0520"),
        ("/", ("sec-websocket-version", "8"), 426, "E0520"),
        ("/", ("sec-websocket-key", "short"), 400, "E0520"),
        ("/plain", ("accept", "*/*"), 501, "`websocket: true`"),
    ] {
        let answer = handshake(&node, path, &[header]).await;
        assert!(answer.status == status && answer.body.contains(text), "{path} {header:?}: {answer:?}");
        assert_eq!(answer.header("sec-websocket-accept"), if status == 101 { "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" } else { "" });
        assert_eq!(answer.header("sec-websocket-version"), if status == 426 { "13" } else { "" });
    }
    let refused = handshake(&node, "/", &[("do-status", "402"), ("do-x-price", "5"), ("do-show", "x-shoal-event")]).await;
    assert_eq!((refused.status, refused.header("x-price"), &*refused.body), (402, "5", "open"));
    let why = node.shoal(&["why", &format!("ws://{HOST}/plain")]).expect(1).out;
    assert!(why.contains("it does not accept WebSockets"), "{why}");
    let forged = [("x-shoal-event", "message"), ("x-shoal-connection", "1"), ("x-shoal-state", "admin")];
    let show = [("do-show", "x-shoal-event x-shoal-connection x-shoal-state")];
    assert_eq!(send(&node, "POST", "/", &[&forged[..], &show].concat(), "").await.body, "- - -");

    assert_eq!(Socket::open(&node, "/", &[("do-websocket-close", "4000")]).await.end().await.0, 4000);
    let channels = (0..65).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
    for (script, reason) in [
        ("status: 404", "the component answered 404"),
        ("panic: on purpose", "E03"),
        ("websocket-close: 1005", "websocket-close"),
        ("websocket-subscribe: a b", "a channel name can have"),
        (&format!("websocket-subscribe: {channels}"), "64 channels"),
        (&format!("websocket-state: {}", "x".repeat(4097)), "4 KiB"),
        (&format!("repeat: {}\n\nx", MIB + 1), "1 MiB"),
    ] {
        let mut socket = Socket::open(&node, "/", &[]).await;
        socket.send(script).await;
        let end = socket.end().await;
        assert!(end.0 == 1011 && end.1.contains(reason), "{reason}: {end:?}");
    }
    let mut socket = Socket::open(&node, "/limited", &[]).await;
    assert_eq!(socket.ask("\n\nsecond").await, "second");
    socket.send("\n\nthird").await;
    assert_eq!(socket.end().await.0, 1013);
    eventually("no open socket", || async { (metric(&node, "websockets_open").await == 0).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_frames_and_a_client_that_never_reads_close_that_socket_alone() {
    let node = puppet(&format!("{ROUTE}, {{host: ws.localhost, path: /small, websocket: true, maxBody: 1Ki}}")).await;
    let mut watcher = Socket::watcher(&node).await;
    let half = vec![0; MIB / 2];
    for (what, bytes, code) in [
        ("unmasked", b"\x81\x02hi".to_vec(), 1002),
        ("a reserved bit", frame(0xc1, b"hi"), 1002),
        ("an unknown opcode", frame(0x83, b""), 1002),
        ("a continuation of nothing", frame(0x80, b"hi"), 1002),
        ("a message within a message", [frame(0x01, b"a"), frame(0x81, b"b")].concat(), 1002),
        ("a long ping", frame(0x89, &[0; 126]), 1002),
        ("a reserved close code", frame(0x88, &1005_u16.to_be_bytes()), 1002),
        ("HTTP", b"GET / HTTP/1.1\r\nHost: ws.localhost\r\n\r\n".to_vec(), 1002),
        ("not UTF-8", frame(0x81, b"\xff"), 1007),
        ("half a character", [frame(0x01, b"\xc3"), frame(0x80, b"")].concat(), 1007),
        ("too long", frame(0x82, &vec![0; MIB + 1]), 1009),
        ("endless", [&[0x82, 0xff, 0x7f][..], &[0xff; 11]].concat(), 1009),
        ("too long in fragments", [frame(0x02, &half), frame(0x00, &half), frame(0x00, b"x")].concat(), 1009),
    ] {
        let (mut socket, id) = Socket::with_id(&node).await;
        // The gateway may close before it has read everything.
        let _ = socket.stream.get_mut().write_all(&bytes).await;
        assert_eq!(socket.end().await.0, code, "{what}");
        assert_eq!(watcher.text().await, format!("{id} {code} -"), "{what}");
    }
    let mut small = Socket::open(&node, "/small", &[]).await;
    small.send(&"x".repeat(1025)).await;
    assert_eq!(small.end().await.0, 1009);
    watcher.text().await;

    let (mut deaf, id) = Socket::with_id(&node).await;
    let mut reader = Socket::open(&node, "/", &[("do-websocket-subscribe", "flood")]).await;
    assert_eq!(deaf.ask("websocket-subscribe: flood\n\njoined").await, "joined");
    let flood = format!("repeat: {}\nbroadcast: flood\n\nx", MIB / 2);
    // The buffers of the kernel take some MiB first.
    for sent in 0.. {
        assert_eq!(reader.ask(&flood).await.len(), MIB / 2);
        if metric(&node, "websockets_open").await == 2 {
            break;
        }
        assert!(sent < 10_000, "the socket stays open");
    }
    assert!(watcher.text().await.starts_with(&id));
    assert_eq!(reader.ask("\n\nstill here").await, "still here");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sockets_end_with_their_key_their_route_and_their_node() {
    let keys = |data: &str| {
        format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: keys}}\nspec: {{type: apiKeys, data: {{{data}}}}}\n")
    };
    let routes = "{host: ws.localhost, path: /keys, websocket: true, auth: {apiKeys: {secret: keys}}}";
    let (ada_key, bob_key) = ("ada-0123456789abcdef0123456789", "bob-0123456789abcdef0123456789");
    let mut node = Node::start().await;
    let first = app("puppet", &format!("{routes}, {{host: ws.localhost, path: /old, websocket: true}}"), "");
    node.apply(&format!("{first}---\n{}", keys(&format!("ada: {ada_key}, bob: {bob_key}")))).expect(0);
    assert_eq!(handshake(&node, "/keys", &[]).await.status, 401);
    let protocol = format!("bearer.{}", BASE64URL_NOPAD.encode(ada_key.as_bytes()));
    let mut ada = Socket::open(&node, "/keys", &[("sec-websocket-protocol", &protocol)]).await;
    assert_eq!(ada.headers["sec-websocket-protocol"], protocol);
    let mut bob = Socket::open(&node, "/keys", &[("x-api-key", bob_key)]).await;
    assert_eq!([ada.ask("show: x-shoal-caller").await, bob.ask("show: x-shoal-caller").await], ["ada", "bob"]);
    let old = Socket::open(&node, "/old", &[]).await;

    node.shoal(&["secret", "unset", "keys", "ada"]).expect(0);
    assert_eq!(ada.end().await.0, 1008);
    let second = node.write("second.yaml", &app("puppet", routes, ""));
    node.shoal(&["apply", "--no-gate", "-f", second.to_str().unwrap()]).expect(0);
    assert_eq!(old.end().await.0, 1001);
    assert_eq!(bob.ask("show: x-shoal-caller").await, "bob");
    node.terminate();
    assert_eq!(bob.end().await.0, 1012);
    assert_eq!(node.wait_for_exit().await, 0);
}

/// Each of `sockets` says `text`, and all hear it.
async fn talk(sockets: &mut [Socket], text: &str) {
    for speaker in 0..sockets.len() {
        sockets[speaker].send(text).await;
        for socket in &mut *sockets {
            assert_eq!(socket.text().await, format!("{speaker}: {text}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chat_on_three_nodes_keeps_its_order_and_outlives_rollouts_and_scale_to_zero() {
    let cluster = Cluster::start(1, 2).await;
    let server = &cluster.nodes[0];
    let chat = |version: u32, scale: &str| app("chat", ROUTE, &format!("env: {{VERSION: '{version}'}}, scale: {scale}"));
    server.apply(&chat(0, "{replicas: 1}")).expect(0);
    let mut sockets = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        eventually("the route", || async { (send(node, "GET", "/", &[], "").await.status == 200).then_some(()) }).await;
        sockets.push(Socket::open(node, &format!("/ws?room=r&name={number}"), &[]).await);
    }
    let mut elsewhere = Socket::open(server, "/ws?room=other&echo=1", &[]).await;

    // All at once, through one instance: everyone hears the same order, in which each speaker keeps theirs.
    for count in 0..30 {
        for socket in &mut sockets {
            socket.send(&count.to_string()).await;
        }
    }
    let mut heard = vec![Vec::new(); 3];
    for (socket, heard) in sockets.iter_mut().zip(&mut heard) {
        for _ in 0..90 {
            heard.push(socket.text().await);
        }
    }
    assert!(heard[0] == heard[1] && heard[1] == heard[2], "{heard:?}");
    let mut hops = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let counts = heard[0].iter().filter_map(|text| text.strip_prefix(&format!("{number}: "))?.parse::<u32>().ok());
        assert!(counts.eq(0..30), "{heard:?}");
        hops.push(metric(node, "requests_forwarded").await);
    }
    assert_eq!(hops.iter().filter(|hops| **hops >= 30).count(), 2, "{hops:?}");

    for version in 1..=3 {
        let path = server.write("next.yaml", &chat(version, "{replicas: 1}"));
        let mut apply = server.command(&["apply", "-f", path.to_str().unwrap()]);
        let applied = tokio::task::spawn_blocking(move || apply.output().unwrap());
        for round in (0..).take_while(|_| !applied.is_finished()) {
            talk(&mut sockets, &format!("{version}.{round}")).await;
        }
        let applied = applied.await.unwrap();
        assert!(applied.status.success(), "{applied:?}");
    }
    server.apply(&chat(3, "{min: 0, max: 1, stabilize: {down: 1s}}")).expect(0);
    eventually("an idle app", || ready(server.shoal(&["get", "apps"]).out.contains("idle").then_some(()))).await;
    talk(&mut sockets, "awake").await;
    assert_eq!(send(server, "POST", "/rooms/r", &[], "news").await.status, 202);
    for socket in &mut sockets {
        assert_eq!(socket.text().await, "news");
    }
    assert_eq!(elsewhere.ask("alone").await, "alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_star_in_cors_gives_a_foreign_page_no_cookie() {
    let node = puppet("{host: ws.localhost, websocket: true, cors: {origins: ['*', 'https://app.example']}}").await;
    for (origin, shown) in
        [("https://other.example", "- -"), ("https://app.example", "a=b Basic YTpi"), ("http://ws.localhost", "a=b Basic YTpi")]
    {
        let headers = [("origin", origin), ("cookie", "a=b"), ("authorization", "Basic YTpi"), ("do-show", "cookie authorization")];
        let mut socket = Socket::open(&node, "/", &headers).await;
        assert_eq!([socket.text().await, socket.ask("show: cookie authorization").await], [shown; 2], "{origin}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listening_socket_ends_with_its_signing_key() {
    let issuer = crate::edge::policies::Issuer::start().await;
    issuer.publish(Some(1));
    let node =
        puppet(&format!("{{host: {HOST}, websocket: true, auth: {{jwt: {{issuer: '{}', audience: a, cookie: id}}}}}}", issuer.url)).await;
    let cookie = |key| issuer.bearer(key, "a").replace("Bearer ", "id=");
    let old = Socket::open(&node, "/", &[("cookie", &cookie(1))]).await;
    issuer.publish(Some(2));
    let mut new = Socket::open(&node, "/", &[("cookie", &cookie(2)), ("origin", "http://ws.localhost")]).await;
    assert_eq!((old.end().await.0, &*new.ask("show: x-shoal-caller").await), (1008, "ada"));
}
