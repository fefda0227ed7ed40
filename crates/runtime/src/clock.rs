//! Reads the clocks that processor time is measured with.

use rustix::time::{ClockId, clock_gettime};

/// The monotonic clock or a CPU clock, in nanoseconds.
pub(crate) fn read_clock(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let [seconds, nanos] = [time.tv_sec, time.tv_nsec].map(|part| u64::try_from(part).expect("these clocks are never negative"));
    seconds * 1_000_000_000 + nanos
}
