//! Whether an app needs no step. A plan skips converged apps.

use model::{
    frozen::ComponentSpecV1,
    id::{Name, Timestamp},
};
use state::{AppRecord, Placement, Revision, State};

use crate::{
    observed_state::{ObservedState, is_failed},
    overbooking::is_overbooked,
    release,
    rules::NodeFilter,
    workload::{Planned, Workload},
};

/// Whether `app` serves its settled revision with exactly the desired instances, none of them failed, on a node that does
/// not keep it or about to move, and the autoscaler has no other size. Most apps are converged, and a plan checks all of
/// them, so this allocates nothing.
pub(crate) fn is_converged(state: &State, observed: &ObservedState, app: &AppRecord, now: Timestamp) -> bool {
    if !is_settled(observed, app)
        || !app.pending.is_empty()
        || observed.moves.contains_key(&app.id)
        || release::is_due(state, observed, app, now)
    {
        return false;
    }
    let Some(revision) = state.revision(&app.id, app.target_revision()) else { return false };
    let is_well = |placement: &Placement| {
        if app.is_standby(placement) {
            return placement.is_parked() && reason_to_stop_standby(state, observed, app, placement).is_none();
        }
        let component = &placement.instance.component.component;
        let is_kept = if app.scale.contains_key(component) {
            observed.keeps_scaled(placement.node) && crate::faults::evicting(state, observed, placement).is_none()
        } else {
            observed.keeps_per_node(placement.node)
        };
        let is_booked = placement.is_parked() == app.is_idle(component)
            && state.missing_booking(placement).is_none()
            && !is_overbooked(state, placement.node);
        placement.should_run() && placement.revision == revision.number && is_kept && is_booked && !is_failed(observed.phase(placement))
    };
    let has_size = |component: &ComponentSpecV1| {
        let of_it = state.placements_of(&app.id).filter(|placement| placement.instance.component.component == component.name);
        of_it.filter(|placement| !app.is_standby(placement)).count() == desired_instances(state, observed, app, revision, &component.name)
    };
    state.placements_of(&app.id).all(is_well) && revision.frozen.spec.components.iter().all(has_size)
}

/// Why an instance of the standby stops before the end of the watch, if it does.
pub(crate) fn reason_to_stop_standby(
    state: &State,
    observed: &ObservedState,
    app: &AppRecord,
    placement: &Placement,
) -> Option<&'static str> {
    let component = &placement.instance.component.component;
    match () {
        () if is_failed(observed.phase(placement)) => Some("it is a standby, and failed"),
        () if observed.leaving.contains(&placement.node) => Some("it is a standby, and its node leaves"),
        () if crate::faults::evicting(state, observed, placement).is_some() => Some("it is a standby, and its node cannot serve"),
        () if app.scaled_replicas(component.as_str()) == Some(0) && !app.is_idle(component) => Some("it is a standby, and scaled to 0"),
        () => None,
    }
}

/// Whether `app` has no rollout and no new size.
pub(crate) fn is_settled(observed: &ObservedState, app: &AppRecord) -> bool {
    app.settled_revision().is_some() && !observed.sizes.contains_key(&app.id)
}

/// The instances that `component` should have. An idle service has one. Without a scale it has one on every node that its
/// rules allow and that is not drained, and one that is pending if there is no such node.
pub fn desired_instances(state: &State, observed: &ObservedState, app: &AppRecord, revision: &Revision, component: &Name) -> usize {
    if let Some(size) = app.scaled_replicas(component.as_str()) {
        let size = if revision.frozen.volume(component).is_some() { size.min(1) } else { size };
        return (size as usize).max(usize::from(state.keeps_idle_instance(app, component)));
    }
    let Some(spec) = revision.component(component.as_str()) else { return 0 };
    let filter = NodeFilter::new(state, &Workload::new(revision, spec), &Planned::default()).without_runs();
    state.nodes().filter(|node| node.is_worker() && !observed.drained.contains(&node.id) && filter.allows_one(node)).count().max(1)
}
