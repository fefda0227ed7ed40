//! A TLS client without I/O. As in Node.js, the runtime judges the certificate after the handshake and before any data.

use std::{
    cell::RefCell,
    io::{Read, Write},
    sync::Arc,
};

use rquickjs::convert::List;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};

use crate::binding::{Bytes, Fallible, Handle, Input, Object, export};

type Session = Handle<RefCell<ClientConnection>>;

/// Checks only that the server has the key of its certificate.
#[derive(Debug)]
struct KeyHolder;

pub fn install(host: &Object) {
    export!(host, tls(name: String, identity: Option<Input>, protocols: Vec<Input>, suites: Vec<u16>, groups: Vec<u16>) {
        Handle::new(RefCell::new(connect(name, identity.as_deref(), protocols, restricted(&suites, &groups))?))
    });
    export!(host, tlsReceive(session: Session, records: Input) { List(receive(&mut session.borrow_mut(), &records)?) });
    export!(host, tlsSend(session: Session, plain: Option<Input>) { Bytes(send(&mut session.borrow_mut(), plain.as_deref())?) });
    export!(host, tlsPeer(session: Session) {
        let session = session.borrow();
        session.peer_certificates().filter(|_| !session.is_handshaking()).map(|chain| {
            let suite = session.negotiated_cipher_suite().map(|suite| u16::from(suite.suite()));
            let group = session.negotiated_key_exchange_group().map(|group| u16::from(group.name()));
            List((copies(chain), suite, group, session.alpn_protocol().map(crate::text::from_latin1)))
        })
    });
    export!(host, tlsExport(session: Session, length: usize, label: Input, context: Option<Input>) {
        Bytes(session.borrow().export_keying_material(vec![0; length], &label, context.as_deref())?)
    });
    export!(host, rootCertificates() { copies(webpki_root_certs::TLS_SERVER_ROOT_CERTS) });
    export!(host, checkChain(session: Session, authorities: Input, trusts_public: bool) {
        check_chain(session.borrow().peer_certificates().unwrap_or_default(), &authorities, trusts_public)?
    });
}

fn copies(certificates: &[CertificateDer]) -> Vec<Bytes> {
    certificates.iter().map(|certificate| Bytes(certificate.to_vec())).collect()
}

/// Offers the cipher suites and groups with these IANA numbers, in this order. The suites determine the protocol versions.
fn restricted(suites: &[u16], groups: &[u16]) -> CryptoProvider {
    let all = provider();
    let cipher_suites = suites.iter().filter_map(|id| all.cipher_suites.iter().find(|suite| u16::from(suite.suite()) == *id));
    let kx_groups = groups.iter().filter_map(|id| all.kx_groups.iter().find(|group| u16::from(group.name()) == *id));
    CryptoProvider { cipher_suites: cipher_suites.copied().collect(), kx_groups: kx_groups.copied().collect(), ..provider() }
}

fn connect(name: String, identity: Option<&[u8]>, protocols: Vec<Input>, provider: CryptoProvider) -> Fallible<ClientConnection> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(KeyHolder));
    let mut config = match identity {
        Some(pem) => builder.with_client_auth_cert(certificates(pem)?, PrivateKeyDer::from_pem_slice(pem)?)?,
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.into_iter().map(Input::into_vec).collect();
    let mut session = ClientConnection::new(Arc::new(config), name.try_into()?)?;
    session.set_buffer_limit(None);
    Ok(session)
}

/// The plain text, and whether the server has closed.
fn receive(session: &mut ClientConnection, mut records: &[u8]) -> Fallible<(Bytes, bool)> {
    let (mut plain, mut has_closed) = (Vec::new(), false);
    while !records.is_empty() && !has_closed {
        session.read_tls(&mut records)?;
        let state = session.process_new_packets().map_err(|error| format!("EPROTO: {error}"))?;
        session.reader().take(state.plaintext_bytes_to_read() as u64).read_to_end(&mut plain)?;
        has_closed = state.peer_has_closed();
    }
    Ok((Bytes(plain), has_closed))
}

/// The records that are due after `plain`; without it the client closes.
fn send(session: &mut ClientConnection, plain: Option<&[u8]>) -> Fallible<Vec<u8>> {
    match plain {
        Some(plain) => session.writer().write_all(plain)?,
        None => session.send_close_notify(),
    }
    let mut records = Vec::new();
    while session.wants_write() {
        session.write_tls(&mut records)?;
    }
    Ok(records)
}

fn check_chain(chain: &[CertificateDer], authorities: &[u8], trusts_public: bool) -> Fallible<()> {
    let ((own, issuers), trusted) = (chain.split_first().ok_or("the server has sent no certificate")?, certificates(authorities)?);
    let mut roots = RootCertStore { roots: if trusts_public { webpki_roots::TLS_SERVER_ROOTS.to_vec() } else { Vec::new() } };
    roots.add_parsable_certificates(trusted.iter().cloned());
    match verify_server_cert_signed_by_trust_anchor(&own.try_into()?, &roots, issuers, UnixTime::now(), algorithms().all) {
        Ok(()) => Ok(()),
        // `openssl req -x509` marks a self-signed certificate as an authority. Its dates were checked before that.
        Err(Error::InvalidCertificate(CertificateError::Other(_))) if trusted.contains(own) => Ok(()),
        Err(error) => Err(format!("{}: {error}", code_of(&error)).into()),
    }
}

/// The code of OpenSSL. The runtime refines the last one.
fn code_of(error: &Error) -> &'static str {
    match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => "CERT_HAS_EXPIRED",
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => "CERT_NOT_YET_VALID",
        Error::InvalidCertificate(CertificateError::BadSignature) => "CERT_SIGNATURE_FAILURE",
        Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }) => "INVALID_PURPOSE",
        _ => "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
    }
}

fn certificates(pem: &[u8]) -> Fallible<Vec<CertificateDer<'static>>> {
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}

#[expect(deprecated, reason = "ring has no post-quantum algorithms, but it builds for WebAssembly")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

impl ServerCertVerifier for KeyHolder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, own, signed, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, own, signed, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
