//! Construction and control of a gateway. Owns [`Config::bind`] and the [`Handle`]; must never serve a request.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use arc_swap::ArcSwap;
use http::Method;
use ipnet::IpNet;
use model::{
    id::{ComponentId, NodeId, RevisionNumber},
    release::ReleaseReport,
};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use crate::{
    backend::BackendService,
    balance::{endpoint::EndpointStats, remote::RemoteEndpoints, room::Room},
    clock,
    connection::{
        server::{Gateway, Listener},
        slots::ConnectionSlots,
        tls::{TlsAcceptor, TlsConfig},
    },
    https_redirect::Ports,
    limits::{ENCODERS_MAX, Limits},
    pending_secrets::PendingSecrets,
    publisher::Publisher,
    state::GatewayState,
    table::RoutingTable,
    target::Target,
    telemetry::{access::AccessLog, component_metrics::LoadStats, metrics::Metrics, trace::Sampling},
    websocket::channels::Broadcast,
    why::{self, WhyAnswer},
};

/// The parts of a gateway.
pub struct Config<S> {
    /// The plain listener: HTTP/1.1, and HTTP/2 with prior knowledge. Without it the gateway serves only links and other nodes.
    pub listener: Option<TcpListener>,
    /// The TLS listener, if there is one.
    pub tls: Option<TlsConfig>,
    /// Sends requests to instances.
    pub backend: S,
    /// Proxies whose forwarding headers and request ids are accepted.
    pub trusted_proxies: Vec<IpNet>,
    /// Timeouts and size limits.
    pub limits: Limits,
    /// Set when spans are exported: each request then gets a span of the gateway between the client's and the
    /// component's, for this share of traces.
    pub own_spans: Option<Sampling>,
    /// Receives finished requests.
    pub access_log: Arc<dyn AccessLog>,
    /// Counts requests; registered by the caller.
    pub metrics: Metrics,
}

impl<S> std::fmt::Debug for Config<S> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Config").field("listener", &self.listener).field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The socket cannot be used.
    #[error("using the listening socket of the gateway")]
    Listener(#[source] io::Error),
    /// rustls rejects the settings, or there is no random number generator.
    #[error("setting up TLS")]
    Tls(#[source] rustls::Error),
}

impl<S: BackendService> Config<S> {
    /// Takes over the sockets. Must be called inside a tokio runtime. Answers 404 until a table is published.
    pub fn bind(self) -> Result<(Gateway<S>, Handle), BindError> {
        let address = self.listener.as_ref().map(TcpListener::local_addr).transpose().map_err(BindError::Listener)?;
        let mut listeners = Vec::from_iter(self.listener.map(into_tokio).transpose()?.map(|socket| Listener { socket, tls: None }));
        let mut ports = None;
        let mut certificates_in_use = None;
        if let Some(TlsConfig { listener, certificates, advertised_port }) = self.tls {
            let https = listener.local_addr().map_err(BindError::Listener)?.port();
            ports = address.map(|address| Ports { http: address.port(), https, advertised: advertised_port });
            certificates_in_use = Some(certificates.clone());
            self.metrics.watch_certificates(certificates.clone());
            let socket = into_tokio(listener)?;
            let acceptor = TlsAcceptor::new(certificates, &self.limits).map_err(BindError::Tls)?;
            listeners.push(Listener { socket, tls: Some(Arc::new(acceptor)) });
        }
        let connection_slots = Arc::new(ConnectionSlots::new(&self.limits));
        self.metrics.sockets().set_buffer_bytes_max(self.limits.buffer_bytes_max);
        let shared = Arc::new(GatewayState {
            publisher: Publisher::new(self.metrics.clone()),
            ports,
            certificates: certificates_in_use,
            warned_no_tls: AtomicBool::new(false),
            limits: self.limits,
            trusted_proxies: ArcSwap::from_pointee(self.trusted_proxies),
            node: OnceLock::new(),
            rates: self.metrics.rates().clone(),
            sockets: self.metrics.sockets().clone(),
            encoders: Arc::new(Semaphore::new(ENCODERS_MAX)),
            own_spans: self.own_spans,
            access_log: self.access_log,
            metrics: self.metrics,
            draining: AtomicBool::new(false),
            begin_drain: CancellationToken::new(),
            drain: CancellationToken::new(),
            abort_all: CancellationToken::new(),
            aborts: Arc::new(Notify::new()),
            tasks: TaskTracker::new(),
            mesh_calls: TaskTracker::new(),
            replay_bytes: AtomicUsize::new(0),
            pending_secrets: OnceLock::new(),
            are_uploads_paused: AtomicBool::new(false),
        });
        let handle = Handle { shared: shared.clone(), address };
        Ok((Gateway { listeners, backend: self.backend, shared, connection_slots }, handle))
    }
}

fn into_tokio(listener: TcpListener) -> Result<tokio::net::TcpListener, BindError> {
    listener.set_nonblocking(true).map_err(BindError::Listener)?;
    tokio::net::TcpListener::from_std(listener).map_err(BindError::Listener)
}

/// Controls a running gateway. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Handle {
    pub(crate) shared: Arc<GatewayState>,
    address: Option<SocketAddr>,
}

