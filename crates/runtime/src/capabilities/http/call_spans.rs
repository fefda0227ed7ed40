//! Makes an outgoing request a part of the trace of the request that has caused it.

use http::{HeaderName, HeaderValue, Request};

use super::OutboundResponse;
use crate::{
    logs::SandboxLog,
    request::{CallSpan, Trace},
};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// The longest name in DNS.
const HOST_BYTES_MAX: usize = 253;

/// Adds `trace` to `request`, and starts its span if the trace is recorded. A guest with its own `traceparent` has its own span, and
/// `tracestate` belongs to exactly one trace.
pub(super) fn join<B>(trace: &Trace, request: &mut Request<B>, log: &SandboxLog) -> Option<Box<dyn CallSpan>> {
    match (request.headers().get(TRACEPARENT), &trace.state) {
        (Some(own), _) if *own != trace.parent => return None,
        (None, Some(state)) => drop(request.headers_mut().entry(TRACESTATE).or_insert_with(|| HeaderValue::clone(state))),
        _ => {}
    }
    let begun = trace.calls.as_ref().map(|calls| {
        let host = log.redact(request.uri().host().unwrap_or_default());
        calls.begin(request.method(), &host[..host.floor_char_boundary(HOST_BYTES_MAX)])
    });
    let (parent, span) = begun.unzip();
    request.headers_mut().insert(TRACEPARENT, parent.unwrap_or_else(|| trace.parent.clone()));
    span
}

/// Ends `span` with the head of the response.
pub(super) fn until_head(span: Option<Box<dyn CallSpan>>, call: OutboundResponse) -> OutboundResponse {
    let Some(mut span) = span else { return call };
    Box::new(async move { Box::into_pin(call).await.inspect(|(response, _)| span.answered(response.status())) })
}
