//! Handshakes over loopback: accepted and rejected peers, and the errors on both sides.

use std::{error::Error, sync::Arc, time::Duration};

use model::id::Timestamp;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::{
    accept::{AcceptError, Accepted, Acceptor, AcceptorConfig, ClientAuth},
    credentials::Credentials,
    dial::{DialError, ExpectedPeer},
    fixture::{HOUR, ManualClock, NOW, TestCluster, TestNode, after, before, member_list},
    identity::Role,
    limits::HANDSHAKE_TIMEOUT,
    members::MemberList,
    pinned::{AuthorityPin, dial_pinned},
    refusal::CertificateRefusal,
    tls::{Caller, Protocol, Stream, VerifiedPeer},
};

const DAYS: Duration = Duration::from_secs(48 * 3600);

type Outcome = (Result<Caller, AcceptError>, Result<(Stream, VerifiedPeer), DialError>);

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

async fn accept(listener: &TcpListener, acceptor: &Acceptor) -> Result<Accepted<tokio::net::TcpStream>, AcceptError> {
    let (stream, from) = listener.accept().await.expect("a connection");
    acceptor.accept(stream, from).await
}

/// `client` connects to `server`, expecting `expected`.
async fn connect(server: &TestNode, client: &TestNode, expected: ExpectedPeer) -> Outcome {
    let (listener, address) = listen().await;
    let acceptor = server.acceptor(ClientAuth::Required);
    // Accepted connections are closed at once, which ends the client's read.
    let accepted = async { accept(&listener, &acceptor).await.map(|accepted| accepted.caller) };
    tokio::join!(accepted, async {
        let dialed = client.dialer().dial(&address, expected, Protocol::Http2).await;
        match dialed {
            // A rejection shows at the first read.
            Ok((mut stream, peer)) => match stream.read(&mut [0; 1]).await {
                Ok(_) => Ok((stream, peer)),
                Err(source) => Err(match crate::tls::alert_in(&source) {
                    Some(alert) => DialError::RejectedByPeer { to: address.clone(), alert },
                    None => DialError::Disconnected { to: address.clone(), source },
                }),
            },
            Err(error) => Err(error),
        }
    })
}

/// Both sides accept each other and exchange bytes.
async fn check_connection(server: &TestNode, client: &TestNode) {
    let (listener, address) = listen().await;
    let acceptor = server.acceptor(ClientAuth::Optional);
    let dialer = client.dialer();
    let expected = ExpectedPeer::Node(server.credentials.current().identity());
    let (accepted, dialed) = tokio::join!(accept(&listener, &acceptor), dialer.dial(&address, expected, Protocol::Http2));
    let mut accepted = accepted.expect("accepted");
    let (mut stream, peer) = dialed.expect("dialed");
    let shown = |machine: &TestNode| {
        let credentials = machine.credentials.current();
        VerifiedPeer { identity: credentials.identity(), key: credentials.key_digest() }
    };
    assert_eq!((accepted.caller, accepted.protocol), (Caller::Node(shown(client)), Protocol::Http2));
    assert_eq!(peer, shown(server));
    stream.write_all(b"ping").await.expect("sent");
    let mut read = [0; 4];
    accepted.stream.read_exact(&mut read).await.expect("received");
    assert_eq!(&read, b"ping");
    accepted.stream.write_all(b"pong").await.expect("sent");
    stream.read_exact(&mut read).await.expect("received");
    assert_eq!(&read, b"pong");
}

fn two(cluster: &TestCluster) -> (Credentials, Credentials) {
    (cluster.node(1, Role::Server), cluster.node(7, Role::Server))
}

#[tokio::test]
async fn members_connect_with_expired_certificates_and_wrong_clocks() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let list = || member_list(20, &[&one, &seven]);
    let server = TestNode::new(&one, list());
    let client = TestNode::new(&seven, list());
    let check = async |at_server: Timestamp, at_client: Timestamp| {
        server.clock.set(at_server);
        client.clock.set(at_client);
        check_connection(&server, &client).await;
    };
    check(NOW, NOW).await;
    check(after(NOW, DAYS), after(NOW, DAYS)).await;
    check(NOW, before(NOW, HOUR)).await;
    check(before(NOW, HOUR), NOW).await;
    check(NOW, after(NOW, HOUR)).await;
    check(after(NOW, DAYS), before(NOW, DAYS)).await;
    check(Timestamp(0), NOW).await;
}

#[tokio::test]
async fn new_node_connects_to_node_with_older_list() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let old = TestNode::new(&one, member_list(5, &[&one]));
    let new = TestNode::new(&seven, member_list(7, &[&one, &seven]));
    check_connection(&old, &new).await;
    check_connection(&new, &old).await;
}

