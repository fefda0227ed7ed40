//! The last report of each worker, and the node states that follow from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::{
    node::{FailedTarget, HeldAuthorities, Phase, ReportedEvent, ReportedEventKind, RequestReport},
    pace::Pace,
    v1::NodeState,
};
use model::id::{ComponentId, Generation, NodeId, PlacementId, Timestamp};
use scheduler::{ObservedState, ReportedPhases};
use state::{
    NodeRecord, State,
    command::{Availability, NodeEvent, NodeEventKind, PlacementPhase},
    limits::truncated,
};

use crate::views::liveness::NodeStates;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LastReport {
    pub at: Timestamp,
    pub pid: u32,
    /// The generation of its assignment.
    pub generation: Generation,
    /// Orders the reports of one process.
    pub sequence: u64,
    pub phases: Arc<BTreeMap<PlacementId, Phase>>,
    /// The phases as the log records them.
    pub recorded: ReportedPhases,
    pub authorities: Option<HeldAuthorities>,
    /// The node is stopping or has stopped.
    pub leaving: bool,
    /// It has artifacts to precompile.
    pub precompiling: bool,
    /// Components whose requests through this node's gateway all failed recently.
    pub failing: BTreeSet<ComponentId>,
    pub requests: RequestReport,
    pub failed_targets: Vec<FailedTarget>,
    /// Why the programs of these placements are not preloaded.
    pub not_preloaded: BTreeMap<PlacementId, String>,
    pub pace: Pace,
}

pub type LastReports = Arc<BTreeMap<NodeId, LastReport>>;

#[derive(Debug, Clone, Default)]
pub struct WorkerReports {
    /// When this server started to receive reports.
    pub listening_since: Timestamp,
    pub last: LastReports,
    /// Of the cluster.
    pub pace: Pace,
    /// The silent nodes by their heartbeats, which are missed long before a slow report.
    pub lost: Arc<BTreeSet<NodeId>>,
}

impl WorkerReports {
    /// The scheduler's input, with the liveness of the nodes.
    pub fn observed(&self, state: &State, nodes: NodeStates) -> ObservedState {
        let NodeStates { silent, quiet, lapsed, unheard, steady, mass_silence } = nodes;
        let phases = self.last.iter().map(|(node, seen)| (*node, seen.recorded.clone())).collect();
        let precompiling = self.last.iter().filter(|(_, seen)| seen.precompiling).map(|(node, _)| *node).collect();
        let (drained, leaving) = self.leaving(state, &silent);
        ObservedState {
            phases,
            silent,
            quiet,
            lapsed,
            unheard,
            steady,
            precompiling,
            mass_silence,
            drained,
            leaving,
            ..ObservedState::default()
        }
    }

    /// Drained nodes, and drained plus stopping nodes. A stopping node keeps its instances until it returns if no other
    /// node is left.
    fn leaving(&self, state: &State, silent: &BTreeSet<NodeId>) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let drained = state.nodes().filter(|node| node.is_worker() && node.availability == Availability::Drained);
        let drained: BTreeSet<NodeId> = drained.map(|node| node.id).collect();
        let stopping = self.last.iter().filter(|(node, seen)| seen.leaving && state.node(**node).is_some_and(NodeRecord::is_worker));
        let leaving: BTreeSet<NodeId> = stopping.map(|(node, _)| *node).chain(drained.iter().copied()).collect();
        let stays = |node: &NodeRecord| node.is_worker() && !silent.contains(&node.id) && !leaving.contains(&node.id);
        if state.nodes().any(stays) { (drained, leaving) } else { (drained.clone(), drained) }
    }

    /// Silent nodes at `now`. `None` stands for all that never reported.
    pub fn silent_nodes(&self, now: Timestamp) -> BTreeSet<Option<NodeId>> {
        let last_seen = self.last.iter().map(|(node, seen)| (Some(*node), seen.at, seen.pace));
        let all = last_seen.chain([(None, self.listening_since, self.pace)]);
        all.filter(|(_, at, pace)| is_silent(*at, *pace, now)).map(|(node, ..)| node).collect()
    }

    /// `Absent` for a node without a worker.
    pub fn worker_state(&self, node: &NodeRecord, now: Timestamp) -> NodeState {
        if node.is_worker() { self.node_state(node.id, now) } else { NodeState::Absent }
    }

    pub fn node_state(&self, node: NodeId, now: Timestamp) -> NodeState {
        match self.last.get(&node) {
            Some(seen) if seen.pace == Pace::Slow && self.lost.contains(&node) => NodeState::Silent,
            Some(seen) if !is_silent(seen.at, seen.pace, now) => NodeState::Ready,
            Some(_) => NodeState::Silent,
            None if is_silent(self.listening_since, self.pace, now) => NodeState::Silent,
            None => NodeState::Unknown,
        }
    }
}

pub fn is_silent(at: Timestamp, pace: Pace, now: Timestamp) -> bool {
    u128::from(now.millis_since(at)) > pace.silent_after().as_millis()
}

pub fn event_for_log(event: ReportedEvent) -> NodeEvent {
    let kind = match event.kind {
        ReportedEventKind::WorkerStarted => NodeEventKind::WorkerStarted,
        ReportedEventKind::CodeCompiled => NodeEventKind::CodeCompiled,
        ReportedEventKind::GuestsTrapped => NodeEventKind::GuestsTrapped,
    };
    NodeEvent { at: event.at.0, kind, component: event.component, message: truncated(&event.message) }
}

pub fn phase_for_log(phase: &Phase) -> PlacementPhase {
    match phase {
        Phase::Assigned | Phase::Fetching | Phase::Compiling { .. } | Phase::Starting | Phase::Waiting { .. } => PlacementPhase::Preparing,
        Phase::AwaitingGrant => PlacementPhase::AwaitingGrant,
        Phase::Ready => PlacementPhase::Ready,
        Phase::Draining => PlacementPhase::Draining,
        Phase::Stopped => PlacementPhase::Stopped,
        // Bounds the size of the command.
        Phase::Failed { code, message } => PlacementPhase::Failed { code: truncated(code), message: truncated(message) },
    }
}

#[cfg(test)]
mod tests {
    use state::command::{Change, SetAvailability};

    use super::*;
    use crate::views::fixture::{apply, founded, user_command};

    #[test]
    fn only_node_keeps_instances_on_stop_but_not_on_drain() {
        let mut state = founded();
        let node = NodeId(1);
        let (phases, recorded) = Default::default();
        let seen = LastReport {
            pace: Pace::Normal,
            at: Timestamp(0),
            pid: 7,
            generation: Generation(1),
            sequence: 1,
            phases,
            recorded,
            authorities: None,
            leaving: true,
            precompiling: false,
            failing: Default::default(),
            requests: Default::default(),
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
        };
        let reports = WorkerReports { last: Arc::new([(node, seen)].into()), ..WorkerReports::default() };
        let check = |state: &State, expected: &BTreeSet<NodeId>| {
            let observed = reports.observed(state, NodeStates::default());
            assert_eq!((&observed.drained, &observed.leaving), (expected, expected));
        };
        check(&state, &[].into());
        apply(&mut state, user_command(Change::SetAvailability(SetAvailability { node, availability: Availability::Drained })));
        check(&state, &[node].into());
    }
}
