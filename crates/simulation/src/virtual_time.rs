//! The executor of a simulation: tokio on one thread, with a clock that jumps to the next timer, and seeded random numbers.

use std::{
    cell::Cell,
    ops::{Add, Sub},
    time::Duration,
};

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    task::JoinHandle,
    time::{Instant, Sleep, Timeout},
};

/// Tokio's timers count milliseconds, and disks and networks take microseconds. So its clock runs this much faster.
const STRETCH: u32 = 1_000;

thread_local! {
    /// When the simulation of this thread began.
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Of the next generator.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

#[derive(Debug)]
pub struct SimRuntime {
    seed: u64,
}

/// The virtual time since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SimInstant(Duration);

impl SimRuntime {
    pub(crate) fn with_seed(seed: u64) -> Self {
        Self { seed }
    }

    /// Tasks that still run at the end of `future` are dropped.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        SEED.set(self.seed);
        let output = runtime.expect("a runtime without I/O needs nothing of the system").block_on(async {
            START.set(Some(Instant::now()));
            future.await
        });
        START.set(None);
        output
    }

    pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        tokio::spawn(future)
    }

    pub fn sleep(duration: Duration) -> Sleep {
        tokio::time::sleep(duration.saturating_mul(STRETCH))
    }

    pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
        tokio::time::timeout(duration.saturating_mul(STRETCH), future)
    }

    pub(crate) fn thread_rng() -> SmallRng {
        let mut generator = SmallRng::seed_from_u64(SEED.get());
        SEED.set(generator.next_u64());
        generator
    }
}

impl SimInstant {
    /// Zero outside of a simulation.
    pub(crate) fn now() -> Self {
        Self(START.get().map_or(Duration::ZERO, |start| start.elapsed() / STRETCH))
    }

    pub(crate) fn elapsed_since_start(self) -> Duration {
        self.0
    }
}

impl Add<Duration> for SimInstant {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0 + later)
    }
}

impl Sub for SimInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_exact_to_the_microsecond() {
        SimRuntime::with_seed(1).block_on(async {
            for duration in [1, 137, 3_600_000_001].map(Duration::from_micros) {
                let start = SimInstant::now();
                SimRuntime::sleep(duration).await;
                assert_eq!(SimInstant::now() - start, duration);
            }
        });
    }
}
