//! Spans of requests for a trace collector. Owns sampling, the bounded queue and the count of dropped spans. Recording
//! a span never blocks a request, and without a collector none of this runs.

mod calls;
mod export;
mod guest_encoding;
mod guest_queue;
mod otlp;
mod span;

use std::{
    io::Read as _,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use flate2::read::GzDecoder;
use gateway::RequestTrace;
use http::{HeaderMap, Method, Response, StatusCode, header};
use model::{
    Code,
    id::{ComponentId, RevisionNumber},
};
use runtime::{CallTracer, RequestUsage};
use tokio::sync::mpsc;

pub use export::Exporter;
pub use span::SpanCounts;

use crate::{
    limits::{GUEST_SPANS_REQUEST_BYTES_MAX, SPAN_HOST_BYTES_MAX, SPANS_WAITING_MAX},
    telemetry::otlp::settings::TraceSettings,
};
use guest_encoding::Encoding;
use guest_queue::GuestQueue;
use span::{Kind, Span, Value};

/// Records spans. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Spans {
    queue: mpsc::Sender<Span>,
    guests: Arc<GuestQueue>,
    counts: Arc<SpanCounts>,
}

/// The span of a sandbox that handles a request; recorded when this is dropped, at the end of the response.
#[derive(Debug)]
pub struct SandboxSpan {
    spans: Spans,
    span: Option<Span>,
    begun: Instant,
    usage: Arc<RequestUsage>,
}

impl Spans {
    /// Returns the recorder, and the exporter task that must run for it.
    pub fn new(settings: &TraceSettings, node: &str) -> (Self, Exporter) {
        let (queue, waiting) = mpsc::channel(SPANS_WAITING_MAX);
        let counts = Arc::new(SpanCounts::default());
        let guests = Arc::<GuestQueue>::default();
        let exporter = Exporter::new(settings, node.to_owned(), (waiting, guests.clone()), counts.clone());
        (Self { queue, guests, counts }, exporter)
    }

    pub fn counts(&self) -> &Arc<SpanCounts> {
        &self.counts
    }

    /// Records the gateway's span of a finished request, if its trace is sampled.
    pub fn request(&self, record: &gateway::AccessRecord<'_>) {
        let context = record.trace.context;
        if !context.sampled {
            return;
        }
        let mut attributes = vec![
            ("http.request.method", Value::Text(record.method.as_str().to_owned())),
            ("http.response.status_code", Value::Number(record.status.as_u16().into())),
            ("url.path", Value::Text(record.path.to_owned())),
            ("server.address", Value::Text(record.host[..record.host.floor_char_boundary(SPAN_HOST_BYTES_MAX)].to_owned())),
            ("client.address", Value::Text(record.peer.to_string())),
            ("shoal.request_id", Value::Text(record.request_id.to_owned())),
            ("http.request.body.size", Value::Number(record.bytes_in)),
            ("http.response.body.size", Value::Number(record.bytes_out)),
        ];
        if let (Some(component), Some(revision)) = (record.component, record.revision) {
            attributes.extend(component_attributes(component, revision, record.instance));
        }
        let cause = record.outcome().cause();
        attributes.extend(record.route.map(|route| ("http.route", Value::Text(route.to_owned()))));
        attributes.extend(record.grpc_status.map(|status| ("rpc.grpc.status_code", Value::Number(status.into()))));
        attributes.extend(cause.map(|cause| ("error.type", Value::Text(cause.as_str().to_owned()))));
        self.enqueue(Span {
            trace_id: context.trace_id,
            id: context.parent_id,
            parent_id: record.trace.client_span,
            component: record.component.cloned(),
            name: request_name(record).into(),
            kind: Kind::Server,
            started_at: record.time,
            took: Duration::from_micros(record.duration_us),
            attributes,
            error: cause.map(|_| record.error.map_or("", Code::as_str)),
        });
    }

    /// Starts the span of a sandbox for the instance `ordinal` of `target`; none when its trace is not sampled.
    pub fn sandbox(&self, trace: RequestTrace, target: &gateway::Target, ordinal: u32) -> Option<SandboxSpan> {
        let context = Some(trace.context).filter(|context| context.sampled)?;
        let span = Span {
            trace_id: context.trace_id,
            id: gateway::TraceContext::new_span(),
            parent_id: Some(context.parent_id),
            component: Some(target.component.clone()),
            name: "sandbox".into(),
            kind: Kind::Internal,
            started_at: SystemTime::now(),
            took: Duration::ZERO,
            attributes: component_attributes(&target.component, target.revision, Some(ordinal)).collect(),
            error: None,
        };
        Some(SandboxSpan { spans: self.clone(), span: Some(span), begun: Instant::now(), usage: Arc::default() })
    }

    fn enqueue(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.counts.dropped.fetch_add(1, Relaxed);
        }
    }
}

