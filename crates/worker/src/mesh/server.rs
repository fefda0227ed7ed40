//! The servers of this worker: a Unix socket for its own control plane, mutual TLS for control planes and gateways of
//! other nodes, HTTP for Prometheus. Owns the connections, their limits and who may request what.

use std::{collections::VecDeque, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    Router,
    http::{Request, StatusCode},
    response::IntoResponse,
};
use futures_util::{FutureExt as _, future::ready};
use gateway::{BackendService, MeshService, mesh};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::problem::chain;
use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{AbortHandle, JoinSet},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;
use transport::{Accepted, Acceptor, Caller, Protocol, Role, SharedMemberList, VerifiedPeer};

use crate::{
    limits::{
        GATEWAY_CONNECTIONS_MAX, GATEWAY_HEAD_BYTES_MAX, MESH_CLOSE_MAX, MESH_CONNECTIONS_MAX, MESH_HANDSHAKES_MAX, MESH_HEADER_MAX,
        MESH_KEEP_ALIVE_EVERY, MESH_KEEP_ALIVE_MAX, METRICS_CONNECTION_LIFE_MAX, METRICS_CONNECTIONS_MAX, METRICS_HEADER_MAX,
        RETRY_WAIT_MIN, WORKER_DRAIN_MAX,
    },
    mesh::handlers::MeshApi,
    worker_identity::WorkerIdentity,
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Serves the control plane of this node until the worker ends.
pub async fn serve_socket(listener: tokio::net::UnixListener, router: Router) {
    if let Err(error) = axum::serve(listener, router).await {
        tracing::error!(error = %error, "the mesh listener ended");
    }
}

/// Serves other nodes at the mesh port. Cheap to clone.
#[derive(Clone)]
pub struct MeshServer<S> {
    /// Accepts TLS connections.
    pub acceptor: Acceptor,
    pub known: SharedMemberList,
    /// Handles requests of control planes.
    pub router: Router,
    /// Handles requests of gateways.
    pub gateway: MeshService<S>,
    /// The worker stops accepting connections.
    pub stop: CancellationToken,
    gateway_connections: GatewayConnections,
}

/// The open connections of other gateways.
#[derive(Clone, Default)]
pub struct GatewayConnections(TaskTracker);

impl GatewayConnections {
    /// Waits until they have closed after the stop. A drained request only means that its response is in the send buffer
    /// of its connection.
    pub async fn wait_until_closed(&self) {
        self.0.close();
        if timeout(MESH_CLOSE_MAX, self.0.wait()).await.is_err() {
            tracing::debug!(connections = self.0.len(), "connections of other gateways did not close in time");
        }
    }
}

/// An authenticated connection of another node.
struct PeerConnection {
    accepted: Accepted<TcpStream>,
    peer: VerifiedPeer,
    from: SocketAddr,
}

/// Connection limits per role.
struct ConnectionLimits {
    servers: Arc<Semaphore>,
    workers: Arc<Semaphore>,
}

impl ConnectionLimits {
    fn new() -> Self {
        Self { servers: Arc::new(Semaphore::new(MESH_CONNECTIONS_MAX)), workers: Arc::new(Semaphore::new(GATEWAY_CONNECTIONS_MAX)) }
    }

    fn try_acquire(&self, role: Role) -> Option<OwnedSemaphorePermit> {
        let slots = match role {
            Role::Server => &self.servers,
            Role::Worker => &self.workers,
        };
        slots.clone().try_acquire_owned().ok()
    }
}

impl<S: BackendService> MeshServer<S> {
    /// Accepts nodes that `identity` knows until `stop`: `router` serves control planes, `gateway` serves gateways.
    pub fn new(identity: &WorkerIdentity, router: Router, gateway: MeshService<S>, stop: CancellationToken) -> Self {
        Self {
            acceptor: identity.acceptor(),
            known: identity.known(),
            router,
            gateway,
            stop,
            gateway_connections: GatewayConnections::default(),
        }
    }

    /// The connections that the worker waits for before it exits.
    pub fn gateway_connections(&self) -> GatewayConnections {
        self.gateway_connections.clone()
    }

    /// Accepts connections until `stop`, then drains them. When too many handshakes are pending, the oldest is aborted.
    pub async fn serve(self, listener: tokio::net::TcpListener) {
        let slots = ConnectionLimits::new();
        let mut handshakes = JoinSet::new();
        let mut connections = JoinSet::new();
        let mut begun: VecDeque<AbortHandle> = VecDeque::new();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some(_) = connections.join_next() => {}
                Some(ended) = handshakes.join_next() => if let Ok(Some(connection)) = ended {
                    let PeerConnection { peer, from, .. } = &connection;
                    match slots.try_acquire(peer.identity.role) {
                        Some(permit) => drop(connections.spawn(self.clone().serve_peer(connection, permit))),
                        None => tracing::warn!(client.addr = %from, peer = %peer.identity, "rejected a connection: too many connections from this role"),
                    }
                },
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => {
                        begun.retain(|handshake| !handshake.is_finished());
                        if begun.len() >= MESH_HANDSHAKES_MAX {
                            begun.pop_front().inspect(AbortHandle::abort);
                        }
                        begun.push_back(handshakes.spawn(handshake(self.acceptor.clone(), stream, from)));
                    }
                    Err(error) => {
                        tracing::warn!(error = %error, "cannot accept a connection");
                        tokio::time::sleep(RETRY_WAIT_MIN).await;
                    }
                },
            }
        }
        drop((listener, handshakes));
        while connections.join_next().await.is_some() {}
    }

    async fn serve_peer(self, connection: PeerConnection, permit: OwnedSemaphorePermit) {
        let PeerConnection { accepted, peer, from } = connection;
        let served = match peer.identity.role {
            Role::Server => self.serve_server(accepted, peer).await,
            Role::Worker => self.serve_gateway(accepted, peer).await,
        };
        if let Err(error) = served {
            tracing::debug!(client.addr = %from, peer = %peer.identity, error = %error, "a connection of another node failed");
        }
        drop(permit);
    }

    async fn serve_server(self, accepted: Accepted<TcpStream>, server: VerifiedPeer) -> Result<(), BoxError> {
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            // The node may have been removed since it connected.
            let is_known = self.known.admits(&server);
            let router = self.router.clone();
            async move { if is_known { router.oneshot(request).await } else { Ok(StatusCode::FORBIDDEN.into_response()) } }
        });
        let io = TokioIo::new(accepted.stream);
        match accepted.protocol {
            Protocol::Http1 => {
                let mut builder = hyper::server::conn::http1::Builder::new();
                builder.timer(TokioTimer::new()).header_read_timeout(MESH_HEADER_MAX);
                Ok(builder.serve_connection(io, service).await?)
            }
            Protocol::Http2 => {
                let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                builder.timer(TokioTimer::new()).keep_alive_interval(MESH_KEEP_ALIVE_EVERY).keep_alive_timeout(MESH_KEEP_ALIVE_MAX);
                Ok(builder.serve_connection(io, service).await?)
            }
        }
    }

    /// Serves the gateway of another node. It retries refused requests elsewhere, which needs the flow control of
    /// HTTP/2.
    async fn serve_gateway(self, accepted: Accepted<TcpStream>, worker: VerifiedPeer) -> Result<(), BoxError> {
        if accepted.protocol != Protocol::Http2 {
            return Err("gateways speak HTTP/2 with each other".into());
        }
        let _open = self.gateway_connections.0.token();
        let Self { known, gateway, stop, .. } = self;
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(MESH_KEEP_ALIVE_EVERY)
            .keep_alive_timeout(MESH_KEEP_ALIVE_MAX)
            // The first gateway adds the date for its clients, and a link has none.
            .auto_date_header(false)
            // Tunnels to upstreams.
            .enable_connect_protocol()
            // Each request may have one signal in flight.
            .max_concurrent_streams(2 * mesh::STREAMS_MAX)
            .initial_stream_window_size(mesh::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(mesh::CONNECTION_WINDOW_BYTES)
            .max_header_list_size(GATEWAY_HEAD_BYTES_MAX)
            // A gateway resets the streams of clients that disconnected, possibly all at once. Its nodes are members of
            // the cluster, and each reset ends its request.
            .max_pending_accept_reset_streams(2 * mesh::STREAMS_MAX as usize)
            .max_local_error_reset_streams(None);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            // The node may have been removed since it connected.
            if known.admits(&worker) { gateway.call(request).map(Ok).left_future() } else { ready(Err(NodeRemoved)).right_future() }
        });
        let mut connection = pin!(builder.serve_connection(TokioIo::new(accepted.stream), service));
        tokio::select! {
            biased;
            ended = &mut connection => return Ok(ended?),
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        // The gateway aborts its requests at the same time, so nothing is left to wait for.
        Ok(timeout(WORKER_DRAIN_MAX, connection).await??)
    }
}

