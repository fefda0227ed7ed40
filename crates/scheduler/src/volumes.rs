//! Decides who holds each Volume: one placement or one transfer at a time. See "Grants" in docs/design/volumes.md.
//!
//! [`crate::rollout`] places a successor while the holder still runs. This module stops the holder when the successor has compiled its
//! code, and grants the Volume when the holder has stopped or its node is lost. It reads all Volumes in every plan, because a grant
//! depends on several apps.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{ObjectId, PlacementId, Timestamp};
use state::{
    AppFeature, Placement, State, VolumeRecord,
    command::{PlacementPhase, PlanStep, StopCause, VolumeStep},
    record::Transfer,
};

use crate::{
    limits::VOLUME_STOP_MILLIS_MAX,
    observed_state::{ObservedState, is_failed},
    pending::{VolumeWait, VolumeWaitCause},
    rollout::volumes::{Claim, claim, displaced_by, due_job, stays},
};

/// Appends the steps for all Volumes to those for the apps.
pub(crate) fn add_steps(state: &State, observed: &ObservedState, now: Timestamp, steps: &mut Vec<PlanStep>) {
    if state.volumes().next().is_none() {
        return;
    }
    let stopped: BTreeSet<PlacementId> = steps.iter().filter_map(PlanStep::stopped).map(|(placement, _)| placement).collect();
    let mut waiting: BTreeMap<&ObjectId, Vec<&Placement>> = BTreeMap::new();
    for placement in state.apps_with(AppFeature::Volume).flat_map(|app| state.placements_of(&app.id)) {
        let can_start = placement.should_run()
            && !stopped.contains(&placement.id)
            && observed.keeps_scaled(placement.node)
            && !is_failed(observed.phase(placement));
        if let Some(volume) = state.volume_of(placement).filter(|_| can_start && placement.grant.is_none()) {
            waiting.entry(&volume.id).or_default().push(placement);
        }
    }
    for volume in state.volumes() {
        let planner = VolumePlanner { state, observed, now, volume, stopped: &stopped };
        planner.plan(waiting.get(&volume.id).map_or(&[], Vec::as_slice), steps);
    }
}

struct VolumePlanner<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    now: Timestamp,
    volume: &'a VolumeRecord,
    /// The placements that this plan stops.
    stopped: &'a BTreeSet<PlacementId>,
}

