//! Opens connections to the targets of an upstream, with the resolver and the checks of egress. The caller limits their
//! number and the time to connect.

use std::{io, net::IpAddr, sync::Arc};

use model::{
    Code,
    egress::{Egress, Verdict},
    problem::chain,
    upstream::{Protocol, UpstreamTarget, UpstreamTls},
};
use outbound::{TrustStore, certificate_problem};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    net::TcpStream,
    runtime::Handle,
    sync::{OnceCell, Semaphore},
};
use tokio_rustls::TlsConnector;

use super::{
    connector::{ConnectError, Connector},
    destination::{Destination, EgressDenial},
    http_context::{HttpContext, client_config},
    resolver::ResolverFailure,
    stream::EgressStream,
};

/// The connector of one upstream.
pub struct TargetConnector {
    egress: Arc<Egress>,
    connector: Connector,
    http_context: Arc<HttpContext>,
    tls: UpstreamTls,
    http1_config: OnceCell<Arc<ClientConfig>>,
    http2_config: OnceCell<Arc<ClientConfig>>,
}

/// Why a target has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({code})")]
pub struct TargetError {
    /// One of the codes of upstreams.
    pub code: Code,
    /// Does not name the target, and is the same for the same cause.
    pub message: String,
}

impl TargetError {
    /// An error with `code`.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl TargetConnector {
    pub(crate) fn new(egress: Egress, tls: UpstreamTls, http_context: Arc<HttpContext>) -> Self {
        let egress = Arc::new(egress);
        // It only resolves and checks, so it needs no connection permits.
        let connector = Connector::new(egress.clone(), http_context.clone(), Handle::current(), Arc::new(Semaphore::new(0)));
        Self { egress, connector, http_context, tls, http1_config: OnceCell::new(), http2_config: OnceCell::new() }
    }

    /// The current addresses of `target`, which are not checked yet. Empty if its name does not exist.
    ///
    /// # Errors
    /// No rule allows the target, or the resolver fails.
    pub async fn resolve(&self, target: &UpstreamTarget) -> Result<Vec<IpAddr>, TargetError> {
        let destination = destination(target);
        if destination.decide(&self.egress) == Verdict::Denied {
            return Err(target_error(ConnectError::Denied(EgressDenial::NoRule)));
        }
        if let Some(address) = destination.address() {
            return Ok(vec![address]);
        }
        let failure = |error: &io::Error| error.get_ref()?.downcast_ref::<ResolverFailure>().copied();
        match self.connector.resolve(destination.host).await.unwrap_or(Err(ConnectError::TaskEnded)) {
            Err(ConnectError::Lookup(error)) if failure(&error) == Some(ResolverFailure::UnknownName) => Ok(Vec::new()),
            resolved => resolved.map_err(target_error),
        }
    }

    /// Connects to `address`, to which `target` has resolved.
    ///
    /// # Errors
    /// The address is not allowed or not reachable.
    pub async fn connect(&self, target: &UpstreamTarget, address: IpAddr) -> Result<TcpStream, TargetError> {
        let destination = destination(target);
        self.connector.check_address(&destination, address).await.map_err(target_error)?;
        let unreachable = |error| target_error(ConnectError::Connect(error));
        let tcp = TcpStream::connect((address.to_canonical(), destination.port)).await.map_err(unreachable)?;
        tcp.set_nodelay(true).map_err(unreachable)?;
        Ok(tcp)
    }

    /// Completes a connection from [`Self::connect`], with TLS if `target` needs it. Unlike TCP, this waits for the server's process.
    ///
    /// # Errors
    /// The TLS handshake fails.
    pub async fn handshake(&self, target: &UpstreamTarget, tcp: TcpStream, protocol: Protocol) -> Result<EgressStream, TargetError> {
        if !target.is_https() {
            return Ok(EgressStream::plain(tcp, None));
        }
        let name = self.tls.server_name.clone().unwrap_or_else(|| target.host());
        let name = ServerName::try_from(name).map_err(|error| TargetError::new(Code::E0522, error.to_string()))?;
        let (config, alpn) = match protocol {
            Protocol::Http1 => (&self.http1_config, &b"http/1.1"[..]),
            Protocol::Http2 => (&self.http2_config, &b"h2"[..]),
        };
        let config = config.get_or_try_init(|| self.tls_config(alpn)).await.map_err(target_error)?;
        let tls = TlsConnector::from(config.clone()).connect(name, tcp).await.map_err(handshake_error)?;
        if protocol == Protocol::Http2 && tls.get_ref().1.alpn_protocol() != Some(alpn) {
            return Err(TargetError::new(Code::E0522, "the server does not offer HTTP/2"));
        }
        Ok(EgressStream::tls(tls, None))
    }

    async fn tls_config(&self, alpn: &[u8]) -> Result<Arc<ClientConfig>, ConnectError> {
        let mut config = if let Some(pem) = &self.tls.ca {
            client_config(TrustStore::from_pem(pem.as_bytes()))
        } else {
            let http_context = self.http_context.clone();
            tokio::task::spawn_blocking(move || http_context.tls()).await.map_err(|_| ConnectError::TaskEnded)?
        };
        config.alpn_protocols = vec![alpn.to_vec()];
        Ok(Arc::new(config))
    }
}

fn destination(target: &UpstreamTarget) -> Destination {
    Destination { scheme: target.rule().scheme, host: target.host(), port: target.port() }
}

fn handshake_error(error: io::Error) -> TargetError {
    match certificate_problem(&error, "`upstream.tls.ca`") {
        Some(problem) => TargetError::new(Code::E0522, problem),
        None => target_error(ConnectError::Tls(error)),
    }
}

fn target_error(error: ConnectError) -> TargetError {
    match error {
        ConnectError::Denied(denial) => TargetError::new(
            Code::E0525,
            match denial {
                EgressDenial::NoRule => "components have no egress in a restore drill".to_owned(),
                EgressDenial::Address { address, why, .. } => format!("it resolves to {address}, which is {why}"),
                EgressDenial::Blocked { address } => format!("this port of {address} belongs to the cluster itself"),
                EgressDenial::PossiblyBlocked { address } => {
                    format!("{address} may be a node of the cluster whose name cannot be resolved")
                }
            },
        ),
        ConnectError::Connect(cause) if cause.kind() == io::ErrorKind::ConnectionRefused => {
            TargetError::new(Code::E0521, "connection refused")
        }
        ConnectError::Tls(_) => TargetError::new(Code::E0522, chain(&error)),
        _ => TargetError::new(Code::E0521, chain(&error)),
    }
}