/// A removed node has sent a request.
#[derive(Debug, thiserror::Error)]
#[error("the node was removed from the cluster")]
struct NodeRemoved;

/// Performs the handshake with another node; none when it is no member of the cluster.
async fn handshake(acceptor: Acceptor, stream: TcpStream, from: SocketAddr) -> Option<PeerConnection> {
    match acceptor.accept_tcp(stream, from).await {
        Ok(accepted) => match accepted.caller {
            Caller::Node(peer) => Some(PeerConnection { accepted, peer, from }),
            Caller::Anonymous => None,
        },
        Err(error) => {
            tracing::debug!(client.addr = %from, error = %chain(&error), "a handshake failed");
            None
        }
    }
}

/// Serves Prometheus on a node without a control plane. Any client may connect, so connections are few and short.
pub async fn serve_metrics(listener: tokio::net::TcpListener, api: MeshApi) {
    let bounds = MetricsBounds { connections: METRICS_CONNECTIONS_MAX, life: METRICS_CONNECTION_LIFE_MAX };
    serve_bounded(listener, api.metrics_router(), bounds).await;
}

/// Limits for metrics connections.
#[derive(Debug, Clone, Copy)]
struct MetricsBounds {
    connections: usize,
    life: Duration,
}

async fn serve_bounded(listener: tokio::net::TcpListener, router: Router, bounds: MetricsBounds) {
    let slots = Arc::new(Semaphore::new(bounds.connections));
    let mut connections = JoinSet::new();
    loop {
        let permit = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        tokio::select! {
            biased;
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    let router = router.clone();
                    connections.spawn(async move {
                        let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| router.clone().oneshot(request));
                        let mut builder = hyper::server::conn::http1::Builder::new();
                        builder.timer(TokioTimer::new()).header_read_timeout(METRICS_HEADER_MAX);
                        // The next scrape opens a new connection.
                        let _ = timeout(bounds.life, builder.serve_connection(TokioIo::new(stream), service)).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(error = %error, "cannot accept a connection");
                    tokio::time::sleep(RETRY_WAIT_MIN).await;
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// Goal: silent clients keep their connection slots until the timeout, and then a waiting client is served.
    #[tokio::test]
    async fn silent_metrics_connections_time_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let bounds = MetricsBounds { connections: 2, life: Duration::from_secs(1) };
        let _serving = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(serve_bounded(
            listener,
            Router::new().route("/metrics", get(|| async { "figures" })),
            bounds,
        )));
        let _silent = [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let asked = async {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let answer = timeout(Duration::from_secs(20), asked).await.expect("a connection slot becomes free");
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("figures"), "{answer}");
    }
}
