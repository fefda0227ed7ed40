//! Opens connections of outgoing requests: resolve once, check every address, connect, TLS handshake. Sockets share its
//! resolver, checks and limits.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use model::egress::{Egress, Verdict};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    net::TcpStream,
    runtime::Handle,
    sync::{AcquireError, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::{
    cluster::PortPolicy,
    destination::{Destination, EgressDenial},
    http_context::{HttpContext, is_local_address},
    stream::EgressStream,
};
use crate::limits;

/// Connector of one component. Each connection is opened in a task of the main runtime, because the requesting guest
/// may be slow or gone.
#[derive(Clone)]
pub(crate) struct Connector(Arc<ConnectorInner>);

struct ConnectorInner {
    egress: Arc<Egress>,
    http_context: Arc<HttpContext>,
    executor: Handle,
    connections: Arc<Semaphore>,
    /// Limits concurrent DNS lookups of the component.
    lookups: Arc<Semaphore>,
    tls: OnceLock<Arc<ClientConfig>>,
}

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("the destination is denied")]
    Denied(EgressDenial),
    #[error("the name cannot be resolved")]
    Lookup(#[source] io::Error),
    #[error("the DNS lookup timed out")]
    LookupTimeout,
    #[error("too many concurrent DNS lookups")]
    LookupLimit,
    #[error("the name has no address")]
    NoAddress,
    #[error("too many connections are open")]
    Limit,
    #[error("the connection timed out")]
    Timeout,
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("the connecting task ended")]
    TaskEnded,
}

impl Connector {
    pub(super) fn new(egress: Arc<Egress>, http_context: Arc<HttpContext>, executor: Handle, connections: Arc<Semaphore>) -> Self {
        let lookups = Arc::new(Semaphore::new(limits::EGRESS_LOOKUPS_OF_COMPONENT_MAX));
        Self(Arc::new(ConnectorInner { egress, http_context, executor, connections, lookups, tls: OnceLock::new() }))
    }

    /// Looks `name` up in a task of the main runtime.
    pub(crate) fn resolve(&self, name: String) -> AbortOnDropHandle<Result<Vec<IpAddr>, ConnectError>> {
        let inner = Arc::clone(&self.0);
        AbortOnDropHandle::new(self.0.executor.spawn(async move { inner.resolve(&name).await }))
    }

    /// Whether a socket may connect to `address`, which the host of `destination` is or resolved to.
    pub(crate) async fn check_address(&self, destination: &Destination, address: IpAddr) -> Result<(), ConnectError> {
        let verdict = destination.decide(&self.0.egress);
        if verdict == Verdict::Denied {
            let cluster = self.0.http_context.cluster.policy_for_port(destination.port);
            return Err(ConnectError::Denied(destination.denial_without_rule(&cluster, is_local_address)));
        }
        let cluster = self.0.cluster_policy(destination.port).await?;
        destination.check_addresses(&verdict, &[address], &cluster, is_local_address).map(drop).map_err(ConnectError::Denied)
    }

    /// Counts a socket as a connection of the component and of the node; none if either has too many.
    pub(crate) fn try_reserve(&self) -> Option<[OwnedSemaphorePermit; 2]> {
        let own = Arc::clone(&self.0.connections).try_acquire_owned().ok()?;
        Some([own, Arc::clone(&self.0.http_context.connections).try_acquire_owned().ok()?])
    }

    pub(crate) fn executor(&self) -> &Handle {
        &self.0.executor
    }
}

impl tower::Service<Uri> for Connector {
    type Response = EgressStream;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<EgressStream, ConnectError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let ways = Arc::clone(&self.0);
        let executor = ways.executor.clone();
        Box::pin(async move {
            let connecting = async move {
                match timeout(limits::EGRESS_CONNECT_TIMEOUT_MAX, ways.connect(&uri)).await {
                    Ok(connected) => connected,
                    Err(_) => Err(ConnectError::Timeout),
                }
            };
            AbortOnDropHandle::new(executor.spawn(connecting)).await.unwrap_or(Err(ConnectError::TaskEnded))
        })
    }
}

