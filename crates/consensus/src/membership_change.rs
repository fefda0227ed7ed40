//! Membership changes: add learner, promote, demote, remove. Rejects a change that would lose the quorum; one change at
//! a time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{
    AsyncRuntime, ChangeMembers, Instant, RaftMetrics, ServerState,
    async_runtime::watch::WatchReceiver,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};

use crate::{
    errors::{MembershipError, TransferError},
    group::{Address, Leadership, Membership, MembershipState, Peer, ReplicationProgress},
    health::Health,
    leadership::membership_of,
    limits::{JOINT_CHANGE_RETRY_MS, MEMBER_CHANGE_MS_MAX, PROMOTE_LAG_MAX},
    member::Member,
    raft::{RaftLogId, RaftOf, Types, forwarded_leader},
};

enum MembershipChange {
    /// The membership is as requested already.
    Unchanged,
    /// Without `retain`, members that lose their vote leave the group.
    Apply { members: ChangeMembers<u64, Address>, retain: bool },
}

/// The leader's view at the time of a decision.
struct LeaderView {
    own: u64,
    membership: Membership,
    progress: Vec<ReplicationProgress>,
    /// The last entry at the time of the request.
    last: u64,
    /// Whether this member has disk space.
    has_space: bool,
    /// A member without a response for longer counts as unresponsive.
    response_timeout: Duration,
}

impl<R: AsyncRuntime> Member<R> {
    pub(crate) fn last_quorum_contact(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader {
            let mut voters = metrics.membership_config.membership().voter_ids();
            if voters.all(|voter| voter == metrics.id) {
                return Some(Duration::ZERO);
            }
        }
        self.observations.quorum_silence()
    }

    pub(crate) fn progress(&self) -> Vec<ReplicationProgress> {
        progress_of(&self.raft.metrics().borrow_watched())
    }

