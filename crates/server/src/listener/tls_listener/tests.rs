//! Eviction of connections, on real sockets.

use std::sync::Arc;

use axum::{Extension, extract::Path, routing::get};
use hyper::StatusCode;
use model::id::NodeId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use transport::{
    AcceptorConfig, Authority, AuthorityDigest, AuthorityPin, Channel, ChannelConfig, ClientAuth, Clock, ClusterId, Credentials, Dialer,
    ExpectedPeer, IssueParams, KeyPair, LiveCredentials, MemberList, NODE_LIFETIME, NodeIdentity, Role, SharedMemberList, SystemClock,
    dial_pinned,
};

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);
const FOREVER: Duration = Duration::from_secs(24 * 3600);

/// Requests to `/meet`, which are answered when all have arrived.
const WAITING: usize = 1_000;

/// A listener that answers every request with 200.
struct TestListener {
    address: SocketAddr,
    authority: AuthorityDigest,
    node: LiveCredentials,
    _task: AbortOnDropHandle<()>,
}

impl TestListener {
    async fn new(kind: ListenerKind, patience: Duration) -> Self {
        let cluster = ClusterId::random();
        let now = SystemClock.now();
        let authority = Authority::create(cluster, now).expect("an authority");
        let of = |node, role| {
            let key = KeyPair::generate();
            let issue = IssueParams {
                identity: NodeIdentity { cluster, node: NodeId(node), role },
                key: &key.public(),
                names: &[],
                now,
                lifetime: NODE_LIFETIME,
            };
            let certificate = authority.issue(&issue).expect("a certificate");
            LiveCredentials::new(Credentials::new(key, &certificate, authority.certificate().clone()).expect("a pair"))
        };
        let acceptor = Acceptor::new(AcceptorConfig {
            credentials: of(1, Role::Server),
            members: SharedMemberList::new(MemberList::default()),
            clock: Arc::new(SystemClock),
            client_auth: ClientAuth::Optional,
            handshake_max: FOREVER,
        });
        let bounds = ConnectionLimits { connections: 16, anonymous: 2, handshakes: 2, anonymous_time: patience };
        let let_in = |Path(who): Path<String>, Extension(owner): Extension<ConnectionOwner>| async move {
            owner.set(&who);
            "in"
        };
        let all = Arc::new(tokio::sync::Barrier::new(WAITING));
        let meet = async move || all.wait().await.is_leader().to_string();
        let router = Router::new().route("/", get(|| async { "in" })).route("/as/{who}", get(let_in)).route("/meet", get(meet));
        let door = TlsListener { acceptor, router, kind, limits: bounds };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let task = AbortOnDropHandle::new(tokio::spawn(door.serve(listener, CancellationToken::new())));
        Self { address, authority: authority.certificate().digest(), node: of(2, Role::Worker), _task: task }
    }

    /// A connection without a certificate.
    async fn connect_anonymous(&self) -> transport::Stream {
        let pin =
            AuthorityPin { authority: self.authority, clock: Arc::new(SystemClock), protocol: Protocol::Http1, connect_max: DEADLINE };
        dial_pinned(&self.address.to_string(), &pin).await.expect("a handshake").stream
    }

    /// A connection with a node certificate.
    fn node_channel(&self) -> Channel {
        let known = SharedMemberList::new(MemberList::default());
        let dialer = Dialer { credentials: self.node.clone(), members: known, clock: Arc::new(SystemClock), connect_max: DEADLINE };
        Channel::new(ChannelConfig::new(dialer, self.address.to_string(), ExpectedPeer::AnyServer))
    }
}

async fn wait_for_close(stream: &mut (impl tokio::io::AsyncRead + Unpin), what: &str) {
    // The connection may be closed or reset.
    let _ = timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await.unwrap_or_else(|_| panic!("{what} is never closed"));
}

/// Returns the status line. Reads the whole response, so that the connection can be reused.
async fn status_line(stream: &mut transport::Stream) -> String {
    status_line_of("/", stream).await
}

