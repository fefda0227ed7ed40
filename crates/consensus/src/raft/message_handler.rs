//! Handles messages of other members: verifies recipient and sender, passes them to openraft, and assembles snapshots
//! from chunks.

use std::{
    io,
    sync::{Arc, Weak},
};

use antidote::Mutex;
use bytes::Bytes;
use openraft::{
    AsyncRuntime, Instant, ReadPolicy,
    alias::SnapshotOf,
    async_runtime::watch::WatchReceiver,
    errors::{LinearizableReadError, RaftError},
    raft::{AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest},
};
use tokio::sync::watch;

use super::{
    applier::{RaftOf, SnapshotContent, to_raft_snapshot_meta},
    elections::{self, Ballot},
    log_checker::LogChecker,
    log_store::LogStore,
    types::{Types, forwarded_leader, from_raft_log_id, from_raft_vote, invalid, raft_error, to_raft_entry, to_raft_log_id, to_raft_vote},
};
use crate::{
    any_machine::Restore,
    blocking::BlockingExecutor,
    group::Leadership,
    health::HealthStatus,
    log::{Entry, LogId, Vote},
    message::{self, AppendReply, Message, MessageReply, ReadIndexReply, SnapshotChunk, SnapshotReply, TransferReply},
    parts::IncomingParts,
    settings::MemberIdentity,
    snapshot::{SnapshotWriter, Snapshots, format::read_with},
};

pub(crate) struct MessageHandler<R: AsyncRuntime> {
    pub(crate) identity: MemberIdentity,
    pub(crate) raft: RaftOf<R>,
    pub(crate) log: LogStore<R>,
    pub(crate) snapshots: Snapshots,
    pub(crate) status: HealthStatus,
    pub(crate) blocking: BlockingExecutor,
    pub(crate) restore: Restore,
    pub(crate) incoming_parts: Mutex<IncomingParts>,
    pub(crate) incoming_snapshot: Mutex<Option<IncomingSnapshot>>,
    pub(crate) checker: Arc<LogChecker<R>>,
    /// Weak, because the channel closes when openraft stops.
    pub(crate) leadership: Weak<watch::Sender<Leadership>>,
}

/// A snapshot of which some chunks have arrived.
pub(crate) struct IncomingSnapshot {
    from: u64,
    term: u64,
    transfer: u64,
    length: u64,
    writer: Box<dyn SnapshotWriter>,
}

impl<R: AsyncRuntime> MessageHandler<R> {
    /// Handles a message of `from`, which the transport has authenticated.
    pub(crate) async fn receive(&self, from: u64, bytes: &[u8]) -> io::Result<Bytes> {
        self.status.check()?;
        let message = match self.open_envelope(bytes)? {
            Message::PartV1(part) => {
                let whole = self.incoming_parts.lock().add(from, &part)?;
                let Some(whole) = whole else { return message::encode_reply(&MessageReply::PartV1) };
                self.open_envelope(&whole)?
            }
            message => message,
        };
        message::encode_reply(&self.dispatch(from, message).await?)
    }

    fn open_envelope(&self, bytes: &[u8]) -> io::Result<Message> {
        let envelope = message::decode(bytes)?;
        let MemberIdentity { group, node_id } = self.identity;
        if envelope.group != group {
            return Err(permission_denied(format!("the message is for group {}, this is {group}", envelope.group)));
        }
        if envelope.to != node_id {
            return Err(permission_denied(format!("the message is for member {}, this is {node_id}", envelope.to)));
        }
        Ok(envelope.message)
    }

