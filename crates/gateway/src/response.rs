//! The two outermost layers: one turns errors into responses, the other records every request at the end of its
//! response body. Owns the response headers that the gateway adds and removes; must never decide whether a request is
//! served.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use model::{
    Code,
    gate::is_refusal,
    outcome::{CLIENT_LEFT, Cause, Outcome},
};
use pin_project_lite::pin_project;
use tokio::time::Instant;
use tower::Service;

use crate::{
    connection::write_timeout,
    error::{BoxError, CallError, CallErrorKind, Retry},
    error_response,
    exchange::Exchange,
    headers::{X_REQUEST_ID, strip_forged_proxy_status, strip_hop_by_hop},
    limits::{ABANDONED_AFTER, ACCESS_PATH_BYTES_MAX},
    policy::{
        ResponsePolicy, caching,
        compress::{self, GzipBody},
    },
    protocol::{grpc, trailers_only},
    refusal::{Refusal, Unauthorized},
    release::{stall::PathKeys, track_record::Ending},
    request::ReceivedRequest,
    response_body::{ClientResponse, GuestBody, GuestBodyError, ResponseBody},
    telemetry::access::AccessRecord,
};

#[derive(Debug, Clone)]
pub(crate) struct HandleErrors<S> {
    pub(crate) inner: S,
}

impl<S, B> Service<ReceivedRequest> for HandleErrors<S>
where
    S: Service<ReceivedRequest, Response = Response<GuestBody<B>>, Error = Refusal>,
{
    type Response = (ClientResponse<B>, Option<Code>);
    type Error = Infallible;
    type Future = HandleErrorsFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // Layers below report no error here; a later call would return it.
        self.inner.poll_ready(cx).map(|_| Ok(()))
    }

    fn call(&mut self, received: ReceivedRequest) -> Self::Future {
        let exchange = received.exchange.clone();
        HandleErrorsFuture { call: self.inner.call(received), exchange }
    }
}

pin_project! {
    /// A response in all cases, with the error code when it is not the component's.
    #[derive(Debug)]
    pub(crate) struct HandleErrorsFuture<F> {
        #[pin]
        call: F,
        exchange: Arc<Exchange>,
    }
}

impl<F, B> Future for HandleErrorsFuture<F>
where
    F: Future<Output = Result<Response<GuestBody<B>>, Refusal>>,
{
    type Output = Result<(ClientResponse<B>, Option<Code>), Infallible>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let if_admitted = |response| if this.exchange.has_lost_access() { Err(Unauthorized::Withdrawn.into()) } else { Ok(response) };
        Poll::Ready(Ok(match ready!(this.call.poll(cx)).and_then(reject_informational).and_then(if_admitted) {
            Ok(response) => (response.map(|inner| ResponseBody::Guest { inner }), None),
            Err(Refusal::Answered(response)) => (response.map(|body| ResponseBody::Own { inner: Full::new(body) }), None),
            Err(refusal) => {
                tracing::debug!(request.id = %this.exchange.id, error = &refusal as &dyn std::error::Error, "request refused");
                this.exchange.connection.gateway.metrics.count_refusal(refusal.code());
                if let (Some(reason), Some(component)) = (refusal.reason(), this.exchange.component.get()) {
                    component.metrics.count_refusal(reason);
                }
                let response = error_response::build(&refusal, this.exchange);
                (response.map(|inner| ResponseBody::Own { inner }), Some(refusal.logged_code()))
            }
        }))
    }
}

/// Refuses informational responses of a component, such as a 101 that switches protocols.
pub(crate) fn reject_informational<B>(response: Response<B>) -> Result<Response<B>, Refusal> {
    if !response.status().is_informational() {
        return Ok(response);
    }
    let message = format!("the component answered with the informational status {}", response.status());
    Err(Refusal::Failed(CallError { kind: CallErrorKind::Failed, code: Code::E0307, message, retry: Retry::No }))
}

#[derive(Debug, Clone)]
pub(crate) struct RecordAccess<S> {
    pub(crate) inner: S,
}

