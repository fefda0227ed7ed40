//! Counts, while one plan is made, which new instances get the memory of which old ones.

use std::collections::BTreeMap;

use model::id::{Name, NodeId};

/// Memory that the wanted revision gets from the serving one at the switch.
#[derive(Debug, Default)]
pub(super) struct Handover<'a> {
    /// Bytes that no new instance has claimed, by node and component. `None` stands for the components that the wanted
    /// revision does not have, whose memory any other may take.
    unclaimed: BTreeMap<(NodeId, Option<&'a Name>), u64>,
    /// Free memory that this plan holds for new instances that are larger than the old ones.
    held: Vec<(NodeId, u64)>,
}

impl<'a> Handover<'a> {
    pub(super) fn available(&self, node: NodeId, component: &'a Name) -> u64 {
        [Some(component), None].into_iter().filter_map(|key| self.unclaimed.get(&(node, key))).sum()
    }

    /// Claims `need` bytes, of which the caller has reserved `held` in free memory.
    pub(super) fn claim(&mut self, node: NodeId, component: &'a Name, need: u64, held: u64) {
        let mut rest = need - held;
        for key in [Some(component), None] {
            if let Some(unclaimed) = self.unclaimed.get_mut(&(node, key)) {
                let taken = rest.min(*unclaimed);
                (*unclaimed, rest) = (*unclaimed - taken, rest - taken);
            }
        }
        self.held.push((node, held));
    }

    /// Adds the memory of an old instance.
    pub(super) fn offer(&mut self, node: NodeId, successor: Option<&'a Name>, bytes: u64) {
        *self.unclaimed.entry((node, successor)).or_default() += bytes;
    }

    /// The free memory that was held, by node.
    pub(super) fn into_held(self) -> Vec<(NodeId, u64)> {
        self.held
    }
}