#[tokio::test]
async fn both_sides_get_rejection_reason() {
    let cluster = TestCluster::new();
    let other = TestCluster::new();
    let (one, seven) = two(&cluster);
    let list = || member_list(20, &[&one, &seven]);
    let refused = async |client: &TestNode, client_told: &str, server_told: &str| {
        let server = TestNode::new(&one, list());
        let expected = ExpectedPeer::Node(one.identity());
        let (accepted, dialed) = connect(&server, client, expected).await;
        let chain = |error: &dyn Error| format!("{error}: {}", error.source().map(ToString::to_string).unwrap_or_default());
        let accepted = chain(&accepted.expect_err("refused"));
        let dialed = chain(&dialed.expect_err("refused"));
        assert!(dialed.contains(client_told), "client: {dialed}");
        assert!(accepted.contains(server_told), "server: {accepted}");
    };
    let removed = TestNode::new(&cluster.node(9, Role::Server), list());
    refused(&removed, "this node was removed from the cluster", "server node-9 was removed").await;
    let rekeyed = TestNode::new(&cluster.node(7, Role::Server), list());
    refused(&rekeyed, "has a different key registered for this node", "the key of server node-7 does not match the key registered in")
        .await;
    let late = TestNode::new(&cluster.node(30, Role::Worker), list());
    let late_server_told = "the certificate of worker node-30 expired at";
    let server = TestNode::new(&one, list());
    server.clock.set(after(NOW, DAYS));
    let (accepted, dialed) = connect(&server, &late, ExpectedPeer::AnyServer).await;
    let accepted = accepted.expect_err("refused");
    let dialed = dialed.expect_err("refused");
    assert!(accepted.source().expect("why").to_string().contains(late_server_told), "{accepted}");
    assert!(dialed.to_string().contains("is not valid now"), "{dialed}");
    let stranger = TestNode::new(&other.node(7, Role::Server), MemberList::default());
    refused(&stranger, "its certificate is for cluster", "refused this node's certificate").await;
}

#[tokio::test]
async fn rejects_unexpected_peer() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let worker = cluster.node(1, Role::Worker);
    let list = || member_list(20, &[&one, &seven, &worker]);
    let client = TestNode::new(&seven, list());
    let check = async |server: &Credentials, expected: ExpectedPeer, reason: Option<&str>| {
        let (_, dialed) = connect(&TestNode::new(server, list()), &client, expected).await;
        match (dialed, reason) {
            // Accepted; the read ends because the server closes.
            (Ok(_), None) | (Err(DialError::Disconnected { .. }), None) => {}
            (Err(DialError::Refused { why, .. }), Some(reason)) => assert_eq!(why.to_string(), reason),
            (found, reason) => panic!("{found:?} in place of {reason:?}"),
        }
    };
    check(&one, ExpectedPeer::Node(one.identity()), None).await;
    check(&one, ExpectedPeer::AnyServer, None).await;
    check(&worker, ExpectedPeer::Node(worker.identity()), None).await;
    check(&one, ExpectedPeer::Node(seven.identity()), Some("server node-1 answered instead of server node-7")).await;
    check(&worker, ExpectedPeer::Node(one.identity()), Some("worker node-1 answered instead of server node-1")).await;
    check(&worker, ExpectedPeer::AnyServer, Some("worker node-1 answered instead of a server")).await;
}

fn pin(cluster: &TestCluster, clock: &ManualClock) -> AuthorityPin {
    AuthorityPin {
        authority: cluster.authority.digest(),
        clock: Arc::new(clock.clone()),
        protocol: Protocol::Http1,
        connect_max: HANDSHAKE_TIMEOUT,
    }
}

#[tokio::test]
async fn pin_accepts_only_its_cluster() {
    let cluster = TestCluster::new();
    let other = TestCluster::new();
    let clock = ManualClock::at(NOW);
    let check = async |server: &Credentials, pin: &AuthorityPin| {
        let server = TestNode::new(server, MemberList::default());
        let (listener, address) = listen().await;
        let acceptor = server.acceptor(ClientAuth::Optional);
        tokio::join!(accept(&listener, &acceptor), dial_pinned(&address, pin))
    };
    let one = cluster.node(1, Role::Server);
    let (accepted, pinned) = check(&one, &pin(&cluster, &clock)).await;
    let accepted = accepted.expect("accepted");
    let pinned = pinned.expect("a server of the cluster");
    assert_eq!((accepted.caller, accepted.protocol), (Caller::Anonymous, Protocol::Http1));
    assert_eq!((pinned.authority.digest(), pinned.server.identity), (cluster.authority.digest(), one.identity()));
    let why = |result: Result<crate::pinned::PinnedConnection, DialError>| match result {
        Err(DialError::Refused { why, .. }) => why,
        found => panic!("{found:?}"),
    };
    assert_eq!(why(check(&one, &pin(&other, &clock)).await.1), CertificateRefusal::NotPinned);
    let worker = cluster.node(1, Role::Worker);
    assert!(matches!(why(check(&worker, &pin(&cluster, &clock)).await.1), CertificateRefusal::UnexpectedPeer { .. }));
    clock.set(before(NOW, DAYS));
    let reason = why(check(&one, &pin(&cluster, &clock)).await.1).to_string();
    assert!(reason.contains("this machine's clock shows 2026-11-19"), "{reason}");
    clock.set(after(NOW, DAYS));
    assert!(matches!(why(check(&one, &pin(&cluster, &clock)).await.1), CertificateRefusal::Expired { .. }));
}

