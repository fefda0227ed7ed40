//! A started request that may change data finishes when its client leaves.

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{Duration, timeout},
};

/// A debug build may start an interpreter first.
const DEADLINE: Duration = Duration::from_secs(120);

/// The server that a guest calls for each of its steps.
pub struct Peer {
    listener: TcpListener,
    pub url: String,
}

impl Peer {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self { url: format!("http://{}", listener.local_addr().unwrap()), listener }
    }

    /// The fields of a component that may call it.
    pub fn settings(&self) -> String {
        format!("env: {{PEER: '{0}'}}, egress: {{allow: ['{0}']}}", self.url)
    }

    /// `/transfer` of the app `app` calls `/debit`, and then `/credit`. Its client leaves in between.
    pub async fn check_transfer(&self, node: &Node, app: &str, method: &str) {
        let mut debit = self.leave_during(node, app, &format!("{method} /transfer"), "/debit").await;
        debit.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        self.next_call("/credit").await.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
    }

    /// Returns the call of `path`, once the gateway has seen the client of `request` leave.
    pub async fn leave_during(&self, node: &Node, app: &str, request: &str, path: &str) -> TcpStream {
        let mut client = TcpStream::connect(&node.http).await.unwrap();
        client.write_all(format!("{request} HTTP/1.1\r\nhost: {app}.localhost\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
        let call = self.next_call(path).await;
        drop(client);
        node.until_says(&format!("logs {app} --status 499"), request.split(' ').next().unwrap()).await;
        call
    }

    async fn next_call(&self, path: &str) -> TcpStream {
        let (stream, _) = timeout(DEADLINE, self.listener.accept()).await.unwrap_or_else(|_| panic!("no call of {path}")).unwrap();
        let mut lines = BufReader::new(stream).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), format!("GET {path} HTTP/1.1"));
        while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
        lines.into_inner().into_inner()
    }
}

/// The guest copies the response of the peer, which is larger than all buffers.
#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_sandbox_ends_with_its_client_only_for_a_safe_method() {
    const BYTES: usize = 32 << 20;
    let (node, peer) = (Node::start().await, Peer::start().await);
    let (source, settings) = (guest("caller"), peer.settings());
    let web = format!("{{source: {}, resources: {{timeout: 3m}}, routes: [{{host: copy.localhost}}], {settings}}}", source.display());
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: copy}}, spec: {{components: {{web: {web}}}}}}}");
    node.apply_with_permissions(&app).expect(0);
    for (method, finishes) in [("POST", true), ("GET", false)] {
        let mut call = peer.leave_during(&node, "copy", &format!("{method} /?url={}/large", peer.url), "/large").await;
        let response = [format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {BYTES}\r\n\r\n").into_bytes(), vec![0; BYTES]];
        let written = timeout(DEADLINE, call.write_all(&response.concat())).await.expect("the guest reads or ends");
        assert_eq!(written.is_ok(), finishes, "{method}");
    }
}

/// The node of the instance counts a request as abandoned only if it has learned of the disconnect.
#[tokio::test(flavor = "multi_thread")]
async fn the_node_of_the_instance_takes_over_a_forwarded_write() {
    let (mut cluster, peer) = (Cluster::start(1, 0).await, Peer::start().await);
    cluster.join_worker("home").await;
    let [edge, home] = &cluster.nodes[..] else { panic!("two nodes") };
    let (source, settings) = (guest("caller"), peer.settings());
    let placed = "scale: {replicas: 1}, placement: {nodeSelector: {node: home}}";
    let web = format!("{{source: {}, {placed}, routes: [{{host: copy.localhost}}], {settings}}}", source.display());
    let app = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: copy}}, spec: {{components: {{web: {web}}}}}}}");
    edge.apply_with_permissions(&app).expect(0);
    eventually("an abandoned request", || async {
        let mut call = peer.leave_during(edge, "copy", &format!("POST /?url={}/step", peer.url), "/step").await;
        call.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        let metrics = raw::get(&home.metrics, "localhost", "/metrics").await.ok()?.body;
        let counts = |line: &str| line.starts_with("shoal_component_abandoned_total{") && !line.ends_with(" 0");
        metrics.lines().any(counts).then_some(())
    })
    .await;
}
