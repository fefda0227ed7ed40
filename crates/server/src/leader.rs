//! The leader loop: after each change it decides on the state and the reports, and proposes the result. `control::reconcile` decides.

use std::sync::Arc;

use consensus::Leadership;
use control::{
    reconcile::{Cause, Decision, Reconciler, status_commands},
    version_gate,
    views::{live_reports::LiveReports, liveness::pace_of, load::ClusterLoad},
};
use model::{id::Digest, problem::chain};
use state::{
    Applied, Command,
    command::{ClockStep, CommandV1, RecordEvents},
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};

use crate::{
    clock::{self, ClockWatch},
    limits::{LOAD_DECISION_EVERY, LOAD_DECISION_PAUSE_FACTOR, STATUS_BATCH_WAIT, TICK},
    load::LoadForwarder,
    metrics::Metrics,
    raft::replica::Replica,
    stores::member::StorageMember,
    streams::{computing, pause_after, reading_nodes_pause},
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
    /// Retries and windows cause no event.
    Tick,
    /// Status updates have waited long enough to be grouped.
    StatusDue,
    Applied,
    /// A worker sent a report with news, or the liveness of a node changed.
    Reported,
    LoadChanged,
    /// A gateway has condemned a release.
    Verdict,
}

/// What the loop keeps between decisions.
#[derive(Debug)]
struct LoopState {
    reconciler: Reconciler,
    /// When the reconciler last needed it.
    load: ClusterLoad,
    /// When the waiting status updates must be recorded.
    status_due: Option<Instant>,
    /// The last plan could not be written, and the error was logged.
    write_failed: bool,
    /// The term that this belongs to; another leader may have recorded more since.
    term: u64,
    clock: ClockWatch,
    /// The durations in the state may have been started by another clock than the current one.
    has_foreign_times: bool,
}

impl LoopState {
    fn new(term: u64) -> Self {
        Self {
            reconciler: Reconciler::new(Digest(transport::random())),
            load: ClusterLoad::default(),
            status_due: None,
            write_failed: false,
            term,
            clock: ClockWatch::start(),
            has_foreign_times: true,
        }
    }
}

