//! The cluster's certificate authority: creates node certificates. The callers decide which nodes get one.

use std::{net::IpAddr, str::FromStr, time::Duration};

use model::id::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, SanType,
    SerialNumber,
};
use rustls::pki_types::{CertificateDer, DnsName};
use webpki::EndEntityCert;

use crate::{
    certificate::{AuthorityCertificate, CertificateError},
    digest::{AuthorityDigest, KeyDigest},
    identity::{ClusterId, NodeIdentity, authority_name, is_reserved},
    key::{KeyError, KeyPair, PublicKey},
    limits::{AUTHORITY_LIFETIME, BACKDATE, NAMES_MAX, NODE_LIFETIME, RETIRED_MAX},
    seal::{ClusterKey, SealContext, SealError, Sealed},
    text,
};

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The key does not match the certificate.
    #[error("the key does not belong to the CA certificate")]
    KeyMismatch,
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The sealed key cannot be opened.
    #[error("cannot decrypt the CA key")]
    Sealed(#[from] SealError),
    /// The node belongs to another cluster.
    #[error("{identity} belongs to cluster {theirs}, but this CA belongs to cluster {ours}", theirs = identity.cluster)]
    WrongCluster { identity: NodeIdentity, ours: ClusterId },
    /// The successor belongs to another cluster.
    #[error("a CA of cluster {theirs} cannot replace the CA of cluster {ours}")]
    WrongSuccessor { theirs: ClusterId, ours: ClusterId },
    /// The name is not allowed in a certificate.
    #[error("`{name}` cannot be in a certificate of {identity}: {why}")]
    Name { name: String, identity: NodeIdentity, why: &'static str },
    #[error("{identity} asks for {names} names; a certificate has at most {NAMES_MAX}")]
    TooManyNames { identity: NodeIdentity, names: usize },
    /// rcgen failed.
    #[error("cannot create a certificate")]
    Make(#[source] rcgen::Error),
}

/// The contents of a certificate.
#[derive(Debug, Clone, Copy)]
pub struct IssueParams<'a> {
    pub identity: NodeIdentity,
    /// From [`PublicKey::from_request`].
    pub key: &'a PublicKey,
    /// Additional host names and IP addresses of the node, for browsers and other tools.
    pub names: &'a [String],
    /// The certificate is valid from [`BACKDATE`] before.
    pub now: Timestamp,
    /// Counted from `now`; [`crate::NODE_LIFETIME`] for nodes.
    pub lifetime: Duration,
}

/// A certificate authority with its private key.
#[derive(Debug, Clone)]
pub struct Authority {
    certificate: AuthorityCertificate,
    key: KeyPair,
}

impl Authority {
    /// Creates the authority of a new cluster.
    pub fn create(cluster: ClusterId, now: Timestamp) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate();
        let mut parameters = authority_parameters(cluster, now);
        parameters.subject_alt_names = vec![dns(authority_name(cluster)).map_err(AuthorityError::Make)?];
        let certificate = parameters.self_signed(&key).map_err(AuthorityError::Make)?;
        Self::from_parts(certificate.der(), key)
    }

    /// From its stored certificate (DER) and key.
    pub fn from_parts(certificate: &[u8], key: KeyPair) -> Result<Self, AuthorityError> {
        let read = AuthorityCertificate::from_der(certificate)?;
        if public_key_digest(read.for_tls())? != key.digest() {
            return Err(AuthorityError::KeyMismatch);
        }
        Ok(Self { certificate: read, key })
    }

    /// From its certificate (DER) and the sealed key in the replicated log.
    pub fn open(certificate: &[u8], sealed: &Sealed, cluster_key: &ClusterKey) -> Result<Self, AuthorityError> {
        let id = key_seal_id(AuthorityDigest::of(certificate));
        let pkcs8 = cluster_key.open(sealed, SealContext { id: &id, version: 1 })?;
        Self::from_parts(certificate, KeyPair::from_pkcs8(&pkcs8)?)
    }

    /// The private key, sealed for the replicated log.
    pub fn seal(&self, cluster_key: &ClusterKey) -> Sealed {
        let id = key_seal_id(self.digest());
        cluster_key.seal(&self.key.to_pkcs8(), SealContext { id: &id, version: 1 })
    }

    /// The certificate that nodes trust.
    pub fn certificate(&self) -> &AuthorityCertificate {
        &self.certificate
    }

    /// SHA-256 of the whole certificate.
    pub fn digest(&self) -> AuthorityDigest {
        self.certificate.digest()
    }

    pub fn cluster(&self) -> ClusterId {
        self.certificate.cluster()
    }

    /// Signs the key of the successor `next`. Peers that trust only this authority then accept certificates of `next`.
    /// Returns DER.
    pub fn cross_sign(&self, next: &Self, now: Timestamp) -> Result<Vec<u8>, AuthorityError> {
        let ours = self.cluster();
        let theirs = next.cluster();
        if ours != theirs {
            return Err(AuthorityError::WrongSuccessor { theirs, ours });
        }
        let mut parameters = authority_parameters(ours, now);
        // webpki requires the purpose of the last certificate in every intermediate one.
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Valid earlier than the certificates of `next`, even if the next signing server's clock is hours behind.
        parameters.not_before -= NODE_LIFETIME;
        let certificate = parameters.signed_by(&next.key.public(), &self.issuer()).map_err(AuthorityError::Make)?;
        Ok(certificate.der().to_vec())
    }

    /// Issues a certificate for a node, in DER.
    pub fn issue(&self, issue: &IssueParams<'_>) -> Result<Vec<u8>, AuthorityError> {
        let IssueParams { identity, key, names, now, lifetime } = *issue;
        let ours = self.cluster();
        if identity.cluster != ours {
            return Err(AuthorityError::WrongCluster { identity, ours });
        }
        if names.len() > NAMES_MAX {
            return Err(AuthorityError::TooManyNames { identity, names: names.len() });
        }
        let mut parameters = parameters(now, lifetime);
        parameters.distinguished_name.push(DnType::CommonName, identity.to_string());
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A node may be client or server.
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.subject_alt_names = vec![dns(identity.name()).map_err(AuthorityError::Make)?];
        for name in names {
            let wrong = |why| AuthorityError::Name { name: name.clone(), identity, why };
            parameters.subject_alt_names.push(subject_alt_name(name).map_err(wrong)?);
        }
        let certificate = parameters.signed_by(key, &self.issuer()).map_err(AuthorityError::Make)?;
        Ok(certificate.der().to_vec())
    }

    /// rcgen needs only the issuer's name and key usages, which follow from the cluster.
    fn issuer(&self) -> Issuer<'static, &KeyPair> {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = subject(self.cluster());
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Issuer::new(parameters, &self.key)
    }
}

