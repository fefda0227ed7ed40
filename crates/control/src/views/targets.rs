//! The targets of upstreams that fail, from the last reports of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    node::FailedTarget,
    v1::{NodeState, TargetFailure},
};
use model::id::{Name, NodeId, Timestamp};
use state::{AppRecord, State, limits::truncated};

use crate::views::reports::WorkerReports;

/// The failures by component. Only nodes that report and have a running instance count: the targets of a standby may be gone.
pub(super) fn failures(state: &State, reports: &WorkerReports, record: &AppRecord, now: Timestamp) -> BTreeMap<Name, Vec<TargetFailure>> {
    let mut nodes: BTreeMap<&FailedTarget, BTreeSet<NodeId>> = BTreeMap::new();
    let revisions = record.active_revisions().filter_map(|number| state.revision(&record.id, number));
    if !revisions.flat_map(|revision| &revision.frozen.spec.components).any(|component| component.is_upstream()) {
        return BTreeMap::new();
    }
    for placement in state.placements_of(&record.id).filter(|placement| placement.should_run() && !record.is_standby(placement)) {
        let report = reports.last.get(&placement.node).filter(|_| reports.node_state(placement.node, now) == NodeState::Ready);
        for failed in report.into_iter().flat_map(|report| &report.failed_targets) {
            if failed.component == placement.instance.component && failed.revision == placement.revision {
                nodes.entry(failed).or_default().insert(placement.node);
            }
        }
    }
    let mut failures: BTreeMap<Name, Vec<TargetFailure>> = BTreeMap::new();
    for (failed, nodes) in nodes {
        failures.entry(failed.component.component.clone()).or_default().push(TargetFailure {
            target: truncated(&failed.target),
            revision: failed.revision,
            nodes: nodes.into_iter().filter_map(|node| Some(state.node(node)?.name.clone())).collect(),
            partial: failed.partial,
            code: truncated(&failed.code),
            message: truncated(&failed.message),
        });
    }
    failures
}
