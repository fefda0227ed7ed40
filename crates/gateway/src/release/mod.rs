//! The layer for requests of an app with a release: counts each answer, and sends a safe request to the other revision
//! once the first has failed it. No request runs on both at once. `choice.rs` has picked the revision.

mod attempt;
pub(crate) mod choice;
mod comparison;
pub(crate) mod cookies;
pub(crate) mod counts;
pub(crate) mod mark;
mod overload;
pub(crate) mod stall;
pub(crate) mod track_record;

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::Ordering,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::Either;
use http::{Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt as _, Full};
use model::Code;
use tokio::time::{Instant, timeout_at};
use tower::{Service, ServiceExt as _};

use self::{
    attempt::{Attempt, Control, Outcome, Reply},
    stall::PathKeys,
};
use crate::{
    body::RequestBody,
    error::{BoxError, CallError, CallErrorKind, Retry},
    limits::RECHECK_WAIT_MIN,
    refusal::Refusal,
    request::{Choice, Destination, MessageBody, RoutedRequest},
    response_body::GuestBody,
    unattended::Continuation,
};

#[derive(Debug, Clone)]
pub(crate) struct Release<S> {
    pub(crate) inner: S,
}

impl<S, B> Service<RoutedRequest> for Release<S>
where
    S: Service<RoutedRequest, Response = Response<GuestBody<B>>, Error = Refusal, Future: Send> + Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = S::Response;
    type Error = Refusal;
    type Future = Either<S::Future, Pin<Box<dyn Future<Output = Reply<B>> + Send>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let Some(choice) = routed.choice.take() else { return Either::Left(self.inner.call(routed)) };
        let inner = self.inner.clone();
        Either::Right(Box::pin(async move {
            let exchange = routed.exchange.clone();
            let counter = choice.counter.as_ref().filter(|_| choice.is_new);
            let response = match counter.and_then(|counter| counter.admit_witness(PathKeys::of(&exchange.method, exchange.uri.path()))) {
                Some(permit) => {
                    let continuation = Continuation::unnoticed(&routed.request, &exchange, routed.deadline);
                    continuation.protect(async move { (serve(inner, routed, *choice).await, permit) }).await.0?
                }
                None => serve(inner, routed, *choice).await?,
            };
            response.body().endpoint().into_iter().for_each(|endpoint| exchange.set_endpoint(endpoint.clone()));
            Ok(response)
        }))
    }
}

async fn serve<S, B>(inner: S, routed: RoutedRequest, mut choice: Choice) -> Reply<B>
where
    S: Service<RoutedRequest, Response = Response<GuestBody<B>>, Error = Refusal, Future: Send> + Clone + Send + 'static,
    B: Send + 'static,
{
    let mut attempt = Attempt::new(&routed, &mut choice);
    let copy = choice.other.take().map(|other| copy_for(&routed, other));
    let (route, backend) = (routed.route.clone(), routed.backend.clone());
    // The layer above has the same deadline, and polls this one first.
    let reply = timeout_at(routed.deadline, inner.clone().oneshot(routed)).await;
    let reply = reply.unwrap_or_else(|_| Err(Refusal::Timeout { after: route.rule.timeout }));
    let outcome = attempt.take_reply(&reply);
    let is_upstream = route.rule.is_upstream;
    let Some(mut copy) = copy.filter(|copy| !is_upstream || may_follow_upstream(&reply, copy)) else { return attempt.finish_with(reply) };
    copy.waiting_since = Instant::now();
    if outcome == Outcome::TimedOut && !attempt.is_message {
        if choice.falls_back && copy.route.is_same_as(&route) {
            attempt.control = Control::Undecided;
            tokio::spawn(compare_timeout(inner, copy, Destination { route, backend }, attempt));
        }
        return reply;
    }
    if outcome != Outcome::Answered && choice.falls_back {
        drop(reply);
        backend.component.metrics.fallbacks.fetch_add(1, Ordering::Relaxed);
        attempt.control = Control::Undecided;
        let again = copy_for(&copy, Destination { route, backend });
        let reply = inner.clone().oneshot(copy).await;
        // The first call may have used up a one-time code. Then the new revision rejects the request too by now.
        let is_rejected = !attempt.is_message
            && !is_upstream
            && matches!(outcome, Outcome::Failed(_))
            && reply.as_ref().is_ok_and(|response| response.status().is_client_error());
        let limit = RECHECK_WAIT_MIN.min(again.deadline.saturating_duration_since(Instant::now()));
        if !is_rejected || status_within(limit, inner, again).await.is_none_or(|status| status >= 500) {
            attempt.take_control(&reply);
        }
        return reply;
    }
    let is_missing = choice.tries_missing && reply.as_ref().is_ok_and(|response| response.status() == StatusCode::NOT_FOUND);
    let reply = attempt.finish_with(reply);
    if is_missing
        && let Ok(found) = inner.oneshot(copy).await
        && found.status().as_u16() < 400
    {
        return Ok(found);
    }
    reply
}

