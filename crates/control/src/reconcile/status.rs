//! Finds the reported phases that the log does not have yet.

use std::collections::BTreeMap;

use model::id::{Index, NodeId, PlacementId, Timestamp};
use scheduler::{ObservedState, ReportedPhases};
use state::{
    State,
    command::{PlacementPhase, UpdateStatus},
    watch_cache::ObjectKey,
};

use super::limits::{PHASES_PER_BATCH_MAX, PHASES_PER_COMMAND_MAX};

/// Remembers the reports that the log has, so that only the others are compared with it.
#[derive(Debug, Default)]
pub(super) struct StatusRecorder {
    /// The state of the last comparison.
    index: Index,
    /// The reports without news.
    compared: BTreeMap<NodeId, ReportedPhases>,
    /// Updates that the state has refused. They are not proposed again.
    refused: BTreeMap<PlacementId, PlacementPhase>,
}

impl StatusRecorder {
    /// Reported status that the state does not contain, by node.
    pub(super) fn unrecorded(&mut self, state: &State, observed: &ObservedState, now: Timestamp) -> Vec<UpdateStatus> {
        self.forget_changed(state);
        let mut nodes = Vec::new();
        for (node, seen) in &observed.phases {
            if self.compared.get(node) == Some(seen) {
                continue;
            }
            // A worker may only report its own placements.
            let is_news = |(id, phase): &(&PlacementId, &PlacementPhase)| {
                let placement = state.placement(**id).filter(|placement| placement.node == *node);
                placement.is_some_and(|placement| placement.phase != **phase) && self.refused.get(id) != Some(phase)
            };
            let news: Vec<_> = seen.iter().filter(is_news).map(|(id, phase)| (*id, phase.clone())).collect();
            if news.is_empty() {
                self.compared.insert(*node, seen.clone());
            } else {
                self.compared.remove(node);
                nodes.push((*node, news));
            }
        }
        commands(&nodes, now)
    }

    /// Notes that `status` was written, which led to `state`.
    pub(super) fn record(&mut self, state: &State, status: Vec<UpdateStatus>) {
        self.refused.extend(status.into_iter().flat_map(|update| update.phases));
        self.refused.retain(|id, phase| state.placement(*id).is_some_and(|placement| placement.phase != *phase));
    }

    fn forget_changed(&mut self, state: &State) {
        let Ok(changes) = state.changes_after(std::mem::replace(&mut self.index, state.index())) else { return self.compared.clear() };
        let nodes = changes.filter_map(|change| match &change.object {
            ObjectKey::Placement(id, _) => state.placement(*id).map(|placement| placement.node),
            ObjectKey::Node(node, _) => Some(*node),
            _ => None,
        });
        nodes.for_each(|node| drop(self.compared.remove(&node)));
    }
}

fn commands(nodes: &[(NodeId, Vec<(PlacementId, PlacementPhase)>)], now: Timestamp) -> Vec<UpdateStatus> {
    let pieces = nodes.iter().flat_map(|(node, phases)| phases.chunks(PHASES_PER_COMMAND_MAX).map(move |phases| (*node, phases.to_vec())));
    let mut count = 0;
    // The rest stays unrecorded until the next time.
    let fitting = pieces.take_while(|(_, phases)| {
        count += phases.len();
        count <= PHASES_PER_BATCH_MAX
    });
    fitting.map(|(node, phases)| UpdateStatus { at: now, node, phases }).collect()
}