    pub(crate) fn committed_voters(&self) -> Vec<u64> {
        let committed = self.raft.metrics().borrow_watched().committed_membership_config.clone();
        committed.membership().get_joint_config().first().into_iter().flatten().copied().collect()
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    pub(crate) async fn add_learner(&self, peer: Peer) -> Result<(), MembershipError> {
        self.change_membership(|view| match view.membership.member(peer.id) {
            Some(known) if *known == peer => Ok(MembershipChange::Unchanged),
            Some(known) => Err(MembershipError::IdInUse { id: peer.id, address: known.address.clone() }),
            None => Ok(MembershipChange::Apply {
                members: ChangeMembers::AddNodes(BTreeMap::from([(peer.id, Address(peer.address.clone()))])),
                retain: true,
            }),
        })
        .await
    }

    pub(crate) fn response_timeout(&self) -> Duration {
        self.observations.response_timeout()
    }

    pub(crate) async fn promote(&self, id: u64) -> Result<(), MembershipError> {
        self.change_membership(|view| {
            view.check_member(id)?;
            if view.membership.is_voter(id) {
                return Ok(MembershipChange::Unchanged);
            }
            view.check_caught_up(id)?;
            view.check_quorum(view.voters().chain([id]))?;
            Ok(MembershipChange::Apply { members: ChangeMembers::AddVoterIds([id].into()), retain: true })
        })
        .await
    }

    pub(crate) async fn demote(&self, id: u64) -> Result<(), MembershipError> {
        self.transfer_before_removal(id).await?;
        self.change_membership(|view| {
            view.check_member(id)?;
            if !view.membership.is_voter(id) {
                return Ok(MembershipChange::Unchanged);
            }
            view.check_quorum_without(id)?;
            Ok(MembershipChange::Apply { members: ChangeMembers::RemoveVoters([id].into()), retain: true })
        })
        .await
    }

    pub(crate) async fn remove(&self, id: u64) -> Result<(), MembershipError> {
        self.transfer_before_removal(id).await?;
        self.change_membership(|view| {
            view.check_member(id)?;
            if !view.membership.is_voter(id) {
                return Ok(MembershipChange::Apply { members: ChangeMembers::RemoveNodes([id].into()), retain: false });
            }
            view.check_quorum_without(id)?;
            Ok(MembershipChange::Apply { members: ChangeMembers::RemoveVoters([id].into()), retain: false })
        })
        .await
    }

    /// Transfers leadership before this member loses its own vote. A leader that is removed during a joint change
    /// leaves it unfinished. No transfer for a change that would be rejected.
    async fn transfer_before_removal(&self, id: u64) -> Result<(), MembershipError> {
        let view = self.leader_view()?;
        if id != view.own || !view.membership.is_voter(id) {
            return Ok(());
        }
        self.decide_after_replication(|view| view.check_quorum_without(id)).await?;
        match self.transfer_leadership(None, Duration::from_millis(MEMBER_CHANGE_MS_MAX)).await {
            Ok(()) | Err(TransferError::NotLeader { .. }) => Err(MembershipError::NotLeader { leader: self.known_leader() }),
            Err(TransferError::Failed { message }) => Err(MembershipError::Failed { message }),
            // No transfer happened, so nothing was changed.
            Err(
                TransferError::NoCandidate
                | TransferError::InvalidTarget { .. }
                | TransferError::Unresponsive { .. }
                | TransferError::Timeout { .. },
            ) => Err(MembershipError::StillLeader { id }),
        }
    }

    /// Waits for earlier changes, decides, and waits until a majority has the new membership.
    async fn change_membership(
        &self,
        decide: impl Fn(&LeaderView) -> Result<MembershipChange, MembershipError> + Send + Sync,
    ) -> Result<(), MembershipError> {
        let decide = |view: &LeaderView| {
            if view.membership.state == MembershipState::Joint { Err(MembershipError::InProgress) } else { decide(view) }
        };
        let all = async {
            let turn = self.membership_lock.clone().lock_owned().await;
            match self.decide_after_replication(decide).await? {
                MembershipChange::Unchanged => Ok(()),
                MembershipChange::Apply { members, retain } => {
                    let (done, changed) = tokio::sync::oneshot::channel();
                    let raft = self.raft.clone();
                    // In its own task, so that a canceled caller does not leave the change unfinished.
                    drop(R::spawn(async move {
                        // The caller may be gone.
                        let _ = done.send(raft.change_membership(members, retain).await);
                        drop(turn);
                    }));
                    changed.await.map_or(Err(MembershipError::Unknown), |result| self.member_result(result))
                }
            }
        };
        R::timeout(Duration::from_millis(MEMBER_CHANGE_MS_MAX), all).await.unwrap_or(Err(MembershipError::Unknown))
    }

    /// Runs `decide`, and repeats it for up to one response timeout while the quorum is missing: a voter that responds
    /// may only need a moment for the last entries.
    async fn decide_after_replication<T: Send>(
        &self,
        decide: impl Fn(&LeaderView) -> Result<T, MembershipError> + Send + Sync,
    ) -> Result<T, MembershipError> {
        let mut metrics = self.raft.metrics();
        let last = self.leader_view()?.last;
        let look = || decide(&LeaderView { last, ..self.leader_view()? });
        let settled = async {
            loop {
                let decided = look();
                if !matches!(decided, Err(MembershipError::WouldLoseQuorum { .. })) || metrics.changed().await.is_err() {
                    return decided;
                }
            }
        };
        R::timeout(self.response_timeout(), settled).await.unwrap_or_else(|_| look())
    }

    /// An error if this member does not lead.
    fn leader_view(&self) -> Result<LeaderView, MembershipError> {
        match self.status.get() {
            Health::Failed { message } => return Err(MembershipError::Failed { message }),
            Health::Stopped => return Err(MembershipError::Stopped),
            Health::Working | Health::Refusing { .. } => {}
        }
        let has_space = self.log.check_writable(0).is_ok();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return Err(MembershipError::NotLeader { leader: self.known_leader() });
        }
        Ok(LeaderView {
            own: metrics.id,
            membership: membership_of(&metrics.membership_config),
            progress: progress_of(&metrics),
            last: metrics.last_log_index.unwrap_or(0),
            has_space,
            response_timeout: self.response_timeout(),
        })
    }

