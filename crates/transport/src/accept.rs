//! The server side of TLS connections: handshake with a timeout, and the authenticated caller. Authorization is up to
//! the callers.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use rustls::{
    ServerConfig,
    server::{NoServerSessionStorage, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    certificate::TlsSide,
    clock::Clock,
    credentials::{Credentials, LiveCredentials},
    limits::{CLOSE_DRAIN_BYTES_MAX, CLOSE_DRAIN_TIMEOUT},
    members::SharedMemberList,
    refusal::CertificateRefusal,
    tls::{self, Caller, Protocol, RustlsClock, Stream, VerifiedPeer, Verifier},
    verify::{self, PresentedChain},
};

/// Whether clients are asked for a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// For members and for nodes that join.
    Optional,
    /// For nodes only.
    Required,
    /// For users: a browser would ask them to choose one of their certificates.
    Disabled,
}

/// The response to HTTP without TLS.
const PLAIN_HTTP: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: 55\r\nconnection: close\r\n\r\n\
this port speaks TLS: use https:// in place of http://\n";

#[derive(Debug, Clone)]
pub struct AcceptorConfig {
    /// This node's certificate.
    pub credentials: LiveCredentials,
    /// The other nodes.
    pub members: SharedMemberList,
    pub clock: Arc<dyn Clock>,
    pub client_auth: ClientAuth,
    /// [`crate::HANDSHAKE_TIMEOUT`], except in tests.
    pub handshake_max: Duration,
}

/// Why a connection was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error("the handshake with {from} did not finish within {within:?}")]
    Timeout { from: SocketAddr, within: Duration },
    /// The client's certificate was rejected.
    #[error("{from} was refused")]
    Refused {
        from: SocketAddr,
        #[source]
        why: CertificateRefusal,
    },
    /// The client rejected our certificate.
    #[error("{from} refused this node's certificate ({alert}); it may pin the CA of another cluster, or one of the two clocks is wrong")]
    RejectedByPeer {
        from: SocketAddr,
        /// The TLS alert it sent.
        alert: String,
    },
    /// The client speaks HTTP without TLS, and received an explanation.
    #[error("{from} speaks plain HTTP on a port for TLS")]
    PlainHttp { from: SocketAddr },
    /// The client does not speak TLS 1.3.
    #[error("{from} does not speak TLS 1.3 as nodes do")]
    NotTls { from: SocketAddr, source: io::Error },
    /// The client disconnected.
    #[error("{from} disconnected during the handshake")]
    Disconnected { from: SocketAddr, source: io::Error },
    /// Our own key is not usable.
    #[error("this node's TLS settings cannot be used")]
    Settings(#[source] rustls::Error),
}

/// An accepted connection.
#[derive(Debug)]
pub struct Accepted<S> {
    /// Encrypted, with `caller` at the other end.
    pub stream: Stream<S>,
    pub caller: Caller,
    pub protocol: Protocol,
}

/// Accepts TLS connections. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Acceptor(Arc<AcceptorConfig>);

impl Acceptor {
    pub fn new(config: AcceptorConfig) -> Self {
        Self(Arc::new(config))
    }

    /// The handshake on an accepted TCP connection. Sets `TCP_NODELAY`, and answers plain HTTP with an explanation.
    pub async fn accept_tcp(&self, stream: TcpStream, from: SocketAddr) -> Result<Accepted<TcpStream>, AcceptError> {
        let within = self.0.handshake_max;
        let deadline = Instant::now() + within;
        let left = |source| AcceptError::Disconnected { from, source };
        stream.set_nodelay(true).map_err(left)?;
        let mut first = [0];
        let read = timeout_at(deadline, stream.peek(&mut first)).await.map_err(|_| AcceptError::Timeout { from, within })?;
        // A TLS connection starts with byte 22; HTTP/1 and HTTP/2 start with the capital letter of a method.
        if read.map_err(left)? == 1 && first[0].is_ascii_uppercase() {
            respond_to_plain_http(stream).await;
            return Err(AcceptError::PlainHttp { from });
        }
        self.handshake(stream, from, deadline).await
    }

