//! The access record of a finished request. Owns its fields; must never know where records are written.

use std::{net::IpAddr, time::SystemTime};

use http::{Method, StatusCode};
use model::{
    Code,
    id::{ComponentId, RevisionNumber},
    outcome::Outcome,
};

use crate::telemetry::trace::RequestTrace;

/// Receives access records. Called once per request at the end of the response body, on the thread of the request: it
/// must not block.
pub trait AccessLog: Send + Sync + 'static {
    /// Takes one record, borrowed so that a log that drops it copies nothing.
    fn record(&self, record: &AccessRecord<'_>);
}

/// One finished request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessRecord<'a> {
    /// When the request head was complete.
    pub time: SystemTime,
    /// Its `X-Request-Id`.
    pub request_id: &'a str,
    /// The component it was routed to; `None` when no route matched or the request was refused before routing.
    pub component: Option<&'a ComponentId>,
    /// The revision that served it.
    pub revision: Option<RevisionNumber>,
    /// The ordinal of the instance that served it; `None` when that was on another node.
    pub instance: Option<u32>,
    /// The request's method.
    pub method: &'a Method,
    /// The requested host, as sent; empty without one.
    pub host: &'a str,
    /// The path without its query, truncated to [`crate::limits::ACCESS_PATH_BYTES_MAX`].
    pub path: &'a str,
    /// `HTTP/1.0`, `HTTP/1.1` or `HTTP/2`.
    pub protocol: &'static str,
    /// `TLSv1.2` or `TLSv1.3`; `None` without TLS.
    pub tls: Option<&'static str>,
    /// Its trace context.
    pub trace: RequestTrace,
    /// The response status; 499 when the client disconnected before the response.
    pub status: StatusCode,
    /// Bytes of the request body that the component read.
    pub bytes_in: u64,
    /// Bytes of the response body written to the connection.
    pub bytes_out: u64,
    /// From the end of the request head to the end of the response body, in microseconds.
    pub duration_us: u64,
    /// The client: the connected peer, or the address that trusted proxies report.
    pub peer: IpAddr,
    /// Why it failed: `E05xx` of the gateway or `E03xx` of the backend service; `None` when it succeeded.
    pub error: Option<Code>,
    /// The status with which a gRPC call has ended.
    pub grpc_status: Option<u8>,
    /// The `path` of its route.
    pub route: Option<&'a str>,
}

impl AccessRecord<'_> {
    /// Whether the request has failed, and why.
    pub fn outcome(&self) -> Outcome {
        Outcome::of(self.status.as_u16(), self.error)
    }
}

/// An access log that drops all records.
#[derive(Debug, Clone, Copy)]
pub struct NoAccessLog;

impl AccessLog for NoAccessLog {
    fn record(&self, _: &AccessRecord<'_>) {}
}