impl<S, B> Service<ReceivedRequest> for RecordAccess<S>
where
    S: Service<ReceivedRequest, Response = (ClientResponse<B>, Option<Code>), Error = Infallible>,
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Response = Response<RecordedBody<B>>;
    type Error = Infallible;
    type Future = RecordAccessFuture<S::Future, B>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, received: ReceivedRequest) -> Self::Future {
        let recorder = Recorder::new(received.exchange.clone());
        RecordAccessFuture { call: self.inner.call(received), recorder: Some(recorder), waiting: None }
    }
}

pin_project! {
    /// The response with its final headers. Its body is recorded to the end.
    #[derive(Debug)]
    pub(crate) struct RecordAccessFuture<F, B> {
        #[pin]
        call: F,
        recorder: Option<Recorder>,
        // A response whose head waits for the first frame of its body. Boxed, because that is rare.
        waiting: Option<Box<ClientResponse<B>>>,
    }
}

impl<F, B> Future for RecordAccessFuture<F, B>
where
    F: Future<Output = Result<(ClientResponse<B>, Option<Code>), Infallible>>,
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Output = Result<Response<RecordedBody<B>>, Infallible>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        const ONCE: &str = "polled after completion";
        let this = self.project();
        let mut response = match this.waiting.take() {
            Some(response) => *response,
            None => {
                let Ok((response, error)) = ready!(this.call.poll(cx));
                let recorder = this.recorder.as_mut().expect(ONCE);
                recorder.error = error;
                finalize(response, &recorder.exchange)
            }
        };
        if trailers_only::poll_first_frame(&mut response, cx).is_pending() {
            *this.waiting = Some(Box::new(response));
            return Poll::Pending;
        }
        let mut recorder = this.recorder.take().expect(ONCE);
        recorder.status = response.status();
        recorder.read_grpc_status(response.headers());
        let is_call = recorder.exchange.is_grpc && recorder.exchange.version == Version::HTTP_2 && grpc::has_type(response.headers());
        let on_break = if is_call { Break::Status } else { Break::Reset };
        Poll::Ready(Ok(response.map(|body| RecordedBody { body, recorder, on_break })))
    }
}

/// The response as the client receives it.
fn finalize<B>(mut response: ClientResponse<B>, exchange: &Exchange) -> ClientResponse<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let is_own = matches!(response.body(), ResponseBody::Own { .. });
    finalize_headers(response.headers_mut(), is_own, exchange);
    let (status, policy) = (response.status(), exchange.response_policy.get());
    let has_general_rule = policy.is_some_and(|policy| policy.has_caching_rule());
    let mut audience = caching::audience(status, response.headers(), exchange.is_guarded.load(Ordering::Relaxed), has_general_rule);
    if let Some(policy) = policy {
        response = apply_policy(response, policy, exchange);
    }
    if let Some(release) = exchange.release.get() {
        audience = audience.min(release.apply(status, response.headers_mut()));
    }
    if let Some(vary) = exchange.vary.get() {
        caching::add_vary(response.headers_mut(), vary);
    }
    if !exchange.connection.is_from_component {
        caching::restrict(response.headers_mut(), audience);
    }
    response = strip_forbidden_body(response, &exchange.method);
    if !exchange.connection.is_h1() {
        return trailers_only::prepare(response);
    }
    if must_close(&response, exchange) && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        error_response::close_connection(&mut response, exchange);
    }
    response
}

/// Here, so that the responses of the gateway have the headers too: a browser hides a 401 without those of CORS.
fn apply_policy<B>(response: ClientResponse<B>, policy: &ResponsePolicy, exchange: &Exchange) -> ClientResponse<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let (mut head, body) = response.into_parts();
    policy.set_headers(head.status, &mut head.headers);
    if head.status == StatusCode::NOT_MODIFIED && policy.policy.spec.compress {
        compress::add_vary(&mut head.headers);
        if policy.has_gzip_tag {
            compress::mark_tag(&mut head.headers);
        }
    }
    let body = match body {
        ResponseBody::Guest { inner }
            if policy.policy.spec.compress && compress::is_compressible(head.status, &head.headers, inner.size_hint().exact()) =>
        {
            compress::add_vary(&mut head.headers);
            let is_wanted = policy.accepts_gzip && exchange.method != Method::HEAD;
            match if is_wanted { GzipBody::new(inner, &exchange.connection.gateway.encoders) } else { Err(inner) } {
                Ok(inner) => {
                    compress::set_encoded(&mut head.headers);
                    ResponseBody::Gzip { inner: Box::new(inner) }
                }
                Err(inner) => ResponseBody::Guest { inner },
            }
        }
        other => other,
    };
    Response::from_parts(head, body)
}

