//! Creates the next authority: its sealed key, and a certificate that the current authority has cross-signed.

use model::id::Timestamp;
use state::{
    State,
    command::{RotateAuthority, SealedBytes},
};
use transport::{Authority, AuthorityError, ClusterKey, SealError, Sealed as SealedKey};

#[derive(Debug, thiserror::Error)]
pub enum NextAuthorityError {
    #[error("the cluster is not founded yet")]
    NotFounded,
    #[error("the CA key cannot be decrypted")]
    Sealed(#[from] SealError),
    #[error("the cluster CA cannot be used")]
    Authority(#[from] AuthorityError),
}

/// Creates the successor of the authority in `state`. `key` opens its secrets.
///
/// # Errors
/// The cluster has no authority, or `key` does not open it.
pub fn create(state: &State, key: &ClusterKey, now: Timestamp) -> Result<RotateAuthority, NextAuthorityError> {
    let cluster = state.cluster().ok_or(NextAuthorityError::NotFounded)?;
    let today = Authority::open(&cluster.ca_certificate, &SealedKey::from_bytes(&cluster.ca_key.0)?, key)?;
    let next = Authority::create(today.cluster(), now)?;
    Ok(RotateAuthority {
        after: state.authorities().version,
        certificate: next.certificate().der().to_vec(),
        cross: today.cross_sign(&next, now)?,
        key: SealedBytes(next.seal(key).to_bytes()),
    })
}
