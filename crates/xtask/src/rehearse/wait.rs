//! Waits for what an operator would look at again and again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// For what takes seconds, on a slow, busy machine.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Most checks start a process.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats `check` until it succeeds. After `timeout` the error is its last one.
pub fn until<T>(timeout: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match check() {
            Err(_) if start.elapsed() < timeout => std::thread::sleep(POLL_INTERVAL),
            result => return result.with_context(|| format!("after {timeout:?}")),
        }
    }
}
