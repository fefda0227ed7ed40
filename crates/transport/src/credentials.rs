//! A node's key, certificate and trusted authorities: their files, and their replacement while connections stay open.

use std::{fs, io, path::Path, sync::Arc};

use antidote::Mutex;
use arc_swap::ArcSwap;
use model::id::Timestamp;
use rustls::{
    pki_types::{CertificateDer, pem::PemObject},
    sign::CertifiedKey,
};
use tokio::sync::watch;

use crate::{
    authorities::{Authorities, AuthoritiesError, AuthorityList},
    authority::public_key_digest,
    certificate::{AuthorityCertificate, CertificateError, TlsSide, Validity},
    digest::KeyDigest,
    files::{self, FileError},
    identity::NodeIdentity,
    key::{KeyError, KeyPair},
    limits::FILE_BYTES_MAX,
    members::MemberList,
    refusal::CertificateRefusal,
    tls,
    verify::{self, PresentedChain},
};

const KEY_FILE: &str = "key.pem";

/// The certificate of the node, then that of its authority.
const CHAIN_FILE: &str = "chain.pem";

/// Missing until the cluster replaces its authority for the first time.
const AUTHORITIES_FILE: &str = "authorities.json";

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Authorities(#[from] AuthoritiesError),
    /// The authority of the certificate is not in the set.
    #[error("the CA that signed this node's certificate is not in the set of CAs")]
    UnknownAuthority,
    /// The chain file does not have the two expected certificates.
    #[error("{path} does not hold a node's certificate and its CA certificate, as PEM")]
    Chain { path: String },
    /// The key does not match the certificate.
    #[error("the key does not belong to the certificate")]
    KeyMismatch,
    /// No authority in the set issued the certificate.
    #[error("this node's own certificate cannot be used: {0}")]
    Refused(#[source] CertificateRefusal),
    /// The certificate is for another node.
    #[error("the new certificate is for {theirs}, but this node is {ours}")]
    IdentityMismatch { theirs: NodeIdentity, ours: NodeIdentity },
    #[error("the key cannot be used for TLS")]
    Tls(#[source] rustls::Error),
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<CredentialsInner>);

#[derive(Debug)]
struct CredentialsInner {
    identity: NodeIdentity,
    key: KeyPair,
    certificate: CertificateDer<'static>,
    authority: AuthorityCertificate,
    authorities: Authorities,
    validity: Validity,
    certified: Arc<CertifiedKey>,
}

impl Credentials {
    /// From a key, its certificate (DER), and the authorities, one of which issued it.
    pub fn new(key: KeyPair, certificate: &[u8], authorities: impl Into<Authorities>) -> Result<Self, CredentialsError> {
        let authorities = authorities.into();
        let certificate = CertificateDer::from(certificate.to_vec());
        if public_key_digest(&certificate)? != key.digest() {
            return Err(CredentialsError::KeyMismatch);
        }
        let mut why = None;
        for authority in authorities.trusted().iter().chain(authorities.retired()) {
            match issued(authority, &certificate) {
                Ok((identity, validity)) => return Self::put(key, certificate, (identity, validity), authority, &authorities),
                Err(error) => why = why.or(Some(error)),
            }
        }
        Err(why.unwrap_or(CredentialsError::UnknownAuthority))
    }

    fn put(
        key: KeyPair,
        certificate: CertificateDer<'static>,
        (identity, validity): (NodeIdentity, Validity),
        authority: &AuthorityCertificate,
        authorities: &Authorities,
    ) -> Result<Self, CredentialsError> {
        let mut chain = vec![certificate.clone()];
        chain.extend(authorities.intermediates_for(authority));
        let certified = CertifiedKey::from_der(chain, key.for_tls(), &tls::provider()).map_err(CredentialsError::Tls)?;
        let authority = authority.clone();
        let authorities = authorities.clone();
        let certified = Arc::new(certified);
        Ok(Self(Arc::new(CredentialsInner { identity, key, certificate, authority, authorities, validity, certified })))
    }

    /// Reads the files of [`Credentials::write`].
    pub fn read(directory: &Path) -> Result<Self, CredentialsError> {
        let key = KeyPair::read(&directory.join(KEY_FILE))?;
        let path = directory.join(CHAIN_FILE);
        let text = files::read(&path, FILE_BYTES_MAX)?;
        let broken = || CredentialsError::Chain { path: path.display().to_string() };
        let chain = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>().map_err(|_| broken())?;
        let [certificate, authority] = chain.as_slice() else { return Err(broken()) };
        let authority = AuthorityCertificate::from_der(authority)?;
        let authorities = Authorities::read(&directory.join(AUTHORITIES_FILE))?.filter(|set| set.find(&authority.digest()).is_some());
        Self::new(key, certificate, authorities.unwrap_or_else(|| authority.into()))
    }

    /// Writes key, authorities and certificates into `directory`, each file atomically. A renewal keeps the key, and a
    /// new set of authorities includes the old one, so the files match after an interruption too.
    pub fn write(&self, directory: &Path) -> Result<(), CredentialsError> {
        fs::create_dir_all(directory).map_err(|source| FileError::Io { attempt: "make", path: directory.to_owned(), source })?;
        self.0.key.write(&directory.join(KEY_FILE))?;
        self.write_authorities(&directory.join(AUTHORITIES_FILE))?;
        let chain = [self.0.certificate.as_ref(), self.0.authority.der()].map(|der| files::pem("CERTIFICATE", der)).concat();
        Ok(files::write_private(&directory.join(CHAIN_FILE), chain.as_bytes())?)
    }

    /// Removes an outdated set: a node that joins again must not trust the authorities of its former cluster.
    fn write_authorities(&self, path: &Path) -> Result<(), FileError> {
        if self.0.authorities.version() > 0 {
            return self.0.authorities.write(path);
        }
        match fs::remove_file(path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(FileError::Io { attempt: "remove", path: path.to_owned(), source })
            }
            _ => Ok(()),
        }
    }

    pub fn identity(&self) -> NodeIdentity {
        self.0.identity
    }

    /// Stays the same over renewals.
    pub fn key(&self) -> &KeyPair {
        &self.0.key
    }

    pub fn key_digest(&self) -> KeyDigest {
        self.0.key.digest()
    }

    /// In DER.
    pub fn certificate(&self) -> &[u8] {
        &self.0.certificate
    }

    /// The authority that signed the certificate.
    pub fn authority(&self) -> &AuthorityCertificate {
        &self.0.authority
    }

    /// The trusted authorities.
    pub fn authorities(&self) -> &Authorities {
        &self.0.authorities
    }

    /// Whether the certificate is not valid yet, half of its lifetime is over, or another authority signs now.
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        !(self.0.validity.not_before..self.0.validity.renew_at()).contains(&now) || !self.is_signed_by_current_authority()
    }

    pub fn is_signed_by_current_authority(&self) -> bool {
        self.0.authority == *self.0.authorities.signing()
    }

    pub fn validity(&self) -> Validity {
        self.0.validity
    }

    pub(crate) fn certified(&self) -> Arc<CertifiedKey> {
        self.0.certified.clone()
    }
}