impl LeaderLoop {
    /// Runs until the process stops.
    pub(crate) async fn run(self) {
        let mut applied = self.replica.consensus.applied_index();
        let mut reported = self.live.changes();
        let mut leadership = self.replica.consensus.leadership();
        let mut loaded = self.loads.reports.changes();
        let mut verdicts = self.loads.reports.verdicts();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut loop_state = LoopState::new(0);
        let mut load_due = Instant::now();
        loop {
            let Leadership::Leading { term, .. } = *leadership.borrow_and_update() else {
                match self.replica.stop.run_until_cancelled(leadership.changed()).await {
                    Some(Ok(())) => continue,
                    None | Some(Err(_)) => return,
                }
            };
            if loop_state.term != term {
                loop_state = LoopState::new(term);
                self.live.start_leading(&self.replica.state());
                ticks.reset_immediately();
            }
            // Timers come first and load last, so that a steady stream of reports delays nothing.
            let wake = tokio::select! {
                biased;
                () = self.replica.stop.cancelled() => return,
                changed = leadership.changed() => match changed { Ok(()) => continue, Err(_) => return },
                _ = ticks.tick() => Wake::Tick,
                Ok(()) = verdicts.changed() => Wake::Verdict,
                () = sleep_until(loop_state.status_due.unwrap_or(load_due)), if loop_state.status_due.is_some() => Wake::StatusDue,
                changed = applied.changed() => match changed { Ok(()) => Wake::Applied, Err(_) => return },
                changed = reported.changed() => match changed { Ok(()) => Wake::Reported, Err(_) => return },
                Ok(()) = async { sleep_until(load_due).await; loaded.changed().await } => Wake::LoadChanged,
            };
            if version_gate::is_paused(&self.replica.state()) {
                continue;
            }
            self.follow_clock(&mut loop_state, wake).await;
            // The decision sees all of these.
            if wake != Wake::LoadChanged {
                applied.mark_unchanged();
                reported.mark_unchanged();
            }
            let begin = Instant::now();
            let decision = computing(&self.replica.state(), || self.decide(&mut loop_state, wake, &mut loaded));
            let decision_time = begin.elapsed();
            if wake == Wake::LoadChanged {
                let pause_max = TICK.max(pace_of(&self.replica.state()).heartbeat_every());
                load_due = begin + (decision_time * LOAD_DECISION_PAUSE_FACTOR).clamp(LOAD_DECISION_EVERY, pause_max);
            }
            if let Some(decision) = decision {
                self.carry_out(&mut loop_state, decision).await;
            }
            // With very many apps a decision takes milliseconds. The pause groups the changes in between.
            let pause = pause_after(decision_time).max(reading_nodes_pause(&self.replica.state()));
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    /// Reads the clock for the next decision. If it was set, corrects the running durations first.
    async fn follow_clock(&self, loop_state: &mut LoopState, wake: Wake) {
        let step = match loop_state.clock.check() {
            Some(step) => step,
            None if loop_state.has_foreign_times && wake == Wake::Tick => ClockStep::unknown(loop_state.clock.checked_at),
            None => return,
        };
        loop_state.reconciler.follow_clock(&step);
        let state = self.replica.state();
        let command = Command::V1(CommandV1::ClockStep(step));
        let is_needed =
            computing(&state, || state.dry_run().apply(state.index().next(), &command)) == Ok(Applied::ClockFollowed { changed: true });
        // A failed write may still be applied, so the same step is never written twice.
        loop_state.has_foreign_times = is_needed && self.replica.consensus.propose(command).await.is_err();
    }

    fn decide(
        &self,
        LoopState { reconciler, load, clock, .. }: &mut LoopState,
        wake: Wake,
        loaded: &mut watch::Receiver<u64>,
    ) -> Option<Decision> {
        let (state, now) = (self.replica.state(), clock.checked_at);
        if wake == Wake::Tick {
            self.live.record_silence_events(&state, now);
            self.live.record_fault_events(&state, now);
        }
        let cause = match wake {
            Wake::Tick => Cause::Tick,
            Wake::LoadChanged => Cause::Load,
            Wake::StatusDue | Wake::Applied | Wake::Reported | Wake::Verdict => Cause::Change,
        };
        if wake == Wake::Verdict || reconciler.needs_load(&state, cause, now) {
            loaded.mark_unchanged();
            *load = self.loads.reports.current(now);
            self.storage.add_lag(&mut load.totals, now);
        }
        reconciler.decide(&state, self.live.observed(&state), load, cause, now)
    }

    /// Proposes a plan at once. Status updates and events go with it, or wait a moment for further ones.
    async fn carry_out(&self, loop_state: &mut LoopState, decision: Decision) {
        let has_news = !decision.status.is_empty() || self.live.has_unrecorded_events();
        let due = loop_state.status_due.take().unwrap_or_else(|| Instant::now() + STATUS_BATCH_WAIT);
        if decision.plan.is_some() || has_news && due <= Instant::now() {
            self.propose(loop_state, decision, self.live.take_unrecorded_events(clock::now())).await;
        } else if has_news {
            loop_state.status_due = Some(due);
        }
    }

    async fn propose(&self, loop_state: &mut LoopState, Decision { plan, status }: Decision, events: Vec<RecordEvents>) {
        let commands = status_commands(&status).into_iter();
        let commands = commands.chain(events.into_iter().map(CommandV1::RecordEvents)).chain(plan.clone().map(CommandV1::ApplyPlan));
        let commands: Vec<Command> = commands.map(Command::V1).collect();
        self.metrics.proposals.inc_by(commands.len() as u64);
        let is_effective = match self.replica.consensus.propose_batch(commands).await {
            Ok(answers) => {
                loop_state.write_failed = false;
                loop_state.reconciler.record_status(&self.replica.state(), status);
                !answers.iter().any(|(_, answer)| matches!(answer, Ok(Applied::PlanApplied { done: 0, .. })))
            }
            Err(error) => {
                // After a transfer or an election the next leader plans.
                let is_deposed = matches!(error, consensus::ProposeError::NotLeader { .. });
                if !is_deposed && !std::mem::replace(&mut loop_state.write_failed, true) {
                    tracing::error!(error = %chain(&error), "cannot write the plan; retrying");
                }
                false
            }
        };
        match plan {
            Some(plan) if is_effective => self.metrics.count_plan(&plan),
            // Waits for the next tick: immediate retries do not free a full disk.
            Some(plan) => loop_state.reconciler.record_ineffective(plan),
            None => {}
        }
    }
}
