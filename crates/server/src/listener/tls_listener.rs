//! The TLS listeners, and their connection limits.
//!
//! Handshakes and unauthenticated connections have small limits of their own: a new one evicts the oldest, so that they cannot lock out
//! authenticated clients. Handshakes take milliseconds, and joining needs one request. Among authenticated clients, the one with the most
//! connections loses one.

use std::{net::SocketAddr, time::Duration};

use axum::{Router, http::Extensions};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::problem::chain;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;
use transport::{Accepted, Acceptor, Caller, Protocol, Role};

use crate::listener::{
    connection_slots::{ConnectionOwner, ConnectionSlots},
    limits::{
        ACCEPT_BACKOFF, ANONYMOUS_STREAMS_MAX, ANONYMOUS_WINDOW_BYTES, API_ANONYMOUS_CONNECTIONS_MAX, API_ANONYMOUS_TIME_MAX,
        CONNECTIONS_MAX, HANDSHAKES_MAX, HEADER_READ_MAX, KEEP_ALIVE_EVERY, KEEP_ALIVE_MAX, MEMBER_CONNECTIONS_MAX, MEMBER_STREAMS_MAX,
        PEER_ANONYMOUS_CONNECTIONS_MAX, PEER_ANONYMOUS_TIME_MAX, PEER_HANDSHAKES_MAX, PRIORITY_CONNECTIONS_MIN, WINDOW_BYTES,
    },
    priority::PriorityThreads,
    request_source::RequestSource,
};

pub struct TlsListener {
    acceptor: Acceptor,
    router: Router,
    kind: ListenerKind,
    limits: ConnectionLimits,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListenerKind {
    /// Users' tools: authenticated by a request.
    Api,
    /// Other nodes: authenticated by their certificate. Without one they may ask to join.
    Peer,
}

#[derive(Debug, Clone, Copy)]
struct ConnectionLimits {
    /// All connections.
    connections: usize,
    /// Unauthenticated connections.
    anonymous: usize,
    /// Concurrent handshakes.
    handshakes: usize,
    /// How long a connection may stay unauthenticated.
    anonymous_time: Duration,
}

impl TlsListener {
    /// The API. Requests carry a [`ConnectionOwner`], which the authentication sets.
    pub fn api(acceptor: Acceptor, router: Router) -> Self {
        let limits = ConnectionLimits {
            connections: CONNECTIONS_MAX,
            anonymous: API_ANONYMOUS_CONNECTIONS_MAX,
            handshakes: HANDSHAKES_MAX,
            anonymous_time: API_ANONYMOUS_TIME_MAX,
        };
        Self { acceptor, router, kind: ListenerKind::Api, limits }
    }

    /// The peer port. Requests carry the [`Caller`] of the handshake.
    pub fn peer(acceptor: Acceptor, router: Router) -> Self {
        let limits = ConnectionLimits {
            connections: MEMBER_CONNECTIONS_MAX,
            anonymous: PEER_ANONYMOUS_CONNECTIONS_MAX,
            handshakes: PEER_HANDSHAKES_MAX,
            anonymous_time: PEER_ANONYMOUS_TIME_MAX,
        };
        Self { acceptor, router, kind: ListenerKind::Peer, limits }
    }

