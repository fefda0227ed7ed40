//! The layer for requests of an app with a release: counts each answer, and sends a safe request to the other revision
//! when the first fails it or is late. `choice.rs` has picked the revision.

pub(crate) mod choice;
pub(crate) mod cookies;
pub(crate) mod counts;

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::Either;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use model::{
    Code,
    gate::{Answer, FailedRequest},
};
use tokio::time::{Instant, sleep, timeout_at};
use tower::{Service, ServiceExt as _};

use crate::{
    body::RequestBody,
    error::CallErrorKind,
    exchange::Exchange,
    limits::{ABANDONED_AFTER, FAILED_PATH_BYTES_MAX, HEDGE_SILENT_AFTER, HEDGE_TRIAL_AFTER},
    refusal::Refusal,
    release::counts::{Counter, Outstanding},
    request::{Choice, Destination, MessageBody, RoutedRequest},
    response_body::GuestBody,
};

type Reply<B> = Result<Response<GuestBody<B>>, Refusal>;

#[derive(Debug, Clone)]
pub(crate) struct Release<S> {
    pub(crate) inner: S,
}

/// What a reply says about the revision that gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    Answered,
    /// With the status or the error.
    Failed(String),
    TimedOut,
    /// Overload, a lost node, or a fault of the client.
    Unserved,
}

/// How far the old revision is with a request of the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Control {
    NotAsked,
    Asked,
    Answered,
    Failed,
}

/// Counts one request when it is dropped, so that a timeout and a client that gives up count too.
#[derive(Debug)]
struct Attempt {
    counter: Option<Arc<Counter>>,
    exchange: Arc<Exchange>,
    deadline: Instant,
    is_new: bool,
    is_safe: bool,
    is_message: bool,
    has_counterpart: bool,
    outcome: Option<Outcome>,
    control: Control,
    /// Released after the count, so that the trial takes no further request before its verdict.
    _outstanding: Option<Outstanding>,
}

