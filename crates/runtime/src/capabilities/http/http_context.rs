//! Shared by the outgoing requests of all components: cluster sockets, trusted certificates and limits of the node.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::{Arc, OnceLock},
};

use outbound::{TrustStore, Verification};
use rustls::{ClientConfig, client::Resumption};
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::{cluster::ClusterSockets, resolver::resolve_with_system};
use crate::{limits, links::LinkClient};

/// In order of preference.
const ALPN_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

type Resolver = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

pub(crate) struct HttpContext {
    pub(super) cluster: Arc<ClusterSockets>,
    /// Multiplies the limits of the node and of each component.
    pub(super) size_factor: usize,
    /// Limits open connections of the node.
    pub(super) connections: Arc<Semaphore>,
    /// Limits concurrent DNS lookups of the node.
    pub(super) lookups: Arc<Semaphore>,
    /// Resolves a name. Blocks.
    pub(super) resolver: Box<Resolver>,
    /// Tasks that drain bodies of rejected requests.
    pub(super) tasks: TaskTracker,
    /// Set when the gateway runs.
    pub(crate) links: OnceLock<Arc<dyn LinkClient>>,
    tls_config: OnceLock<ClientConfig>,
}

impl HttpContext {
    pub(crate) fn new(cluster: Arc<ClusterSockets>, tasks: TaskTracker, size_factor: usize) -> Self {
        Self {
            cluster,
            size_factor,
            connections: Arc::new(Semaphore::new(limits::EGRESS_CONNECTIONS_OF_NODE_MAX * size_factor)),
            lookups: Arc::new(Semaphore::new(limits::EGRESS_LOOKUPS_MAX)),
            resolver: Box::new(resolve_with_system),
            tasks,
            links: OnceLock::new(),
            tls_config: OnceLock::new(),
        }
    }

    /// The TLS configuration of one component. The first call of the process loads the trusted certificates, which
    /// takes some milliseconds.
    pub(super) fn tls(&self) -> ClientConfig {
        let mut own = self.tls_config.get_or_init(|| client_config(TrustStore::system())).clone();
        // Components must not share TLS sessions: a server could correlate them.
        own.resumption = Resumption::in_memory_sessions(limits::EGRESS_TLS_SESSIONS_MAX);
        own
    }
}

#[cfg(test)]
impl HttpContext {
    pub(super) fn trust_only_roots(&self, roots: TrustStore) {
        assert!(self.tls_config.set(client_config(roots)).is_ok(), "before the first connection");
    }
}

pub(super) fn client_config(store: TrustStore) -> ClientConfig {
    let mut config = Verification::Full(store).client_config();
    config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    config
}

/// Whether `address` belongs to this machine: the kernel uses it as the source address of a connection to itself, or
/// allows a bind. Sends no packet.
pub(crate) fn is_local_address(address: IpAddr) -> bool {
    let from = if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let source = || {
        let socket = UdpSocket::bind((from, 0))?;
        socket.connect((address, 9))?;
        socket.local_addr()
    };
    // For a secondary address the kernel picks the primary one as source. With `ip_nonlocal_bind` every bind succeeds;
    // a documentation address (RFC 5737, RFC 3849) detects that.
    let may_have = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    let unassigned = if address.is_ipv4() { IpAddr::from([192, 0, 2, 1]) } else { IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1]) };
    source().is_ok_and(|source| source.ip() == address) || may_have(address) && !may_have(unassigned)
}