fn finalize_headers(headers: &mut HeaderMap, is_own: bool, exchange: &Exchange) {
    if !is_own {
        strip_hop_by_hop(headers);
        strip_forged_proxy_status(headers);
    }
    headers.insert(X_REQUEST_ID, exchange.id.header().clone());
}

/// Removes a body that the client must not receive for `method`.
pub(crate) fn strip_forbidden_body<B>(response: ClientResponse<B>, method: &Method) -> ClientResponse<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    if forbids_body(method, response.status()) { without_body(response) } else { response }
}

/// Whether a response has no body (RFC 9110, section 6.4.1). hyper drops the body on HTTP/1; on HTTP/2 it would send
/// it, which breaks the stream.
fn forbids_body(method: &Method, status: StatusCode) -> bool {
    method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

/// Removes the body. `HEAD` keeps the length; 204 and 304 have none, because some clients reject a 204 with one.
fn without_body<B>(response: ClientResponse<B>) -> ClientResponse<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let (mut head, body) = response.into_parts();
    if matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        head.headers.remove(header::CONTENT_LENGTH);
    } else if let Some(bytes @ 1..) = body.size_hint().exact() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| bytes.into());
    }
    Response::from_parts(head, ResponseBody::Own { inner: Full::default() })
}

/// Whether an HTTP/1 connection must close after `response`: the gateway drains, the client never received
/// `100 Continue` for its body, or it uses HTTP/1.0, where only the end of the connection marks the end of a body of
/// unknown length.
fn must_close<B>(response: &ClientResponse<B>, exchange: &Exchange) -> bool
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let has_unknown_length = || {
        let body = response.body();
        !body.is_end_stream() && body.size_hint().exact().is_none() && !response.headers().contains_key(header::CONTENT_LENGTH)
    };
    exchange.connection.gateway.draining.load(Ordering::Relaxed)
        || exchange.awaits_continue.load(Ordering::Relaxed)
        || (exchange.version == Version::HTTP_10 && has_unknown_length())
}

pin_project! {
    /// A response body that updates the access record.
    #[derive(Debug)]
    pub(crate) struct RecordedBody<B> {
        #[pin]
        body: ResponseBody<B>,
        recorder: Recorder,
        on_break: Break,
    }
}

/// How the client learns that a body has broken off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Break {
    Reset,
    /// A gRPC client takes a reset for `INTERNAL`, and would not call again.
    Status,
    StatusSent,
}

