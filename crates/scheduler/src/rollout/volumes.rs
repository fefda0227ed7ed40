//! The claims of placements to their Volumes, which [`crate::volumes`] compares, and the failure of a release that keeps a Volume without
//! serving.

use std::sync::Arc;

use model::{
    Code,
    id::{ComponentId, Name, RevisionNumber, Timestamp},
};
use state::{AppRecord, Placement, Revision, Rollout, State, command::PlacementPhase, record::Run};

use super::AppPlanner;
use crate::{
    job_work::{self, Work},
    limits::VOLUME_SWITCH_MILLIS_MAX,
    observed_state::ObservedState,
    pending::VolumeWaitCause,
};

/// The claim of a placement to its Volume. A higher one takes the Volume from a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// It gets no grant for now.
    None,
    Serving,
    /// It belongs to the wanted revision, which gets the traffic as soon as this placement is ready.
    Release,
    /// It belongs to a Job with an open run.
    Run,
}

pub(crate) fn claim(state: &State, observed: &ObservedState, placement: &Placement) -> Claim {
    let Some(app) = state.app(&placement.instance.component.app).filter(|app| !app.is_deleting) else { return Claim::None };
    let is_serving = app.serving == Some(placement.revision);
    if state.is_job(app) {
        let needs_volume = |run: &Run| run.revision == placement.revision && (run.postponed_until.is_none() || run.bindings().count() > 0);
        let has_run = state.job(&app.id).is_some_and(|job| job.open_runs().any(needs_volume));
        return if is_serving && has_run && !placement.is_parked() { Claim::Run } else { Claim::None };
    }
    let is_paused = app.release.as_ref().is_some_and(|release| release.is_paused);
    let is_released = app.is_switching() && app.wanted == placement.revision && !is_paused;
    let may_begin = || !would_stop_service(state, observed, app, placement) || is_prepared(state, observed, app);
    match () {
        () if placement.grant.is_none() && due_job(state, placement).is_some() => Claim::None,
        () if is_serving => Claim::Serving,
        () if is_released && (placement.grant.is_some() || awaits_grant(observed, placement) && may_begin()) => Claim::Release,
        () => Claim::None,
    }
}

/// The serving revision that is stopped because `holder`, of the wanted revision, has its Volume. Neither a run nor a transfer interrupts
/// such a handover, because each new grant would restart its time limit.
pub(crate) fn displaced_by<'a>(state: &'a State, holder: &Placement) -> Option<&'a Revision> {
    let app = state.app(&holder.instance.component.app).filter(|app| app.is_switching() && !state.is_job(app))?;
    let is_paused = app.release.as_ref().is_some_and(|release| release.is_paused);
    let volume = state.volume_of(holder).filter(|_| holder.grant.is_some() && holder.revision == app.wanted && !is_paused)?;
    state.revision(&app.id, app.serving?).filter(|serving| serving.frozen.volumes().values().any(|name| *name == volume.id.name))
}

/// Whether a grant to `placement` would take the Volume from a revision that works. A revision with a component that has only unhealthy
/// instances does not work, and must not block its replacement, whose health checks may fail for the same reason.
fn would_stop_service(state: &State, observed: &ObservedState, app: &AppRecord, placement: &Placement) -> bool {
    let Some((serving, volume)) = app.serving.and_then(|number| state.revision(&app.id, number)).zip(state.volume_of(placement)) else {
        return false;
    };
    let is_down = |name: &Name| {
        let placements = state.placements_of(&app.id).filter(|one| one.should_run() && one.revision == serving.number);
        let mut own = placements.filter(|one| one.instance.component.component == *name).peekable();
        own.peek().is_some() && own.all(|one| *observed.phase(one) == PlacementPhase::Preparing)
    };
    let mut others = serving.frozen.spec.components.iter().map(|one| &one.name).filter(|name| serving.frozen.volume(name).is_none());
    serving.frozen.volumes().values().any(|name| *name == volume.id.name) && !others.any(is_down)
}

fn awaits_grant(observed: &ObservedState, placement: &Placement) -> bool {
    *observed.phase(placement) == PlacementPhase::AwaitingGrant
}

