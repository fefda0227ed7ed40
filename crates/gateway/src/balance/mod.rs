//! Load balancing: gives each request a permit at an endpoint. Owns queueing until an endpoint has room or a new table
//! changes the route, and retries on other nodes; must never know what an endpoint does with a request.

pub(crate) mod affinity;
pub(crate) mod endpoint;
pub(crate) mod health;
pub(crate) mod in_flight;
pub(crate) mod load;
pub(crate) mod queue;
pub(crate) mod region;
pub(crate) mod remote;
pub(crate) mod retry;
pub(crate) mod room;
pub(crate) mod streams;

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response};
use http_body::Body;
use pin_project_lite::pin_project;
use tokio::time::Instant;
use tower::{Service, ServiceExt as _};

use crate::{
    balance::{
        endpoint::EndpointState,
        load::NodeLoad,
        queue::{Admission, EndpointScope, Permit, QueueTicket},
        retry::{Attempts, FailedRequest, is_idempotent},
        streams::RequestKind,
    },
    body::{ReplayBody, RequestBody},
    clock,
    error::{BoxError, CallError, CallErrorKind, Retry},
    exchange::Exchange,
    headers::{is_internal_header, remove_headers},
    limits::REFUSED_BACKOFF,
    live_table::{Backend, LiveTable},
    mesh::NO_WAIT_HEADER,
    policy::enforce,
    policy::header_names,
    refusal::Refusal,
    request::{AdmittedRequest, Destination, RoutedRequest},
    response_body::GuestBody,
    route,
    unattended::Continuation,
};

/// On a request to an upstream: the gateway can still try another instance, so the proxy should not resort to an unhealthy target.
pub const ALTERNATIVE_HEADER: HeaderName = HeaderName::from_static("x-shoal-alternative");

#[derive(Debug, Clone)]
pub(crate) struct Balance<S> {
    pub(crate) inner: S,
}

impl<S, B> Service<RoutedRequest> for Balance<S>
where
    S: Service<AdmittedRequest, Response = Response<B>, Error = Refusal> + Clone + Send + 'static,
    S::Future: Send,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<GuestBody<B>>;
    type Error = Refusal;
    type Future = BalanceFuture<S::Future, B>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, routed: RoutedRequest) -> Self::Future {
        let now = clock::micros(routed.exchange.started);
        let Backend { component, endpoints, .. } = &*routed.backend;
        let node = &routed.exchange.connection.gateway.node;
        let kind = kind(&routed);
        let permit = match routed.affinity {
            Some(hash) => component.try_admit_at(kind, || endpoints.pick_by_hash(hash, node.get().copied(), kind, now)),
            None => component.try_admit(endpoints, scope(&routed.request), kind, now),
        };
        match permit {
            Some(permit) if is_only_attempt(&routed, &permit) => {
                send(admit(routed, &permit, Duration::ZERO), permit, |admitted| self.inner.call(admitted))
            }
            Some(permit) => BalanceFuture::Boxed { call: Box::pin(send_with_retries(self.inner.clone(), routed, permit)) },
            None => BalanceFuture::Boxed { call: Box::pin(queue_and_send(self.inner.clone(), routed)) },
        }
    }
}

/// A local instance needs no retry, unless it is an upstream whose targets only other nodes may reach.
fn is_only_attempt(routed: &RoutedRequest, permit: &Permit) -> bool {
    let has_other_nodes = || routed.backend.endpoints.remotes().capacity() > 0 && matches!(scope(&routed.request), EndpointScope::Any);
    permit.endpoint().is_local() && !(routed.route.rule.is_upstream && has_other_nodes())
}

fn admit(mut routed: RoutedRequest, permit: &Permit, waited: Duration) -> AdmittedRequest {
    header_names::keep_allowed(&mut routed);
    let RoutedRequest { request, exchange, route, deadline, .. } = routed;
    let target = permit.endpoint().target.clone();
    exchange.set_endpoint(permit.endpoint().clone());
    AdmittedRequest { request, exchange, route, target, deadline, waited, may_return: false }
}

/// Makes one attempt with `call`.
fn send<F, B>(mut admitted: AdmittedRequest, permit: Permit, call: impl FnOnce(AdmittedRequest) -> F) -> BalanceFuture<F, B>
where
    F: Future<Output = Result<Response<B>, Refusal>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let AdmittedRequest { request, exchange, route, deadline, .. } = &mut admitted;
    // The server behind an upstream sees the disconnect, and decides for itself.
    let continuation = (!route.rule.is_upstream).then(|| Continuation::of(request, exchange, permit.endpoint(), *deadline)).flatten();
    let (idle, exchange) = (route.rule.idle_timeout, exchange.clone());
    let attempt = BalanceFuture::Local { call: call(admitted), permit: Some(permit), idle, exchange };
    match continuation {
        Some(continuation) => BalanceFuture::Boxed { call: Box::pin(continuation.protect(attempt)) },
        None => attempt,
    }
}

