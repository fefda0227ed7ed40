//! Operations that build or convert a data directory in several steps. From its first change to its last, an operation leaves a record in
//! the directory, and only a command that repeats the operation may open such a directory.

use std::{fs, io, path::Path};

use bootstrap::founding::recovery::Recovery;

use crate::{
    membership::enrollment::{Enrollment, is_member},
    operation::Operation,
    start_error::StartError,
};

/// Paths that exist only where a node has been a member of a cluster, or a restore has begun.
const CLUSTER_DATA: [&str; 5] = ["control/log", "control/log.before", "control/storage", "control/artifacts", "worker/assignment.json"];

/// An empty file that records an operation. Its creation is atomic, and needs no data block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    Restore,
    /// The first part of a join with `--replace`, which archives the previous membership.
    Leave,
    Join,
}

/// Checks that a command which performs `intent`, or no operation, may use the locked directory `data`.
pub fn admit(data: &Path, intent: Option<Operation>) -> Result<(), StartError> {
    if let Some(operation) = find(data)?.filter(|operation| Some(*operation) != intent) {
        return Err(StartError::Unfinished { path: data.to_owned(), operation });
    }
    // A new directory is marked before anything is written to it.
    let is_new = !exists(data, "format")? && !exists(data, "control")?;
    match intent {
        Some(Operation::Restore) if is_new => Marker::Restore.set(data),
        Some(Operation::Join) if is_new => Marker::Join.set(data),
        _ => Ok(()),
    }
}

/// Checks that a new cluster would replace nothing. Releases before 0.5 wrote no markers, and `node.json` may have been lost.
pub fn reject_cluster_data(data: &Path) -> Result<(), StartError> {
    for found in CLUSTER_DATA {
        if exists(data, found)? {
            return Err(StartError::Leftover { path: data.to_owned(), found });
        }
    }
    Ok(())
}

fn find(data: &Path) -> Result<Option<Operation>, StartError> {
    if Marker::Restore.is_set(data)? {
        return Ok(Some(Operation::Restore));
    }
    // Writing `node.json` completes a join.
    if Marker::Leave.is_set(data)? || (Marker::Join.is_set(data)? && !is_member(data)) {
        return Ok(Some(Operation::Join));
    }
    // A recovery writes its new group to `recovery.json` first, and to `node.json` last. Unreadable files are reported later, after the
    // check of the format version.
    Ok(match (Recovery::read(data), Enrollment::read(data)) {
        (Ok(Some(recovery)), Ok(Some(enrolled))) if recovery.group != enrolled.group() => Some(Operation::Recovery),
        _ => None,
    })
}

fn exists(data: &Path, name: &str) -> Result<bool, StartError> {
    fs::exists(data.join(name)).map_err(|source| StartError::File { attempt: "read", path: data.join(name), source })
}

impl Marker {
    pub const fn file(self) -> &'static str {
        match self {
            Self::Restore => "restore.unfinished",
            Self::Leave => "leave.unfinished",
            Self::Join => "join.unfinished",
        }
    }

    pub fn is_set(self, data: &Path) -> Result<bool, StartError> {
        exists(data, self.file())
    }

    /// Returns once the marker is on disk.
    pub fn set(self, data: &Path) -> Result<(), StartError> {
        let path = data.join(self.file());
        let created = match fs::File::create_new(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => atomic_file::sync(data),
        };
        created.map_err(|source| StartError::File { attempt: "write", path, source })
    }

    /// The caller must have flushed its files and subdirectories.
    pub fn clear(self, data: &Path) -> Result<(), StartError> {
        if !self.is_set(data)? {
            return Ok(());
        }
        let path = data.join(self.file());
        let removed = atomic_file::sync(data).and_then(|()| fs::remove_file(&path)).and_then(|()| atomic_file::sync(data));
        removed.map_err(|source| StartError::File { attempt: "remove", path, source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names that end with a slash are directories.
    fn directory_with(names: &[&str]) -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        for name in names {
            fs::create_dir_all(data.path().join(name.rsplit_once('/').unwrap_or_default().0)).unwrap();
            if !name.ends_with('/') {
                fs::write(data.path().join(name), "").unwrap();
            }
        }
        data
    }

    #[test]
    fn only_the_unfinished_operation_is_admitted() {
        for (names, unfinished) in [
            (&[][..], None),
            (&["restore.unfinished"], Some(Operation::Restore)),
            (&["join.unfinished"], Some(Operation::Join)),
            (&["join.unfinished", "node.json"], None),
            (&["leave.unfinished", "node.json"], Some(Operation::Join)),
        ] {
            for intent in [None, Some(Operation::Restore), Some(Operation::Recovery), Some(Operation::Join)] {
                let is_admitted = admit(directory_with(names).path(), intent).is_ok();
                assert_eq!(is_admitted, unfinished.is_none() || unfinished == intent, "{names:?} {intent:?}");
            }
        }
    }

    #[test]
    fn a_new_cluster_replaces_no_data() {
        for (name, is_allowed) in [
            ("control/founding.json", true),
            ("control/log/identity", false),
            ("control/log.before/identity", false),
            ("control/artifacts/", false),
            ("worker/assignment.json", false),
        ] {
            assert_eq!(reject_cluster_data(directory_with(&[name]).path()).is_ok(), is_allowed, "{name}");
        }
    }
}