impl<S, B> Service<RoutedRequest> for Release<S>
where
    S: Service<RoutedRequest, Response = Response<GuestBody<B>>, Error = Refusal, Future: Send> + Clone + Send + 'static,
    B: Send + 'static,
{
    type Response = S::Response;
    type Error = Refusal;
    type Future = Either<S::Future, Pin<Box<dyn Future<Output = Reply<B>> + Send>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        let Some(mut choice) = routed.choice.take() else { return Either::Left(self.inner.call(routed)) };
        let inner = self.inner.clone();
        Either::Right(Box::pin(async move {
            let (cookie, is_preview, exchange) = (choice.cookie.take(), choice.is_preview, routed.exchange.clone());
            let mut response = serve(inner, routed, *choice).await?;
            response.body().endpoint().into_iter().for_each(|endpoint| exchange.set_endpoint(endpoint.clone()));
            if let Some(cookie) = cookie {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
            if is_preview {
                response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            }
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
    let Some(other) = choice.other.take() else { return attempt.finish_with(inner.oneshot(routed).await) };
    // A message is never handled twice at once.
    let hedges = choice.falls_back && !attempt.is_message;
    let lateness = until_late(attempt.counter.clone(), choice.is_trial, routed.route.rule.timeout);
    let (mut copy, component) = (copy_for(&routed, other), routed.backend.component.clone());
    let mut first = Box::pin(inner.clone().oneshot(routed));
    let mut second = Box::pin(async move {
        copy.waiting_since = Instant::now();
        inner.oneshot(copy).await
    });
    let mut early = None;
    let hedge = async {
        lateness.await;
        attempt.control = Control::Asked;
        (&mut second).await
    };
    let reply = match tokio::select! { biased; reply = &mut first => Ok(reply), reply = hedge, if hedges => Err(reply) } {
        Ok(reply) => reply,
        Err(hedged) if attempt.judge_control(&hedged) == Outcome::Answered => {
            component.metrics.fallbacks.fetch_add(1, Ordering::Relaxed);
            attempt.counter.iter().for_each(|counter| counter.count_overtaken());
            tokio::spawn(attempt.finish_alone(first));
            return hedged;
        }
        Err(hedged) => {
            early = Some(hedged);
            first.await
        }
    };
    let outcome = attempt.judge(&reply);
    if outcome != Outcome::Answered && choice.falls_back {
        drop(reply);
        attempt.outcome = Some(outcome);
        component.metrics.fallbacks.fetch_add(1, Ordering::Relaxed);
        if let Some(early) = early {
            return early;
        }
        attempt.control = Control::Asked;
        let reply = second.await;
        attempt.judge_control(&reply);
        return reply;
    }
    let is_missing = |reply: &Reply<B>| reply.as_ref().is_ok_and(|response| response.status() == StatusCode::NOT_FOUND);
    let asks_other = choice.tries_missing && is_missing(&reply) && early.is_none();
    let reply = attempt.finish_with(reply);
    if asks_other
        && let Ok(found) = second.await
        && found.status().as_u16() < 400
    {
        return Ok(found);
    }
    reply
}

/// Waits until the old revision is asked although the new one may still answer: soon if that answers nothing else
/// either, and otherwise while the old one has as much time left.
async fn until_late(counter: Option<Arc<Counter>>, is_trial: bool, timeout: Duration) {
    let successes = || counter.as_ref().map(|counter| counter.successes());
    let (before, latest) = (successes(), timeout / 2);
    let soon = if is_trial { HEDGE_TRIAL_AFTER } else { HEDGE_SILENT_AFTER }.min(latest);
    sleep(soon).await;
    if successes() != before {
        sleep(latest - soon).await;
    }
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

impl Attempt {
    fn new(routed: &RoutedRequest, choice: &mut Choice) -> Self {
        Self {
            counter: choice.counter.take(),
            exchange: routed.exchange.clone(),
            deadline: routed.deadline,
            is_new: choice.is_new,
            is_safe: choice.is_safe,
            is_message: routed.request.extensions().get::<MessageBody>().is_some(),
            has_counterpart: choice.has_counterpart,
            outcome: None,
            control: Control::NotAsked,
            _outstanding: choice.outstanding.take(),
        }
    }

    fn judge<B>(&self, reply: &Reply<B>) -> Outcome {
        match reply {
            _ if self.exchange.has_body_fault() => Outcome::Unserved,
            Ok(response) if response.status().is_server_error() || self.is_message && !response.status().is_success() => {
                Outcome::Failed(response.status().as_u16().to_string())
            }
            Ok(_) => Outcome::Answered,
            Err(Refusal::Failed(error)) if error.kind == CallErrorKind::Failed => Outcome::Failed(describe(error.code)),
            Err(Refusal::Failed(error)) if error.kind == CallErrorKind::Timeout && error.code != Code::E0512 => Outcome::TimedOut,
            Err(_) => Outcome::Unserved,
        }
    }

    /// Takes the reply of the old revision to a request of the new one.
    fn judge_control<B>(&mut self, reply: &Reply<B>) -> Outcome {
        let outcome = self.judge(reply);
        self.control = match outcome {
            Outcome::Answered => Control::Answered,
            Outcome::Failed(_) | Outcome::TimedOut => Control::Failed,
            Outcome::Unserved => Control::NotAsked,
        };
        outcome
    }

    /// Counts `reply`, and its body if that breaks off later.
    fn finish_with<B>(mut self, mut reply: Reply<B>) -> Reply<B> {
        let outcome = self.judge(&reply);
        if let (Ok(response), Some(counter), Outcome::Answered, true) = (&mut reply, self.counter.clone(), &outcome, self.is_new) {
            let (exchange, is_safe) = (self.exchange.clone(), self.is_safe);
            response.body_mut().on_trap(move |code| {
                counter.record(Answer::Unconfirmed { failure: failed_request(&exchange, describe(code)), is_safe, was_counted: true });
            });
        }
        self.outcome = Some(outcome);
        reply
    }

    /// Waits for the new revision after the client has the answer of the old one.
    async fn finish_alone<B>(mut self, call: impl Future<Output = Reply<B>>) {
        let abort = self.exchange.connection.gateway.abort_all.clone();
        self.outcome = Some(match abort.run_until_cancelled(timeout_at(self.deadline, call)).await {
            Some(Ok(reply)) => self.judge(&reply),
            Some(Err(_)) => Outcome::TimedOut,
            None => Outcome::Unserved,
        });
    }

    /// Without a reply: an instance has not answered in the time that the route or the client allowed.
    fn outcome_without_reply(&self) -> Outcome {
        let is_late = Instant::now() >= self.deadline.min(self.exchange.started + ABANDONED_AFTER);
        if is_late && self.exchange.endpoint().is_some() && !self.exchange.has_body_fault() { Outcome::TimedOut } else { Outcome::Unserved }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some(counter) = self.counter.take() else { return };
        let (is_safe, outcome) = (self.is_safe, self.outcome.take().unwrap_or_else(|| self.outcome_without_reply()));
        let has_hung = outcome == Outcome::TimedOut;
        let failure = match outcome {
            Outcome::Unserved => return,
            _ if !self.is_new => return counter.record(Answer::Old { failed: outcome != Outcome::Answered, is_safe }),
            Outcome::Answered => return counter.record(Answer::New { is_safe }),
            Outcome::Failed(result) => failed_request(&self.exchange, result),
            Outcome::TimedOut => failed_request(&self.exchange, "no answer in time".to_owned()),
        };
        counter.record(match self.control {
            Control::Answered => Answer::Confirmed { failure, has_hung },
            Control::NotAsked if !self.has_counterpart => Answer::Confirmed { failure, has_hung: false },
            Control::NotAsked => Answer::Unconfirmed { failure, is_safe, was_counted: false },
            Control::Asked | Control::Failed => Answer::Shared,
        });
        if matches!(self.control, Control::Answered | Control::Failed) {
            counter.record(Answer::Old { failed: self.control == Control::Failed, is_safe });
        }
    }
}

fn describe(code: Code) -> String {
    format!("{code} {}", code.title())
}

fn failed_request(exchange: &Exchange, result: String) -> FailedRequest {
    let mut request = format!("{} {}", exchange.method, exchange.uri.path());
    request.truncate(request.floor_char_boundary(FAILED_PATH_BYTES_MAX));
    FailedRequest { id: exchange.id.text().to_string(), request, result }
}
