//! Counts the requests in flight at an endpoint and the sum of their time. Owns the encoding of both in one atomic, so
//! that a request costs one atomic operation; must never read a clock.

use std::sync::atomic::{AtomicU64, Ordering};

/// Bits of the count: a million requests, more than a node has connections and streams.
const COUNT_BITS: u32 = 20;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

/// Low bits: the count. High bits, modulo 2^44 microseconds: the sum of the end times minus the sum of the start times.
#[derive(Debug, Default)]
pub(crate) struct InFlight(AtomicU64);

impl InFlight {
    /// Counts a request that starts at `now`, unless `limit` is reached.
    pub(crate) fn try_enter(&self, limit: u32, now: u64) -> bool {
        let limit = u64::from(limit).min(COUNT_MASK);
        let enter = |value: u64| (value & COUNT_MASK < limit).then(|| value.wrapping_sub(now << COUNT_BITS).wrapping_add(1));
        // SeqCst pairs with the number of waiters in the queue: a waiter and a request that ends at the same time
        // cannot miss each other.
        self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, enter).is_ok()
    }

    /// Counts the end of a request at `now`. Returns whether it was the last one.
    pub(crate) fn leave(&self, now: u64) -> bool {
        let before = self.0.fetch_add((now << COUNT_BITS).wrapping_sub(1), Ordering::SeqCst);
        debug_assert!(before & COUNT_MASK > 0, "a request left that never entered");
        before & COUNT_MASK == 1
    }

    pub(crate) fn count(&self) -> u32 {
        (self.0.load(Ordering::SeqCst) & COUNT_MASK) as u32
    }

    /// The sum of the time of all requests until `now`, in microseconds modulo 2^44. Only the [`difference`] of two
    /// values has a meaning.
    pub(crate) fn request_micros(&self, now: u64) -> u64 {
        let value = self.0.load(Ordering::Relaxed);
        (value >> COUNT_BITS).wrapping_add((value & COUNT_MASK).wrapping_mul(now))
    }
}

/// Microseconds between two values. Slightly below zero when a request starts between reading the clock and the count.
pub(crate) fn difference(later: u64, earlier: u64) -> i64 {
    (later.wrapping_sub(earlier) << COUNT_BITS).cast_signed() >> COUNT_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_requests_and_request_time() {
        let in_flight = InFlight::default();
        let start = in_flight.request_micros(1_000);
        assert!(in_flight.try_enter(2, 1_000) && in_flight.try_enter(2, 1_500) && !in_flight.try_enter(2, 1_600));
        assert_eq!((in_flight.count(), difference(in_flight.request_micros(2_000), start)), (2, 1_500));
        in_flight.leave(3_000);
        in_flight.leave(4_000);
        assert_eq!((in_flight.count(), difference(in_flight.request_micros(9_000), start)), (0, 4_500));
    }

    /// Goal: differences stay correct after years of uptime, when the sum has wrapped around many times.
    #[test]
    fn computes_differences_after_wraparound() {
        let year = 365 * 86_400 * 1_000_000_u64;
        let in_flight = InFlight::default();
        for number in 0..1_000 {
            assert!(in_flight.try_enter(u32::MAX, year + number));
        }
        let earlier = in_flight.request_micros(2 * year);
        assert_eq!(difference(in_flight.request_micros(2 * year + 250_000), earlier), 250_000_000);
        assert_eq!(difference(in_flight.request_micros(2 * year - 1), earlier), -1_000);
        assert_eq!((0..1_000).filter(|_| in_flight.leave(3 * year)).count(), 1);
        assert_eq!(in_flight.count(), 0);
    }
}
