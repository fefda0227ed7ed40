//! The leader loop: after each change it plans on the state and the reports, and proposes the result. `scheduler` decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use api::v1::NodeState;
use consensus::Leadership;
use control::views::{live_reports::LiveReports, reports};
use model::{
    id::{NodeId, PlacementId, Timestamp},
    problem::chain,
};
use scheduler::{ObservedState, ReportedPhases};
use state::{
    Applied, Command, State,
    command::{CommandV1, LINKS_SCHEMA, PlacementPhase, Plan, PlanStep, RecordEvents, UpdateStatus},
};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::{
    autoscaler::Autoscaler,
    clock,
    limits::{
        PHASES_PER_BATCH_MAX, PHASES_PER_COMMAND_MAX, QUIET_CHECK_EVERY, QUIET_CHECK_GAP_MAX, RECOMPUTE_CHEAP, RECOMPUTE_PAUSE_FACTOR,
        RECOMPUTE_PAUSE_MAX, STATUS_BATCH_WAIT, TICK,
    },
    load::LoadForwarder,
    metrics::Metrics,
    replica::Replica,
    stores::member::StorageMember,
};

pub(crate) struct LeaderLoop {
    pub(crate) replica: Replica,
    pub(crate) live: Arc<LiveReports>,
    pub(crate) loads: Arc<LoadForwarder>,
    pub(crate) storage: Arc<StorageMember>,
    pub(crate) metrics: Metrics,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wake {
    Applied,
    /// A worker sent a report with news.
    Reported,
    LoadChanged,
    /// Silence and retries cause no event.
    Tick,
    /// The set of quiet nodes changed.
    Quiet,
    /// Status updates have waited long enough to be grouped.
    StatusDue,
}

impl Wake {
    /// The cause of the decision, given whether the set of quiet nodes changed since the last one; none if there is nothing to decide.
    /// Busy nodes report load all the time, and load alone leads to no plan: a node that became quiet must not be missed in between.
    fn with_quiet_nodes(self, changed: bool) -> Option<Self> {
        match self {
            Self::Quiet if !changed => None,
            Self::LoadChanged if changed => Some(Self::Quiet),
            other => Some(other),
        }
    }
}

/// What the loop keeps between decisions.
#[derive(Debug, Default)]
struct LoopState {
    /// The last recorded status of each placement, so that an update that the state refuses is not proposed again.
    recorded: BTreeMap<PlacementId, PlacementPhase>,
    /// Steps without effect; retried at the next tick.
    ineffective_steps: Vec<PlanStep>,
    /// The last plan could not be written, and the error was logged.
    write_failed: bool,
    autoscaler: Autoscaler,
    quiet_nodes: QuietNodes,
    /// Duration of the last decision, without the proposal.
    decision_time: Duration,
    /// The term that this belongs to; another leader may have recorded more since.
    term: u64,
}

/// Nodes that send no load reports at the moment.
#[derive(Debug, Default)]
struct QuietNodes {
    /// Start of the current period without a gap.
    listening_since: Timestamp,
    checked_at: Timestamp,
    quiet: BTreeSet<NodeId>,
}

impl QuietNodes {
    /// Finds the quiet nodes at `now` and returns whether they changed. After a stall of this process the period starts again for every
    /// node.
    fn update(&mut self, inputs: &LeaderLoop, now: Timestamp) -> bool {
        if u128::from(now.millis_since(self.checked_at)) > QUIET_CHECK_GAP_MAX.as_millis() {
            self.listening_since = now;
            let state = inputs.replica.state();
            let reported = state.nodes().map(|node| node.id).filter(|node| inputs.live.node_state(*node, now) == NodeState::Ready);
            inputs.loads.reports.mark_heard(reported, now);
        }
        self.checked_at = now;
        let quiet = inputs.loads.reports.quiet_nodes(self.listening_since, now);
        let has_news = quiet != self.quiet;
        self.quiet = quiet;
        inputs.loads.reports.set_known_quiet(self.in_state(&inputs.replica.state(), &BTreeSet::new()).0, now);
        has_news
    }

