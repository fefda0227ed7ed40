//! The failed and abandoned requests of each component in the last minute, from samples of the gateway's counters. Pure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use api::{
    node::{RecentFailures, RequestCounts},
    time::Time,
};
use gateway::ComponentStats;
use model::{
    id::{ComponentId, RevisionNumber, Timestamp},
    outcome::Cause,
};

use crate::limits::{FAILURES_LATEST_SAMPLES, FAILURES_REPORTED_MAX, FAILURES_WINDOW_MS};

#[derive(Debug, Default)]
pub struct FailureWindows(BTreeMap<ComponentId, Window>);

#[derive(Debug, Default)]
struct Window {
    serving: Option<RevisionNumber>,
    /// All requests at the last sample. It falls only for a new component of the same name.
    counted: u64,
    /// The counters at the last sample, without the errors of clients.
    total: Sample,
    /// What they have grown by, the oldest first. Only samples with requests are kept.
    samples: VecDeque<(Timestamp, Sample)>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Sample {
    requests: u64,
    abandoned: u64,
    failures: [u64; Cause::ALL.len()],
}

impl FailureWindows {
    /// Takes the counters at `now`, and returns the components whose requests need attention. `serving` returns the revision that has
    /// the traffic: the failures of its predecessor do not count.
    pub fn update(
        &mut self,
        counted: &[ComponentStats],
        serving: impl Fn(&ComponentId) -> Option<RevisionNumber>,
        now: Timestamp,
    ) -> Vec<RecentFailures> {
        let mut before = std::mem::take(&mut self.0);
        for reading in counted.iter().filter(|reading| reading.requests > 0) {
            let serving = serving(&reading.component);
            let requests = reading.requests.saturating_sub(reading.client_errors);
            let known = before.remove_entry(&reading.component).filter(|(_, window)| window.counted <= reading.requests);
            let (id, mut window) = known.unwrap_or_else(|| (reading.component.clone(), Window { serving, ..Window::default() }));
            window.counted = reading.requests;
            window.add(Sample { requests, abandoned: reading.abandoned, failures: reading.failures }, now);
            if std::mem::replace(&mut window.serving, serving) != serving {
                window.samples.clear();
            }
            self.0.insert(id, window);
        }
        let mut found: Vec<_> = self.0.iter().filter_map(|(id, window)| window.summary(id)).collect();
        found.sort_by_key(|one| Reverse(one.minute.failed));
        found.truncate(FAILURES_REPORTED_MAX);
        found.sort_by(|one, other| one.component.cmp(&other.component));
        found
    }
}

impl Window {
    fn add(&mut self, total: Sample, now: Timestamp) {
        let before = std::mem::replace(&mut self.total, total);
        if total.requests > before.requests {
            let failures = std::array::from_fn(|cause| total.failures[cause].saturating_sub(before.failures[cause]));
            let abandoned = total.abandoned.saturating_sub(before.abandoned);
            self.samples.push_back((now, Sample { requests: total.requests - before.requests, abandoned, failures }));
        }
        self.samples.retain(|(at, _)| now.0.abs_diff(at.0) < FAILURES_WINDOW_MS);
    }

    fn summary(&self, component: &ComponentId) -> Option<RecentFailures> {
        let counts = || self.samples.iter().rev().map(|(at, sample)| (*at, sample.counts()));
        let (at, _) = counts().find(|(_, counts)| counts.failed + counts.abandoned > 0)?;
        let sum = |samples| counts().take(samples).fold(RequestCounts::default(), |sum, (_, counts)| sum.and(counts));
        let minute = Some(sum(usize::MAX)).filter(|minute| minute.has_errors() || minute.has_no_answer())?;
        let failures_by = |cause: Cause| self.samples.iter().map(|(_, sample)| sample.failures[cause as usize]).sum::<u64>();
        let cause = Cause::ALL.into_iter().rev().max_by_key(|cause| failures_by(*cause)).filter(|_| minute.failed > 0);
        Some(RecentFailures {
            component: component.clone(),
            serving: self.serving,
            at: Time(at),
            minute,
            latest: sum(FAILURES_LATEST_SAMPLES),
            cause,
        })
    }
}

impl Sample {
    fn counts(&self) -> RequestCounts {
        // The counters are not read at one instant.
        let failed = self.failures.iter().sum::<u64>().min(self.requests);
        RequestCounts { requests: self.requests, failed, abandoned: self.abandoned.min(self.requests - failed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::component_stats;

    /// Each step has its second, the serving revision, and the totals of requests, traps and abandoned requests.
    fn reported(steps: &[(u64, u64, [u64; 3])]) -> Option<([u64; 3], u64)> {
        let mut windows = FailureWindows::default();
        let mut found = Vec::new();
        for &(second, revision, [requests, traps, abandoned]) in steps {
            let reading = ComponentStats { abandoned, ..component_stats("hello/web", requests, &[(Cause::Trap, traps)]) };
            found = windows.update(&[reading], |_| Some(RevisionNumber(revision)), Timestamp(second * 1_000));
        }
        let RecentFailures { minute, latest, cause, .. } = found.pop()?;
        assert_eq!(cause, (minute.failed > 0).then_some(Cause::Trap));
        Some(([minute.requests, minute.failed, minute.abandoned], latest.failed))
    }

    #[test]
    fn refused_requests_do_not_dilute_failures() {
        let reading = ComponentStats { client_errors: 596, ..component_stats("hello/web", 600, &[(Cause::Trap, 4)]) };
        let found = FailureWindows::default().update(&[reading], |_| None, Timestamp(0));
        assert_eq!(found[0].minute, RequestCounts { requests: 4, failed: 4, abandoned: 0 });
    }

    #[test]
    fn failures_are_reported_for_a_minute_and_for_their_revision() {
        let burst = (5, 1, [9, 8, 0]);
        let recovery = (2..6).map(|tick| (5 * tick, 1, [9 + tick, 8, 0]));
        for (case, steps, expected) in [
            ("healthy", vec![(5, 1, [9, 0, 0])], None),
            ("one failure in a thousand", vec![(5, 1, [1000, 1, 0])], None),
            ("some clients leave", vec![(5, 1, [9, 0, 8])], None),
            ("all clients leave", vec![(5, 1, [3, 0, 3])], Some(([3, 0, 3], 0))),
            ("a burst", vec![burst, (60, 1, [9, 8, 0])], Some(([9, 8, 0], 8))),
            ("it has recovered", [burst].into_iter().chain(recovery).collect(), Some(([14, 8, 0], 0))),
            ("a minute later", vec![burst, (65, 1, [9, 8, 0])], None),
            ("another revision", vec![burst, (10, 2, [12, 10, 0])], None),
            ("which fails too", vec![burst, (10, 2, [9, 8, 0]), (15, 2, [11, 10, 0])], Some(([2, 2, 0], 2))),
            ("a new app with the same name", vec![burst, (10, 1, [2, 0, 0])], None),
        ] {
            assert_eq!(reported(&steps), expected, "{case}");
        }
    }
}
