//! The Volumes of this node. A placement attaches its Volume after it has a grant and before its program starts, and commits before it
//! reports that it has stopped. A program never outlives its attachment.

use std::{collections::BTreeMap, time::Duration};

use api::node::{VolumeGrant, Wanted};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use model::{
    Code,
    id::{Name, PlacementId},
};
use runtime::SharedVolume;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use volume::{Grant, Limits, Loss, Volume};

use super::RunningAgent;
use crate::{
    assignment::{
        next_step::PlacementState,
        state::{AssignmentState, ProgramKey},
    },
    limits::VOLUME_DRAIN_MAX,
    programs::{engine::Engine, prepare::Job},
};

/// The work advances only in [`Volumes::next_event`].
#[derive(Default)]
pub(super) struct Volumes {
    holds: BTreeMap<PlacementId, Hold>,
    running: FuturesUnordered<BoxFuture<'static, Option<(PlacementId, Event)>>>,
}

/// The relation of one placement to its Volume.
struct Hold {
    key: ProgramKey,
    name: Name,
    stage: Stage,
}

enum Stage {
    /// For a grant, or for an earlier placement of the same program.
    Waiting,
    Attaching {
        _cancel: DropGuard,
    },
    Attached(Volume),
    Releasing,
}

pub(super) enum Event {
    Attached(Volume),
    Lost(Loss),
    Released,
}

impl Volumes {
    /// `None` at once if nothing runs. Cancel safe.
    pub(super) async fn next_event(&mut self) -> Option<(PlacementId, Event)> {
        loop {
            if let Some(event) = self.running.next().await? {
                return Some(event);
            }
        }
    }

    pub(super) fn is_attached(&self, placement: PlacementId) -> bool {
        self.holds.get(&placement).is_some_and(|hold| matches!(hold.stage, Stage::Attached(_)))
    }

    fn is_program_held(&self, key: &ProgramKey) -> bool {
        self.holds.values().any(|hold| hold.key == *key && !matches!(hold.stage, Stage::Waiting))
    }
}

impl<E: Engine> RunningAgent<E> {
    /// Whether the program of `placement` has a Volume that this placement has not attached.
    pub(super) fn lacks_volume(&self, placement: PlacementId, key: &ProgramKey) -> bool {
        self.state.program(key).is_some_and(|program| program.volume.is_some()) && !self.volumes.is_attached(placement)
    }

    pub(super) fn await_grant(&mut self, placement: PlacementId, key: ProgramKey) -> PlacementState {
        if let Some(volume) = self.state.program(&key).and_then(|program| program.volume.as_ref()) {
            self.volumes.holds.insert(placement, Hold { name: volume.name.clone(), key, stage: Stage::Waiting });
        }
        PlacementState::AwaitingGrant
    }

    /// Attaches the Volumes that have been granted, and passes changes of `maxBytes` on.
    pub(super) fn follow_grants(&mut self) {
        let placements: Vec<_> = self.volumes.holds.keys().copied().collect();
        for placement in placements {
            let Hold { key, stage, .. } = &self.volumes.holds[&placement];
            let Some(grant) = grant_of(&self.state, placement, key) else { continue };
            // A running job would give its result, which belongs to an earlier attachment, to this placement.
            let has_job = || [Job::Start, Job::Reload].iter().any(|job| self.active_jobs.contains(&job(key.clone())));
            match stage {
                Stage::Attached(volume) => volume.set_max_bytes(grant.max_bytes),
                Stage::Waiting if !self.volumes.is_program_held(key) && !has_job() => self.attach(placement, grant),
                Stage::Waiting | Stage::Attaching { .. } | Stage::Releasing => {}
            }
        }
    }

    fn attach(&mut self, placement: PlacementId, VolumeGrant { number, max_bytes, is_initialized }: VolumeGrant) {
        let hold = self.volumes.holds.get_mut(&placement).expect("the caller has found it");
        let Some(bucket) = self.agent.jobs.engine.volume_bucket(&hold.key) else { return };
        let cancel = CancellationToken::new();
        hold.stage = Stage::Attaching { _cancel: cancel.clone().drop_guard() };
        let attached = Volume::attach(bucket, Grant { number, max_bytes, is_initialized }, Limits::default());
        let event = attached.map(move |attached| (placement, attached.map_or_else(Event::Lost, Event::Attached)));
        self.volumes.running.push(cancel.run_until_cancelled_owned(event).boxed());
        self.state.advance(&[placement], &PlacementState::AwaitingGrant, &PlacementState::Attaching { obstacle: None });
    }

