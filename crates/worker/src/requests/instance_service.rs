//! The end of the gateway's stack: a request that has an instance is handled by a sandbox of this process, in the same
//! task, or by another node.

use std::{
    future::ready,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _};
use gateway::{Attendance, CallError, CallErrorKind, EndpointLocation, LocalRequest, Retry, TunnelInput, TunnelRequest, take_timeout};
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, combinators::MapErr};
use model::Code;
use pin_project_lite::pin_project;
use runtime::{
    Deadline, Program, Purpose, RequestContext, RequestUsage, ResponseBody, SandboxError, Scheme, Started, TimeoutSetting, Trace,
    WebSocketHandshake, WebSocketInput,
};
use tokio::time::Instant;
use tower::Service;

use crate::{
    assignment::state::ProgramKey,
    limits,
    mesh::{client::MeshClient, remote_body::RemoteBody},
    programs::{
        ProgramLookup, Programs,
        engine::{Engine, JobError, RetryPolicy},
    },
    telemetry::spans::{SandboxSpan, Spans},
};

/// Handles requests: a [`Program`], or a stub in tests.
pub trait RequestHandler: Send + Sync + Sized + 'static {
    type Body: Body<Data = Bytes, Error = CallError> + Send + 'static;

    /// The name of the span of a request.
    fn span_name(&self) -> &'static str {
        "sandbox"
    }

    /// Handles `request` in the instance `ordinal` and counts its resources in `usage`.
    fn handle_request(
        self: Arc<Self>,
        request: LocalRequest,
        ordinal: u32,
        usage: Option<Arc<RequestUsage>>,
    ) -> impl Future<Output = Result<Response<Self::Body>, CallError>> + Send;
}

/// Calls instances on this node and on others.
pub struct InstanceService<E: Engine> {
    programs: Arc<Programs<E>>,
    mesh_client: MeshClient,
    spans: Option<Spans>,
}

impl<E: Engine> InstanceService<E> {
    /// Calls `programs` on this node, and other nodes over `mesh_client`; `spans` records one span per sandbox.
    pub fn new(programs: Arc<Programs<E>>, mesh_client: MeshClient, spans: Option<Spans>) -> Self {
        Self { programs, mesh_client, spans }
    }
}

impl<E: Engine> Clone for InstanceService<E> {
    fn clone(&self) -> Self {
        Self { programs: self.programs.clone(), mesh_client: self.mesh_client.clone(), spans: self.spans.clone() }
    }
}

type CallResult<E> = Result<Response<InstanceBody<<<E as Engine>::Program as RequestHandler>::Body>>, CallError>;

impl<E: Engine<Program: RequestHandler>> Service<LocalRequest> for InstanceService<E> {
    type Response = Response<InstanceBody<<E::Program as RequestHandler>::Body>>;
    type Error = CallError;
    type Future = Pin<Box<dyn Future<Output = CallResult<E>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: LocalRequest) -> Self::Future {
        match request.target.location {
            EndpointLocation::Local { ordinal } => self.call_here(request, ordinal),
            EndpointLocation::Node(node) => match self.mesh_client.call(node, request) {
                Ok(call) => Box::pin(call.map_ok(|response| response.map(|inner| InstanceBody::Node { inner }))),
                Err(error) => Box::pin(ready(Err(error))),
            },
        }
    }
}

impl<E: Engine<Program: RequestHandler>> InstanceService<E> {
    fn call_here(&self, mut request: LocalRequest, ordinal: u32) -> Pin<Box<dyn Future<Output = CallResult<E>> + Send>> {
        let target = &request.target;
        let key = ProgramKey { component: target.component.clone(), revision: target.revision };
        let Some(found) = self.programs.find(&key) else {
            let message = format!("{}.{ordinal} of {} is not on this node any more", key.component, key.revision);
            return Box::pin(ready(Err(CallError { kind: CallErrorKind::Gone, code: Code::E0503, message, retry: Retry::Unread })));
        };
        let mut span = self.spans.as_ref().and_then(|spans| spans.sandbox(request.trace, target, ordinal));
        let usage = span.as_ref().map(|span| span.usage().clone());
        if let Some(calls) = span.as_ref().and_then(SandboxSpan::calls) {
            request.request.extensions_mut().insert(calls);
        }
        match found {
            // Without an async block, which would store the response future twice and the request beside it.
            ProgramLookup::Loaded(program) => {
                if let Some(span) = &mut span {
                    span.set_name(program.span_name());
                }
                Box::pin(program.handle_request(request, ordinal, usage).map(|answered| with_span(answered, span)))
            }
            ProgramLookup::Unloaded(slot) => {
                let programs = self.programs.clone();
                // The gateway drops this future at the request's deadline; the code is opened in any case, for the next
                // request.
                Box::pin(async move {
                    let begin = Instant::now();
                    let answered = match programs.open(key, slot).await {
                        Ok(program) => {
                            let opened = begin.elapsed();
                            program.handle_request(request, ordinal, usage).await.map(|response| with_server_timing(response, opened))
                        }
                        Err(failure) => Err(open_error(failure)),
                    };
                    with_span(answered, span)
                })
            }
        }
    }
}

