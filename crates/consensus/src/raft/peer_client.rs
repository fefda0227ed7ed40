//! Sends openraft's requests to other members, large ones in parts, and snapshots in chunks.

use std::{
    future::Future,
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use openraft::{
    AsyncRuntime, Instant, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use super::{
    applier::SnapshotContent,
    commit_coalescing::coalesce_commits,
    types::{RaftVote, Types, from_raft_entry, from_raft_log_id, from_raft_vote, to_raft_log_id, to_raft_vote},
};
use crate::{
    blocking::BlockingExecutor,
    group::{Address, GroupId, Peer, Timing},
    limits::{
        FAILED_SNAPSHOT_PAUSE_MS_MAX, LINK_BYTES_PER_MS_MIN, REFUSED_SNAPSHOT_PAUSE_FACTOR, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_MS_MAX,
        SNAPSHOT_SEND_MS_MAX,
    },
    log::{Entry, LogId, Vote},
    log_guard::check_log_end,
    message::{self, AppendReply, Envelope, Message, MessageReply, Part, SnapshotChunk, SnapshotReply, TransferReply},
    network::{Network, TrafficClass},
    observations::Observations,
    parts::PartSize,
    raft::acknowledgments::AckTracker,
};

pub(crate) struct PeerClients<R: AsyncRuntime> {
    group: GroupId,
    timing: Timing,
    network: Arc<dyn Network>,
    transfers: Arc<AtomicU64>,
    acks: AckTracker,
    blocking: BlockingExecutor,
    observations: Arc<Observations<R>>,
}

impl<R: AsyncRuntime> PeerClients<R> {
    pub(crate) fn new(
        group: GroupId,
        timing: Timing,
        network: Arc<dyn Network>,
        observations: Arc<Observations<R>>,
        blocking: BlockingExecutor,
    ) -> Self {
        Self { group, timing, network, transfers: Arc::default(), acks: AckTracker::default(), blocking, observations }
    }

    fn sender(&self, to: Peer, class: TrafficClass) -> PeerClient<R> {
        let rpc = PeerRpc { group: self.group, network: self.network.clone(), to };
        let acks = self.acks.clone();
        PeerClient {
            rpc,
            class,
            timing: self.timing,
            part_size: PartSize::new(self.timing),
            matched: None,
            transfers: self.transfers.clone(),
            acks,
            blocking: self.blocking,
            observations: self.observations.clone(),
        }
    }
}

impl<R: AsyncRuntime> RaftNetworkFactory<Types<R>> for PeerClients<R> {
    type Network = PeerClient<R>;

    async fn new_client(&mut self, id: u64, at: &Address) -> PeerClient<R> {
        self.sender(at.peer(id), TrafficClass::Entries)
    }

    async fn new_heartbeat_client(&mut self, id: u64, at: &Address) -> PeerClient<R> {
        self.sender(at.peer(id), TrafficClass::Urgent)
    }

    async fn new_snapshot_client(&mut self, id: u64, at: &Address) -> PeerClient<R> {
        self.sender(at.peer(id), TrafficClass::Snapshots)
    }
}

/// Sends requests to one member.
#[derive(Clone)]
pub(crate) struct PeerRpc {
    pub(crate) group: GroupId,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) to: Peer,
}

impl PeerRpc {
    /// Sends one message and returns the reply. Enforces `within` even if the network does not.
    pub(crate) async fn call<R: AsyncRuntime>(&self, class: TrafficClass, message: Message, within: Duration) -> io::Result<MessageReply> {
        self.call_encoded::<R>(class, self.encode(message)?, within).await
    }

    fn encode(&self, message: Message) -> io::Result<Bytes> {
        message::encode(&Envelope { group: self.group, to: self.to.id, message })
    }

    async fn call_encoded<R: AsyncRuntime>(&self, class: TrafficClass, bytes: Bytes, within: Duration) -> io::Result<MessageReply> {
        let reply = R::timeout(within, self.network.call(&self.to, class, bytes, within)).await;
        let reply = reply.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)))?;
        message::decode_reply(&reply)
    }
}

pub(crate) struct PeerClient<R: AsyncRuntime> {
    rpc: PeerRpc,
    class: TrafficClass,
    timing: Timing,
    part_size: PartSize,
    /// The last entry that the member has, if the previous request succeeded.
    matched: Option<LogId>,
    transfers: Arc<AtomicU64>,
    acks: AckTracker,
    blocking: BlockingExecutor,
    observations: Arc<Observations<R>>,
}

