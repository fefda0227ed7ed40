//! The state of one client connection, shared by its requests. Owns whether it is idle and whether its peer is trusted;
//! must never read or write a byte.

pub(crate) mod accept;
pub(crate) mod chunk_scan;
pub(crate) mod guarded_io;
pub(crate) mod head_scan;
mod rare_event;
pub(crate) mod serve;
pub(crate) mod server;
pub(crate) mod slots;
pub(crate) mod spelling;
pub mod tls;
pub(crate) mod write_timeout;

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Waker},
    time::Duration,
};

use antidote::Mutex;
use http::{HeaderMap, HeaderValue};
use tokio::{sync::Notify, time::Instant};

use crate::{
    connection::{head_scan::HeadFacts, spelling::Spelling},
    protocol::forwarded_headers,
    state::GatewayState,
};

/// The shared state of one connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) gateway: Arc<GatewayState>,
    pub(crate) peer: SocketAddr,
    pub(crate) peer_text: HeaderValue,
    /// The peer is a proxy whose forwarding headers and request ids are accepted.
    pub(crate) peer_trusted: bool,
    /// Stands for all components of this node that call others.
    pub(crate) is_from_component: bool,
    /// The TLS version, `None` without TLS.
    pub(crate) tls: Option<&'static str>,
    /// Set when the protocol is known.
    pub(crate) is_h1: OnceLock<bool>,
    /// Set when the client first sends NTLM or Negotiate credentials to an upstream.
    pub(crate) id: OnceLock<HeaderValue>,
    next_head: Mutex<PendingHead>,
    /// HTTP/1 has given way to a WebSocket.
    upgraded: AtomicBool,
    /// The WebSocket is a tunnel, which still reads after it has stopped writing.
    is_tunnel: AtomicBool,
    /// Requests whose response body has not ended.
    active_requests: AtomicU32,
    /// When the last request ended, in milliseconds since `opened`.
    idle_since_ms: AtomicU64,
    /// When the connection could first carry a request: after the TLS handshake, if there is one.
    pub(crate) opened: Instant,
    /// Notified when the connection is to be evicted.
    pub(crate) eviction: Notify,
    /// Notified when the client has left in the middle of a request body.
    pub(crate) upload_abandoned: Notify,
}

/// The result of scanning the one head that was released to hyper and not yet taken by the service, and the task that
/// waits to release the next.
#[derive(Debug, Default)]
struct PendingHead {
    facts: Option<(HeadFacts, Spelling)>,
    waker: Option<Waker>,
}

impl Connection {
    pub(crate) fn new(gateway: Arc<GatewayState>, peer: SocketAddr) -> Self {
        // A dual-stack socket reports IPv4 clients as ::ffff:a.b.c.d, while lists of proxies contain plain IPv4
        // addresses.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let peer_trusted = gateway.trusts(peer.ip());
        let peer_text = HeaderValue::from_str(&peer.ip().to_string()).expect("an address is ASCII");
        Self {
            gateway,
            peer,
            peer_text,
            peer_trusted,
            is_from_component: false,
            tls: None,
            is_h1: OnceLock::new(),
            id: OnceLock::new(),
            next_head: Mutex::default(),
            upgraded: false.into(),
            is_tunnel: false.into(),
            active_requests: 0.into(),
            idle_since_ms: 0.into(),
            opened: Instant::now(),
            eviction: Notify::new(),
            upload_abandoned: Notify::new(),
        }
    }

    /// The connection that all requests from other nodes share.
    pub(crate) fn for_nodes(gateway: Arc<GatewayState>) -> Self {
        let no_client = SocketAddr::from(([0, 0, 0, 0], 0));
        Self { is_h1: false.into(), ..Self::new(gateway, no_client) }
    }

    /// The connection that all requests from components share.
    pub(crate) fn for_components(gateway: Arc<GatewayState>) -> Self {
        let no_client = SocketAddr::from(([0, 0, 0, 0], 0));
        Self { is_from_component: true, is_h1: false.into(), ..Self::new(gateway, no_client) }
    }

    /// The client address of a request with these headers.
    pub(crate) fn client(&self, headers: &HeaderMap) -> IpAddr {
        let peer = self.peer.ip();
        if self.peer_trusted { forwarded_headers::client_address(headers, peer, |address| self.gateway.trusts(address)) } else { peer }
    }

    /// The idle timeout. A load balancer that sends a request while we close the connection answers 502, so trusted
    /// proxies have a longer one.
    pub(crate) fn idle_max(&self) -> Duration {
        let limits = &self.gateway.limits;
        if self.peer_trusted { limits.proxy_keep_alive.max(limits.keep_alive) } else { limits.keep_alive }
    }

    pub(crate) fn is_h1(&self) -> bool {
        self.is_h1.get().copied().unwrap_or(true)
    }

    /// From now on its bytes are no heads. Only for the gateway's own 101.
    pub(crate) fn upgrade(&self) {
        self.upgraded.store(true, Ordering::Relaxed);
    }

    pub(crate) fn upgrade_to_tunnel(&self) {
        self.is_tunnel.store(true, Ordering::Relaxed);
        self.upgrade();
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        self.is_tunnel.load(Ordering::Relaxed)
    }

    pub(crate) fn is_upgraded(&self) -> bool {
        self.upgraded.load(Ordering::Relaxed)
    }

    /// Whether the next head may be released; otherwise `cx` is woken when it may.
    pub(crate) fn can_release_head(&self, cx: &Context<'_>) -> bool {
        let mut head = self.next_head.lock();
        if head.facts.is_some() {
            head.waker = Some(cx.waker().clone());
        }
        head.facts.is_none()
    }

    /// Stores the scan result of the head that hyper reads next.
    pub(crate) fn set_head_facts(&self, facts: HeadFacts, spelling: Spelling) {
        let before = self.next_head.lock().facts.replace((facts, spelling));
        debug_assert!(before.is_none(), "a head was released before the service took the last one");
    }

    /// The scan result of the head that hyper has just read.
    pub(crate) fn take_head_facts(&self) -> Option<(HeadFacts, Spelling)> {
        let mut head = self.next_head.lock();
        if let Some(waker) = head.waker.take() {
            waker.wake();
        }
        head.facts.take()
    }

    pub(crate) fn request_started(&self) {
        self.active_requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn request_finished(&self, now: Instant) {
        let idle = u64::try_from(now.saturating_duration_since(self.opened).as_millis()).unwrap_or(u64::MAX);
        self.idle_since_ms.store(idle, Ordering::Relaxed);
        self.active_requests.fetch_sub(1, Ordering::Relaxed);
    }

    /// The time without a request; `None` while there is one.
    pub(crate) fn idle_for(&self) -> Option<Duration> {
        let since = Duration::from_millis(self.idle_since_ms.load(Ordering::Relaxed));
        (self.active_requests.load(Ordering::Relaxed) == 0).then(|| self.opened.elapsed().saturating_sub(since))
    }

    pub(crate) fn is_idle_for(&self, limit: Duration) -> bool {
        self.idle_for().is_some_and(|idle| idle >= limit)
    }

    /// Closes the connection if it is idle, because a new one needs its slot.
    pub(crate) fn request_eviction(&self) {
        self.eviction.notify_one();
    }
}
