//! Export of the state, and disaster recovery: start a new group from a snapshot file or from the data directory of one
//! member.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    path::Path,
    sync::Arc,
};

use crate::{
    any_machine::downcast_machine,
    disk_log::DiskLog,
    entry::{self, EntryKind},
    errors::OpenError,
    group::{GroupId, MembershipRecord, Peer},
    handle::Consensus,
    identity,
    limits::REPLAY_BYTES_MAX,
    log::{FlushCallback, LogBackend, LogId, Vote},
    machine::StateMachine,
    settings::Config,
    snapshot::{
        DiskSnapshotStore, Snapshots,
        format::{SnapshotError, SnapshotMeta, read_snapshot, write_snapshot},
    },
    start::SNAPSHOTS,
};

/// Why recovery failed. The directory may have to be emptied before the next attempt.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("opening the recovery directory")]
    Open {
        #[from]
        source: OpenError,
    },
    /// The directory contains a log already.
    #[error("{} contains a log already", dir.display())]
    NotEmpty { dir: std::path::PathBuf },
    /// The directory contains no log.
    #[error("there is no log in {}", dir.display())]
    Empty { dir: std::path::PathBuf },
    #[error("reading the snapshot")]
    Snapshot {
        #[from]
        source: SnapshotError,
    },
    #[error("writing the new group to {}", dir.display())]
    Write { dir: std::path::PathBuf, source: std::io::Error },
}

impl<M: StateMachine> Consensus<M> {
    /// The current state for export as a snapshot file; `None` before the first entry. Does not block the log.
    pub fn export_state(&self) -> Option<StateExport<M>> {
        let published = self.member.shared().published();
        published.meta.clone().map(|meta| StateExport { meta, machine: downcast_machine(published.machine.clone()) })
    }
}

/// An immutable copy of the state.
pub struct StateExport<M> {
    meta: SnapshotMeta,
    machine: Arc<M>,
}

impl<M: StateMachine> StateExport<M> {
    /// The last applied entry.
    pub fn index(&self) -> u64 {
        self.meta.last.index
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Writes a snapshot file. Blocking.
    pub fn write(&self, out: impl Write) -> std::io::Result<()> {
        write_snapshot(&self.meta, self.machine.as_ref(), out)
    }
}

/// The state from which a new group can start: from a snapshot file, or from the data directory of a stopped member.
/// Writes nothing before [`RecoveredState::start_group`].
pub struct RecoveredState<M> {
    last: LogId,
    committed: Option<u64>,
    members: MembershipRecord,
    machine: M,
    /// The member's own log; keeps the directory locked.
    log: Option<DiskLog>,
}

impl<M: StateMachine> RecoveredState<M> {
    /// A state that no log has led to.
    pub fn from_machine(machine: M) -> Self {
        Self { last: LogId { term: 1, index: 1 }, committed: None, members: MembershipRecord::default(), machine, log: None }
    }

    /// Reads and checks a snapshot file.
    pub fn from_snapshot(from: impl Read) -> Result<Self, RecoverError> {
        let (meta, machine) = read_snapshot::<M>(from)?;
        Ok(Self { last: meta.last, committed: Some(meta.last.index), members: meta.members, machine, log: None })
    }

    /// Reads the data directory of a stopped member; `machine` is the empty state. Applies every entry of the log,
    /// including entries that may not be committed.
    pub fn from_member_dir(dir: &Path, machine: M) -> Result<Self, RecoverError> {
        let write = |source| RecoverError::Write { dir: dir.to_owned(), source };
        let log = DiskLog::open(dir).map_err(write)?;
        let store = DiskSnapshotStore::open(&dir.join(SNAPSHOTS)).map_err(write)?;
        let found = Snapshots::new(Arc::new(store)).newest(M::restore)?;
        let empty = (machine, None, MembershipRecord::default());
        let (mut machine, mut last, mut members) = found.map_or(empty, |(meta, machine, _)| (machine, Some(meta.last), meta.members));
        replay(&log, &mut machine, &mut last, &mut members)?;
        let last = last.ok_or_else(|| RecoverError::Empty { dir: dir.to_owned() })?;
        let committed = log.state().committed.map(|id| id.index);
        Ok(Self { last, committed, members, machine, log: Some(log) })
    }

    /// The last entry.
    pub fn last(&self) -> u64 {
        self.last.index
    }

    /// The last entry known to be committed. Later ones may not be.
    pub fn committed(&self) -> Option<u64> {
        self.committed
    }

    /// The voters, as far as this member knows.
    pub fn voters(&self) -> Vec<Peer> {
        let voters: BTreeSet<u64> = self.members.configs.iter().flatten().copied().collect();
        self.members.peers.iter().filter(|peer| voters.contains(&peer.id)).cloned().collect()
    }