    async fn dispatch(&self, from: u64, message: Message) -> io::Result<MessageReply> {
        let authenticated = |vote: Vote| if vote.node == from { Ok(to_raft_vote(vote)) } else { Err(forged_vote(from, vote)) };
        match message {
            Message::AppendV1 { vote, previous, entries, committed } => {
                authenticated(vote)?;
                self.append(vote, previous, entries, committed).await.map(MessageReply::AppendV1)
            }
            Message::VoteV1 { vote, last, transfer } => {
                authenticated(vote)?;
                let ballot = if transfer { Ballot::Transfer } else { Ballot::Vote };
                elections::answer(&self.raft, &self.checker.observations, ballot, vote, last).await
            }
            Message::PreVoteV1 { vote, last, transfer: _ } => {
                authenticated(vote)?;
                elections::answer(&self.raft, &self.checker.observations, Ballot::PreVote, vote, last).await
            }
            Message::TransferV1 { vote, to, last } => {
                let request = TransferLeaderRequest::new(authenticated(vote)?, to, last.map(to_raft_log_id));
                self.transfer(request).await.map(MessageReply::TransferV1)
            }
            Message::SnapshotV1(chunk) => {
                authenticated(chunk.vote)?;
                self.receive_snapshot_chunk(from, chunk).await.map(MessageReply::SnapshotV1)
            }
            Message::ReadIndexV1 => self.read_index().await.map(MessageReply::ReadIndexV1),
            Message::RoomV1 => Ok(MessageReply::RoomV1(self.log.check_writable(0).is_ok())),
            Message::LogReportV1(report) => {
                self.checker.receive_report(from, &report).await?;
                self.checker.report().await.map(MessageReply::LogReportV1)
            }
            Message::PartV1(_) => Err(invalid("the parts of a message contain a part")),
        }
    }

    /// Publishes the sender of `vote` as the leader. openraft does so only after it has flushed the vote, so a replaced leader with a
    /// stalled disk would continue to act as the leader.
    fn follow(&self, vote: Vote) {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (Some(address), Some(leadership)) = (metrics.membership_config.get_node(&vote.node), self.leadership.upgrade()) else { return };
        leadership.send_if_modified(|known| {
            let is_newer = match known {
                Leadership::Leading { term, .. } | Leadership::Following { term, .. } => vote.term > *term,
                Leadership::Unknown => vote.term >= metrics.current_term,
            };
            if is_newer {
                *known = Leadership::Following { leader: address.peer(vote.node), term: vote.term };
            }
            is_newer
        });
    }

    async fn append(&self, vote: Vote, previous: Option<LogId>, entries: Vec<Entry>, committed: Option<LogId>) -> io::Result<AppendReply> {
        let ids: Vec<LogId> = entries.iter().map(|entry| entry.id).chain(previous).chain(committed).collect();
        self.checker.check_leader(vote, ids).await?;
        let observations = &self.checker.observations;
        // On arrival, because this member's disk may delay the result.
        if vote.term >= self.raft.metrics().borrow_watched().current_term {
            observations.detector().support(vote.node);
        }
        if self.log.flushes.check().is_err() {
            self.follow(vote);
        }
        if !entries.is_empty() {
            let space = self.log.check_writable(entries.iter().map(|entry| entry.payload.len()).sum());
            // Heartbeats carry no entries, so a member without disk space keeps following.
            self.status.report_space(&space);
            space?;
        }
        let id = |id: Option<_>| id.map(to_raft_log_id);
        let request = AppendEntriesRequest {
            vote: to_raft_vote(vote),
            prev_log_id: id(previous),
            entries: entries.into_iter().map(to_raft_entry::<R>).collect::<io::Result<_>>()?,
            leader_commit: id(committed),
        };
        let last = request.last_log_id();
        let appended = match self.raft.append_entries(request).await.map_err(raft_error)? {
            Ok(matched) if matched == last => AppendReply::Whole,
            Ok(matched) => AppendReply::Upto(matched.as_ref().map(from_raft_log_id)),
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => return Ok(AppendReply::Higher(from_raft_vote(&vote))),
        };
        observations.record_quorum_contact(R::Instant::now());
        if appended == AppendReply::Whole {
            observations.guard().acknowledge(self.identity.node_id, last.as_ref().map(from_raft_log_id), committed);
        }
        Ok(appended)
    }

