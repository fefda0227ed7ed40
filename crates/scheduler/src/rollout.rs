//! Plans the rollout of one app.
//!
//! - A component without a scale runs once on every worker that its rules allow, under the ordinal of the worker, so a joining node gets an
//!   instance. A component with a scale has as many instances as its size, on nodes that `placement` selects (see
//!   `scaled`).
//! - The first revision gets the traffic at once, and requests wait until it is ready.
//! - A further revision is placed beside the serving one. Its release begins when every instance on a reporting node
//!   is ready (see [`crate::release`]). Silent nodes are not waited for, and nothing is placed on them.
//! - After the switch the old revision is the standby until the watch ends (see `standby`); then it is stopped.
//! - A component that the serving revision lacks stops after its callers (see [`crate::stop_order`]).
//! - Where memory is short it starts without any, and takes over that of the old revision at the switch (see `booking`).
//! - A node that missed the switch serves the old revision until the new one is ready there.
//! - Until the switch the old revision keeps its instances: failed ones are replaced, and joining nodes get one.
//! - If an instance of the new revision fails, the rollout fails: the new instances are stopped, and the old revision
//!   keeps the traffic.
//! - Instances on a drained node are stopped when enough are ready elsewhere, or when every node is drained. Those that
//!   are not ready are stopped at once.
//! - An instance of a serving revision that fails later is retried after a delay, unless [`crate::start_retries`] says
//!   that it is abandoned.
//! - Apps that exchange a route switch traffic in one step (see `traffic_switch`).
//! - An instance with a Volume becomes ready only after its predecessor has stopped (see [`crate::volumes`]).

mod booking;
mod handover;
mod moves;
mod scaled;
mod standby;
mod surplus;
mod traffic_switch;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use model::{
    id::{InstanceId, Name, PlacementId, RevisionNumber, Timestamp},
    node_fault::FaultKind,
};
use state::{
    AppRecord, NodeRecord, Placement, Rollout, State,
    command::{PARK_REMOVED_SCHEMA, PlacementPhase, PlanStep, ReleaseStep, StopCause},
};

use self::handover::Handover;
use crate::{
    capacity::{CapacityError, FreeCapacity},
    cutover, faults,
    limits::{RETRY_MILLIS, STEPS_PER_PLAN_MAX, VOLUME_RETRY_MILLIS},
    observed_state::{ObservedState, is_failed},
    pending::{Exclusion, PendingReason, PriorityWait},
    rules::{self, NodeFilter},
    start_retries::is_abandoned,
    stop_order,
    workload::{Planned, Workload},
};

type Pending = BTreeMap<InstanceId, PendingReason>;

/// Returns the steps for `app` in the order to apply them. Any prefix is a valid plan.
pub fn plan_app(state: &State, observed: &ObservedState, now: Timestamp, app: &AppRecord, capacity: &mut FreeCapacity) -> Vec<PlanStep> {
    let mut planner = AppPlanner::new(state, observed, now, app);
    planner.forget_stopped(capacity);
    if app.is_deleting {
        planner.stop_deleted();
    } else if let Some((code, message)) =
        planner.rollout_failure().or_else(|| planner.coupled_failure()).or_else(|| planner.stalled_handover())
    {
        planner.fail(code, message, capacity);
    } else {
        planner.reconcile(capacity);
    }
    planner.note_stops(capacity);
    capacity.pledged.extend(planner.handover.into_held());
    planner.steps.truncate(STEPS_PER_PLAN_MAX);
    planner.steps
}

/// Why instances of `app` without a node are pending.
pub(crate) fn unplaced_instances(state: &State, observed: &ObservedState, app: &AppRecord) -> Pending {
    let mut capacity = FreeCapacity::of(state, observed);
    let mut planner = AppPlanner::new(state, observed, Timestamp(0), app);
    planner.forget_stopped(&mut capacity);
    let mut pending = planner.apply_resizes();
    let targets = planner.targets();
    planner.book_parked(&targets, &mut capacity);
    pending.extend(planner.place_missing(&targets, &mut capacity));
    pending
}

