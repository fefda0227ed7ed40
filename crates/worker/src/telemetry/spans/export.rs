//! Sends spans to the collector in batches, with the retries of OTLP/HTTP. Spans that the collector does not accept in the end are
//! dropped and counted.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use antidote::Mutex;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use model::id::ComponentId;
use outbound::RequestError;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    guest_encoding::{Encoding, Scopes},
    guest_queue::GuestQueue,
    otlp,
    span::{Span, SpanCounts},
};
use crate::{
    limits::{GUEST_SPANS_SENDS_MAX, SPAN_ATTEMPTS_MAX, SPAN_BATCH_MAX, SPAN_BATCH_WAIT_MAX},
    telemetry::otlp::{
        client::{CollectorClient, ExportError},
        settings::TraceSettings,
    },
};

#[derive(Debug)]
pub struct Exporter {
    own: OwnExporter,
    guests: GuestExporter,
}

/// Sends the spans of the node.
#[derive(Debug)]
struct OwnExporter {
    delivery: Delivery,
    node: String,
    waiting: mpsc::Receiver<Span>,
}

#[derive(Debug)]
struct GuestExporter {
    settings: TraceSettings,
    counts: Arc<SpanCounts>,
    /// They keep their connections.
    idle: Mutex<Vec<Delivery>>,
    node: String,
    waiting: Arc<GuestQueue>,
}

#[derive(Debug)]
struct Delivery {
    client: CollectorClient,
    encoding: Encoding,
    counts: Arc<SpanCounts>,
}

impl Exporter {
    pub(super) fn new(
        settings: &TraceSettings,
        node: String,
        (own, guests): (mpsc::Receiver<Span>, Arc<GuestQueue>),
        counts: Arc<SpanCounts>,
    ) -> Self {
        Self {
            own: OwnExporter { delivery: Delivery::new(settings, Encoding::Json, counts.clone()), node: node.clone(), waiting: own },
            guests: GuestExporter { settings: settings.clone(), counts, idle: Mutex::default(), node, waiting: guests },
        }
    }

    /// Sends spans until `stop`, then those that remain.
    pub async fn run(self, stop: CancellationToken) {
        let (Self { own, guests }, guests_stop) = (self, stop.child_token());
        let own = async {
            own.run(stop).await;
            guests_stop.cancel();
        };
        tokio::join!(own, guests.run(guests_stop.clone()));
    }
}

impl GuestExporter {
    async fn run(self, stop: CancellationToken) {
        let mut is_last = false;
        while !is_last {
            is_last = stop.run_until_cancelled(tokio::time::sleep(SPAN_BATCH_WAIT_MAX)).await.is_none();
            stream::iter(self.waiting.take()).for_each_concurrent(GUEST_SPANS_SENDS_MAX, |batch| self.send(batch, &stop)).await;
        }
    }

    async fn send(&self, ((component, encoding), scopes): ((ComponentId, Encoding), Scopes), stop: &CancellationToken) {
        let idle = self.idle.lock().extract_if(.., |delivery| delivery.encoding == encoding).next();
        let mut delivery = idle.unwrap_or_else(|| Delivery::new(&self.settings, encoding, self.counts.clone()));
        delivery.send(encoding.request(&scopes, &component, &self.node).into(), scopes.spans, stop).await;
        self.idle.lock().push(delivery);
    }
}

impl OwnExporter {
    async fn run(mut self, stop: CancellationToken) {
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

    async fn send(&mut self, batch: &mut Vec<Span>, stop: &CancellationToken) {
        let (body, count) = (otlp::request(batch, &self.node), batch.len() as u64);
        batch.clear();
        self.delivery.send(body.into(), count, stop).await;
    }
}

impl Delivery {
    fn new(settings: &TraceSettings, encoding: Encoding, counts: Arc<SpanCounts>) -> Self {
        let client = CollectorClient::new(&settings.collector, &settings.headers, "/v1/traces", encoding.content_type());
        Self { client, encoding, counts }
    }

    /// Sends `count` spans with retries. After `stop` there is no time to wait for another attempt.
    async fn send(&mut self, body: Bytes, count: u64, stop: &CancellationToken) {
        let mut attempts = 0;
        let error = loop {
            let Err(error) = self.client.post(body.clone(), self.encoding.rejected()).await else {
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
