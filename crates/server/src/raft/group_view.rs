//! Observes and changes the members of a Raft group. The control plane and the storage group both use this code.

use std::collections::BTreeSet;

use consensus::{Consensus, Health, Leadership, MembershipError, Peer, StateMachine};
use control::membership::{
    group_status::GroupStatus,
    replication_deadline::ReplicationDeadline,
    voters::{MembershipStep, ReplicationStatus},
};
use model::id::NodeId;
use state::State;
use tokio::time::Instant;

pub(crate) struct GroupView<'a, M: StateMachine> {
    pub(crate) consensus: &'a Consensus<M>,
    /// Entries that all members have had time to replicate. It advances with each call of [`Self::replication`].
    pub(crate) deadline: &'a ReplicationDeadline,
}

impl<M: StateMachine> GroupView<'_, M> {
    pub(crate) fn replication<T>(
        &self,
        pending_removals: impl FnOnce() -> BTreeSet<NodeId>,
        conclude: impl FnOnce(&ReplicationStatus<'_>) -> T,
    ) -> T {
        // The order matters: a removed member is still listed as leaving, or already gone from a state that is read later.
        let membership = self.consensus.membership().borrow().clone();
        let pending_removals = pending_removals();
        let progress = self.consensus.progress();
        let silence_max = self.consensus.response_timeout();
        let applied = *self.consensus.applied_index().borrow();
        let last = progress.iter().find(|known| known.id == self.consensus.identity().node_id).and_then(|known| known.matched);
        let expected_index = self.deadline.expected_index(last, Instant::now(), silence_max);
        conclude(&ReplicationStatus {
            membership: &membership,
            progress: &progress,
            applied,
            silence_max,
            expected_index,
            pending_removals: &pending_removals,
        })
    }

    /// The group as users see it.
    pub(crate) fn status(&self, state: &State, pending_removals: impl FnOnce() -> BTreeSet<NodeId>) -> GroupStatus {
        let own = NodeId(self.consensus.identity().node_id);
        let mut group = self.replication(pending_removals, |status| GroupStatus::of(state, own, &self.contacted_leadership(), status));
        // A leader with a full disk cannot write, even if all members answer.
        if group.leader == Some(own) && matches!(*self.consensus.health().borrow(), Health::Refusing { .. }) {
            group.tolerance.losses = 0;
            group.tolerance.unavailable.insert(own);
        }
        group
    }

    /// The current leader; unknown if this server lost contact. A disconnected server would keep its last leader, which may be itself.
    pub(crate) fn contacted_leadership(&self) -> Leadership {
        let is_silent = self.consensus.last_quorum_contact().is_none_or(|silence| silence > self.consensus.response_timeout());
        if is_silent { Leadership::Unknown } else { self.consensus.leadership().borrow().clone() }
    }

    pub(crate) async fn apply(&self, state: &State, step: MembershipStep) -> Result<(), MembershipError> {
        match step {
            MembershipStep::AddLearner(id) => {
                let address = state.node(id).map(|node| node.addresses.peer.clone()).unwrap_or_default();
                self.consensus.add_learner(Peer { id: id.0, address }).await
            }
            MembershipStep::Promote(id) => self.consensus.promote(id.0).await,
            MembershipStep::Demote(id) => self.consensus.demote(id.0).await,
            MembershipStep::Remove(id) => self.consensus.remove(id.0).await,
        }
    }
}