    /// The leader, if it is another member.
    pub(crate) fn known_leader(&self) -> Option<Peer> {
        match &*self.leadership.borrow() {
            Leadership::Following { leader, .. } => Some(leader.clone()),
            Leadership::Leading { .. } | Leadership::Unknown => None,
        }
    }

    #[allow(clippy::type_complexity, reason = "openraft's own result")]
    fn member_result(
        &self,
        result: Result<ClientWriteResponse<Types<R>>, RaftError<Types<R>, ClientWriteError<Types<R>>>>,
    ) -> Result<(), MembershipError> {
        let error = match result {
            Ok(_) => return Ok(()),
            Err(RaftError::APIError(error)) => error,
            Err(RaftError::Fatal(fatal)) => return Err(MembershipError::Failed { message: fatal.to_string() }),
        };
        Err(match error {
            ClientWriteError::ForwardToLeader(forward) => MembershipError::NotLeader { leader: forwarded_leader(&forward) },
            ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::PreconditionFailed(_) => MembershipError::Unknown,
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(missing)) => {
                MembershipError::UnknownMember { id: missing.node_id }
            }
            ClientWriteError::ChangeMembershipError(_) => MembershipError::InProgress,
        })
    }
}

impl LeaderView {
    fn check_member(&self, id: u64) -> Result<(), MembershipError> {
        self.membership.member(id).map(drop).ok_or(MembershipError::UnknownMember { id })
    }

    fn voters(&self) -> impl Iterator<Item = u64> {
        self.membership.voters.iter().map(|peer| peer.id)
    }

    fn progress_of_member(&self, id: u64) -> Option<&ReplicationProgress> {
        self.progress.iter().find(|progress| progress.id == id)
    }

    fn check_caught_up(&self, id: u64) -> Result<(), MembershipError> {
        let matched = self.progress_of_member(id).and_then(|progress| progress.matched);
        let behind = matched.map_or(self.last + 1, |matched| self.last.saturating_sub(matched));
        if behind > PROMOTE_LAG_MAX {
            return Err(MembershipError::Lagging { id, behind });
        }
        if !self.is_responsive(id) {
            return Err(MembershipError::Unresponsive { id });
        }
        // A member that does not know its group cannot vote.
        if matched.is_some() { Ok(()) } else { Err(MembershipError::Lagging { id, behind }) }
    }

    /// Whether it responded lately. Its progress does not show this.
    fn is_responsive(&self, id: u64) -> bool {
        id == self.own
            || self.progress_of_member(id).and_then(|progress| progress.last_response_age).is_some_and(|age| age <= self.response_timeout)
    }

    /// Whether it accepts new entries. A voter with a full disk responds but does not.
    fn can_replicate(&self, id: u64) -> bool {
        let has_all = || self.progress_of_member(id).and_then(|progress| progress.matched).is_some_and(|matched| matched >= self.last);
        if id == self.own { self.has_space } else { self.is_responsive(id) && has_all() }
    }

    /// Whether the group keeps its quorum without the vote of `id`.
    fn check_quorum_without(&self, id: u64) -> Result<(), MembershipError> {
        if self.membership.voters.len() == 1 {
            return Err(MembershipError::LastVoter { id });
        }
        self.check_quorum(self.voters().filter(|voter| *voter != id))
    }

    fn check_quorum(&self, voters: impl Iterator<Item = u64>) -> Result<(), MembershipError> {
        let mut count = 0;
        let mut heard = 0;
        for voter in voters {
            count += 1;
            heard += usize::from(self.can_replicate(voter));
        }
        let needed = count / 2 + 1;
        if heard < needed { Err(MembershipError::WouldLoseQuorum { voters: count, heard, needed }) } else { Ok(()) }
    }
}