    /// The state after the last entry.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The state that the new group starts with.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Starts the group of `config.identity` in `config.dir` with the single voter `first`. The log continues after
    /// `last_index`. The directory is the member's own, or empty.
    ///
    /// # Panics
    /// `last_index` is below the last entry.
    pub fn start_group(self, config: &Config, first: Peer, last_index: u64) -> Result<SnapshotMeta, RecoverError> {
        assert!(last_index >= self.last.index, "the new group must continue after entry {}, not at {last_index}", self.last.index);
        let dir = &config.dir;
        let write = |source| RecoverError::Write { dir: dir.clone(), source };
        let log = match self.log {
            Some(log) => {
                identity::write_identity(dir, config.identity).map_err(write)?;
                log
            }
            None => {
                let log = DiskLog::open(dir).map_err(write)?;
                if log.state().last.is_some() || log.state().vote.is_some() {
                    return Err(RecoverError::NotEmpty { dir: dir.clone() });
                }
                identity::claim_directory(dir, config.identity)?;
                log
            }
        };
        let last = LogId { index: last_index, ..self.last };
        write_new_group(dir, log, config.identity.group, first, last, &self.machine).map_err(write)
    }
}

/// The last entry of the log in `dir`; `None` for a missing or empty log. No process may have it open.
pub fn last_log_index(dir: &Path) -> std::io::Result<Option<u64>> {
    if !dir.is_dir() {
        return Ok(None);
    }
    let log = DiskLog::open(dir)?;
    // A crash can leave a received snapshot ahead of the log.
    let snapshot = Snapshots::new(Arc::new(DiskSnapshotStore::open(&dir.join(SNAPSHOTS))?)).newest_index()?;
    Ok(log.state().last.map(|id| id.index).max(snapshot))
}

/// Applies every entry after `last`.
fn replay<M: StateMachine>(
    log: &DiskLog,
    machine: &mut M,
    last: &mut Option<LogId>,
    members: &mut MembershipRecord,
) -> Result<(), OpenError> {
    let end = log.state().last.map_or(0, |id| id.index + 1);
    let mut next = last.map_or(0, |id| id.index + 1);
    while next < end {
        let failed = |index: u64, reason: String| OpenError::Entry { index, reason };
        let entries = log.read(next..end, REPLAY_BYTES_MAX).map_err(|error| failed(next, error.to_string()))?;
        if entries.first().is_none_or(|first| first.id.index != next) {
            return Err(OpenError::Gap { found: entries.first().map_or(end, |first| first.id.index), expected: next });
        }
        for found in entries {
            let index = found.id.index;
            match entry::entry_kind(&found.payload).map_err(|error| failed(index, error.to_string()))? {
                EntryKind::Command => {
                    let command = entry::decode_command(&found.payload).map_err(|error| failed(index, error.to_string()))?;
                    machine.apply(index, &command);
                }
                EntryKind::Members(now) => *members = now,
                EntryKind::Blank => {}
            }
            *last = Some(found.id);
            next = index + 1;
        }
    }
    Ok(())
}

/// Writes the state as the first snapshot of the new group and purges the log up to it.
fn write_new_group<M: StateMachine>(
    dir: &Path,
    mut log: DiskLog,
    group: GroupId,
    first: Peer,
    last: LogId,
    machine: &M,
) -> std::io::Result<SnapshotMeta> {
    let snapshots = Snapshots::new(Arc::new(DiskSnapshotStore::open(&dir.join(SNAPSHOTS))?));
    let node = first.id;
    let members = MembershipRecord { configs: vec![vec![node]], peers: vec![first] };
    let meta = SnapshotMeta { group, last, members, members_at: Some(last) };
    let name = snapshots.save(&meta, machine)?;
    // Older snapshots belong to the old group.
    snapshots.remove_all_but(&name)?;
    if log.state().vote.is_none_or(|vote| vote.term < last.term) {
        // The next term must follow the term of the last entry.
        let vote = Vote { term: last.term, committed: false, node };
        wait_flushed(|flushed| log.save_vote(vote, flushed))?;
    }
    wait_flushed(|flushed| log.purge(last, flushed))?;
    Ok(meta)
}

/// Blocks until the write is synced.
fn wait_flushed(write: impl FnOnce(FlushCallback) -> std::io::Result<()>) -> std::io::Result<()> {
    let (flushed, result) = FlushCallback::channel();
    write(flushed)?;
    result.recv().unwrap_or_else(|_| Err(std::io::Error::other("the log never reported the result of a flush")))
}
