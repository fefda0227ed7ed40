//! Errors of the consensus API. Each one names the attempt and states whether anything was written.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use crate::{frame::FrameError, group::Peer, snapshot::format::SnapshotError};

/// Why the log cannot be opened. The disk is unchanged, except that a torn tail may have been truncated.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is not usable, or the log in it is damaged.
    #[error("opening the log in {}", dir.display())]
    Log { dir: PathBuf, source: io::Error },
    /// The directory belongs to another member.
    #[error("the log in {} belongs to member {found}, expected member {expected}", dir.display())]
    Identity { dir: PathBuf, found: String, expected: String },
    /// The snapshots cannot be read.
    #[error("reading the snapshots")]
    Snapshots { source: io::Error },
    /// The snapshot is intact but was written by another version.
    #[error("this version of shoal cannot read the snapshot {snapshot}: start the version that wrote it, usually a later one")]
    Version { snapshot: String, source: SnapshotError },
    /// The log does not reach back to the state.
    #[error("the log starts at entry {found}, expected {expected} or earlier: the snapshot before it is missing or damaged")]
    Gap {
        /// First entry in the log.
        found: u64,
        /// First entry that is needed.
        expected: u64,
    },
    /// An entry cannot be decoded or applied.
    #[error("applying entry {index} of the log: {reason}")]
    Entry { index: u64, reason: String },
    #[error("replaying the log: {reason}")]
    Replay { reason: String },
    /// The timings are inconsistent.
    #[error("starting with these timings: {reason}")]
    Settings { reason: String },
    #[error("starting the consensus thread")]
    Thread { source: io::Error },
}

/// Why a group cannot be initialized.
#[derive(Debug, Clone, thiserror::Error)]
pub enum InitializeError {
    /// The log is not empty.
    #[error("member {node_id} is in a group already")]
    AlreadyInitialized { node_id: u64 },
    /// The first member must be this one.
    #[error("member {node_id} cannot initialize a group for member {other}")]
    WrongMember { node_id: u64, other: u64 },
    #[error("the log has failed: {message}")]
    Failed { message: String },
}

/// Why a proposal was not accepted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// Another member leads, or none. The command was not written.
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Peer>,
    },
    /// Leadership was lost, or no majority answered, after the write. The command may still be applied.
    #[error("it is not known whether the command was accepted")]
    Unknown,
    /// The disk is full, read-only or stalled (`TimedOut`). The command was not written; a later proposal may succeed.
    #[error("writing to the log")]
    Storage { source: Arc<io::Error> },
    /// The log failed and needs a restart. Only then it is known whether the command survives.
    #[error("the log has failed: {message}")]
    Failed { message: String },
    #[error("a command of {bytes} bytes is more than one log entry may have ({limit})")]
    TooLarge { bytes: usize, limit: usize },
    #[error("encoding a command for the log")]
    Encode { source: FrameError },
    /// This member is shutting down. The command was not written.
    #[error("the log is closed")]
    Stopped,
}

/// Why a linearizable read failed. [`crate::Consensus::state`] still returns a possibly stale state.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed its leadership with a majority in time.
    #[error("no leader was confirmed by a majority within {} ms", within.as_millis())]
    NoLeader { within: Duration },
    /// The leader confirmed the index, but this member has not applied it in time.
    #[error("this member did not reach entry {index} within {} ms", within.as_millis())]
    Lagging {
        /// The entry that must be applied first.
        index: u64,
        within: Duration,
    },
    #[error("the log has failed: {message}")]
    Failed { message: String },
    #[error("the log is closed")]
    Stopped,
}

/// Why the membership was not changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes the membership.
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Peer>,
    },
    #[error("there is no member {id}")]
    UnknownMember { id: u64 },
    /// Another address is registered for this id.
    #[error("member {id} already exists at {address}")]
    IdInUse { id: u64, address: String },
    #[error("member {id} is the last voter")]
    LastVoter { id: u64 },
    /// Too few of the remaining voters respond and accept entries.
    #[error("only {heard} of the remaining {voters} voters respond and accept entries, and the quorum is {needed}")]
    WouldLoseQuorum {
        /// Remaining voters.
        voters: usize,
        /// Remaining voters that respond and accept entries.
        heard: usize,
        needed: usize,
    },
    /// The learner has not caught up.
    #[error("member {id} lags behind by {behind} entries")]
    Lagging {
        id: u64,
        /// Entries it lacks.
        behind: u64,
    },
    /// No response within [`crate::Consensus::response_timeout`].
    #[error("member {id} does not respond")]
    Unresponsive { id: u64 },
    /// The member leads, and no other voter took over in time. The membership is unchanged.
    #[error("member {id} is the leader, and no other member took over")]
    StillLeader { id: u64 },
    /// Another change is in progress.
    #[error("another membership change is in progress")]
    InProgress,
    /// Leadership was lost during the change. Read the membership for the result.
    #[error("it is not known whether the membership was changed")]
    Unknown,
    #[error("the log has failed: {message}")]
    Failed { message: String },
    #[error("the log is closed")]
    Stopped,
}

/// Why leadership was not transferred.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransferError {
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Peer>,
    },
    /// This member is the only voter, no other voter responds, or too few can write.
    #[error("no other member can take over leadership")]
    NoCandidate,
    /// The target is no voter, or is this member.
    #[error("member {id} cannot become the leader: it has no vote, or leads already")]
    InvalidTarget { id: u64 },
    /// No response within [`crate::Consensus::response_timeout`].
    #[error("member {id} cannot become the leader: it does not respond")]
    Unresponsive { id: u64 },
    /// The target did not take over in time. An election follows.
    #[error("member {to} did not take over within {} ms", within.as_millis())]
    Timeout { to: u64, within: Duration },
    #[error("the log has failed: {message}")]
    Failed { message: String },
}

fn not_leader(leader: Option<&Peer>) -> String {
    match leader {
        // Operators know a server by its address, not by its number.
        Some(leader) if !leader.address.is_empty() => format!("the server at {} is the leader", leader.address),
        Some(_) => "another server is the leader".to_owned(),
        None => "no leader is known".to_owned(),
    }
}
