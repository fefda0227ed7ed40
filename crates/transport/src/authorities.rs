//! The certificate authorities a node trusts, those that were replaced, and the cross-signed certificates between them.
//! Newer sets replace older ones, never the reverse.

use std::{path::Path, sync::Arc};

use data_encoding::BASE64;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::{
    certificate::{AuthorityCertificate, CertificateError},
    digest::AuthorityDigest,
    files::{self, FileError},
    identity::ClusterId,
    limits::{FILE_BYTES_MAX, RETIRED_MAX},
};

#[derive(Debug, thiserror::Error)]
pub enum AuthoritiesError {
    /// A certificate cannot be read.
    #[error("one of the CAs cannot be used")]
    Certificate(#[from] CertificateError),
    /// A certificate is not valid base64.
    #[error("one of the CAs is not written as base64")]
    Encoding(#[source] data_encoding::DecodeError),
    /// No trusted authority, several clusters, or too many entries.
    #[error("invalid set of CAs: {0}")]
    Shape(&'static str),
    #[error(transparent)]
    File(#[from] FileError),
    /// The file contains something else.
    #[error("{path} is not a set of CAs")]
    Format { path: String, source: serde_json::Error },
}

/// The set as in files and messages. Certificates are DER in base64.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityList {
    /// The log index of the last change.
    pub version: u64,
    /// The first one signs new certificates.
    pub trusted: Vec<String>,
    /// Replaced authorities, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    /// Certificates of authorities, signed by their predecessors, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crosses: Vec<String>,
}

/// The authorities a node trusts. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Authorities(Arc<AuthoritySet>);

#[derive(Debug)]
struct AuthoritySet {
    version: u64,
    trusted: Vec<AuthorityCertificate>,
    retired: Vec<AuthorityCertificate>,
    crosses: Vec<CertificateDer<'static>>,
}

/// The parts of a set, in DER.
#[derive(Debug, Clone, Copy)]
pub struct AuthorityParts<'a> {
    /// See [`AuthorityList::version`].
    pub version: u64,
    /// See [`AuthorityList::trusted`].
    pub trusted: &'a [&'a [u8]],
    /// See [`AuthorityList::retired`].
    pub retired: &'a [&'a [u8]],
    /// See [`AuthorityList::crosses`].
    pub crosses: &'a [&'a [u8]],
}

impl Authorities {
    /// Fails without a trusted authority, or if the certificates belong to several clusters.
    pub fn new(parts: &AuthorityParts<'_>) -> Result<Self, AuthoritiesError> {
        let read = |list: &[&[u8]]| list.iter().map(|der| AuthorityCertificate::from_der(der)).collect::<Result<Vec<_>, _>>();
        let set = AuthoritySet {
            version: parts.version,
            trusted: read(parts.trusted)?,
            retired: read(parts.retired)?,
            crosses: parts.crosses.iter().map(|der| CertificateDer::from(der.to_vec())).collect(),
        };
        let Some(first) = set.trusted.first() else { return Err(AuthoritiesError::Shape("it has no trusted CA")) };
        let cluster = first.cluster();
        if set.trusted.iter().chain(&set.retired).any(|one| one.cluster() != cluster) {
            return Err(AuthoritiesError::Shape("they belong to several clusters"));
        }
        if set.trusted.len() > 2 || set.retired.len() > RETIRED_MAX || set.crosses.len() > RETIRED_MAX + 1 {
            return Err(AuthoritiesError::Shape("it has more than the maximum number of CAs"));
        }
        Ok(Self(Arc::new(set)))
    }

    pub fn from_list(list: &AuthorityList) -> Result<Self, AuthoritiesError> {
        let decode = |texts: &[String]| texts.iter().map(|text| BASE64.decode(text.as_bytes())).collect::<Result<Vec<_>, _>>();
        let read = |texts: &[String]| decode(texts).map_err(AuthoritiesError::Encoding);
        let trusted = read(&list.trusted)?;
        let retired = read(&list.retired)?;
        let crosses = read(&list.crosses)?;
        Self::new(&AuthorityParts {
            version: list.version,
            trusted: &slices(&trusted),
            retired: &slices(&retired),
            crosses: &slices(&crosses),
        })
    }

    pub fn to_list(&self) -> AuthorityList {
        let encode = |list: &[AuthorityCertificate]| list.iter().map(|one| BASE64.encode(one.der())).collect();
        AuthorityList {
            version: self.0.version,
            trusted: encode(&self.0.trusted),
            retired: encode(&self.0.retired),
            crosses: self.0.crosses.iter().map(|cross| BASE64.encode(cross)).collect(),
        }
    }

    /// Reads the file of [`Authorities::write`]; `None` if it does not exist.
    pub(crate) fn read(path: &Path) -> Result<Option<Self>, AuthoritiesError> {
        if !path.exists() {
            return Ok(None);
        }
        let text = files::read(path, FILE_BYTES_MAX)?;
        let list = serde_json::from_slice(&text).map_err(|source| AuthoritiesError::Format { path: path.display().to_string(), source })?;
        Self::from_list(&list).map(Some)
    }

