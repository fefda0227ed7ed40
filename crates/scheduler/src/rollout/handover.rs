//! Counts, while one plan is made, which new instances get the room of which old ones.

use std::collections::BTreeMap;

use model::id::{Name, NodeId};

use crate::workload::Amount;

/// Memory and processor time that the wanted revision gets from the serving one at the switch.
#[derive(Debug, Default)]
pub(super) struct Handover<'a> {
    /// What no new instance has claimed, by node and component. `None` stands for the components that the wanted
    /// revision does not have, whose room any other may take.
    unclaimed: BTreeMap<(NodeId, Option<&'a Name>), Amount>,
    /// Free room that this plan holds for new instances that are larger than the old ones.
    held: Vec<(NodeId, Amount)>,
}

impl<'a> Handover<'a> {
    pub(super) fn available(&self, node: NodeId, component: &'a Name) -> Amount {
        [Some(component), None].into_iter().filter_map(|key| self.unclaimed.get(&(node, key))).copied().sum()
    }

    /// Claims `need`, of which the caller has reserved `held` in free room.
    pub(super) fn claim(&mut self, node: NodeId, component: &'a Name, need: Amount, held: Amount) {
        let mut rest = need - held;
        for key in [Some(component), None] {
            if let Some(unclaimed) = self.unclaimed.get_mut(&(node, key)) {
                let taken = rest.at_most(*unclaimed);
                (*unclaimed, rest) = (*unclaimed - taken, rest - taken);
            }
        }
        self.held.push((node, held));
    }

    /// Adds the room of an old instance.
    pub(super) fn offer(&mut self, node: NodeId, successor: Option<&'a Name>, amount: Amount) {
        *self.unclaimed.entry((node, successor)).or_default() += amount;
    }

    /// The free room that was held, by node.
    pub(super) fn into_held(self) -> Vec<(NodeId, Amount)> {
        self.held
    }
}