impl ConnectorInner {
    async fn connect(&self, uri: &Uri) -> Result<EgressStream, ConnectError> {
        let destination = Destination::from_uri(uri).ok_or(ConnectError::NoAddress)?;
        let verdict = destination.decide(&self.egress);
        if verdict == Verdict::Denied {
            return Err(ConnectError::Denied(EgressDenial::NoRule));
        }
        let addresses = match destination.address() {
            Some(address) => vec![address],
            None => self.resolve(&destination.host).await?,
        };
        if addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        let cluster = self.cluster_policy(destination.port).await?;
        let judged = destination.check_addresses(&verdict, &addresses, &cluster, is_local_address).map_err(ConnectError::Denied)?;
        let closed = |_| ConnectError::Limit;
        let own = Arc::clone(&self.connections).acquire_owned().await.map_err(closed)?;
        let of_node = Arc::clone(&self.http_context.connections).acquire_owned().await.map_err(closed)?;
        let tcp = connect_any(&judged).await?;
        // Nagle's algorithm would delay small requests and responses.
        tcp.set_nodelay(true).map_err(ConnectError::Connect)?;
        let permits = Some([own, of_node]);
        if destination.scheme == model::egress::Scheme::Https {
            let name = server_name(&destination)?;
            let connector = TlsConnector::from(self.tls().await?);
            let tls = connector.connect(name, tcp).await.map_err(ConnectError::Tls)?;
            return Ok(EgressStream::tls(tls, permits));
        }
        Ok(EgressStream::plain(tcp, permits))
    }

    /// The cluster's policy for `port`, with resolved names.
    ///
    /// # Errors
    /// No DNS lookup permit was available. A guest could exhaust its permits on purpose, so cached addresses are not
    /// enough then.
    async fn cluster_policy(&self, port: u16) -> Result<PortPolicy, ConnectError> {
        let cluster = &self.http_context.cluster;
        let mut found = cluster.policy_for_port(port);
        for name in std::mem::take(&mut found.blocked_names) {
            let addresses = match self.resolve(&name).await {
                Err(ConnectError::LookupLimit) => return Err(ConnectError::LookupLimit),
                resolved => cluster.resolved_or_last(name, resolved.unwrap_or_default()),
            };
            found.is_unresolved |= addresses.is_empty();
            found.blocked.extend(addresses.iter().map(IpAddr::to_canonical));
        }
        Ok(found)
    }

    /// Looks the name up with the system resolver.
    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, ConnectError> {
        // The component's permit comes first, so that waiting for it does not hold a permit of the node.
        let permits = async {
            let own = Arc::clone(&self.lookups).acquire_owned().await?;
            Ok::<_, AcquireError>([own, Arc::clone(&self.http_context.lookups).acquire_owned().await?])
        };
        let Ok(Ok(permits)) = timeout(limits::EGRESS_LOOKUP_TIMEOUT, permits).await else { return Err(ConnectError::LookupLimit) };
        let host = host.to_owned();
        let http_context = Arc::clone(&self.http_context);
        let lookup = tokio::task::spawn_blocking(move || {
            // A lookup cannot be cancelled, so it keeps its permits until it ends.
            let _turns = permits;
            (http_context.resolver)(&host)
        });
        match timeout(limits::EGRESS_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(found)) => found.map_err(ConnectError::Lookup),
            Ok(Err(_)) => Err(ConnectError::TaskEnded),
            Err(_) => Err(ConnectError::LookupTimeout),
        }
    }

    async fn tls(&self) -> Result<Arc<ClientConfig>, ConnectError> {
        if let Some(tls) = self.tls.get() {
            return Ok(Arc::clone(tls));
        }
        let http_context = Arc::clone(&self.http_context);
        let made = tokio::task::spawn_blocking(move || http_context.tls()).await.map_err(|_| ConnectError::TaskEnded)?;
        Ok(Arc::clone(self.tls.get_or_init(|| Arc::new(made))))
    }
}

/// Tries the addresses in order. All but the last have a shorter timeout.
async fn connect_any(addresses: &[SocketAddr]) -> Result<TcpStream, ConnectError> {
    let mut failed = ConnectError::NoAddress;
    for (tried, address) in addresses.iter().enumerate() {
        let time_limit = if tried + 1 == addresses.len() {
            limits::EGRESS_CONNECT_TIMEOUT_MAX
        } else {
            Duration::min(limits::EGRESS_ADDRESS_TIMEOUT, limits::EGRESS_CONNECT_TIMEOUT_MAX)
        };
        match timeout(time_limit, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failed = ConnectError::Connect(error),
            Err(_) => failed = ConnectError::Timeout,
        }
    }
    Err(failed)
}

/// The certificate must match the host in the URL, not a resolved address.
fn server_name(destination: &Destination) -> Result<ServerName<'static>, ConnectError> {
    let host = destination.host.strip_suffix('.').unwrap_or(&destination.host);
    ServerName::try_from(host.to_owned()).map_err(|error| ConnectError::Tls(io::Error::other(error)))
}
