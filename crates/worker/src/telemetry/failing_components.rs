//! Detects components that fail all requests although their instances are ready. It only reports them and takes no
//! traffic away.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use gateway::ComponentStats;
use model::id::{ComponentId, RevisionNumber};
use tokio::time::Instant;

use crate::limits::{FAILING_AFTER, FAILING_REQUESTS_MIN, FAILURES_WINDOW_MS};

/// The counters of every component at its last successful response.
#[derive(Debug, Default)]
pub struct FailingComponents(BTreeMap<ComponentId, FailureStreak>);

/// Consecutive failures of a component.
#[derive(Debug, Clone, Copy, Default)]
struct FailureStreak {
    /// The revision that has the traffic.
    serving: Option<RevisionNumber>,
    /// Successful responses.
    answered: u64,
    /// When the last of them was counted.
    answered_at: Option<Instant>,
    /// Failures before the first of this streak.
    failed_before: u64,
    /// All failures, and when the last of them was counted.
    last_failure: Option<(u64, Instant)>,
}

impl FailingComponents {
    /// Takes the gateway's counters at `now`, and returns the components whose requests all fail. `serving` returns the
    /// revision of a component that has the traffic.
    pub fn update(
        &mut self,
        counted: Vec<ComponentStats>,
        serving: impl Fn(&ComponentId) -> Option<RevisionNumber>,
        now: Instant,
    ) -> BTreeSet<ComponentId> {
        let mut before = std::mem::take(&mut self.0);
        let mut failing = BTreeSet::new();
        for reading in counted.into_iter().filter(|reading| reading.requests > 0) {
            // The counters are not read at one instant.
            let answered = reading.requests.saturating_sub(reading.errors() + reading.abandoned + reading.client_errors);
            let failed = reading.program_errors();
            let serving = serving(&reading.component);
            let mut streak = before.remove(&reading.component).unwrap_or(FailureStreak { serving, ..FailureStreak::default() });
            if answered > streak.answered {
                streak = FailureStreak { serving, answered, answered_at: Some(now), failed_before: failed, ..streak };
            } else if serving != streak.serving {
                streak = FailureStreak { serving, failed_before: failed, ..streak };
            }
            let is_long_ago = streak.answered_at.is_none_or(|at| now.duration_since(at) >= FAILING_AFTER);
            let (_, failed_at) =
                *streak.last_failure.insert(streak.last_failure.filter(|(count, _)| *count == failed).unwrap_or((failed, now)));
            // A gateway that gets no further requests cannot see a recovery.
            let is_current = now.duration_since(failed_at) < Duration::from_millis(FAILURES_WINDOW_MS);
            if is_long_ago && is_current && failed.saturating_sub(streak.failed_before) >= FAILING_REQUESTS_MIN {
                failing.insert(reading.component.clone());
            }
            self.0.insert(reading.component, streak);
        }
        failing
    }
}

#[cfg(test)]
mod tests {
    use model::outcome::Cause;

    use super::*;
    use crate::telemetry::component_stats;

    /// Goal: a component counts as failing once all its requests have failed for a while, and until one succeeds.
    /// Method: gateway counters at several moments.
    #[test]
    fn component_fails_while_all_requests_fail() {
        let start = Instant::now();
        let mut failing = FailingComponents::default();
        let mut look = |second: u64, revision: u64, (requests, errors, unserved): (u64, u64, u64)| {
            let reading = component_stats("hello/web", requests, &[(Cause::Trap, errors - unserved), (Cause::Overload, unserved)]);
            let now = start + Duration::from_secs(second);
            !failing.update(vec![reading], |_| Some(RevisionNumber(revision)), now).is_empty()
        };
        assert!(!look(0, 1, (4, 4, 0)), "too few");
        assert!(look(5, 1, (5, 5, 0)), "there was no successful response");
        assert!(!look(10, 1, (6, 5, 0)), "one request succeeded");
        assert!(!look(35, 1, (20, 19, 0)), "the last success is recent");
        assert!(look(40, 1, (20, 19, 0)));
        assert!(!look(45, 2, (20, 19, 0)), "another revision has the traffic");
        assert!(!look(50, 2, (40, 39, 18)), "requests without capacity do not count");
        assert!(look(55, 2, (43, 42, 18)));
        assert!(!look(115, 2, (43, 42, 18)), "no request has come for a minute");
        assert!(look(900, 2, (44, 43, 18)), "a rare request has failed again");
    }
}