impl<B> Body for RecordedBody<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = GuestBodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, GuestBodyError>>> {
        let this = self.project();
        if *this.on_break == Break::StatusSent {
            return Poll::Ready(None);
        }
        let is_own = matches!(*this.body, ResponseBody::Own { .. });
        let polled = match this.body.poll_frame(cx) {
            Poll::Ready(Some(Ok(_))) if !is_own && this.recorder.exchange.has_lost_access() => {
                Poll::Ready(Some(Err(GuestBodyError::KeyWithdrawn)))
            }
            polled => polled,
        };
        write_timeout::record_poll(&polled);
        let frame = ready!(polled);
        match &frame {
            Some(Ok(frame)) => {
                this.recorder.bytes_out += frame.data_ref().map_or(0, |data| data.len() as u64);
                frame.trailers_ref().into_iter().for_each(|trailers| this.recorder.read_grpc_status(trailers));
            }
            Some(Err(error)) => this.recorder.error = Some(error.code()),
            None => {}
        }
        Poll::Ready(match frame {
            Some(Err(error)) if *this.on_break == Break::Status => {
                *this.on_break = Break::StatusSent;
                Some(Ok(Frame::trailers(broken_call(&error, &this.recorder.exchange))))
            }
            frame => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The trailers of a gRPC call whose response has ended with `error`.
fn broken_call(error: &GuestBodyError, exchange: &Exchange) -> HeaderMap {
    match (error, exchange.body_refusal(0, Duration::ZERO)) {
        (GuestBodyError::KeyWithdrawn, _) => grpc::fields(StatusCode::UNAUTHORIZED, &error.to_string()),
        (_, Some(Refusal::BodyTooLarge { .. })) => {
            grpc::fields(StatusCode::PAYLOAD_TOO_LARGE, "the call has exceeded `maxBody` of its route")
        }
        _ => grpc::fields(StatusCode::SERVICE_UNAVAILABLE, &format!("{}: {error}", error.code())),
    }
}

/// Counts and logs one request when it is dropped: with the body, or with the future when the client disconnected
/// before the response.
#[derive(Debug)]
struct Recorder {
    exchange: Arc<Exchange>,
    status: StatusCode,
    bytes_out: u64,
    error: Option<Code>,
    grpc_status: Option<u8>,
}

impl Recorder {
    fn new(exchange: Arc<Exchange>) -> Self {
        exchange.connection.request_started();
        let status = StatusCode::from_u16(CLIENT_LEFT).expect("it is a status code");
        Self { exchange, status, bytes_out: 0, error: None, grpc_status: None }
    }

    fn read_grpc_status(&mut self, fields: &HeaderMap) {
        if self.exchange.is_grpc {
            self.grpc_status = grpc::status(fields).or(self.grpc_status);
            self.error = self.error.or(grpc::server_error(fields).map(|_| Code::E0527));
        }
    }

    /// A component may fail because its client has broken off the upload, or is too slow. The request then gets the code of that fault.
    fn conclude(&mut self) -> Outcome {
        let outcome = |error| Outcome::of(self.status.as_u16(), error);
        let waited_for_client = outcome(self.error) == Outcome::Failed(Cause::Timeout) && self.exchange.is_client_at_fault();
        if waited_for_client || (self.exchange.has_body_fault() && outcome(self.error).program_has_failed() == Some(true)) {
            self.error = Some(Code::E0507);
        }
        outcome(self.error)
    }

    /// `None` if the request says nothing about its path. A path that is refused quickly may be a long poll in the next revision.
    fn ending(&self, outcome: Outcome, elapsed: Duration) -> Option<Ending> {
        match self.status.as_u16() {
            CLIENT_LEFT => (elapsed >= ABANDONED_AFTER).then_some(Ending { has_failed: false, is_unanswered: true }),
            status if is_refusal(status) || status == 405 => None,
            status => outcome.program_has_failed().map(|has_failed| Ending { has_failed, is_unanswered: status == 504 }),
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let outcome = self.conclude();
        let exchange = &*self.exchange;
        let now = Instant::now();
        let elapsed = now.saturating_duration_since(exchange.started);
        let bytes_in = exchange.bytes_in.load(Ordering::Relaxed);
        let component = exchange.component.get();
        if let Some(component) = component {
            component.metrics.record_request(self.status, elapsed, bytes_in, self.bytes_out);
            component.metrics.record_outcome(outcome);
        }
        let endpoint = exchange.endpoint();
        let target = endpoint.as_ref().map(|endpoint| &endpoint.target);
        if let (Some(component), Some(target), Some(failed)) = (component, target, outcome.program_has_failed()) {
            component.baseline.record(target.revision, failed);
        }
        let path = exchange.uri.path();
        if let (Some(component), Some(target), Some(ending)) = (component, target, self.ending(outcome, elapsed)) {
            component.track_record.record(target.revision, PathKeys::of(&exchange.method, path), ending);
        }
        exchange.connection.gateway.access_log.record(&AccessRecord {
            time: exchange.time,
            request_id: exchange.id.text(),
            component: component.map(|component| &component.id),
            revision: target.map(|target| target.revision),
            instance: target.and_then(|target| target.ordinal()),
            method: &exchange.method,
            host: exchange.host_text(),
            path: &path[..path.floor_char_boundary(ACCESS_PATH_BYTES_MAX)],
            protocol: exchange.protocol(),
            tls: exchange.connection.tls,
            trace: exchange.trace,
            status: self.status,
            bytes_in,
            bytes_out: self.bytes_out,
            duration_us: u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
            peer: exchange.client,
            error: self.error,
            grpc_status: self.grpc_status,
            route: exchange.route.get().map(|route| route.rule.path.as_str()),
        });
        exchange.connection.request_finished(now);
    }
}
