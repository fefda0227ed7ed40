//! NTLM and Negotiate: a login works for its own client, and no other client inherits it.

use bytes::Bytes;
use cluster_tests::{cluster::Cluster, node::Node, raw};
use http::{HeaderMap, Request, Response, response::Builder};
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpStream;

use super::{
    manifest::{app, on_first_node, upstream},
    metric, relay,
    targets::{Kind, Target},
    until_served,
};

/// The messages of the client, which are followed by the name of the user.
const NEGOTIATE: &str = "NTLM TlRMTVNTUAAB";
const AUTHENTICATE: &str = "NTLM TlRMTVNTUAAD";
const TICKET: &str = "negotiate YII";

/// The state of one connection at the target.
#[derive(Default)]
pub struct Login {
    challenged: Option<String>,
    user: Option<String>,
}

/// One connection to a gateway.
struct Client {
    sender: SendRequest<Full<Bytes>>,
    headers: HeaderMap,
}

impl Login {
    /// Once the connection has a user, it ignores all credentials.
    pub fn respond(&mut self, headers: &HeaderMap) -> (Builder, String) {
        assert!(!headers.contains_key("x-shoal-client-connection"));
        let name_after = |prefix| Some(headers.get("authorization")?.to_str().unwrap().strip_prefix(prefix)?.to_owned());
        let challenged = std::mem::replace(&mut self.challenged, name_after(NEGOTIATE));
        let answered = name_after(AUTHENTICATE).filter(|name| Some(name) == challenged.as_ref());
        self.user = self.user.take().or(answered).or(name_after(TICKET));
        let challenge = if self.challenged.is_some() { "NTLM TlRMTVNTUAAC" } else { "NTLM" };
        match &self.user {
            Some(user) => (Response::builder(), user.clone()),
            None => (Response::builder().status(401).header("www-authenticate", challenge), "nobody".to_owned()),
        }
    }
}

impl Client {
    async fn connect(node: &Node, component: &str) -> Self {
        let (sender, connection) = http1::handshake(TokioIo::new(TcpStream::connect(&node.http).await.unwrap())).await.unwrap();
        tokio::spawn(connection);
        // The gateway must ignore an ID that a client sends.
        Self { sender, headers: HeaderMap::new() }.with("host", &format!("{component}.localhost")).with("x-shoal-client-connection", "1")
    }

    fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.parse().unwrap());
        self
    }

    /// Returns the user that the target sees. `credentials` are a message and a name.
    async fn send(&mut self, method: &str, credentials: &[&str]) -> String {
        let body = Full::from(if method == "POST" { "a=1" } else { "" });
        let mut request = Request::builder().method(method).uri("/whoami").body(body).unwrap();
        request.headers_mut().clone_from(&self.headers);
        if !credentials.is_empty() {
            request.headers_mut().insert("authorization", credentials.concat().parse().unwrap());
        }
        self.sender.ready().await.unwrap();
        raw::read(self.sender.send_request(request).await.unwrap()).await.unwrap().body
    }

    async fn check_anonymous(&mut self) {
        for credentials in [&[][..], &[AUTHENTICATE, "eve"], &[NEGOTIATE, "ivy"]] {
            // Once for each target.
            for _ in 0..2 {
                assert_eq!(self.send("GET", credentials).await, "nobody", "{:?} {credentials:?}", self.headers);
            }
        }
    }
}

/// The handshakes of two users overlap.
async fn check_direct_clients(node: &Node, component: &str, method: &str) {
    let mut clients = [("ana", Client::connect(node, component).await), ("bob", Client::connect(node, component).await)];
    for (name, client) in &mut clients {
        assert_eq!(client.send(method, &[NEGOTIATE, name]).await, "nobody");
    }
    for (name, client) in &mut clients {
        assert_eq!(client.send(method, &[AUTHENTICATE, name]).await, *name, "{component} {method}");
        for method in ["GET", "POST", "GET"] {
            Client::connect(node, component).await.check_anonymous().await;
            // The client may be a proxy that does not identify itself.
            assert_eq!(client.send(method, &[]).await, "nobody", "{component} {method}");
        }
    }
}

/// The next request on the connection of `proxy` may be from another user.
async fn check_shared_connection(mut proxy: Client) {
    for method in ["GET", "POST"] {
        assert_eq!(proxy.send(method, &[NEGOTIATE, "ana"]).await, "nobody");
        assert_eq!(proxy.send(method, &[AUTHENTICATE, "ana"]).await, "ana", "{:?} {method}", proxy.headers);
        assert_eq!(proxy.send(method, &[TICKET, "bob"]).await, "bob");
    }
    proxy.check_anonymous().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_stays_with_its_client_directly_through_a_hop_and_behind_a_proxy() {
    let (first, second, grpc) = (Target::start(Kind::Http1).await, Target::start(Kind::Http1).await, Target::start(Kind::Http2).await);
    let mut cluster = Cluster::start(1, 1).await;
    cluster.join_server_with("node-c", &["--trusted-proxies", "127.0.0.0/8"]).await;
    let targets = [&first.address, &second.address];
    let components = [
        upstream("web", &targets),
        upstream("linked", &targets),
        relay("linked"),
        ("grpc", json!({"upstream": {"targets": [format!("http://{}", grpc.address)], "protocol": "http2"}})),
    ];
    cluster.nodes[0].apply(&app(&components.map(on_first_node))).expect(0);
    for node in &cluster.nodes {
        for name in ["web", "relay", "grpc"] {
            until_served(node, name).await;
        }
    }
    for node in &cluster.nodes[..2] {
        check_direct_clients(node, "web", "GET").await;
        check_direct_clients(node, "web", "POST").await;
        assert_eq!(Client::connect(node, "grpc").await.send("POST", &[TICKET, "ana"]).await, "ana");
        Client::connect(node, "grpc").await.check_anonymous().await;
    }
    check_shared_connection(Client::connect(&cluster.nodes[0], "web").await.with("via", "1.1 cdn")).await;
    check_shared_connection(Client::connect(&cluster.nodes[0], "web").await).await;
    check_shared_connection(Client::connect(&cluster.nodes[2], "web").await).await;
    check_shared_connection(Client::connect(&cluster.nodes[0], "relay").await).await;

    // Other schemes still share connections.
    let before = metric(&cluster.nodes[0], "connections_total", &grpc.address).await;
    for _ in 0..10 {
        assert_eq!(Client::connect(&cluster.nodes[0], "grpc").await.send("GET", &["Bearer a"]).await, "nobody");
    }
    assert!(before > 0 && metric(&cluster.nodes[0], "connections_total", &grpc.address).await < before + 10);
}
