//! Access to the listeners: the peer port checks the role before it reads a body, limits anonymous callers, and restricts workers to their
//! own data.

use std::{
    net::{SocketAddr, TcpListener},
    os::unix::net::UnixListener,
    path::Path,
    sync::Arc,
    time::Duration,
};

use api::{
    client::{Client, Server, Token},
    node::{self, Report},
    peer::{
        ARTIFACTS_PATH, ATTEST_PATH, CLUSTER_KEY_PATH, CONSENSUS_PATH, CertificateRequest, FORWARD_PATH, JOIN_PATH, MEMBER_PATH, NodeRole,
        RENEW_PATH, REPORT_PATH, RenewRequest, STANDING_PATH, StandingAnswer, StandingRequest,
    },
    v1::ErrorBody,
};
use axum::http::{Method, Request};
use bootstrap::founding::membership_check::{self, Requester};
use http_body_util::BodyExt;
use model::id::{Digest, Generation, NodeId};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;
use transport::{
    AuthorityPin, Channel, ChannelConfig, Credentials, Dialer, ExpectedPeer, LiveCredentials, MemberList, Protocol, Role, SharedMemberList,
    SystemClock, dial_pinned,
};

use super::fixture::{self, ControlPlane, within};
use crate::{
    FOUNDER, ServerCredentials,
    listener::allowed_hosts::AllowedHosts,
    sockets::{ListenerRoutes, Sockets},
};

