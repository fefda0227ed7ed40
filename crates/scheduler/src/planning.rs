//! One plan for several apps: their order, and a second attempt when priorities claim room.

use std::{cmp::Reverse, collections::BTreeSet};

use model::id::{AppId, Timestamp};
use state::{
    AppRecord, Placement, State,
    command::{Plan, PlanStep, Stage},
};

use crate::{
    capacity::FreeCapacity,
    convergence::{is_converged, is_settled},
    limits::{SCORE_ALL_NODES_MAX, STEPS_PER_LARGE_PLAN_MAX, STEPS_PER_PLAN_MAX},
    observed_state::{ObservedState, is_failed},
    overbooking::is_overbooked,
    preemption, rollout, rules,
    workload::Workload,
};

/// The plan for `apps`, and those of them that [`may_sleep`]. Apps beyond the limit of a plan are in neither.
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
    idle.retain(|app| may_sleep(state, observed, app));
    let mut steps = Vec::new();
    if !apps.is_empty() {
        apps.sort_by_cached_key(|app| (Reverse(highest_priority(state, app)), state.job(&app.id).is_some()));
        let mut capacity = FreeCapacity::of(state, observed);
        let mut asleep = add_steps(state, observed, now, &apps, &mut capacity, &mut steps);
        asleep.retain(|app| may_sleep(state, observed, app));
        if let Some(claimed) = preemption::claim(state, observed, &capacity) {
            (capacity, steps) = claimed;
            // Like a converged app, one of these that is preempted now is replaced by the next plan.
            let skipped: BTreeSet<&AppId> = asleep.iter().map(|app| &app.id).collect();
            apps.retain(|app| !skipped.contains(&app.id));
            add_steps(state, observed, now, &apps, &mut capacity, &mut steps);
        }
        idle.extend(asleep);
    }
    (Plan { at: now, based_on: state.index(), steps }, idle)
}

fn highest_priority(state: &State, app: &AppRecord) -> Option<u32> {
    Workload::all(state.revision(&app.id, app.target_revision())?).map(|workload| workload.rules().priority).max()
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
    let steps_max = if state.worker_count() > SCORE_ALL_NODES_MAX { STEPS_PER_LARGE_PLAN_MAX } else { STEPS_PER_PLAN_MAX };
    let (mut idle, mut failures) = (Vec::new(), 0);
    for app in apps {
        let own = rollout::plan_app(state, observed, now, app, capacity);
        idle.extend(own.is_empty().then_some(*app));
        // Their messages may be long, and a plan is one log entry.
        failures += own.iter().filter(|step| matches!(step, PlanStep::FailRollout { .. })).count();
        for step in own {
            // Apps that switch traffic together all return the same step.
            if !matches!(step, PlanStep::ServeTogether { .. }) || !steps.contains(&step) {
                steps.push(step);
            }
        }
        if steps.len() >= steps_max || failures >= STEPS_PER_PLAN_MAX {
            break;
        }
    }
    idle
}

/// Whether `app`, which needs no step now, needs none until it or one of its nodes changes.
fn may_sleep(state: &State, observed: &ObservedState, app: &AppRecord) -> bool {
    let waits = |placement: &Placement| {
        let lacks_room = placement.is_parked() && !app.is_idle(&placement.instance.component.component);
        // A healthy node may appear.
        let is_affected = crate::faults::affecting(observed, placement).is_some();
        // It stops when its region is given up.
        let is_kept_for_now = crate::regions::serves_cut_off_region(state, observed, placement);
        placement.should_run()
            && (lacks_room
                || is_affected
                || is_kept_for_now
                || state.missing_booking(placement).is_some()
                || is_overbooked(state, placement.node)
                || is_failed(observed.phase(placement)))
    };
    is_settled(observed, app)
        && app.pending.is_empty()
        && !observed.moves.contains_key(&app.id)
        && app.release.as_ref().is_none_or(|release| matches!(release.stage, Stage::Ended(_)))
        && !state.placements_of(&app.id).any(waits)
}
