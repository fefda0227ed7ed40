//! Exponential backoff for retries that never give up.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};

/// Delays that double with each retry, up to a limit.
#[derive(Debug)]
pub struct Backoff {
    settings: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Delays from `first` to `longest`.
    pub fn new(first: Duration, longest: Duration) -> Self {
        let settings = ExponentialBuilder::new().with_min_delay(first).with_max_delay(longest).without_max_times();
        Self { settings, delays: settings.build() }
    }

    /// Shortens each delay by up to half at random, so that clients that failed together do not retry together.
    pub fn with_jitter(first: Duration, longest: Duration) -> Self {
        // The jitter of backon adds up to the whole delay.
        let settings = Self::new(first / 2, longest / 2).settings.with_jitter();
        Self { settings, delays: settings.build() }
    }

    /// The delay before the next retry.
    pub fn next_delay(&mut self) -> Duration {
        // backon multiplies in `f32`, which would turn 40 ms into 39.999999 ms.
        let delay = self.delays.next().expect("the retries have no limit");
        Duration::from_millis((delay.as_secs_f64() * 1e3).round() as u64)
    }

    /// The delay after `failures` consecutive failures, for callers that count them. It is the first delay for 0 and 1.
    pub fn delay_after(mut self, failures: u32) -> Duration {
        (0..failures.clamp(1, u32::BITS)).fold(Duration::ZERO, |_, _| self.next_delay())
    }

    /// Starts again with the first delay.
    pub fn reset(&mut self) {
        self.delays = self.settings.build();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const FIRST: Duration = Duration::from_millis(20);
    const LONGEST: Duration = Duration::from_millis(500);

    #[test]
    fn delays_double_up_to_the_limit_and_start_again() {
        let mut backoff = Backoff::new(FIRST, LONGEST);
        for _ in 0..2 {
            assert_eq!([(); 7].map(|()| backoff.next_delay().as_millis()), [20, 40, 80, 160, 320, 500, 500]);
            backoff.reset();
        }
        let after = [0, 1, 2, u32::MAX].map(|failures| Backoff::new(FIRST, LONGEST).delay_after(failures).as_millis());
        assert_eq!(after, [20, 20, 40, 500]);
    }

    #[test]
    fn jitter_never_lengthens_a_delay() {
        let (mut exact, mut jittered, mut seen) = (Backoff::new(FIRST, LONGEST), Backoff::with_jitter(FIRST, LONGEST), BTreeSet::new());
        for _ in 0..100 {
            let (longest, delay) = (exact.next_delay(), jittered.next_delay());
            assert!((longest / 2..=longest).contains(&delay), "{delay:?} of {longest:?}");
            seen.insert(delay);
        }
        assert!(seen.len() > 20, "{seen:?}");
    }
}
