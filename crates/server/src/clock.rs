//! The only place that reads the clock; all other code receives the time as a parameter.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use model::{id::Timestamp, quantity::Millis};
use state::command::ClockStep;

/// A reading of both clocks that takes longer was interrupted, and would look like a step.
const READING_MAX: Duration = Duration::from_millis(100);

/// Notices steps of the wall clock by comparing it with the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClockWatch {
    /// Wall-clock time of the last check.
    pub(crate) checked_at: Timestamp,
    instant: Instant,
}

impl ClockWatch {
    pub(crate) fn start() -> Self {
        loop {
            let instant = Instant::now();
            let checked_at = now();
            if instant.elapsed() <= READING_MAX {
                return Self { checked_at, instant };
            }
        }
    }

    /// The step since the last check, if there was one.
    pub(crate) fn check(&mut self) -> Option<ClockStep> {
        let earlier = std::mem::replace(self, Self::start());
        self.step_since(earlier)
    }

    fn step_since(&self, earlier: Self) -> Option<ClockStep> {
        let unnoticed_millis = u64::try_from((self.instant - earlier.instant).as_millis()).ok()?;
        let millis = self.checked_at.0.checked_signed_diff(earlier.checked_at.0.saturating_add(unnoticed_millis))?;
        (millis.unsigned_abs() > ClockStep::TOLERANCE_MILLIS).then_some(ClockStep { at: self.checked_at, millis, unnoticed_millis })
    }
}

/// The start of this process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Started {
    /// Wall-clock time.
    pub(crate) at: Timestamp,
    instant: Instant,
}

impl Started {
    pub(crate) fn now() -> Self {
        Self { at: now(), instant: Instant::now() }
    }

    pub(crate) fn uptime(&self) -> Millis {
        Millis(u64::try_from(self.instant.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// Wall-clock time; 0 if the clock is set before 1970.
pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_noticed_in_both_directions_and_a_stall_is_not_a_step() {
        let earlier = ClockWatch { checked_at: Timestamp(100_000), instant: Instant::now() };
        for (elapsed, wall, expected) in
            [(100, 100_100, None), (90_000, 190_020, None), (100, 160_100, Some(60_000)), (100, 40_100, Some(-60_000))]
        {
            let later = ClockWatch { checked_at: Timestamp(wall), instant: earlier.instant + Duration::from_millis(elapsed) };
            assert_eq!(later.step_since(earlier).map(|step| step.millis), expected, "{wall} after {elapsed} ms");
        }
    }
}
