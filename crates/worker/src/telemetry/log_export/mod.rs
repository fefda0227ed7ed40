//! Sends the batches of an export queue to the log collector, oldest first and at least once.

mod delivery;
mod protobuf;
mod records;

use std::{ops::Range, sync::Arc};

use api::v1::LogEntry;
use logs::{ExportBatch, ExportQueue};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::delivery::{BatchSender, Delivery};
use crate::{
    clock::now,
    limits::LOG_BATCH_WAIT_MAX,
    telemetry::otlp::{
        client::{CollectorClient, ExportError},
        settings::LogExportSettings,
    },
};

pub struct LogExporter {
    client: CollectorClient,
    node: Arc<str>,
    queue: Arc<ExportQueue>,
    /// The position and the progress of the batch that was put back.
    interrupted: Option<(u64, Delivery)>,
    /// Failed attempts since the collector last accepted a line.
    failures: u32,
}

struct Sender<'a> {
    exporter: &'a mut LogExporter,
    batch: &'a mut ExportBatch,
    entries: Arc<[LogEntry]>,
}

impl LogExporter {
    pub fn new(settings: &LogExportSettings, node: &str, queue: Arc<ExportQueue>) -> Self {
        let client = CollectorClient::new(&settings.collector, &settings.headers, "/v1/logs", "application/x-protobuf");
        Self { client, node: node.into(), queue, interrupted: None, failures: 0 }
    }

    /// Runs until `stop`, and then until the queue is empty or an attempt fails.
    pub async fn run(mut self, stop: CancellationToken) {
        while stop.run_until_cancelled(self.queue.wait_for_lines()).await.is_some() {
            let _ = stop.run_until_cancelled(timeout(LOG_BATCH_WAIT_MAX, self.queue.wait_for_closed_batch())).await;
            if let Err(error) = self.send_batch().await {
                self.failures = self.failures.saturating_add(1);
                self.client.log_error(&error, "log export failed and will be retried");
                stop.run_until_cancelled(sleep(error.backoff(self.failures))).await;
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
        let queue = self.queue.clone();
        let Some((mut batch, entries)) = on_blocking_thread(move || queue.take()).await.map_err(ExportError::Queue)? else { return Ok(()) };
        let mut delivery = match self.interrupted.take() {
            Some((position, delivery)) if position == batch.position() && delivery.lines() == entries.len() => delivery,
            _ => Delivery::new(entries.len()),
        };
        let result = delivery.resume(&mut Sender { exporter: self, batch: &mut batch, entries: entries.into() }).await;
        let queue = self.queue.clone();
        if result.is_ok() {
            on_blocking_thread(move || queue.finish(batch)).await;
        } else {
            self.interrupted = Some((batch.position(), delivery));
            on_blocking_thread(move || queue.put_back(batch)).await;
        }
        result
    }
}

impl BatchSender for Sender<'_> {
    async fn send(&mut self, part: Range<usize>) -> Result<(), ExportError> {
        let (entries, position, node) = (self.entries.clone(), self.batch.position(), self.exporter.node.clone());
        let lines = part.len() as u64;
        let body = on_blocking_thread(move || records::request(&entries, part, position, &node, now())).await;
        let sent = match self.exporter.client.post(body.into(), records::rejected).await {
            Ok(()) => lines,
            // OTLP forbids a retry after a partial success.
            Err(error @ ExportError::Rejected { .. }) => {
                self.drop_lines(lines - error.accepted(lines), &error);
                error.accepted(lines)
            }
            Err(error) => return Err(error),
        };
        self.exporter.failures = 0;
        self.exporter.queue.settle(self.batch, sent, 0);
        Ok(())
    }

    async fn send_test_record(&mut self) -> Result<(), ExportError> {
        let text = "the collector refused log lines; the log of the node has the reason".to_owned();
        self.exporter.client.post(records::notice(text, &self.exporter.node, now()).into(), |_| None).await
    }

    fn drop_lines(&mut self, lines: u64, reason: &ExportError) {
        self.exporter.client.log_error(reason, "dropped log lines");
        self.exporter.queue.settle(self.batch, 0, lines);
    }
}

async fn on_blocking_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("reading and encoding a batch does not panic")
}
