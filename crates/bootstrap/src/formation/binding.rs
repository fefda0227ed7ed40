//! The persisted binding of a machine to the cluster that is being formed. Once written, the machine founds or joins
//! this cluster and no other. It is removed after the machine has joined.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};
use transport::{AuthorityDigest, TokenId};

use crate::formation::error::FormationError;

const FILE: &str = "control/formation.json";

/// The cluster a machine is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterBinding {
    /// The formation token that was used.
    pub token: TokenId,
    pub authority: AuthorityDigest,
    pub part: FormationRole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FormationRole {
    /// Has the authority and its key. Founds the cluster when all others are bound.
    Founder,
    Member,
}

impl ClusterBinding {
    /// `None` if the machine is not bound.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(data: &Path) -> Result<Option<Self>, FormationError> {
        let path = data.join(FILE);
        match fs::read(&path) {
            Ok(text) => {
                let binding = serde_json::from_slice(&text);
                binding.map(Some).map_err(|error| FormationError::File { attempt: "read", path, source: error.into() })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(FormationError::File { attempt: "read", path, source }),
        }
    }

    /// Writes the file atomically and flushes it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, data: &Path) -> Result<(), FormationError> {
        let path = data.join(FILE);
        self.write_to(&path).map_err(|source| FormationError::File { attempt: "write", path, source })
    }

    fn write_to(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        atomic_file::write(path, &serde_json::to_vec(self)?)
    }

    /// Removes the file after the machine has joined.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(data: &Path) -> Result<(), FormationError> {
        let path = data.join(FILE);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(FormationError::File { attempt: "remove", path, source }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_binding_until_removed() {
        let data = tempfile::tempdir().expect("a directory");
        assert_eq!(ClusterBinding::read(data.path()).expect("readable"), None);
        let binding = ClusterBinding {
            token: TokenId::from_bytes([1; 5]),
            authority: AuthorityDigest::from_bytes([2; 32]),
            part: FormationRole::Member,
        };
        binding.write(data.path()).expect("writable");
        assert_eq!(ClusterBinding::read(data.path()).expect("readable"), Some(binding));
        let text = fs::read_to_string(data.path().join(FILE)).expect("it is there");
        expect_test::expect![[
            r#"{"token":"aeaqcaib","authority":"aibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaiba","part":"member"}"#
        ]]
        .assert_eq(&text);
        ClusterBinding::remove(data.path()).expect("removable");
        ClusterBinding::remove(data.path()).expect("nothing to remove");
        assert_eq!(ClusterBinding::read(data.path()).expect("readable"), None);
    }

    #[test]
    fn damaged_binding_is_an_error() {
        let data = tempfile::tempdir().expect("a directory");
        fs::create_dir(data.path().join("control")).expect("a directory");
        fs::write(data.path().join(FILE), "{").expect("written");
        assert!(ClusterBinding::read(data.path()).is_err());
    }
}
