//! Prometheus metrics per component: their names and labels. A component has series from its first request or log line
//! until it is no longer assigned.

use std::{fmt, sync::Arc};

use logs::LogStore;
use model::id::ComponentId;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};
use runtime::ComponentMetricsSnapshot;

use crate::programs::engine::Engine;

pub struct ComponentMetrics<E> {
    pub engine: Arc<E>,
    pub logs: Arc<LogStore>,
}

impl<E> fmt::Debug for ComponentMetrics<E> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ComponentSeries").finish_non_exhaustive()
    }
}

/// A metric of guests: its name, its help text and where its value is.
type MetricSpec = (&'static str, &'static str, fn(&ComponentMetricsSnapshot) -> u64);

const COUNTERS: [MetricSpec; 16] = [
    ("component_requests", "Requests handled by a sandbox", |reading| reading.requests),
    ("component_sandboxes_started", "Sandboxes started", |reading| reading.instantiations),
    ("component_traps", "Guests that trapped or exited", |reading| reading.traps),
    ("component_timeouts", "Requests that timed out", |reading| reading.timeouts),
    ("component_cpu_exhausted", "Guests stopped at their CPU time limit", |reading| reading.cpu_exhausted),
    ("component_memory_denials", "Memory requests of guests that were denied", |reading| reading.memory_denials),
    ("component_slow_lane", "Guests moved to the background pool", |reading| reading.moved_to_background),
    ("component_recycled", "Reused sandboxes that were replaced", |reading| reading.recycled),
    ("component_egress_calls", "Outgoing requests of guests", |reading| reading.egress_calls),
    ("component_egress_denials", "Outgoing requests of guests that were denied", |reading| reading.egress_denials),
    ("component_health_failures", "Failed health checks", |reading| reading.health_failures),
    ("component_start_waits", "Starts of sandboxes that waited for a CPU", |reading| reading.start_waits),
    ("component_abandoned", "Requests that continued after their client disconnected", |reading| reading.abandoned),
    ("component_abandoned_ended", "Sandboxes terminated because an abandoned request did not finish", |reading| reading.abandoned_ended),
    ("component_preloads", "Images made by preloading", |reading| reading.preloads),
    ("component_preload_failures", "Attempts to preload that made no image", |reading| reading.preload_failures),
];

const GAUGES: [MetricSpec; 3] = [
    ("component_memory_held", "Memory held by the component's sandboxes", |reading| reading.memory_held_bytes),
    ("component_memory_peak", "Peak memory of one sandbox", |reading| reading.memory_peak_bytes),
    ("component_image", "Memory of the component's preloaded images", |reading| reading.image_bytes),
];

impl<E: Engine> Collector for ComponentMetrics<E> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut all = self.engine.counters();
        all.retain(|(_, reading)| *reading != ComponentMetricsSnapshot::default());
        let help = "CPU time of guests";
        let mut metric = encoder.encode_descriptor("component_cpu", help, Some(&Unit::Seconds), MetricType::Counter)?;
        for (component, reading) in &all {
            let seconds = std::time::Duration::from_nanos(reading.cpu_nanos).as_secs_f64();
            metric.encode_family(&labels_of(component))?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
        }
        for (name, help, value) in COUNTERS {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (component, reading) in &all {
                metric.encode_family(&labels_of(component))?.encode_counter::<NoLabelSet, _, f64>(&value(reading), None)?;
            }
        }
        for (name, help, value) in GAUGES {
            let mut metric = encoder.encode_descriptor(name, help, Some(&Unit::Bytes), MetricType::Gauge)?;
            for (component, reading) in &all {
                let value = i64::try_from(value(reading)).unwrap_or(i64::MAX);
                metric.encode_family(&labels_of(component))?.encode_gauge(&value)?;
            }
        }
        let help = "Dropped log lines of guests";
        let mut metric = encoder.encode_descriptor("component_log_lines_dropped", help, None, MetricType::Counter)?;
        for (component, count) in self.logs.dropped_by_component() {
            metric.encode_family(&labels_of(&component))?.encode_counter::<NoLabelSet, _, f64>(&count, None)?;
        }
        super::volume_metrics::encode(&self.engine.volumes(), &mut encoder)
    }
}

/// The labels of a component, the same three in all metrics.
fn labels_of(id: &ComponentId) -> [(&'static str, &str); 3] {
    [("namespace", id.app.namespace.as_str()), ("app", id.app.name.as_str()), ("component", id.component.as_str())]
}