    async fn transfer(&self, request: TransferLeaderRequest<Types<R>>) -> io::Result<TransferReply> {
        let id = |id: Option<_>| id.as_ref().map(from_raft_log_id);
        Ok(match self.raft.handle_transfer_leader(request).await.map_err(|error| io::Error::other(error.to_string()))? {
            Ok(()) => TransferReply::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferReply::VoteChanged { expected: from_raft_vote(&expected), actual: from_raft_vote(&actual) }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferReply::NotFlushed { expected: id(expected), actual: id(actual) }
            }
        })
    }

    /// The index a linearizable read must wait for, confirmed by a majority.
    pub(crate) async fn read_index(&self) -> io::Result<ReadIndexReply> {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Ok(ReadIndexReply::At(read.index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Ok(ReadIndexReply::NotLeader { leader: forwarded_leader(&forward) })
            }
            Err(RaftError::APIError(_)) => Ok(ReadIndexReply::NoQuorum),
            Err(RaftError::Fatal(fatal)) => Err(io::Error::other(fatal.to_string())),
        }
    }

    async fn receive_snapshot_chunk(&self, from: u64, chunk: SnapshotChunk) -> io::Result<SnapshotReply> {
        let Some(writer) = self.assemble_snapshot(from, &chunk)? else {
            return Ok(SnapshotReply::SendFrom(self.next_offset(from, &chunk)));
        };
        let restore = self.restore;
        let check = move || {
            let mut writer = writer;
            let (meta, machine) = read_with(writer.read()?, restore).map_err(invalid)?;
            io::Result::Ok((meta, machine, writer))
        };
        let (meta, machine, writer) = self.blocking.run::<R, _>(check).await.flatten()?;
        if meta.group != self.identity.group {
            return Err(permission_denied(format!("the snapshot is of group {}, this is {}", meta.group, self.identity.group)));
        }
        self.checker.check_leader(chunk.vote, [meta.last]).await?;
        let content = SnapshotContent::Received { meta: meta.clone(), machine, writer };
        let snapshot = SnapshotOf::<Types<R>, _> { meta: to_raft_snapshot_meta(&meta)?, snapshot: content };
        let installed = self.raft.install_full_snapshot(to_raft_vote(chunk.vote), snapshot).await;
        let vote = from_raft_vote(&installed.map_err(|error| io::Error::other(error.to_string()))?.vote);
        Ok(SnapshotReply::Done { vote })
    }

    /// Appends a chunk, and returns the file after the last one.
    fn assemble_snapshot(&self, from: u64, chunk: &SnapshotChunk) -> io::Result<Option<Box<dyn SnapshotWriter>>> {
        let mut incoming = self.incoming_snapshot.lock();
        if chunk.offset == 0 && !incoming.as_ref().is_some_and(|known| known.matches(from, chunk) && known.length > 0) {
            let writer = self.snapshots.create()?;
            *incoming = Some(IncomingSnapshot { from, term: chunk.vote.term, transfer: chunk.transfer, length: 0, writer });
        }
        let Some(known) = incoming.as_mut().filter(|known| known.matches(from, chunk) && known.length == chunk.offset) else {
            return Ok(None);
        };
        if let Err(error) = known.writer.write_all(&chunk.bytes) {
            *incoming = None;
            self.status.set_snapshot_error(Some(error.to_string()));
            return Err(error);
        }
        known.length += chunk.bytes.len() as u64;
        Ok(if chunk.end { incoming.take().map(|whole| whole.writer) } else { None })
    }

    /// The offset the sender should continue from.
    fn next_offset(&self, from: u64, chunk: &SnapshotChunk) -> u64 {
        let incoming = self.incoming_snapshot.lock();
        incoming.as_ref().filter(|known| known.matches(from, chunk)).map_or(0, |known| known.length)
    }
}

impl IncomingSnapshot {
    fn matches(&self, from: u64, chunk: &SnapshotChunk) -> bool {
        (self.from, self.term, self.transfer) == (from, chunk.vote.term, chunk.transfer)
    }
}

fn permission_denied(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

fn forged_vote(from: u64, vote: Vote) -> io::Error {
    permission_denied(format!("member {from} sent a message in the name of member {}", vote.node))
}
