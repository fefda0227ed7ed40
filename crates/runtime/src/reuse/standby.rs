//! With `reuse.keepRunning`, ends the sandboxes of instances that do not serve, so that two revisions do not run their timers together.

use std::time::Duration;

use tokio::time::Instant;

use super::pool::SandboxPool;

/// What an instance may do with its sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duty {
    Serves,
    /// It has passed its start check, and may be about to serve.
    Checked,
    Standby,
}

impl SandboxPool {
    /// Ends the sandboxes on standby that have had no client for `grace`, or no new request for `timeout`. Returns whether any shared
    /// sandbox still runs.
    pub(crate) fn end_unused(&self, duty: impl Fn(u32) -> Duty, grace: Duration, timeout: Duration) -> bool {
        let now = Instant::now();
        self.end_idle(|machine| machine.end_idle(|id, since| duty(id.home) == Duty::Standby && since + grace <= now));
        let sandboxes = self.shared_sandboxes();
        for (ordinal, sandbox) in &sandboxes {
            let mut last = sandbox.last_use();
            match duty(*ordinal) {
                Duty::Serves => {
                    last.needed = Some(now);
                    // A long response in a closed sandbox would keep its successor from starting.
                    if sandbox.is_closed() && now >= *last.open.get_or_insert(now) + grace.max(self.policy.queue_timeout / 2) {
                        sandbox.abort();
                    }
                }
                Duty::Checked => {}
                Duty::Standby if self.has_queued_requests() => {}
                // An endless response must not keep a second scheduler running.
                Duty::Standby if last.needed.is_some_and(|at| now >= at + timeout + grace) => sandbox.abort(),
                Duty::Standby if sandbox.has_waiters() => last.client = Some(now),
                Duty::Standby if last.client.is_none_or(|at| now >= at + grace) => sandbox.drain(),
                Duty::Standby => {}
            }
        }
        !sandboxes.is_empty()
    }
}
