//! Which certificate of a database is accepted.

use std::sync::Arc;

use model::provider::SslMode;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};

/// Trusts `authority` in PEM, or else the authorities of this machine. Blocks for some milliseconds.
pub(crate) fn config(mode: SslMode, authority: Option<&str>) -> Result<ClientConfig, String> {
    let provider = Arc::new(ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("ring supports them");
    let builder = match (mode, authority) {
        (SslMode::Disable | SslMode::Require, None) => {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { trusted: None, algorithms }))
        }
        (SslMode::Disable | SslMode::Require, Some(_)) => return Err("`ca.crt` of its Secret needs sslmode=verify-full".to_owned()),
        (SslMode::VerifyFull, None) => builder.with_root_certificates(outbound::root_certificates()),
        (SslMode::VerifyFull, Some(pem)) => {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { trusted: Some(Trusted::parse(pem)?), algorithms }))
        }
    };
    Ok(builder.with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    /// None for `sslmode=require`, which encrypts and does not ask who answers.
    trusted: Option<Trusted>,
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
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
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
        let verifier = Verifier { trusted: Some(trusted), algorithms: ring::default_provider().signature_verification_algorithms };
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
