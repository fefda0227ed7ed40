//! Response bodies: of a component, with its permit and idle timeout, or of the gateway. Must never interpret a body.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use model::{Code, outcome::Outcome};
use pin_project_lite::pin_project;

use crate::{
    balance::{endpoint::EndpointState, queue::Permit},
    error::{BoxError, CallError},
    exchange::Exchange,
    headers::strip_response_trailers,
    idle_timeout::IdleTimeout,
    policy::compress::GzipBody,
    protocol::grpc,
};

/// A response to the client, before it is recorded.
pub(crate) type ClientResponse<B> = Response<ResponseBody<B>>;

pin_project! {
    /// The response body of a component or of the gateway.
    #[project = ResponseBodyProjection]
    #[derive(Debug)]
    pub(crate) enum ResponseBody<B> {
        Guest { #[pin] inner: GuestBody<B> },
        // The component's, whose first frame is read before the head is sent.
        First { inner: PeekedBody<B> },
        Gzip { inner: Box<GzipBody<GuestBody<B>>> },
        Own { #[pin] inner: Full<Bytes> },
    }
}

impl<B> Body for ResponseBody<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = GuestBodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, GuestBodyError>>> {
        match self.project() {
            ResponseBodyProjection::Guest { inner } => inner.poll_frame(cx),
            ResponseBodyProjection::First { inner } => Pin::new(inner).poll_frame(cx),
            ResponseBodyProjection::Gzip { inner } => Pin::new(&mut **inner).poll_frame(cx),
            ResponseBodyProjection::Own { inner } => inner.poll_frame(cx).map_err(|never| match never {}),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Guest { inner } => inner.is_end_stream(),
            Self::First { inner } => inner.is_end_stream(),
            Self::Gzip { inner } => inner.is_end_stream(),
            Self::Own { inner } => inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Guest { inner } => inner.size_hint(),
            Self::First { inner } => inner.size_hint(),
            Self::Gzip { inner } => inner.size_hint(),
            Self::Own { inner } => inner.size_hint(),
        }
    }
}

pin_project! {
    /// The response body of a component. Holds the permit until the last byte, and fails after an idle timeout.
    #[derive(Debug)]
    pub(crate) struct GuestBody<B> {
        #[pin]
        inner: B,
        permit: Option<Permit>,
        idle: IdleTimeout,
        exchange: Arc<Exchange>,
        // Reported one poll later, so that the connection can first send what came before it.
        failed: Option<GuestBodyError>,
        on_failure: Option<OnFailure>,
        has_length: bool,
    }
}

/// How a guest fails after its response head.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BodyFailure {
    Trap(Code),
    /// See [`grpc::server_error`].
    Trailer(&'static str),
}

pub(crate) struct OnFailure(Box<dyn FnOnce(BodyFailure) + Send + Sync>);

impl std::fmt::Debug for OnFailure {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("OnFailure")
    }
}

impl<B> GuestBody<B> {
    pub(crate) fn new(inner: B, permit: Permit, idle: Duration, exchange: Arc<Exchange>) -> Self {
        exchange.activity.record();
        Self { inner, permit: Some(permit), idle: IdleTimeout::new(idle), exchange, failed: None, on_failure: None, has_length: false }
    }

    /// A stream may fall silent, but a body with a declared length that does so has failed.
    pub(crate) fn with_length(self, has_length: bool) -> Self {
        Self { has_length, ..self }
    }

    /// For the body of a WebSocket, which may be silent for days.
    pub(crate) fn without_idle_timeout(mut self) -> Self {
        self.idle = IdleTimeout::new(Duration::MAX);
        self
    }

    /// The instance or node that sends it, until its end.
    pub(crate) fn endpoint(&self) -> Option<&Arc<EndpointState>> {
        self.permit.as_ref().map(Permit::endpoint)
    }

    /// Calls `report` if the guest breaks off the body or ends it with an error; not if its node is lost or stops it.
    pub(crate) fn on_failure(&mut self, report: impl FnOnce(BodyFailure) + Send + Sync + 'static) {
        self.on_failure = Some(OnFailure(Box::new(report)));
    }
}