    /// Serves until `stop`, then drains open requests.
    pub async fn serve(self, listener: TcpListener, stop: CancellationToken) {
        let mut handshakes = JoinSet::new();
        let (mut connections, priority) = (JoinSet::new(), PriorityThreads::default());
        let mut handshake_slots = ConnectionSlots::new(self.limits.handshakes, self.limits.handshakes);
        let mut connection_slots = ConnectionSlots::new(self.limits.connections, self.limits.anonymous);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => {}
                // An evicted handshake has no result.
                Some(ended) = handshakes.join_next() => if let Ok(Some((accepted, from))) = ended {
                    let owner = self.identify(&accepted);
                    let is_server = matches!(accepted.caller, Caller::Node(peer) if peer.identity.role == Role::Server);
                    let serving = self.serve_connection(accepted, from, owner.clone(), stop.clone());
                    let task = if is_server { connections.spawn(priority.clone().run(serving)) } else { connections.spawn(serving) };
                    connection_slots.add(task, owner);
                    if self.kind == ListenerKind::Peer && connections.len() > PRIORITY_CONNECTIONS_MIN {
                        priority.start();
                    }
                },
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => {
                        let task = handshakes.spawn(handshake(self.acceptor.clone(), stream, from));
                        handshake_slots.add(task, ConnectionOwner::default());
                    }
                    Err(error) => {
                        tracing::warn!(error = %error, "cannot accept a connection");
                        sleep(ACCEPT_BACKOFF).await;
                    }
                },
            }
        }
        drop(listener);
        handshakes.shutdown().await;
        while connections.join_next().await.is_some() {}
    }

    /// The owner of the connection, if the handshake identifies it.
    fn identify(&self, accepted: &Accepted<TcpStream>) -> ConnectionOwner {
        let owner = ConnectionOwner::default();
        if let (ListenerKind::Peer, Caller::Node(peer)) = (self.kind, &accepted.caller) {
            owner.set(&peer.identity.node.to_string());
        }
        owner
    }

    fn serve_connection(
        &self,
        accepted: Accepted<TcpStream>,
        from: SocketAddr,
        owner: ConnectionOwner,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let kind = self.kind;
        let caller = accepted.caller;
        let known = owner.clone();
        // Extensions of each request. Not as layers, which would copy the routes for every connection and request.
        let add_extensions = move |extensions: &mut Extensions| match kind {
            ListenerKind::Api => {
                extensions.insert(RequestSource::Tls(from));
                extensions.insert(known.clone());
            }
            ListenerKind::Peer => {
                extensions.insert(caller);
                extensions.insert(RequestSource::Server);
            }
        };
        let router = self.router.clone();
        let time_limit = self.limits.anonymous_time;
        // Nodes with a certificate send artifacts; joining nodes send a small body.
        let is_bounded = self.kind == ListenerKind::Peer && !owner.is_known();
        async move {
            let over = async {
                sleep(time_limit).await;
                if owner.is_known() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                ended = serve_requests(accepted, (router, add_extensions, owner.clone()), is_bounded, stop) => if let Err(error) = ended {
                    tracing::debug!(client.addr = %from, error = %chain(error.as_ref()), "a connection ended with an error");
                },
                () = over => tracing::debug!(client.addr = %from, "closed an unauthenticated connection after its time limit"),
            }
        }
    }
}

async fn handshake(acceptor: Acceptor, stream: TcpStream, from: SocketAddr) -> Option<(Accepted<TcpStream>, SocketAddr)> {
    match acceptor.accept_tcp(stream, from).await {
        Ok(accepted) => Some((accepted, from)),
        Err(error) => {
            tracing::debug!(client.addr = %from, error = %chain(&error), "a handshake failed");
            None
        }
    }
}

/// Serves requests until the connection ends; after `stop` only the open ones.
async fn serve_requests(
    accepted: Accepted<TcpStream>,
    (router, add_extensions, owner): (Router, impl Fn(&mut Extensions), ConnectionOwner),
    is_bounded: bool,
    stop: CancellationToken,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // Only a certificate of a node makes the owner known before the first request.
    let is_node = owner.is_known();
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        add_extensions(request.extensions_mut());
        let waiting = owner.begin_request();
        let answer = router.clone().oneshot(request);
        async move {
            let _waiting = waiting;
            answer.await
        }
    });
    let io = TokioIo::new(accepted.stream);
    match accepted.protocol {
        Protocol::Http1 => {
            let builder = http1::Builder::new().timer(TokioTimer::new()).header_read_timeout(HEADER_READ_MAX).serve_connection(io, service);
            tokio::pin!(builder);
            tokio::select! {
                ended = builder.as_mut() => return Ok(ended?),
                () = stop.cancelled() => builder.as_mut().graceful_shutdown(),
            }
            Ok(builder.await?)
        }
        Protocol::Http2 => {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE_EVERY).keep_alive_timeout(KEEP_ALIVE_MAX);
            let window = if is_bounded { ANONYMOUS_WINDOW_BYTES } else { WINDOW_BYTES };
            builder.initial_stream_window_size(window).initial_connection_window_size(window);
            if is_bounded {
                builder.max_concurrent_streams(ANONYMOUS_STREAMS_MAX);
            } else if is_node {
                builder.max_concurrent_streams(MEMBER_STREAMS_MAX);
            }
            let connection = builder.serve_connection(io, service);
            tokio::pin!(connection);
            tokio::select! {
                ended = connection.as_mut() => return Ok(ended?),
                () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
            }
            Ok(connection.await?)
        }
    }
}

#[cfg(test)]
mod tests;
