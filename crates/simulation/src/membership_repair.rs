//! Restores the number of voters after interrupted membership changes.

use std::time::Duration;

use crate::{
    Subject,
    virtual_time::{SimInstant, SimRuntime},
    world::{MEMBERSHIP_CHANGE_MAX, World},
};

enum RepairStep {
    Wait,
    Leave(u64),
    Join(u64),
    Newcomer,
    Done,
}

impl<S: Subject> World<S> {
    /// Removes lost members and adds voters up to the initial number. False if that takes too long.
    pub(crate) async fn restore_voters(&mut self) -> bool {
        let began = SimInstant::now();
        while SimInstant::now() - began < 3 * MEMBERSHIP_CHANGE_MAX {
            match self.next_step() {
                RepairStep::Wait => SimRuntime::sleep(Duration::from_millis(50)).await,
                RepairStep::Leave(id) => {
                    self.remove_member(id).await;
                }
                RepairStep::Join(id) => {
                    self.add_voter(id).await;
                }
                RepairStep::Newcomer => {
                    self.add_new_member().await;
                }
                RepairStep::Done => return true,
            }
        }
        false
    }

    fn next_step(&self) -> RepairStep {
        let Some((_, leader)) = self.leader() else { return RepairStep::Wait };
        let membership = leader.membership().borrow().clone();
        let gone = membership.voters.iter().chain(&membership.learners).find(|peer| !self.member_storage.contains_key(&peer.id));
        let enough = membership.voters.len() as u64 >= self.scenario.members;
        match (gone, membership.learners.first()) {
            (Some(peer), _) => RepairStep::Leave(peer.id),
            (None, _) if enough => RepairStep::Done,
            (None, Some(peer)) => RepairStep::Join(peer.id),
            (None, None) => RepairStep::Newcomer,
        }
    }
}