impl Handle {
    /// Replaces the routing table atomically. Requests under way finish with the old one; queued requests are routed
    /// again. In-flight counts continue for instances in both tables (same component, revision and ordinal).
    pub fn publish(&self, table: Arc<RoutingTable>) {
        self.publish_with_rooms(table, |_| None);
    }

    /// The same for instances that may have room for fewer requests than their capacity. `room_of` must not call the
    /// gateway.
    pub fn publish_with_rooms(&self, table: Arc<RoutingTable>, room_of: impl Fn(&Target) -> Option<Box<dyn Room>>) {
        let requires_tls = self.shared.publisher.publish(table, &room_of);
        if requires_tls && self.shared.ports.is_none() && !self.shared.warned_no_tls.swap(true, Ordering::Relaxed) {
            tracing::warn!(help = "start the node with --https", "routes redirect to HTTPS, but this node has no TLS listener");
        }
    }

    /// Replaces the ready instances on other nodes for the given components. Takes effect at once, without a new
    /// routing table: queued requests are admitted.
    pub fn set_remote_endpoints(&self, changed: Vec<RemoteEndpoints>) {
        self.shared.publisher.set_remote_endpoints(changed);
    }

    /// Sets the distance of another region; none if no node there answers, so that no request is sent there.
    pub fn set_round_trip(&self, region: &str, round_trip: Option<std::time::Duration>) {
        self.shared.publisher.set_round_trip(region, round_trip);
    }

    /// Sets whether `node` fails its probes, for the health path. Repeat it while that lasts: a node without instances is not remembered.
    pub fn set_unreached(&self, node: model::id::NodeId, unreached: bool) {
        self.shared.publisher.set_unreached(node, unreached);
    }

    /// Sets how much longer than in a small cluster other gateways may take to learn that an instance is withdrawn.
    pub fn set_propagation_delay(&self, delay: std::time::Duration) {
        self.shared.publisher.set_propagation_delay(delay);
    }

    /// Replaces the trusted proxies, for connections from now on.
    pub fn set_trusted_proxies(&self, networks: Vec<IpNet>) {
        self.shared.trusted_proxies.store(Arc::new(networks));
    }

    /// Names this node, so that `hashBy` finds the same node at every gateway. Only the first call has an effect.
    pub fn set_node(&self, node: NodeId) {
        let _ = self.shared.node.set(node);
    }

    /// Sizes the buffers of WebSockets for a node with `bytes` of memory, as [`Limits::for_memory`] does at the start.
    pub fn set_node_memory(&self, bytes: u64) {
        self.shared.sockets.set_buffer_bytes_max(Limits::for_memory(bytes).buffer_bytes_max);
    }

    /// Until the result is dropped, requests wait for missing API keys, and handshakes for the certificates of `tls_hosts`.
    /// Only the first call has an effect.
    #[must_use]
    pub fn expect_secrets(&self, tls_hosts: BTreeSet<String>) -> DropGuard {
        let ended = self.shared.begin_drain.child_token();
        let _ = self.shared.pending_secrets.set(PendingSecrets { tls_hosts, ended: ended.clone() });
        ended.drop_guard()
    }