impl<R: AsyncRuntime> PeerClient<R> {
    /// Sends a heartbeat or a probe, and repeats it at each heartbeat interval in case it was lost. The first reply counts, even if it is late.
    async fn ask(&self, message: Message) -> io::Result<MessageReply> {
        let is_probe = message == Message::RoomV1;
        let bytes = self.rpc.encode(message)?;
        let start = R::Instant::now();
        let mut calls = FuturesUnordered::new();
        let reply = loop {
            calls.push(self.rpc.call_encoded::<R>(TrafficClass::Urgent, bytes.clone(), self.timing.late_response_max()));
            if let Ok(Some(reply)) = R::timeout(self.timing.heartbeat(), calls.next()).await {
                break reply?;
            }
            if !is_probe && !self.observations.detector().has_majority() {
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        self.observations.detector().observe_delay(start.elapsed());
        Ok(reply)
    }

    /// Requests a vote or a pre-vote for this member, whose log ends at `own_last`.
    async fn poll(&self, message: Message, own_last: Option<LogId>) -> io::Result<VoteResponse<Types<R>>> {
        if !self.observations.may_vote_for(own_last) {
            return Err(io::Error::other("the log of this member may lack committed entries"));
        }
        let acknowledged = self.observations.guard().record().of(self.rpc.to.id);
        match self.rpc.call::<R>(TrafficClass::Urgent, message, self.timing.late_response_max()).await? {
            MessageReply::VoteV1 { vote, granted, last } => {
                check_log_end(last, acknowledged).map_err(|fault| io::Error::other(format!("the log of the voter {fault}")))?;
                self.observations.detector().record_response(self.rpc.to.id);
                Ok(VoteResponse::new(to_raft_vote(vote), last.map(to_raft_log_id), granted))
            }
            other => Err(io::Error::other(format!("unexpected reply: {other:?}"))),
        }
    }

    /// A leader without a majority sends only probes. Unlike heartbeats, they let the members that still receive them elect another leader.
    async fn require_majority(&self) -> io::Result<()> {
        if self.observations.detector().has_majority() {
            return Ok(());
        }
        self.ask(Message::RoomV1).await?;
        let mut detector = self.observations.detector();
        detector.record_response(self.rpc.to.id);
        if detector.has_majority() { Ok(()) } else { Err(io::Error::other("no majority responds to this leader")) }
    }

    /// Sends `message`, in parts if it is large. Each part may take `within`.
    async fn send(&mut self, message: Message, within: Duration) -> io::Result<MessageReply> {
        let whole = self.rpc.encode(message)?;
        if whole.len() <= self.part_size.bytes() {
            return self.send_timed(whole, within).await;
        }
        let of_snapshot = self.class == TrafficClass::Snapshots;
        let transfer = self.transfers.fetch_add(1, Ordering::Relaxed);
        let mut offset = 0;
        loop {
            let next = whole.len().min(offset + self.part_size.bytes());
            let end = next == whole.len();
            let part = self.rpc.encode(Message::PartV1(Part {
                of_snapshot,
                transfer,
                offset: offset as u64,
                bytes: whole.slice(offset..next),
                end,
            }))?;
            if end {
                // Its time includes the work on the whole message.
                return self.rpc.call_encoded::<R>(self.class, part, within).await;
            }
            match self.send_timed(part, within).await {
                Ok(MessageReply::PartV1) => offset = next,
                other => return other,
            }
        }
    }

    async fn send_timed(&mut self, bytes: Bytes, within: Duration) -> io::Result<MessageReply> {
        let (sent, start) = (bytes.len(), R::Instant::now());
        let stalled_before = self.observations.detector().stalled_time();
        let reply = self.rpc.call_encoded::<R>(self.class, bytes, within).await;
        if reply.is_ok() && self.observations.detector().stalled_time() > stalled_before {
            // The stall has caused the delay, and smaller parts would only need more round trips.
            self.part_size.record(sent, Duration::ZERO);
        } else if reply.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::TimedOut) {
            self.part_size.record(sent, start.elapsed());
        }
        reply
    }

    async fn append(&mut self, request: AppendEntriesRequest<Types<R>>) -> io::Result<AppendReply> {
        self.require_majority().await?;
        let id = |id: Option<_>| id.as_ref().map(from_raft_log_id);
        let entries = request.entries.into_iter().map(from_raft_entry::<R>).collect::<io::Result<Vec<_>>>()?;
        let (vote, previous, committed) = (from_raft_vote(&request.vote), id(request.prev_log_id), id(request.leader_commit));
        let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        // openraft allows every request the time of a heartbeat, and sends the same entries again after a timeout.
        let response_timeout = self.observations.response_timeout();
        let within = response_timeout + Duration::from_millis(bytes as u64 / LINK_BYTES_PER_MS_MIN);
        // openraft searches the end of a member's log with full messages. An empty one finds a conflict as well.
        if self.matched.take() != previous && bytes > self.part_size.bytes() {
            match self.send_entries(vote, previous, Vec::new(), committed, response_timeout).await? {
                AppendReply::Whole => {}
                other => return Ok(other),
            }
        }
        let last = entries.last().map(|entry| entry.id).or(previous);
        let reply = self.send_entries(vote, previous, entries, committed, within).await?;
        self.matched = last.filter(|_| reply == AppendReply::Whole);
        Ok(reply)
    }

    async fn send_entries(
        &mut self,
        vote: Vote,
        previous: Option<LogId>,
        entries: Vec<Entry>,
        committed: Option<LogId>,
        within: Duration,
    ) -> io::Result<AppendReply> {
        let last = entries.last().map(|entry| entry.id).or(previous);
        let id = self.rpc.to.id;
        let acknowledged = self.observations.guard().record().of(id);
        let message = Message::AppendV1 { vote, previous, entries, committed };
        let reply = if self.class == TrafficClass::Urgent { self.ask(message).await } else { self.send(message, within).await }?;
        let MessageReply::AppendV1(reply) = reply else { return Err(io::Error::other(format!("unexpected reply: {reply:?}"))) };
        let checked = if reply == AppendReply::Conflict && previous <= acknowledged {
            Err(io::Error::other(format!("member {id} has lost committed entries")))
        } else {
            self.acks.check_append_reply(id, vote, (previous, last), &reply)
        };
        // The record makes that member stop with an explanation.
        checked.inspect_err(|_| self.observations.guard().repeat_exchanges())?;
        self.observations.detector().record_response(id);
        Ok(reply)
    }

    /// Sends a snapshot, and pauses if the member refuses it: its disk is probably full, and openraft starts over at once.
    async fn offer_snapshot(&mut self, vote: &RaftVote, content: SnapshotContent) -> io::Result<SnapshotResponse<Types<R>>> {
        let start = R::Instant::now();
        let sent = self.send_snapshot(vote, content).await;
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            R::sleep((start.elapsed() * REFUSED_SNAPSHOT_PAUSE_FACTOR).min(Duration::from_millis(FAILED_SNAPSHOT_PAUSE_MS_MAX))).await;
        }
        sent
    }

