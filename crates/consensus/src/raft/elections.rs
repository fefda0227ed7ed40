//! Campaigns and votes. The failure detector decides when they may happen, the log guard decides who may take part, and openraft
//! decides the result.
//!
//! openraft has one fixed lease for two purposes: a leader accepts writes during the lease, and a follower refuses candidates. Slow
//! machines need a long lease for the first purpose, so a follower ends its lease as soon as the failure detector has lost the leader.

use std::io;

use openraft::{
    AsyncRuntime,
    raft::{TransferLeaderRequest, VoteRequest},
};

use super::{
    applier::RaftOf,
    log_checker::{Position, position},
    types::{from_raft_log_id, from_raft_vote, raft_error, to_raft_log_id, to_raft_vote},
};
use crate::{
    log::{LogId, Vote},
    message::MessageReply,
    observations::Observations,
};

/// No member has this ID.
const NOBODY: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ballot {
    PreVote,
    Vote,
    /// A vote for the successor that the leader has chosen.
    Transfer,
}

/// Requests pre-votes, and then votes. No effect on a learner.
pub(crate) async fn campaign<R: AsyncRuntime>(raft: &RaftOf<R>, observations: &Observations<R>) -> io::Result<()> {
    observations.detector().start_campaign();
    end_lease(raft, &position(raft).await?).await?;
    raft.trigger().elect(true).await.map_err(raft_error)
}

/// Answers the candidate of `vote`, whose log ends at `last`.
pub(super) async fn answer<R: AsyncRuntime>(
    raft: &RaftOf<R>,
    observations: &Observations<R>,
    ballot: Ballot,
    vote: Vote,
    last: Option<LogId>,
) -> io::Result<MessageReply> {
    let now = observations.running_time();
    observations.guard().note_contact(now);
    let own = position(raft).await?;
    // The message need not name the former leader: it led the previous term, and a term has one leader.
    let is_successor = ballot == Ballot::Transfer && own.vote.committed && own.vote.term + 1 == vote.term;
    let has_leader = !is_successor && own.vote != vote && observations.detector().supports_leader();
    if has_leader || !observations.may_vote_for(last) {
        return Ok(MessageReply::VoteV1 { vote: own.vote, granted: false, last: own.last });
    }
    end_lease(raft, &own).await?;
    let mut request = VoteRequest::new(to_raft_vote(vote), last.map(to_raft_log_id));
    request.leadership_transfer_from = is_successor.then(|| to_raft_vote(own.vote));
    let response = if ballot == Ballot::PreVote { raft.pre_vote(request).await } else { raft.vote(request).await };
    let response = response.map_err(raft_error)?;
    match ballot {
        _ if !response.vote_granted => {}
        Ballot::PreVote => observations.detector().yield_to(vote.node),
        Ballot::Vote | Ballot::Transfer => observations.detector().support(vote.node),
    }
    let last = response.last_log_id.as_ref().map(from_raft_log_id);
    Ok(MessageReply::VoteV1 { vote: from_raft_vote(&response.vote), granted: response.vote_granted, last })
}

/// The announcement of a leadership transfer ends the lease of a follower. This is safe because reads never rely on leases.
async fn end_lease<R: AsyncRuntime>(raft: &RaftOf<R>, own: &Position) -> io::Result<()> {
    let announcement = TransferLeaderRequest::new(to_raft_vote(own.vote), NOBODY, None);
    raft.handle_transfer_leader(announcement).await.map(drop).map_err(raft_error)
}
