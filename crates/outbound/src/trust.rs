//! Decides which server certificates are accepted, for all TLS connections to servers outside the cluster.

use std::{error::Error as StdError, io, sync::Arc, time::Duration};

use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use webpki::{EndEntityCert, RawPublicKeyEntity};
use x509_parser::{certificate::Validity, oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME, parse_x509_certificate, x509::X509Version};

/// A server does not say why it ends a handshake.
const INCOMPATIBLE: &str = "the TLS handshake failed; the server must support TLS 1.3, or TLS 1.2 with ECDHE and an AEAD cipher, must not require \
    a client certificate, and needs a key of type RSA (2048 to 8192 bits), ECDSA P-256, ECDSA P-384 or Ed25519";

/// Trusted CA certificates and server certificates.
#[derive(Debug, Clone)]
pub struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

/// What a client verifies about the certificate of a server.
#[derive(Debug, Clone)]
pub enum Verification {
    /// The issuer, the dates and the host name.
    Full(TrustStore),
    /// Like `Full`, but any certificate without alternative names may have the host as its common name, as in libpq.
    FullWithCommonName(TrustStore),
    /// The issuer and the dates.
    WithoutName(TrustStore),
    /// The connection is encrypted, but the server is not authenticated.
    Disabled,
}

#[derive(Debug)]
struct Verifier {
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The settings of a client that verifies servers against [`TrustStore::system`]. Blocks for some milliseconds.
pub fn tls_config() -> ClientConfig {
    Verification::Full(TrustStore::system()).client_config()
}

/// If a refused certificate or an incompatible server caused `error`: the reason and the remedy. `setting` names the trusted
/// certificates of the connection. Unlike the messages of rustls, the text does not contain the current time.
pub fn certificate_problem(error: &(dyn StdError + 'static), setting: &str) -> Option<String> {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    if let Some(Error::AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion) | Error::PeerIncompatible(_)) =
        error.downcast_ref()
    {
        return Some(INCOMPATIBLE.to_owned());
    }
    let Some(Error::InvalidCertificate(refusal)) = error.downcast_ref() else {
        // `source` of an I/O error skips the wrapped error.
        return match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(wrapped) => certificate_problem(wrapped, setting),
            None => certificate_problem(error.source()?, setting),
        };
    };
    Some(match refusal {
        CertificateError::ExpiredContext { .. } => "its certificate has expired".to_owned(),
        CertificateError::NotValidYetContext { .. } => "its certificate is not valid yet".to_owned(),
        CertificateError::NotValidForName => "its certificate is not valid for this host name".to_owned(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("its certificate is not signed by a trusted CA; add the CA certificate or the self-signed certificate to {setting}")
        }
        _ if is_ca_as_server(refusal) => format!("its certificate is a CA certificate; reissue it with CA:FALSE, or add it to {setting}"),
        _ => format!("invalid peer certificate: {refusal}"),
    })
}

impl TrustStore {
    /// The certificates of this machine, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`; the built-in Mozilla roots when there
    /// are none. Blocks for some milliseconds.
    pub fn system() -> Self {
        let native = rustls_native_certs::load_native_certs();
        for error in &native.errors {
            tracing::warn!(error = %error, "cannot read trusted certificates");
        }
        let mut store = Self::empty().with_certificates(native.certs);
        if store.is_empty() {
            tracing::warn!("no trusted certificates on this machine; outgoing TLS uses the built-in CA certificates");
            store.roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        store
    }

    /// Trusts no server.
    pub fn empty() -> Self {
        Self { certificates: Vec::new(), roots: RootCertStore::empty() }
    }

    /// Trusts only the valid certificates in `pem`.
    pub fn from_pem(pem: &[u8]) -> Self {
        Self::empty().with_pem(pem)
    }

    /// Also trusts the valid certificates in `pem`.
    pub fn with_pem(self, pem: &[u8]) -> Self {
        self.with_certificates(CertificateDer::pem_slice_iter(pem).flatten())
    }

    /// Whether no server is trusted.
    pub fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    fn with_certificates(mut self, certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        self.certificates.extend(certificates.into_iter().filter(|certificate| self.roots.add(certificate.clone()).is_ok()));
        self
    }
}

impl Verification {
    /// The settings of a client, without ALPN protocols.
    pub fn client_config(self) -> ClientConfig {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
        let provider = Arc::new(ring::default_provider());
        let verifier = Verifier { verification: self, algorithms: provider.signature_verification_algorithms };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("ring supports them");
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let store = match &self.verification {
            Verification::Full(store) | Verification::FullWithCommonName(store) | Verification::WithoutName(store) => store,
            Verification::Disabled => return Ok(ServerCertVerified::assertion()),
        };
        let is_exact_match = store.certificates.contains(certificate);
        if is_exact_match && let Ok((_, parsed)) = parse_x509_certificate(certificate) {
            check_dates(parsed.validity(), now)?;
        } else {
            let parsed = ParsedCertificate::try_from(certificate)?;
            match verify_server_cert_signed_by_trust_anchor(&parsed, &store.roots, intermediates, now, self.algorithms.all) {
                Err(Error::InvalidCertificate(refusal)) if is_ca_as_server(&refusal) && is_self_issued(certificate) => {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verified => verified?,
            }
        }
        match self.verification {
            Verification::WithoutName(_) => {}
            Verification::FullWithCommonName(_) if has_only_common_name(certificate, name) => {}
            _ if is_exact_match && has_only_common_name(certificate, name) => {}
            _ if is_exact_match && key_of_version_1(certificate).is_some() => return Err(CertificateError::NotValidForName.into()),
            _ => verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = key_of_version_1(certificate) else {
            return verify_tls12_signature(message, certificate, signature, &self.algorithms);
        };
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2 a scheme does not name its curve.
        let mut algorithms = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme).flat_map(|(_, all)| *all);
        let is_valid = algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match key_of_version_1(certificate) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_dates(validity: &Validity, time: UnixTime) -> Result<(), CertificateError> {
    let seconds = [validity.not_before, validity.not_after].map(|date| u64::try_from(date.timestamp()).unwrap_or(0));
    let [not_before, not_after] = seconds.map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after { Err(CertificateError::ExpiredContext { time, not_after }) } else { Ok(()) }
}

/// `openssl x509 -req` before 3.2 makes such certificates, and webpki does not read them.
fn key_of_version_1(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    (parsed.version == X509Version::V1).then(|| parsed.public_key().raw.to_vec().into())
}

fn is_ca_as_server(refusal: &CertificateError) -> bool {
    matches!(refusal, CertificateError::Other(other) if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)))
}

fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    EndEntityCert::try_from(certificate).is_ok_and(|parsed| parsed.issuer() == parsed.subject())
}

/// OpenSSL adds no alternative names by default. curl and libpq then compare the common name.
fn has_only_common_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return false };
    let common = parsed.subject.iter_common_name().next();
    parsed.extensions().iter().all(|extension| extension.oid != OID_X509_EXT_SUBJECT_ALT_NAME)
        && common.is_some_and(|common| common.as_slice().eq_ignore_ascii_case(name.to_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

    use super::*;

    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    fn params(is_ca: IsCa, common_name: &str, alternative_name: Option<&str>) -> CertificateParams {
        let mut params = CertificateParams::new(Vec::from_iter(alternative_name.map(str::to_owned))).unwrap();
        params.is_ca = is_ca;
        params.distinguished_name.push(DnType::CommonName, common_name);
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2040, 1, 1));
        params
    }