    /// The quiet nodes of `state`, and whether there are so many that the fault is probably here.
    fn in_state(&self, state: &State, silent: &BTreeSet<NodeId>) -> (BTreeSet<NodeId>, bool) {
        // Nodes of older schemas report only while they are busy.
        let reports = |node: &&NodeId| state.node(**node).is_some_and(|node| node.is_worker() && node.schema >= LINKS_SCHEMA);
        let quiet: BTreeSet<NodeId> = self.quiet.iter().filter(reports).copied().collect();
        let unheard = quiet.union(silent).count();
        (quiet, reports::is_mass_silence(unheard, state.worker_count()))
    }
}

impl LeaderLoop {
    /// Runs until the process stops.
    pub(crate) async fn run(self) {
        let mut applied = self.replica.consensus.applied_index();
        let mut reported = self.live.changes();
        let leader = self.replica.consensus.leadership();
        let mut loaded = self.loads.reports.changes();
        let mut ticks = interval(TICK);
        let mut quiet_checks = interval(QUIET_CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        quiet_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut loop_state = LoopState::default();
        let mut due = None::<Instant>;
        loop {
            let wake = tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                changed = applied.changed() => match changed { Ok(()) => Wake::Applied, Err(_) => return },
                changed = reported.changed() => match changed { Ok(()) => Wake::Reported, Err(_) => return },
                changed = loaded.changed() => match changed { Ok(()) => Wake::LoadChanged, Err(_) => return },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => Wake::StatusDue,
                _ = ticks.tick() => Wake::Tick,
                _ = quiet_checks.tick() => Wake::Quiet,
            };
            if wake == Wake::Tick {
                self.live.refresh_silence(clock::now());
            }
            let Leadership::Leading { term, .. } = *leader.borrow() else { continue };
            if loop_state.term != term {
                (loop_state, due) = (LoopState { term, ..LoopState::default() }, None);
                self.live.start_leading(clock::now());
            }
            let quiet_changed = loop_state.quiet_nodes.update(&self, clock::now());
            let Some(wake) = wake.with_quiet_nodes(quiet_changed) else { continue };
            if wake == Wake::Tick && self.replica.state().cluster().is_some_and(|cluster| cluster.schema >= LINKS_SCHEMA) {
                self.live.record_silence_events(&self.replica.state(), clock::now());
            }
            due = self.reconcile(&mut loop_state, wake, due).await;
            if loop_state.decision_time > RECOMPUTE_CHEAP {
                // With very many apps a decision takes milliseconds. The pause groups the changes in between.
                sleep_until(Instant::now() + (loop_state.decision_time * RECOMPUTE_PAUSE_FACTOR).min(RECOMPUTE_PAUSE_MAX)).await;
            }
        }
    }

    /// Takes one decision. Returns when the waiting status updates must be recorded.
    async fn reconcile(&self, loop_state: &mut LoopState, wake: Wake, due: Option<Instant>) -> Option<Instant> {
        let now = clock::now();
        let begin = Instant::now();
        let state = self.replica.state();
        let mut observed = self.live.observed(&state, now);
        (observed.quiet, observed.mass_silence) = loop_state.quiet_nodes.in_state(&state, &observed.silent);
        let mut loads = self.loads.reports.totals(now);
        self.storage.add_lag(&mut loads, now);
        observed.sizes = loop_state.autoscaler.decide(&state, &observed, &loads, now);
        if wake == Wake::LoadChanged && observed.sizes.is_empty() {
            // Load without a new size changes nothing, and busy nodes report it four times a second.
            return due;
        }
        if wake == Wake::Tick {
            loop_state.ineffective_steps.clear();
        }
        let plan = scheduler::plan(&state, &observed, now);
        let plan = Some(plan).filter(|plan| !plan.steps.is_empty() && plan.steps != loop_state.ineffective_steps);
        let seen = unrecorded_status(&state, &observed, &loop_state.recorded, now);
        loop_state.decision_time = begin.elapsed();
        let has_news = !seen.is_empty() || self.live.has_unrecorded_events();
        let record = has_news && (plan.is_some() || due.is_some_and(|due| due <= Instant::now()));
        if plan.is_none() && !record {
            return if has_news { due.or_else(|| Some(Instant::now() + STATUS_BATCH_WAIT)) } else { None };
        }
        let (seen, events) = if record { (seen, self.live.take_unrecorded_events(now)) } else { Default::default() };
        self.propose(loop_state, (seen, events), plan).await;
        None
    }

