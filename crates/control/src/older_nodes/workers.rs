//! What workers of older releases get or lack.

use api::{
    load::NodeHealth,
    node::{AssignedRoute, StaleWorker},
};
use model::id::RevisionNumber;
use state::{Placement, State, command::SCALE_SCHEMA};

use crate::views::limits::REPORT_SEQUENCE_GAP_MAX;

/// Whether two reports come from one process. A worker of release 0.3 sends no process ID.
pub fn is_same_process(known: StaleWorker, next: StaleWorker) -> bool {
    known.pid == next.pid && known.sequence.abs_diff(next.sequence) <= REPORT_SEQUENCE_GAP_MAX
}

/// The message of the fault of a worker that keeps a lost history.
pub(crate) fn stale_fault(health: &NodeHealth) -> Option<&'static str> {
    health.stale.map(|_| "its worker, of a release before 0.4, keeps state that the cluster has lost")
}

/// A stale worker is silent because its reports are refused, but it sends heartbeats.
pub(crate) fn runs_while_silent(health: &NodeHealth, is_quiet: bool) -> bool {
    health.stale.is_some() && !is_quiet
}

/// The routes of `serving`. A worker that cannot forward requests and has missed the rollout keeps the routes of its running revision,
/// for hosts that both revisions have.
pub(crate) fn routes(
    state: &State,
    placements: &[&Placement],
    serving: RevisionNumber,
    routes_of: impl Fn(RevisionNumber) -> Vec<AssignedRoute>,
) -> Vec<AssignedRoute> {
    let mut routes = routes_of(serving);
    let is_alone = |placement: &&&Placement| state.node(placement.node).is_none_or(|node| node.schema < SCALE_SCHEMA);
    let running = placements.iter().filter(is_alone).filter(|placement| placement.should_run());
    if let Some(earlier) = running.map(|placement| placement.revision).min().filter(|earliest| *earliest < serving) {
        let mut kept = routes_of(earlier);
        // Another app may have the released host by now.
        kept.retain(|route| routes.iter().any(|new| new.host == route.host));
        routes.retain(|route| kept.iter().all(|old| old.host != route.host));
        routes.append(&mut kept);
    }
    routes
}