/// Adds the time for loading the code as a `server-timing` header.
fn with_server_timing<B>(mut response: Response<B>, opened: Duration) -> Response<B> {
    let text = format!("cold;dur={:.1}", opened.as_secs_f64() * 1e3);
    if let Ok(value) = HeaderValue::try_from(text) {
        response.headers_mut().append("server-timing", value);
    }
    response
}

fn with_span<B>(answered: Result<Response<B>, CallError>, mut span: Option<SandboxSpan>) -> Result<Response<InstanceBody<B>>, CallError> {
    if let (Err(error), Some(span)) = (&answered, &mut span) {
        span.failed(error.code);
    }
    answered.map(|response| response.map(|inner| InstanceBody::Here { inner, span }))
}

pin_project! {
    #[project = InstanceBodyProjection]
    #[derive(Debug)]
    pub enum InstanceBody<B> {
        /// The body of a sandbox here, and the span that ends with it.
        Here {
            #[pin]
            inner: B,
            span: Option<SandboxSpan>,
        },
        /// The body of an instance on another node, which records the span.
        Node {
            #[pin]
            inner: RemoteBody,
        },
    }
}

impl<B: Body<Data = Bytes, Error = CallError>> Body for InstanceBody<B> {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        match self.project() {
            InstanceBodyProjection::Here { inner, span } => {
                let polled = inner.poll_frame(cx);
                if let (Poll::Ready(Some(Err(error))), Some(span)) = (&polled, span) {
                    span.failed(error.code);
                }
                polled
            }
            InstanceBodyProjection::Node { inner } => inner.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Here { inner, .. } => inner.is_end_stream(),
            Self::Node { inner } => inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Here { inner, .. } => inner.size_hint(),
            Self::Node { inner } => inner.size_hint(),
        }
    }
}

/// Unloaded code cannot be opened or compiled again.
fn open_error(failure: JobError) -> CallError {
    let (kind, retry) = match failure.retry {
        // It fails on other nodes too.
        RetryPolicy::Never => (CallErrorKind::Failed, Retry::No),
        _ => (CallErrorKind::Overloaded, Retry::Unread),
    };
    CallError { kind, code: failure.code, message: failure.message, retry }
}

impl RequestHandler for Program {
    type Body = MapErr<ResponseBody, fn(SandboxError) -> CallError>;

    fn handle_request(
        self: Arc<Self>,
        request: LocalRequest,
        ordinal: u32,
        usage: Option<Arc<RequestUsage>>,
    ) -> impl Future<Output = Result<Response<Self::Body>, CallError>> + Send {
        let LocalRequest { mut request, request_id, scheme, trace, deadline, timeout, depth, waited, .. } = request;
        let client_left = request.extensions_mut().remove().map(|Attendance { started, client_left }| {
            request.extensions_mut().insert(Started(started));
            client_left
        });
        if request.extensions().get::<TunnelRequest>().is_some() {
            request.extensions_mut().insert(WebSocketHandshake);
        }
        let scheme = if scheme == http::uri::Scheme::HTTPS { Scheme::Https } else { Scheme::Http };
        let of_route = (request.method() == http::Method::POST).then(|| take_timeout(request.headers_mut())).flatten();
        let (deadline, timeout) = of_route.map_or((deadline, timeout), |limit| (Instant::now() + limit.saturating_sub(waited), limit));
        let at = deadline - limits::SANDBOX_TIMEOUT_LEAD.min(timeout / 10);
        // The gateway forwards `tracestate` only with the `traceparent` of the client.
        let state = trace.client_span.and_then(|_| tracestate(request.headers()));
        let calls = request.extensions_mut().remove();
        let trace = request.headers().get("traceparent").map(|parent| Trace {
            calls,
            parent: parent.clone(),
            state,
            request_id: Some(request_id.header().clone()),
            depth,
            client_left,
            deadline: None,
            passage: None,
        });
        let call = RequestContext {
            request_id: request_id.text().clone(),
            scheme,
            deadline: Some(Deadline { at, limit: timeout, setting: TimeoutSetting::Route }),
            waited,
            ordinal,
            trace,
            usage,
            purpose: Purpose::Client,
        };
        let fail: fn(SandboxError) -> CallError = sandbox_error;
        let answered = if self.may_refuse_requests() {
            Box::pin(super::resend::until_processed(self, request, call)).left_future()
        } else {
            self.handle(request, call).right_future()
        };
        answered.map(move |answered| {
            let mut response = answered.map_err(sandbox_error)?;
            if let Some(input) = response.extensions_mut().remove::<WebSocketInput>() {
                let stopping = input.stopping();
                response.extensions_mut().insert(TunnelInput::new(input, stopping));
            }
            Ok(response.map(|body| BodyExt::map_err(body, fail)))
        })
    }
}

