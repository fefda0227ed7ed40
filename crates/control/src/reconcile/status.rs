//! Finds the reported phases that the log does not have yet.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{Index, NodeId, PlacementId, Timestamp};
use scheduler::ObservedState;
use state::{
    State,
    command::{CommandV1, PlacementPhase, UpdateStatus},
    watch_cache::ObjectKey,
};

use super::limits::{PHASES_PER_BATCH_MAX, PHASES_PER_COMMAND_MAX};

type Phases = Vec<(PlacementId, PlacementPhase)>;

/// Compares reported phases with the log when one of both has changed.
#[derive(Debug, Default)]
pub(super) struct StatusRecorder {
    /// The state and the reports of the last comparison.
    compared: Option<(Index, ObservedState)>,
    /// The placements that had news then.
    open: BTreeSet<PlacementId>,
    /// Updates that the state has refused. They are not proposed again.
    refused: BTreeMap<PlacementId, PlacementPhase>,
}

impl StatusRecorder {
    /// Reported status that the state does not contain, by node.
    pub(super) fn unrecorded(&mut self, state: &State, observed: &ObservedState, now: Timestamp) -> Vec<UpdateStatus> {
        let before = self.compared.replace((state.index(), observed.of_nodes()));
        match before.as_ref().and_then(|(index, before)| Some((state.changes_after(*index).ok()?, before))) {
            Some((changes, before)) => {
                let changed = changes.filter_map(|change| if let ObjectKey::Placement(id, _) = change.object { Some(id) } else { None });
                self.open.extend(changed.chain(observed.changed_phases(before)));
            }
            None => self.open = state.placements().map(|placement| placement.id).collect(),
        }
        let mut nodes: BTreeMap<NodeId, Phases> = BTreeMap::new();
        self.open.retain(|id| {
            let Some(placement) = state.placement(*id) else { return false };
            let phase = observed.phase(placement);
            let is_news = *phase != placement.phase && self.refused.get(id) != Some(phase);
            if is_news {
                nodes.entry(placement.node).or_default().push((*id, phase.clone()));
            }
            is_news
        });
        updates(&nodes, now)
    }

    /// Notes that `status` was written, which led to `state`.
    pub(super) fn record(&mut self, state: &State, status: Vec<UpdateStatus>) {
        self.refused.extend(status.into_iter().flat_map(|update| update.phases));
        self.refused.retain(|id, phase| state.placement(*id).is_some_and(|placement| placement.phase != *phase));
    }
}

fn updates(nodes: &BTreeMap<NodeId, Phases>, now: Timestamp) -> Vec<UpdateStatus> {
    let pieces = nodes.iter().flat_map(|(node, phases)| phases.chunks(PHASES_PER_COMMAND_MAX).map(move |phases| (*node, phases.to_vec())));
    let mut count = 0;
    // The rest stays unrecorded until the next time.
    let fitting = pieces.take_while(|(_, phases)| {
        count += phases.len();
        count <= PHASES_PER_BATCH_MAX
    });
    fitting.map(|(node, phases)| UpdateStatus { at: now, node, phases }).collect()
}

/// The log entries for `status`. Servers hash and save the whole state by the number of entries, so nodes share them.
pub fn status_commands(status: &[UpdateStatus]) -> Vec<CommandV1> {
    group(status, PHASES_PER_COMMAND_MAX)
}

fn group(status: &[UpdateStatus], phases_max: usize) -> Vec<CommandV1> {
    let (mut commands, mut rest) = (Vec::new(), status);
    while !rest.is_empty() {
        let sums = rest.iter().scan(0, |sum, update| {
            *sum += update.phases.len();
            Some(*sum)
        });
        let grouped;
        (grouped, rest) = rest.split_at(sums.take_while(|sum| *sum <= phases_max).count().max(1));
        commands.push(match grouped {
            [update] => CommandV1::UpdateStatus(update.clone()),
            _ => CommandV1::UpdateStatuses(grouped.to_vec()),
        });
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_the_updates_that_fit_one_command() {
        let check = |sizes: &[usize], phases_max, expected: &[usize]| {
            let update = |size: &usize| UpdateStatus {
                at: Timestamp(0),
                node: NodeId(1),
                phases: vec![(PlacementId(1), PlacementPhase::Ready); *size],
            };
            let length = |command: &CommandV1| if let CommandV1::UpdateStatuses(updates) = command { updates.len() } else { 1 };
            let commands = group(&sizes.iter().map(update).collect::<Vec<_>>(), phases_max);
            assert_eq!(commands.iter().map(length).collect::<Vec<_>>(), expected, "{sizes:?}");
        };
        check(&[], 4, &[]);
        check(&[1, 2, 1, 4, 3, 1], 4, &[3, 1, 2]);
        check(&[1, 1], 0, &[1, 1]);
    }
}
