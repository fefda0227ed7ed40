//! Ends sandboxes that were idle for too long.

use std::sync::{Arc, Weak, atomic::Ordering::SeqCst};

use tokio::time::Instant;

use crate::program::Program;

/// Starts the task that ends idle sandboxes, unless it runs. It stops when there are none, or at shutdown.
pub(super) fn start(program: &Arc<Program>) {
    if program.reuse.is_expiry_running.swap(true, SeqCst) {
        return;
    }
    let Ok(executor) = tokio::runtime::Handle::try_current() else { return };
    let shared = program.shared.clone();
    let ending = shared.ending.clone();
    let program = Arc::downgrade(program);
    let rest = async move {
        while let Some(next) = evict_expired(&program) {
            tokio::select! {
                () = tokio::time::sleep_until(next) => {}
                () = ending.cancelled() => break,
            }
        }
    };
    shared.tasks.spawn_on(rest, &executor);
}

/// Ends expired sandboxes. Returns when the next one expires.
fn evict_expired(program: &Weak<Program>) -> Option<Instant> {
    let program = program.upgrade()?;
    let now = Instant::now();
    let reuse = &program.reuse;
    let due = || reuse.evict_expired(now, program.shared.reuse_idle_timeout);
    due().or_else(|| {
        reuse.is_expiry_running.store(false, SeqCst);
        // A sandbox that became idle in the meantime started no task.
        due().filter(|_| !reuse.is_expiry_running.swap(true, SeqCst))
    })
}
