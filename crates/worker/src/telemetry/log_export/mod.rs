//! Sends the batches of an export queue to the log collector, in order and at least once.

mod protobuf;
mod records;

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use logs::ExportQueue;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    clock::now,
    limits::{LOG_BATCH_WAIT_MAX, LOG_REFUSAL_RETRIES, LOG_THROTTLED_MAX, OTLP_BACKOFF_MIN},
    telemetry::otlp::{
        client::{CollectorClient, ExportError},
        settings::LogExportSettings,
    },
};

pub struct LogExporter {
    client: CollectorClient,
    node: Arc<str>,
    queue: Arc<ExportQueue>,
    /// Since when the collector has responded to every batch with 429.
    throttled_since: Option<Instant>,
}

impl LogExporter {
    pub fn new(settings: &LogExportSettings, node: &str, queue: Arc<ExportQueue>) -> Self {
        let client = CollectorClient::new(&settings.collector, &settings.headers, "/v1/logs", "application/x-protobuf");
        Self { client, node: node.into(), queue, throttled_since: None }
    }

    /// Runs until `stop`, and then until the queue is empty or an attempt fails.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut failures: u32 = 0;
        while stop.run_until_cancelled(self.queue.wait_for_lines()).await.is_some() {
            let _ = stop.run_until_cancelled(timeout(LOG_BATCH_WAIT_MAX, self.queue.wait_for_closed_batch())).await;
            match self.send_batch().await {
                Ok(()) => {
                    failures = 0;
                    // After a dropped batch, a rate limit gets time to recover before the next batch.
                    if self.throttled_since.is_some() {
                        stop.run_until_cancelled(sleep(OTLP_BACKOFF_MIN)).await;
                    }
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    self.client.log_error(&error, "log export failed and will be retried");
                    stop.run_until_cancelled(sleep(error.backoff(failures))).await;
                }
            }
        }
        while self.queue.counts().pending > 0 {
            if let Err(error) = self.send_batch().await {
                return self.client.log_error(&error, "unsent log lines stay on disk until the next start");
            }
        }
    }

    /// Sends the oldest batch, which stays in the queue after an error.
    async fn send_batch(&mut self) -> Result<(), ExportError> {
        let node = self.node.clone();
        let encoded = on_blocking_thread(&self.queue, move |queue| {
            let Some((batch, entries)) = queue.take()? else { return Ok(None) };
            let body = records::request(&entries, batch.position(), &node, now());
            std::io::Result::Ok(Some((batch, entries.len() as u64, body)))
        });
        let Some((batch, lines, body)) = encoded.await.map_err(ExportError::Queue)? else { return Ok(()) };
        let result = if lines == 0 { Ok(()) } else { self.deliver(body.into(), lines).await };
        let sent = match result {
            Ok(()) => lines,
            Err(error @ ExportError::Rejected { .. }) => {
                self.client.log_error(&error, "dropped log lines");
                error.accepted(lines)
            }
            Err(error) => {
                on_blocking_thread(&self.queue, move |queue| queue.put_back(batch)).await;
                return Err(error);
            }
        };
        on_blocking_thread(&self.queue, move |queue| queue.finish(batch, sent)).await;
        Ok(())
    }

    /// A batch counts as rejected only if the collector keeps refusing it although it accepts another request. The status does not tell:
    /// a wrong URL scheme causes 400 for every batch, and a firewall may respond with 403 to the text of a single line.
    /// Even 429 can be permanent, as for a batch that exceeds the burst size or the number of streams that Loki allows.
    async fn deliver(&mut self, body: Bytes, lines: u64) -> Result<(), ExportError> {
        let result = self.client.post(body.clone(), records::rejected).await;
        let is_throttled = matches!(result, Err(ExportError::Status { status, .. }) if status == StatusCode::TOO_MANY_REQUESTS);
        self.throttled_since = is_throttled.then(|| self.throttled_since.unwrap_or_else(Instant::now));
        let is_overdue = self.throttled_since.is_some_and(|since| since.elapsed() >= LOG_THROTTLED_MAX);
        let (refusal, message) = match result {
            Err(ref error @ ExportError::Status { status, .. }) if is_overdue || !error.is_temporary_status() => {
                (status, error.to_string())
            }
            result => return result,
        };
        // Any other outcome than a dropped batch restarts the time.
        let throttled_since = self.throttled_since.take();
        let notice = records::notice(format!("the collector refused a batch of {lines} log lines with {refusal}"), &self.node, now());
        self.client.post(notice.into(), |_| None).await?;
        for _ in 0..LOG_REFUSAL_RETRIES {
            match self.client.post(body.clone(), records::rejected).await {
                Err(ExportError::Status { status, .. }) if status == refusal => {}
                result => return result,
            }
        }
        self.throttled_since = throttled_since;
        Err(ExportError::Rejected { records: lines, message })
    }
}

async fn on_blocking_thread<T: Send + 'static>(queue: &Arc<ExportQueue>, work: impl FnOnce(&ExportQueue) -> T + Send + 'static) -> T {
    let queue = queue.clone();
    tokio::task::spawn_blocking(move || work(&queue)).await.expect("reading and encoding a batch does not panic")
}
