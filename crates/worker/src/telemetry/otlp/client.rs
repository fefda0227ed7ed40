//! Posts batches to a collector. The exporters decide which errors they retry.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use model::backoff::Backoff;
use tokio::time::Instant;

use super::settings::{Collector, CollectorHeaders};
use crate::limits::{OTLP_BACKOFF_MAX, OTLP_BACKOFF_MIN, OTLP_ERROR_LOG_EVERY, OTLP_MESSAGE_BYTES_MAX, OTLP_RETRY_AFTER_MAX};

#[derive(Debug)]
pub struct CollectorClient {
    client: outbound::KeepAliveClient,
    /// For log lines; the rest of the URL may contain a token.
    origin: String,
    url: String,
    headers: CollectorHeaders,
    content_type: &'static str,
    /// By consequence, so that a retry does not hide the reason for a drop.
    logged_at: BTreeMap<&'static str, Instant>,
}

/// A batch was not accepted, or only in part.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Request(#[from] outbound::RequestError),
    #[error("the collector responded with {status}: {message}")]
    Status { status: StatusCode, retry_after: Option<Duration>, message: String },
    #[error("the collector rejected {records} records: {message}")]
    Rejected { records: u64, message: String },
    #[error("the response is an HTML page: check the URL of the collector")]
    WebPage,
    #[error("reading the export queue")]
    Queue(#[source] std::io::Error),
}

impl CollectorClient {
    pub fn new(collector: &Collector, headers: &CollectorHeaders, default_path: &str, content_type: &'static str) -> Self {
        Self {
            client: outbound::Client::default().keep_alive(),
            origin: collector.origin.clone(),
            url: collector.url(default_path),
            headers: headers.clone(),
            content_type,
            logged_at: BTreeMap::new(),
        }
    }

    /// Makes one attempt. `rejected` reads the number of rejected records and the reason from a successful response.
    pub async fn post(&mut self, body: Bytes, rejected: fn(&[u8]) -> Option<(u64, String)>) -> Result<(), ExportError> {
        let request = Request::post(self.url.as_str()).header(header::CONTENT_TYPE, self.content_type);
        let mut request = request.body(body).expect("the URL was validated");
        request.headers_mut().extend(self.headers.to_map());
        let response = self.client.send(request).await?;
        if !response.status().is_success() {
            let retry_after = outbound::retry_after(response.headers());
            return Err(ExportError::Status { status: response.status(), retry_after, message: excerpt(response.body()) });
        }
        let is_html = response.headers().get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
        if is_html && response.body().trim_ascii_start().starts_with(b"<") {
            return Err(ExportError::WebPage);
        }
        match rejected(response.body()) {
            Some((records, message)) => Err(ExportError::Rejected { records, message: excerpt(message.as_bytes()) }),
            None => Ok(()),
        }
    }

    /// Logs `error` at a limited rate.
    pub fn log_error(&mut self, error: &ExportError, consequence: &'static str) {
        if self.logged_at.get(consequence).is_none_or(|at| at.elapsed() > OTLP_ERROR_LOG_EVERY) {
            self.logged_at.insert(consequence, Instant::now());
            tracing::warn!(error = %model::problem::chain(error), collector = %self.origin, "{consequence}");
        }
    }
}

impl ExportError {
    /// Whether OTLP defines the status of the response as retryable.
    pub fn is_temporary_status(&self) -> bool {
        matches!(self, Self::Status { status, .. } if matches!(status.as_u16(), 429 | 502..=504))
    }

    /// How many records of a batch of `total` the collector accepted despite the error.
    pub fn accepted(&self, total: u64) -> u64 {
        if let Self::Rejected { records, .. } = self { total.saturating_sub(*records) } else { 0 }
    }

    /// The delay after `failures` consecutive failures, which is at least 1.
    pub fn backoff(&self, failures: u32) -> Duration {
        match self {
            Self::Status { retry_after: Some(delay), .. } => (*delay).clamp(OTLP_BACKOFF_MIN, OTLP_RETRY_AFTER_MAX),
            _ => Backoff::new(OTLP_BACKOFF_MIN, OTLP_BACKOFF_MAX).delay_after(failures),
        }
    }
}

/// The printable start of a response, which may be text, JSON or Protocol Buffers.
fn excerpt(bytes: &[u8]) -> String {
    bytes.iter().take(OTLP_MESSAGE_BYTES_MAX).filter(|byte| matches!(byte, b' '..=b'~')).map(|byte| char::from(*byte)).collect()
}