/// The `tracestate` headers joined into one; none when it is too long to forward.
fn tracestate(headers: &HeaderMap) -> Option<Box<HeaderValue>> {
    let pieces: Vec<_> = headers.get_all("tracestate").iter().map(HeaderValue::as_bytes).collect();
    let state = pieces.join(&b","[..]);
    let is_carried = (1..=limits::TRACESTATE_BYTES_MAX).contains(&state.len());
    HeaderValue::from_bytes(&state).ok().filter(|_| is_carried).map(Box::new)
}

fn sandbox_error(error: SandboxError) -> CallError {
    let (kind, retry) = match &error {
        SandboxError::Timeout { .. } => (CallErrorKind::Timeout, Retry::No),
        // No sandbox started the request.
        SandboxError::SlotsExhausted { .. } | SandboxError::Busy { .. } | SandboxError::NodeMemory { has_begun: false } => {
            (CallErrorKind::Overloaded, Retry::Unread)
        }
        // The request may have begun before it was denied more memory.
        SandboxError::InstanceMemory { .. } | SandboxError::NodeMemory { .. } => (CallErrorKind::Overloaded, Retry::Broken),
        // Another request caused this.
        SandboxError::Ended { .. } => (CallErrorKind::Failed, Retry::Broken),
        SandboxError::VolumeLost { has_begun: false, .. } => (CallErrorKind::Gone, Retry::Unread),
        // The changes of the request may have been stored, so only a safe request is repeated.
        SandboxError::VolumeLost { .. } => (CallErrorKind::Gone, Retry::Broken),
        _ => (CallErrorKind::Failed, Retry::No),
    };
    CallError { kind, code: error.code(), message: error.to_string(), retry }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn joins_tracestate_headers() {
        let check = |pieces: &[&str], expected: Option<&str>| {
            let mut headers = HeaderMap::new();
            for piece in pieces {
                headers.append("tracestate", piece.parse().expect("a value"));
            }
            let state = tracestate(&headers);
            assert_eq!(state.as_ref().and_then(|state| state.to_str().ok()), expected);
        };
        check(&[], None);
        check(&[""], None);
        check(&["a=1"], Some("a=1"));
        check(&["a=1", "b=2"], Some("a=1,b=2"));
        check(&[&"a".repeat(512)], Some(&"a".repeat(512)));
        check(&[&"a".repeat(513)], None);
    }

    /// Goal: transient errors are retried, errors of the component are not.
    #[test]
    fn maps_sandbox_errors_to_retry_and_code() {
        let check = |error: SandboxError, kind, code, retry| {
            let error = sandbox_error(error);
            assert_eq!((error.kind, error.code, error.retry), (kind, code, retry), "{error}");
        };
        let after = Duration::from_secs(1);
        check(SandboxError::Timeout { after }, CallErrorKind::Timeout, Code::E0306, Retry::No);
        check(SandboxError::SlotsExhausted { slots: 4 }, CallErrorKind::Overloaded, Code::E0308, Retry::Unread);
        check(SandboxError::InstanceMemory { limit_bytes: 2, held_bytes: 1 }, CallErrorKind::Overloaded, Code::E0311, Retry::Broken);
        check(SandboxError::CpuTime { limit: after }, CallErrorKind::Failed, Code::E0310, Retry::No);
        check(SandboxError::HostLimit { reason: "handles".into() }, CallErrorKind::Failed, Code::E0312, Retry::No);
        check(SandboxError::Ended { reason: "another request trapped" }, CallErrorKind::Failed, Code::E0314, Retry::Broken);
        check(SandboxError::Memory { limit_bytes: 1, wanted_bytes: 2 }, CallErrorKind::Failed, Code::E0305, Retry::No);
    }
}