/// Who gets a Volume next.
#[derive(Clone, Copy)]
enum Successor<'a> {
    Transfer(&'a Transfer),
    Placement(&'a Placement, Claim),
}

impl<'a> VolumePlanner<'a> {
    fn plan(&self, waiting: &[&'a Placement], steps: &mut Vec<PlanStep>) {
        let step = |step| PlanStep::Volume { volume: self.volume.id.clone(), step };
        let successor = match &self.volume.transfer {
            Some(transfer) if transfer.is_expired(self.now) => {
                steps.push(step(VolumeStep::ExpireTransfer { transfer: transfer.id, renewed_at: transfer.renewed_at }));
                return;
            }
            Some(transfer) => transfer.grant.is_none().then_some(Successor::Transfer(transfer)),
            None => self.best_of(waiting),
        };
        let Some(successor) = successor else { return };
        if let Some(holder) = self.state.volume_holder(self.volume) {
            if holder.should_run() && !self.stopped.contains(&holder.id) {
                let Some((cause, why)) = self.reason_to_stop(holder, successor) else { return };
                steps.push(PlanStep::StopFor { placement: holder.id, cause, why });
            }
            if !self.has_let_go(holder) {
                return;
            }
        }
        let after = self.volume.last_grant;
        steps.push(step(match successor {
            Successor::Transfer(transfer) => VolumeStep::GrantTransfer { transfer: transfer.id, after },
            Successor::Placement(placement, _) => VolumeStep::Grant { placement: placement.id, after },
        }));
    }

    /// Only the serving revision gets a grant before it has compiled its code: no other placement could use the Volume meanwhile.
    fn best_of(&self, waiting: &[&'a Placement]) -> Option<Successor<'a>> {
        let claims = waiting.iter().map(|placement| (*placement, claim(self.state, self.observed, placement)));
        let eligible = claims.filter(|(placement, claim)| *claim == Claim::Serving || *claim != Claim::None && self.is_compiled(placement));
        let best = eligible.max_by_key(|(placement, claim)| {
            // Jobs take turns. Of two instances of a service, the newer one replaces the older one.
            let order = if *claim == Claim::Run { u64::MAX - placement.id.0 } else { placement.id.0 };
            (*claim, self.is_compiled(placement), order)
        });
        best.map(|(placement, claim)| Successor::Placement(placement, claim))
    }

    fn is_compiled(&self, placement: &Placement) -> bool {
        *self.observed.phase(placement) == PlacementPhase::AwaitingGrant
    }

    fn is_lost(&self, holder: &Placement) -> bool {
        self.observed.lapsed.contains(&holder.node) || self.observed.silent.contains(&holder.node)
    }

    /// Whether a holder that was told to stop is no longer waited for. If it still writes, the next grant fences it.
    fn has_let_go(&self, holder: &Placement) -> bool {
        let is_stuck = || {
            let is_service = self.state.job(&holder.instance.component.app).is_none();
            is_service && holder.phase == PlacementPhase::Draining && self.now.0.saturating_sub(holder.since.0) >= VOLUME_STOP_MILLIS_MAX
        };
        matches!(self.observed.phase(holder), PlacementPhase::Stopped | PlacementPhase::Failed { .. }) || self.is_lost(holder) || is_stuck()
    }

    /// Why the running `holder` stops for `successor`, if it does.
    fn reason_to_stop(&self, holder: &Placement, successor: Successor<'_>) -> Option<(StopCause, String)> {
        let name = &self.volume.id.name;
        if matches!(successor, Successor::Placement(placement, _) if !self.is_compiled(placement)) {
            return None;
        }
        if self.is_lost(holder) {
            return Some((StopCause::Replaced, "its node does not report, and other instances replaced it".to_owned()));
        }
        let held = claim(self.state, self.observed, holder);
        let may_borrow = held < Claim::Run && displaced_by(self.state, holder).is_none();
        let why = match successor {
            Successor::Transfer(transfer) if may_borrow => format!("the Volume `{name}` is lent to {} for a transfer", transfer.by),
            Successor::Transfer(_) => return None,
            Successor::Placement(placement, Claim::Run) if may_borrow => {
                format!("the Job `{}` borrows the Volume `{name}`", placement.instance.component.app.name)
            }
            Successor::Placement(_, Claim::Release) if self.awaits_its_callers(holder) => return None,
            Successor::Placement(placement, claim) if held < claim && claim < Claim::Run => {
                format!("the Volume `{name}` goes to {} of {}", placement.instance, placement.revision)
            }
            Successor::Placement(placement, claim) if held == claim && self.replaces(placement, holder) => {
                let node = self.state.node(placement.node).map_or("another node", |node| node.name.as_str());
                return Some((StopCause::Replaced, format!("the Volume `{name}` moves to {node}, and other instances replaced it")));
            }
            Successor::Placement(..) => return None,
        };
        Some((StopCause::Unwanted, why))
    }

    /// Whether `holder` runs only until its callers have stopped. A release can wait for that, because it has no traffic yet.
    fn awaits_its_callers(&self, holder: &Placement) -> bool {
        let component = &holder.instance.component;
        let app = self.state.app(&component.app).filter(|app| !app.is_standby(holder));
        app.is_some_and(|app| app.is_deleting || self.state.is_removed(app, holder.revision, &component.component))
    }

    /// Whether `placement` was placed to replace `holder`. A node that has only missed some reports keeps the Volume.
    fn replaces(&self, placement: &Placement, holder: &Placement) -> bool {
        let component = &holder.instance.component;
        let Some(app) = self.state.app(&component.app).filter(|app| app.scale.contains_key(&component.component)) else { return false };
        (&placement.instance.component, placement.revision) == (component, holder.revision)
            && !self.observed.quiet.contains(&holder.node)
            && (placement.id > holder.id || !stays(self.state, self.observed, app, holder))
    }
}

/// Why `placement` has no grant. `None` if it needs none, like the instance of a Job without a run.
pub fn wait_of(state: &State, observed: &ObservedState, placement: &Placement) -> Option<VolumeWait> {
    let volume = state.volume_of(placement).filter(|_| placement.should_run() && placement.grant.is_none())?;
    let claim = claim(state, observed, placement);
    let is_task = |one: &Placement| state.app(&one.instance.component.app).is_some_and(|app| state.is_job(app));
    let cause = match (&volume.transfer, state.volume_holder(volume)) {
        _ if claim == Claim::None && is_task(placement) => return None,
        (_, Some(holder)) if holder.should_run() && is_task(holder) => VolumeWaitCause::Run(holder.instance.component.app.name.clone()),
        (Some(transfer), _) => VolumeWaitCause::Transfer(transfer.by.clone()),
        _ if let Some(cause) = due_job(state, placement) => cause,
        _ if claim == Claim::None => VolumeWaitCause::Rollout,
        (_, Some(holder)) if holder.should_run() => VolumeWaitCause::Held(holder.instance.clone(), holder.revision),
        (_, Some(holder)) => VolumeWaitCause::Stopping(holder.instance.clone(), holder.revision),
        (None, None) => VolumeWaitCause::Grant,
    };
    Some(VolumeWait { volume: volume.id.name.clone(), cause })
}
