//! Files in the data directory that the other modules share: the founding authority and the identities.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use transport::{Authority, ClusterKey, Role};

/// The authority of a new cluster, until the log has it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundingAuthority {
    /// DER.
    pub certificate: Vec<u8>,
    /// Sealed.
    pub key: Vec<u8>,
}

impl FoundingAuthority {
    pub fn of(authority: &Authority, key: &ClusterKey) -> Self {
        Self { certificate: authority.certificate().der().to_vec(), key: authority.seal(key).to_bytes() }
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_atomic(path, self)
    }

    /// `None` if the cluster is already in the log.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match fs::read(path) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The directory with key and certificate of `role`.
pub fn identity_dir(data: &Path, role: Role) -> PathBuf {
    data.join(match role {
        Role::Server => "control/identity",
        Role::Worker => "worker/identity",
    })
}

/// The content of the JSON file `path`; `None` without a file.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces the file `path` by `value` as JSON.
pub(crate) fn write_atomic(path: &Path, value: &impl Serialize) -> io::Result<()> {
    atomic_file::write(path, &serde_json::to_vec(value)?)
}
