//! Requests that continue without their client. Owns the rule that a started request that may change data is not stopped
//! halfway; must never know what an instance does with a request.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::OptionFuture;
use http::{Method, Request, Response, header};
use http_body::Body;
use http_body_util::BodyExt as _;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    balance::{endpoint::EndpointState, streams::is_event_stream},
    exchange::Exchange,
    route_limits::backend_timeout,
};

/// An extension of each request that is not GET, HEAD or OPTIONS.
#[derive(Debug, Clone, Default)]
pub struct Attendance {
    /// The backend sets it when a guest has the request. From then on, the request outlives its client.
    pub started: Arc<OnceLock<()>>,
    /// Cancelled when the request continues without its client.
    pub client_left: CancellationToken,
}

/// What a request needs to continue without its client.
pub(crate) struct Continuation {
    attendance: Attendance,
    exchange: Arc<Exchange>,
    /// None for a call that has yet to choose it.
    endpoint: Option<Arc<EndpointState>>,
    deadline: Instant,
    /// Set if the deadline is far away, because the backend counts the timeout. It then starts again when the client leaves.
    timeout: Option<Duration>,
    declared_bytes: Option<u64>,
}

/// A call that continues in its own task if it is dropped. It keeps its permit, so it counts for capacity and for a drain.
pub(crate) struct Finishing<F>(Option<(Pin<Box<F>>, Continuation)>)
where
    F: Future<Output: Reply> + Send + 'static;

/// The result of a call.
pub(crate) trait Reply: Send {
    /// Reads the response body to its end: a guest may send its head before it has done its work.
    fn discard(self) -> impl Future<Output = ()> + Send;
}

impl Continuation {
    /// `None` for a safe method, which ends with its client.
    pub(crate) fn of<B>(
        request: &mut Request<B>,
        exchange: &Arc<Exchange>,
        endpoint: &Arc<EndpointState>,
        deadline: Instant,
    ) -> Option<Self> {
        if !outlives_client(request.method()) {
            return None;
        }
        let attendance = Attendance::default();
        // Only the other node knows whether it has started the request. A reset of the hop would cut its upload, so the backend sends
        // a signal instead, and the other node takes over.
        if !endpoint.is_local() {
            attendance.started.get_or_init(|| ());
        }
        request.extensions_mut().insert(attendance.clone());
        Some(Self {
            attendance,
            exchange: exchange.clone(),
            endpoint: Some(endpoint.clone()),
            deadline,
            timeout: backend_timeout(request.headers()),
            declared_bytes: declared_bytes(request),
        })
    }

    /// For a request of any method that continues from now on, and whose instance does not learn that the client has left.
    pub(crate) fn unnoticed<B>(request: &Request<B>, exchange: &Arc<Exchange>, deadline: Instant) -> Self {
        let attendance = Attendance { started: Arc::new(OnceLock::from(())), ..Attendance::default() };
        Self {
            attendance,
            exchange: exchange.clone(),
            endpoint: None,
            deadline,
            timeout: backend_timeout(request.headers()),
            declared_bytes: declared_bytes(request),
        }
    }

    pub(crate) fn protect<F: Future<Output: Reply> + Send + 'static>(self, call: F) -> Finishing<F> {
        Finishing(Some((Box::pin(call), self)))
    }

    fn spawn(self, call: impl Future<Output: Reply> + Send + 'static) {
        let Self { attendance, exchange, endpoint, deadline, timeout, declared_bytes } = self;
        let deadline = timeout.map_or(deadline, |timeout| deadline.min(Instant::now() + timeout));
        // The gateway itself drops a call at its deadline, and when it refuses its body.
        let is_refused = Instant::now() >= deadline || exchange.body_refusal(0, Duration::ZERO).is_some();
        // Without a tokio runtime the process is shutting down.
        if attendance.started.get().is_none() || is_refused || Handle::try_current().is_err() {
            return;
        }
        exchange.unattended.get_or_init(|| declared_bytes);
        attendance.client_left.cancel();
        let gateway = exchange.connection.gateway.clone();
        gateway.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = exchange.connection.gateway.abort_all.cancelled() => {}
                Some(()) = OptionFuture::from(endpoint.as_ref().map(|endpoint| aborted(&exchange, endpoint))) => {}
                () = tokio::time::sleep_until(deadline) => {}
                () = async { call.await.discard().await } => {}
            }
        });
    }
}

impl<F: Future<Output: Reply> + Send + 'static> Future for Finishing<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let reply = ready!(self.0.as_mut().expect("polled after completion").0.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(reply)
    }
}

impl<F: Future<Output: Reply> + Send + 'static> Drop for Finishing<F> {
    fn drop(&mut self) {
        if let Some((call, continuation)) = self.0.take().filter(|_| !std::thread::panicking()) {
            continuation.spawn(call);
        }
    }
}

impl<B: Body + Send, E: Send> Reply for Result<Response<B>, E> {
    async fn discard(self) {
        // An event stream has no end to wait for, so it is treated like a response that already streams.
        let Some(body) = self.ok().filter(|response| !is_event_stream(response.headers())).map(Response::into_body) else { return };
        let mut body = pin!(body);
        while body.frame().await.is_some_and(|frame| frame.is_ok()) {
            tokio::task::consume_budget().await;
        }
    }
}

/// A reply with what must be held until its end.
impl<R: Reply, Held: Send> Reply for (R, Held) {
    async fn discard(self) {
        let (reply, _held) = self;
        reply.discard().await;
    }
}

fn declared_bytes<B>(request: &Request<B>) -> Option<u64> {
    request.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

pub(crate) fn outlives_client(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Ready when the instance is stopped and has aborted the request.
pub(crate) async fn aborted(exchange: &Exchange, endpoint: &EndpointState) {
    loop {
        // Created before the check, so that no abort is missed in between.
        let next = exchange.connection.gateway.aborts.notified();
        if exchange.is_aborted_by(endpoint) {
            return;
        }
        next.await;
    }
}
