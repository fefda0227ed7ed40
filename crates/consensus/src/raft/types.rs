//! The type configuration of openraft, and conversions between its types and those of this crate.

use std::{fmt, io, marker::PhantomData};

use antidote::Mutex;
use bytes::Bytes;
use openraft::{
    AsyncRuntime, EntryPayload, RaftTypeConfig,
    alias::EntryOf,
    errors::ForwardToLeader,
    impls::{BoxedErrorSource, InlineBatch, ProgressResponder, leader_id_std},
};

use crate::{
    any_machine::AnyResponse,
    entry::{self, EntryKind},
    group::{Address, MembershipRecord, Peer},
    log::{Entry, LogId, Vote},
};

/// openraft's type configuration in the runtime `R`.
///
/// One leader per term, as in the Raft paper, so that a term is a fencing token.
pub(crate) struct Types<R>(PhantomData<fn() -> R>);

type LeaderId = leader_id_std::LeaderId<u64, u64>;
type Committed = <LeaderId as openraft::vote::RaftLeaderId>::Committed;
pub(crate) type RaftLogId = openraft::LogId<Committed>;
pub(crate) type RaftVote = openraft::Vote<LeaderId>;
pub(crate) type RaftStoredMembership = openraft::StoredMembership<Committed, Membership>;
pub(crate) type RaftSnapshotMeta = openraft::SnapshotMeta<Committed, Membership>;
type Membership = openraft::Membership<u64, Address>;
type Payload = EntryPayload<EncodedCommand, Membership>;

impl<R: AsyncRuntime> RaftTypeConfig for Types<R> {
    type D = EncodedCommand;
    type R = CommandResponse;
    type NodeId = u64;
    type Node = Address;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = openraft::Vote<LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Address>;
    type Payload = Payload;
    type Entry = openraft::Entry<Committed, Payload>;
    type AsyncRuntime = R;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// Derives would require these traits of `R`.
macro_rules! impl_for_types {
    ($($name:path { $($body:tt)* })*) => { $(impl<R> $name for Types<R> { $($body)* })* };
}

impl_for_types! {
    Clone { fn clone(&self) -> Self { *self } }
    Copy {}
    Default { fn default() -> Self { Self(PhantomData) } }
    Eq {}
    Ord { fn cmp(&self, _: &Self) -> std::cmp::Ordering { std::cmp::Ordering::Equal } }
    fmt::Debug { fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result { out.write_str("Types") } }
}

impl<R> PartialEq for Types<R> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<R> PartialOrd for Types<R> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// An encoded command, shared by all logs and messages.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedCommand(pub(crate) Bytes);

impl fmt::Display for EncodedCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the bytes: a command may contain secrets.
        write!(out, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Encoded({self})")
    }
}

/// The leader named in a rejection.
pub(crate) fn forwarded_leader<R: AsyncRuntime>(forward: &ForwardToLeader<Types<R>>) -> Option<Peer> {
    forward.leader_id.zip(forward.leader_node.as_ref()).map(|(id, address)| address.peer(id))
}

/// The response of an applied entry; `None` for entries without a command. The uncontended lock makes it `Sync`.
pub(crate) struct CommandResponse(Mutex<Option<AnyResponse>>);

impl CommandResponse {
    pub(crate) fn new(response: Option<AnyResponse>) -> Self {
        Self(Mutex::new(response))
    }

    pub(crate) fn into_response(self) -> Option<AnyResponse> {
        self.0.into_inner()
    }
}

impl fmt::Debug for CommandResponse {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Reply")
    }
}

pub(crate) fn to_raft_log_id(id: LogId) -> RaftLogId {
    openraft::LogId::new(Committed::new(id.term), id.index)
}

pub(crate) fn from_raft_log_id(id: &RaftLogId) -> LogId {
    LogId { term: id.committed_leader_id().term, index: id.index }
}

pub(crate) fn to_raft_vote(vote: Vote) -> RaftVote {
    if vote.committed { openraft::Vote::new_committed(vote.term, vote.node) } else { openraft::Vote::new(vote.term, vote.node) }
}

pub(crate) fn from_raft_vote(vote: &RaftVote) -> Vote {
    Vote { term: vote.leader_id.term, committed: vote.committed, node: vote.leader_id.voted_for }
}

/// Converts a stored or received entry. Rejects damage and entries of a later version.
pub(crate) fn to_raft_entry<R: AsyncRuntime>(entry: Entry) -> io::Result<EntryOf<Types<R>>> {
    let payload = match entry::entry_kind(&entry.payload).map_err(invalid)? {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Command => EntryPayload::Normal(EncodedCommand(entry.payload)),
        EntryKind::Members(members) => {
            let membership = members.to_raft().ok_or_else(|| invalid("an entry has an invalid membership"))?;
            EntryPayload::Membership(membership)
        }
    };
    Ok(openraft::Entry { log_id: to_raft_log_id(entry.id), payload })
}

pub(crate) fn from_raft_entry<R: AsyncRuntime>(entry: EntryOf<Types<R>>) -> io::Result<Entry> {
    let id = from_raft_log_id(&entry.log_id);
    let payload = match entry.payload {
        EntryPayload::Blank => entry::encode_blank().map_err(invalid)?,
        EntryPayload::Normal(command) => command.0,
        EntryPayload::Membership(membership) => entry::encode_membership(&MembershipRecord::from_raft(&membership)).map_err(invalid)?,
    };
    Ok(Entry { id, payload })
}

/// The membership with its log entry.
pub(crate) fn to_raft_membership(at: Option<LogId>, members: &MembershipRecord) -> io::Result<RaftStoredMembership> {
    if at.is_none() {
        return Ok(RaftStoredMembership::default());
    }
    let membership = members.to_raft().ok_or_else(|| invalid("a snapshot has an invalid membership"))?;
    Ok(openraft::StoredMembership::new(at.map(to_raft_log_id), membership))
}

pub(crate) fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

pub(crate) fn raft_error(error: impl fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}
