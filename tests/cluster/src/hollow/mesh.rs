//! One mesh port for all hollow nodes, which answers the servers' queries as an idle worker would. Must never answer for a killed node.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::ready,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use api::mesh::{FIGURES_PATH, LOGS_PATH, TRAFFIC_PATH};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::id::NodeId;
use serde_json::json;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use transport::{Acceptor, AcceptorConfig, ClientAuth, HANDSHAKE_TIMEOUT, LiveCredentials, SharedMemberList, SystemClock};

use super::{lines::find, lock};

/// The start of the name that a client asks for in its first TLS message.
const NAME_PREFIX: &[u8] = b"node-";

/// The credentials of the living nodes.
pub type Identities = Arc<Mutex<BTreeMap<NodeId, LiveCredentials>>>;

/// Accepts connections until it is dropped.
pub async fn serve(listener: TcpListener, identities: Identities) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => drop(connections.spawn(serve_connection(stream, from, identities.clone()))),
            // No file is left.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn serve_connection(stream: TcpStream, from: SocketAddr, identities: Identities) -> Option<()> {
    let node = requested_node(&stream).await?;
    let credentials = lock(&identities).get(&node)?.clone();
    let acceptor = Acceptor::new(AcceptorConfig {
        credentials,
        members: SharedMemberList::default(),
        clock: Arc::new(SystemClock),
        client_auth: ClientAuth::Required,
        handshake_max: HANDSHAKE_TIMEOUT,
    });
    let accepted = acceptor.accept_tcp(stream, from).await.ok()?;
    let service = service_fn(move |request| ready(Ok::<_, Infallible>(answer(&request, lock(&identities).contains_key(&node)))));
    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(accepted.stream), service).await.ok()
}

/// On loopback the first TLS message arrives in one piece.
async fn requested_node(stream: &TcpStream) -> Option<NodeId> {
    let mut hello = vec![0; 2048];
    let length = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut hello)).await.ok()?.ok()?;
    let name = &hello[find(&hello[..length], NAME_PREFIX)? + NAME_PREFIX.len()..length];
    str::from_utf8(&name[..find(name, b".")?]).ok()?.parse().ok().map(NodeId)
}

fn answer(request: &Request<Incoming>, is_alive: bool) -> Response<Full<Bytes>> {
    let (status, body) = match request.uri().path() {
        _ if !is_alive => (StatusCode::SERVICE_UNAVAILABLE, String::new()),
        LOGS_PATH => (StatusCode::OK, String::new()),
        TRAFFIC_PATH => (StatusCode::OK, "[]".to_owned()),
        FIGURES_PATH => (StatusCode::OK, figures()),
        _ => (StatusCode::NOT_FOUND, String::new()),
    };
    Response::builder().status(status).body(Full::new(body.into())).expect("a status alone is a valid head")
}

fn figures() -> String {
    let now = api::time::Time::from(model::id::Timestamp(super::now_ms()));
    let worker = json!({
        "since": now, "sandboxes": 0, "sandboxSlots": 1000, "programsLoaded": 0, "connections": 0, "requests": 0, "inFlight": 0,
        "waiting": 0, "logLinesDropped": 0, "accessLinesDropped": 0,
    });
    json!({"at": now, "worker": worker, "components": [], "instances": []}).to_string()
}