/// Queues the request, then sends it to the local instance or to another node.
async fn queue_and_send<S, B>(inner: S, mut routed: RoutedRequest) -> Result<Response<GuestBody<B>>, Refusal>
where
    S: Service<AdmittedRequest, Response = Response<B>, Error = Refusal, Future: Send> + Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let permit = wait_for_permit(&mut routed).await?;
    if !is_only_attempt(&routed, &permit) {
        return Box::pin(send_with_retries(inner, routed, permit)).await;
    }
    let waited = routed.waiting_since.elapsed();
    send(admit(routed, &permit, waited), permit, |admitted| inner.oneshot(admitted)).await
}

/// Sends a request to another node, and retries on the next one where that is safe.
async fn send_with_retries<S, B>(inner: S, mut routed: RoutedRequest, mut permit: Permit) -> Result<Response<GuestBody<B>>, Refusal>
where
    S: Service<AdmittedRequest, Response = Response<B>, Error = Refusal, Future: Send> + Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let ended = RequestBody::empty(routed.exchange.clone());
    let body = std::mem::replace(routed.request.body_mut(), ended);
    let body = (!body.is_end_stream()).then(|| ReplayBody::new(body));
    let mut attempts = Attempts::default();
    let mut tried = Vec::new();
    loop {
        let endpoint = permit.endpoint().clone();
        let endpoints_before = routed.backend.endpoints.len();
        let is_new_endpoint = !tried.iter().any(|other| Arc::ptr_eq(other, &endpoint));
        let may_return = body.as_ref().is_none_or(|body| body.is_replayable() && has_buffer_space(&routed));
        let was_probe = may_return && is_new_endpoint && others_may_have_capacity(&routed, &endpoint, &tried);
        let is_upstream = routed.route.rule.is_upstream;
        let has_alternative = is_upstream && may_return && is_new_endpoint && endpoints_before > tried.len() + 1;
        let mut request = clone_request(&routed, body.as_ref());
        let marks = [was_probe.then_some(NO_WAIT_HEADER), has_alternative.then_some(ALTERNATIVE_HEADER)];
        request.request.headers_mut().extend(marks.into_iter().flatten().map(|name| (name, HeaderValue::from_static("1"))));
        let sent_at = Instant::now();
        let admitted = AdmittedRequest { may_return, ..admit(request, &permit, sent_at - routed.waiting_since) };
        let attempt = send(admitted, permit, |admitted| inner.clone().oneshot(admitted));
        routed.backend.component.metrics.count_attempt(&endpoint);
        let error = match attempt.await {
            Err(Refusal::Failed(error)) => error,
            answered => {
                endpoint.node().inspect(|node| node.record_success());
                body.inspect(ReplayBody::discard_buffer);
                return answered;
            }
        };
        // The hop has timed out before the report of a slow target arrived.
        if is_upstream && error.kind == CallErrorKind::Unreachable && Instant::now() >= routed.deadline {
            return Err(Refusal::Timeout { after: routed.route.rule.timeout });
        }
        // An instance worked on it, which is no waiting. A refused request may have waited on the other node.
        if error.retry != Retry::Unread && error.kind != CallErrorKind::Overloaded && !endpoint.is_cut_off() {
            routed.waiting_since += sent_at.elapsed();
        }
        let is_client_fault = body.as_ref().is_some_and(ReplayBody::is_broken);
        record_failure(&routed, &endpoint, &error, is_client_fault);
        let is_replayable = body.as_ref().is_none_or(|body| body.rewind().is_some());
        let may_wait = routed.waiting_since.elapsed() < routed.backend.queue_wait();
        let is_repeatable =
            body.as_ref().is_none_or(ReplayBody::is_empty) && is_idempotent(routed.request.method(), routed.route.rule.reaches_upstream());
        let failed = FailedRequest { is_repeatable, is_replayable, may_wait, is_new_endpoint, was_probe };
        if !attempts.should_retry(error.kind, error.retry, failed) {
            return Err(Refusal::Failed(error));
        }
        if error.kind == CallErrorKind::Returned {
            // The others may have room by now.
            tried = vec![endpoint];
        } else if is_new_endpoint {
            tried.push(endpoint);
        }
        // Each has refused, the last one for its full queue. If endpoints have left meanwhile, a new revision may be about
        // to take over.
        let endpoints = &routed.backend.endpoints;
        let is_full = error.kind == CallErrorKind::Overloaded && !was_probe && endpoints.len() >= endpoints_before;
        if (is_full || error.kind == CallErrorKind::BadGateway) && endpoints.all_tried(&tried) {
            return Err(Refusal::Failed(error));
        }
        tracing::debug!(request.id = %routed.exchange.id, error = %error, "retrying the request");
        // Boxed, so that the future of a request that needs no retry is small.
        permit = Box::pin(next_permit(&mut routed, &tried, error.kind)).await?;
        routed.backend.component.metrics.sent_again.fetch_add(1, Ordering::Relaxed);
    }
}

