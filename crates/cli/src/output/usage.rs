//! Rates between two readings of the usage counters. Never negative, also after a process restarted. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::v1::{ComponentCounts, ComponentUsage, InstanceUsage, LatencyBucket, NodeUsage, ProcessUsage, TopView};
use model::id::ComponentId;
use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentRates {
    /// Seconds between the readings.
    pub window_seconds: f64,
    pub cpu_cores: f64,
    pub requests_per_second: f64,
    /// Failed requests.
    pub errors_per_second: f64,
    /// The latency bucket that contains the median; none without a request. A bucket, because an interpolated value
    /// would be a latency that no request had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50: Option<LatencyBucket>,
    /// The latency bucket that contains the 95th percentile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95: Option<LatencyBucket>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRates {
    /// Seconds between the readings.
    pub window_seconds: f64,
    pub worker_cpu_cores: f64,
    pub control_plane_cpu_cores: f64,
    pub requests_per_second: f64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceRates {
    /// Seconds between the readings.
    pub window_seconds: f64,
    /// Requests assigned to the instance.
    pub requests_per_second: f64,
}

/// A reading with the rates since the previous one.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct WithRates<U, R> {
    #[serde(flatten)]
    pub usage: U,
    pub rates: R,
}

pub fn window(before: &TopView, now: &TopView) -> Duration {
    Duration::from_millis(now.at.0.millis_since(before.at.0))
}

/// The time between the readings of `node`: asking thousands of nodes takes seconds.
fn window_of(node: &str, before: &TopView, now: &TopView) -> Duration {
    let own = before.read_at.get(node).zip(now.read_at.get(node));
    own.map_or_else(|| window(before, now), |(before, now)| Duration::from_millis(now.0.millis_since(before.0)))
}

/// Per component and node.
pub fn components(before: &TopView, now: &TopView) -> Vec<WithRates<ComponentUsage, ComponentRates>> {
    let earlier: BTreeMap<_, _> = before.components.iter().map(|usage| ((&usage.component, &usage.node), usage)).collect();
    let rated = now.components.iter().map(|usage| {
        let same = earlier.get(&(&usage.component, &usage.node)).filter(|before| before.since == usage.since).copied();
        WithRates { usage: usage.clone(), rates: component_rates(same, usage, window_of(&usage.node, before, now)) }
    });
    rated.collect()
}

/// Summed over all nodes, sorted by name.
pub fn apps(before: &TopView, now: &TopView) -> Vec<WithRates<ComponentUsage, ComponentRates>> {
    let key = |usage: &ComponentUsage| (usage.component.clone(), usage.node.clone(), usage.since.0);
    let counting: BTreeSet<_> = now.components.iter().map(key).collect();
    // Excludes workers that restarted or do not answer now from the previous reading as well.
    let earlier = sum_over_nodes(before.components.iter().filter(|usage| counting.contains(&key(usage))));
    let earlier: BTreeMap<_, _> = earlier.iter().map(|usage| (&usage.component, usage)).collect();
    let mut of_nodes: BTreeMap<ComponentId, Vec<ComponentRates>> = BTreeMap::new();
    components(before, now).into_iter().for_each(|one| of_nodes.entry(one.usage.component).or_default().push(one.rates));
    let rated = sum_over_nodes(&now.components).into_iter().map(|usage| {
        let sum = |rate: fn(&ComponentRates) -> f64| of_nodes[&usage.component].iter().map(rate).sum();
        let rates = ComponentRates {
            cpu_cores: sum(|rates| rates.cpu_cores),
            requests_per_second: sum(|rates| rates.requests_per_second),
            errors_per_second: sum(|rates| rates.errors_per_second),
            ..component_rates(earlier.get(&usage.component).copied(), &usage, window(before, now))
        };
        WithRates { usage, rates }
    });
    rated.collect()
}

/// One entry per component, since the first worker started to count.
pub fn sum_over_nodes<'a>(usages: impl IntoIterator<Item = &'a ComponentUsage>) -> Vec<ComponentUsage> {
    let mut all: BTreeMap<&ComponentId, ComponentUsage> = BTreeMap::new();
    for usage in usages {
        let Some(sum) = all.get_mut(&usage.component) else {
            all.insert(&usage.component, usage.clone());
            continue;
        };
        sum.since = sum.since.min(usage.since);
        sum.counts = sum.counts.and(usage.counts);
        for bucket in &usage.latency {
            match sum.latency.iter_mut().find(|known| known.up_to_micros == bucket.up_to_micros) {
                Some(known) => known.count += bucket.count,
                None => sum.latency.push(*bucket),
            }
        }
        sum.latency.sort_by_key(|bucket| bucket.above_micros);
    }
    all.into_values().collect()
}

pub fn average_rates(usage: &ComponentUsage, now: &TopView) -> ComponentRates {
    component_rates(None, usage, Duration::from_millis(now.at.0.millis_since(usage.since.0)))
}

