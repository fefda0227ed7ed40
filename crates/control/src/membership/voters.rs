//! Reconciles the members of the Raft group with the servers of the state, one step at a time.
//!
//! A new server is a learner until it has caught up. There are three voters, unless an operator
//! has chosen more by promoting servers. Two voters tolerate no failure, so the second and the third are promoted together. Silence does not
//! cost a vote. `vote_spread` chooses who gets a free one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus::{Membership, MembershipState, Peer, ReplicationProgress};
use model::id::NodeId;
use state::{
    State,
    command::{Locality, NAMED_SCHEMA},
};

use crate::membership::{
    limits::{LEARNER_LAG_MAX, VOTERS_TARGET},
    vote_spread::{Seat, candidacy},
};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberGroup {
    /// Servers in the replicated state.
    pub servers: BTreeSet<NodeId>,
    pub localities: BTreeMap<NodeId, Locality>,
    pub voters: BTreeSet<NodeId>,
    /// See [`State::chosen_voters`].
    pub chosen_voters: Option<u32>,
    /// Learners with their lag. `None` for one that does not answer now.
    pub learners: Vec<(NodeId, Option<u64>)>,
    /// Learners whose promotion failed. Others are tried first.
    pub refused: BTreeSet<NodeId>,
    /// Servers under removal: the group has removed them before the state does.
    pub pending_removals: BTreeSet<NodeId>,
    pub in_joint_consensus: bool,
}

/// Consensus metrics of the leader.
#[derive(Debug, Clone, Copy)]
pub struct ReplicationStatus<'a> {
    pub membership: &'a Membership,
    pub progress: &'a [ReplicationProgress],
    /// The last applied index of this server.
    pub applied: u64,
    /// Members silent for longer count as unreachable.
    pub silence_max: Duration,
    /// The index that a replicating member has reached by now.
    pub expected_index: u64,
    pub pending_removals: &'a BTreeSet<NodeId>,
}

impl ReplicationStatus<'_> {
    /// The members as the leader `me` sees them.
    pub fn seats(&self, state: &State, me: NodeId) -> Vec<Seat> {
        let is_ready = |id: u64, votes: bool| {
            let is_current =
                |known: &ReplicationProgress| votes || known.matched.is_some_and(|matched| matched + LEARNER_LAG_MAX >= self.applied);
            let is_heard = |known: &ReplicationProgress| known.last_response_age.is_some_and(|heard| heard <= self.silence_max);
            self.progress.iter().any(|known| known.id == id && is_heard(known) && is_current(known))
        };
        let seat = |peer: &Peer| {
            let (id, votes) = (NodeId(peer.id), self.membership.is_voter(peer.id));
            let is_ready = (id == me || is_ready(peer.id, votes)) && !self.pending_removals.contains(&id);
            Some(Seat { id, locality: state.node(id)?.locality.clone(), votes, leads: id == me, is_ready })
        };
        self.membership.voters.iter().chain(&self.membership.learners).filter_map(seat).collect()
    }
}

impl MemberGroup {
    fn seat(&self, id: NodeId) -> Seat {
        let locality = self.localities.get(&id).cloned().unwrap_or_default();
        Seat { id, locality, votes: self.voters.contains(&id), leads: false, is_ready: true }
    }