    /// Connects to `db.example` in `year`.
    #[track_caller]
    fn check(verification: Verification, certificate: &CertificateDer<'_>, year: u64, expected: &str) {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
        let verifier = Verifier { verification, algorithms: ring::default_provider().signature_verification_algorithms };
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        let outcome = match verifier.verify_server_cert(certificate, &[], &"db.example".try_into().unwrap(), &[], now) {
            Ok(_) => "accepted".to_owned(),
            Err(error) => certificate_problem(&io::Error::other(io::Error::other(error)), "SETTING").unwrap(),
        };
        assert!(outcome.contains(expected), "expected `{expected}`, found `{outcome}`");
    }

    #[test]
    fn a_self_signed_certificate_needs_an_exact_match_and_the_right_name_and_dates() {
        for is_ca in [CA, IsCa::NoCa] {
            for (common_name, alternative_name, year, expected) in [
                ("server", Some("db.example"), 2030, "accepted"),
                ("db.example", None, 2030, "accepted"),
                ("other.example", None, 2030, "not valid for name"),
                ("db.example", Some("other.example"), 2030, "not valid for name"),
                ("server", Some("db.example"), 2050, "has expired"),
                ("server", Some("db.example"), 2010, "not valid yet"),
            ] {
                let params = params(is_ca, common_name, alternative_name);
                let [trusted, lookalike] = [(); 2].map(|()| params.self_signed(&KeyPair::generate().unwrap()).unwrap());
                let verification = Verification::Full(TrustStore::from_pem(trusted.pem().as_bytes()));
                check(verification.clone(), trusted.der(), year, expected);
                check(verification, lookalike.der(), 2030, "self-signed certificate to SETTING");
            }
        }
    }