fn component_rates(before: Option<&ComponentUsage>, now: &ComponentUsage, window: Duration) -> ComponentRates {
    let grown = |count: fn(&ComponentCounts) -> u64| count(&now.counts).saturating_sub(before.map_or(0, |before| count(&before.counts)));
    let buckets = bucket_growth(before.map_or(&[], |before| before.latency.as_slice()), &now.latency);
    ComponentRates {
        window_seconds: window.as_secs_f64(),
        cpu_cores: per_second(grown(|counts| counts.cpu_micros), window) / 1e6,
        requests_per_second: per_second(grown(|counts| counts.requests), window),
        errors_per_second: per_second(grown(|counts| counts.errors), window),
        p50: quantile(&buckets, 50),
        p95: quantile(&buckets, 95),
    }
}

pub fn nodes(before: &TopView, now: &TopView) -> Vec<WithRates<NodeUsage, NodeRates>> {
    let servers_window = window(before, now);
    let rated = now.nodes.iter().map(|usage| {
        let window = window_of(&usage.node, before, now);
        let earlier = before.nodes.iter().find(|before| before.node == usage.node);
        let same = earlier.and_then(|before| before.serving).filter(|before| usage.serving.is_some_and(|now| now.since == before.since));
        let requests = usage.serving.map_or(0, |now| now.requests).saturating_sub(same.map_or(0, |before| before.requests));
        let worker = usage.worker.map_or(0.0, |now| cpu_cores(earlier.and_then(|before| before.worker), now, window));
        let rates = NodeRates {
            window_seconds: window.as_secs_f64(),
            worker_cpu_cores: worker,
            control_plane_cpu_cores: usage
                .control_plane
                .map_or(0.0, |now| cpu_cores(earlier.and_then(|before| before.control_plane), now, servers_window)),
            requests_per_second: per_second(requests, window),
        };
        WithRates { usage: usage.clone(), rates }
    });
    rated.collect()
}

/// A process that is new in this reading used all its time within the window.
fn cpu_cores(before: Option<ProcessUsage>, now: ProcessUsage, window: Duration) -> f64 {
    let before = before.filter(|before| before.pid == now.pid).map_or(0, |before| before.cpu_micros);
    per_second(now.cpu_micros.saturating_sub(before), window) / 1e6
}

pub fn instances(before: &TopView, now: &TopView) -> Vec<WithRates<InstanceUsage, InstanceRates>> {
    let key = |usage: &InstanceUsage| (usage.instance.clone(), usage.revision, usage.node.clone());
    let earlier: BTreeMap<_, _> = before.instances.iter().map(|usage| (key(usage), usage)).collect();
    let rated = now.instances.iter().map(|usage| {
        let window = window_of(&usage.node, before, now);
        let same = earlier.get(&key(usage)).filter(|before| before.since == usage.since);
        let requests = usage.requests.saturating_sub(same.map_or(0, |before| before.requests));
        let rates = InstanceRates { window_seconds: window.as_secs_f64(), requests_per_second: per_second(requests, window) };
        WithRates { usage: usage.clone(), rates }
    });
    rated.collect()
}

/// Counts stay far below 2^53, and one decimal is shown.
#[allow(clippy::cast_precision_loss)]
fn per_second(count: u64, window: Duration) -> f64 {
    if window.is_zero() { 0.0 } else { count as f64 / window.as_secs_f64() }
}

fn bucket_growth(before: &[LatencyBucket], now: &[LatencyBucket]) -> Vec<LatencyBucket> {
    let count = |bound| before.iter().find(|bucket| bucket.up_to_micros == bound).map_or(0, |bucket| bucket.count);
    now.iter().map(|bucket| LatencyBucket { count: bucket.count.saturating_sub(count(bucket.up_to_micros)), ..*bucket }).collect()
}

