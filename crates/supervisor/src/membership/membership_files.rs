//! The files that a node has as a member of a cluster: rejects those of another node kind or cluster, archives and
//! removes them, and lets the worker read its identity.

use std::{fs, io, path::Path};

use bootstrap::{formation::ClusterBinding, founding::cluster::identity_dir};
use model::id::Digest;
use transport::{KeyPair, Role};

use crate::{membership::enrollment::FILE, node::Node, openat, start_error::StartError, unfinished::Marker};

/// Rejects a server's directory for a worker and the other way round: a server that restarts as a worker would be a
/// missing vote.
pub fn reject_other_kind(data: &Path, serves: bool) -> Result<(), StartError> {
    let (why, remedy) = match (identity_dir(data, Role::Server).exists(), serves) {
        (true, false) => (
            "this data directory belongs to a server",
            "start it with   shoal server   or give the worker a directory of its own with   --data-dir DIR",
        ),
        (false, true) => (
            "this data directory belongs to a worker",
            "start it with   shoal worker   or give the server a directory of its own with   --data-dir DIR",
        ),
        _ => return Ok(()),
    };
    Err(StartError::Identity { why: why.to_owned(), remedy })
}

/// Rejects a node that is bound to a cluster in formation: it may only join that one.
pub fn reject_bound(data: &Path) -> Result<(), StartError> {
    ClusterBinding::read(data)?.map_or(Ok(()), |bond| Err(StartError::Bound { authority: bond.authority }))
}

/// Archives the state of a former server. Its logs stay in the directory: they may hold entries that no other server has.
///
/// Can be repeated after an interruption. Afterwards the node can only join a cluster.
pub fn archive_state(data: &Path) -> Result<(), StartError> {
    Marker::Leave.set(data)?;
    for log in ["control/storage", "control/log"].map(|name| data.join(name)).into_iter().filter(|log| log.exists()) {
        let old = log.with_extension("before");
        remove(&old)?;
        fs::rename(&log, &old).map_err(|source| StartError::File { attempt: "set aside", path: log, source })?;
        fsync_directory(&data.join("control"))?;
    }
    remove(&data.join(FILE))?;
    for (directory, names) in [
        ("worker", ["assignment.json", "endpoints.json", "identity"].as_slice()),
        ("control", &["disputed.json", "recovery.json", "identity", "cluster.key", "reached.json", "audited"]),
    ] {
        names.iter().try_for_each(|name| remove(&data.join(directory).join(name)))?;
        fsync_directory(&data.join(directory))?;
    }
    Marker::Join.set(data)?;
    Marker::Leave.clear(data)
}

/// Removes the files of a cluster that was never founded, because this node joins another one.
pub fn remove_founding_files(data: &Path) -> Result<(), StartError> {
    ["founding.json", "invitation.json"].iter().try_for_each(|name| remove(&data.join("control").join(name)))?;
    if data.join("control").exists() { fsync_directory(&data.join("control")) } else { Ok(()) }
}

/// Removes a file or a directory tree, if it exists.
pub fn remove(path: &Path) -> Result<(), StartError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(StartError::File { attempt: "remove", path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Returns once the names in a directory are on disk.
fn fsync_directory(directory: &Path) -> Result<(), StartError> {
    atomic_file::sync(directory).map_err(|source| StartError::File { attempt: "write", path: directory.to_owned(), source })
}

/// Lets a worker with its own user id read its identity.
pub fn chown_worker_identity(node: &Node, role: Role) -> Result<(), StartError> {
    let directory = identity_dir(&node.directory.path, role);
    let Some(user) = node.worker_user.filter(|_| role == Role::Worker && directory.exists()) else { return Ok(()) };
    openat::chown_directory(&directory, user).map_err(|source| StartError::File { attempt: "change the owner of", path: directory, source })
}

/// The digest under which the cluster knows the key of a worker.
pub fn worker_key_digest(role: Role, key: &KeyPair) -> Option<Digest> {
    (role == Role::Worker).then(|| Digest(key.digest().to_bytes()))
}

#[cfg(test)]
mod tests {
    use transport::AuthorityDigest;

    use super::*;

    #[test]
    fn rejects_directory_of_other_node_kind() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        reject_other_kind(data, false).expect("a worker's");
        assert!(reject_other_kind(data, true).is_err_and(|error| error.to_string().contains("belongs to a worker")));
        fs::create_dir_all(identity_dir(data, Role::Server)).expect("a directory");
        reject_other_kind(data, true).expect("a server's");
        assert!(reject_other_kind(data, false).is_err_and(|error| error.to_string().contains("belongs to a server")));
    }

    #[test]
    fn joining_removes_founding_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        remove_founding_files(data).expect("there is nothing to forget");
        fs::create_dir(data.join("control")).expect("a directory");
        for name in ["founding.json", "invitation.json", "cluster.key"] {
            fs::write(data.join("control").join(name), "{}").expect("a file");
        }
        remove_founding_files(data).expect("forgotten");
        let left: Vec<_> = fs::read_dir(data.join("control")).expect("readable").map(|entry| entry.expect("one").file_name()).collect();
        assert_eq!(left, ["cluster.key"]);
        let bond = ClusterBinding {
            token: transport::TokenId::from_bytes([1; 5]),
            authority: AuthorityDigest::from_bytes([2; 32]),
            part: bootstrap::formation::FormationRole::Founder,
        };
        bond.write(data).expect("written");
        assert!(matches!(reject_bound(data), Err(StartError::Bound { authority }) if authority == bond.authority));
    }

    #[test]
    fn archived_log_survives_interruption() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        let write = |name: &str, text: &str| {
            let path = data.join(name);
            fs::create_dir_all(path.parent().expect("it has one")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        let old = || fs::read_to_string(data.join("control/log.before/1.wal")).expect("the old log");
        for name in ["control/log.before/1.wal", "control/log/1.wal", "control/cluster.key", "worker/assignment.json", FILE] {
            write(name, name);
        }
        archive_state(data).expect("set aside");
        assert_eq!(old(), "control/log/1.wal", "an older archive is replaced");
        assert!([FILE, "control/log", "control/cluster.key", "worker/assignment.json"].iter().all(|name| !data.join(name).exists()));
        // An interruption after the log was moved: `node.json` still exists, and the next start archives the rest.
        write(FILE, FILE);
        archive_state(data).expect("set aside");
        assert_eq!(old(), "control/log/1.wal", "the archived log is not replaced");
        assert!(!data.join(FILE).exists());
    }
}