    /// Atomically replaces the file.
    pub(crate) fn write(&self, path: &Path) -> Result<(), FileError> {
        let mut text = serde_json::to_vec_pretty(&self.to_list()).expect("a list holds text and a number");
        text.push(b'\n');
        files::write_private(path, &text)
    }

    /// The log index of the last change; 0 before the first.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    pub fn cluster(&self) -> ClusterId {
        self.signing().cluster()
    }

    /// The authority that signs new certificates. A node with a certificate of another one requests a new certificate.
    pub fn signing(&self) -> &AuthorityCertificate {
        self.0.trusted.first().expect("`new` requires a trusted authority")
    }

    /// Trusted authorities; the first one signs.
    pub fn trusted(&self) -> &[AuthorityCertificate] {
        &self.0.trusted
    }

    /// Replaced authorities. Their signatures count only for known members, which are identified by key.
    pub fn retired(&self) -> &[AuthorityCertificate] {
        &self.0.retired
    }

    /// Searches trusted and replaced authorities.
    pub fn find(&self, digest: &AuthorityDigest) -> Option<&AuthorityCertificate> {
        self.0.trusted.iter().chain(&self.0.retired).find(|one| one.digest() == *digest)
    }

    /// The chain sent behind a certificate of `issuer`: `issuer` itself, then everything a peer needs that trusts an
    /// older authority.
    pub(crate) fn intermediates_for(&self, issuer: &AuthorityCertificate) -> Vec<CertificateDer<'static>> {
        let others = self.0.trusted.iter().chain(&self.0.retired).filter(|one| one.digest() != issuer.digest());
        let crosses = self.0.crosses.iter().cloned();
        std::iter::once(issuer.for_tls().clone()).chain(crosses).chain(others.map(|one| one.for_tls().clone())).collect()
    }
}

/// A cluster that never replaced its authority.
impl From<AuthorityCertificate> for Authorities {
    fn from(only: AuthorityCertificate) -> Self {
        Self(Arc::new(AuthoritySet { version: 0, trusted: vec![only], retired: Vec::new(), crosses: Vec::new() }))
    }
}

fn slices(list: &[Vec<u8>]) -> Vec<&[u8]> {
    list.iter().map(Vec::as_slice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{NOW, TestCluster};

    #[test]
    fn authorities_survive_file_and_message() {
        let cluster = TestCluster::new();
        let (next, cross) = cluster.successor();
        let old = cluster.authority.certificate().der();
        let new = next.authority.certificate().der();
        let set = Authorities::new(&AuthorityParts { version: 7, trusted: &[new], retired: &[old], crosses: &[&cross] }).expect("a set");
        assert_eq!((set.version(), set.signing().digest()), (7, next.authority.digest()));
        assert_eq!(Authorities::from_list(&set.to_list()).expect("its own").to_list(), set.to_list());
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("authorities.json");
        assert!(Authorities::read(&path).expect("none").is_none());
        set.write(&path).expect("written");
        assert_eq!(Authorities::read(&path).expect("read").expect("there").to_list(), set.to_list());
        std::fs::write(&path, "[]").expect("written");
        assert!(matches!(Authorities::read(&path), Err(AuthoritiesError::Format { .. })));
        assert!(set.find(&cluster.authority.digest()).is_some() && set.find(&TestCluster::new().authority.digest()).is_none());
    }

    #[test]
    fn rejects_invalid_authorities() {
        let cluster = TestCluster::new();
        let other = TestCluster::new();
        let ours = cluster.authority.certificate().der();
        let theirs = other.authority.certificate().der();
        let cross = cluster.successor().1;
        let check = |trusted: &[&[u8]], retired: &[&[u8]], crosses: &[&[u8]], expected: &str| {
            let error = Authorities::new(&AuthorityParts { version: 1, trusted, retired, crosses }).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        };
        check(&[], &[ours], &[], "no trusted CA");
        check(&[ours, theirs], &[], &[], "several clusters");
        check(&[ours], &[theirs], &[], "several clusters");
        check(&[ours; 3], &[], &[], "more than");
        check(&[ours], &[ours; RETIRED_MAX + 1], &[], "more than");
        check(&[b"none"], &[], &[], "cannot be used");
        check(&[&cross], &[], &[], "cannot be used");
        let node = cluster.renewed(cluster.identity(7, crate::identity::Role::Server), &crate::key::KeyPair::generate(), NOW);
        check(&[node.certificate()], &[], &[], "cannot be used");
        let list = AuthorityList { trusted: vec!["?".to_owned()], ..AuthorityList::default() };
        assert!(matches!(Authorities::from_list(&list), Err(AuthoritiesError::Encoding(_))));
    }
}
