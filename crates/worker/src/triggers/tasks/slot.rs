//! Runs the tasks of one slot in order, with their retries. Owns when no further attempt may start.

use std::{sync::Arc, time::Duration};

use api::{
    node::Wanted,
    tasks::{SlotMode, SlotOrder, SlotReport},
};
use model::{
    id::PlacementId,
    job::{TaskFailure, attempt_id, retry_pause},
};
use runtime::Task;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{output::AttemptOutput, pipe::Pipe, runner::TaskRunner};
use crate::{
    assignment::{
        next_step::PlacementState,
        state::{AgentStatus, ProgramKey},
    },
    limits::{TASK_EXCUSES_MAX, TASK_LEASE, TASK_ROOM_PAUSE},
    programs::engine::TaskOutcome,
};

/// What the slots of a worker share.
pub(super) struct SlotContext<R> {
    pub runner: Arc<R>,
    pub status: watch::Receiver<AgentStatus>,
    /// The last order. Without one the slots may have gone to other nodes.
    pub ordered_at: watch::Sender<Instant>,
    pub stopping: CancellationToken,
}

/// What the leader may change while a slot runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Steering {
    pub mode: SlotMode,
    pub held_for: Option<String>,
}

impl Steering {
    pub fn of(order: &SlotOrder) -> Self {
        Self { mode: order.mode, held_for: order.held_for.clone() }
    }
}

impl<R: TaskRunner> SlotContext<R> {
    /// The program and the ordinal of an instance that may start a task.
    pub fn instance(&self, placement: PlacementId) -> Option<(ProgramKey, u32)> {
        let status = self.status.borrow();
        let local = status.assignment.placements().get(&placement).filter(|_| !self.stopping.is_cancelled())?;
        (local.state == PlacementState::Ready && local.wanted == Wanted::Run).then(|| (local.key.clone(), local.ordinal))
    }

    /// Runs until the slot is done, has failed or must end. Returns whether an attempt was cut.
    pub async fn run(
        &self,
        order: &SlotOrder,
        mut steering: watch::Receiver<Steering>,
        pipe: Option<Arc<Pipe>>,
        report: &watch::Sender<SlotReport>,
    ) -> bool {
        let (mut progress, mut pause, mut excuses) = (order.progress, Duration::ZERO, 0);
        while let Some(index) = order.tasks.after(progress.done).filter(|_| progress.failures <= order.retries) {
            let Some((key, ordinal)) = self.turn(order.key.placement, std::mem::take(&mut pause), &mut steering).await else { break };
            let (attempt, begin) = (progress.failures + 1, Instant::now());
            let mut task = task(order, ordinal, index, attempt);
            let output = AttemptOutput::new(&self.runner, pipe.clone(), key.clone(), &task.id);
            task.output = Some(output.clone());
            let held_for = steering.borrow().held_for.clone();
            if let Some(why) = held_for {
                output.note(format!("the task waits: {why}"));
                self.stopping.run_until_cancelled(steering.wait_for(|now| now.held_for.is_none() || now.mode != SlotMode::Run)).await;
                continue;
            }
            let outcome = tokio::select! {
                biased;
                outcome = self.runner.run_task(&key, task) => outcome,
                () = until_cut(&mut steering, order.retries) => return true,
            };
            let failure = |exit_code, message| Some(TaskFailure { index, attempt, exit_code, message });
            let failure = match outcome {
                TaskOutcome::NoRoom => {
                    pause = TASK_ROOM_PAUSE;
                    continue;
                }
                TaskOutcome::Exited(0) => None,
                TaskOutcome::Exited(code) => failure(Some(code), format!("exited with {code}")),
                TaskOutcome::Failed { how } => failure(None, how),
            };
            let may_excuse = failure.is_some() && order.retries > 0 && excuses < TASK_EXCUSES_MAX;
            if let Some(why) = may_excuse.then(|| self.runner.outage_since(&key.component, begin)).flatten() {
                output.note(format!("the task starts again without using a retry: {why}"));
                excuses += 1;
                pause = retry_pause(excuses);
                continue;
            }
            excuses = if failure.is_none() { 0 } else { excuses };
            (progress.done, progress.failures) = if failure.is_none() { (progress.done + 1, 0) } else { (progress.done, attempt) };
            pause = retry_pause(progress.failures);
            report.send_modify(|report| {
                (report.progress, report.failure) = (progress, failure.or(report.failure.take()));
                if progress.failures > order.retries {
                    report.last_lines = output.last_lines();
                }
            });
        }
        false
    }

    /// Waits for `pause` and for a recent order. `None` if no further attempt may start.
    async fn turn(&self, placement: PlacementId, pause: Duration, steering: &mut watch::Receiver<Steering>) -> Option<(ProgramKey, u32)> {
        let mut orders = self.ordered_at.subscribe();
        let waited = async {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let _ = orders.wait_for(|at| at.elapsed() < TASK_LEASE).await;
        };
        tokio::select! {
            biased;
            () = waited => {}
            _ = steering.wait_for(|now| now.mode != SlotMode::Run) => return None,
            () = self.stopping.cancelled() => return None,
        }
        // An order that names the slot no more has dropped the sender.
        self.instance(placement).filter(|_| steering.borrow().mode == SlotMode::Run && steering.has_changed().is_ok())
    }
}

/// A slot that was taken from this node starts again elsewhere. Without retries it does not, so its attempt finishes here.
async fn until_cut(steering: &mut watch::Receiver<Steering>, retries: u32) {
    let is_taken = steering.wait_for(|now| now.mode == SlotMode::Cut).await.is_err();
    if is_taken && retries == 0 {
        std::future::pending::<()>().await;
    }
}

fn task(order: &SlotOrder, ordinal: u32, index: u32, attempt: u32) -> Task {
    let env = [
        ("SHOAL_JOB_RUN", order.run.to_string()),
        ("SHOAL_JOB_INDEX", index.to_string()),
        ("SHOAL_JOB_COMPLETIONS", order.tasks.end.to_string()),
        ("SHOAL_JOB_ATTEMPT", attempt.to_string()),
        ("SHOAL_JOB_SCHEDULED_AT", order.scheduled_at.to_string()),
    ];
    let env = env.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    Task { ordinal, id: attempt_id(order.run, index, attempt), env, args: order.args.clone(), output: None }
}
