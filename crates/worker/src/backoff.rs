//! The delays between retries of requests to the control plane.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use crate::limits::{RETRY_WAIT_MAX, RETRY_WAIT_MIN};

/// Delays that double with each retry and start over after a success.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    next: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { next: RETRY_WAIT_MIN }
    }
}

impl Backoff {
    /// The delay before the next retry. Up to half of it is left out at random, so that workers that failed together do
    /// not retry together.
    pub fn next_delay(&mut self) -> Duration {
        let wait = self.next;
        self.next = (wait * 2).min(RETRY_WAIT_MAX);
        wait - wait / 2 * u32::from(RandomState::new().hash_one(()) as u8) / u32::from(u8::MAX)
    }

    /// The delay after `tries` failures.
    pub fn delay_after(tries: u32) -> Duration {
        RETRY_WAIT_MIN.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(RETRY_WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn delays_double_with_jitter() {
        let mut backoff = Backoff::default();
        let mut seen = BTreeSet::new();
        for tries in 1..100 {
            let (delay, longest) = (backoff.next_delay(), Backoff::delay_after(tries));
            assert!((longest / 2..=longest).contains(&delay), "{delay:?} after {tries}");
            seen.insert(delay);
        }
        assert!(seen.len() > 20, "{seen:?}");
    }
}
