//! Prometheus metrics of the Volumes that this node has attached. The servers report their size.

use std::{fmt, sync::Arc};

use model::id::ComponentId;
use prometheus_client::{
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};
use runtime::SharedVolume;
use volume::Usage;

/// Its name, its help text and where its value is.
type GaugeSpec = (&'static str, &'static str, fn(&Usage) -> u64);

const GAUGES: [GaugeSpec; 2] = [
    ("volume_uncommitted", "File contents that wait for their commit", |usage| usage.uncommitted_bytes),
    ("volume_cached", "File contents in the cache of the owner", |usage| usage.cached_bytes),
];

pub(super) fn encode(volumes: &[(ComponentId, Arc<SharedVolume>)], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut all = Vec::new();
    for (component, shared) in volumes {
        let labels = [
            ("namespace", component.app.namespace.as_str()),
            ("volume", shared.name().as_str()),
            ("app", component.app.name.as_str()),
            ("component", component.component.as_str()),
        ];
        all.extend(shared.volume().usage().ok().map(|usage| (labels, usage)));
    }
    // A replaced revision may not have noticed its successor yet.
    all.reverse();
    all.dedup_by_key(|(labels, _)| *labels);
    for (name, help, value) in GAUGES {
        let mut metric = encoder.encode_descriptor(name, help, Some(&Unit::Bytes), MetricType::Gauge)?;
        for (labels, usage) in &all {
            metric.encode_family(labels)?.encode_gauge(&i64::try_from(value(usage)).unwrap_or(i64::MAX))?;
        }
    }
    let mut metric =
        encoder.encode_descriptor("volume_gate_waits", "Times that output has waited for a commit", None, MetricType::Counter)?;
    for (labels, usage) in &all {
        metric.encode_family(labels)?.encode_counter::<NoLabelSet, _, f64>(&usage.gate_waits, None)?;
    }
    let help = "Time that output has waited for commits";
    let mut metric = encoder.encode_descriptor("volume_gate_wait", help, Some(&Unit::Seconds), MetricType::Counter)?;
    for (labels, usage) in &all {
        metric.encode_family(labels)?.encode_counter::<NoLabelSet, _, f64>(&usage.gate_wait.as_secs_f64(), None)?;
    }
    Ok(())
}
