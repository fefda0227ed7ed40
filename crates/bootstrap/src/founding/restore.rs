//! Restores a backup into an empty data directory, as a new cluster: the saved one may still run.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read, Write},
    path::Path,
};

use atomic_file::AtomicFile;
use consensus::{RecoverError, RecoveredState};
use model::id::{Digest, NodeId};
use sha2::{Digest as _, Sha256};
use transport::{Authority, AuthorityDigest, Clock as _, ClusterId, ClusterKey, SealError, SystemClock};
use zeroize::Zeroizing;

use crate::{
    backup::{BackupError, BackupInfo, BackupReader, FORMAT_WITH_STORES, PartKind, key_export},
    founding::{
        cluster::{FoundingError, create_restored_authority, open_authority},
        credentials::{self, CredentialChoice},
        files::FoundingAuthority,
        recovery::{self, Recovery, RestoredCluster},
        replicated_state::ReplicatedState,
        storage_group::ReplicatedStorage,
    },
};

/// After an error the caller must remove the written files.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    File(#[from] BackupError),
    #[error("the state in the snapshot cannot be used")]
    State(#[from] RecoverError),
    /// Parts of the file do not match.
    #[error("the snapshot is damaged: {what}")]
    Damaged { what: String },
    #[error("the snapshot holds no artifacts")]
    NoArtifacts,
    /// The file has no cluster key, and none was given.
    #[error("the snapshot holds no cluster key, which is required to decrypt its secrets and its CA")]
    NoKey,
    #[error("the artifact {path} of the snapshot cannot be read")]
    Artifact { path: String, source: io::Error },
    #[error("it was not decided whether the credentials in the snapshot stay valid")]
    Undecided,
    #[error("the given key belongs to another cluster")]
    WrongKey(#[source] FoundingError),
    #[error("cannot create the CA of the restored cluster")]
    Authority(#[source] FoundingError),
    #[error("cannot use the cluster key")]
    Key(#[from] SealError),
    #[error("cannot write to the data directory")]
    Write(#[from] io::Error),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions<'a> {
    /// A copy of `control/cluster.key`, for a file without one.
    pub key: Option<&'a Path>,
    /// Rejects a file without artifacts. Artifacts in the file are always restored.
    pub with_artifacts: bool,
    /// Goes on without a separate artifact that cannot be opened.
    pub skips_missing_artifacts: bool,
    /// See [`state::State::is_drill`].
    pub is_drill: bool,
}

/// What a restore needs beside the snapshot itself.
pub trait RestoreInput {
    /// The decrypted content of a [`PartKind::ArtifactReference`].
    fn open_artifact(&mut self, path: &str) -> io::Result<Box<dyn Read>>;

    /// Called once the snapshot is verified, if it has `credentials`, with one line for each. None ends the restore.
    fn decide(&mut self, credentials: &[String]) -> Option<CredentialChoice>;
}

/// The parts of a snapshot, unverified.
#[derive(Default)]
struct Parts {
    recovered: Option<RecoveredState<ReplicatedState>>,
    stored: Option<RecoveredState<ReplicatedStorage>>,
    key: Option<ClusterKey>,
    artifacts: BTreeSet<Digest>,
    skipped_artifacts: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    pub info: BackupInfo,
    /// Before the first entry of the new group.
    pub state_hash: Digest,
    /// The only server.
    pub node: NodeId,
    pub artifacts: u64,
    /// Artifacts that running apps need and the file lacks.
    pub missing: Vec<Digest>,
    /// Nodes of the saved cluster, which are no members of this one.
    pub nodes: usize,
    /// Messages in Queues. The saved cluster may have handled them since.
    pub messages: u64,
    /// Stores and Queues whose data is in a database, and not in the file.
    pub provided: usize,
    /// The machines that `shoal node autoscale` had added.
    pub autoscaled: Vec<String>,
    /// The new authority, which clients pin.
    pub authority: AuthorityDigest,
}

/// Restores the cluster in `from` into the empty directory `data`.
///
/// # Errors
/// The file is invalid or lacks what `options` require, the key is missing or wrong, or the directory cannot be
/// written.
pub fn restore(from: impl Read, data: &Path, options: &RestoreOptions<'_>, input: &mut dyn RestoreInput) -> Result<Restored, RestoreError> {
    let control = data.join("control");
    fs::create_dir_all(control.join("artifacts"))?;
    let mut reader = BackupReader::open(from)?;
    if options.with_artifacts && reader.about().artifacts.is_none() {
        return Err(RestoreError::NoArtifacts);
    }
    let Parts { recovered, stored, key: found_key, artifacts, skipped_artifacts } =
        read_parts(&mut reader, &control.join("artifacts"), input, options.skips_missing_artifacts)?;
    let about = reader.about().clone();
    let recovered = recovered.ok_or_else(|| damaged("it has no state"))?;
    let state_hash = Digest(recovered.machine().0.hash());
    if state_hash != about.state_hash {
        return Err(damaged(&format!("the state in it hashes to {state_hash}, and it was saved as {}", about.state_hash)));
    }
    if about.artifacts.is_some_and(|count| count != artifacts.len() as u64 + skipped_artifacts) {
        return Err(damaged("the number of artifacts does not match"));
    }
    if (about.format == FORMAT_WITH_STORES) != stored.is_some() {
        return Err(damaged("its description and its content disagree about stores"));
    }
    let key = match options.key {
        Some(path) => ClusterKey::read(path)?,
        None => found_key.ok_or(RestoreError::NoKey)?,
    };
    let authority = new_authority(&recovered.machine().0, &key)?;
    let revived = credentials::revived(&recovered.machine().0, SystemClock.now());
    let revokes_credentials = !revived.is_empty() && input.decide(&revived).ok_or(RestoreError::Undecided)? == CredentialChoice::Revoke;
    let restored = Restored {
        state_hash,
        node: NodeId(recovery::first_free_index(&recovered.machine().0, recovered.last())),
        artifacts: artifacts.len() as u64,
        missing: recovered.machine().0.active_artifacts().into_iter().filter(|digest| !artifacts.contains(digest)).collect(),
        nodes: recovered.machine().0.nodes().count(),
        messages: stored.as_ref().map_or(0, |stored| stored.machine().message_count()),
        autoscaled: recovered
            .machine()
            .0
            .nodes()
            .map(|node| node.name.clone())
            .filter(|name| model::machine_name::is_autoscaled(name))
            .collect(),
        provided: recovered.machine().0.provided().count(),
        authority: authority.digest(),
        info: about,
    };
    install_key(&key, data, options)?;
    let recovery = Recovery {
        cluster: authority.cluster(),
        group: ClusterId::random(),
        node: restored.node,
        restored: Some(RestoredCluster {
            authority: FoundingAuthority::of(&authority, &key),
            is_drill: options.is_drill,
            revokes_credentials,
        }),
    };
    recovery::begin(recovered, stored, data, &recovery)?;
    recovery.write(data)?;
    Ok(restored)
}

/// Writes the artifacts to `directory`.
fn read_parts(
    reader: &mut BackupReader<impl Read>,
    directory: &Path,
    input: &mut dyn RestoreInput,
    skips_missing: bool,
) -> Result<Parts, RestoreError> {
    let mut parts = Parts::default();
    while let Some(part) = reader.next_part()? {
        match part.kind.clone() {
            PartKind::State => parts.recovered = Some(RecoveredState::from_snapshot(part)?),
            PartKind::Storage => parts.stored = Some(RecoveredState::from_snapshot(part)?),
            PartKind::Key => parts.key = Some(parse_key(Zeroizing::new(part.read_small()?))?),
            PartKind::Artifact(digest) => {
                store_artifact(part, directory, &digest, |error| BackupError::from(error).into())?;
                parts.artifacts.insert(digest);
            }
            PartKind::ArtifactReference(digest) => {
                let path = String::from_utf8(part.read_small()?).map_err(|_| damaged("the path of an artifact is invalid"))?;
                let unreadable = |source| RestoreError::Artifact { path: path.clone(), source };
                let content = match input.open_artifact(&path) {
                    Err(_) if skips_missing => {
                        parts.skipped_artifacts += 1;
                        continue;
                    }
                    opened => opened.map_err(unreadable)?,
                };
                store_artifact(content, directory, &digest, unreadable)?;
                parts.artifacts.insert(digest);
            }
            PartKind::Info => return Err(damaged("it has two descriptions")),
        }
    }
    Ok(parts)
}

fn install_key(key: &ClusterKey, data: &Path, options: &RestoreOptions<'_>) -> Result<(), RestoreError> {
    key.write(&data.join("control/cluster.key"))?;
    // A key file shows that the operator has a copy.
    if options.key.is_some() {
        key_export::record(data, key.id())?;
    }
    Ok(())
}

/// The authority of the restored cluster. The saved one only proves that `key` opens the secrets.
fn new_authority(saved: &state::State, key: &ClusterKey) -> Result<Authority, RestoreError> {
    let cluster = saved.cluster().ok_or_else(|| damaged("its state has no cluster"))?;
    open_authority(&cluster.ca_certificate, &cluster.ca_key.0, key).map_err(RestoreError::WrongKey)?;
    create_restored_authority(ClusterId::from_bytes(cluster.id), SystemClock.now()).map_err(RestoreError::Authority)
}

fn parse_key(bytes: Zeroizing<Vec<u8>>) -> Result<ClusterKey, RestoreError> {
    let bytes = <[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| damaged("its cluster key is invalid"))?;
    Ok(ClusterKey::from_bytes(bytes))
}

/// Verifies the digest before the rename.
fn store_artifact(
    mut from: impl Read,
    directory: &Path,
    digest: &Digest,
    unreadable: impl Fn(io::Error) -> RestoreError,
) -> Result<(), RestoreError> {
    let mut file = AtomicFile::create(&directory.join(format!("{}.wasm", digest.hex())))?;
    let mut sum = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = from.read(&mut buffer).map_err(&unreadable)?;
        if read == 0 {
            break;
        }
        sum.update(&buffer[..read]);
        file.write_all(&buffer[..read])?;
    }
    if Digest(sum.finalize().into()) != *digest {
        return Err(damaged(&format!("artifact {digest} does not match its digest")));
    }
    Ok(file.commit()?)
}

fn damaged(what: &str) -> RestoreError {
    RestoreError::Damaged { what: what.to_owned() }
}
