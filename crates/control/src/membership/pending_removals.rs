//! Servers that this one is removing from the group. Keeps the reconcile loop from adding them again before the state
//! has the removal.

use std::collections::{BTreeMap, BTreeSet};

use antidote::{Mutex, MutexGuard};
use model::id::NodeId;

/// Counts removals per node, because two requests can overlap.
#[derive(Debug, Default)]
pub struct PendingRemovals(Mutex<BTreeMap<NodeId, usize>>);

/// The removal ends on drop.
#[derive(Debug)]
#[must_use = "the removal lasts as long as this"]
pub struct RemovalGuard<'a> {
    leaving: &'a PendingRemovals,
    node: NodeId,
}

impl PendingRemovals {
    pub fn begin(&self, node: NodeId) -> RemovalGuard<'_> {
        *self.lock().entry(node).or_default() += 1;
        RemovalGuard { leaving: self, node }
    }

    /// The servers under removal. Read the members before and the state after this call, or a server that was just
    /// removed looks new.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.lock().keys().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, usize>> {
        self.0.lock()
    }
}

impl Drop for RemovalGuard<'_> {
    fn drop(&mut self) {
        let mut leaving = self.leaving.lock();
        match leaving.get_mut(&self.node) {
            Some(others) if *others > 1 => *others -= 1,
            _ => drop(leaving.remove(&self.node)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_listed_until_its_last_removal_ends() {
        let leaving = PendingRemovals::default();
        let first = leaving.begin(NodeId(5));
        let second = leaving.begin(NodeId(5));
        drop(first);
        assert_eq!(leaving.nodes(), BTreeSet::from([NodeId(5)]), "another removal is in progress");
        drop(second);
        assert_eq!(leaving.nodes(), BTreeSet::new());
    }
}
