//! Which certificate of a database is accepted.

use std::sync::Arc;

use model::provider::SslMode;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use webpki::RawPublicKeyEntity;
use x509_cert::{
    Version,
    der::{
        Decode as _, Encode as _,
        oid::db::{rfc4519::COMMON_NAME, rfc5280::ID_CE_SUBJECT_ALT_NAME},
    },
};

/// Trusts `authority` in PEM, or else the authorities of this machine. Blocks for some milliseconds.
pub(crate) fn config(mode: SslMode, authority: Option<&str>) -> Result<ClientConfig, String> {
    let provider = Arc::new(ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("ring supports them");
    let builder = match (mode, authority) {
        (SslMode::Disable, Some(_)) => return Err("`ca.crt` of its Secret needs TLS: remove sslmode=disable".to_owned()),
        // Anybody gets a certificate for some host from a public authority.
        (SslMode::VerifyCa, None) => return Err("sslmode=verify-ca needs `ca.crt` in its Secret".to_owned()),
        (SslMode::VerifyFull, None) => builder.with_root_certificates(outbound::root_certificates()),
        // As in libpq, `require` with an authority is `verify-ca`.
        _ => {
            let verifier =
                Verifier { trusted: authority.map(Trusted::parse).transpose()?, checks_name: mode == SslMode::VerifyFull, algorithms };
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    Ok(builder.with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    /// None for `sslmode=require`, which encrypts and does not ask who answers.
    trusted: Option<Trusted>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The certificates of `ca.crt`.
#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trusted {
    fn parse(pem: &str) -> Result<Self, String> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err("`ca.crt` of its Secret holds no certificate in PEM".to_owned());
        }
        Ok(Self { certificates, roots })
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
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &trusted.roots, intermediates, now, self.algorithms.all) {
            // `openssl req -x509` marks a self-signed certificate as an authority, which webpki refuses after it has checked the dates.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if trusted.certificates.contains(certificate) => {}
            verified => verified?,
        }
        if self.checks_name && !has_only_common_name(certificate, name) {
            verify_server_name(&parsed, name)?;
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

/// `openssl x509 -req` before 3.2 makes such certificates, and webpki does not read them.
fn key_of_version_1(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let fields = x509_cert::Certificate::from_der(certificate).ok()?.tbs_certificate;
    fields.subject_public_key_info.to_der().ok().filter(|_| fields.version == Version::V1).map(Into::into)
}

/// The certificates of PostgreSQL's manual have no alternative names, and libpq then compares the common name.
fn has_only_common_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let Ok(fields) = x509_cert::Certificate::from_der(certificate).map(|parsed| parsed.tbs_certificate) else { return false };
    let common = fields.subject.0.iter().flat_map(|names| names.0.iter()).find(|attribute| attribute.oid == COMMON_NAME);
    fields.extensions.iter().flatten().all(|extension| extension.extn_id != ID_CE_SUBJECT_ALT_NAME)
        && common.is_some_and(|common| common.value.value().eq_ignore_ascii_case(name.to_str().as_bytes()))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    fn self_signed_authority(last_year: i32) -> Certificate {
        let mut params = CertificateParams::new(["db.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(last_year, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn accepts_a_self_signed_authority_only_if_it_is_trusted_current_and_named() {
        let [current, expired, other] = [3000, 2000, 3000].map(self_signed_authority);
        let trusted = Trusted::parse(&(current.pem() + &expired.pem())).unwrap();
        let verifier =
            Verifier { trusted: Some(trusted), checks_name: true, algorithms: ring::default_provider().signature_verification_algorithms };
        let cases = [
            (&current, "db.example", true),
            (&current, "other.example", false),
            (&expired, "db.example", false),
            (&other, "db.example", false),
        ];
        for (position, (certificate, name, is_accepted)) in cases.into_iter().enumerate() {
            let verified = verifier.verify_server_cert(certificate.der(), &[], &name.try_into().unwrap(), &[], UnixTime::now());
            assert_eq!(verified.is_ok(), is_accepted, "case {position}: {verified:?}");
        }
    }
}
