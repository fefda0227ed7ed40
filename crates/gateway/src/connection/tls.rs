//! TLS for clients: one listener with several certificates, which can be replaced while connections are open. Owns the
//! handshake and the settings of rustls; must never read a file.

use std::{
    io,
    net::TcpListener,
    sync::{Arc, OnceLock},
    time::Duration,
};

use certificates::CertificateSet;
use futures_util::FutureExt as _;
use rustls::{
    HandshakeKind, ProtocolVersion, ServerConfig,
    server::{Acceptor, ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    sync::{Semaphore, watch},
    time::{Instant, timeout_at},
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, server::TlsStream};

use crate::{limits::Limits, pending_secrets::PendingSecrets};

/// The TLS listener and its certificates.
#[derive(Debug)]
pub struct TlsConfig {
    /// The listening socket; HTTP/1.1 and HTTP/2 by ALPN.
    pub listener: TcpListener,
    /// The certificates in use. A new set applies to new handshakes; open connections stay.
    pub certificates: watch::Receiver<Arc<CertificateSet>>,
    /// The port at which clients reach the listener when a port mapping is in front: the target of redirects to HTTPS.
    pub advertised_port: Option<u16>,
}

/// The fatal alert `unrecognized_name` (RFC 6066, section 3) as a complete record: rustls would send `access_denied`,
/// which does not show the reason.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];

/// The response to plain HTTP on the TLS port.
const PLAIN_HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\nproxy-status: shoal; error=http_request_error; details=\"E0507\"\r\n\
content-type: text/plain; charset=utf-8\r\ncontent-length: 59\r\nconnection: close\r\n\r\n\
E0507: this port speaks TLS: use https:// in place of http\n";

/// Why a handshake failed. The labels belong to a metric, so the list is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandshakeFault {
    /// It exceeded the timeout.
    Timeout,
    /// The client disconnected.
    Left,
    /// The client sent plain HTTP.
    PlainHttp,
    /// The client sent malformed data.
    Malformed,
    /// No version, cipher or protocol in common.
    Incompatible,
    /// No certificate matches the requested server name.
    UnknownName,
    /// The client sent an alert, for example because it does not trust the certificate.
    ClientRefused,
    /// No handshake slot became free in time.
    Busy,
}

impl HandshakeFault {
    pub(crate) const ALL: [Self; 8] = [
        Self::Timeout,
        Self::Left,
        Self::PlainHttp,
        Self::Malformed,
        Self::Incompatible,
        Self::UnknownName,
        Self::ClientRefused,
        Self::Busy,
    ];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Left => "left",
            Self::PlainHttp => "plain_http",
            Self::Malformed => "malformed",
            Self::Incompatible => "incompatible",
            Self::UnknownName => "unknown_name",
            Self::ClientRefused => "client_refused",
            Self::Busy => "busy",
        }
    }

    fn from_io(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::AlertReceived(_)) => Self::ClientRefused,
            Some(rustls::Error::PeerIncompatible(_) | rustls::Error::NoApplicationProtocol) => Self::Incompatible,
            Some(_) => Self::Malformed,
            None => Self::Left,
        }
    }
}

/// A connection after its handshake.
#[derive(Debug)]
pub(crate) struct TlsConnection<T> {
    pub(crate) stream: TlsStream<BufReader<T>>,
    /// ALPN selected HTTP/2.
    pub(crate) is_h2: bool,
    /// `TLSv1.2` or `TLSv1.3`.
    pub(crate) version: &'static str,
    /// Resumed with a session ticket.
    pub(crate) resumed: bool,
}

/// Performs TLS handshakes.
pub(crate) struct TlsAcceptor {
    config: Arc<ServerConfig>,
    certificates: watch::Receiver<Arc<CertificateSet>>,
    /// Limits concurrent handshakes.
    handshake_slots: Semaphore,
    timeout: Duration,
}

