//! Waits for a condition in another process.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

pub use harness::wait::DEADLINE;

/// Longest pause after a probe that ran a command. A state that lasts for a second is still seen.
const COMMAND_PAUSE_MAX: Duration = Duration::from_millis(300);

thread_local! {
    static COMMANDS: Cell<u64> = const { Cell::new(0) };
}

/// Records that this thread runs the command line.
pub(crate) fn count_command() {
    COMMANDS.set(COMMANDS.get() + 1);
}

/// Polls `probe` until it returns a value. Panics with `what` after [`DEADLINE`].
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut probe: impl FnMut() -> F) -> T {
    let start = Instant::now();
    let mut interval = tokio::time::interval(Duration::from_millis(10));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let commands = COMMANDS.get();
        if let Some(value) = probe().await {
            return value;
        }
        assert!(start.elapsed() < DEADLINE, "timed out after {DEADLINE:?} waiting for: {what}");
        // A command takes longer than the interval, so without a pause the wait would occupy a core. Benchmarks measure their waits.
        if COMMANDS.get() != commands && test_support::build_directory().is_some() {
            interval.reset_after((start.elapsed() / 2).min(COMMAND_PAUSE_MAX));
        }
    }
}