/// Failed instances of `app` with the time of their retry.
pub(crate) fn pending_retries<'a>(
    state: &'a State,
    observed: &'a ObservedState,
    app: &'a AppRecord,
) -> impl Iterator<Item = (PlacementId, Timestamp)> + 'a {
    let retried = move |revision| match app.rollout {
        Rollout::Done => app.serving == Some(revision),
        // The serving revision is retried during the rollout of another one, and after that rollout failed.
        Rollout::Progressing | Rollout::Failed { .. } => app.serving == Some(revision) && app.wanted != revision,
    };
    let running = state.placements_of(&app.id).filter(|placement| placement.should_run());
    // A lost Volume says nothing about the code, and the next grant attaches it again.
    let is_retried = move |placement: &Placement| retried(placement.revision) || placement.phase.has_lost_volume();
    let retry_at = |placement: &Placement| {
        if placement.phase.has_lost_volume() {
            placement.since.0.max(placement.at.0.saturating_add(VOLUME_RETRY_MILLIS))
        } else {
            placement.since.0.saturating_add(RETRY_MILLIS)
        }
    };
    running
        .filter(move |placement| !app.is_deleting && is_retried(placement) && !is_abandoned(state, observed, placement))
        // Only a recorded failure has a time; an observed one is recorded soon.
        .filter(|placement| is_failed(observed.phase(placement)) && is_failed(&placement.phase))
        .map(move |placement| (placement.id, Timestamp(retry_at(placement))))
}

struct AppPlanner<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    now: Timestamp,
    app: &'a AppRecord,
    /// Running placements after the steps so far.
    running: BTreeMap<(RevisionNumber, InstanceId), &'a Placement>,
    /// Instances of each component with a scale, after the steps so far.
    sizes: BTreeMap<&'a Name, u32>,
    /// Memory that the wanted revision gets from the serving one at the switch.
    handover: Handover<'a>,
    /// Placements that need memory, and whose node has none for them.
    unbooked: BTreeSet<PlacementId>,
    /// Placements that break a rule, and are replaced.
    displaced: BTreeMap<PlacementId, Exclusion>,
    /// Placements that leave a node with a fault.
    evicted: BTreeMap<PlacementId, FaultKind>,
    /// New instances of moves, until they are ready. They are neither surplus nor part of the size.
    arriving: BTreeSet<PlacementId>,
    steps: Vec<PlanStep>,
}

impl<'a> AppPlanner<'a> {
    fn new(state: &'a State, observed: &'a ObservedState, now: Timestamp, app: &'a AppRecord) -> Self {
        let sizes = app.scale.keys().map(|name| (name, app.replicas.get(name).copied().unwrap_or_default())).collect();
        let (running, handover, unbooked, arriving, steps) = Default::default();
        let displaced = rules::displaced(state, &app.id);
        let evicted = state.placements_of(&app.id).filter_map(|one| Some((one.id, faults::evicting(state, observed, one)?))).collect();
        Self { state, observed, now, app, evicted, running, sizes, handover, unbooked, displaced, arriving, steps }
    }

    /// Why a component without a scale has no node.
    fn missing_node_reason(&self, workload: &Workload<'a>) -> PendingReason {
        let filter = NodeFilter::new(self.state, workload, &Planned::default());
        let workers = self.state.nodes().filter(|node| node.is_worker() && !self.observed.drained.contains(&node.id));
        match workers.filter(|node| node.matches_constraints(workload.rules())).find_map(|node| filter.exclusion(node)) {
            _ if self.state.worker_count() == 0 => PendingReason::Node,
            _ if self.all_drained() => PendingReason::AllCordoned,
            Some(rule) => PendingReason::Rule(rule),
            None => PendingReason::Labels { constraints: Box::new(workload.rules().clone()) },
        }
    }

    /// Lets the rules see which instances this plan has stopped.
    fn note_stops(&self, capacity: &mut FreeCapacity) {
        capacity.planned.stopped.extend(self.steps.iter().filter_map(PlanStep::stopped).map(|(placement, _)| placement));
    }

