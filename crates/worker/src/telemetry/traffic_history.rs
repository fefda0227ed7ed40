//! The requests of each component over the last 15 minutes, from samples of the gateway's counters. Pure.
//!
//! Only intervals with requests are kept. A component that has never had one is not in here at all; of one that has become idle, its
//! last counters remain.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use api::{
    time::Time,
    v1::{ComponentTraffic, LatencyBucket, TrafficInterval, TrafficQuery},
};
use gateway::ComponentStats;
use model::id::{ComponentId, Timestamp};

use crate::limits::{TRAFFIC_HISTORY_MS, TRAFFIC_INTERVALS_MAX, TRAFFIC_OVERVIEW_COMPONENTS_MAX, TRAFFIC_OVERVIEW_MS};

#[derive(Debug, Default)]
pub struct TrafficHistory {
    /// The counters at the last sample, of components that have had a request.
    totals: BTreeMap<ComponentId, ComponentStats>,
    /// The oldest first; never empty.
    intervals: BTreeMap<ComponentId, VecDeque<TrafficInterval>>,
}

impl TrafficHistory {
    /// Adds what the counters, which are in order of id, have grown by to the interval that contains `at`.
    pub fn record(&mut self, counters: &[ComponentStats], at: Timestamp) {
        let start = interval_start(at.0);
        // A component that left the routing table starts at zero when it returns.
        self.totals.retain(|id, _| counters.binary_search_by(|total| total.component.cmp(id)).is_ok_and(|at| counters[at].requests > 0));
        for total in counters.iter().filter(|total| total.requests > 0) {
            let before = self.totals.get(&total.component).filter(|before| before.requests <= total.requests);
            if before.is_some_and(|before| before.requests == total.requests) {
                continue;
            }
            let grown = growth(before, total, start);
            self.totals.insert(total.component.clone(), total.clone());
            let intervals = self.intervals.entry(total.component.clone()).or_default();
            match intervals.back_mut() {
                // Later than `start` after the clock was set back.
                Some(last) if last.at >= start => last.add(&grown),
                _ => intervals.push_back(grown),
            }
        }
        self.forget_before(interval_start(at.0.saturating_sub(TRAFFIC_HISTORY_MS)));
        while self.intervals.values().map(VecDeque::len).sum::<usize>() > TRAFFIC_INTERVALS_MAX {
            let oldest = self.intervals.values().map(|intervals| intervals[0].at).min().expect("there are intervals");
            self.forget_before(Time(Timestamp(oldest.millis() + 1)));
        }
    }

    /// The answer to `query` at `now`.
    pub fn read(&self, query: &TrafficQuery, now: Timestamp) -> Vec<ComponentTraffic> {
        let listed = self.intervals.iter().filter(|(id, _)| query.namespace.as_ref().is_none_or(|only| id.app.namespace == *only));
        if let Some(app) = &query.app {
            let whole = |(id, intervals): (&ComponentId, &VecDeque<_>)| ComponentTraffic {
                component: id.clone(),
                intervals: intervals.iter().cloned().collect(),
            };
            return listed.filter(|(id, _)| id.app == *app).map(whole).collect();
        }
        let since = interval_start(now.0.saturating_sub(TRAFFIC_OVERVIEW_MS));
        let recent = |(id, intervals): (&ComponentId, &VecDeque<TrafficInterval>)| {
            let recent = intervals.range(intervals.partition_point(|interval| interval.at < since)..);
            let intervals: Vec<_> = recent.map(|interval| TrafficInterval { latency: Vec::new(), ..*interval }).collect();
            (!intervals.is_empty()).then(|| ComponentTraffic { component: id.clone(), intervals })
        };
        let mut components: Vec<_> = listed.filter_map(recent).collect();
        components.sort_by_cached_key(|traffic| {
            Reverse(traffic.intervals.iter().fold((0, 0), |sum, interval| (sum.0 + interval.errors, sum.1 + interval.requests)))
        });
        components.truncate(TRAFFIC_OVERVIEW_COMPONENTS_MAX);
        components
    }

    fn forget_before(&mut self, time: Time) {
        self.intervals.retain(|_, intervals| {
            intervals.drain(..intervals.partition_point(|interval| interval.at < time));
            if intervals.capacity() > 2 * intervals.len() {
                intervals.shrink_to_fit();
            }
            !intervals.is_empty()
        });
    }
}

/// The buckets of the gateway, whose bounds are in seconds, as those of the API.
pub fn latency_buckets(durations: &[(f64, u64)]) -> Vec<LatencyBucket> {
    // Bounds are between 50 µs and 30 s.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let micros = |seconds: f64| seconds.is_finite().then_some((seconds * 1e6).round() as u64);
    let lower = std::iter::once(0).chain(durations.iter().filter_map(|(bound, _)| micros(*bound)));
    let buckets = lower.zip(durations).filter(|(_, (_, count))| *count > 0);
    buckets.map(|(above_micros, (bound, count))| LatencyBucket { above_micros, up_to_micros: micros(*bound), count: *count }).collect()
}

fn interval_start(millis: u64) -> Time {
    Time(Timestamp(millis - millis % TrafficInterval::LENGTH_MS))
}

