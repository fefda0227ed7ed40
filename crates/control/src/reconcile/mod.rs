//! The decisions of the leader: sizes, moves, the plan, and the reported status to record. `server` wakes it and writes
//! what it returns.

mod autoscaler;
mod bookings;
mod limits;
mod regions;
mod status;

use api::pace::Pace;
use model::id::{Digest, NodeId, Timestamp};
use scheduler::{
    ObservedState, Planner, limits::STEPS_PER_PLAN_MAX, moves::Move, preemption::PendingClock, rebalance::Rebalancer,
    release::is_any_release_due,
};
use state::{
    State,
    command::{ClockStep, Plan, PlanStep, UpdateStatus},
};

pub use self::status::status_commands;
use self::{autoscaler::Autoscaler, status::StatusRecorder};
use crate::views::{liveness::pace_of, load::ClusterLoad};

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
    bookings: bookings::Bookings,
    regions: regions::RegionMemory,
    rebalancer: Rebalancer,
    pending: PendingClock,
    planner: Planner,
    status: StatusRecorder,
    /// What followed from the load in the last decision.
    load: Option<ObservedState>,
    load_at: Timestamp,
    /// Steps without effect; retried at the next tick.
    ineffective_steps: Vec<PlanStep>,
    has_backlog: bool,
    checks_plans: bool,
    /// The sum of the steps of the wall clock in this term.
    stepped_millis: i64,
}

impl Reconciler {
    /// `preview_secret` must be random.
    pub fn new(preview_secret: Digest) -> Self {
        let (autoscaler, rebalancer, pending, planner, status, ineffective_steps) = Default::default();
        Self {
            preview_secret,
            autoscaler,
            bookings: bookings::Bookings::default(),
            regions: regions::RegionMemory::default(),
            rebalancer,
            pending,
            planner,
            status,
            load: None,
            load_at: Timestamp(0),
            ineffective_steps,
            has_backlog: false,
            checks_plans: false,
            stepped_millis: 0,
        }
    }

    /// For simulations: panics if a plan or a search for moves differs from one that reads all apps.
    pub fn checking_plans(self) -> Self {
        Self { checks_plans: true, rebalancer: Rebalancer::checking(), ..self }
    }

    /// Must be called before the first decision after `step`.
    pub fn follow_clock(&mut self, step: &ClockStep) {
        self.stepped_millis = self.stepped_millis.saturating_add(step.millis);
    }

    /// `now` without the steps of the wall clock. Every window and delay in the memory of the leader uses this time.
    fn monotonic(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.stepped_millis.saturating_neg()))
    }

    /// Whether a decision needs the current load. Summing it up takes far longer than a change in a large cluster, where the last one does.
    pub fn needs_load(&self, state: &State, cause: Cause, now: Timestamp) -> bool {
        let is_old = u128::from(self.monotonic(now).0.abs_diff(self.load_at.0)) >= Pace::Slow.heartbeat_every().as_millis();
        cause == Cause::Load || cause == Cause::Tick && is_old || self.load.is_none() || pace_of(state) == Pace::Normal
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
        let needs_load = self.needs_load(state, cause, now);
        let monotonic = self.monotonic(now);
        match self.load.take().filter(|_| !needs_load) {
            Some(ObservedState { sizes, overloaded, open_requests, regions, releases, .. }) => {
                observed = ObservedState { sizes, overloaded, open_requests, regions, releases, ..observed };
            }
            None => self.add_load(state, &mut observed, load, cause, monotonic),
        }
        observed.releases.evidence = load.release_evidence(state);
        let rebooks = if needs_load { self.bookings.decide(state, load, monotonic) } else { Vec::new() };
        let is_due = cause != Cause::Load || !rebooks.is_empty() || !observed.sizes.is_empty() || is_any_release_due(state, &observed, now);
        let decision = is_due.then(|| self.plan(state, &mut observed, rebooks, cause, now));
        self.load = Some(observed);
        decision
    }

    fn add_load(&mut self, state: &State, observed: &mut ObservedState, load: &ClusterLoad, cause: Cause, now: Timestamp) {
        self.load_at = now;
        load.add_to(state, observed);
        observed.regions = self.regions.update(state, observed, now);
        observed.sizes = self.autoscaler.decide(state, observed, load, cause == Cause::Tick, now);
        let is_lost = |node: NodeId| observed.quiet.contains(&node) || observed.silent.contains(&node);
        let mut gateways = state.nodes().filter(|node| node.is_worker());
        observed.releases.is_complete = gateways.all(|node| load.reporting.contains(&node.id) || is_lost(node.id));
        observed.releases.preview_secret = Some(self.preview_secret);
    }

    fn plan(&mut self, state: &State, observed: &mut ObservedState, rebooks: Vec<PlanStep>, cause: Cause, now: Timestamp) -> Decision {
        if cause == Cause::Tick {
            self.ineffective_steps.clear();
            self.planner.sweep(state);
        }
        let monotonic = self.monotonic(now);
        observed.overdue = self.pending.update(state, monotonic);
        observed.has_backlog = self.has_backlog;
        observed.moves = self.rebalancer.update(state, observed, monotonic);
        let mut plan = self.planner.plan(state, observed, now);
        self.has_backlog = plan.steps.len() >= STEPS_PER_PLAN_MAX;
        if self.checks_plans {
            assert_eq!(plan, scheduler::plan(state, observed, now), "an app that needs a step is asleep");
        }
        // Last, because the other steps were planned with the amounts of the state.
        plan.steps.extend(rebooks);
        let plan = Some(plan).filter(|plan| !plan.is_empty() && plan.steps != self.ineffective_steps);
        Decision { plan, status: self.status.unrecorded(state, observed, now) }
    }

    /// The moves that are under way.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.rebalancer.moves()
    }

    /// Notes that `status` was written, which led to `state`.
    pub fn record_status(&mut self, state: &State, status: Vec<UpdateStatus>) {
        self.status.record(state, status);
    }

    /// Notes that `plan` was not written, or changed nothing. It is not proposed again before the next tick.
    pub fn record_ineffective(&mut self, plan: Plan) {
        self.ineffective_steps = plan.steps;
    }
}