fn progress_of<R: AsyncRuntime>(metrics: &RaftMetrics<Types<R>>) -> Vec<ReplicationProgress> {
    let (Some(replication), ServerState::Leader) = (&metrics.replication, metrics.state) else { return Vec::new() };
    let response_age =
        |id: &u64| metrics.heartbeat.as_ref().and_then(|responses| responses.get(id)).and_then(|at| at.as_ref().map(|at| at.elapsed()));
    let of = |(id, matched): (&u64, &Option<_>)| ReplicationProgress {
        id: *id,
        matched: matched.as_ref().map(|id: &RaftLogId| id.index),
        last_response_age: if *id == metrics.id { Some(Duration::ZERO) } else { response_age(id) },
    };
    replication.iter().map(of).collect()
}

/// Finishes joint changes that a former leader left. Runs when membership or leadership changes, and again after a
/// delay: openraft can reject the last step while this member keeps leading.
pub(crate) async fn finish_joint_changes<R: AsyncRuntime>(
    raft: RaftOf<R>,
    changing: Arc<tokio::sync::Mutex<()>>,
    mut leadership: tokio::sync::watch::Receiver<Leadership>,
    mut membership: tokio::sync::watch::Receiver<Membership>,
) {
    loop {
        let open = leadership.borrow_and_update().is_leading() && membership.borrow_and_update().state == MembershipState::Joint;
        if open && let Ok(_turn) = changing.try_lock() {
            let whole = raft.change_membership(ChangeMembers::AddVoterIds(Default::default()), true);
            // Retried, by the next leader if leadership was lost.
            if let Ok(Err(error)) = R::timeout(Duration::from_millis(MEMBER_CHANGE_MS_MAX), whole).await {
                tracing::warn!(error = %error, "cannot finish the membership change yet");
            }
        }
        let again =
            async { if open { R::sleep(Duration::from_millis(JOINT_CHANGE_RETRY_MS)).await } else { std::future::pending().await } };
        let ended = tokio::select! {
            biased;
            changed = leadership.changed() => changed.is_err(),
            changed = membership.changed() => changed.is_err(),
            () = again => false,
        };
        if ended {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters; member 1 leads and has 100 entries. `others` has the last entry and the response age of members 2
    /// and 3.
    fn view(has_space: bool, others: [(u64, u64); 2]) -> LeaderView {
        let voters = [1, 2, 3].map(|id| Peer { id, address: String::new() }).to_vec();
        let of = |(id, (matched, ago_ms))| ReplicationProgress {
            id,
            matched: Some(matched),
            last_response_age: Some(Duration::from_millis(ago_ms)),
        };
        LeaderView {
            own: 1,
            membership: Membership { voters, ..Membership::default() },
            progress: (2..).zip(others).map(of).collect(),
            last: 100,
            has_space,
            response_timeout: Duration::from_millis(800),
        }
    }

    #[test]
    fn quorum_counts_only_responsive_voters_with_all_entries() {
        let check = |has_space, others, removed, expected: Option<usize>| {
            let heard = match view(has_space, others).check_quorum_without(removed) {
                Ok(()) => None,
                Err(MembershipError::WouldLoseQuorum { voters: 2, heard, needed: 2 }) => Some(heard),
                Err(error) => panic!("{error}"),
            };
            assert_eq!(heard, expected, "without {removed}: {has_space} {others:?}");
        };
        check(true, [(100, 0), (100, 800)], 2, None);
        check(true, [(100, 0), (101, 0)], 2, None);
        check(true, [(100, 0), (99, 0)], 2, Some(1));
        check(true, [(100, 0), (99, 0)], 3, None);
        check(true, [(100, 0), (100, 801)], 2, Some(1));
        check(false, [(100, 0), (100, 0)], 2, Some(1));
        check(false, [(100, 0), (100, 0)], 1, None);
        check(false, [(100, 0), (99, 0)], 1, Some(1));
    }
}
