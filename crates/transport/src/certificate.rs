//! Reads certificates: the authority's own, and the validity of any.

use std::{sync::Arc, time::Duration};

use model::id::Timestamp;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

use crate::{
    digest::{AuthorityDigest, KeyDigest},
    identity::{ClusterId, parse_authority},
    limits::BACKDATE,
};

/// `id-kp-serverAuth` (RFC 5280). Required here; webpki's own constant also accepts certificates without a purpose.
const FOR_SERVERS: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];

/// `id-kp-clientAuth` (RFC 5280).
const FOR_CLIENTS: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the certificate cannot be read: {0}")]
    Malformed(String),
    /// Not the certificate of a cluster's authority.
    #[error("the certificate is not a Shoal cluster's CA certificate")]
    NotAnAuthority,
}

/// The side of a connection that presents the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsSide {
    Server,
    Client,
}

impl TlsSide {
    pub(crate) fn usage(self) -> KeyUsage {
        match self {
            Self::Server => KeyUsage::required(FOR_SERVERS),
            Self::Client => KeyUsage::required(FOR_CLIENTS),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl Validity {
    /// Reads the validity period of a certificate in DER, without verifying the certificate.
    pub(crate) fn of(der: &[u8]) -> Result<Self, CertificateError> {
        let (_, certificate) = parse_x509_certificate(der).map_err(|error| CertificateError::Malformed(error.to_string()))?;
        let validity = certificate.validity();
        let convert = |time: ASN1Time| Timestamp(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000));
        Ok(Self { not_before: convert(validity.not_before), not_after: convert(validity.not_after) })
    }

    /// The time to renew: half of the lifetime, counted from the creation, which is later than `not_before`.
    pub fn renew_at(&self) -> Timestamp {
        let backdate = u64::try_from(BACKDATE.as_millis()).unwrap_or(u64::MAX);
        let made = self.not_before.0.saturating_add(backdate).min(self.not_after.0);
        Timestamp(made + (self.not_after.0 - made) / 2)
    }
}

/// The certificate of a cluster's authority. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AuthorityCertificate(Arc<Anchor>);

#[derive(Debug)]
struct Anchor {
    der: CertificateDer<'static>,
    trust: TrustAnchor<'static>,
    cluster: ClusterId,
    digest: AuthorityDigest,
}

/// Compares the whole certificate.
impl PartialEq for AuthorityCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.digest() == other.digest()
    }
}

impl Eq for AuthorityCertificate {}

impl AuthorityCertificate {
    /// Reads a certificate in DER. Does not prove that it can be trusted; compare its digest.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        let der = CertificateDer::from(der.to_vec());
        let malformed = |error: webpki::Error| CertificateError::Malformed(error.to_string());
        let trust = webpki::anchor_from_trusted_cert(&der).map_err(malformed)?.to_owned();
        let cluster = {
            let certificate = EndEntityCert::try_from(&der).map_err(malformed)?;
            certificate.valid_dns_names().find_map(parse_authority).ok_or(CertificateError::NotAnAuthority)?
        };
        let digest = AuthorityDigest::of(&der);
        Ok(Self(Arc::new(Anchor { der, trust, cluster, digest })))
    }

    pub fn der(&self) -> &[u8] {
        &self.0.der
    }

    /// SHA-256 of the whole certificate, as in join tokens and pins.
    pub fn digest(&self) -> AuthorityDigest {
        self.0.digest
    }

    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }

    /// For warnings only: an expired authority does not lead to rejections.
    pub fn validity(&self) -> Result<Validity, CertificateError> {
        Validity::of(&self.0.der)
    }

    pub(crate) fn for_tls(&self) -> &CertificateDer<'static> {
        &self.0.der
    }

    /// Checks signature, purpose and validity of `certificate` at `at`.
    pub(crate) fn verify(&self, certificate: &EndEntityCert<'_>, side: TlsSide, at: Timestamp) -> Result<(), webpki::Error> {
        self.verify_at(certificate, side, unix_time(at))
    }

    /// Verifies `certificate` over the cross-signed certificates `between` and returns the key that signed it.
    pub(crate) fn verify_cross_signed(
        &self,
        certificate: &EndEntityCert<'_>,
        between: &[CertificateDer<'_>],
        side: TlsSide,
        at: UnixTime,
    ) -> Result<KeyDigest, webpki::Error> {
        let trusted = [self.0.trust.clone()];
        let path = certificate.verify_for_usage(&[webpki::ring::ECDSA_P256_SHA256], &trusted, between, at, side.usage(), None, None)?;
        let signer = path.intermediate_certificates().next().ok_or(webpki::Error::UnknownIssuer)?;
        Ok(KeyDigest::of(&signer.subject_public_key_info()))
    }

    pub(crate) fn verify_at(&self, certificate: &EndEntityCert<'_>, side: TlsSide, at: UnixTime) -> Result<(), webpki::Error> {
        let trusted = [self.0.trust.clone()];
        certificate.verify_for_usage(&[webpki::ring::ECDSA_P256_SHA256], &trusted, &[], at, side.usage(), None, None).map(|_| ())
    }
}

pub(crate) fn timestamp(at: UnixTime) -> Timestamp {
    Timestamp(at.as_secs().saturating_mul(1000))
}

pub(crate) fn unix_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(at.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renews_certificate_after_half_its_lifetime() {
        let hour = 3_600_000;
        let check = |not_before: u64, not_after: u64, expected: u64| {
            let validity = Validity { not_before: Timestamp(not_before * hour), not_after: Timestamp(not_after * hour) };
            assert_eq!(validity.renew_at(), Timestamp(expected * hour), "{not_before}..{not_after}");
        };
        check(98, 124, 112);
        check(100, 104, 103);
        // Shorter than [`BACKDATE`]: renewed at once.
        check(100, 101, 101);
        check(0, 0, 0);
    }

    #[test]
    fn rejects_certificate_of_no_authority() {
        assert!(matches!(AuthorityCertificate::from_der(b"no certificate"), Err(CertificateError::Malformed(_))));
        let key = rcgen::KeyPair::generate().expect("a key");
        let other = rcgen::CertificateParams::new(vec!["api.example.com".to_owned()]).expect("a name").self_signed(&key).expect("signed");
        assert_eq!(AuthorityCertificate::from_der(other.der()).err(), Some(CertificateError::NotAnAuthority));
    }
}