fn growth(before: Option<&ComponentStats>, total: &ComponentStats, at: Time) -> TrafficInterval {
    let mut grown = total.clone();
    if let Some(before) = before {
        grown.requests -= before.requests;
        grown.duration_sum = grown.duration_sum.saturating_sub(before.duration_sum);
        for ((_, count), (_, earlier)) in grown.durations.iter_mut().zip(&before.durations) {
            *count = count.saturating_sub(*earlier);
        }
    }
    TrafficInterval {
        at,
        requests: grown.requests,
        // The counters are not read at one instant.
        errors: total.errors().saturating_sub(before.map_or(0, ComponentStats::errors)).min(grown.requests),
        duration_micros: u64::try_from(grown.duration_sum.as_micros()).unwrap_or(u64::MAX),
        latency: latency_buckets(&grown.durations),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn counters(component: &str, requests: u64, errors: u64) -> ComponentStats {
        ComponentStats {
            durations: vec![(0.001, requests - errors), (f64::INFINITY, errors)],
            duration_sum: Duration::from_millis(requests),
            ..crate::telemetry::component_stats(component, requests, &[(model::outcome::Cause::Trap, errors)])
        }
    }

    fn of_app(app: &str) -> TrafficQuery {
        TrafficQuery { app: Some(app.parse().expect("an id")), namespace: None }
    }

    /// `expected` has the second, the requests and the errors of each interval.
    #[track_caller]
    fn check(history: &TrafficHistory, query: &TrafficQuery, second: u64, expected: &[(u64, u64, u64)]) {
        let intervals = history.read(query, Timestamp(second * 1_000)).into_iter().flat_map(|traffic| traffic.intervals);
        let found: Vec<_> = intervals.map(|interval| (interval.at.millis() / 1_000, interval.requests, interval.errors)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn keeps_intervals_with_requests_for_fifteen_minutes() {
        let mut history = TrafficHistory::default();
        let mut record = |second: u64, requests, errors| {
            history.record(&[counters("hello/web", requests, errors), counters("idle/web", 0, 0)], Timestamp(second * 1_000));
        };
        record(2, 3, 0);
        record(7, 5, 1);
        record(12, 5, 1);
        record(102, 9, 4);
        check(&history, &of_app("hello"), 102, &[(0, 5, 1), (100, 4, 3)]);
        check(&history, &of_app("idle"), 102, &[]);
        check(&history, &TrafficQuery::default(), 102, &[(100, 4, 3)]);
        check(&history, &TrafficQuery { app: None, namespace: Some("team".parse().expect("a name")) }, 102, &[]);
        let last = &history.read(&of_app("hello"), Timestamp(102_000))[0].intervals[1];
        assert_eq!((last.duration_micros, last.latency.iter().map(|bucket| bucket.count).collect()), (4_000, vec![1, 3]));
        assert_eq!(history.totals.len(), 1, "nothing is kept of a component without requests");

        history.record(&[counters("hello/web", 9, 4)], Timestamp(912_000));
        check(&history, &of_app("hello"), 912, &[(100, 4, 3)]);
        history.record(&[], Timestamp(1_012_000));
        assert!(history.totals.is_empty() && history.intervals.is_empty());
    }

    #[test]
    fn survives_counters_and_a_clock_that_go_back() {
        let mut history = TrafficHistory::default();
        history.record(&[counters("hello/web", 9, 4)], Timestamp(20_000));
        history.record(&[counters("hello/web", 2, 0)], Timestamp(30_000));
        history.record(&[counters("hello/web", 3, 0)], Timestamp(10_000));
        history.record(&[], Timestamp(40_000));
        history.record(&[counters("hello/web", 7, 0)], Timestamp(50_000));
        check(&history, &of_app("hello"), 50, &[(20, 9, 4), (30, 3, 0), (50, 7, 0)]);
    }

    #[test]
    fn many_busy_components_shorten_the_history() {
        const COMPONENTS: usize = TRAFFIC_INTERVALS_MAX / 2;
        let mut history = TrafficHistory::default();
        for round in 1..=3 {
            let busy = |number| counters(&format!("app-{number:06}/web"), round, if number == COMPONENTS { round } else { 0 });
            history.record(&(1..=COMPONENTS).map(busy).collect::<Vec<_>>(), Timestamp(round * 10_000));
        }
        check(&history, &of_app("app-000001"), 30, &[(20, 1, 0), (30, 1, 0)]);
        let overview = history.read(&TrafficQuery::default(), Timestamp(30_000));
        assert_eq!((overview.len(), overview[0].intervals[0].errors), (TRAFFIC_OVERVIEW_COMPONENTS_MAX, 1), "errors come first");
    }

    #[test]
    fn latency_buckets_have_both_bounds_and_skip_empty_ones() {
        let bucket = |above_micros, up_to_micros, count| LatencyBucket { above_micros, up_to_micros, count };
        let latency = latency_buckets(&[(0.000_05, 0), (0.000_1, 3), (0.002_5, 0), (f64::INFINITY, 1)]);
        assert_eq!(latency, [bucket(50, Some(100), 3), bucket(2_500, None, 1)]);
    }
}