impl SandboxSpan {
    pub fn set_name(&mut self, name: &'static str) {
        if let Some(span) = &mut self.span {
            span.name = name.into();
        }
    }

    /// Marks the span as failed with `code`.
    pub fn failed(&mut self, code: Code) {
        if let Some(span) = &mut self.span {
            span.error = Some(code.as_str());
        }
    }

    /// Records the outgoing requests of the sandbox below this span.
    pub fn calls(&self) -> Option<Arc<dyn CallTracer>> {
        Some(Arc::new(calls::Calls { spans: self.spans.clone(), parent: self.span.clone()? }))
    }

    /// The runtime writes the resource usage of the sandbox here.
    pub fn usage(&self) -> &Arc<RequestUsage> {
        &self.usage
    }
}

impl Drop for SandboxSpan {
    fn drop(&mut self) {
        if let Some(mut span) = self.span.take() {
            span.took = self.begun.elapsed();
            let spans = self.spans.clone();
            self.usage.when_complete(move |usage| {
                if let Some((cpu_nanos, memory_bytes)) = usage.read() {
                    span.attributes.push(("shoal.cpu_time_us", Value::Number(cpu_nanos / 1_000)));
                    span.attributes.push(("shoal.memory_peak_bytes", Value::Number(memory_bytes)));
                }
                spans.enqueue(span);
            });
        }
    }
}

/// Answers a guest's OTLP request. Spans without a collector or over the rate are dropped with 200, because an SDK would repeat another
/// answer while its client waits.
pub fn accept_from_guest(spans: Option<&Spans>, component: &ComponentId, headers: &HeaderMap, body: &[u8]) -> Response<Bytes> {
    let respond = |status, content_type, body: Bytes| {
        Response::builder().status(status).header(header::CONTENT_TYPE, content_type).body(body).expect("its parts are constants")
    };
    let Some(encoding) = headers.get(header::CONTENT_TYPE).and_then(|value| Encoding::of(value.to_str().ok()?)) else {
        return respond(StatusCode::UNSUPPORTED_MEDIA_TYPE, "text/plain", "send application/x-protobuf or application/json\n".into());
    };
    let mut inflated = Vec::new();
    let is_gzip = headers.get(header::CONTENT_ENCODING).is_some_and(|value| value == "gzip");
    let is_readable = !is_gzip || GzDecoder::new(body).take(GUEST_SPANS_REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut inflated).is_ok();
    if inflated.len() > GUEST_SPANS_REQUEST_BYTES_MAX {
        return respond(StatusCode::PAYLOAD_TOO_LARGE, "text/plain", "a request can have 1 MiB of spans: send smaller batches\n".into());
    }
    let Some(scopes) = encoding.scopes(if is_gzip { &inflated } else { body }).filter(|_| is_readable) else {
        return respond(StatusCode::BAD_REQUEST, "text/plain", "the body is not an ExportTraceServiceRequest, plain or in gzip\n".into());
    };
    let full = spans.filter(|spans| scopes.spans > 0 && !spans.guests.add(component, encoding, &scopes));
    let rejected = full.map(|spans| {
        spans.counts.dropped.fetch_add(scopes.spans, Relaxed);
        (scopes.spans, "the component sends more than 4 MiB of spans per second, or the collector is too slow")
    });
    respond(StatusCode::OK, encoding.content_type(), encoding.response(rejected).into())
}

/// `GET /api` by the route, or the method of a gRPC call. A client must not be able to create names, which backends index.
fn request_name(record: &gateway::AccessRecord<'_>) -> String {
    const UNIMPLEMENTED: u8 = 12;
    let has_method = record.revision.is_some() && record.grpc_status.is_some_and(|status| status != UNIMPLEMENTED);
    match record.route {
        _ if has_method => record.path.trim_start_matches('/').to_owned(),
        Some(route) => format!("{} {route}", method_name(record.method)),
        None => method_name(record.method).to_owned(),
    }
}

/// `HTTP` for an unknown method, as in the conventions of OpenTelemetry.
fn method_name(method: &Method) -> &str {
    const KNOWN: [&str; 10] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH", "QUERY"];
    if KNOWN.contains(&method.as_str()) { method.as_str() } else { "HTTP" }
}

/// Attributes that name the component. Only instances of this node have an ordinal.
fn component_attributes(
    component: &ComponentId,
    revision: RevisionNumber,
    instance: Option<u32>,
) -> impl Iterator<Item = (&'static str, Value)> {
    [
        ("shoal.namespace", Value::Text(component.app.namespace.to_string())),
        ("shoal.app", Value::Text(component.app.name.to_string())),
        ("shoal.component", Value::Text(component.component.to_string())),
        ("shoal.revision", Value::Number(revision.0)),
    ]
    .into_iter()
    .chain(instance.map(|ordinal| ("shoal.instance", Value::Number(ordinal.into()))))
}

#[cfg(test)]
mod tests;