/// SHA-256 of the public key in a certificate.
pub(crate) fn public_key_digest(certificate: &CertificateDer<'_>) -> Result<KeyDigest, CertificateError> {
    let read = EndEntityCert::try_from(certificate).map_err(|error| CertificateError::Malformed(error.to_string()))?;
    Ok(KeyDigest::of(&read.subject_public_key_info()))
}

/// The [`SealContext`] id of an authority's key.
fn key_seal_id(digest: AuthorityDigest) -> String {
    format!("authority/{digest}")
}

fn parameters(now: Timestamp, lifetime: Duration) -> CertificateParams {
    // Certificates have a resolution of one second.
    let seconds = Duration::from_secs(now.0 / 1000);
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let mut parameters = CertificateParams::default();
    parameters.not_before = epoch + seconds.saturating_sub(BACKDATE);
    parameters.not_after = epoch + seconds + lifetime;
    // Unique per certificate; rcgen would derive it from the key.
    parameters.serial_number = Some(SerialNumber::from_slice(&text::random::<16>()));
    parameters.distinguished_name = DistinguishedName::new();
    parameters.use_authority_key_identifier_extension = true;
    parameters
}

/// An authority may sign its successor, so the path length covers all remembered authorities.
fn authority_parameters(cluster: ClusterId, now: Timestamp) -> CertificateParams {
    const LINKS_MAX: u8 = RETIRED_MAX as u8;
    let mut parameters = parameters(now, AUTHORITY_LIFETIME);
    parameters.distinguished_name = subject(cluster);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(LINKS_MAX));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

/// The subject, shown by tools and referenced as the issuer.
pub(crate) fn subject(cluster: ClusterId) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, "Shoal");
    subject.push(DnType::CommonName, format!("cluster {cluster}"));
    subject
}

fn dns(name: String) -> Result<SanType, rcgen::Error> {
    Ok(SanType::DnsName(name.try_into()?))
}

/// A host name or IP address outside the reserved domain.
fn subject_alt_name(name: &str) -> Result<SanType, &'static str> {
    if let Ok(address) = IpAddr::from_str(name) {
        return Ok(SanType::IpAddress(address));
    }
    if is_reserved(name) {
        return Err("names in shoal.internal are reserved");
    }
    DnsName::try_from(name).map_err(|_| "it is neither a host name nor an IP address")?;
    dns(name.to_owned()).map_err(|_| "it is not a host name")
}

#[cfg(test)]
impl Authority {
    pub(crate) fn signer(&self) -> &KeyPair {
        &self.key
    }
}

#[cfg(test)]
mod tests;