async fn status_line_of(path: &str, stream: &mut transport::Stream) -> String {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await.expect("it reads");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\nin") {
        let byte = timeout(DEADLINE, stream.read_u8()).await.expect("in time").expect("an answer");
        answer.push(byte);
    }
    String::from_utf8_lossy(&answer).lines().next().unwrap_or_default().to_owned()
}

async fn request_status(channel: &Channel) -> StatusCode {
    let request = hyper::Request::get("/").body(transport::empty_body()).expect("a request");
    channel.request(request, DEADLINE).await.expect("an answer").status()
}

#[tokio::test]
async fn evicts_oldest_handshake() {
    let open = TestListener::new(ListenerKind::Peer, FOREVER).await;
    let silent = async || TcpStream::connect(open.address).await.expect("it listens");
    let mut first = silent().await;
    let _second = silent().await;
    let _third = silent().await;
    wait_for_close(&mut first, "the oldest handshake").await;
    assert_eq!(status_line(&mut open.connect_anonymous().await).await, "HTTP/1.1 200 OK");
    assert_eq!(request_status(&open.node_channel()).await, StatusCode::OK, "nodes can connect as well");
}

#[tokio::test]
async fn evicts_oldest_anonymous_connection_and_keeps_nodes() {
    let open = TestListener::new(ListenerKind::Peer, FOREVER).await;
    let node = open.node_channel();
    assert_eq!(request_status(&node).await, StatusCode::OK);
    let mut first = open.connect_anonymous().await;
    assert_eq!(status_line(&mut first).await, "HTTP/1.1 200 OK", "an answer does not authenticate the connection");
    let mut second = open.connect_anonymous().await;
    let mut third = open.connect_anonymous().await;
    assert_eq!(status_line(&mut second).await, "HTTP/1.1 200 OK");
    assert_eq!(status_line(&mut third).await, "HTTP/1.1 200 OK");
    wait_for_close(&mut first, "the oldest unauthenticated connection").await;
    assert_eq!(request_status(&node).await, StatusCode::OK);
    assert_eq!(status_line(&mut third).await, "HTTP/1.1 200 OK", "the newest connections stay");
}

#[tokio::test]
async fn closes_anonymous_connection_after_timeout() {
    for kind in [ListenerKind::Api, ListenerKind::Peer] {
        let open = TestListener::new(kind, Duration::ZERO).await;
        wait_for_close(&mut open.connect_anonymous().await, "a stranger").await;
        if kind == ListenerKind::Peer {
            assert_eq!(request_status(&open.node_channel()).await, StatusCode::OK);
        }
    }
}

#[tokio::test]
async fn evicts_connection_of_client_with_most_connections() {
    let open = TestListener::new(ListenerKind::Api, FOREVER).await;
    let connect = async |path| {
        let mut stream = open.connect_anonymous().await;
        assert_eq!(status_line_of(path, &mut stream).await, "HTTP/1.1 200 OK", "{path}");
        stream
    };
    let mut greedy = Vec::new();
    for _ in 0..16 {
        greedy.push(connect("/as/greedy").await);
    }
    let mut other = connect("/as/other").await;
    wait_for_close(&mut greedy[0], "the oldest connection of the client with the most").await;
    let _more = connect("/as/greedy").await;
    wait_for_close(&mut greedy[1], "its next connection, evicted by its own").await;
    assert_eq!(status_line(&mut other).await, "HTTP/1.1 200 OK", "a client with one connection keeps it");
}

#[tokio::test]
async fn a_node_has_a_thousand_requests_open_on_one_connection() {
    let open = TestListener::new(ListenerKind::Peer, FOREVER).await;
    let node = open.node_channel();
    let meet = |_| node.request(hyper::Request::get("/meet").body(transport::empty_body()).expect("a request"), DEADLINE);
    assert!(futures_util::future::join_all((0..WAITING).map(meet)).await.iter().all(Result::is_ok));
}