/// Why the body of a component ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GuestBodyError {
    #[error("no response body data received for {after:?}")]
    Idle { after: Duration },
    #[error("the rest of the response body did not arrive within {after:?}")]
    Incomplete { after: Duration },
    #[error("the component's response body was interrupted")]
    Broken(#[source] BoxError),
    #[error("the instance was stopped before the end of the response body")]
    InstanceStopped,
    #[error("the key that authorized the request was revoked")]
    KeyWithdrawn,
}

impl GuestBodyError {
    /// The error code in the access log.
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Idle { .. } => Code::E0511,
            Self::Incomplete { .. } => Code::E0505,
            Self::Broken(error) => error.downcast_ref::<CallError>().map_or(Code::E0510, |error| error.code),
            Self::InstanceStopped => Code::E0512,
            Self::KeyWithdrawn => Code::E0517,
        }
    }
}

impl<B> Body for GuestBody<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = GuestBodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, GuestBodyError>>> {
        let this = self.project();
        if let Some(error) = this.failed.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let polled = match this.permit {
            Some(permit) if this.exchange.is_aborted_by(permit.endpoint()) => Poll::Ready(Some(Err(GuestBodyError::InstanceStopped))),
            _ => this.inner.poll_frame(cx).map_err(|error| GuestBodyError::Broken(error.into())),
        };
        match polled {
            Poll::Ready(Some(Ok(frame))) => {
                this.idle.reset(&this.exchange.activity);
                if let Some(status) = frame.trailers_ref().and_then(grpc::server_error)
                    && let Some(OnFailure(report)) = this.on_failure.take()
                {
                    report(BodyFailure::Trailer(status));
                }
                Poll::Ready(Some(Ok(sanitize_frame(frame))))
            }
            Poll::Ready(None) => {
                *this.permit = None;
                Poll::Ready(None)
            }
            Poll::Ready(Some(Err(error))) => {
                *this.permit = None;
                let has_failed = Outcome::of(StatusCode::OK.as_u16(), Some(error.code())).program_has_failed() == Some(true);
                if let Some(OnFailure(report)) = this.on_failure.take().filter(|_| has_failed) {
                    report(BodyFailure::Trap(error.code()));
                }
                *this.failed = Some(error);
                // hyper drops all unsent data when a body fails, the response head included. It flushes when the body
                // is pending, so the error follows in the next poll.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Pending => {
                ready!(this.idle.poll(cx, &this.exchange.activity));
                *this.permit = None;
                let after = this.idle.limit;
                if !*this.has_length || this.exchange.is_client_at_fault() {
                    return Poll::Ready(Some(Err(GuestBodyError::Idle { after })));
                }
                if let Some(OnFailure(report)) = this.on_failure.take() {
                    report(BodyFailure::Trap(Code::E0505));
                }
                Poll::Ready(Some(Err(GuestBodyError::Incomplete { after })))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.failed.is_none() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Removes forbidden fields from trailers.
fn sanitize_frame(frame: Frame<Bytes>) -> Frame<Bytes> {
    if frame.is_data() {
        return frame;
    }
    match frame.into_trailers() {
        Ok(mut trailers) => {
            strip_response_trailers(&mut trailers);
            Frame::trailers(trailers)
        }
        Err(frame) => frame,
    }
}

type PolledFrame = Option<Result<Frame<Bytes>, GuestBodyError>>;

/// A body whose first frame is read before the head is sent. There is nearly always none.
#[derive(Debug)]
pub(crate) struct PeekedBody<B> {
    pub(crate) body: Pin<Box<GuestBody<B>>>,
    pub(crate) first: Option<PolledFrame>,
}

impl<B> Body for PeekedBody<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = GuestBodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PolledFrame> {
        match self.first.take() {
            Some(first) => Poll::Ready(first),
            None => self.body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.first {
            Some(first) => first.is_none(),
            None => self.body.is_end_stream(),
        }
    }

    /// Unknown while the first frame is buffered, because the rest does not include it.
    fn size_hint(&self) -> SizeHint {
        if self.first.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}
