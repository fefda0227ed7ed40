//! Leadership transfer.

use std::time::Duration;

use futures_util::future::join_all;
use openraft::{AsyncRuntime, Instant, async_runtime::watch::WatchReceiver};

use crate::{
    errors::TransferError,
    group::{Leadership, Peer, ReplicationProgress},
    handle::Consensus,
    machine::StateMachine,
    message::{Message, MessageReply},
    network::TrafficClass,
    raft::PeerRpc,
};

impl<M: StateMachine, R: AsyncRuntime> Consensus<M, R> {
    /// Transfers leadership to `to`, or to the most up-to-date voter. Returns when another member leads. This member
    /// rejects proposals meanwhile; if no member takes over within `within`, an election follows. A named target
    /// must answer a heartbeat first.
    pub async fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> Result<(), TransferError> {
        let own = self.0.identity.node_id;
        if !self.0.leadership.borrow().is_leading() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        let to = match to {
            Some(id) if id == own || !self.0.membership.borrow().is_voter(id) => return Err(TransferError::InvalidTarget { id }),
            // After the request this member no longer leads, so an unresponsive target would leave the group without a
            // leader until an election.
            Some(id) => self.wait_for_response(id).await.map(|()| id)?,
            None => self.most_up_to_date_voter().ok_or(TransferError::NoCandidate)?,
        };
        let mut leadership = self.leadership();
        // Inside the timeout, because consensus may not accept the request.
        let over = async {
            let asked = self.0.raft.trigger().transfer_leader(to).await;
            asked.map_err(|fatal| TransferError::Failed { message: fatal.to_string() })?;
            // The guard that `wait_for` returns is not `Send`.
            let led = leadership.wait_for(|leadership| matches!(leadership, Leadership::Following { .. })).await.map(drop);
            led.map_err(|_| TransferError::Failed { message: "consensus stopped".to_owned() })
        };
        R::timeout(within, over).await.unwrap_or(Err(TransferError::Timeout { to, within }))
    }

    /// Transfers leadership if this member has no disk space and another voter has. Returns whether it did. Does
    /// nothing while too few voters have space: a new leader could not write its first entry, and reads would stop too.
    pub async fn transfer_if_disk_full(&self, within: Duration) -> Result<bool, TransferError> {
        if !self.0.leadership.borrow().is_leading() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        let space = self.0.log.check_space(0);
        self.0.status.report_space(&space);
        if space.is_ok() {
            return Ok(false);
        }
        let own = self.0.identity.node_id;
        let voters = self.0.membership.borrow().voters.clone();
        let count = voters.len();
        let asked = voters.into_iter().filter(|peer| peer.id != own).map(|peer| self.peer_with_space(peer));
        let with_space: Vec<u64> = join_all(asked).await.into_iter().flatten().collect();
        let to = transfer_target_with_space(own, &self.progress(), count, &with_space).ok_or(TransferError::NoCandidate)?;
        self.transfer_leadership(Some(to), within).await.map(|()| true)
    }

    /// The id of `peer`, if it reports disk space in time.
    async fn peer_with_space(&self, peer: Peer) -> Option<u64> {
        let id = peer.id;
        let within = self.response_timeout();
        let rpc = PeerRpc { group: self.0.identity.group, network: self.0.network.clone(), to: peer };
        let reply = rpc.call::<R>(TrafficClass::Urgent, Message::RoomV1, within).await;
        matches!(reply, Ok(MessageReply::RoomV1(true))).then_some(id)
    }

    /// The responsive voter with the most entries, except this one.
    fn most_up_to_date_voter(&self) -> Option<u64> {
        let own = self.0.identity.node_id;
        let membership = self.0.membership.borrow();
        let others =
            self.progress().into_iter().filter(|one| one.id != own && membership.is_voter(one.id) && self.is_recent(one.last_response_age));
        others.max_by_key(|one| one.matched).map(|one| one.id)
    }

    /// Waits up to one response timeout until `id` answers a new heartbeat. Earlier answers prove nothing: it may just have
    /// stopped, and a leader that was just elected has none yet.
    async fn wait_for_response(&self, id: u64) -> Result<(), TransferError> {
        let start = R::Instant::now();
        let mut metrics = self.0.raft.metrics();
        let has_answered =
            || self.progress().iter().any(|one| one.id == id && one.last_response_age.is_some_and(|age| age <= start.elapsed()));
        let leads = || self.0.leadership.borrow().is_leading();
        let answered = async { while leads() && !has_answered() && metrics.changed().await.is_ok() {} };
        let _ = R::timeout(self.response_timeout(), answered).await;
        if !leads() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        if has_answered() { Ok(()) } else { Err(TransferError::Unresponsive { id }) }
    }

    fn is_recent(&self, response_age: Option<Duration>) -> bool {
        response_age.is_some_and(|age| age <= self.response_timeout())
    }
}

/// The member to replace the leader `own`, which has no disk space: one of `with_space` with all entries, because only
/// such a member can be elected. `None` unless `with_space` are a majority of `voters`.
fn transfer_target_with_space(own: u64, progress: &[ReplicationProgress], voters: usize, with_space: &[u64]) -> Option<u64> {
    let last = progress.iter().find(|one| one.id == own).and_then(|one| one.matched);
    let mut whole = progress.iter().filter(|one| with_space.contains(&one.id) && one.matched >= last);
    whole.next().filter(|_| with_space.len() > voters / 2).map(|one| one.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_only_to_voter_with_disk_space() {
        let check = |matched: &[u64], with_space: &[u64], expected: Option<u64>| {
            let of =
                |(id, matched): (u64, &u64)| ReplicationProgress { id, matched: Some(*matched), last_response_age: Some(Duration::ZERO) };
            let progress: Vec<_> = (1..).zip(matched).map(of).collect();
            assert_eq!(transfer_target_with_space(1, &progress, matched.len(), with_space), expected, "{matched:?} {with_space:?}");
        };
        check(&[9, 9, 9], &[2, 3], Some(2));
        check(&[9, 8, 9], &[2, 3], Some(3));
        check(&[9, 8, 8], &[2, 3], None);
        check(&[9, 9, 9], &[3], None);
        check(&[9, 9], &[2], None);
        check(&[9], &[], None);
        check(&[9, 9, 9, 9, 9], &[3, 4], None);
        check(&[9, 9, 9, 9, 9], &[3, 4, 5], Some(3));
    }
}
