//! The decisions of the leader: sizes, moves, the plan, and the reported status to record. `server` wakes it and writes
//! what it returns.

mod autoscaler;
mod limits;
mod status;

use std::collections::BTreeMap;

use model::id::{PlacementId, Timestamp};
use scheduler::{ObservedState, moves::Move, rebalance::Rebalancer};
use state::{
    State,
    command::{PlacementPhase, Plan, PlanStep, UpdateStatus},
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
#[derive(Debug, Default)]
pub struct Reconciler {
    autoscaler: Autoscaler,
    rebalancer: Rebalancer,
    /// The last recorded status of each placement, so that an update that the state refuses is not proposed again.
    recorded: BTreeMap<PlacementId, PlacementPhase>,
    /// Steps without effect; retried at the next tick.
    ineffective_steps: Vec<PlanStep>,
}

impl Reconciler {
    /// `None` if only load was reported, and it changes no size.
    pub fn decide(
        &mut self,
        state: &State,
        mut observed: ObservedState,
        load: &ClusterLoad,
        cause: Cause,
        now: Timestamp,
    ) -> Option<Decision> {
        observed.sizes = self.autoscaler.decide(state, &observed, load, now);
        match cause {
            Cause::Load if observed.sizes.is_empty() => return None,
            Cause::Tick => self.ineffective_steps.clear(),
            Cause::Load | Cause::Change => {}
        }
        observed.overloaded = load.totals.iter().filter(|(_, load)| load.waiting > 0.0).map(|(component, _)| component.clone()).collect();
        observed.open_requests = load.open_requests(state);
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
