//! Starts and ends the task that exports spans.

use prometheus_client::registry::Registry;
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    limits::LAST_SPANS_MAX,
    telemetry::{
        metrics::SpanMetrics,
        spans::{Spans, TraceSettings},
    },
};

/// The span exporter.
pub struct Tracing {
    pub spans: Spans,
    exporter: AbortOnDropHandle<()>,
    stop: CancellationToken,
}

impl Tracing {
    pub fn start(settings: &TraceSettings, node: &str, registry: &mut Registry) -> Self {
        let (spans, exporter) = Spans::new(settings, node);
        registry.register_collector(Box::new(SpanMetrics { counts: spans.counts().clone() }));
        let stop = CancellationToken::new();
        Self { spans, exporter: AbortOnDropHandle::new(tokio::spawn(exporter.run(stop.clone()))), stop }
    }

    /// Sends the remaining spans, for a limited time.
    pub async fn end(tracing: Option<Self>) {
        let Some(Self { exporter, stop, .. }) = tracing else { return };
        stop.cancel();
        if timeout(LAST_SPANS_MAX, exporter).await.is_err() {
            tracing::warn!(waited.ms = LAST_SPANS_MAX.as_millis(), "dropped the last spans");
        }
    }
}
