//! Finds the reported phases that the log does not have yet.

use std::collections::BTreeMap;

use model::id::{NodeId, PlacementId, Timestamp};
use scheduler::{ObservedState, ReportedPhases};
use state::{
    State,
    command::{PlacementPhase, UpdateStatus},
};

use super::limits::{PHASES_PER_BATCH_MAX, PHASES_PER_COMMAND_MAX};

/// Reported status that the state does not contain, by node.
pub(super) fn unrecorded(
    state: &State,
    observed: &ObservedState,
    recorded: &BTreeMap<PlacementId, PlacementPhase>,
    now: Timestamp,
) -> Vec<UpdateStatus> {
    // A worker may only report its own placements.
    let is_news = |node: NodeId, id: PlacementId, phase: &PlacementPhase| {
        let placement = state.placement(id).filter(|placement| placement.node == node);
        placement.is_some_and(|placement| placement.phase != *phase) && recorded.get(&id) != Some(phase)
    };
    let news = |node: NodeId, seen: &ReportedPhases| {
        seen.iter().filter(|(id, phase)| is_news(node, **id, phase)).map(|(id, phase)| (*id, phase.clone())).collect::<Vec<_>>()
    };
    let nodes: Vec<_> = observed.phases.iter().map(|(node, seen)| (*node, news(*node, seen))).collect();
    let pieces = nodes.iter().flat_map(|(node, phases)| phases.chunks(PHASES_PER_COMMAND_MAX).map(move |phases| (*node, phases.to_vec())));
    let mut count = 0;
    // The rest stays unrecorded until the next time.
    let fitting = pieces.take_while(|(_, phases)| {
        count += phases.len();
        count <= PHASES_PER_BATCH_MAX
    });
    fitting.map(|(node, phases)| UpdateStatus { at: now, node, phases }).collect()
}