    async fn propose(&self, loop_state: &mut LoopState, (seen, events): (Vec<UpdateStatus>, Vec<RecordEvents>), plan: Option<Plan>) {
        let steps = plan.as_ref().map(|plan| plan.steps.clone());
        let phases: Vec<_> = seen.iter().flat_map(|observe| observe.phases.clone()).collect();
        let mut commands: Vec<_> = seen.into_iter().map(|observe| Command::V1(CommandV1::UpdateStatus(observe))).collect();
        commands.extend(events.into_iter().map(|events| Command::V1(CommandV1::RecordEvents(events))));
        commands.extend(plan.map(|plan| Command::V1(CommandV1::ApplyPlan(plan))));
        self.metrics.proposals.inc_by(commands.len() as u64);
        match self.replica.consensus.propose_batch(commands).await {
            Ok(answers) => {
                loop_state.write_failed = false;
                loop_state.recorded.extend(phases);
                let steps_done = answers.iter().find_map(|(_, answer)| match answer {
                    Ok(Applied::PlanApplied { done, .. }) => Some(*done),
                    _ => None,
                });
                if steps_done == Some(0) {
                    loop_state.ineffective_steps = steps.unwrap_or_default();
                }
            }
            Err(error) => {
                // After a transfer or an election the next leader plans.
                let is_deposed = matches!(error, consensus::ProposeError::NotLeader { .. });
                if !is_deposed && !std::mem::replace(&mut loop_state.write_failed, true) {
                    tracing::error!(error = %chain(&error), "cannot write the plan; retrying");
                }
                // Waits for the next tick: immediate retries do not free a full disk.
                loop_state.ineffective_steps = steps.unwrap_or_default();
            }
        }
        let state = self.replica.state();
        loop_state.recorded.retain(|placement, _| state.placement(*placement).is_some());
    }
}

/// Reported status that the state does not contain, by node.
fn unrecorded_status(
    state: &State,
    observed: &ObservedState,
    recorded: &BTreeMap<PlacementId, PlacementPhase>,
    now: Timestamp,
) -> Vec<UpdateStatus> {
    // A worker may only report its own placements.
    let is_news = |node: NodeId, id: PlacementId, phase: &PlacementPhase| {
        let placement = state.placement(id).filter(|placement| placement.node == node);
        placement.is_some_and(|placement| placement.phase != *phase) && recorded.get(&id) != Some(phase)
    };
    let news = |node: NodeId, seen: &ReportedPhases| {
        seen.iter().filter(|(id, phase)| is_news(node, **id, phase)).map(|(id, phase)| (*id, phase.clone())).collect::<Vec<_>>()
    };
    let nodes: Vec<_> = observed.phases.iter().map(|(node, seen)| (*node, news(*node, seen))).collect();
    let pieces = nodes.iter().flat_map(|(node, phases)| phases.chunks(PHASES_PER_COMMAND_MAX).map(move |phases| (*node, phases.to_vec())));
    let mut count = 0;
    // The rest stays unrecorded until the next time.
    let fitting = pieces.take_while(|(_, phases)| {
        count += phases.len();
        count <= PHASES_PER_BATCH_MAX
    });
    fitting.map(|(node, phases)| UpdateStatus { at: now, node, phases }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_reports_do_not_hide_a_quiet_node() {
        for (wake, changed, expected) in [
            (Wake::LoadChanged, true, Some(Wake::Quiet)),
            (Wake::LoadChanged, false, Some(Wake::LoadChanged)),
            (Wake::Quiet, false, None),
            (Wake::Tick, true, Some(Wake::Tick)),
        ] {
            assert_eq!(wake.with_quiet_nodes(changed), expected, "{wake:?}, changed: {changed}");
        }
    }
}
