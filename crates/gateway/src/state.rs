//! The state of a gateway that all connections share. Must never know a connection.

use std::{
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use arc_swap::ArcSwap;
use certificates::CertificateSet;
use ipnet::IpNet;
use model::id::NodeId;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    https_redirect::Ports,
    limits::Limits,
    pending_secrets::PendingSecrets,
    policy::rate_limit::RateLimiter,
    publisher::Publisher,
    telemetry::{access::AccessLog, metrics::Metrics, trace::Sampling},
    websocket::channels::Sockets,
};

/// The state that all connections share.
pub(crate) struct GatewayState {
    pub(crate) publisher: Publisher,
    /// The listening ports; `None` without TLS.
    pub(crate) ports: Option<Ports>,
    /// The certificates in use; `None` without TLS.
    pub(crate) certificates: Option<watch::Receiver<Arc<CertificateSet>>>,
    /// The warning about routes that require TLS on a node without it was logged.
    pub(crate) warned_no_tls: AtomicBool,
    pub(crate) pending_secrets: OnceLock<PendingSecrets>,
    pub(crate) limits: Limits,
    pub(crate) trusted_proxies: ArcSwap<Vec<IpNet>>,
    /// This node, by which other gateways know its instances.
    pub(crate) node: OnceLock<NodeId>,
    pub(crate) rates: Arc<RateLimiter>,
    pub(crate) sockets: Arc<Sockets>,
    /// For responses that are being compressed.
    pub(crate) encoders: Arc<Semaphore>,
    pub(crate) own_spans: Option<Sampling>,
    pub(crate) access_log: Arc<dyn AccessLog>,
    pub(crate) metrics: Metrics,
    /// Set at the start of a drain; every response checks it.
    pub(crate) draining: AtomicBool,
    /// Cancelled at the start of a drain.
    pub(crate) begin_drain: CancellationToken,
    /// Cancelled when no further connections are accepted: open ones finish.
    pub(crate) drain: CancellationToken,
    /// Cancelled when everything that still runs must end.
    pub(crate) abort_all: CancellationToken,
    /// Notified when the requests at one instance are aborted.
    pub(crate) aborts: Arc<Notify>,
    pub(crate) tasks: TaskTracker,
    /// Requests from other gateways. Their tasks belong to the owner of the mesh listener.
    pub(crate) mesh_calls: TaskTracker,
    /// Bytes of all request bodies that are buffered for a retry.
    pub(crate) replay_bytes: AtomicUsize,
    pub(crate) are_uploads_paused: AtomicBool,
}

impl std::fmt::Debug for GatewayState {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("GatewayState").field("draining", &self.draining).finish_non_exhaustive()
    }
}

impl GatewayState {
    /// Whether `address` is a trusted proxy.
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.load().iter().any(|proxies| proxies.contains(&address))
    }

    /// The Secrets that this node still expects after its start.
    pub(crate) fn pending_secrets(&self) -> Option<&PendingSecrets> {
        self.pending_secrets.get().filter(|pending| !pending.ended.is_cancelled())
    }

    /// From now on responses close their connections, and requests without an endpoint are refused.
    pub(crate) fn begin_drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
        self.begin_drain.cancel();
        self.publisher.wake_waiters();
    }
}
