//! Starts and stops the tasks that export spans and logs.

use std::sync::Arc;

use logs::LogStore;
use prometheus_client::registry::Registry;
use tokio::{task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::LAST_EXPORT_MAX,
    telemetry::{
        log_export::LogExporter,
        metrics::{LogExportMetrics, SpanMetrics},
        otlp::settings::OtlpSettings,
        spans::Spans,
    },
};

/// The running exporters. They outlive the other tasks of the worker, to send what those record last.
pub struct Exporters {
    pub spans: Option<Spans>,
    logs: Arc<LogStore>,
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Exporters {
    pub fn start(settings: &OtlpSettings, node: &str, logs: Arc<LogStore>, registry: &mut Registry) -> Self {
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        let spans = settings.traces.as_ref().map(|settings| {
            let (spans, exporter) = Spans::new(settings, node);
            registry.register_collector(Box::new(SpanMetrics { counts: spans.counts().clone() }));
            tasks.spawn(exporter.run(stop.clone()));
            spans
        });
        if let Some(settings) = &settings.logs {
            registry.register_collector(Box::new(LogExportMetrics { logs: logs.clone() }));
            for queue in logs.export_queues().values() {
                tasks.spawn(LogExporter::new(settings, node, queue.clone()).run(stop.clone()));
            }
        }
        Self { spans, logs, tasks, stop }
    }

    /// Sends the remaining spans and log lines, for a limited time.
    pub async fn finish(self) {
        if self.tasks.is_empty() {
            return;
        }
        let finished = async move {
            self.logs.flush().await;
            self.stop.cancel();
            self.tasks.join_all().await;
        };
        if timeout(LAST_EXPORT_MAX, finished).await.is_err() {
            tracing::warn!("the last export timed out; unsent spans are dropped, and unsent log lines stay on disk");
        }
    }
}
