//! The move of an instance to another node, which `rebalance` chooses and a plan carries out.

use model::id::{Index, NodeId, PlacementId, Timestamp};
use state::Placement;

/// One instance on its way to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The instance that stops.
    pub placement: PlacementId,
    pub to: NodeId,
    /// For the event.
    pub reason: String,
    /// The state in which it was chosen.
    pub(crate) based_on: Index,
    pub(crate) at: Timestamp,
}

impl Move {
    /// Whether `new` is the instance that this move has placed for `old`. A component has one move to a node at a time.
    pub(crate) fn has_placed(&self, old: &Placement, new: &Placement) -> bool {
        let is_same = new.instance.component == old.instance.component && new.revision == old.revision;
        is_same && new.should_run() && new.node == self.to && new.decided_at_index > self.based_on
    }
}

/// The difference in instances between two nodes that is left as it is, for nodes with `counts`: an eighth of the mean,
/// at least 1.
pub(crate) fn tolerance(counts: &[usize]) -> usize {
    (counts.iter().sum::<usize>() / counts.len().max(1) / 8).max(1)
}
