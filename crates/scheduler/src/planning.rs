//! One plan for several apps: their order, and a second attempt when priorities claim room.

use std::cmp::Reverse;

use model::id::Timestamp;
use state::{
    AppRecord, State,
    command::{Plan, PlanStep},
};

use crate::{
    capacity::FreeCapacity, convergence::is_converged, limits::STEPS_PER_PLAN_MAX, observed_state::ObservedState, preemption, rollout,
    rules, workload::Workload,
};

/// The plan for `apps`, and those of them that need no step. Apps beyond the limit of a plan are in neither.
pub(crate) fn plan_and_find_idle<'a>(
    state: &'a State,
    observed: &ObservedState,
    now: Timestamp,
    apps: impl Iterator<Item = &'a AppRecord>,
) -> (Plan, Vec<&'a AppRecord>) {
    let mut can_displace = None;
    let mut is_displaced =
        |app: &AppRecord| *can_displace.get_or_insert_with(|| rules::can_displace(state)) && !rules::displaced(state, &app.id).is_empty();
    let (mut idle, mut apps): (Vec<_>, Vec<_>) = apps.partition(|app| is_converged(state, observed, app, now) && !is_displaced(app));
    let mut steps = Vec::new();
    if !apps.is_empty() {
        apps.sort_by_cached_key(|app| Reverse(highest_priority(state, app)));
        let mut capacity = FreeCapacity::of(state, observed);
        let mut without_steps = add_steps(state, observed, now, &apps, &mut capacity, &mut steps);
        if let Some(claimed) = preemption::claim(state, observed, &capacity) {
            (capacity, steps) = claimed;
            without_steps = add_steps(state, observed, now, &apps, &mut capacity, &mut steps);
        }
        idle.extend(without_steps);
    }
    (Plan { at: now, based_on: state.index(), steps }, idle)
}

fn highest_priority(state: &State, app: &AppRecord) -> Option<u32> {
    Workload::all(state.revision(&app.id, app.wanted)?).map(|workload| workload.rules().priority).max()
}

/// Returns the apps that need no step.
fn add_steps<'a>(
    state: &State,
    observed: &ObservedState,
    now: Timestamp,
    apps: &[&'a AppRecord],
    capacity: &mut FreeCapacity,
    steps: &mut Vec<PlanStep>,
) -> Vec<&'a AppRecord> {
    let mut idle = Vec::new();
    for app in apps {
        let own = rollout::plan_app(state, observed, now, app, capacity);
        idle.extend(own.is_empty().then_some(*app));
        for step in own {
            // Apps that switch traffic together all return the same step.
            if !matches!(step, PlanStep::ServeTogether { .. }) || !steps.contains(&step) {
                steps.push(step);
            }
        }
        if steps.len() >= STEPS_PER_PLAN_MAX {
            break;
        }
    }
    idle
}
