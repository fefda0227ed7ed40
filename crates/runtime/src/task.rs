//! Runs the tasks of a Job: each is one call of `wasi:cli/run` in a fresh sandbox.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rustix::time::ClockId;
use tokio::time::{Instant, timeout_at};
use wasmtime_wasi::I32Exit;

use crate::{
    clock::read_clock,
    error::SandboxError,
    guest_task::{GuestExit, GuestTask},
    handler::Handler,
    limits,
    logs::{SandboxLog, TaskOutput},
    program::Program,
    sandbox::Sandbox,
    volumes::{task_output::GatedOutput, turn::unless_interrupted},
};

/// One attempt of a task.
#[derive(Clone)]
pub struct Task {
    /// The instance whose memory the sandbox uses.
    pub ordinal: u32,
    /// The request id of its log lines.
    pub id: String,
    /// Added to the program's variables; they replace those of the same name.
    pub env: Vec<(String, String)>,
    /// Replace the program's arguments after the first.
    pub args: Option<Vec<String>>,
    /// Without one its lines go to the log of the runtime.
    pub output: Option<Arc<dyn TaskOutput>>,
}

impl Program {
    /// Runs a task to its end and returns its exit code: 0 when `run` succeeds, 1 when it fails, or the code that the guest
    /// exits with. All its output is in the log by then. Dropping the future ends the guest.
    ///
    /// # Errors
    /// The guest trapped or reached a limit; [`SandboxError::task_message`] words it. After a transient error the task may
    /// succeed later.
    pub async fn run_task(self: &Arc<Self>, task: Task) -> Result<u8, SandboxError> {
        match &self.volume {
            Some(volume) => Box::pin(self.run_gated(task, volume.volume())).await,
            None => self.run_ungated(task).await,
        }
    }

    /// The lines and the result of the task wait until its changes are committed.
    async fn run_gated(self: &Arc<Self>, mut task: Task, volume: &volume::Volume) -> Result<u8, SandboxError> {
        let (output, delivery) = task.output.take().map(|output| GatedOutput::new(output, volume.clone())).unzip();
        task.output = output.clone().map(|output| output as _);
        let work = async {
            let ended = self.run_ungated(task).await;
            output.inspect(|output| output.finish());
            ended
        };
        let (ended, _) = tokio::join!(work, futures_util::future::OptionFuture::from(delivery));
        let committed = volume.commit().await;
        ended.and_then(|code| Ok(committed.map(|()| code)?))
    }

    async fn run_ungated(self: &Arc<Self>, task: Task) -> Result<u8, SandboxError> {
        if !self.log().is_task {
            return Err(SandboxError::Start { reason: "the program answers requests and runs no tasks".to_owned() });
        }
        // A short task ends in its first turn, so a loop of them would keep the thread from requests and timers.
        tokio::task::yield_now().await;
        self.metrics.count(&self.metrics.requests);
        let log = SandboxLog::with_output(self.log(), Some(task.id.into()), task.output.clone());
        let reservation = self.reserve_memory(task.ordinal, self.own_deadline(), Duration::ZERO, &log);
        let reservation = self.metrics.count_wait(reservation).await?;
        // A task that has waited for its neighbors must not run out of time for that.
        let deadline = self.own_deadline();
        let mut sandbox = self.create_sandbox(reservation, log.clone())?;
        let outputs = sandbox.store.data_mut().begin_task(task.env, task.args);
        let exit_code = Arc::new(OnceLock::new());
        let (program, exited, written) = (Arc::clone(self), Arc::clone(&exit_code), outputs.clone());
        let work = async move {
            let ended = run(&mut sandbox, &program.handler, || written.iter().for_each(|output| output.end_line())).await;
            // The next task of the instance needs the memory.
            drop(sandbox);
            GuestExit::from(ended.map(|code| _ = exited.set(code)))
        };
        let ended = within(deadline.limit, task.output.as_deref(), self.drive(work, &log, task.ordinal)).await;
        // The background pool drops an interrupted guest later.
        outputs.iter().for_each(|output| output.end_line());
        ended.unwrap_or_else(|| Err(self.timeout_error(deadline, &log)))?;
        Ok(*exit_code.get().expect("a guest that did not fail has set it"))
    }

    /// Tasks follow each other without a pause, so even light ones would crowd out requests. They start inline within a
    /// budget of the node, which keeps a few of them quick on a busy node, and otherwise in the background pool.
    async fn drive(
        &self,
        work: impl Future<Output = GuestExit> + Send + 'static,
        log: &SandboxLog,
        ordinal: u32,
    ) -> Result<(), SandboxError> {
        let (meter, budget) = (self.meter(log), &self.shared.executors.task_starts);
        let is_inline = !meter.starts_in_background() && budget.try_take(limits::HEAVY_CPU_NANOS, read_clock(ClockId::Monotonic));
        if !is_inline {
            meter.defer();
        }
        let ended = GuestTask::new(work, Arc::clone(&meter), self.share(), ordinal).await;
        if is_inline {
            budget.refund(limits::HEAVY_CPU_NANOS.saturating_sub(meter.request_nanos()));
        }
        ended
    }
}

/// `None` if `work` takes longer than `limit`, apart from its waits for the reader of `output`.
async fn within<T>(limit: Duration, output: Option<&dyn TaskOutput>, work: impl Future<Output = T>) -> Option<T> {
    let (mut work, begin) = (pin!(work), Instant::now());
    let deadline = || begin + limit + output.map_or(Duration::ZERO, TaskOutput::waited);
    loop {
        let ended = timeout_at(deadline(), &mut work).await.ok();
        if ended.is_some() || deadline() <= Instant::now() {
            return ended;
        }
    }
}

/// `end_lines` puts the guest's last words before the host's line about its failure.
async fn run(sandbox: &mut Sandbox, handler: &Handler, end_lines: impl FnOnce()) -> Result<u8, SandboxError> {
    let instance = sandbox.instantiate(handler).await?;
    let interruption = sandbox.store.data().interruption();
    let ended = unless_interrupted(interruption, pin!(instance.run(&mut sandbox.store))).await.flatten();
    end_lines();
    match ended {
        Ok(result) => Ok(result.is_err().into()),
        Err(error) => match error.downcast_ref() {
            Some(I32Exit(code)) => Ok(u8::try_from(*code).unwrap_or(u8::MAX)),
            None => Err(sandbox.failure(&error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogRecord;

    /// Its reader takes nothing for the first minute.
    struct Stalled(Instant);

    impl TaskOutput for Stalled {
        fn write(&self, _: LogRecord, _: &[u8], _: bool) {}

        fn has_room(&self) -> bool {
            self.0.elapsed() > self.waited()
        }

        fn waited(&self) -> Duration {
            self.0.elapsed().min(Duration::from_secs(60))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_reader_does_not_count_toward_the_timeout() {
        for (seconds, expected) in [(69, Some(())), (71, None)] {
            let work = tokio::time::sleep(Duration::from_secs(seconds));
            assert_eq!(within(Duration::from_secs(10), Some(&Stalled(Instant::now())), work).await, expected);
        }
    }
}
