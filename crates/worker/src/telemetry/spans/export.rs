//! Sends spans to the collector. Owns the connection, the batches and their retries, which follow OTLP/HTTP; spans
//! that the collector does not accept in the end are dropped and counted.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use api::time::Time;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    otlp,
    settings::Collector,
    span::{Span, SpanCounts},
};
use crate::{
    clock::now,
    limits::{
        SPAN_ANSWER_BYTES_MAX, SPAN_ATTEMPTS_MAX, SPAN_BATCH_MAX, SPAN_BATCH_WAIT_MAX, SPAN_ERROR_LOG_EVERY, SPAN_RETRY_WAIT_MAX,
        SPAN_RETRY_WAIT_MIN, SPAN_SEND_MAX,
    },
};

#[derive(Debug)]
pub struct Exporter {
    collector: Collector,
    node: String,
    waiting: mpsc::Receiver<Span>,
    counts: Arc<SpanCounts>,
    connection: Option<Connection>,
    logged_at: Option<Instant>,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _driver: AbortOnDropHandle<()>,
}

/// A batch was not accepted, or only in part.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("cannot reach it")]
    Unreachable(#[from] io::Error),
    #[error("the connection broke")]
    Broken(#[from] hyper::Error),
    #[error("it answered {status}")]
    Refused { status: StatusCode, retry_after: Option<Duration> },
    #[error("it rejected {spans} spans: {message}")]
    Rejected { spans: u64, message: String },
    #[error("it did not answer in time")]
    TimedOut,
}

impl Exporter {
    pub(super) fn new(collector: Collector, node: String, waiting: mpsc::Receiver<Span>, counts: Arc<SpanCounts>) -> Self {
        Self { collector, node, waiting, counts, connection: None, logged_at: None }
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
            let Err(error) = self.attempt(&body).await else {
                self.counts.sent.fetch_add(count, Relaxed);
                return;
            };
            attempts += 1;
            match error.retry_delay(attempts).filter(|_| !stop.is_cancelled()) {
                Some(delay) => _ = stop.run_until_cancelled(tokio::time::sleep(delay)).await,
                None => break error,
            }
        };
        let dropped = if let SendError::Rejected { spans, .. } = &error { count.min(*spans) } else { count };
        self.counts.sent.fetch_add(count - dropped, Relaxed);
        self.counts.dropped.fetch_add(dropped, Relaxed);
        self.log_error(&error);
    }

    async fn attempt(&mut self, body: &Bytes) -> Result<(), SendError> {
        let mut sent = self.send_with_timeout(body.clone()).await;
        // The collector may have closed an idle connection, or have been restarted.
        if matches!(sent, Err(SendError::Broken(_))) {
            self.connection = None;
            sent = self.send_with_timeout(body.clone()).await;
        }
        if !matches!(sent, Ok(()) | Err(SendError::Rejected { .. })) {
            self.connection = None;
        }
        sent
    }

    async fn send_with_timeout(&mut self, body: Bytes) -> Result<(), SendError> {
        timeout(SPAN_SEND_MAX, self.exchange(body)).await.unwrap_or(Err(SendError::TimedOut))
    }

    async fn exchange(&mut self, body: Bytes) -> Result<(), SendError> {
        if self.connection.as_ref().is_none_or(|connection| connection.sender.is_closed()) {
            self.connection = Some(Connection::open(&self.collector).await?);
        }
        let connection = self.connection.as_mut().expect("it was opened above");
        connection.sender.ready().await?;
        let request = Request::post(&self.collector.path)
            .header(header::HOST, &self.collector.authority)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .expect("the collector's path was read from a URL");
        let (head, body) = connection.sender.send_request(request).await?.into_parts();
        // The body is read to its end, so that the connection can be reused.
        let body = Limited::new(body, SPAN_ANSWER_BYTES_MAX).collect().await.ok();
        if body.is_none() {
            self.connection = None;
        }
        if !head.status.is_success() {
            return Err(SendError::Refused { status: head.status, retry_after: retry_after(&head.headers) });
        }
        match body.and_then(|body| otlp::rejected_spans(&body.to_bytes())) {
            Some((spans, message)) => Err(SendError::Rejected { spans, message }),
            None => Ok(()),
        }
    }

    /// Logs the error at a limited rate.
    fn log_error(&mut self, error: &SendError) {
        if self.logged_at.is_none_or(|at| at.elapsed() > SPAN_ERROR_LOG_EVERY) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(error = %model::problem::chain(error), collector = %self.collector, "dropped spans");
        }
    }
}

impl SendError {
    /// The delay before the next attempt, after `attempts` have failed; none when the batch is given up. A collector
    /// that did not answer in time may have the spans.
    fn retry_delay(&self, attempts: u32) -> Option<Duration> {
        let asked = match self {
            Self::Unreachable(_) | Self::Broken(_) => None,
            Self::Refused { status, retry_after } if matches!(status.as_u16(), 429 | 502 | 503 | 504) => *retry_after,
            Self::Refused { .. } | Self::Rejected { .. } | Self::TimedOut => return None,
        };
        let backoff = SPAN_RETRY_WAIT_MIN * (1 << (attempts - 1));
        (attempts < SPAN_ATTEMPTS_MAX).then(|| asked.unwrap_or(backoff).min(SPAN_RETRY_WAIT_MAX))
    }
}

/// Seconds, or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || Time::of_http_date(text).map(|time| Duration::from_millis(time.0.millis_since(now())));
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

impl Connection {
    async fn open(collector: &Collector) -> Result<Self, SendError> {
        // The other half of the timeout is for sending the batch.
        let stream = transport::connect_tcp(&collector.authority, SPAN_SEND_MAX / 2).await?;
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(async move {
            // The sender gets the same error.
            let _ = connection.await;
        });
        Ok(Self { sender, _driver: AbortOnDropHandle::new(driver) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_with_backoff_or_as_the_collector_asks() {
        let delays_ms = |error: SendError| (1..).map_while(|attempts| Some(error.retry_delay(attempts)?.as_millis())).collect::<Vec<_>>();
        let refused = |status, seconds: Option<u64>| SendError::Refused {
            status: StatusCode::from_u16(status).unwrap(),
            retry_after: seconds.map(Duration::from_secs),
        };
        let backoff = [500, 1_000, 2_000, 4_000, 8_000];
        for status in [429, 502, 503, 504] {
            assert_eq!(delays_ms(refused(status, None)), backoff, "{status}");
        }
        assert_eq!(delays_ms(SendError::Unreachable(io::ErrorKind::ConnectionRefused.into())), backoff);
        assert_eq!(delays_ms(refused(429, Some(3))), [3_000; 5]);
        assert_eq!(delays_ms(refused(503, Some(86_400))), [60_000; 5]);
        for error in [refused(400, Some(1)), refused(500, None), SendError::TimedOut] {
            assert!(delays_ms(error).is_empty());
        }
    }
}
