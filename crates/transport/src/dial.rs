//! The client side of TLS connections between nodes: connects once with a timeout and verifies the peer.
//! [`crate::Channel`] retries.

use std::{fmt, io, sync::Arc, time::Duration};

use rustls::{
    ClientConfig,
    client::{Resumption, danger::ServerCertVerifier},
    pki_types::ServerName,
    sign::SingleCertAndKey,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

use crate::{
    certificate::TlsSide,
    clock::Clock,
    credentials::{Credentials, LiveCredentials},
    identity::{ClusterId, DOMAIN, NodeIdentity, Role, any_server_name},
    members::SharedMemberList,
    refusal::CertificateRefusal,
    tcp::connect_any,
    tls::{self, Protocol, RustlsClock, Stream, VerifiedPeer, Verifier},
    verify::{self, PresentedChain},
};

/// The peer to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// This node only.
    Node(NodeIdentity),
    /// Any server of the cluster.
    AnyServer,
}

impl ExpectedPeer {
    pub(crate) fn name(&self, cluster: ClusterId) -> String {
        match self {
            Self::Node(identity) => identity.name(),
            Self::AnyServer => any_server_name(cluster),
        }
    }

    pub(crate) fn check(&self, peer: VerifiedPeer) -> Result<VerifiedPeer, CertificateRefusal> {
        let is_expected = match self {
            Self::Node(identity) => *identity == peer.identity,
            Self::AnyServer => peer.identity.role == Role::Server,
        };
        let unexpected = || CertificateRefusal::UnexpectedPeer { expected: self.to_string(), found: peer.identity };
        if is_expected { Ok(peer) } else { Err(unexpected()) }
    }
}

impl fmt::Display for ExpectedPeer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(identity) => identity.fmt(out),
            Self::AnyServer => out.write_str("a server"),
        }
    }
}

/// Why a connection failed. No part of a request was sent.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("cannot find the address of {to}")]
    Resolve { to: String, source: io::Error },
    /// Refused or unreachable.
    #[error("cannot connect to {to}")]
    Connect { to: String, source: io::Error },
    #[error("{to} did not complete the connection within {within:?}")]
    Timeout { to: String, within: Duration },
    /// The peer's certificate was rejected.
    #[error("{to} was refused")]
    Refused {
        to: String,
        #[source]
        why: CertificateRefusal,
    },
    /// The peer rejected our certificate.
    #[error("{to} refused this node: {}", tls::describe_alert(alert))]
    RejectedByPeer {
        to: String,
        /// The TLS alert it sent.
        alert: String,
    },
    /// The peer does not speak TLS 1.3.
    #[error("{to} does not speak TLS 1.3 as nodes do; is it the right port?")]
    NotTls { to: String, source: io::Error },
    /// The peer disconnected.
    #[error("{to} closed the connection during the handshake")]
    Disconnected { to: String, source: io::Error },
    /// Our own key is not usable.
    #[error("this node's TLS settings cannot be used")]
    Settings(#[source] rustls::Error),
}

/// Connects to other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dialer {
    /// This node's certificate.
    pub credentials: LiveCredentials,
    /// The other nodes.
    pub members: SharedMemberList,
    pub clock: Arc<dyn Clock>,
    /// Time for connecting and handshake together; at most [`crate::HANDSHAKE_TIMEOUT`].
    pub connect_max: Duration,
}

impl Dialer {
    /// Connects to `to` (`host:port`) and verifies that `expected` answers.
    ///
    /// With TLS 1.3 this returns before the peer has verified our certificate. If the peer rejects it, the first read
    /// fails.
    pub async fn dial(&self, to: &str, expected: ExpectedPeer, protocol: Protocol) -> Result<(Stream, VerifiedPeer), DialError> {
        let within = self.connect_max;
        let dialed = async {
            let stream = connect(to, within).await?;
            self.handshake(stream, to, expected, protocol).await
        };
        timeout(within, dialed).await.map_err(|_| DialError::Timeout { to: to.to_owned(), within })?
    }

    /// The handshake over an existing stream to `to`, without a timeout.
    pub async fn handshake<S>(
        &self,
        stream: S,
        to: &str,
        expected: ExpectedPeer,
        protocol: Protocol,
    ) -> Result<(Stream<S>, VerifiedPeer), DialError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let credentials = self.credentials.current();
        let authorities = credentials.authorities().clone();
        let name = expected.name(authorities.cluster());
        let members = self.members.current();
        let verifier = Verifier::new(self.clock.clone(), move |certificate, intermediates, now| {
            let verified = verify::verify_peer(&authorities, &members, PresentedChain { certificate, intermediates }, TlsSide::Server, now);
            verified.and_then(|verified| expected.check(verified.peer))
        });
        client_handshake(
            stream,
            to,
            &name,
            ClientSettings { protocol, clock: self.clock.clone(), credentials: Some(credentials) },
            verifier,
        )
        .await
    }
}

/// Client settings of one handshake.
pub(crate) struct ClientSettings {
    pub(crate) protocol: Protocol,
    pub(crate) clock: Arc<dyn Clock>,
    /// `None` for a client without a certificate.
    pub(crate) credentials: Option<Credentials>,
}

/// Connects to the first reachable address of `to`.
pub(crate) async fn connect(to: &str, within: Duration) -> Result<TcpStream, DialError> {
    let deadline = Instant::now() + within;
    let addresses = lookup_host(to).await.map_err(|source| DialError::Resolve { to: to.to_owned(), source })?;
    connect_any(addresses.collect(), deadline).await.map_err(|source| DialError::Connect { to: to.to_owned(), source })
}

/// Returns the stream and the verifier's result.
pub(crate) async fn client_handshake<S, T>(
    stream: S,
    to: &str,
    name: &str,
    offer: ClientSettings,
    verifier: Verifier<T>,
) -> Result<(Stream<S>, T), DialError>
where
    S: AsyncRead + AsyncWrite + Unpin,
    T: Clone + Send + Sync + 'static,
{
    let verifier = Arc::new(verifier);
    let settings = settings(offer, verifier.clone()).map_err(DialError::Settings)?;
    let name = ServerName::try_from(name.to_owned()).or_else(|_| ServerName::try_from(DOMAIN.to_owned()));
    let name = name.map_err(|_| DialError::Settings(rustls::Error::General("no server name".to_owned())))?;
    let connected = TlsConnector::from(Arc::new(settings)).connect(name, stream).await;
    let to = to.to_owned();
    match (connected, verifier.result()) {
        (_, Some(Err(why))) => Err(DialError::Refused { to, why }),
        (Ok(stream), Some(Ok(result))) => Ok((stream.into(), result)),
        (Ok(_), None) => Err(DialError::Refused { to, why: CertificateRefusal::NoCertificate }),
        (Err(source), _) => Err(match (tls::alert_in(&source), source.get_ref()) {
            (Some(alert), _) => DialError::RejectedByPeer { to, alert },
            (None, Some(inner)) if inner.is::<rustls::Error>() => DialError::NotTls { to, source },
            (None, _) => DialError::Disconnected { to, source },
        }),
    }
}

fn settings(offer: ClientSettings, verifier: Arc<dyn ServerCertVerifier>) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_details(tls::provider(), Arc::new(RustlsClock(offer.clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut settings = match offer.credentials {
        Some(credentials) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(credentials.certified()))),
        None => builder.with_no_client_auth(),
    };
    settings.alpn_protocols = vec![offer.protocol.alpn()];
    // A resumed session sends no certificate, so the current member list would not be checked.
    settings.resumption = Resumption::disabled();
    Ok(settings)
}
