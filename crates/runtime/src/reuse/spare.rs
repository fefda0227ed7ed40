//! Starts spare serial sandboxes. A request is not bound to a sandbox that must still run its top level while another
//! sandbox may become free: the new sandbox gets the wake request, and the request takes whichever sandbox is free first.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::sync::oneshot;

use super::pool::{SandboxPool, WarmSandbox};
use crate::{error::SandboxError, lifecycle::wake, pending_response::PendingResponse, program::Program};

/// The requests that have started a spare sandbox, oldest first.
#[derive(Default)]
pub(super) struct Recipients(Mutex<VecDeque<oneshot::Sender<WarmSandbox>>>);

impl Recipients {
    /// Gives the sandbox to the oldest request. Returns the sandbox if no request waits.
    pub(super) fn offer(&self, mut warm: WarmSandbox) -> Option<WarmSandbox> {
        let mut waiting = self.waiting();
        while let Some(recipient) = waiting.pop_front() {
            warm = recipient.send(warm).err()?;
        }
        Some(warm)
    }

    fn add(&self) -> oneshot::Receiver<WarmSandbox> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting();
        waiting.retain(|other| !other.is_closed());
        waiting.push_back(sender);
        receiver
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<WarmSandbox>>> {
        // Each change is atomic under the lock, so the list is consistent after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a sandbox to its pool if the request does not take it.
struct Recipient<'a> {
    program: &'a Arc<Program>,
    pool: &'a SandboxPool,
    offered: oneshot::Receiver<WarmSandbox>,
}

impl Drop for Recipient<'_> {
    fn drop(&mut self) {
        self.offered.close();
        if let Ok(warm) = self.offered.try_recv() {
            self.pool.park(self.program, warm);
        }
    }
}

/// Runs `start`, the wake request of a new sandbox, in its own task, and waits up to `patience` for any sandbox.
/// None when the start has ended without a failure, and without a sandbox for this request: the sandbox is not free yet, an
/// older request took it, or the program was retired.
pub(super) async fn start_and_take_first(
    program: &Arc<Program>,
    pool: &SandboxPool,
    start: PendingResponse,
    patience: Duration,
) -> Result<Option<WarmSandbox>, SandboxError> {
    let mut recipient = Recipient { program, pool, offered: program.reuse.recipients.add() };
    let (report, reported) = oneshot::channel();
    let (ending, timeout) = (program.shared.ending.clone(), program.timeout);
    program.shared.tasks.spawn(ending.run_until_cancelled_owned(async move {
        let started = async { Ok(wake::read_response(start.drive_to_response().await?, timeout).await) };
        // The request may have taken another sandbox. A failure is in the log in any case.
        let _ = report.send(started.await);
    }));
    // A sandbox may have been parked before the request became a recipient.
    if let Some(warm) = program.reuse.pop_for(pool) {
        return Ok(Some(warm));
    }
    tokio::select! {
        biased;
        Ok(warm) = &mut recipient.offered => Ok(Some(warm)),
        started = reported => started.unwrap_or(Ok(None)).map(|_| None),
        () = tokio::time::sleep(patience) => Err(SandboxError::Timeout { after: patience }),
    }
}
