//! The status of the Raft group for users and alerts: leader, members, replication lag, tolerated failures.

use std::collections::BTreeSet;

use api::v1::{MemberRole, MemberView, SurvivalView};
use consensus::{Leadership, MembershipState, Peer, ReplicationProgress};
use model::{id::NodeId, quantity::Millis};
use serde::{Deserialize, Serialize};
use state::State;

use crate::membership::{vote_spread::survival_view, voters::ReplicationStatus};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    pub leader: Option<NodeId>,
    /// 0 without a leader.
    pub term: u64,
    /// In order of id. Only the leader knows the replication progress.
    pub members: Vec<MemberView>,
    /// The default on followers, which do not track the others.
    pub tolerance: Tolerance,
    /// Only the leader knows it.
    pub survival: Option<SurvivalView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tolerance {
    /// How many more members may fail without losing the quorum.
    pub losses: usize,
    /// The voters that do not count towards a majority now.
    pub unavailable: BTreeSet<NodeId>,
}

impl Tolerance {
    pub fn of(voters: &[NodeId], is_available: impl Fn(NodeId) -> bool) -> Self {
        let unavailable: BTreeSet<NodeId> = voters.iter().copied().filter(|id| !is_available(*id)).collect();
        Self { losses: tolerated_failures(voters.len(), voters.len() - unavailable.len()), unavailable }
    }

    /// The tolerance of a cluster that needs both groups.
    pub fn weaker(self, other: Self) -> Self {
        Self { losses: self.losses.min(other.losses), unavailable: &self.unavailable | &other.unavailable }
    }
}

impl GroupStatus {
    pub fn of(state: &State, me: NodeId, leadership: &Leadership, status: &ReplicationStatus<'_>) -> Self {
        let (leader, term) = match leadership {
            Leadership::Leading { term, .. } => (Some(me.0), *term),
            Leadership::Following { leader, term } => (Some(leader.id), *term),
            Leadership::Unknown => (None, 0),
        };
        let member = |peer: &Peer, role| {
            let id = NodeId(peer.id);
            let node = state.node(id);
            let known = status.progress.iter().find(|known| known.id == peer.id);
            MemberView {
                id,
                name: node.map_or_else(|| id.to_string(), |node| node.name.clone()),
                role,
                leader: leader == Some(peer.id),
                address: node.map(|node| &node.addresses.peer).filter(|at| !at.is_empty()).unwrap_or(&peer.address).clone(),
                region: node.map(|node| node.locality.region.clone()).unwrap_or_default(),
                zone: node.map(|node| node.locality.zone.clone()).unwrap_or_default(),
                behind: known.and_then(|known| known.matched).map(|matched| status.applied.saturating_sub(matched)),
                heard: known
                    .and_then(|known| known.last_response_age)
                    .map(|heard| Millis(u64::try_from(heard.as_millis()).unwrap_or(u64::MAX))),
            }
        };
        // A member with a full disk answers, but does not count towards a majority.
        let counts = |known: &ReplicationProgress| {
            known.last_response_age.is_some_and(|heard| heard <= status.silence_max) && known.matched.unwrap_or(0) >= status.expected_index
        };
        let is_heard = |id: u64| status.progress.iter().any(|known| known.id == id && counts(known));
        let voters = &status.membership.voters;
        let ids: Vec<NodeId> = voters.iter().map(|peer| NodeId(peer.id)).collect();
        let mut tolerance = if leader == Some(me.0) { Tolerance::of(&ids, |id| id == me || is_heard(id.0)) } else { Tolerance::default() };
        if status.membership.state == MembershipState::Joint {
            // Both sets of voters need a majority. They differ by one voter, who may be available.
            let smaller = ids.len().saturating_sub(1);
            tolerance.losses = tolerance.losses.min(tolerated_failures(smaller, smaller.saturating_sub(tolerance.unavailable.len())));
        }
        let learners = status.membership.learners.iter().map(|peer| member(peer, MemberRole::Learner));
        let mut members: Vec<_> = voters.iter().map(|peer| member(peer, MemberRole::Voter)).chain(learners).collect();
        members.sort_by_key(|member| member.id);
        let survival = (leader == Some(me.0)).then(|| survival_view(&status.seats(state, me))).flatten();
        Self { leader: leader.map(NodeId), term, members, tolerance, survival }
    }