#[tokio::test]
async fn connections_survive_renewal() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let server = TestNode::new(&one, MemberList::default());
    let client = TestNode::new(&seven, MemberList::default());
    let (listener, address) = listen().await;
    let acceptor = server.acceptor(ClientAuth::Required);
    let dialer = client.dialer();
    let connect = async || {
        let dialed = dialer.dial(&address, ExpectedPeer::AnyServer, Protocol::Http2);
        let (accepted, dialed) = tokio::join!(accept(&listener, &acceptor), dialed);
        (accepted.map(|accepted| accepted.stream), dialed.map(|(stream, _)| stream))
    };
    let (accepted, dialed) = connect().await;
    let mut accepted = accepted.expect("accepted");
    let mut dialed = dialed.expect("dialed");
    // A day later the old certificates have expired, and neither node lists the other.
    let later = after(NOW, HOUR * 25);
    server.clock.set(later);
    client.clock.set(later);
    assert!(connect().await.1.is_err());
    server.credentials.replace(cluster.renewed(one.identity(), one.key(), later)).expect("the same node");
    client.credentials.replace(cluster.renewed(seven.identity(), seven.key(), later)).expect("the same node");
    let (new_accepted, new_dialed) = connect().await;
    assert!(new_accepted.is_ok() && new_dialed.is_ok());
    dialed.write_all(b"still").await.expect("sent");
    let mut read = [0; 5];
    accepted.read_exact(&mut read).await.expect("received");
    assert_eq!(&read, b"still");
    assert!(server.credentials.replace(seven).is_err());
}

#[tokio::test]
async fn rejects_certificate_without_key() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let list = || member_list(20, &[&one, &seven]);
    let server = TestNode::new(&one, list());
    let client = TestNode::new(&seven, list());
    let expected = ExpectedPeer::Node(one.identity());
    let (accepted, dialed) = connect(&server, &TestNode::new(&seven.without_key(), list()), expected).await;
    assert!(accepted.is_err() && dialed.is_err(), "{accepted:?} {dialed:?}");
    let (accepted, dialed) = connect(&TestNode::new(&one.without_key(), list()), &client, expected).await;
    assert!(accepted.is_err() && dialed.is_err(), "{accepted:?} {dialed:?}");
}

#[tokio::test]
async fn client_auth_modes() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let server = TestNode::new(&one, MemberList::default());
    let client = TestNode::new(&seven, MemberList::default());
    let clock = ManualClock::at(NOW);
    let check = async |client_auth: ClientAuth, with: bool| {
        let (listener, address) = listen().await;
        let acceptor = server.acceptor(client_auth);
        let dialed = async {
            // Open until the server is done.
            if with {
                client.dialer().dial(&address, ExpectedPeer::AnyServer, Protocol::Http1).await.map(|(stream, _)| stream)
            } else {
                dial_pinned(&address, &pin(&cluster, &clock)).await.map(|pinned| pinned.stream)
            }
        };
        let (accepted, _) = tokio::join!(accept(&listener, &acceptor), dialed);
        accepted.map(|accepted| accepted.caller)
    };
    let peer = Caller::Node(VerifiedPeer { identity: seven.identity(), key: seven.key_digest() });
    assert_eq!(check(ClientAuth::Optional, true).await.expect("a member"), peer);
    assert_eq!(check(ClientAuth::Optional, false).await.expect("anyone"), Caller::Anonymous);
    assert_eq!(check(ClientAuth::Required, true).await.expect("a member"), peer);
    assert!(matches!(check(ClientAuth::Required, false).await, Err(AcceptError::Refused { why: CertificateRefusal::NoCertificate, .. })));
    assert_eq!(check(ClientAuth::Disabled, true).await.expect("anyone"), Caller::Anonymous);
    assert_eq!(check(ClientAuth::Disabled, false).await.expect("anyone"), Caller::Anonymous);
}

