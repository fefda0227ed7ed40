//! Decisions about the storage group. It has the members and the voters of the control plane, so both survive the same
//! failures.

use std::{collections::BTreeSet, time::Duration};

use model::id::NodeId;
use state::{StorageGroup, command::StorageGroupStep};

use crate::membership::{
    limits::{LEARNER_LAG_MAX, STORAGE_FOUNDING_MAX, STORAGE_VOTERS_WAIT},
    voters::{self, MemberGroup, MembershipStep},
};

/// The next change of the members of the storage `group`.
pub fn next_step(group: &MemberGroup, control_voters: &BTreeSet<NodeId>) -> Option<MembershipStep> {
    match voters::next_step(group) {
        Some(step @ (MembershipStep::AddLearner(_) | MembershipStep::Remove(_))) => Some(step),
        _ if group.in_joint_consensus => None,
        _ => {
            let ready = group.learners.iter().filter(|(_, behind)| behind.is_some_and(|behind| behind <= LEARNER_LAG_MAX));
            let next = ready.map(|(id, _)| *id).find(|id| control_voters.contains(id) && !group.pending_removals.contains(id));
            // Only once the successor votes, so that there are never fewer votes than in the control plane.
            let has_all = !control_voters.is_empty() && control_voters.is_subset(&group.voters);
            let surplus = group.voters.difference(control_voters).next().copied().filter(|_| has_all);
            next.map(MembershipStep::Promote).or(surplus.map(MembershipStep::Demote))
        }
    }
}

/// What the leader of the control plane sees of a storage group that is not established.
#[derive(Debug, Clone)]
pub struct FoundingProgress {
    pub leader: NodeId,
    pub control_voters: BTreeSet<NodeId>,
    /// Empty unless the storage group has just confirmed a read.
    pub storage_voters: BTreeSet<NodeId>,
    /// Since the leader first saw this generation.
    pub age: Duration,
}

/// The next step in the creation of the storage group. The first write waits for it, so that it is never on one disk
/// only in a cluster of three.
pub fn next_founding_step(group: Option<StorageGroup>, progress: &FoundingProgress) -> Option<StorageGroupStep> {
    let found = |replaces| Some(StorageGroupStep::Found { founder: progress.leader, replaces });
    let Some(group) = group else { return found(None) };
    let voting = progress.control_voters.intersection(&progress.storage_voters).count();
    let all = progress.control_voters.len();
    match () {
        () if group.is_established => None,
        () if voting == all || voting > all / 2 && progress.age >= STORAGE_VOTERS_WAIT => {
            Some(StorageGroupStep::Establish { generation: group.generation })
        }
        () if progress.age >= STORAGE_FOUNDING_MAX => found(Some(group.generation)),
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use model::id::Index;

    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn follows_the_voters_of_the_control_plane() {
        let check = |voters: &[u64], learners: &[(u64, Option<u64>)], control: &[u64]| {
            let learners = learners.iter().map(|(id, behind)| (NodeId(*id), *behind)).collect();
            next_step(&MemberGroup { servers: ids(&[1, 2, 3]), voters: ids(voters), learners, ..MemberGroup::default() }, &ids(control))
        };
        assert_eq!(check(&[1], &[(2, Some(0))], &[1, 2, 3]), Some(MembershipStep::AddLearner(NodeId(3))));
        assert_eq!(check(&[1], &[(2, Some(0)), (3, Some(0))], &[1]), None);
        assert_eq!(check(&[1], &[(2, None), (3, Some(0))], &[1, 2, 3]), Some(MembershipStep::Promote(NodeId(3))));
        assert_eq!(check(&[1, 3], &[(2, Some(9_999))], &[1, 2, 3]), None);
        assert_eq!(check(&[1, 2], &[(3, None)], &[1, 3]), None);
        assert_eq!(check(&[1, 2, 3], &[], &[1, 3]), Some(MembershipStep::Demote(NodeId(2))));
        assert_eq!(check(&[1, 2, 3, 4], &[], &[1, 2, 3]), Some(MembershipStep::Remove(NodeId(4))));
    }

    #[test]
    fn establishes_the_group_when_it_has_its_voters() {
        let group = StorageGroup { generation: Index(7), founder: NodeId(2), is_established: false };
        let check = |group, voters: &[u64], seconds| {
            let age = Duration::from_secs(seconds);
            next_founding_step(
                group,
                &FoundingProgress { leader: NodeId(1), control_voters: ids(&[1, 2, 3]), storage_voters: ids(voters), age },
            )
        };
        let establish = Some(StorageGroupStep::Establish { generation: Index(7) });
        assert_eq!(check(None, &[], 0), Some(StorageGroupStep::Found { founder: NodeId(1), replaces: None }));
        assert_eq!(check(Some(group), &[1, 2, 3], 0), establish);
        assert_eq!(check(Some(group), &[1, 2], 0), None);
        assert_eq!(check(Some(group), &[1, 2], 3), establish, "the third server is down");
        assert_eq!(check(Some(group), &[2], 3), None);
        assert_eq!(check(Some(group), &[], 10), Some(StorageGroupStep::Found { founder: NodeId(1), replaces: Some(Index(7)) }));
        assert_eq!(check(Some(StorageGroup { is_established: true, ..group }), &[], 10), None);
    }
}