pub(super) const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Sends `request` without a certificate and reads until the connection ends.
async fn send_anonymously(plane: &ControlPlane, data: &Path, request: &[u8]) -> String {
    let credentials = Credentials::read(&bootstrap::founding::cluster::identity_dir(data, Role::Server)).expect("it was founded");
    let authority = credentials.authority().digest();
    let pin =
        AuthorityPin { authority, clock: Arc::new(SystemClock), protocol: Protocol::Http1, connect_max: transport::HANDSHAKE_TIMEOUT };
    let mut stream = dial_pinned(&plane.peer.to_string(), &pin).await.expect("a handshake").stream;
    // The server may reject the request before all of it is sent.
    let _ = stream.write_all(request).await;
    let mut answer = Vec::new();
    let _ = within(stream.read_to_end(&mut answer)).await;
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn role_is_checked_before_body_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let forwarded = format!("{FORWARD_PATH}/v1/apply");
    let closed = [CONSENSUS_PATH, REPORT_PATH, MEMBER_PATH, ATTEST_PATH, RENEW_PATH, CLUSTER_KEY_PATH, &forwarded, "/node/v1/report"];
    for path in closed {
        // The body is announced and never sent: a handler that reads it fails with E0408.
        let head = "host: a\r\ncontent-type: application/json\r\ncontent-length: 4000000\r\nconnection: close\r\n\r\n";
        let answer = send_anonymously(&plane, directory.path(), format!("POST {path} HTTP/1.1\r\n{head}").as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 403") && answer.contains("E0421"), "{path}: {answer}");
    }
    let body = format!("{{\"token\": \"{}\"}}", "x".repeat(100_000));
    let head = format!("host: a\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
    let answer = send_anonymously(&plane, directory.path(), format!("POST {JOIN_PATH} HTTP/1.1\r\n{head}{body}").as_bytes()).await;
    assert!(answer.contains("E0408") && answer.contains("length limit"), "{answer}");
    plane.stop().await;
}

/// A connection with the certificate of `role` in `data`.
pub(super) fn dial(address: SocketAddr, data: &Path, role: Role) -> Channel {
    let credentials = Credentials::read(&bootstrap::founding::cluster::identity_dir(data, role)).expect("it was founded");
    let identity = LiveCredentials::new(credentials);
    let known = SharedMemberList::new(MemberList::default());
    let dialer = Dialer { credentials: identity, members: known, clock: Arc::new(SystemClock), connect_max: ANSWER_MAX };
    Channel::new(ChannelConfig::new(dialer, address.to_string(), ExpectedPeer::AnyServer))
}

/// The error code is empty for other responses.
pub(super) async fn status_and_code(channel: &Channel, method: Method, path: &str, body: Vec<u8>) -> (u16, String) {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let answer = channel.request(request.body(transport::body(body)).expect("a request"), ANSWER_MAX).await.expect("an answer");
    let status = answer.status().as_u16();
    let body = within(answer.into_body().collect()).await.expect("a whole answer").to_bytes();
    (status, serde_json::from_slice::<ErrorBody>(&body).map(|body| body.error.code).unwrap_or_default())
}

fn report_of(node: NodeId) -> Vec<u8> {
    let report = Report {
        node,
        generation: Generation(0),
        pid: 1,
        sequence: 0,
        placements: Vec::new(),
        events: Vec::new(),
        authorities: None,
        introduction: None,
        pace: Default::default(),
        leaving: false,
        precompiling: false,
        failing: Default::default(),
        requests: Default::default(),
        failed_targets: Vec::new(),
        not_preloaded: Default::default(),
    };
    serde_json::to_vec(&report).expect("wire types have string keys only")
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_certificate_cannot_call_server_endpoints() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let worker = dial(plane.peer, directory.path(), Role::Worker);
    let artifact = format!("{ARTIFACTS_PATH}/{}", Digest([1; 32]));
    let read = format!("{FORWARD_PATH}/v1/apps");
    let written = format!("{FORWARD_PATH}/v1/tokens");
    for (method, path) in [
        (Method::POST, CONSENSUS_PATH),
        (Method::GET, CLUSTER_KEY_PATH),
        (Method::POST, ATTEST_PATH),
        (Method::POST, MEMBER_PATH),
        (Method::POST, REPORT_PATH),
        (Method::GET, artifact.as_str()),
        (Method::POST, artifact.as_str()),
        (Method::GET, read.as_str()),
        (Method::POST, written.as_str()),
        (Method::GET, "/v1/apps"),
    ] {
        assert_eq!(status_and_code(&worker, method.clone(), path, b"{}".to_vec()).await, (403, "E0421".to_owned()), "{method} {path}");
    }
    // A worker may report for its own node only.
    assert_eq!(status_and_code(&worker, Method::POST, node::REPORT_PATH, report_of(FOUNDER)).await.0, 200);
    assert_eq!(status_and_code(&worker, Method::POST, node::REPORT_PATH, report_of(NodeId(7))).await, (409, "E0403".to_owned()));
    let renew = |node, role| {
        let request = CertificateRequest { role, request: Vec::new() };
        serde_json::to_vec(&RenewRequest { node, request }).expect("wire types have string keys only")
    };
    for (node, role) in [(Some(NodeId(7)), NodeRole::Worker), (None, NodeRole::Server), (Some(FOUNDER), NodeRole::Server)] {
        let refused = status_and_code(&worker, Method::POST, RENEW_PATH, renew(node, role)).await;
        assert_eq!(refused, (403, "E0421".to_owned()), "{node:?} {role:?}");
    }
    // A server certificate passes, which proves that the role caused the refusals.
    let server = dial(plane.peer, directory.path(), Role::Server);
    assert_eq!(status_and_code(&server, Method::GET, CLUSTER_KEY_PATH, Vec::new()).await.0, 200);
    assert_eq!(status_and_code(&server, Method::POST, node::REPORT_PATH, report_of(FOUNDER)).await, (403, "E0421".to_owned()));
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consensus_messages_of_a_second_process_of_a_server_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let server = dial(plane.peer, directory.path(), Role::Server);
    let introduce = async |peer: String| {
        let introduction = api::peer::Introduction { peer: Some(peer), ..fixture::settings(directory.path()).introduction };
        let body = serde_json::to_vec(&api::peer::MemberRequest::Introduce { node: FOUNDER, introduction }).expect("JSON");
        status_and_code(&server, Method::POST, MEMBER_PATH, body).await
    };
    assert_eq!(introduce(plane.peer.to_string()).await.0, 200);
    let process = std::sync::atomic::AtomicU64::new(0);
    let is_refused = async |_: &ControlPlane| {
        // A new process from time to time, because the first check may precede the new address.
        let process = process.fetch_add(1, std::sync::atomic::Ordering::Relaxed) / 50;
        let request = Request::post(CONSENSUS_PATH).header("x-shoal-process", process).body(transport::body(Vec::new()));
        server.request(request.expect("a request"), ANSWER_MAX).await.expect("an answer").status() == 409
    };
    plane.until("the refusal of a clone", is_refused).await;
    // Something else listens at the first address, and the same process at the second.
    assert_eq!(introduce(plane.metrics.to_string()).await.1, "E0609");
    assert_eq!(introduce(format!("localhost:{}", plane.peer.port())).await.0, 200);
    plane.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_index_is_hidden_from_anonymous_callers() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let credentials =
        Credentials::read(&bootstrap::founding::cluster::identity_dir(directory.path(), Role::Server)).expect("it was founded");
    let request = StandingRequest { node: FOUNDER, key: Digest(credentials.key_digest().to_bytes()) };
    let body = serde_json::to_string(&request).expect("wire types have string keys only");
    let head = format!("host: a\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
    let answer =
        send_anonymously(&plane, directory.path(), format!("POST {STANDING_PATH} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).await;
    let anonymous: StandingAnswer = serde_json::from_str(answer.split_once("\r\n\r\n").expect("a head").1).expect("an answer");
    assert_eq!((anonymous.listed, anonymous.index, anonymous.acknowledged), (true, FOUNDER.0, None));
    let asking = Requester { node: FOUNDER, credentials: &credentials, known: MemberList::default() };
    let known = membership_check::query_server(&plane.peer.to_string(), &asking).await.expect("an answer");
    assert!(known.listed && known.index > FOUNDER.0 && known.group == anonymous.group, "{known:?}");
    plane.stop().await;
}

/// Tools and browsers may have certificates of other clusters or of removed nodes.
#[tokio::test(flavor = "multi_thread")]
async fn api_port_ignores_client_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let credentials = ServerCredentials::read(&fixture::settings(directory.path())).expect("it was begun");
    credentials.known.publish(MemberList { complete_to: NodeId(9), ..MemberList::default() });
    let anywhere = || TcpListener::bind("0.0.0.0:0").expect("a free port");
    let socket = |name| UnixListener::bind(directory.path().join(name)).expect("a socket of ours");
    let api = anywhere();
    let peer = anywhere();
    let to = |listener: &TcpListener| SocketAddr::from(([127, 0, 0, 1], listener.local_addr().expect("bound").port()));
    let to_api = to(&api);
    let to_peer = to(&peer);
    let hosts = AllowedHosts::for_listener(&api, &[]).expect("an address");
    let sockets = Sockets { api, api_socket: socket("api.sock"), control: socket("control.sock"), peer: Some(peer), metrics: None };
    let stop = CancellationToken::new();
    let mut servers = JoinSet::new();
    ListenerRoutes::default().serve(&mut servers, sockets, (&hosts, &credentials), (&stop, &stop)).expect("they listen");
    let removed = |address| dial(address, directory.path(), Role::Worker);
    assert_eq!(status_and_code(&removed(to_api), Method::GET, "/healthz", Vec::new()).await.0, 200);
    let request = Request::get("/healthz").body(transport::body(Vec::new())).expect("a request");
    removed(to_peer).request(request, ANSWER_MAX).await.expect_err("the peer port checks certificates");
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_uploads_of_one_token_leave_slots_for_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let plane = ControlPlane::start(directory.path()).await;
    let token = async |name: &str| {
        let request = serde_json::json!({"name": name, "role": "deployer", "namespace": name, "ttl": 3_600_000});
        plane.client.create_token(&serde_json::from_value(request).expect("a request")).await.expect("a token").token
    };
    let slow = token("slow").await;
    let other = token("other").await;
    let mut uploads = Vec::new();
    for _ in 0..crate::artifacts::limits::UPLOADS_MAX {
        let mut stream = TcpStream::connect(plane.api).await.expect("it listens");
        let path = format!("/v1/artifacts/{}", Digest([1; 32]));
        let head = format!("host: localhost\r\nauthorization: Bearer {slow}\r\ncontent-length: 9\r\nexpect: 100-continue\r\n\r\n");
        stream.write_all(format!("PUT {path} HTTP/1.1\r\n{head}").as_bytes()).await.expect("it reads");
        // The server sends 100 when the handler reads the body.
        let mut answer = [0; 12];
        within(stream.read_exact(&mut answer)).await.expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 100");
        uploads.push(stream);
    }
    let path = directory.path().join("other.wasm");
    let digest = Digest::of(b"other");
    std::fs::write(&path, "other").expect("a file of ours");
    let other: Token = other.parse().expect("a token");
    let client = Client::new(Server::Http(plane.api.to_string())).with_token(other);
    client.put_artifact(&digest, &path, |_, _| {}).await.expect("the store has space");
    drop(uploads);
    plane.stop().await;
}
