//! Prometheus metrics that are read from other parts of the worker: sandboxes, programs, spans, dropped log lines,
//! memory. Owns their names.

use std::{fmt, sync::Arc};

use logs::{DropReason, ExportCounts, LogStore};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};
use runtime::Runtime;

use crate::{
    programs::{Programs, engine::Engine},
    telemetry::spans::SpanCounts,
    worker_identity::WorkerIdentity,
};

/// Metrics of the log store and the process.
#[derive(Debug)]
pub struct ProcessMetrics {
    pub logs: Arc<LogStore>,
    pub identity: WorkerIdentity,
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        counter(&mut encoder, "worker_log_lines_dropped", "Dropped log lines of guests", self.logs.dropped())?;
        counter(&mut encoder, "worker_access_lines_dropped", "Dropped access log lines", self.logs.access_dropped())?;
        let help = "Expiry of the worker's certificate, in seconds since 1970";
        gauge(&mut encoder, "worker_certificate_not_after", help, Some(&Unit::Seconds), self.identity.certified_until_seconds())?;
        gauge(&mut encoder, "worker_resident_memory", "Resident memory of the worker", Some(&Unit::Bytes), resident_bytes())
    }
}

/// Metrics of span export.
#[derive(Debug)]
pub struct SpanMetrics {
    pub counts: Arc<SpanCounts>,
}

impl Collector for SpanMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        counter(&mut encoder, "worker_spans_sent", "Spans accepted by the collector", self.counts.sent())?;
        counter(
            &mut encoder,
            "worker_spans_dropped",
            "Spans dropped because the queue was full or the collector failed",
            self.counts.dropped(),
        )
    }
}

/// Metrics of log export, by the kind of line.
#[derive(Debug)]
pub struct LogExportMetrics {
    pub logs: Arc<LogStore>,
}

impl Collector for LogExportMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut family = |name: &str, help: &str, metric_type: MetricType, select: fn(ExportCounts) -> u64| -> fmt::Result {
            let mut metric = encoder.encode_descriptor(name, help, None, metric_type)?;
            for (kind, queue) in self.logs.export_queues() {
                let labels = [("kind", kind.as_str())];
                let value = select(queue.counts());
                let mut series = metric.encode_family(&labels)?;
                match metric_type {
                    MetricType::Counter => series.encode_counter::<NoLabelSet, _, f64>(&value, None)?,
                    _ => series.encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX))?,
                }
            }
            Ok(())
        };
        family("worker_log_export_sent", "Log lines accepted by the collector", MetricType::Counter, |counts| counts.sent)?;
        family("worker_log_export_dropped", "Log lines that will not reach the collector", MetricType::Counter, |counts| counts.dropped)?;
        family("worker_log_export_pending", "Log lines waiting for export", MetricType::Gauge, |counts| counts.pending)?;
        let help = "Log lines that will not reach the collector, by reason";
        let mut metric = encoder.encode_descriptor("worker_log_export_dropped_by_reason", help, None, MetricType::Counter)?;
        for (kind, queue) in self.logs.export_queues() {
            for reason in DropReason::ALL {
                let labels = [("kind", kind.as_str()), ("reason", reason.as_str())];
                metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&queue.dropped(reason), None)?;
            }
        }
        Ok(())
    }
}

/// The number of loaded programs.
pub struct ProgramMetrics<E: Engine> {
    pub programs: Arc<Programs<E>>,
}

impl<E: Engine> fmt::Debug for ProgramMetrics<E> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.programs.fmt(out)
    }
}

impl<E: Engine> Collector for ProgramMetrics<E> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        gauge(&mut encoder, "worker_programs_loaded", "Loaded programs", None, self.programs.loaded() as u64)
    }
}

/// Metrics of the sandbox runtime.
pub struct SandboxMetrics {
    pub runtime: Arc<Runtime>,
}

impl fmt::Debug for SandboxMetrics {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SandboxFigures").finish_non_exhaustive()
    }
}

