//! The scheduler: a pure function from the replicated state, observations and the time to a plan.
//!
//! Never reads a clock, does I/O or changes anything: [`state::State::apply`] applies a plan and checks every step
//! again. Start with [`plan`]; a [`Planner`] makes the same plans and reads only what has changed.
//! [`rollout`] plans one app, [`release`] advances its release, and [`cutover`] handles a switch to another Store.
//! [`stop_order`] orders the stops of deleted and removed components.
//! [`rules`] filters nodes, [`regions`] ranks regions, and [`placement`] selects a node.
//! [`capacity`] tracks free capacity, [`preemption`] stops instances of lower priority, and [`autoscaler`] computes replica counts.
//! [`volumes`] grants each Volume to one holder at a time, and [`job_work`] says whether a Job has done its work.
//! [`rebalance`] finds instances to move, [`spares`] selects the nodes where code is precompiled, and
//! [`pending`] has the reasons why an instance is pending. [`node_demand`] says how many nodes are missing or spare.

pub mod autoscaler;
pub mod capacity;
pub mod cutover;
pub mod faults;
pub mod job_work;
pub mod limits;
pub mod moves;
pub mod node_demand;
pub mod overbooking;
pub mod pending;
pub mod placement;
pub mod preemption;
pub mod rebalance;
pub mod regions;
pub mod release;
pub mod rollout;
pub mod rules;
pub mod spares;
pub mod start_retries;
pub mod stop_order;
pub mod volumes;
pub mod workload;

mod convergence;
mod observed_state;
mod planner;
mod planning;
mod sample;
mod spread;

use std::collections::BTreeMap;

use model::id::{AppId, InstanceId, Timestamp};
use state::{
    AppRecord, State,
    command::{PendingKind, PlacementPhase, Plan},
};

use crate::pending::{PendingCause, PendingReason, PriorityWait};
pub use crate::{
    convergence::desired_instances,
    observed_state::{NodeFault, ObservedReleases, ObservedState, RegionDemand, RegionDemands, ReportedPhases},
    planner::Planner,
};

/// Plans the next steps. An empty plan means that the state is converged until something changes or [`next_retry_at`]
/// passes.
///
/// Applying plans and planning again converges when the workers carry out their assignments. A plan is bounded; the
/// next one continues.
pub fn plan(state: &State, observed: &ObservedState, now: Timestamp) -> Plan {
    let mut plan = plan_apps(state, observed, now, state.apps());
    volumes::add_steps(state, observed, now, &mut plan.steps);
    plan
}

/// As [`plan`], for `apps` only, and without the grants of Volumes.
pub fn plan_apps<'a>(state: &'a State, observed: &ObservedState, now: Timestamp, apps: impl Iterator<Item = &'a AppRecord>) -> Plan {
    planning::plan_and_find_idle(state, observed, now, apps).0
}

/// The time of the next retry of a failed instance, which is due even if nothing changes.
pub fn next_retry_at(state: &State, observed: &ObservedState) -> Option<Timestamp> {
    state.apps().flat_map(|app| rollout::pending_retries(state, observed, app)).map(|(_, at)| at).min()
}

/// Why instances of `app` without a node are pending, computed from the current state.
pub fn unplaced_instances(state: &State, observed: &ObservedState, app: &AppId) -> BTreeMap<InstanceId, PendingReason> {
    state.app(app).map(|record| unplaced_of(state, observed, record)).unwrap_or_default()
}

/// Waits for a priority depend on all apps, so they are taken from the record of the last plan.
fn unplaced_of(state: &State, observed: &ObservedState, app: &AppRecord) -> BTreeMap<InstanceId, PendingReason> {
    let mut pending = rollout::unplaced_instances(state, observed, app);
    for (instance, recorded) in &app.pending {
        let wait = match recorded.kind() {
            PendingKind::Preempts => PriorityWait::Preempts,
            PendingKind::Held => PriorityWait::Held,
            PendingKind::Memory | PendingKind::Other => continue,
        };
        match pending.get_mut(instance) {
            Some(PendingReason::Instances { cause, excluded, .. }) => (*cause, *excluded) = (PendingCause::Priority(wait), None),
            _ => drop(pending.insert(instance.clone(), PendingReason::Priority(wait))),
        }
    }
    pending
}

/// Why each instance of `app` is pending: it has no node, or it is not ready. For a component with a scale, the first
/// instance without a node stands for all of them.
pub fn pending_reasons(state: &State, observed: &ObservedState, app: &AppId) -> BTreeMap<InstanceId, PendingReason> {
    let Some(record) = state.app(app) else { return BTreeMap::new() };
    let mut pending = if record.pending.is_empty() { BTreeMap::new() } else { unplaced_of(state, observed, record) };
    // A fresh plan may be ahead of the recorded reasons, so only instances in both are reported.
    pending.retain(|instance, _| record.pending.contains_key(instance));
    for placement in state.placements_of(app).filter(|placement| placement.should_run()) {
        let node = || state.node(placement.node).map(|node| node.name.clone()).unwrap_or_default();
        let reason = match observed.phase(placement) {
            PlacementPhase::Ready => continue,
            PlacementPhase::Failed { code, message } => PendingReason::Failed { code: code.clone(), message: message.clone() },
            PlacementPhase::AwaitingGrant if placement.grant.is_none() => match volumes::wait_of(state, observed, placement) {
                Some(wait) => PendingReason::Volume(wait),
                None => continue,
            },
            PlacementPhase::Preparing | PlacementPhase::AwaitingGrant | PlacementPhase::Draining | PlacementPhase::Stopped => {
                PendingReason::Preparing { node: node() }
            }
        };
        pending.entry(placement.instance.clone()).or_insert(reason);
    }
    pending
}
