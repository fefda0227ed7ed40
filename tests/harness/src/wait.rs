//! Waits for a condition in another process.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// Long enough for a slow, busy machine.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Polls `probe` every millisecond until it returns a value, so that the duration of the wait is a measurement.
pub fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> Result<T> {
    poll(what, DEADLINE, Duration::from_millis(1), || Ok(probe()))
}

/// Polls `probe` until it returns a value or an error.
pub fn poll<T>(what: &str, timeout: Duration, interval: Duration, mut probe: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = probe()? {
            return Ok(value);
        }
        ensure!(start.elapsed() < timeout, "timed out after {timeout:?} waiting for {what}");
        std::thread::sleep(interval);
    }
}