/// The Job that must succeed on the Volume of `placement` before its revision starts for the first time. A migration that is applied
/// together with an App thereby runs before the new code. A Job that has failed or has no node does not hold back code and files that have
/// already run, so a restart or an undo is always possible.
pub(crate) fn due_job(state: &State, placement: &Placement) -> Option<VolumeWaitCause> {
    let ComponentId { app, component } = &placement.instance.component;
    let revision = state.revision(app, placement.revision).filter(|revision| revision.frozen.job().is_none())?;
    let volume = state.volume_of(placement).filter(|_| !state.has_started(revision, component) && !state.is_drill())?;
    let has_same_code = |other: &Revision| other.frozen.artifacts() == revision.frozen.artifacts();
    let is_new_code = || !state.revisions(app).any(|other| state.has_started(other, component) && has_same_code(other));
    state.volume_users(&volume.id).find_map(|(job, _)| {
        state.revision(&job.id, job.wanted)?.frozen.job().filter(|spec| spec.runs_on_apply())?;
        let will_run = job_work::is_undecided(state, job) && !matches!(job.rollout, Rollout::Failed { .. });
        match Work::of(state, job) {
            Work::Done(_) => None,
            Work::Open(_) if !will_run => is_new_code().then(|| VolumeWaitCause::FailedJob(job.id.clone())),
            _ => (job.pending.is_empty() || is_new_code()).then(|| VolumeWaitCause::DueJob(job.id.name.clone())),
        }
    })
}

/// Whether `component` of the serving revision gets no new instance, because the wanted revision is taking over its Volume.
pub(super) fn is_handed_over(state: &State, observed: &ObservedState, app: &AppRecord, revision: RevisionNumber, component: &Name) -> bool {
    let serving = state.revision(&app.id, revision).filter(|_| app.is_switching() && app.serving == Some(revision));
    let Some(volume) = serving.and_then(|serving| serving.frozen.volume(component)) else { return false };
    state.placements_of(&app.id).any(|placement| {
        placement.should_run()
            && placement.revision == app.wanted
            && state.volume_of(placement).is_some_and(|mounted| mounted.id.name == *volume)
            && observed.keeps_scaled(placement.node)
            && claim(state, observed, placement) == Claim::Release
    })
}

/// Whether `placement` of `app` needs no replacement.
pub(crate) fn stays(state: &State, observed: &ObservedState, app: &AppRecord, placement: &Placement) -> bool {
    AppPlanner::new(state, observed, Timestamp(0), app).planner_for(app).stays(placement)
}

/// Whether the traffic can switch to the wanted revision of `app` once its Volumes are granted. Until then the old holders keep serving.
fn is_prepared(state: &State, observed: &ObservedState, app: &AppRecord) -> bool {
    let apps: Vec<&AppRecord> = state.apps_switching_with(&app.id).iter().filter_map(|id| state.app(id)).collect();
    let mut granted = observed.clone();
    for app in &apps {
        for placement in state.placements_of(&app.id).filter(|placement| placement.should_run() && placement.revision == app.wanted) {
            let needs_only_grants = match observed.phase(placement) {
                PlacementPhase::AwaitingGrant => true,
                // The handover of another Volume has begun, and must not be reversed.
                PlacementPhase::Preparing => placement.grant.is_some(),
                _ => false,
            };
            if needs_only_grants {
                Arc::make_mut(granted.phases.entry(placement.node).or_default()).insert(placement.id, PlacementPhase::Ready);
            }
        }
    }
    let planner = AppPlanner::new(state, &granted, Timestamp(0), app);
    apps.iter().all(|app| planner.planner_for(app).all_ready(app.wanted))
}

impl AppPlanner<'_> {
    /// The serving revision is stopped while the wanted one holds its Volume, so that state must not last.
    pub(super) fn stalled_handover(&self) -> Option<(String, String)> {
        let app = self.app;
        // The number of a grant is its time.
        let is_overdue = |holder: &&&Placement| holder.grant.is_some_and(|at| self.now.0.saturating_sub(at) >= VOLUME_SWITCH_MILLIS_MAX);
        let mut overdue = self.running.values().filter(is_overdue);
        let (volume, serving) = overdue.find_map(|holder| self.state.volume_of(holder).zip(displaced_by(self.state, holder)))?;
        let message = format!(
            "{} has held the Volume `{}` for {} s, and is still not ready; the Volume returns to {}",
            app.wanted,
            volume.id.name,
            VOLUME_SWITCH_MILLIS_MAX / 1000,
            serving.number
        );
        (!self.all_ready(app.wanted)).then(|| (Code::E0303.to_string(), message))
    }
}
