//! The decisions of the leader: sizes, moves, the plan, and the reported status to record. `server` wakes it and writes
//! what it returns.

mod autoscaler;
mod limits;
mod status;

use std::collections::BTreeMap;

use model::id::{Digest, NodeId, PlacementId, Timestamp};
use scheduler::{
    ObservedReleases, ObservedState, moves::Move, preemption::PendingClock, rebalance::Rebalancer, release::is_any_release_due,
};
use state::{
    State,
    command::{PlacementPhase, Plan, PlanStep, RELEASE_SCHEMA, UpdateStatus},
};

use self::autoscaler::Autoscaler;
use crate::views::load::ClusterLoad;

/// Why the leader decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A second has passed: retries and windows cause no event.
    Tick,
    /// The state, a report or the liveness of a node has changed.
    Change,
    /// Only load was reported.
    Load,
}

#[derive(Debug, Default)]
pub struct Decision {
    pub plan: Option<Plan>,
    /// Reported status that the state does not contain, by node.
    pub status: Vec<UpdateStatus>,
}

/// What a leader keeps between decisions, for one term.
#[derive(Debug)]
pub struct Reconciler {
    preview_secret: Digest,
    autoscaler: Autoscaler,
    rebalancer: Rebalancer,
    pending: PendingClock,
    /// The last recorded status of each placement, so that an update that the state refuses is not proposed again.
    recorded: BTreeMap<PlacementId, PlacementPhase>,
    /// Steps without effect; retried at the next tick.
    ineffective_steps: Vec<PlanStep>,
}

impl Reconciler {
    /// `preview_secret` must be random.
    pub fn new(preview_secret: Digest) -> Self {
        let (autoscaler, rebalancer, pending, recorded, ineffective_steps) = Default::default();
        Self { preview_secret, autoscaler, rebalancer, pending, recorded, ineffective_steps }
    }

    /// `None` if only load was reported, and it changes no size and no release.
    pub fn decide(
        &mut self,
        state: &State,
        mut observed: ObservedState,
        load: &ClusterLoad,
        cause: Cause,
        now: Timestamp,
    ) -> Option<Decision> {
        observed.sizes = self.autoscaler.decide(state, &observed, load, now);
        let is_lost = |node: NodeId| observed.quiet.contains(&node) || observed.silent.contains(&node);
        let mut gateways = state.nodes().filter(|node| node.is_worker() && node.schema >= RELEASE_SCHEMA);
        observed.releases = ObservedReleases {
            evidence: load.release_evidence(state),
            busy: load.totals.keys().cloned().collect(),
            is_complete: gateways.all(|node| load.reporting.contains(&node.id) || is_lost(node.id)),
            preview_secret: Some(self.preview_secret),
        };
        match cause {
            Cause::Load if observed.sizes.is_empty() && !is_any_release_due(state, &observed, now) => return None,
            Cause::Tick => self.ineffective_steps.clear(),
            Cause::Load | Cause::Change => {}
        }
        load.add_to(state, &mut observed);
        observed.overdue = self.pending.update(state, now);
        observed.moves = self.rebalancer.update(state, &observed, now);
        let plan = Some(scheduler::plan(state, &observed, now)).filter(|plan| !plan.is_empty() && plan.steps != self.ineffective_steps);
        Some(Decision { plan, status: status::unrecorded(state, &observed, &self.recorded, now) })
    }

    /// The moves that are under way.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.rebalancer.moves()
    }

    /// Notes that `status` was written, which led to `state`.
    pub fn record_status(&mut self, state: &State, status: Vec<UpdateStatus>) {
        self.recorded.extend(status.into_iter().flat_map(|update| update.phases));
        self.recorded.retain(|placement, _| state.placement(*placement).is_some());
    }

    /// Notes that `plan` was not written, or changed nothing. It is not proposed again before the next tick.
    pub fn record_ineffective(&mut self, plan: Plan) {
        self.ineffective_steps = plan.steps;
    }
}