    /// Lets the requests of an attached instance finish, and then commits. The instance is callable for at least `callable_for`.
    pub(super) fn release_volume(&mut self, placement: PlacementId, target: gateway::Target, callable_for: Duration) -> PlacementState {
        let stage = self.volumes.holds.get_mut(&placement).map(|hold| std::mem::replace(&mut hold.stage, Stage::Releasing));
        let Some(Stage::Attached(volume)) = stage else { unreachable!("the caller has checked the attachment") };
        let (gateway, busy, programs) = (self.agent.gateway.clone(), self.agent.busy.clone(), self.agent.programs.clone());
        let drain_max = self.agent.drain_max.min(VOLUME_DRAIN_MAX);
        self.volumes.running.push(Box::pin(async move {
            sleep(callable_for).await;
            if timeout(drain_max.saturating_sub(callable_for), gateway.drained(&target)).await.is_err() {
                let requests = gateway.abort_requests(&target);
                tracing::warn!(component = %target.component, requests, "an instance must release its Volume; its requests are cancelled");
            }
            // A task has its own timeout.
            busy.until_idle(placement).await;
            programs.stop_instance(&target).await;
            if let Err(loss) = volume.release().await {
                tracing::info!(component = %target.component, reason = %loss, "an instance had lost its Volume before it stopped");
            }
            Some((placement, Event::Released))
        }));
        PlacementState::Draining
    }

    /// Ends the wait or the attempt of a placement that stops without an attachment.
    pub(super) fn forget_volume(&mut self, placement: PlacementId) {
        self.volumes.holds.remove(&placement);
    }

    pub(super) fn volume_changed(&mut self, placement: PlacementId, event: Event) {
        let Some(hold) = self.volumes.holds.get_mut(&placement) else { return };
        let state = match (event, &hold.stage) {
            (Event::Attached(volume), _) => {
                tracing::info!(component = %hold.key.component, volume = %hold.name, "attached a Volume");
                self.volumes.running.push(volume.lost().map(move |loss| Some((placement, Event::Lost(loss)))).boxed());
                self.agent.jobs.engine.set_volume(&hold.key, Some(SharedVolume::new(hold.name.clone(), volume.clone())));
                hold.stage = Stage::Attached(volume);
                PlacementState::Compiled
            }
            (Event::Lost(_), Stage::Releasing) => return,
            // Nothing has run yet, so the same grant can try again.
            (Event::Lost(loss @ Loss::Unavailable(_)), Stage::Attaching { .. }) => {
                hold.stage = Stage::Waiting;
                PlacementState::Attaching { obstacle: Some(format!("waits for the Volume `{}`: {loss}", hold.name)) }
            }
            (Event::Lost(loss), _) => {
                tracing::warn!(component = %hold.key.component, volume = %hold.name, reason = %loss, "an instance cannot use its Volume");
                let failed = failure(&hold.name, &loss);
                self.detach(placement);
                failed
            }
            (Event::Released, _) => {
                self.detach(placement);
                PlacementState::Drained
            }
        };
        self.state.set_state(placement, state);
    }

    fn detach(&mut self, placement: PlacementId) {
        let Some(Hold { key, .. }) = self.volumes.holds.remove(&placement) else { return };
        self.agent.jobs.engine.set_volume(&key, None);
        self.agent.programs.remove(&key);
        self.checks.stop(&key);
    }
}

fn grant_of(state: &AssignmentState, placement: PlacementId, key: &ProgramKey) -> Option<VolumeGrant> {
    state.program(key)?.placements.iter().find(|assigned| assigned.placement == placement && assigned.wanted == Wanted::Run)?.grant
}

fn failure(name: &Name, loss: &Loss) -> PlacementState {
    let code = match loss {
        Loss::TakenOver | Loss::Reverted | Loss::Unavailable(_) | Loss::Released => Code::E0444,
        Loss::Missing | Loss::Damaged(_) => Code::E0445,
    };
    PlacementState::Failed { code: code.into(), message: format!("the instance cannot use the Volume `{name}`: {loss}") }
}
