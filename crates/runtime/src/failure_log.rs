//! Rate-limits log lines about repeated guest failures.

use std::time::Instant;

use antidote::Mutex;

use crate::limits;

/// Counts the failures of one program, so that a trap in every request does not flood the component's log.
#[derive(Debug, Default)]
pub(crate) struct FailureLog(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    began: Option<Instant>,
    failures: u64,
}

/// How much of a failure is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureDetail {
    /// Message and backtrace.
    Full,
    /// One line.
    Summary {
        /// Failures in this window so far.
        times: u64,
    },
    Suppressed,
}

impl FailureLog {
    /// Counts a failure. After the first ones of a window, only every doubling is logged.
    pub(crate) fn record(&self, now: Instant) -> FailureDetail {
        let mut window = self.0.lock();
        if window.began.is_none_or(|began| now.duration_since(began) >= limits::FAILURES_WINDOW) {
            *window = Window { began: Some(now), failures: 0 };
        }
        window.failures += 1;
        match window.failures {
            few if few <= limits::FULL_FAILURES_LOGGED_MAX => FailureDetail::Full,
            times if times.is_power_of_two() => FailureDetail::Summary { times },
            _ => FailureDetail::Suppressed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_repeated_failures() {
        let log = FailureLog::default();
        let begin = Instant::now();
        let minute = |now| {
            let details: Vec<_> = (0..1_000).map(|_| log.record(now)).collect();
            let count = |wanted: fn(&FailureDetail) -> bool| details.iter().filter(|detail| wanted(detail)).count();
            (count(|detail| *detail == FailureDetail::Full), count(|detail| matches!(detail, FailureDetail::Summary { .. })))
        };
        assert_eq!(minute(begin), (5, 7), "8, 16 and so on to 512");
        assert_eq!(log.record(begin), FailureDetail::Suppressed);
        assert_eq!(minute(begin + limits::FAILURES_WINDOW), (5, 7), "the next window starts at zero");
    }
}