    fn forget_stopped(&mut self, capacity: &mut FreeCapacity) {
        for placement in self.state.placements_of(&self.app.id) {
            if placement.should_run() {
                // Unless this plan preempts it.
                if !capacity.planned.stopped.contains(&placement.id) {
                    self.running.insert((placement.revision, placement.instance.clone()), placement);
                }
            } else if matches!(self.observed.phase(placement), PlacementPhase::Stopped | PlacementPhase::Failed { .. }) {
                capacity.release(self.state, placement);
                self.steps.push(PlanStep::Forget { placement: placement.id });
            }
        }
    }

    /// Why the wanted revision cannot run. Failures from before its last deployment do not count.
    fn rollout_failure(&self) -> Option<(String, String)> {
        let decisive = |placement: &&&Placement| {
            placement.revision == self.app.wanted
                && placement.decided_at_index > self.app.version
                && !self.observed.phase(placement).has_lost_volume()
                && !faults::is_blocked(self.state, self.observed, placement)
        };
        let failed = self.running.values().filter(decisive).find_map(|placement| match self.observed.phase(placement) {
            PlacementPhase::Failed { code, message } => Some((code.clone(), message.clone())),
            _ => None,
        });
        failed.filter(|_| self.app.rollout == Rollout::Progressing && self.app.standby().is_none())
    }

    fn fail(&mut self, code: String, message: String, capacity: &mut FreeCapacity) {
        let wanted = self.app.wanted;
        self.steps.push(PlanStep::FailRollout { app: self.app.id.clone(), revision: wanted, code, message });
        if self.app.serving != Some(wanted) {
            self.stop_revision(wanted, self.app.serving, &format!("{wanted} failed"), capacity);
        }
    }

    /// Revisions that should run: the serving one and the one that replaces it.
    fn targets(&self) -> Vec<RevisionNumber> {
        let wanted = self.app.wanted;
        let mut targets: Vec<RevisionNumber> = self.app.serving.into_iter().filter(|serving| *serving != wanted).collect();
        if !self.has_failed() && !self.waits_for_runs() || self.app.serving == Some(wanted) {
            targets.push(wanted);
        }
        targets
    }

    /// Whether this is a Job whose serving revision has runs that have not ended. The next one takes over after them.
    fn waits_for_runs(&self) -> bool {
        self.state.job(&self.app.id).is_some_and(|job| job.open_runs().any(|run| self.app.serving == Some(run.revision)))
    }

    fn has_failed(&self) -> bool {
        matches!(self.app.rollout, Rollout::Failed { .. })
    }

    fn reconcile(&mut self, capacity: &mut FreeCapacity) {
        let wanted = self.app.wanted;
        let mut pending = self.apply_resizes();
        let mut targets = self.targets();
        let mut serving = self.app.serving.unwrap_or(wanted);
        if let Some(standby) = self.app.standby() {
            self.keep_standby(standby, capacity);
        }
        if !targets.contains(&wanted) {
            // Before the booking: after a rollback the standby needs their memory.
            self.stop_revision(wanted, self.app.serving, &format!("{wanted} failed"), capacity);
        }
        self.stop_failed();
        self.book_parked(&targets, capacity);
        let step = self.release_step();
        let is_watched = matches!(step, Some(PlanStep::Release { step: ReleaseStep::Watch, .. }));
        let switches = is_watched || matches!(step, Some(PlanStep::Serve { .. } | PlanStep::ServeTogether { .. }));
        let rolls_back = matches!(step, Some(PlanStep::Release { step: ReleaseStep::RollBack { .. }, .. }));
        self.steps.extend(step);
        if rolls_back {
            // What follows from it waits for the next plan, because a user may have made the step stale.
            return;
        }
        if is_watched {
            self.keep_standby(serving, capacity);
        }
        if switches {
            targets = vec![wanted];
            serving = wanted;
        }
        self.stop_unneeded(&targets, serving, capacity);
        if switches {
            self.take_over_memory(capacity);
        }
        self.advance_moves(capacity);
        targets.iter().for_each(|revision| self.stop_misplaced(*revision));
        targets.iter().for_each(|revision| self.stop_drained(*revision));
        self.note_stops(capacity);
        pending.extend(self.place_missing(&targets, capacity));
        targets.iter().for_each(|revision| self.stop_surplus(*revision));
        self.park_idle();
        self.report_pending(pending);
        self.complete_rollout();
    }