impl TlsAcceptor {
    pub(crate) fn new(certificates: watch::Receiver<Arc<CertificateSet>>, limits: &Limits) -> Result<Self, rustls::Error> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let resolver = Arc::new(CurrentCertificates { certificates: certificates.clone() });
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_no_client_auth()
            .with_cert_resolver(resolver);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        config.ticketer = session_tickets()?;
        Ok(Self {
            config: Arc::new(config),
            certificates,
            handshake_slots: Semaphore::new(limits.handshakes_max),
            timeout: limits.handshake_timeout,
        })
    }

    /// Performs the handshake within its timeout. On failure the client has already received the reason.
    pub(crate) async fn accept<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: T,
        pending: Option<&PendingSecrets>,
    ) -> Result<TlsConnection<T>, HandshakeFault> {
        let mut deadline = Instant::now() + self.timeout;
        let late = |_| HandshakeFault::Timeout;
        let start = timeout_at(deadline, read_client_hello(stream)).await.map_err(late)??;
        if let Some(pending) = pending.filter(|pending| pending.include_certificate_for(start.client_hello().server_name())) {
            pending.ended.cancelled().await;
            deadline = Instant::now() + self.timeout;
        }
        // The rest costs processor time. A client that has not sent its ClientHello only holds a connection slot.
        let slot = timeout_at(deadline, self.handshake_slots.acquire()).await;
        let _slot = slot.ok().and_then(Result::ok).ok_or(HandshakeFault::Busy)?;
        if self.certificates.borrow().key_for(start.client_hello().server_name()).is_none() {
            return Err(reject_unknown_name(start, deadline).await);
        }
        let stream = timeout_at(deadline, start.into_stream(self.config.clone())).await.map_err(late)?;
        let stream = stream.map_err(|error| HandshakeFault::from_io(&error))?;
        let (_, session) = stream.get_ref();
        let is_h2 = session.alpn_protocol() == Some(b"h2");
        let version = if session.protocol_version() == Some(ProtocolVersion::TLSv1_2) { "TLSv1.2" } else { "TLSv1.3" };
        let resumed = session.handshake_kind() == Some(HandshakeKind::Resumed);
        Ok(TlsConnection { stream, is_h2, version, resumed })
    }
}

/// One ticketer per process: sessions resume at any listener and after a change of certificates, and the server name is
/// checked again.
fn session_tickets() -> Result<Arc<dyn rustls::server::ProducesTickets>, rustls::Error> {
    static TICKETS: OnceLock<Arc<dyn rustls::server::ProducesTickets>> = OnceLock::new();
    if let Some(tickets) = TICKETS.get() {
        return Ok(tickets.clone());
    }
    let tickets = rustls::crypto::ring::Ticketer::new()?;
    Ok(TICKETS.get_or_init(|| tickets).clone())
}

/// Reads the ClientHello.
async fn read_client_hello<T: AsyncRead + AsyncWrite + Unpin>(stream: T) -> Result<StartHandshake<BufReader<T>>, HandshakeFault> {
    // For a look at the first byte: all later reads are larger than the buffer, and bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    let Ok(&[first]) = stream.fill_buf().await else { return Err(HandshakeFault::Left) };
    if first.is_ascii_uppercase() {
        return Err(reject_plain_http(stream.into_inner()).await);
    }
    LazyConfigAcceptor::new(Acceptor::default(), stream).await.map_err(|error| HandshakeFault::from_io(&error))
}

/// Sends an explanation to a client that uses plain HTTP.
async fn reject_plain_http(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> HandshakeFault {
    // Reads first: closing a socket with unread data resets it, and the response is lost.
    let mut request = [0; 4096];
    let _ = stream.read(&mut request).now_or_never();
    let _ = stream.write_all(PLAIN_HTTP).await;
    let _ = stream.shutdown().await;
    HandshakeFault::PlainHttp
}

/// Sends the alert for an unknown server name.
async fn reject_unknown_name(start: StartHandshake<impl AsyncRead + AsyncWrite + Unpin>, deadline: Instant) -> HandshakeFault {
    let mut stream = start.io;
    let alert = async {
        stream.write_all(&UNRECOGNIZED_NAME).await?;
        stream.shutdown().await
    };
    // A client that disconnected does not need the alert.
    let _ = timeout_at(deadline, alert).await;
    HandshakeFault::UnknownName
}

/// Resolves the certificate from the current set at each handshake.
struct CurrentCertificates {
    certificates: watch::Receiver<Arc<CertificateSet>>,
}

impl ResolvesServerCert for CurrentCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.certificates.borrow().key_for(hello.server_name()).cloned()
    }
}

impl std::fmt::Debug for CurrentCertificates {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("CurrentCertificates").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_response_has_the_right_content_length() {
        let text = std::str::from_utf8(PLAIN_HTTP).expect("ASCII");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{}", body.len());
    }

    #[test]
    fn handshake_faults_have_unique_labels() {
        let mut words = HandshakeFault::ALL.map(HandshakeFault::label);
        words.sort_unstable();
        assert!(words.windows(2).all(|pair| pair[0] != pair[1]));
        let broken = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let untrusted = broken(rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA));
        assert_eq!(HandshakeFault::from_io(&untrusted), HandshakeFault::ClientRefused);
        assert_eq!(HandshakeFault::from_io(&broken(rustls::Error::NoApplicationProtocol)), HandshakeFault::Incompatible);
        assert_eq!(HandshakeFault::from_io(&broken(rustls::Error::DecryptError)), HandshakeFault::Malformed);
        assert_eq!(HandshakeFault::from_io(&io::ErrorKind::UnexpectedEof.into()), HandshakeFault::Left);
    }
}
