//! Steps of the wall clock, and the rule that keeps durations independent of them.

use model::id::Timestamp;
use serde::{Deserialize, Serialize};

/// The wall clock of a server was set. Whoever keeps the start of a duration passes it through [`Self::correct`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStep {
    /// When the step was noticed, by the new clock.
    pub at: Timestamp,
    /// Negative if the clock was set back.
    pub millis: i64,
    /// The step happened at most this long before `at`.
    pub unnoticed_millis: u64,
}

impl ClockStep {
    /// Smaller differences between two clocks are not corrected.
    pub const TOLERANCE_MILLIS: u64 = 1_000;

    /// A step of unknown size, as between two leaders. It only moves times in the future to `at`.
    pub fn unknown(at: Timestamp) -> Self {
        Self { at, millis: 0, unnoticed_millis: 0 }
    }

    /// Converts the time of a past event to the new clock. A time close to `at` was read from the new clock already.
    pub fn correct(&self, past: Timestamp) -> Timestamp {
        let by_new_clock = self.at.0.saturating_sub(self.unnoticed_millis)..=self.at.0.saturating_add(Self::TOLERANCE_MILLIS);
        if by_new_clock.contains(&past.0) { past } else { Timestamp(past.0.saturating_add_signed(self.millis)).min(self.at) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrected_time_is_as_long_ago_as_before_the_step() {
        for (millis, past, expected, case) in [
            (-60_000, 155_000, 95_000, "5 s before a step back"),
            (60_000, 35_000, 95_000, "5 s before a step forward"),
            (-60_000, 99_800, 99_800, "between the step and its detection"),
            (60_000, 99_800, 99_800, "between the step and its detection"),
            (-60_000, 100_200, 100_200, "between the detection and the correction"),
            (0, 95_000, 95_000, "a new leader with the same clock"),
            (0, 155_000, 100_000, "a new leader whose clock is behind"),
        ] {
            let step = ClockStep { at: Timestamp(100_000), millis, unnoticed_millis: 500 };
            assert_eq!(step.correct(Timestamp(past)), Timestamp(expected), "{case}");
        }
    }
}