/// The bucket that contains the given percentile.
fn quantile(buckets: &[LatencyBucket], percent: u64) -> Option<LatencyBucket> {
    let all: u64 = buckets.iter().map(|bucket| bucket.count).sum();
    let mut seen = 0;
    let reached = buckets.iter().find(|bucket| {
        seen += bucket.count;
        seen > 0 && seen * 100 >= all * percent
    });
    reached.copied()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reading(second: u32, component: Value) -> TopView {
        let at = format!("2026-01-01T00:00:{second:02}.000Z");
        let mut whole = json!({"component": "hello/web", "node": "one", "since": "2026-01-01T00:00:00.000Z"});
        whole.as_object_mut().expect("an object").extend(component.as_object().expect("fields").clone());
        serde_json::from_value(json!({"at": at, "components": [whole]})).expect("valid API JSON")
    }

    fn above(bucket: Option<LatencyBucket>) -> Option<u64> {
        bucket.map(|bucket| bucket.above_micros)
    }

    #[test]
    fn computes_rates_between_readings() {
        let bucket = |above: u64, up_to: u64, count: u64| json!({"aboveMicros": above, "upToMicros": up_to, "count": count});
        let before = reading(10, json!({"requests": 100, "cpuMicros": 1_000_000, "latency": [bucket(50, 100, 100)]}));
        let now = reading(
            12,
            json!({"requests": 300, "errors": 10, "cpuMicros": 1_500_000, "latency": [bucket(50, 100, 200), bucket(1_000, 2_000, 100)]}),
        );
        let rates = components(&before, &now).remove(0).rates;
        assert_eq!((rates.window_seconds, rates.cpu_cores, rates.requests_per_second, rates.errors_per_second), (2.0, 0.25, 100.0, 5.0));
        assert_eq!((above(rates.p50), above(rates.p95)), (Some(50), Some(1_000)));
    }

    #[test]
    fn restarted_worker_counts_from_zero() {
        let before = reading(10, json!({"requests": 1_000, "latency": [{"aboveMicros": 50, "upToMicros": 100, "count": 1_000}]}));
        let restarted =
            json!({"since": "2026-01-01T00:00:11.000Z", "requests": 20, "latency": [{"aboveMicros": 50, "upToMicros": 100, "count": 20}]});
        let rates = components(&before, &reading(12, restarted)).remove(0).rates;
        assert_eq!((rates.requests_per_second, above(rates.p50)), (10.0, Some(50)));
        let backwards = components(&reading(12, json!({"requests": 9})), &reading(10, json!({"requests": 7}))).remove(0).rates;
        assert_eq!((backwards.requests_per_second, backwards.p50), (0.0, None));
    }

    #[test]
    fn sums_usage_over_nodes() {
        let of = |node: &str, since: u32, requests: u64, peak: u64| {
            let latency = json!([{"aboveMicros": 50, "upToMicros": 100, "count": requests}]);
            json!({"component": "hello/web", "node": node, "since": format!("2026-01-01T00:00:{since:02}.000Z"), "requests": requests,
                   "memoryPeakBytes": peak, "latency": latency})
        };
        let reading = |second: u32, components: Value| -> TopView {
            serde_json::from_value(json!({"at": format!("2026-01-01T00:00:{second:02}.000Z"), "components": components}))
                .expect("valid API JSON")
        };
        // The worker of `two` restarted in between, and that of `three` no longer answers.
        let before = reading(10, json!([of("one", 3, 100, 7), of("two", 1, 900, 9), of("three", 1, 500, 1)]));
        let now = reading(12, json!([of("one", 3, 300, 7), of("two", 11, 20, 5)]));
        let rows = apps(&before, &now);
        let [row] = rows.as_slice() else { panic!("one component: {rows:?}") };
        assert_eq!((row.rates.requests_per_second, above(row.rates.p50)), (110.0, Some(50)));
        assert_eq!((row.usage.counts.requests, row.usage.counts.memory_peak_bytes, row.usage.latency.len()), (320, 7, 1));
        assert_eq!(row.usage.since, now.components[0].since, "the earliest start");
    }

    #[test]
    fn restarted_process_counts_from_zero() {
        let process = |pid, cpu_micros| ProcessUsage { pid, cpu_micros, resident_bytes: 0, anonymous_bytes: 0 };
        let second = Duration::from_secs(1);
        assert_eq!(cpu_cores(Some(process(7, 5_000_000)), process(7, 5_500_000), second), 0.5);
        assert_eq!(cpu_cores(Some(process(7, 5_000_000)), process(8, 250_000), second), 0.25);
        assert_eq!(cpu_cores(None, process(8, 250_000), Duration::ZERO), 0.0);
    }

    #[test]
    fn quantile_returns_the_bucket_it_reaches() {
        let bucket = |above_micros, count| LatencyBucket { above_micros, up_to_micros: Some(above_micros * 5), count };
        let check = |buckets: &[LatencyBucket], p50, p95| {
            assert_eq!((above(quantile(buckets, 50)), above(quantile(buckets, 95))), (p50, p95), "{buckets:?}");
        };
        check(&[], None, None);
        check(&[bucket(1, 0)], None, None);
        check(&[bucket(1, 0), bucket(5, 1), bucket(25, 0)], Some(5), Some(5));
        check(&[bucket(1, 1), bucket(5, 1)], Some(1), Some(5));
        check(&[bucket(1, 95), bucket(5, 5)], Some(1), Some(1));
        check(&[bucket(1, 94), bucket(5, 6)], Some(1), Some(5));
    }

    #[test]
    fn rates_of_a_large_cluster_refer_to_the_times_of_each_node() {
        let time = |second: u32| format!("2026-01-01T00:00:{second:02}.000Z");
        let reading = |[first, last]: [u32; 2]| -> TopView {
            let usage = |node, second: u32| json!({"component": "hello/web", "node": node, "since": time(0), "requests": 10 * second});
            let components = [usage("first", first), usage("last", last)];
            let view = json!({"at": time(last), "components": components, "readAt": {"first": time(first), "last": time(last)}});
            serde_json::from_value(view).expect("valid API JSON")
        };
        let rated = apps(&reading([1, 8]), &reading([9, 10]));
        assert_eq!(rated.iter().map(|one| one.rates.requests_per_second).collect::<Vec<_>>(), [20.0]);
    }
}