    /// Sends a snapshot in chunks, from the offset that the receiver requests.
    async fn send_snapshot(&mut self, vote: &RaftVote, content: SnapshotContent) -> io::Result<SnapshotResponse<Types<R>>> {
        let SnapshotContent::Saved { snapshots, name } = content else {
            return Err(io::Error::other("a snapshot that was not saved cannot be sent"));
        };
        let transfer = self.transfers.fetch_add(1, Ordering::Relaxed);
        let mut file = Some(snapshots.open(&name)?);
        // From the first answer on: a member that is down must not hold up the log.
        let mut sending = None;
        let mut offset = 0;
        loop {
            let mut reading = file.take().ok_or_else(|| io::Error::other("a snapshot's file was lost"))?;
            let read = move || {
                reading.seek(io::SeekFrom::Start(offset))?;
                let mut bytes = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
                (&mut reading).take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut bytes)?;
                let end = bytes.len() < SNAPSHOT_CHUNK_BYTES;
                io::Result::Ok((reading, Bytes::from(bytes), end))
            };
            let (reading, bytes, end) = self.blocking.run::<R, _>(read).await.flatten()?;
            file = Some(reading);
            // After the last chunk the receiver reads the whole file.
            let within = Duration::from_millis(if end { SNAPSHOT_SEND_MS_MAX } else { SNAPSHOT_CHUNK_MS_MAX });
            let chunk = SnapshotChunk { vote: from_raft_vote(vote), transfer, offset, bytes, end };
            match self.send(Message::SnapshotV1(chunk), within).await? {
                MessageReply::SnapshotV1(SnapshotReply::SendFrom(from)) => {
                    offset = from;
                    sending.get_or_insert_with(|| snapshots.mark_sending());
                }
                MessageReply::SnapshotV1(SnapshotReply::Done { vote: reported }) => {
                    return Ok(SnapshotResponse::new(adoptable(reported, from_raft_vote(vote))));
                }
                other => return Err(io::Error::other(format!("unexpected reply: {other:?}"))),
            }
        }
    }
}