/// Whether the other revision may get a request after this `reply` of an upstream. No target gets what a target has
/// answered, and no revision gets what a target may still be working on.
fn may_follow_upstream<B>(reply: &Reply<B>, copy: &RoutedRequest) -> bool {
    match reply {
        Err(Refusal::Timeout { .. }) => false,
        Err(Refusal::Failed(error)) if error.kind == CallErrorKind::Timeout || error.code == Code::E0524 => false,
        Ok(_) | Err(Refusal::Failed(CallError { retry: Retry::No, .. })) => !copy.route.rule.is_upstream,
        Err(_) => true,
    }
}

/// The client has its 504. That counts only if the old revision succeeds in half of the time, and the `new` one then still does not: the first
/// call may have filled a cache.
async fn compare_timeout<S, B>(inner: S, copy: RoutedRequest, new: Destination, mut attempt: Attempt)
where
    S: Service<RoutedRequest, Response = Response<GuestBody<B>>, Error = Refusal> + Clone,
{
    let counter = attempt.counter.as_ref().filter(|counter| !counter.is_tripped());
    let Some(_permit) = counter.and_then(|counter| counter.controls.clone().try_acquire_owned().ok()) else { return };
    let abort = copy.exchange.connection.gateway.abort_all.clone();
    let (again, begun, limit) = (copy_for(&copy, new), Instant::now(), copy.exchange.started.elapsed() / 2);
    let compared = async move {
        match status_within(limit, inner.clone(), copy).await {
            Some(..400) => {}
            // The first call may have used up a one-time code.
            Some(_) => return Control::Undecided,
            None => return Control::Failed,
        }
        match status_within((begun.elapsed() * 4).min(2 * limit).max(RECHECK_WAIT_MIN), inner, again).await {
            Some(..500) => Control::Undecided,
            _ => Control::Answered,
        }
    };
    attempt.control = abort.run_until_cancelled(compared).await.unwrap_or(Control::Undecided);
}

async fn status_within<S, B>(limit: Duration, inner: S, mut routed: RoutedRequest) -> Option<u16>
where
    S: Service<RoutedRequest, Response = Response<B>, Error = Refusal>,
{
    (routed.waiting_since, routed.deadline) = (Instant::now(), Instant::now() + limit);
    let reply = timeout_at(routed.deadline, inner.oneshot(routed)).await.ok()?;
    Some(reply.map_or_else(|refusal| refusal.status(), |response| response.status()).as_u16())
}

/// The request for the other revision. It has no body, or is a message.
fn copy_for(routed: &RoutedRequest, Destination { route, backend }: Destination) -> RoutedRequest {
    let exchange = routed.exchange.clone();
    let body = match routed.request.extensions().get::<MessageBody>() {
        Some(MessageBody(bytes)) => {
            let mut body = RequestBody::from_component(Full::new(bytes.clone()).map_err(|never| match never {}).boxed(), exchange);
            body.set_limits(route.rule.max_body_bytes, route.rule.idle_timeout);
            body
        }
        None => RequestBody::empty(exchange),
    };
    RoutedRequest { pinned: Some(backend.revision), route, backend, ..routed.copy(body) }
}