    pub fn of(state: &State, status: &ReplicationStatus<'_>, refused: &BTreeSet<NodeId>) -> Self {
        let ids = |peers: &[Peer]| peers.iter().map(|peer| NodeId(peer.id)).collect::<BTreeSet<_>>();
        let behind = |id: u64| {
            let known = status.progress.iter().find(|known| known.id == id)?;
            known.last_response_age.filter(|heard| *heard <= status.silence_max)?;
            known.matched.map(|matched| status.applied.saturating_sub(matched))
        };
        Self {
            servers: state.servers().map(|node| node.id).collect(),
            localities: state.servers().map(|node| (node.id, node.locality.clone())).collect(),
            voters: ids(&status.membership.voters),
            chosen_voters: state.chosen_voters(),
            learners: status.membership.learners.iter().map(|peer| (NodeId(peer.id), behind(peer.id))).collect(),
            refused: refused.clone(),
            pending_removals: status.pending_removals.clone(),
            in_joint_consensus: status.membership.state == MembershipState::Joint,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipStep {
    AddLearner(NodeId),
    Promote(NodeId),
    Demote(NodeId),
    Remove(NodeId),
}

pub fn next_step(group: &MemberGroup) -> Option<MembershipStep> {
    if group.in_joint_consensus {
        return None;
    }
    let members: BTreeSet<NodeId> = group.voters.iter().copied().chain(group.learners.iter().map(|(id, _)| *id)).collect();
    if let Some(gone) = members.iter().find(|id| !group.servers.contains(id)) {
        return Some(MembershipStep::Remove(*gone));
    }
    if let Some(new) = group.servers.difference(&group.pending_removals).find(|id| !members.contains(id)) {
        return Some(MembershipStep::AddLearner(*new));
    }
    let ready = group.learners.iter().filter(|(_, behind)| behind.is_some_and(|behind| behind <= LEARNER_LAG_MAX));
    let ready: Vec<NodeId> = ready.map(|(id, _)| *id).collect();
    let missing = target(group.chosen_voters).saturating_sub(group.voters.len());
    // An even number of voters needs one more to tolerate another failure, an odd number two.
    let needed = if group.voters.len().is_multiple_of(2) { 1 } else { missing.min(2) };
    let voters: Vec<Seat> = group.voters.iter().map(|id| group.seat(*id)).collect();
    let voters: Vec<&Seat> = voters.iter().collect();
    let next = ready.iter().min_by_key(|id| (group.refused.contains(id), candidacy(&group.seat(**id), &voters)))?;
    (missing > 0 && ready.len() >= needed).then_some(MembershipStep::Promote(*next))
}

fn target(chosen: Option<u32>) -> usize {
    VOTERS_TARGET.max(chosen.unwrap_or(0) as usize)
}

/// How a number of voters came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterChange {
    Promoted,
    /// Without a successor.
    Demoted,
    /// The leader has found it, as after an upgrade from a release that recorded no choice.
    Found,
}

/// The number to record as the operator's choice when there are `voters` after `change`, if it is a new one.
pub fn new_choice(state: &State, change: VoterChange, voters: usize) -> Option<u32> {
    choice(state.chosen_voters(), change, voters).filter(|_| state.has_schema(NAMED_SCHEMA))
}

fn choice(chosen: Option<u32>, change: VoterChange, voters: usize) -> Option<u32> {
    // A fourth voter adds no tolerance, and is usually about to replace another one.
    let voters = if change == VoterChange::Promoted && voters.is_multiple_of(2) { voters.saturating_sub(1) } else { voters };
    let is_new = match change {
        VoterChange::Promoted => voters > target(chosen),
        VoterChange::Demoted => voters >= VOTERS_TARGET,
        // An even number may be a vote on its way to another server.
        VoterChange::Found => chosen.is_none() && voters > VOTERS_TARGET && !voters.is_multiple_of(2),
    };
    u32::try_from(voters).ok().filter(|_| is_new)
}

/// Records a failed promotion, so that other learners are tried first. Clears the record after a success and after one
/// full round.
pub fn record_outcome(refused: &mut BTreeSet<NodeId>, step: MembershipStep, taken: bool) {
    match step {
        MembershipStep::Promote(id) if !taken && refused.insert(id) => {}
        _ => refused.clear(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn check(servers: &[u64], voters: &[u64], learners: &[(u64, Option<u64>)], expected: Option<MembershipStep>) {
        let learners: Vec<_> = learners.iter().map(|(id, behind)| (NodeId(*id), *behind)).collect();
        let group = MemberGroup { servers: ids(servers), voters: ids(voters), learners, ..MemberGroup::default() };
        assert_eq!(next_step(&group), expected, "{group:?}");
        assert_eq!(next_step(&MemberGroup { in_joint_consensus: true, ..group }), None);
    }

    #[test]
    fn grows_from_one_voter_to_three() {
        check(&[1], &[1], &[], None);
        check(&[1, 5], &[1], &[], Some(MembershipStep::AddLearner(NodeId(5))));
        check(&[1, 5], &[1], &[(5, Some(0))], None);
        check(&[1, 5, 9], &[1], &[(5, Some(0))], Some(MembershipStep::AddLearner(NodeId(9))));
        check(&[1, 5, 9], &[1], &[(5, Some(0)), (9, Some(101))], None);
        check(&[1, 5, 9], &[1], &[(5, None), (9, Some(0))], None);
        check(&[1, 5, 9], &[1], &[(5, Some(0)), (9, Some(100))], Some(MembershipStep::Promote(NodeId(5))));
        check(&[1, 5, 9], &[1, 5], &[(9, Some(0))], Some(MembershipStep::Promote(NodeId(9))));
        check(&[1, 5, 9], &[1, 5], &[(9, Some(5_000))], None);
    }

    #[test]
    fn promotes_next_learner_after_refusal() {
        let promoted = |refused: &[u64]| {
            let learners = [5, 9].map(|id| (NodeId(id), Some(0))).to_vec();
            next_step(&MemberGroup {
                servers: ids(&[1, 5, 9]),
                voters: ids(&[1]),
                learners,
                refused: ids(refused),
                ..MemberGroup::default()
            })
        };
        assert_eq!(promoted(&[]), Some(MembershipStep::Promote(NodeId(5))));
        assert_eq!(promoted(&[5]), Some(MembershipStep::Promote(NodeId(9))));
        assert_eq!(promoted(&[9]), Some(MembershipStep::Promote(NodeId(5))));
        assert_eq!(promoted(&[5, 9]), Some(MembershipStep::Promote(NodeId(5))), "all of them were");
    }

    #[test]
    fn promotes_learner_after_voter_removal() {
        check(&[1, 5, 9, 12], &[1, 5, 9], &[(12, Some(0))], None);
        check(&[1, 9, 12], &[1, 5, 9], &[(12, Some(0))], Some(MembershipStep::Remove(NodeId(5))));
        check(&[1, 9, 12], &[1, 9], &[(12, Some(0))], Some(MembershipStep::Promote(NodeId(12))));
        check(&[1, 5, 9, 12, 13], &[1, 5, 9, 12], &[(13, Some(0))], None);
    }

    #[test]
    fn returns_to_the_chosen_number_of_voters() {
        // The choice, the voters, the ready learners, and whether one is promoted.
        for (chosen, voters, ready, expected) in
            [(5, 4, 1, true), (5, 3, 2, true), (5, 3, 1, false), (5, 5, 2, false), (4, 3, 1, true), (4, 4, 1, false)]
        {
            let all: Vec<u64> = (0..voters + ready).collect();
            let learners = (voters..voters + ready).map(|id| (NodeId(id), Some(0))).collect();
            let voters = ids(&all[..voters as usize]);
            let group = MemberGroup { servers: ids(&all), voters, learners, chosen_voters: Some(chosen), ..MemberGroup::default() };
            assert_eq!(next_step(&group).is_some(), expected, "{group:?}");
        }
    }

    #[test]
    fn only_an_operator_changes_the_choice() {
        use VoterChange::{Demoted, Found, Promoted};
        for (chosen, change, voters, expected) in [
            (None, Promoted, 2, None),
            (None, Promoted, 4, None),
            (None, Promoted, 5, Some(5)),
            (Some(5), Promoted, 4, None),
            (Some(5), Demoted, 4, Some(4)),
            (None, Demoted, 1, None),
            (None, Found, 5, Some(5)),
            (None, Found, 4, None),
            (None, Found, 3, None),
            (Some(4), Found, 5, None),
        ] {
            assert_eq!(choice(chosen, change, voters), expected, "{chosen:?} {change:?} {voters}");
        }
    }

    #[test]
    fn does_not_add_server_under_removal() {
        let group = |leaving: &[u64]| MemberGroup {
            servers: ids(&[1, 5, 9]),
            voters: ids(&[1, 9]),
            pending_removals: ids(leaving),
            ..MemberGroup::default()
        };
        assert_eq!(next_step(&group(&[5])), None);
        assert_eq!(next_step(&group(&[9])), Some(MembershipStep::AddLearner(NodeId(5))), "as long as it is a member it stays one");
    }

    #[test]
    fn silent_learner_has_unknown_lag() {
        let peer = |id| Peer { id, address: String::new() };
        let membership = Membership { learners: vec![peer(5), peer(9), peer(12)], state: MembershipState::Joint, ..Membership::default() };
        let heard = |id, ago: u64| ReplicationProgress { id, matched: Some(40), last_response_age: Some(Duration::from_millis(ago)) };
        let progress = [heard(5, 800), heard(9, 801)];
        let status = ReplicationStatus {
            membership: &membership,
            progress: &progress,
            applied: 100,
            silence_max: Duration::from_millis(800),
            expected_index: 0,
            pending_removals: &ids(&[7]),
        };
        let group = MemberGroup::of(&State::empty(), &status, &ids(&[9]));
        assert_eq!(group.learners, [(NodeId(5), Some(60)), (NodeId(9), None), (NodeId(12), None)]);
        assert!(group.in_joint_consensus && group.servers.is_empty() && group.refused == ids(&[9]) && group.pending_removals == ids(&[7]));
    }

    #[test]
    fn clears_refusals_after_one_round() {
        let mut refused = BTreeSet::new();
        for (step, taken, expected) in [
            (MembershipStep::Promote(NodeId(5)), false, &[5][..]),
            (MembershipStep::Promote(NodeId(9)), false, &[5, 9]),
            (MembershipStep::Promote(NodeId(5)), false, &[]),
            (MembershipStep::Promote(NodeId(5)), false, &[5]),
            (MembershipStep::Promote(NodeId(9)), true, &[]),
        ] {
            record_outcome(&mut refused, step, taken);
            assert_eq!(refused, ids(expected), "{step:?} {taken}");
        }
    }
}
