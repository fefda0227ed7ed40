//! Tables of `shoal top`, and their sort order. Pure.

use std::cmp::Reverse;

use api::v1::{ComponentCounts, ComponentUsage, InstanceUsage, LatencyBucket, NodeState, NodeUsage};
use model::id::ComponentId;

use crate::output::{
    table::Table,
    usage::{ComponentRates, InstanceRates, NodeRates, WithRates},
    views::{TableShape, bytes},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SortBy {
    /// CPU usage.
    Cpu,
    /// Memory usage.
    Memory,
    /// Requests per second.
    Requests,
}

type Component = WithRates<ComponentUsage, ComponentRates>;
type Node = WithRates<NodeUsage, NodeRates>;
type Instance = WithRates<InstanceUsage, InstanceRates>;

pub fn sort_components(rows: &mut [Component], order: Option<SortBy>) {
    match order {
        None => {}
        Some(SortBy::Cpu) => rows.sort_by(|one, other| other.rates.cpu_cores.total_cmp(&one.rates.cpu_cores)),
        Some(SortBy::Memory) => rows.sort_by_key(|row| Reverse(row.usage.counts.memory_held_bytes)),
        Some(SortBy::Requests) => rows.sort_by(|one, other| other.rates.requests_per_second.total_cmp(&one.rates.requests_per_second)),
    }
}

pub fn components(rows: &mut [Component], order: Option<SortBy>, shape: TableShape) -> Table {
    sort_components(rows, order);
    let mut table = shape.table(
        &["name", "cpu", "memory", "req/s", "failed/s", "p95", "in flight", "traps"],
        &[
            "waiting",
            "sandboxes started",
            "peak",
            "p50",
            "requests",
            "timeouts",
            "cpu limit",
            "memory limit",
            "slow",
            "recycled",
            "egress",
            "denied",
            "lost lines",
        ],
    );
    for WithRates { usage, rates } in rows {
        let counts = &usage.counts;
        let usual = [
            short_name(&usage.component),
            cores(rates.cpu_cores),
            bytes(counts.memory_held_bytes),
            rate(rates.requests_per_second),
            rate(rates.errors_per_second),
            rates.p95.map(latency_range).unwrap_or_default(),
            counts.in_flight.to_string(),
            counts.traps.to_string(),
        ];
        let wide = [
            counts.waiting.to_string(),
            counts.instantiations.to_string(),
            bytes(counts.memory_peak_bytes),
            rates.p50.map(latency_range).unwrap_or_default(),
            counts.requests.to_string(),
            counts.timeouts.to_string(),
            counts.cpu_exhausted.to_string(),
            counts.memory_denials.to_string(),
            counts.slow_lane.to_string(),
            counts.recycled.to_string(),
            counts.egress_calls.to_string(),
            counts.egress_denials.to_string(),
            counts.log_lines_dropped.to_string(),
        ];
        shape.row(&mut table, Some(&usage.component.app), usual, wide);
    }
    table
}

pub fn nodes(rows: &mut [Node], order: Option<SortBy>, shape: TableShape) -> Table {
    let cpu = |row: &Node| row.rates.worker_cpu_cores + row.rates.control_plane_cpu_cores;
    let memory = |row: &Node| {
        row.usage.control_plane.map_or(0, |process| process.resident_bytes) + row.usage.worker.map_or(0, |worker| worker.resident_bytes)
    };
    match order {
        None => {}
        // NaN is an unknown rate and comes last.
        Some(SortBy::Cpu) => rows.sort_by(|one, other| cpu(other).max(0.0).total_cmp(&cpu(one).max(0.0))),
        Some(SortBy::Memory) => rows.sort_by_key(|row| Reverse(memory(row))),
        Some(SortBy::Requests) => rows.sort_by(|one, other| other.rates.requests_per_second.total_cmp(&one.rates.requests_per_second)),
    }
    let shape = TableShape { namespaces: false, ..shape };
    let mut table = shape.table(
        &["name", "status", "cpu", "memory", "sandboxes", "req/s", "in flight", "waiting"],
        &["code", "connections", "worker cpu", "worker memory", "control cpu", "control memory", "lost lines"],
    );
    for row in &*rows {
        let WithRates { usage, rates } = row;
        let of = |value: fn(&api::v1::WorkerUsage) -> String| usage.serving.as_ref().map(value).unwrap_or_default();
        let looked = usage.control_plane.is_some() || usage.worker.is_some();
        let status = match (usage.state, usage.serving) {
            (NodeState::Ready, None) => "worker away",
            (NodeState::Ready, Some(_)) => "ready",
            (NodeState::Silent, _) => "silent",
            (NodeState::Unknown, _) => "unknown",
            (NodeState::Absent, _) => "no worker",
        };
        let usual = [
            usage.node.clone(),
            status.to_owned(),
            // The usage of a node whose server does not answer is unknown, not zero.
            if looked { cores(cpu(row)) } else { String::new() },
            if looked { bytes(memory(row)) } else { String::new() },
            of(|worker| format!("{}/{}", worker.sandboxes, worker.sandbox_slots)),
            if usage.serving.is_some() { rate(rates.requests_per_second) } else { String::new() },
            of(|worker| worker.in_flight.to_string()),
            of(|worker| worker.waiting.to_string()),
        ];
        let wide = [
            of(|worker| worker.programs_loaded.to_string()),
            of(|worker| worker.connections.to_string()),
            if usage.worker.is_some() { cores(rates.worker_cpu_cores) } else { String::new() },
            usage.worker.map(|worker| bytes(worker.resident_bytes)).unwrap_or_default(),
            if usage.control_plane.is_some() { cores(rates.control_plane_cpu_cores) } else { String::new() },
            usage.control_plane.map(|process| bytes(process.resident_bytes)).unwrap_or_default(),
            of(|worker| (worker.log_lines_dropped + worker.access_lines_dropped).to_string()),
        ];
        shape.row(&mut table, None, usual, wide);
    }
    table
}

/// CPU time is not counted per instance, so that order is the one of requests.
pub fn instances(rows: &mut [Instance], order: Option<SortBy>, shape: TableShape) -> Table {
    match order {
        None => {}
        Some(SortBy::Memory) => rows.sort_by_key(|row| Reverse(row.usage.memory_bytes)),
        Some(SortBy::Cpu | SortBy::Requests) => {
            rows.sort_by(|one, other| other.rates.requests_per_second.total_cmp(&one.rates.requests_per_second));
        }
    }
    let mut table = shape.table(&["name", "revision", "node", "memory", "req/s", "in flight", "booked", "limit"], &["requests"]);
    for WithRates { usage, rates } in rows {
        let component = &usage.instance.component;
        let usual = [
            format!("{}.{}", short_name(component), usage.instance.ordinal),
            usage.revision.to_string(),
            usage.node.clone(),
            bytes(usage.memory_bytes),
            rate(rates.requests_per_second),
            format!("{}/{}", usage.in_flight, usage.capacity),
            usage.booked_bytes.map(bytes).unwrap_or_default(),
            usage.limit_bytes.map(bytes).unwrap_or_default(),
        ];
        shape.row(&mut table, Some(&component.app), usual, [usage.requests.to_string()]);
    }
    table
}

/// Names and values for `shoal describe`: averages since counting began.
pub fn summary(usage: &ComponentUsage, rates: &ComponentRates) -> Vec<(&'static str, String)> {
    let counts = &usage.counts;
    let mut lines = vec![
        ("cpu:", format!("{} on average", cores(rates.cpu_cores))),
        ("memory in use:", format!("{}, peak per sandbox {}", bytes(counts.memory_held_bytes), bytes(counts.memory_peak_bytes))),
        (
            "traffic:",
            format!(
                "{} requests, {} req/s, {} in flight, {} waiting{}",
                counts.requests,
                rate(rates.requests_per_second),
                counts.in_flight,
                counts.waiting,
                rates
                    .p50
                    .zip(rates.p95)
                    .map(|(p50, p95)| format!(", p50 {}, p95 {}", latency_range(p50), latency_range(p95)))
                    .unwrap_or_default()
            ),
        ),
    ];
    lines.extend(error_summary(counts).map(|trouble| ("trouble:", trouble)));
    lines
}

/// The counted errors; none when there are none.
pub fn error_summary(counts: &ComponentCounts) -> Option<String> {
    let troubles = [
        (counts.errors, if counts.errors == 1 { "failed request" } else { "failed requests" }),
        (counts.traps, if counts.traps == 1 { "trap" } else { "traps" }),
        (counts.timeouts, if counts.timeouts == 1 { "timeout" } else { "timeouts" }),
        (counts.cpu_exhausted, "out of CPU time"),
        (counts.memory_denials, "memory denials"),
        (counts.egress_denials, "egress denials"),
        (counts.log_lines_dropped, "log lines dropped"),
    ];
    let parts: Vec<String> = troubles.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn short_name(component: &ComponentId) -> String {
    format!("{}/{}", component.app.name, component.component)
}

/// In thousandths of a core; empty when unknown.
fn cores(cores: f64) -> String {
    if cores.is_nan() { String::new() } else { format!("{:.0}m", cores * 1_000.0) }
}

fn rate(per_second: f64) -> String {
    if per_second >= 100.0 { format!("{per_second:.0}") } else { format!("{per_second:.1}") }
}

/// Formats the bounds as `250µs-1ms`.
#[allow(clippy::cast_precision_loss)]
fn latency_range(bucket: LatencyBucket) -> String {
    let bound = |micros: u64| match micros {
        0..1_000 => format!("{micros}µs"),
        1_000..1_000_000 => format!("{}ms", micros as f64 / 1e3),
        _ => format!("{}s", micros as f64 / 1e6),
    };
    let above = bound(bucket.above_micros);
    bucket.up_to_micros.map_or_else(|| format!(">{above}"), |up_to| format!("{above}-{}", bound(up_to)))
}

#[cfg(test)]
mod tests {
    use api::v1::TopView;
    use expect_test::{Expect, expect};
    use model::id::Timestamp;
    use serde_json::{Value, json};

    use super::*;
    use crate::output::usage;

    fn reading(second: u32, rest: Value) -> TopView {
        let mut whole = json!({"at": format!("2026-01-01T00:00:{second:02}.000Z")});
        whole.as_object_mut().expect("an object").extend(rest.as_object().expect("fields").clone());
        serde_json::from_value(whole).expect("valid API JSON")
    }

    fn component(name: &str, requests: u64, cpu: u64, held: u64) -> Value {
        json!({"component": name, "node": "one", "since": "2026-01-01T00:00:00.000Z", "requests": requests, "cpuMicros": cpu, "traps": 2,
               "instantiations": requests, "memoryHeldBytes": held, "memoryPeakBytes": 3 << 20, "inFlight": 1,
               "latency": [{"aboveMicros": 50, "upToMicros": 100, "count": requests}]})
    }

    fn check(table: &Table, expected: Expect) {
        expected.assert_eq(&table.render(None));
    }

    fn shape(wide: bool) -> TableShape {
        TableShape { wide, namespaces: false, now: Timestamp(0) }
    }

    #[test]
    fn sorts_components() {
        let before = reading(10, json!({"components": [component("hello/web", 0, 0, 0), component("spin/web", 0, 0, 0)]}));
        let now = reading(
            12,
            json!({"components": [component("hello/web", 300, 200_000, 2 << 20), component("spin/web", 9, 2_000_000, 1 << 20)]}),
        );
        let mut rows = usage::components(&before, &now);
        check(
            &components(&mut rows, None, shape(false)),
            expect![[r#"
                NAME        CPU     MEMORY   REQ/S   FAILED/S   P95          IN FLIGHT   TRAPS
                hello/web   100m    2Mi      150     0.0        50µs-100µs   1           2
                spin/web    1000m   1Mi      4.5     0.0        50µs-100µs   1           2"#]],
        );
        let first =
            |order, rows: &mut [Component]| components(rows, Some(order), shape(true)).render(None).lines().nth(1).map(str::to_owned);
        assert!(first(SortBy::Cpu, &mut rows).is_some_and(|line| line.starts_with("spin")));
        assert!(first(SortBy::Memory, &mut rows).is_some_and(|line| line.starts_with("hello")));
        assert!(first(SortBy::Requests, &mut rows).is_some_and(|line| line.starts_with("hello")));
        let lines: Vec<String> =
            summary(&rows[0].usage, &rows[0].rates).into_iter().map(|(name, value)| format!("{name} {value}\n")).collect();
        expect![[r#"
            cpu: 100m on average
            memory in use: 2Mi, peak per sandbox 3Mi
            traffic: 300 requests, 150 req/s, 1 in flight, 0 waiting, p50 50µs-100µs, p95 50µs-100µs
            trouble: 2 traps
        "#]]
        .assert_eq(&lines.concat());
    }

    #[test]
    fn formats_latency_buckets() {
        let formatted = |above_micros, up_to_micros| latency_range(LatencyBucket { above_micros, up_to_micros, count: 1 });
        assert_eq!(formatted(0, Some(50)), "0µs-50µs");
        assert_eq!(formatted(500, Some(1_000)), "500µs-1ms");
        assert_eq!(formatted(2_500, Some(5_000)), "2.5ms-5ms");
        assert_eq!(formatted(1_000_000, Some(5_000_000)), "1s-5s");
        assert_eq!(formatted(30_000_000, None), ">30s");
    }

    #[test]
    fn node_table_shows_processes_and_missing_worker() {
        let process = |pid: u32, cpu: u64| json!({"pid": pid, "cpuMicros": cpu, "residentBytes": 20 << 20, "anonymousBytes": 5 << 20});
        let serving = |requests: u64| {
            json!({"since": "2026-01-01T00:00:00.000Z", "sandboxes": 3, "sandboxSlots": 1000, "programsLoaded": 2, "connections": 64,
                   "requests": requests, "inFlight": 3, "waiting": 0, "logLinesDropped": 0, "accessLinesDropped": 0})
        };
        let node = |cpu: u64, requests: u64| json!({"nodes": [{"node": "one", "state": "ready", "controlPlane": process(1, cpu), "worker": process(2, cpu * 2), "serving": serving(requests)}]});
        let before = reading(10, node(1_000_000, 10));
        let now = reading(11, node(1_100_000, 1_010));
        check(
            &nodes(&mut usage::nodes(&before, &now), None, shape(true)),
            expect![[r#"
            NAME   STATUS   CPU    MEMORY   SANDBOXES   REQ/S   IN FLIGHT   WAITING   CODE   CONNECTIONS   WORKER CPU   WORKER MEMORY   CONTROL CPU   CONTROL MEMORY   LOST LINES
            one    ready    300m   40Mi     3/1000      1000    3           0         2      64            200m         20Mi            100m          20Mi             0"#]],
        );
        let away = reading(12, json!({"nodes": [{"node": "one", "state": "ready", "controlPlane": process(1, 1_100_000)}]}));
        check(
            &nodes(&mut usage::nodes(&now, &away), None, shape(false)),
            expect![[r#"
            NAME   STATUS        CPU   MEMORY   SANDBOXES   REQ/S   IN FLIGHT   WAITING
            one    worker away   0m    20Mi     -           -       -           -"#]],
        );
        let elsewhere = |requests: u64| json!({"nodes": [{"node": "two", "state": "ready", "serving": serving(requests)}]});
        let before = reading(10, elsewhere(10));
        let now = reading(11, elsewhere(20));
        check(
            &nodes(&mut usage::nodes(&before, &now), None, shape(false)),
            expect![[r#"
            NAME   STATUS   CPU   MEMORY   SANDBOXES   REQ/S   IN FLIGHT   WAITING
            two    ready    -     -        3/1000      10.0    3           0"#]],
        );
    }

    /// Tables with long names and figures fit a terminal with 80 columns.
    #[test]
    fn default_columns_fit_80_characters() {
        let usage = json!({"since": "2026-01-01T00:00:00.000Z", "sandboxes": 888, "sandboxSlots": 1000, "programsLoaded": 20, "connections": 6400,
                           "requests": 99_999, "inFlight": 1_000, "waiting": 1_024, "logLinesDropped": 0, "accessLinesDropped": 0});
        let process = json!({"pid": 1, "cpuMicros": 1_000_000, "residentBytes": 1_500 << 20, "anonymousBytes": 5 << 20});
        let node = json!({"node": "worker-eu-12", "state": "ready", "controlPlane": process, "worker": process, "serving": usage});
        let read = |second| {
            reading(second, json!({"nodes": [node], "components": [component("storefront/checkout", 99_999, 4_000_000, 1_500 << 20)]}))
        };
        let before = read(10);
        let now = read(11);
        for table in [
            nodes(&mut usage::nodes(&before, &now), None, shape(false)),
            components(&mut usage::components(&before, &now), None, shape(false)),
        ] {
            let text = table.render(Some(80));
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        }
    }

    #[test]
    fn instance_table_shows_load() {
        let instance = |requests: u64| {
            json!({"instances": [{"instance": "team/hello/web.2", "revision": 3, "node": "one", "since": "2026-01-01T00:00:00.000Z",
                                  "requests": requests, "inFlight": 7, "capacity": 100, "memoryBytes": 1_048_576}]})
        };
        let rows = &mut usage::instances(&reading(10, instance(5)), &reading(11, instance(25)));
        check(
            &instances(rows, Some(SortBy::Cpu), TableShape { namespaces: true, ..shape(false) }),
            expect![[r#"
                NAMESPACE   NAME          REVISION   NODE   MEMORY   REQ/S   IN FLIGHT   BOOKED   LIMIT
                team        hello/web.2   r3         one    1Mi      20.0    7/100       -        -"#]],
        );
    }
}
