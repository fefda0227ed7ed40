//! The spans of a guest's outgoing HTTP requests.

use std::time::{Instant, SystemTime};

use gateway::TraceContext;
use http::{HeaderValue, Method, StatusCode};
use runtime::{CallSpan, CallTracer};

use super::{
    Spans, method_name,
    span::{Kind, Span, Value},
};

/// Records the calls of one request as children of the span `parent`.
#[derive(Debug)]
pub(super) struct Calls {
    pub(super) spans: Spans,
    pub(super) parent: Span,
}

/// Is recorded when it is dropped, as failed unless it was answered.
struct Call {
    spans: Spans,
    span: Option<Span>,
    begun: Instant,
}

impl CallTracer for Calls {
    fn begin(&self, method: &Method, host: &str) -> (HeaderValue, Box<dyn CallSpan>) {
        let id = TraceContext::new_span();
        let mut attributes = self.parent.attributes.clone();
        attributes.extend([
            ("http.request.method", Value::Text(method_name(method).to_owned())),
            ("server.address", Value::Text(host.to_owned())),
        ]);
        let span = Span {
            id,
            parent_id: Some(self.parent.id),
            name: format!("{} {host}", method_name(method)).into(),
            kind: Kind::Client,
            started_at: SystemTime::now(),
            attributes,
            error: Some(""),
            component: self.parent.component.clone(),
            ..self.parent
        };
        let header = TraceContext { trace_id: span.trace_id, parent_id: id, sampled: true }.header();
        (header, Box::new(Call { spans: self.spans.clone(), span: Some(span), begun: Instant::now() }))
    }
}

impl CallSpan for Call {
    fn answered(&mut self, status: StatusCode) {
        if let Some(span) = &mut self.span {
            span.attributes.push(("http.response.status_code", Value::Number(status.as_u16().into())));
            span.error = model::outcome::Outcome::of(status.as_u16(), None).cause().map(|_| "");
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(span) = self.span.take() {
            self.spans.enqueue(Span { took: self.begun.elapsed(), ..span });
        }
    }
}
