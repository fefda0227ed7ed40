//! Accept loop and drain. Owns the connection limit and the three steps of a drain: continue to accept, stop accepting,
//! abort; must never read from a connection.

use std::{convert::Infallible, future::Future, sync::Arc, time::Duration};

use tokio::{net::TcpListener, sync::OwnedSemaphorePermit, time::Instant};

use crate::{
    backend::BackendService,
    connection::{
        Connection,
        accept::Accept,
        rare_event::rare,
        serve::{serve_plain, serve_tls},
        slots::ConnectionSlots,
        tls::TlsAcceptor,
    },
    limits::ACCEPT_PAUSE,
    links::LinkService,
    mesh::MeshService,
    state::GatewayState,
    telemetry::metrics::ListenerKind,
};

/// A listening socket, with TLS or without.
pub(crate) struct Listener<L> {
    pub(crate) socket: L,
    pub(crate) tls: Option<Arc<TlsAcceptor>>,
}

/// A gateway with listening sockets. [`Gateway::run`] serves them.
pub struct Gateway<S, L = TcpListener> {
    pub(crate) listeners: Vec<Listener<L>>,
    pub(crate) backend: S,
    pub(crate) shared: Arc<GatewayState>,
    pub(crate) connection_slots: Arc<ConnectionSlots>,
}

impl<S, L> std::fmt::Debug for Gateway<S, L> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Gateway").field("listeners", &self.listeners.len()).finish_non_exhaustive()
    }
}

/// The result of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drained {
    /// Connections, HTTP/2 streams and forwarded requests that were aborted after `drain_max`; zero when all finished.
    pub aborted: usize,
    /// The duration of the drain.
    pub took: Duration,
}

impl<S: BackendService, L: Accept> Gateway<S, L> {
    /// Replaces each listener: the plain one first, then that for TLS.
    pub fn map_listeners<M: Accept>(self, mut replace: impl FnMut(L) -> M) -> Gateway<S, M> {
        let Self { listeners, backend, shared, connection_slots } = self;
        let listeners = listeners.into_iter().map(|Listener { socket, tls }| Listener { socket: replace(socket), tls }).collect();
        Gateway { listeners, backend, shared, connection_slots }
    }

    /// The service for requests from other gateways to local instances. Cheap to clone.
    pub fn mesh(&self) -> MeshService<S> {
        MeshService::new(self.backend.clone(), self.shared.clone())
    }

    /// The service for requests from local components to other components. Cheap to clone.
    pub fn links(&self) -> LinkService<S> {
        LinkService::new(self.backend.clone(), self.shared.clone())
    }

    /// Serves until `shutdown` is ready or [`crate::Handle::drain`] is called, then drains: accepts connections for
    /// `drain_min`, stops accepting, and aborts what still runs after `drain_max`.
    pub async fn run(self, shutdown: impl Future<Output = ()>) -> Drained {
        let Self { listeners, backend, shared, connection_slots: slots } = self;
        let drain_started = async {
            tokio::select! {
                () = shutdown => {}
                () = shared.begin_drain.cancelled() => {}
            }
        };
        accept_all(&listeners, &backend, &shared, &slots, drain_started).await;
        let since = Instant::now();
        shared.begin_drain();
        tracing::info!(drain.min = ?shared.limits.drain_min, drain.max = ?shared.limits.drain_max, "gateway drain started");
        if !shared.limits.drain_min.is_zero() {
            accept_all(&listeners, &backend, &shared, &slots, tokio::time::sleep(shared.limits.drain_min)).await;
        }
        // Closes only our file descriptors: a process that shares an inherited socket accepts the connections left in
        // its queue.
        drop(listeners);
        shared.drain.cancel();
        shared.tasks.close();
        shared.mesh_calls.close();
        let finished = async {
            futures_util::future::join(shared.tasks.wait(), shared.mesh_calls.wait()).await;
            // A forwarded request whose sender has left continues as a task.
            shared.tasks.wait().await;
        };
        let aborted = match tokio::time::timeout_at(since + shared.limits.drain_max, finished).await {
            Ok(_) => 0,
            Err(_) => shared.tasks.len() + shared.mesh_calls.len(),
        };
        shared.abort_all.cancel();
        shared.tasks.wait().await;
        let drained = Drained { aborted, took: since.elapsed() };
        tracing::info!(drain.left = drained.aborted, drain.took = ?drained.took, "gateway drain finished");
        drained
    }
}

/// Accepts connections at every listener until `end`.
async fn accept_all<S: BackendService, L: Accept>(
    listeners: &[Listener<L>],
    backend: &S,
    shared: &Arc<GatewayState>,
    slots: &Arc<ConnectionSlots>,
    end: impl Future<Output = ()>,
) {
    let accepts = futures_util::future::join_all(listeners.iter().map(|listener| accept(listener, backend, shared, slots)));
    tokio::select! {
        biased;
        () = end => {}
        _ = accepts, if !listeners.is_empty() => {}
    }
}

async fn accept<S: BackendService, L: Accept>(
    listener: &Listener<L>,
    backend: &S,
    shared: &Arc<GatewayState>,
    slots: &Arc<ConnectionSlots>,
) -> Infallible {
    let kind = if listener.tls.is_some() { ListenerKind::Https } else { ListenerKind::Http };
    loop {
        let Some((stream, peer, slot)) = accept_one(&listener.socket, slots).await else { continue };
        let backend = backend.clone();
        let tls = listener.tls.clone();
        let gateway = shared.clone();
        let slots = slots.clone();
        let open = shared.metrics.connection_opened(kind);
        shared.tasks.spawn(async move {
            let served = async {
                match tls {
                    None => serve_plain(stream, Connection::new(gateway.clone(), peer), &slots, backend).await,
                    Some(tls) => serve_tls(stream, &tls, Connection::new(gateway.clone(), peer), &slots, backend).await,
                }
            };
            tokio::select! {
                biased;
                () = served => {}
                () = rare(gateway.abort_all.cancelled()) => {}
            }
            drop((slot, open));
        });
    }
}

/// The next connection, once it has a slot.
async fn accept_one<L: Accept>(listener: &L, slots: &ConnectionSlots) -> Option<(L::Stream, std::net::SocketAddr, OwnedSemaphorePermit)> {
    let slot = slots.acquire().await?;
    match listener.accept().await {
        Ok((stream, peer)) => Some((stream, peer, slot)),
        Err(error) => {
            // A client that disconnected in the accept queue needs no handling; other errors (no descriptors, no
            // memory) would repeat at once.
            if error.kind() != std::io::ErrorKind::ConnectionAborted {
                // EINVAL: the node stops, and its listener was shut down.
                if error.kind() != std::io::ErrorKind::InvalidInput {
                    tracing::warn!(error = &error as &dyn std::error::Error, "accepting a connection failed");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            None
        }
    }
}