/// A copy of the request as the client sent it, with the body from its beginning.
fn clone_request(routed: &RoutedRequest, body: Option<&ReplayBody>) -> RoutedRequest {
    let exchange = &routed.exchange;
    let body = body.map_or_else(|| RequestBody::empty(exchange.clone()), |body| RequestBody::from_replay(body.attempt(), exchange.clone()));
    routed.copy(body)
}

/// Whether the request should be refused instead of queued if `endpoint` is full: this gateway does not know the
/// requests that others send there. Where nodes have just refused requests all are full, and trying each of them costs
/// time.
fn others_may_have_capacity(routed: &RoutedRequest, endpoint: &EndpointState, tried: &[Arc<EndpointState>]) -> bool {
    !endpoint.is_local() && !endpoint.has_refused(clock::now()) && routed.backend.endpoints.len() > tried.len() + 1
}

/// Whether the body of one more request can be kept for a retry.
fn has_buffer_space(routed: &RoutedRequest) -> bool {
    let gateway = &routed.exchange.connection.gateway;
    gateway.replay_bytes.load(Ordering::Relaxed) < gateway.limits.replay_bytes_max() / 2
}

/// Records what a result shows about the instances behind `endpoint`.
fn record_outcome<B>(endpoint: &EndpointState, result: &mut Result<Response<B>, Refusal>) {
    let has_failed = match result {
        Ok(response) => response.status().is_server_error(),
        // Refusals and unreachable nodes have their own backoff.
        Err(Refusal::Failed(error)) if error.retry != Retry::Unread && error.kind != CallErrorKind::Unreachable => true,
        Err(_) => return,
    };
    if endpoint.is_local() {
        return endpoint.record_local_result(has_failed);
    }
    let load = result.as_mut().ok().and_then(|response| NodeLoad::take(response.headers_mut()));
    endpoint.record_response(load, has_failed, clock::now());
}

fn record_failure(routed: &RoutedRequest, endpoint: &Arc<EndpointState>, error: &CallError, is_client_fault: bool) {
    let Some(node) = endpoint.node() else { return };
    if error.kind != CallErrorKind::Unreachable {
        node.record_success();
        if error.retry == Retry::Unread {
            endpoint.mark_refused(clock::now());
        }
    } else if !is_client_fault && routed.backend.endpoints.record_failure(endpoint, clock::now()) {
        tracing::warn!(target = ?endpoint.target.location, error = %error, "node ejected after consecutive failures");
        routed.exchange.connection.gateway.metrics.count_ejection();
    }
}

/// A permit for a request that failed at the endpoints `tried`: at another endpoint, or through the queue.
async fn next_permit(routed: &mut RoutedRequest, tried: &[Arc<EndpointState>], failure: CallErrorKind) -> Result<Permit, Refusal> {
    let (backend, kind) = (&routed.backend, kind(routed));
    if let Some(permit) = backend.component.permit_at(kind, backend.endpoints.pick_untried(tried, kind, clock::now())) {
        return Ok(permit);
    }
    // The queue may lead to the same node at once. A new table or connection takes a moment.
    if matches!(failure, CallErrorKind::Gone | CallErrorKind::Unreachable) {
        tokio::time::sleep(REFUSED_BACKOFF).await;
    }
    wait_for_permit(routed).await
}

/// Queues the request until it has a permit or is refused. `routed` then has the route and component of the newest
/// table.
async fn wait_for_permit(routed: &mut RoutedRequest) -> Result<Permit, Refusal> {
    let since = Instant::now();
    let permit = wait_in_queue(routed).await;
    // A client that disconnects while it waits is not counted.
    routed.backend.component.metrics.record_wait(since.elapsed());
    permit
}