type AppendReplyStream<'s, R> = BoxStream<'s, Result<AppendResult<Types<R>>, RPCError<Types<R>>>>;

impl<R: AsyncRuntime> RaftNetworkV2<Types<R>> for PeerClient<R> {
    type SnapshotData = SnapshotContent;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<R>>,
        _: RPCOption,
    ) -> Result<AppendResult<Types<R>>, RPCError<Types<R>>> {
        let own = from_raft_vote(&request.vote);
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        Ok(match self.append(request).await.map_err(|error| rpc_error(&error))? {
            AppendReply::Whole => Ok(last),
            AppendReply::Upto(matched) => Ok(matched.map(to_raft_log_id)),
            AppendReply::Conflict => {
                // Every log matches the empty one.
                let log_id = previous.ok_or_else(|| unexpected_reply(&MessageReply::AppendV1(AppendReply::Conflict)))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            AppendReply::Higher(vote) => Err(AppendError::HigherVote(adoptable(vote, own))),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendReplyStream<'s, R>, RPCError<Types<R>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, coalesce_commits(requests), option)
    }

    async fn vote(&mut self, request: VoteRequest<Types<R>>, _: RPCOption) -> Result<VoteResponse<Types<R>>, RPCError<Types<R>>> {
        let (vote, last, transfer) = vote_parts(&request);
        self.observations.detector().start_campaign();
        self.poll(Message::VoteV1 { vote, last, transfer }, last).await.map_err(|error| rpc_error(&error))
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types<R>>, _: RPCOption) -> Result<VoteResponse<Types<R>>, RPCError<Types<R>>> {
        let (vote, last, transfer) = vote_parts(&request);
        let mut response = self.poll(Message::PreVoteV1 { vote, last, transfer }, last).await.map_err(|error| rpc_error(&error))?;
        response.vote_granted &= !self.observations.detector().has_yielded();
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types<R>, SnapshotContent>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types<R>>, StreamingError<Types<R>>> {
        let sent = std::pin::pin!(self.offer_snapshot(&vote, snapshot.snapshot));
        match select(sent, std::pin::pin!(cancel)).await {
            Either::Left((sent, _)) => sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error))),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<R>>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<R>>, RPCError<Types<R>>> {
        let vote = from_raft_vote(request.from_leader());
        let last = request.last_log_id().map(from_raft_log_id);
        let message = Message::TransferV1 { vote, to: *request.to_node_id(), last };
        let id = |id: Option<_>| id.map(to_raft_log_id);
        match self.rpc.call::<R>(TrafficClass::Urgent, message, self.timing.late_response_max()).await.map_err(|error| rpc_error(&error))? {
            MessageReply::TransferV1(TransferReply::Accepted) => Ok(Ok(())),
            MessageReply::TransferV1(TransferReply::VoteChanged { expected, actual }) => {
                let expected = to_raft_vote(expected);
                let actual = to_raft_vote(actual);
                Ok(Err(TransferLeaderError::VoteChanged { expected, actual }))
            }
            MessageReply::TransferV1(TransferReply::NotFlushed { expected, actual }) => {
                Ok(Err(TransferLeaderError::LogNotFlushed { expected: id(expected), actual: id(actual) }))
            }
            other => Err(unexpected_reply(&other)),
        }
    }
}

/// The `reported` vote of a follower, as the leader with the vote `own` may adopt it. If a clone has won a later term under this member's
/// ID, openraft would take that victory for its own, and the term would have two leaders.
fn adoptable(reported: Vote, own: Vote) -> RaftVote {
    let is_of_clone = reported.node == own.node && reported.term > own.term;
    to_raft_vote(Vote { committed: reported.committed && !is_of_clone, ..reported })
}

fn vote_parts<R: AsyncRuntime>(request: &VoteRequest<Types<R>>) -> (Vote, Option<LogId>, bool) {
    let last = request.last_log_id.as_ref().map(from_raft_log_id);
    (from_raft_vote(&request.vote), last, request.leadership_transfer_from.is_some())
}

/// openraft resends at once after a network error, and backs off from an unreachable member.
fn rpc_error<R: AsyncRuntime>(error: &io::Error) -> RPCError<Types<R>> {
    if error.kind() == io::ErrorKind::TimedOut {
        RPCError::Network(NetworkError::new(error))
    } else {
        RPCError::Unreachable(Unreachable::new(error))
    }
}

fn unexpected_reply<R: AsyncRuntime>(reply: &MessageReply) -> RPCError<Types<R>> {
    RPCError::Unreachable(Unreachable::from_string(format!("unexpected reply: {reply:?}")))
}