    pub fn voter_count(&self) -> usize {
        self.members.iter().filter(|member| member.role == MemberRole::Voter).count()
    }

    pub fn is_voter(&self, member: NodeId) -> bool {
        self.members.iter().any(|known| known.id == member && known.role == MemberRole::Voter)
    }
}

/// How many of `voters` may fail, if `answering` answer now.
fn tolerated_failures(voters: usize, answering: usize) -> usize {
    answering.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus::Membership;

    use super::*;

    #[test]
    fn silent_voters_reduce_tolerance() {
        for (voters, answering, expected) in [(1, 1, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (5, 5, 2), (5, 4, 1), (4, 4, 1), (3, 0, 0)] {
            assert_eq!(tolerated_failures(voters, answering), expected, "{answering} of {voters}");
        }
    }

    #[test]
    fn the_weaker_group_decides() {
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        let without = |lost: &[u64]| Tolerance::of(&voters, |id| !lost.contains(&id.0));
        assert_eq!(without(&[]).weaker(without(&[])).losses, 2);
        assert_eq!(without(&[]).weaker(Tolerance::of(&voters[..3], |_| true)).losses, 1);
        assert_eq!(without(&[1]).weaker(without(&[2])), Tolerance { losses: 1, unavailable: [NodeId(1), NodeId(2)].into() });
    }

    #[test]
    fn only_the_leader_reports_member_progress() {
        let peer = |id| Peer { id, address: format!("host{id}:7071") };
        let membership = Membership { voters: [1, 5, 9].map(peer).to_vec(), learners: vec![peer(7)], ..Membership::default() };
        let heard = |id, matched, ago_ms| ReplicationProgress {
            id,
            matched: Some(matched),
            last_response_age: Some(Duration::from_millis(ago_ms)),
        };
        let progress = [heard(1, 100, 0), heard(5, 98, 10), heard(7, 40, 10), heard(9, 60, 801)];
        let patience = Duration::from_millis(800);
        let leaving = BTreeSet::new();
        let status = ReplicationStatus {
            membership: &membership,
            progress: &progress,
            applied: 100,
            silence_max: patience,
            expected_index: 98,
            pending_removals: &leaving,
        };

        let leads = GroupStatus::of(&State::empty(), NodeId(1), &Leadership::Leading { term: 4, since: 2 }, &status);
        assert_eq!((leads.leader, leads.term, leads.tolerance.losses), (Some(NodeId(1)), 4, 0), "one of three is silent");
        let behind: Vec<_> = leads.members.iter().map(|member| (member.id.0, member.behind)).collect();
        assert_eq!(behind, [(1, Some(0)), (5, Some(2)), (7, Some(60)), (9, Some(40))]);
        assert_eq!(leads.voter_count(), 3);
        assert!(leads.is_voter(NodeId(9)) && !leads.is_voter(NodeId(7)) && !leads.is_voter(NodeId(8)));

        let tolerates = |nine, due| {
            let progress = [heard(1, 100, 0), heard(5, 98, 10), nine];
            GroupStatus::of(
                &State::empty(),
                NodeId(1),
                &Leadership::Leading { term: 4, since: 2 },
                &ReplicationStatus { progress: &progress, expected_index: due, ..status },
            )
            .tolerance
            .losses
        };
        assert_eq!(tolerates(heard(9, 60, 10), 60), 1, "all members lag by a few entries");
        assert_eq!(tolerates(heard(9, 60, 10), 61), 0, "one of three answers and takes no entries");

        let status = ReplicationStatus { progress: &[], ..status };
        let follows = GroupStatus::of(&State::empty(), NodeId(5), &Leadership::Following { leader: peer(1), term: 4 }, &status);
        assert_eq!((follows.leader, follows.tolerance.losses), (Some(NodeId(1)), 0));
        assert!(follows.members.iter().all(|member| member.behind.is_none() && member.leader == (member.id == NodeId(1))));
        assert_eq!(GroupStatus::of(&State::empty(), NodeId(5), &Leadership::Unknown, &status).leader, None);
    }
}