    /// Completes a rollout that waits only for silent nodes. When all nodes report, recording the last ready instance
    /// completes it, unless the app has a scale, or a node is excluded or drained: then only the scheduler
    /// knows how many instances are enough.
    fn complete_rollout(&mut self) {
        let app = self.app;
        let silent = || self.state.nodes().any(|node| node.is_worker() && self.observed.silent.contains(&node.id));
        let selects = || {
            self.state.revision(&app.id, app.wanted).into_iter().flat_map(Workload::all).any(|one| !one.rules().node_selector.is_empty())
        };
        let is_counted_here = || !app.scale.is_empty() || selects() || !self.observed.drained.is_empty() || rules::can_displace(self.state);
        let done = app.rollout == Rollout::Progressing
            && app.serving == Some(app.wanted)
            && (is_counted_here() || silent() || !self.evicted.is_empty());
        if done && self.all_ready(app.wanted) {
            self.steps.push(PlanStep::CompleteRollout { app: app.id.clone(), revision: app.wanted });
        }
    }

    fn stop_deleted(&mut self) {
        if self.running.is_empty() {
            return;
        }
        let (state, app, called) = (self.state, self.app, stop_order::called_by_deleted(self.state, self.observed, self.app));
        let is_needed = |placement: &Placement| state.serves_links(app, placement) && called.contains(&placement.instance.component);
        self.stop_where(|placement| !is_needed(placement), |_| "the app is deleted".to_owned());
    }

    /// Stops revisions that are neither wanted nor serving.
    fn stop_unneeded(&mut self, targets: &[RevisionNumber], serving: RevisionNumber, capacity: &mut FreeCapacity) {
        let wanted = self.app.wanted;
        let unneeded: BTreeSet<_> =
            self.running.keys().map(|(revision, _)| *revision).filter(|revision| !targets.contains(revision)).collect();
        for revision in unneeded {
            let why = match revision {
                _ if revision < serving => format!("{serving} has the traffic"),
                _ if revision == wanted => format!("{wanted} failed"),
                _ => format!("{wanted} was deployed instead"),
            };
            self.stop_revision(revision, Some(serving), &why, capacity);
        }
    }

    /// Stops `revision`, except for the instances that are still called. Those are parked, and hidden from all further steps.
    fn stop_revision(&mut self, revision: RevisionNumber, serving: Option<RevisionNumber>, why: &str, capacity: &mut FreeCapacity) {
        let (state, observed) = (self.state, self.observed);
        let serving = serving.and_then(|number| state.revision(&self.app.id, number)).filter(|_| state.has_schema(PARK_REMOVED_SCHEMA));
        let called = serving.map(|serving| stop_order::called_by_retired(state, observed, revision, serving)).unwrap_or_default();
        let is_needed = |placement: &Placement| {
            placement.revision == revision && called.contains(&placement.instance.component) && !is_failed(observed.phase(placement))
        };
        for (_, placement) in self.running.extract_if(.., |_, placement| is_needed(placement)).collect::<Vec<_>>() {
            self.park_retired(placement, capacity);
        }
        self.stop_where(|placement| placement.revision == revision, |_| why.to_owned());
    }

    /// Stops failed instances that are retried: after a new deployment, or when their delay has passed.
    fn stop_failed(&mut self) {
        let due: BTreeSet<_> = pending_retries(self.state, self.observed, self.app)
            .filter(|(_, at)| *at <= self.now)
            .map(|(placement, _)| placement)
            .collect();
        let (state, observed, app) = (self.state, self.observed, self.app);
        let redeployed = |placement: &Placement| {
            app.rollout == Rollout::Progressing
                && placement.decided_at_index <= app.version
                && is_failed(observed.phase(placement))
                && !is_abandoned(state, observed, placement)
        };
        self.stop_where(|placement| due.contains(&placement.id) || redeployed(placement), |_| "failed, and is retried".to_owned());
    }

