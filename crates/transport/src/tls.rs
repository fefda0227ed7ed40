//! rustls configuration shared by both sides. Built for every connection, so that it has the current certificate and
//! member list.

use std::{
    fmt,
    sync::{Arc, LazyLock, OnceLock},
};

use model::id::Timestamp;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
    time_provider::TimeProvider,
};
use tokio::net::TcpStream;

use crate::{certificate::unix_time, clock::Clock, digest::KeyDigest, identity::NodeIdentity, refusal::CertificateRefusal};

/// A TLS stream of either side.
pub type Stream<S = TcpStream> = tokio_rustls::TlsStream<S>;

/// The other end of an accepted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A client without a certificate: a joining node or a user, authorized by a token.
    Anonymous,
    Node(VerifiedPeer),
}

/// An authenticated node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedPeer {
    pub identity: NodeIdentity,
    pub key: KeyDigest,
}

/// The protocol inside TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Http1,
    Http2,
}

impl Protocol {
    pub(crate) fn alpn(self) -> Vec<u8> {
        match self {
            Self::Http1 => b"http/1.1".to_vec(),
            Self::Http2 => b"h2".to_vec(),
        }
    }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

pub(crate) fn provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

/// Finds a TLS alert in the chain of error sources.
pub(crate) fn alert_in(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(Error::AlertReceived(alert)) = error.downcast_ref() {
            return Some(format!("{alert:?}"));
        }
        // `io::Error::source` skips the inner error itself.
        let inner = error.downcast_ref::<std::io::Error>().and_then(|error| error.get_ref());
        next = inner.map(|inner| inner as &(dyn std::error::Error + 'static)).or_else(|| error.source());
    }
    None
}

/// Explains an alert to operators. The peer sends no other reason.
pub(crate) fn describe_alert(alert: &str) -> String {
    let means = match alert {
        "CertificateRevoked" => "this node was removed from the cluster",
        "CertificateExpired" => {
            "this node's certificate is not valid now, and the peer does not list this node as a member; check both clocks"
        }
        "UnknownCA" => "it belongs to another cluster, or has replaced the CA that signed this node's certificate",
        "AccessDenied" => "it has a different key registered for this node",
        "CertificateRequired" => "it accepts only nodes, and this client presented no certificate",
        _ => return format!("it ended the handshake with the alert {alert}"),
    };
    means.to_owned()
}

#[derive(Debug)]
pub(crate) struct RustlsClock(pub(crate) Arc<dyn Clock>);

impl TimeProvider for RustlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.0.now()))
    }
}

/// Verifies the first certificate of a chain; the second argument has the others.
type VerifyFn<T> = dyn Fn(&CertificateDer<'_>, &[CertificateDer<'_>], Timestamp) -> Result<T, CertificateRefusal> + Send + Sync;

/// Verifies the peer of one connection and keeps the result, which rustls would not return.
pub(crate) struct Verifier<T> {
    verify_fn: Box<VerifyFn<T>>,
    clock: Arc<dyn Clock>,
    hints: Vec<DistinguishedName>,
    is_required: bool,
    result: OnceLock<Result<T, CertificateRefusal>>,
}

impl<T: Clone> Verifier<T> {
    /// For one connection. `hints` are the authority names sent to clients.
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        verify_fn: impl Fn(&CertificateDer<'_>, &[CertificateDer<'_>], Timestamp) -> Result<T, CertificateRefusal> + Send + Sync + 'static,
    ) -> Self {
        Self { verify_fn: Box::new(verify_fn), clock, hints: Vec::new(), is_required: true, result: OnceLock::new() }
    }

    /// Accepts a peer without a certificate.
    pub(crate) fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    /// `None` if no certificate was presented.
    pub(crate) fn result(&self) -> Option<Result<T, CertificateRefusal>> {
        self.result.get().cloned()
    }

    fn verify(&self, first: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), Error> {
        let verified = (self.verify_fn)(first, others, self.clock.now());
        let result = verified.as_ref().map(|_| ()).map_err(CertificateRefusal::to_tls);
        // A handshake has one certificate per side.
        match self.result.set(verified) {
            Ok(()) => result,
            Err(_) => Err(Error::General("a second certificate in one handshake".to_owned())),
        }
    }

    fn signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &PROVIDER.signature_verification_algorithms)
    }
}

impl<T> fmt::Debug for Verifier<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Verifier")
    }
}

fn no_tls12() -> Error {
    Error::General("TLS 1.2 is not supported between nodes".to_owned())
}

impl<T: Clone + Send + Sync + 'static> ServerCertVerifier for Verifier<T> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

impl<T: Clone + Send + Sync + 'static> ClientCertVerifier for Verifier<T> {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