    /// Stops or resumes the reading of large request bodies. The idle timeout of their routes goes on.
    pub fn pause_uploads(&self, are_paused: bool) {
        self.shared.are_uploads_paused.store(are_paused, std::sync::atomic::Ordering::Relaxed);
    }

    /// Ready when a request has met a rate limit since the last [`Self::take_rate_spending`], or may have.
    pub async fn rate_limits_used(&self) {
        self.shared.rates.used.notified().await;
    }

    /// What clients have spent under rate limits since the last call, in nanoseconds by key, for at most `count_max` of them.
    pub fn take_rate_spending(&self, count_max: usize) -> Vec<(u64, u64)> {
        self.shared.rates.take_spent(count_max)
    }

    /// Takes what these keys owe at all gateways together, in nanoseconds.
    pub fn set_rate_levels(&self, levels: impl Iterator<Item = (u64, u64)>) {
        let now = clock::now() * 1_000;
        levels.for_each(|(key, level_ns)| self.shared.rates.set_level(key, level_ns, now));
    }

    /// Queues a message for the WebSockets of this node that have subscribed to its channel.
    pub fn broadcast(&self, broadcast: &Broadcast) {
        self.shared.sockets.broadcast(broadcast);
    }

    /// The load of the components whose app has instances on this node, or has had requests at this gateway lately.
    pub fn load_stats(&self) -> Vec<LoadStats> {
        self.shared.publisher.load_stats()
    }

    /// Changes when a request is queued for a component whose queue was empty.
    pub fn watch_queues(&self) -> watch::Receiver<u64> {
        self.shared.publisher.queue_starts()
    }

    /// What this gateway has counted in the releases of its table. `crashes_of` gives the recent crashes of a program on this node.
    pub fn release_reports(&self, crashes_of: impl Fn(&ComponentId, RevisionNumber) -> u32) -> Vec<ReleaseReport> {
        self.shared.publisher.release_reports(&crashes_of)
    }

    /// Changes when those counts should be reported at once: with a verdict, and during a trial.
    pub fn watch_releases(&self) -> watch::Receiver<()> {
        self.shared.publisher.release_news()
    }

    /// Starts the drain that ends [`Gateway::run`]. Further calls have no effect.
    pub fn drain(&self) {
        self.shared.begin_drain();
    }

    /// Explains how `method url` would be routed: host, route, revision, endpoints, queue.
    pub fn why(&self, method: &Method, url: &str) -> WhyAnswer {
        let certificates = self.shared.certificates.as_ref().map(|certificates| certificates.borrow().clone());
        let is_proxied = !self.shared.trusted_proxies.load().is_empty();
        let tls = why::TlsInfo { listener: self.shared.ports.zip(certificates.as_deref()), is_proxied };
        why::why(&self.shared.publisher.live(), tls, method, url)
    }

    /// The address of the plain listener, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Requests in flight at one instance, also when the current table no longer has it.
    pub fn in_flight(&self, target: &Target) -> u32 {
        self.shared.publisher.in_flight(target)
    }

    /// Ready when an instance that left the table has no requests, or is in the table again.
    pub async fn drained(&self, target: &Target) {
        if let Some(endpoint) = self.shared.publisher.endpoint(target) {
            endpoint.drained().await;
        }
    }

    /// Aborts the requests at a stopped instance and returns their number; zero when the current table has the
    /// instance. Requests without a response get a 504, and a response under way breaks off, so that no client takes it
    /// for complete.
    pub fn abort_requests(&self, target: &Target) -> u32 {
        let requests = self.shared.publisher.abort_requests(target);
        self.shared.aborts.notify_waiters();
        requests
    }

    /// Like [`Self::abort_requests`] for the instance of an upstream, but only for the [transfers](crate::Transfer) to `removed_targets`.
    pub fn abort_transfers(&self, target: &Target, removed_targets: Vec<String>) {
        self.shared.publisher.abort_transfers(target, removed_targets);
        self.shared.aborts.notify_waiters();
    }

    /// The counters of one instance; `None` when neither the current table nor a request under way has it.
    pub fn endpoint_stats(&self, target: &Target) -> Option<EndpointStats> {
        self.shared.publisher.endpoint_stats(target)
    }
}