#[tokio::test]
async fn reports_peers_without_tls() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let server = TestNode::new(&one, MemberList::default());
    let client = TestNode::new(&seven, MemberList::default());
    let (listener, address) = listen().await;
    let acceptor = server.acceptor(ClientAuth::Optional);
    let send = async |bytes: &[u8]| {
        let mut stream = tokio::net::TcpStream::connect(&address).await.expect("connected");
        stream.write_all(bytes).await.expect("sent");
        drop(stream);
    };
    let (accepted, ()) = tokio::join!(accept(&listener, &acceptor), send(b"GET / HTTP/1.1\r\n\r\n"));
    assert!(matches!(accepted, Err(AcceptError::NotTls { .. })), "{accepted:?}");
    let (accepted, ()) = tokio::join!(accept(&listener, &acceptor), send(b""));
    assert!(matches!(accepted, Err(AcceptError::Disconnected { .. })), "{accepted:?}");
    // A server that speaks HTTP, one that disconnects, a closed port, and an unknown name.
    let dialer = client.dialer();
    let answer = async |bytes: &[u8]| {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        // Reads the whole ClientHello, because closing with unread bytes resets the connection.
        assert_ne!(stream.read(&mut [0; 16 << 10]).await.expect("a greeting"), 0);
        stream.write_all(bytes).await.expect("sent");
    };
    let dial = || dialer.dial(&address, ExpectedPeer::AnyServer, Protocol::Http2);
    let ((), dialed) = tokio::join!(answer(b"HTTP/1.1 400 Bad Request\r\n\r\n"), dial());
    assert!(matches!(dialed, Err(DialError::NotTls { .. })), "{dialed:?}");
    let ((), dialed) = tokio::join!(answer(b""), dial());
    assert!(matches!(dialed, Err(DialError::Disconnected { .. })), "{dialed:?}");
    drop(listener);
    let closed = dialer.dial(&address, ExpectedPeer::AnyServer, Protocol::Http2).await;
    assert!(matches!(closed, Err(DialError::Connect { .. })), "{closed:?}");
    let nowhere = dialer.dial("no port", ExpectedPeer::AnyServer, Protocol::Http2).await;
    assert!(matches!(nowhere, Err(DialError::Resolve { .. })), "{nowhere:?}");
}

#[tokio::test]
async fn explains_tls_to_plain_http_client() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let server = TestNode::new(&one, MemberList::default());
    let client = TestNode::new(&seven, MemberList::default());
    let (listener, address) = listen().await;
    let acceptor = server.acceptor(ClientAuth::Disabled);
    let accept = async || {
        let (stream, from) = listener.accept().await.expect("a connection");
        acceptor.accept_tcp(stream, from).await
    };
    let plain = async {
        let mut stream = tokio::net::TcpStream::connect(&address).await.expect("connected");
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        answer
    };
    let (accepted, answer) = tokio::join!(accept(), plain);
    assert!(matches!(accepted, Err(AcceptError::PlainHttp { .. })), "{accepted:?}");
    let (head, text) = answer.split_once("\r\n\r\n").expect("a head and a body");
    assert_eq!(text, "this port speaks TLS: use https:// in place of http://\n");
    assert!(head.starts_with("HTTP/1.1 400 ") && head.contains(&format!("content-length: {}", text.len())), "{head}");
    let dialer = client.dialer();
    let (accepted, dialed) = tokio::join!(accept(), dialer.dial(&address, ExpectedPeer::AnyServer, Protocol::Http1));
    assert!(dialed.is_ok());
    assert_eq!(accepted.expect("anyone").caller, Caller::Anonymous);
}

#[tokio::test]
async fn handshake_times_out() {
    let cluster = TestCluster::new();
    let (one, seven) = two(&cluster);
    let (listener, address) = listen().await;
    let silent = tokio::net::TcpStream::connect(&address).await.expect("connected");
    let (stream, from) = listener.accept().await.expect("a connection");
    let TestNode { credentials, members, clock } = TestNode::new(&one, MemberList::default());
    let handshake_max = Duration::from_millis(20);
    let config = AcceptorConfig { credentials, members, clock: Arc::new(clock), client_auth: ClientAuth::Required, handshake_max };
    assert!(matches!(Acceptor::new(config).accept(stream, from).await, Err(AcceptError::Timeout { .. })));
    drop(silent);
    // The kernel accepts the connection; no process answers it.
    let dialer = crate::dial::Dialer { connect_max: handshake_max, ..TestNode::new(&seven, MemberList::default()).dialer() };
    let late = dialer.dial(&address, ExpectedPeer::AnyServer, Protocol::Http2).await;
    assert!(matches!(late, Err(DialError::Timeout { .. })), "{late:?}");
}
