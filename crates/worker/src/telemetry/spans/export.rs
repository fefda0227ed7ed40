//! Sends spans to the collector in batches, with the retries of OTLP/HTTP. Spans that the collector does not accept in the end are
//! dropped and counted.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use outbound::RequestError;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    otlp,
    span::{Span, SpanCounts},
};
use crate::{
    limits::{SPAN_ATTEMPTS_MAX, SPAN_BATCH_MAX, SPAN_BATCH_WAIT_MAX},
    telemetry::otlp::{
        client::{CollectorClient, ExportError},
        settings::TraceSettings,
    },
};

#[derive(Debug)]
pub struct Exporter {
    client: CollectorClient,
    node: String,
    waiting: mpsc::Receiver<Span>,
    counts: Arc<SpanCounts>,
}

impl Exporter {
    pub(super) fn new(settings: &TraceSettings, node: String, waiting: mpsc::Receiver<Span>, counts: Arc<SpanCounts>) -> Self {
        let client = CollectorClient::new(&settings.collector, &settings.headers, "/v1/traces", "application/json");
        Self { client, node, waiting, counts }
    }

    /// Sends spans until `stop`, then those that remain.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut batch = Vec::with_capacity(SPAN_BATCH_MAX);
        loop {
            let came = tokio::select! {
                came = self.waiting.recv_many(&mut batch, SPAN_BATCH_MAX) => came,
                () = stop.cancelled() => break,
            };
            if came == 0 {
                return;
            }
            self.fill_batch(&mut batch, &stop).await;
            self.send(&mut batch, &stop).await;
        }
        self.waiting.close();
        while self.waiting.recv_many(&mut batch, SPAN_BATCH_MAX).await > 0 {
            self.send(&mut batch, &stop).await;
        }
    }

    /// Waits for more spans, so that an idle node sends few small requests and a busy one large requests.
    async fn fill_batch(&mut self, batch: &mut Vec<Span>, stop: &CancellationToken) {
        let until = Instant::now() + SPAN_BATCH_WAIT_MAX;
        while batch.len() < SPAN_BATCH_MAX {
            let room = SPAN_BATCH_MAX - batch.len();
            tokio::select! {
                came = self.waiting.recv_many(batch, room) => if came == 0 { return },
                () = tokio::time::sleep_until(until) => return,
                () = stop.cancelled() => return,
            }
        }
    }

    /// Sends `batch` with retries. After `stop` there is no time to wait for another attempt.
    async fn send(&mut self, batch: &mut Vec<Span>, stop: &CancellationToken) {
        let body: Bytes = otlp::request(batch, &self.node).into();
        let count = batch.len() as u64;
        batch.clear();
        let mut attempts = 0;
        let error = loop {
            let Err(error) = self.client.post(body.clone(), otlp::rejected_spans).await else {
                self.counts.sent.fetch_add(count, Relaxed);
                return;
            };
            attempts += 1;
            match retry_delay(&error, attempts).filter(|_| !stop.is_cancelled()) {
                Some(delay) => _ = stop.run_until_cancelled(tokio::time::sleep(delay)).await,
                None => break error,
            }
        };
        self.counts.sent.fetch_add(error.accepted(count), Relaxed);
        self.counts.dropped.fetch_add(count - error.accepted(count), Relaxed);
        self.client.log_error(&error, "dropped spans");
    }
}

/// The delay before the next attempt, after `attempts` have failed; none when the batch is dropped. A collector that did not
/// respond in time may have the spans.
fn retry_delay(error: &ExportError, attempts: u32) -> Option<Duration> {
    let is_temporary = match error {
        ExportError::Request(error) => !matches!(error, RequestError::Timeout { .. }),
        _ => error.is_temporary_status(),
    };
    (is_temporary && attempts < SPAN_ATTEMPTS_MAX).then(|| error.backoff(attempts))
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn retries_with_backoff_or_as_the_collector_asks() {
        let delays_ms =
            |error: ExportError| (1..).map_while(|attempts| Some(retry_delay(&error, attempts)?.as_millis())).collect::<Vec<_>>();
        let refused = |status, seconds: Option<u64>| ExportError::Status {
            message: String::new(),
            status: StatusCode::from_u16(status).unwrap(),
            retry_after: seconds.map(Duration::from_secs),
        };
        let backoff = [500, 1_000, 2_000, 4_000, 8_000];
        for status in [429, 502, 503, 504] {
            assert_eq!(delays_ms(refused(status, None)), backoff, "{status}");
        }
        let unreachable = RequestError::Connect { host: String::new(), source: std::io::ErrorKind::ConnectionRefused.into() };
        assert_eq!(delays_ms(unreachable.into()), backoff);
        assert_eq!(delays_ms(refused(429, Some(3))), [3_000; 5]);
        assert_eq!(delays_ms(refused(503, Some(86_400))), [60_000; 5]);
        for error in [refused(400, Some(1)), refused(500, None), RequestError::Timeout { host: String::new() }.into()] {
            assert!(delays_ms(error).is_empty());
        }
    }
}
