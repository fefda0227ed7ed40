//! Sends the batches of an export queue to the log collector, at least once. The stages of the queue are sent concurrently, so
//! that fresh lines never wait for refused lines.

mod delivery;
mod records;

use std::{ops::Range, sync::Arc};

use api::v1::LogEntry;
use logs::{ExportBatch, ExportQueue, ExportStage};
use tokio::time::{sleep, sleep_until, timeout};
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
    stages: [StageExporter; ExportStage::ALL.len()],
}

struct StageExporter {
    stage: ExportStage,
    client: CollectorClient,
    node: Arc<str>,
    queue: Arc<ExportQueue>,
    /// The position and the number of lines of the batch that was put back.
    interrupted: Option<(u64, usize)>,
    /// Failed attempts since the collector last accepted a line.
    failures: u32,
}

struct Sender<'a> {
    exporter: &'a mut StageExporter,
    batch: &'a mut ExportBatch,
    entries: Arc<[LogEntry]>,
}

impl LogExporter {
    pub fn new(settings: &LogExportSettings, node: &str, queue: Arc<ExportQueue>) -> Self {
        let stages = ExportStage::ALL.map(|stage| {
            let client = CollectorClient::new(&settings.collector, &settings.headers, "/v1/logs", "application/x-protobuf");
            StageExporter { stage, client, node: node.into(), queue: queue.clone(), interrupted: None, failures: 0 }
        });
        Self { stages }
    }

    /// Runs until `stop`, and then until each stage is empty or has a failed attempt.
    pub async fn run(self, mut stop: CancellationToken) {
        let [fresh, search, retry] = self.stages.map(|stage| {
            // A stage stops after the stage that feeds it.
            let own_stop = std::mem::take(&mut stop);
            let next_stop = stop.clone();
            async move {
                stage.run(own_stop).await;
                next_stop.cancel();
            }
        });
        tokio::join!(fresh, search, retry);
    }
}

impl StageExporter {
    async fn run(mut self, stop: CancellationToken) {
        let mut delivery = Delivery::new(self.stage);
        while stop.run_until_cancelled(self.queue.wait_for_lines(self.stage)).await.is_some() {
            let _ = stop.run_until_cancelled(timeout(LOG_BATCH_WAIT_MAX, self.queue.wait_for_closed_batch(self.stage))).await;
            if let Err(error) = self.send_batch(&mut delivery).await {
                self.failures = self.failures.saturating_add(1);
                self.client.log_error(&error, "log export failed and will be retried");
                stop.run_until_cancelled(sleep(error.backoff(self.failures))).await;
            }
        }
        while self.queue.has_lines(self.stage) {
            if let Err(error) = self.send_batch(&mut delivery).await {
                return self.client.log_error(&error, "unsent log lines stay on disk until the next start");
            }
        }
    }

    /// Sends the oldest batch, which stays in its stage after an error.
    async fn send_batch(&mut self, delivery: &mut Delivery) -> Result<(), ExportError> {
        let (queue, stage) = (self.queue.clone(), self.stage);
        let Some((mut batch, entries)) = on_blocking_thread(move || queue.take(stage)).await.map_err(ExportError::Queue)? else {
            return Ok(());
        };
        let identity = (batch.position(), entries.len());
        if self.interrupted.take() != Some(identity) {
            delivery.start(entries.len(), batch.refused());
        }
        if let Some(refused) = batch.refused() {
            sleep_until(refused.retry_at.into()).await;
        }
        let queue = self.queue.clone();
        let result = delivery.resume(&mut Sender { exporter: self, batch: &mut batch, entries: entries.into() }).await;
        match result {
            Ok(None) => on_blocking_thread(move || queue.finish(batch)).await,
            Ok(Some(refused)) => on_blocking_thread(move || queue.set_aside(batch, refused)).await,
            Err(error) => {
                self.interrupted = Some(identity);
                on_blocking_thread(move || queue.put_back(batch)).await;
                return Err(error);
            }
        }
        Ok(())
    }
}

impl BatchSender for Sender<'_> {
    async fn send(&mut self, part: Range<usize>) -> Result<(), ExportError> {
        let (entries, position, node) = (self.entries.clone(), self.batch.position(), self.exporter.node.clone());
        let lines = part.len() as u64;
        let body = on_blocking_thread(move || records::request(&entries, part, position, &node, now())).await;
        let sent = match self.exporter.client.post(body.into(), crate::telemetry::otlp::common::rejected).await {
            Ok(()) => lines,
            // OTLP forbids a retry after a partial success.
            Err(error @ ExportError::Rejected { .. }) => {
                self.drop_lines(lines - error.accepted(lines), &error);
                error.accepted(lines)
            }
            Err(error) => {
                if delivery::is_refusal(&error) {
                    self.exporter.client.log_error(&error, "the collector refused log lines");
                }
                return Err(error);
            }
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
