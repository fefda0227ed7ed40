//! The figures on which alerts rest. A planned change must not look like an outage in them.

use std::collections::BTreeMap;

use api::v1::NodeState;
use model::{
    id::{ComponentId, RevisionNumber},
    job::task_component,
    node_fault::FaultKind,
};
use state::{
    NodeRecord, Placement, Rollout, State,
    command::{Availability, PlacementPhase, RunOutcome},
    record::RunPhase,
};

use crate::views::state_view::StateView;

/// All results of [`node_state`].
pub const NODE_STATES: [&str; 9] = [
    "ready",
    "drained",
    "unknown",
    "silent",
    FaultKind::Unreachable.word(),
    FaultKind::Crashing.word(),
    FaultKind::DiskFull.word(),
    FaultKind::Duplicated.word(),
    FaultKind::Isolated.word(),
];

/// Of the serving revision of one component.
#[derive(Debug)]
pub struct InstanceCounts {
    pub component: ComponentId,
    pub wanted: usize,
    /// Without those on a node that is silent or cannot serve them.
    pub ready: usize,
}

/// `None` without a worker. A drained node may be switched off.
pub fn node_state(view: &StateView, node: &NodeRecord) -> Option<&'static str> {
    Some(match view.reports.worker_state(node, view.now) {
        NodeState::Absent => return None,
        _ if node.availability == Availability::Drained => "drained",
        _ if crate::version_gate::unsupported_node(&view.state, &node.name, &node.release, node.schema).is_some() => "silent",
        NodeState::Ready => view.observed.faults.get(&node.id).map_or("ready", |fault| fault.kind.word()),
        NodeState::Silent => "silent",
        NodeState::Unknown => "unknown",
    })
}

/// Of services, from the end of their first rollout.
pub fn instance_counts(StateView { state, observed, .. }: &StateView) -> Vec<InstanceCounts> {
    let mut counts = Vec::new();
    for app in state.apps().filter(|app| !app.is_deleting && !state.is_job(app)) {
        let is_first_rollout = app.wanted == RevisionNumber(1) && app.rollout == Rollout::Progressing;
        let Some(revision) = app.serving.filter(|_| !is_first_rollout).and_then(|serving| state.revision(&app.id, serving)) else {
            continue;
        };
        let serves = |one: &&Placement| {
            let is_ready = one.should_run() && one.revision == revision.number && *observed.phase(one) == PlacementPhase::Ready;
            is_ready && !observed.silent.contains(&one.node) && scheduler::faults::affecting(observed, one).is_none()
        };
        counts.extend(revision.frozen.spec.components.iter().map(|spec| InstanceCounts {
            component: app.id.component(spec.name.clone()),
            wanted: scheduler::desired_instances(state, observed, app, revision, &spec.name),
            ready: state.placements_of(&app.id).filter(|one| one.instance.component.component == spec.name).filter(serves).count(),
        }));
    }
    counts
}

/// Whether the last result of each Job, and of any cron trigger of each component, is a failure.
pub fn failed_runs(state: &State) -> BTreeMap<ComponentId, bool> {
    let mut failed = BTreeMap::new();
    for (id, job) in state.jobs() {
        let ended = job.runs.iter().filter(|run| matches!(run.outcome, Some(RunOutcome::Succeeded | RunOutcome::Failed(_))));
        let last = ended.max_by_key(|run| run.number);
        failed.insert(id.component(task_component()), last.is_some_and(|run| run.outcome != Some(RunOutcome::Succeeded)));
    }
    for (id, timer) in state.timers() {
        let last = timer.run.iter().chain(&timer.previous).find(|run| matches!(run.phase, RunPhase::Ended(_)));
        *failed.entry(id.component.clone()).or_default() |= last.is_some_and(|run| run.failure.is_some());
    }
    failed
}