    /// Places the missing instances of `targets`, lowest ordinals first. Returns the pending ones.
    fn place_missing(&mut self, targets: &[RevisionNumber], capacity: &mut FreeCapacity) -> Pending {
        let mut pending = Pending::new();
        for revision in targets {
            // A component on every node would leave none to those that it must not meet, so it comes last.
            let is_picky = |one: &DesiredInstance<'a>| {
                !one.workload.rules().anti_affinity.is_empty() || self.state.revisions_avoiding(&one.instance.component).next().is_some()
            };
            let mut desired = self.desired_per_node(*revision);
            desired.retain(|one| !cutover::stays_stopped(self.state, self.app, *revision, &one.workload.spec.name));
            let (last, first): (Vec<_>, Vec<_>) = desired.into_iter().partition(is_picky);
            pending.extend(self.place_per_node(first, capacity));
            pending.extend(self.place_scaled(*revision, capacity));
            pending.extend(self.place_per_node(last, capacity));
        }
        pending
    }

    fn place_per_node(&mut self, desired: Vec<DesiredInstance<'a>>, capacity: &mut FreeCapacity) -> Pending {
        let mut pending = Pending::new();
        let mut filters = BTreeMap::new();
        for DesiredInstance { workload, instance, node } in desired {
            if self.steps.len() >= STEPS_PER_PLAN_MAX {
                break;
            }
            let filter = filters.entry(&workload.spec.name).or_insert_with(|| NodeFilter::new(self.state, &workload, &capacity.planned));
            let running = self.running.get(&(workload.revision.number, instance.clone()));
            let Some(node) = node else {
                let is_placed = running.is_some_and(|placement| !self.displaced.contains_key(&placement.id));
                pending.extend((!is_placed).then(|| (instance, self.missing_node_reason(&workload))));
                continue;
            };
            let error = match running {
                _ if self.observed.silent.contains(&node.id) => Some(CapacityError::NotReporting),
                Some(placement) if self.unbooked.contains(&placement.id) => {
                    let free = capacity.free_for(node.id, &workload).memory_bytes;
                    Some(capacity.check(node.id, &workload, workload.need).err().unwrap_or(CapacityError::Memory { free }))
                }
                Some(_) => None,
                None if let Some((_, run)) = filter.runs().find(|(taken, _)| **taken == node.id) => {
                    capacity.note_shortage(&workload, 1, Some(node.id));
                    pending.insert(instance, PendingReason::Rule(Exclusion::AntiAffinity(run.clone())));
                    continue;
                }
                // This plan has given the node to a component that it must not meet.
                None if !filter.allows_one(node) => None,
                None if self.observed.may_be_lost(self.state, node.id) => Some(CapacityError::NotReporting),
                None => self.place(&instance, &workload, node.id, capacity).err(),
            };
            let Some(error) = error else { continue };
            let lacks_room = matches!(error, CapacityError::Memory { .. } | CapacityError::Cpu { .. } | CapacityError::Held);
            let preempts = lacks_room && capacity.note_shortage(&workload, 1, Some(node.id));
            pending.insert(
                instance,
                if preempts { PendingReason::Priority(PriorityWait::Preempts) } else { error.reason(node, workload.need) },
            );
        }
        pending
    }

    /// Records new and changed reasons, and clears those that no longer apply. Placing an instance clears its reason.
    fn report_pending(&mut self, pending: Pending) {
        let placed: BTreeSet<InstanceId> = self.steps.iter().filter_map(PlanStep::placed).map(|(instance, ..)| instance.clone()).collect();
        for instance in self.app.pending.keys().filter(|instance| !pending.contains_key(*instance) && !placed.contains(*instance)) {
            self.steps.push(PlanStep::ClearPending { instance: instance.clone() });
        }
        for (instance, reason) in pending {
            let message = reason.to_string();
            if self.app.pending.get(&instance).is_none_or(|recorded| recorded.reason != message) || placed.contains(&instance) {
                self.steps.push(PlanStep::MarkPendingFor { instance, kind: reason.kind(), reason: message });
            }
        }
    }

    fn stop_where(&mut self, which: impl Fn(&Placement) -> bool, why: impl Fn(&Placement) -> String) {
        let stopped: Vec<_> = self.running.iter().filter(|(_, placement)| which(placement)).map(|(key, _)| key.clone()).collect();
        for key in stopped {
            if let Some(placement) = self.running.remove(&key) {
                self.steps.push(PlanStep::StopFor { placement: placement.id, cause: StopCause::Unwanted, why: why(placement) });
            }
        }
    }

    /// Whether every instance on a reporting node is ready, and there is at least one. A component with a scale needs
    /// enough of them.
    fn all_ready(&self, revision: RevisionNumber) -> bool {
        let mut any = self.scaled_components(revision).next().is_some();
        for DesiredInstance { instance, node, .. } in self.desired_per_node(revision) {
            let Some(node) = node else { return false };
            let is_blocked = self
                .running
                .get(&(revision, instance.clone()))
                .is_some_and(|placement| faults::is_blocked(self.state, self.observed, placement));
            if self.silent_reason(node).is_some() || is_blocked {
                continue;
            }
            if !self.is_ready(revision, &instance) {
                return false;
            }
            any = true;
        }
        any && self.scaled_components_ready(revision)
    }

    fn is_ready(&self, revision: RevisionNumber, instance: &InstanceId) -> bool {
        let placement = self.running.get(&(revision, instance.clone()));
        let waits_for_memory = |placement: &Placement| self.app.serving != Some(revision) && self.unbooked.contains(&placement.id);
        placement.is_some_and(|placement| *self.observed.phase(placement) == PlacementPhase::Ready && !waits_for_memory(placement))
    }

    fn silent_reason(&self, node: &NodeRecord) -> Option<PendingReason> {
        self.observed.silent.contains(&node.id).then(|| PendingReason::SilentNode { node: node.name.clone() })
    }

    fn all_drained(&self) -> bool {
        self.state.nodes().all(|node| !node.is_worker() || self.observed.drained.contains(&node.id))
    }

    /// The instances that `revision` should have of components without a scale: one per node. Where no node fits, one
    /// without a node.
    fn desired_per_node(&self, revision: RevisionNumber) -> Vec<DesiredInstance<'a>> {
        let app = self.app;
        let Some(revision) = self.state.revision(&app.id, revision) else { return Vec::new() };
        if revision.frozen.spec.components.iter().all(|component| app.scale.contains_key(&component.name)) {
            return Vec::new();
        }
        let stays = |node: &&NodeRecord| node.is_worker() && !self.observed.drained.contains(&node.id);
        let mut workers: Vec<&'a NodeRecord> = self.state.nodes().filter(stays).collect();
        workers.sort_by_key(|node| node.ordinal);
        let first = self.state.nodes().filter(|node| node.is_worker()).map(|node| node.ordinal).min().unwrap_or(1);
        let of = |workload: Workload<'a>| {
            let id = workload.id();
            let filter = NodeFilter::new(self.state, &workload, &Planned::default()).without_runs();
            let fitting = workers.iter().filter(|node| filter.allows_one(node));
            let desired = |ordinal: u32, node: Option<&'a NodeRecord>| DesiredInstance {
                workload,
                instance: InstanceId { component: id.clone(), ordinal },
                node,
            };
            let mut all: Vec<_> = fitting.map(|node| desired(node.ordinal, Some(*node))).collect();
            if all.is_empty() {
                all.push(desired(first, None));
            }
            all
        };
        Workload::all(revision).filter(|workload| !app.scale.contains_key(&workload.spec.name)).flat_map(of).collect()
    }
}

struct DesiredInstance<'a> {
    workload: Workload<'a>,
    instance: InstanceId,
    /// `None` while no node can run it.
    node: Option<&'a NodeRecord>,
}
