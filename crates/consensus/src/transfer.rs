//! Leadership transfer.

use std::{cmp::Reverse, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use openraft::{AsyncRuntime, Instant, async_runtime::watch::WatchReceiver};

use crate::{
    errors::TransferError,
    group::{Leadership, Peer, ReplicationProgress},
    member::Member,
    message::{Message, MessageReply},
    network::TrafficClass,
    raft::PeerRpc,
};

impl<R: AsyncRuntime> Member<R> {
    pub(crate) async fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> Result<(), TransferError> {
        let own = self.identity.node_id;
        if !self.leadership.borrow().is_leading() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        let to = match to {
            Some(id) if id == own || !self.membership.borrow().is_voter(id) => return Err(TransferError::InvalidTarget { id }),
            // After the request this member no longer leads, so an unresponsive target would leave the group without a
            // leader until an election.
            Some(id) => self.wait_for_response(id).await.map(|()| id)?,
            None => self.find_successor().await.ok_or(TransferError::NoCandidate)?,
        };
        let mut leadership = self.leadership.clone();
        // Inside the timeout, because consensus may not accept the request.
        let over = async {
            let asked = self.raft.trigger().transfer_leader(to).await;
            asked.map_err(|fatal| TransferError::Failed { message: fatal.to_string() })?;
            // The guard that `wait_for` returns is not `Send`.
            let led = leadership.wait_for(|leadership| matches!(leadership, Leadership::Following { .. })).await.map(drop);
            led.map_err(|_| TransferError::Failed { message: "consensus stopped".to_owned() })
        };
        R::timeout(within, over).await.unwrap_or(Err(TransferError::Timeout { to, within }))
    }

    pub(crate) async fn transfer_to_writable(&self, candidates: Vec<u64>, within: Duration) -> Result<(), TransferError> {
        if !self.leadership.borrow().is_leading() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        let voters = self.membership.borrow().voters.clone();
        let count = voters.len();
        let others = voters.into_iter().filter(|peer| peer.id != self.identity.node_id && candidates.contains(&peer.id));
        let asked: Vec<_> = others.map(|peer| self.peer_with_space(peer)).collect();
        let writable: Vec<u64> = join_all(asked).await.into_iter().flatten().collect();
        let to = writable_successor(&self.progress(), count, &writable).ok_or(TransferError::NoCandidate)?;
        self.transfer_leadership(Some(to), within).await
    }

    /// The id of `peer`, if it reports in time that it can write.
    async fn peer_with_space(&self, peer: Peer) -> Option<u64> {
        let id = peer.id;
        (self.ask_for_space(peer, self.response_timeout()).await == Some(true)).then_some(id)
    }

    /// Whether `peer` can write its log; `None` if it does not answer.
    async fn ask_for_space(&self, peer: Peer, within: Duration) -> Option<bool> {
        let rpc = PeerRpc { group: self.identity.group, network: self.network.clone(), to: peer };
        match rpc.call::<R>(TrafficClass::Urgent, Message::RoomV1, within).await {
            Ok(MessageReply::RoomV1(has_space)) => Some(has_space),
            _ => None,
        }
    }

    /// The voter with the most entries among those that answer now, if they can elect it. Earlier answers prove nothing:
    /// a voter may just have stopped. Waits for each only until it counts as unresponsive.
    async fn find_successor(&self) -> Option<u64> {
        let voters = self.membership.borrow().voters.clone();
        let mut waiting = Vec::new();
        let mut answers = FuturesUnordered::new();
        for one in self.progress().into_iter().filter(|one| one.id != self.identity.node_id) {
            let within = one.last_response_age.map_or(Some(self.response_timeout()), |age| self.response_timeout().checked_sub(age));
            let Some((peer, within)) = voters.iter().find(|peer| peer.id == one.id).cloned().zip(within) else { continue };
            let candidate = (one.matched, one.id);
            waiting.push(candidate);
            answers.push(async move { (candidate, self.ask_for_space(peer, within).await.is_some()) });
        }
        let mut answered = Vec::new();
        while let Some((candidate, has_answered)) = answers.next().await {
            waiting.retain(|other| *other != candidate);
            answered.extend(has_answered.then_some(candidate));
            if let Some(id) = successor(voters.len(), &answered, &waiting) {
                return Some(id);
            }
        }
        None
    }

    /// Waits up to one response timeout until `id` answers a new heartbeat. Earlier answers prove nothing: it may just have
    /// stopped, and a leader that was just elected has none yet.
    async fn wait_for_response(&self, id: u64) -> Result<(), TransferError> {
        let start = R::Instant::now();
        let mut metrics = self.raft.metrics();
        let has_answered =
            || self.progress().iter().any(|one| one.id == id && one.last_response_age.is_some_and(|age| age <= start.elapsed()));
        let leads = || self.leadership.borrow().is_leading();
        let answered = async { while leads() && !has_answered() && metrics.changed().await.is_ok() {} };
        let _ = R::timeout(self.response_timeout(), answered).await;
        if !leads() {
            return Err(TransferError::NotLeader { leader: self.known_leader() });
        }
        if has_answered() { Ok(()) } else { Err(TransferError::Unresponsive { id }) }
    }
}

/// The last entry and the id of a voter.
type Candidate = (Option<u64>, u64);

/// The best of the voters that have `answered`, once they and the leader are a majority and none of the `waiting` ones is
/// better.
fn successor(voters: usize, answered: &[Candidate], waiting: &[Candidate]) -> Option<u64> {
    let (matched, id) = *answered.iter().max()?;
    (answered.len() >= voters / 2 && waiting.iter().all(|(other, _)| *other <= matched)).then_some(id)
}

/// The member of `writable` with the most entries. `None` unless `writable` are a majority of `voters`, which can elect that member
/// without the leader.
fn writable_successor(progress: &[ReplicationProgress], voters: usize, writable: &[u64]) -> Option<u64> {
    let best = progress.iter().filter(|one| writable.contains(&one.id)).max_by_key(|one| (one.matched, Reverse(one.id)));
    best.filter(|_| writable.len() > voters / 2).map(|one| one.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_has_answered_and_can_be_elected() {
        let at = |matched, id| (Some(matched), id);
        assert_eq!(successor(3, &[], &[]), None);
        assert_eq!(successor(3, &[at(9, 2)], &[at(9, 3)]), Some(2));
        assert_eq!(successor(3, &[at(4, 2)], &[at(9, 3)]), None, "a better one may answer");
        assert_eq!(successor(3, &[at(4, 2)], &[]), Some(2));
        assert_eq!(successor(5, &[at(9, 2)], &[]), None, "two of five elect nobody");
        assert_eq!(successor(5, &[at(9, 2), at(8, 3)], &[at(9, 4)]), Some(2));
    }

    #[test]
    fn transfers_only_to_voter_with_disk_space() {
        let check = |matched: &[u64], with_space: &[u64], expected: Option<u64>| {
            let of =
                |(id, matched): (u64, &u64)| ReplicationProgress { id, matched: Some(*matched), last_response_age: Some(Duration::ZERO) };
            let progress: Vec<_> = (1..).zip(matched).map(of).collect();
            assert_eq!(writable_successor(&progress, matched.len(), with_space), expected, "{matched:?} {with_space:?}");
        };
        check(&[9, 9, 9], &[2, 3], Some(2));
        check(&[9, 8, 9], &[2, 3], Some(3));
        check(&[9, 8, 8], &[2, 3], Some(2));
        check(&[4, 8, 9], &[2, 3], Some(3));
        check(&[9, 9, 9], &[3], None);
        check(&[9, 9], &[2], None);
        check(&[9], &[], None);
        check(&[9, 9, 9, 9, 9], &[3, 4], None);
        check(&[9, 9, 9, 9, 9], &[3, 4, 5], Some(3));
    }
}