/// Checks that `authority` issued `certificate`, and reads its identity and validity.
fn issued(authority: &AuthorityCertificate, certificate: &CertificateDer<'_>) -> Result<(NodeIdentity, Validity), CredentialsError> {
    let validity = Validity::of(certificate)?;
    // Checked at a time within the validity; users of the certificate check for expiration.
    let chain = PresentedChain { certificate, intermediates: &[] };
    let only = Authorities::from(authority.clone());
    let verified = verify::verify_peer(&only, &MemberList::default(), chain, TlsSide::Server, validity.not_after);
    Ok((verified.map_err(CredentialsError::Refused)?.peer.identity, validity))
}

/// The credentials in use. New connections use the latest; open connections continue. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LiveCredentials(Arc<Holder>);

#[derive(Debug)]
struct Holder {
    current: ArcSwap<Credentials>,
    /// Held from reading the current credentials to replacing them.
    update_lock: Mutex<()>,
    /// Number of replacements.
    changes: watch::Sender<u64>,
}

impl LiveCredentials {
    pub fn new(credentials: Credentials) -> Self {
        let current = ArcSwap::from_pointee(credentials);
        Self(Arc::new(Holder { current, update_lock: Mutex::default(), changes: watch::Sender::new(0) }))
    }

    pub fn current(&self) -> Credentials {
        Credentials::clone(&self.0.current.load())
    }

    /// Grows with every replacement.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Fails if the new credentials are for another node.
    pub fn replace(&self, credentials: Credentials) -> Result<(), CredentialsError> {
        let theirs = credentials.identity();
        let ours = self.0.current.load().identity();
        if theirs != ours {
            return Err(CredentialsError::IdentityMismatch { theirs, ours });
        }
        self.0.current.store(Arc::new(credentials));
        self.0.changes.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Trusts the authorities in `list` if it is newer, and stores it in `directory`. Returns whether it was newer.
    ///
    /// # Errors
    /// The set does not contain the authority of the current certificate, or a file cannot be written.
    pub fn update_authorities(&self, list: &AuthorityList, directory: &Path) -> Result<bool, CredentialsError> {
        let _lock = self.0.update_lock.lock();
        let current = self.current();
        if list.version <= current.authorities().version() {
            return Ok(false);
        }
        let key = current.key().clone();
        let authorities = Authorities::from_list(list)?;
        self.write_and_replace(Credentials::new(key, current.certificate(), authorities)?, directory).map(|()| true)
    }

    /// Switches to a renewed `certificate` for the same key, and to the authorities in `list` if it is newer. Writes
    /// both to `directory`.
    pub fn renew(&self, certificate: &[u8], list: Option<&AuthorityList>, directory: &Path) -> Result<(), CredentialsError> {
        let _lock = self.0.update_lock.lock();
        let current = self.current();
        let authorities = match list.filter(|list| list.version > current.authorities().version()) {
            Some(list) => Authorities::from_list(list)?,
            None => current.authorities().clone(),
        };
        self.write_and_replace(Credentials::new(current.key().clone(), certificate, authorities)?, directory)
    }

    fn write_and_replace(&self, credentials: Credentials, directory: &Path) -> Result<(), CredentialsError> {
        credentials.write(directory)?;
        self.replace(credentials)
    }
}

#[cfg(test)]
impl Credentials {
    /// These certificates with another key, as after a theft of the certificate only.
    pub(crate) fn without_key(&self) -> Self {
        let key = KeyPair::generate();
        let signer = rustls::crypto::ring::sign::any_ecdsa_type(&key.for_tls()).expect("a key");
        let certified = Arc::new(CertifiedKey::new(self.0.certified.cert.clone(), signer));
        let CredentialsInner { identity, certificate, authority, authorities, validity, .. } = &*self.0;
        let identity = *identity;
        let certificate = certificate.clone();
        let validity = *validity;
        let authority = authority.clone();
        let authorities = authorities.clone();
        Self(Arc::new(CredentialsInner { identity, key, certificate, authority, authorities, validity, certified }))
    }
}

#[cfg(test)]
mod tests;