    #[test]
    fn an_exact_match_may_have_any_version_and_issuer() {
        let ca = CertifiedIssuer::self_signed(params(CA, "CA", None), KeyPair::generate().unwrap()).unwrap();
        for version in [1, 3] {
            for (name, year, expected) in [
                ("db.example", 2030, "accepted"),
                ("other.example", 2030, "not valid for"),
                ("db.example", 2050, "has expired"),
                ("db.example", 2010, "not valid yet"),
            ] {
                let issued = params(IsCa::NoCa, name, None).signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
                let mut der = issued.der().to_vec();
                if version == 1 {
                    // Removes the version field, and shortens the two sequences around it. An exact match needs no valid signature.
                    let field = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap();
                    der.drain(field..field + 5);
                    der[3] -= 5;
                    der[field - 1] -= 5;
                }
                let certificate = CertificateDer::from(der);
                check(Verification::Full(TrustStore::empty().with_certificates([certificate.clone()])), &certificate, year, expected);
                check(Verification::Full(TrustStore::empty()), &certificate, 2030, "certificate");
            }
        }
    }

    #[test]
    fn only_a_lasting_handshake_failure_names_the_supported_keys() {
        let problem = |alert| certificate_problem(&io::Error::other(Error::AlertReceived(alert)), "SETTING");
        assert!(problem(AlertDescription::HandshakeFailure).unwrap().contains("P-384"));
        assert_eq!(problem(AlertDescription::InternalError), None);
    }

    #[test]
    fn a_certificate_from_a_ca_is_verified_as_far_as_requested() {
        use Verification::{Disabled, Full, FullWithCommonName, WithoutName};
        let ca = CertifiedIssuer::self_signed(params(CA, "CA", None), KeyPair::generate().unwrap()).unwrap();
        let store = || TrustStore::from_pem(ca.pem().as_bytes());
        for (verification, is_ca, alternative_name, expected) in [
            (Full(store()), IsCa::NoCa, Some("db.example"), "accepted"),
            (Full(store()), IsCa::NoCa, None, "not valid for name"),
            (Full(store()), CA, Some("db.example"), "CA:FALSE"),
            (FullWithCommonName(store()), IsCa::NoCa, None, "accepted"),
            (FullWithCommonName(store()), IsCa::NoCa, Some("other.example"), "not valid for name"),
            (WithoutName(store()), IsCa::NoCa, Some("other.example"), "accepted"),
            (WithoutName(TrustStore::empty()), IsCa::NoCa, Some("db.example"), "not signed by a trusted CA"),
            (Disabled, CA, None, "accepted"),
        ] {
            let certificate = params(is_ca, "db.example", alternative_name).signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
            check(verification, certificate.der(), 2030, expected);
        }
    }
}