impl Collector for SandboxMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let figures = self.runtime.metrics();
        let out = &mut encoder;
        gauge(out, "worker_sandbox_slots", "Limit of concurrent sandboxes", None, figures.slots.into())?;
        gauge(out, "worker_sandboxes", "Live sandboxes", None, figures.sandboxes_live.into())?;
        gauge(out, "worker_sandboxes_kept", "Idle sandboxes kept for the next request", None, figures.sandboxes_kept.into())?;
        counter(out, "worker_sandboxes_recycled", "Reused sandboxes replaced although they still worked", figures.recycled)?;
        counter(out, "worker_sandboxes_started", "Sandboxes started", figures.instantiations)?;
        counter(out, "worker_traps", "Guests that trapped or exited", figures.traps)?;
        counter(out, "worker_timeouts", "Requests that timed out", figures.timeouts)?;
        counter(out, "worker_memory_denials", "Memory requests of guests beyond their limit", figures.memory_denials)?;
        counter(
            out,
            "worker_instance_memory_refusals",
            "Requests rejected at the memory limit of their instance",
            figures.instance_memory_refusals,
        )?;
        let memory = self.runtime.memory();
        gauge(out, "worker_node_memory_capacity", "Memory that all sandboxes may hold", Some(&Unit::Bytes), memory.capacity_bytes)?;
        gauge(out, "worker_node_memory_held", "Memory that all sandboxes hold", Some(&Unit::Bytes), memory.held_bytes)?;
        counter(out, "worker_node_memory_refusals", "Sandboxes that did not start because the node had no memory", memory.refusals)?;
        counter(
            out,
            "worker_node_memory_ended",
            "Running sandboxes terminated because they exceeded their reservation and the node was out of memory",
            memory.ended,
        )?;
        counter(out, "worker_cpu_exhausted", "Guests stopped at their CPU time limit", figures.cpu_exhausted)?;
        counter(out, "worker_host_limits", "Guests that reached a host limit", figures.host_limits)?;
        counter(out, "worker_slow_lane", "Guests that ran in the background pool", figures.moved_to_background)?;
        counter(out, "worker_slots_exhausted", "Requests rejected because all sandbox slots were in use", figures.exhaustions)?;
        counter(out, "worker_bad_responses", "Guests with a missing or invalid response", figures.bad_responses)?;
        counter(out, "worker_sandbox_start_failures", "Sandboxes that failed to start", figures.start_failures)?;
        counter(out, "worker_overruns", "Guests stopped because they kept running after their response", figures.overruns)?;
        gauge(out, "worker_tasks", "Background tasks of guests", None, figures.tasks as u64)?;
        if let Some(pool) = figures.pool {
            let warm = u64::try_from(pool.warm_bytes).unwrap_or(u64::MAX);
            gauge(out, "worker_pool_memories", "Memory slots of the pool in use", None, pool.memories as u64)?;
            gauge(out, "worker_pool_warm", "Memory kept for the next sandbox", Some(&Unit::Bytes), warm)?;
        }
        let buckets: Vec<(f64, u64)> = figures.instantiation.buckets.to_vec();
        let count = buckets.iter().map(|(_, count)| count).sum();
        out.encode_descriptor("worker_instantiation", "Time to start a sandbox", Some(&Unit::Seconds), MetricType::Histogram)?
            .encode_histogram::<NoLabelSet>(figures.instantiation.sum_seconds, count, &buckets, None)
    }
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    encoder.encode_descriptor(name, help, None, MetricType::Counter)?.encode_counter::<NoLabelSet, _, f64>(&value, None)
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, unit: Option<&Unit>, value: u64) -> fmt::Result {
    let value = i64::try_from(value).unwrap_or(i64::MAX);
    encoder.encode_descriptor(name, help, unit, MetricType::Gauge)?.encode_gauge(&value)
}

/// Resident memory of this process; zero where procfs does not show it.
fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").ok().and_then(|text| text.split(' ').nth(1)?.parse::<u64>().ok());
    pages.unwrap_or(0) * rustix::param::page_size() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prometheus_client::registry::Registry;

    use super::*;
    use crate::worker_metrics::WorkerMetrics;

    #[test]
    fn encodes_worker_metrics() {
        let directory = tempfile::tempdir().unwrap();
        let config = logs::LogConfig::new(directory.path().to_owned(), "one".into(), crate::LogRate::standard());
        let mut registry = Registry::default();
        WorkerMetrics::register(&mut registry).compiled(Duration::from_millis(300));
        crate::tests::identify(directory.path());
        let identity = WorkerIdentity::read(&crate::directories::Directories::new(directory.path())).unwrap();
        let until = format!("worker_certificate_not_after_seconds {}\n", identity.certified_until_seconds());
        registry.register_collector(Box::new(ProcessMetrics { logs: Arc::new(LogStore::start(config).unwrap()), identity }));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let shown =
            ["worker_compile_seconds_bucket{le=\"0.5\"} 1", "worker_log_lines_dropped_total 0", "worker_resident_memory_bytes ", &until];
        for line in shown {
            assert!(text.contains(line), "`{line}` is not in\n{text}");
        }
        assert!(!text.contains("worker_resident_memory_bytes 0\n"));
    }
}
