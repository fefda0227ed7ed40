//! The limits of a route: body size and timeout. Owns the early 413 and the 504; must never know which instance serves
//! a request.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready as poll_ready},
    time::Duration,
};

use futures_util::future::{Either, Ready, ready};
use http::{HeaderMap, HeaderName, Response};
use http_body::Body as _;
use pin_project_lite::pin_project;
use tokio::time::{Instant, Sleep};
use tower::Service;

use crate::{exchange::Exchange, refusal::Refusal, request::RoutedRequest};

/// The timeout of the route in milliseconds, on a request with a body to an upstream, and on a gRPC call to a program with `listen`.
/// The backend decides when it starts: the proxy counts it from the last progress of the upload.
const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("x-shoal-timeout");

/// How much longer than its timeout such a request may take in all.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Removes the timeout that a backend must count itself. The deadline of such a request is much later.
pub fn take_timeout(headers: &mut HeaderMap) -> Option<Duration> {
    backend_timeout(headers).inspect(|_| drop(headers.remove(TIMEOUT_HEADER)))
}

pub(crate) fn backend_timeout(headers: &HeaderMap) -> Option<Duration> {
    headers.get(TIMEOUT_HEADER)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

#[derive(Debug, Clone)]
pub(crate) struct LimitBody<S> {
    pub(crate) inner: S,
}

/// The response to a request with `Expect: 100-continue`. Boxed, so that other requests do not carry its size.
type AfterContinue<B> = Pin<Box<dyn Future<Output = Result<Response<B>, Refusal>> + Send>>;

impl<S, B> Service<RoutedRequest> for LimitBody<S>
where
    S: Service<RoutedRequest, Response = Response<B>, Error = Refusal, Future: Send + 'static>,
    B: Send + 'static,
{
    type Response = Response<B>;
    type Error = Refusal;
    type Future = Either<Ready<Result<Response<B>, Refusal>>, Either<S::Future, AfterContinue<B>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let max_bytes = routed.route.rule.max_body_bytes;
        let idle = routed.route.rule.idle_timeout;
        let body = routed.request.body_mut();
        // The lower bound is the Content-Length if there is one.
        if body.size_hint().lower() > max_bytes {
            return Either::Left(ready(Err(Refusal::BodyTooLarge { max_bytes })));
        }
        body.set_limits(max_bytes, idle);
        body.set_other_requests(routed.backend.component.metrics.open_requests());
        let expect_continue = body.expect_continue();
        let response = self.inner.call(routed);
        Either::Right(match expect_continue {
            None => Either::Left(response),
            Some(body) => Either::Right(Box::pin(body.continue_before(response))),
        })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Deadline<S> {
    pub(crate) inner: S,
}

impl<S, R> Service<RoutedRequest> for Deadline<S>
where
    S: Service<RoutedRequest, Response = R, Error = Refusal>,
{
    type Response = R;
    type Error = Refusal;
    type Future = DeadlineFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let rule = &routed.route.rule;
        let after = rule.timeout;
        let max_bytes = rule.max_body_bytes;
        let idle = rule.idle_timeout;
        let has_body = !routed.request.body().is_end_stream();
        let exchange = has_body.then(|| routed.exchange.clone());
        if has_body && (rule.is_upstream || rule.listens && routed.exchange.is_grpc) {
            routed.request.headers_mut().insert(TIMEOUT_HEADER, (after.as_millis() as u64).into());
            routed.deadline += UPLOAD_TIME_MAX;
        } else if has_body && rule.reaches_upstream() {
            // The middleware and the upstream behind it have their own timeouts.
            routed.deadline += UPLOAD_TIME_MAX;
        }
        let deadline = routed.deadline;
        DeadlineFuture { call: self.inner.call(routed), deadline, sleep: None, after, exchange, max_bytes, idle }
    }
}

pin_project! {
    /// Returns the response, unless the timeout expires or the request body fails first.
    #[derive(Debug)]
    pub(crate) struct DeadlineFuture<F> {
        #[pin]
        call: F,
        deadline: Instant,
        // None until the response is pending for the first time.
        #[pin]
        sleep: Option<Sleep>,
        after: Duration,
        // Only for requests with a body.
        exchange: Option<Arc<Exchange>>,
        max_bytes: u64,
        idle: Duration,
    }
}

impl<F, R> Future for DeadlineFuture<F>
where
    F: Future<Output = Result<R, Refusal>>,
{
    type Output = Result<R, Refusal>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<R, Refusal>> {
        let mut this = self.project();
        if let Some(exchange) = this.exchange {
            exchange.watch_body_fault(cx);
        }
        let response = this.call.poll(cx);
        // Checked even when there is a response: a component that answers 200 to half a body has not processed the
        // request.
        if let Some(refusal) = this.exchange.as_ref().and_then(|exchange| exchange.body_refusal(*this.max_bytes, *this.idle)) {
            return Poll::Ready(Err(refusal));
        }
        if response.is_ready() {
            return response;
        }
        if this.sleep.is_none() {
            this.sleep.set(Some(tokio::time::sleep_until(*this.deadline)));
        }
        poll_ready!(this.sleep.as_pin_mut().map_or(Poll::Pending, |sleep| sleep.poll(cx)));
        Poll::Ready(Err(Refusal::Timeout { after: *this.after }))
    }
}
