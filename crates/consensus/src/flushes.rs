//! Detects a stalled disk: flushes are pending, and none completes. A slow disk completes them, however long its queue is.

use std::{io, time::Duration};

use openraft::AsyncRuntime;
use tokio::sync::watch;

use crate::limits::STALL_CHECK_MS;

/// Counts the flushes of one log. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct FlushMonitor(watch::Sender<Flushes>);

#[derive(Default)]
struct Flushes {
    pending: u64,
    /// Time without a completed flush. Counted in checks, so that a pause of the whole process is not blamed on the disk.
    waited_ms: u64,
    is_stalled: bool,
}

impl FlushMonitor {
    pub(crate) fn begin(&self) {
        self.0.send_if_modified(|flushes| {
            flushes.pending += 1;
            flushes.pending == 1
        });
    }

    pub(crate) fn complete(&self) {
        self.0.send_if_modified(|flushes| {
            let was_stalled = flushes.is_stalled;
            *flushes = Flushes { pending: flushes.pending - 1, ..Flushes::default() };
            was_stalled
        });
    }

    /// An error of kind `TimedOut` while the disk is stalled.
    pub(crate) fn check(&self) -> io::Result<()> {
        let flushes = self.0.borrow();
        if flushes.is_stalled {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("fsync has not returned for over {} s", flushes.waited_ms / 1_000),
            ));
        }
        Ok(())
    }

    /// Calls `on_change` whenever a stall of `limit_ms` begins or ends. Never returns, and needs no timer while the log is idle.
    pub(crate) async fn run<R: AsyncRuntime>(&self, limit_ms: impl Fn() -> u64, on_change: impl Fn()) {
        let mut flushes = self.0.subscribe();
        loop {
            // The sender is in `self`, so neither wait fails.
            drop(flushes.wait_for(|flushes| flushes.pending > 0).await);
            R::sleep(Duration::from_millis(STALL_CHECK_MS)).await;
            let is_stalled = self.0.send_if_modified(|flushes| {
                flushes.waited_ms += if flushes.pending > 0 { STALL_CHECK_MS } else { 0 };
                flushes.is_stalled = flushes.waited_ms >= limit_ms();
                flushes.is_stalled
            });
            if is_stalled {
                on_change();
                drop(flushes.wait_for(|flushes| !flushes.is_stalled).await);
                on_change();
            }
        }
    }
}