    /// The handshake on any accepted connection.
    pub async fn accept<S>(&self, stream: S, from: SocketAddr) -> Result<Accepted<S>, AcceptError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.handshake(stream, from, Instant::now() + self.0.handshake_max).await
    }

    async fn handshake<S>(&self, stream: S, from: SocketAddr, deadline: Instant) -> Result<Accepted<S>, AcceptError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let within = self.0.handshake_max;
        let verifier = Arc::new(self.verifier());
        let settings = self.settings(&self.0.credentials.current(), verifier.clone()).map_err(AcceptError::Settings)?;
        let handshake = TlsAcceptor::from(Arc::new(settings)).accept(stream).into_fallible();
        let finished = timeout_at(deadline, handshake).await.map_err(|_| AcceptError::Timeout { from, within })?;
        let stream = match finished {
            Ok(stream) => stream,
            Err((error, stream)) => {
                drain_and_close(stream).await;
                return Err(accept_error(from, error, verifier.result()));
            }
        };
        let caller = match verifier.result() {
            Some(Ok(peer)) => Caller::Node(peer),
            Some(Err(why)) => return Err(AcceptError::Refused { from, why }),
            None => Caller::Anonymous,
        };
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(Protocol::Http2.alpn().as_slice());
        let protocol = if is_http2 { Protocol::Http2 } else { Protocol::Http1 };
        Ok(Accepted { stream: stream.into(), caller, protocol })
    }

    fn verifier(&self) -> Verifier<VerifiedPeer> {
        let authorities = self.0.credentials.current().authorities().clone();
        let members = self.0.members.current();
        let verifier = Verifier::new(self.0.clock.clone(), move |certificate, intermediates, now| {
            verify::verify_peer(&authorities, &members, PresentedChain { certificate, intermediates }, TlsSide::Client, now)
                .map(|verified| verified.peer)
        });
        if self.0.client_auth == ClientAuth::Required { verifier } else { verifier.optional() }
    }

    fn settings(&self, credentials: &Credentials, verifier: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, rustls::Error> {
        let builder = ServerConfig::builder_with_details(tls::provider(), Arc::new(RustlsClock(self.0.clock.clone())))
            .with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = match self.0.client_auth {
            ClientAuth::Disabled => builder.with_no_client_auth(),
            ClientAuth::Required | ClientAuth::Optional => builder.with_client_cert_verifier(verifier),
        };
        let mut settings = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(credentials.certified())));
        settings.alpn_protocols = vec![Protocol::Http2.alpn(), Protocol::Http1.alpn()];
        // A resumed session sends no certificate, so it would let a removed node in.
        settings.session_storage = Arc::new(NoServerSessionStorage {});
        settings.send_tls13_tickets = 0;
        Ok(settings)
    }
}

fn accept_error(from: SocketAddr, source: io::Error, result: Option<Result<VerifiedPeer, CertificateRefusal>>) -> AcceptError {
    if let Some(Err(why)) = result {
        return AcceptError::Refused { from, why };
    }
    match source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(alert)) => AcceptError::RejectedByPeer { from, alert: format!("{alert:?}") },
        Some(rustls::Error::NoCertificatesPresented) => AcceptError::Refused { from, why: CertificateRefusal::NoCertificate },
        Some(_) => AcceptError::NotTls { from, source },
        None => AcceptError::Disconnected { from, source },
    }
}

async fn respond_to_plain_http(mut stream: TcpStream) {
    // The client may be gone.
    let _ = timeout(CLOSE_DRAIN_TIMEOUT, stream.write_all(PLAIN_HTTP)).await;
    drain_and_close(stream).await;
}

/// Reads what is left before closing, so that the client receives the alert: closing a socket with unread bytes resets
/// the connection.
async fn drain_and_close<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    let drained = async {
        stream.shutdown().await?;
        let mut buffer = [0; 4096];
        let mut left = CLOSE_DRAIN_BYTES_MAX;
        while left > 0 {
            match stream.read(&mut buffer).await? {
                0 => break,
                read => left = left.saturating_sub(read),
            }
        }
        io::Result::Ok(())
    };
    // Best effort.
    let _ = timeout(CLOSE_DRAIN_TIMEOUT, drained).await;
}