async fn wait_in_queue(routed: &mut RoutedRequest) -> Result<Permit, Refusal> {
    let since = routed.waiting_since;
    let gateway = routed.exchange.connection.gateway.clone();
    // Subscribed before the first look at the table, so that no table published in between is missed.
    let mut changes = gateway.publisher.changes();
    let mut ticket: Option<QueueTicket> = None;
    loop {
        route_again(&gateway.publisher.live(), routed)?;
        let (backend, scope, kind) = (&routed.backend, scope(&routed.request), kind(routed));
        if backend.endpoints.is_empty() {
            if gateway.draining.load(Ordering::Relaxed) {
                return Err(Refusal::Draining);
            }
            if backend.refuses_waiting() {
                return Err(no_endpoint(backend, since));
            }
        }
        let mut queued = match ticket.take().filter(|ticket| Arc::ptr_eq(ticket.component(), &backend.component)) {
            Some(ticket) => {
                ticket.set_revision(backend.revision);
                ticket
            }
            None => match backend.component.admit(backend.revision, scope, kind, backend.queue_length(), clock::micros(since)) {
                Admission::Granted(permit) => return Ok(permit),
                Admission::QueueFull if backend.endpoints.is_empty() => return Err(no_endpoint(backend, since)),
                Admission::QueueFull => {
                    return backend.permit_without_room(kind).ok_or_else(|| cut_off(backend, since).unwrap_or(Refusal::QueueFull));
                }
                Admission::Queued(ticket) => {
                    gateway.publisher.count_queued(&ticket);
                    ticket
                }
            },
        };
        tokio::select! {
            biased;
            permit = queued.turn() => {
                // The permit may belong to a table newer than the route.
                let component = routed.backend.component.clone();
                route_again(&gateway.publisher.live(), routed)?;
                if Arc::ptr_eq(&component, &routed.backend.component) {
                    return Ok(permit);
                }
            }
            _ = changes.changed() => ticket = Some(queued),
            () = tokio::time::sleep_until(since + backend.queue_wait()) => {
                return backend.permit_without_room(kind).ok_or_else(|| queue_timeout(backend, kind, since));
            }
        }
    }
}

/// Gives `routed` its destination in `live`, whose `auth` it has to pass too.
fn route_again(live: &LiveTable, routed: &mut RoutedRequest) -> Result<(), Refusal> {
    let Destination { route, backend } = route::find_again(live, routed)?;
    routed.backend = backend;
    let before = std::mem::replace(&mut routed.route, route);
    if Arc::ptr_eq(&before, &routed.route) { Ok(()) } else { enforce::recheck(live, routed, &before) }
}

fn scope<B>(request: &Request<B>) -> EndpointScope {
    if request.extensions().get::<crate::request::LocalOnly>().is_some() { EndpointScope::Local } else { EndpointScope::Any }
}

fn kind(routed: &RoutedRequest) -> RequestKind {
    RequestKind::of(&routed.request, &routed.backend.component.stream_paths)
}

fn queue_timeout(backend: &Backend, kind: RequestKind, since: Instant) -> Refusal {
    if backend.endpoints.is_empty() {
        return no_endpoint(backend, since);
    }
    cut_off(backend, since).unwrap_or(Refusal::QueueWait { waited: since.elapsed(), may_stream: kind != RequestKind::Short })
}

fn cut_off(backend: &Backend, since: Instant) -> Option<Refusal> {
    backend.endpoints.cut_off_regions().map(|regions| Refusal::CutOff { regions, waited: since.elapsed() })
}

fn no_endpoint(backend: &Backend, since: Instant) -> Refusal {
    if backend.is_scaled_to_0() { Refusal::ScaledTo0 } else { Refusal::NoEndpoint { waited: since.elapsed() } }
}

pin_project! {
    /// The response of a local instance without an allocation, or a boxed future for queueing and other nodes.
    #[project = BalanceProjection]
    pub(crate) enum BalanceFuture<F, B> {
        Local {
            #[pin]
            call: F,
            permit: Option<Permit>,
            idle: Duration,
            exchange: Arc<Exchange>,
        },
        Boxed {
            call: Pin<Box<dyn Future<Output = Result<Response<GuestBody<B>>, Refusal>> + Send>>,
        },
    }
}

impl<F, B> Future for BalanceFuture<F, B>
where
    F: Future<Output = Result<Response<B>, Refusal>>,
{
    type Output = Result<Response<GuestBody<B>>, Refusal>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.project() {
            BalanceProjection::Local { permit: Some(permit), exchange, .. } if exchange.is_aborted_by(permit.endpoint()) => {
                Poll::Ready(Err(Refusal::Failed(CallError::instance_stopped())))
            }
            BalanceProjection::Local { call, permit, idle, exchange } => {
                let mut result = ready!(call.poll(cx));
                let mut permit = permit.take().expect("polled after completion");
                permit.record_result();
                record_outcome(permit.endpoint(), &mut result);
                let mut response = result?;
                permit.check_response(response.headers(), &exchange.method, exchange.uri.path()).map_err(Refusal::Failed)?;
                // Reserved headers cannot pass a hop, so a local instance must not send them either.
                remove_headers(response.headers_mut(), is_internal_header);
                let has_length = response.headers().contains_key(http::header::CONTENT_LENGTH);
                Poll::Ready(Ok(response.map(|body| GuestBody::new(body, permit, *idle, exchange.clone()).with_length(has_length))))
            }
            BalanceProjection::Boxed { call } => call.as_mut().poll(cx),
        }
    }
}

#[cfg(test)]
mod tests;
