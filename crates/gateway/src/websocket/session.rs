//! One open socket: sends what its outbox has, turns each message into a request, one at a time, and ends it when its client, route,
//! authorization or gateway is gone. Must never know an instance.

use std::{
    convert::Infallible,
    future::{Future, pending, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    time::{Duration, SystemTime},
};

use antidote::Mutex;
use bytes::Bytes;
use http::{Extensions, HeaderValue, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Full};
use hyper::upgrade::OnUpgrade;
use model::Code;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use tokio_websockets::CloseCode;
use tower::{Service, ServiceExt as _};

use super::{
    handshake::{Accepted, Event, Upgrader, is_origin_allowed},
    outbox::Payload,
    relay::drain,
    reply::{Close, Reply},
    wire::{ABNORMAL, Wire},
};
use crate::{
    body::RequestBody,
    connection::{Connection, head_scan::HeadFacts},
    error::BoxError,
    error_response::ErrorCode,
    exchange::Exchange,
    limits::{SOCKET_CLOSE_WAIT, SOCKET_MESSAGE_BYTES_MAX, SOCKET_PING_EVERY, SOCKET_READ_AHEAD_AFTER, SOCKET_RECHECK_AFTER},
    policy::{guard, issuer_keys::KeySet},
    random,
    refusal::Refusal,
    request::{ReceivedRequest, SocketDraw, SocketPhase},
    route,
    table::Route,
    telemetry::request_id::RequestId,
};

/// The request path, as events need it.
pub(crate) trait Stack:
    Service<ReceivedRequest, Response = Response<Self::Out>, Error = Infallible, Future: Send> + Clone + Send + 'static
{
    type Out: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static;
}

impl<T, B> Stack for T
where
    T: Service<ReceivedRequest, Response = Response<B>, Error = Infallible, Future: Send> + Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Out = B;
}

/// Lets the layers accept a socket on a request with `extensions`, if hyper can upgrade it. Its events go through `stack`.
pub(crate) fn offer(extensions: &mut Extensions, connection: &Arc<Connection>, stack: &impl Stack) {
    let Some(upgrade) = extensions.get::<OnUpgrade>().cloned() else { return };
    let (connection, stack) = (connection.clone(), stack.clone());
    let start = move |socket: Accepted| {
        let gateway = connection.gateway.clone();
        // An HTTP/2 connection is not idle while it carries a socket.
        connection.request_started();
        let session = Session { socket, connection: connection.clone(), stack, key_changes: None };
        gateway.tasks.spawn(async move {
            connection.gateway.abort_all.run_until_cancelled(session.run(upgrade)).await;
            connection.request_finished(Instant::now());
        });
    };
    extensions.insert(Upgrader(Arc::new(Mutex::new(Some(Box::new(start))))));
    extensions.insert(SocketDraw(random::below(100) as u8));
}

struct Session<T> {
    socket: Accepted,
    connection: Arc<Connection>,
    stack: T,
    /// Of the issuer of its token.
    key_changes: Option<watch::Receiver<Option<Arc<KeySet>>>>,
}

type EventCall = Pin<Box<dyn Future<Output = Result<Reply, Close>> + Send>>;

impl<T: Stack> Session<T> {
    async fn run(mut self, upgrade: OnUpgrade) {
        let close = match timeout(self.connection.gateway.limits.write_timeout, upgrade).await {
            Ok(Ok(upgraded)) => {
                let bytes_max = usize::try_from(self.socket.message_bytes_max).unwrap_or(usize::MAX).min(SOCKET_MESSAGE_BYTES_MAX);
                let mut wire = Wire::new(upgraded, bytes_max, self.socket.subscriber.outbox.clone(), self.connection.gateway.clone());
                let close = match self.socket.close.take() {
                    Some(close) => close,
                    None => self.exchange_messages(&mut wire).await,
                };
                let _ = timeout(SOCKET_CLOSE_WAIT, Box::pin(wire.close(&close))).await;
                close
            }
            _ => Close { code: ABNORMAL, reason: String::new() },
        };
        tracing::debug!(app = %self.socket.subscriber.app, close.code = close.code, close.reason = close.reason, "a WebSocket ended");
        // Clients choose the codes from 3000 on, and a metric needs a closed list.
        let counts = &self.connection.gateway.sockets.counts;
        *counts.closed.lock().entry(close.code.min(3000)).or_default() += 1;
        let last = self.event(Payload { bytes: Bytes::new(), is_text: false }, Some(close.code));
        drop(self);
        let _ = last.await;
    }

    async fn exchange_messages(&mut self, wire: &mut Wire) -> Close {
        let gateway = self.connection.gateway.clone();
        let mut changes = gateway.publisher.changes();
        let mut drained = pin!(drain(&gateway));
        let (mut ping_at, mut check_at) = (Instant::now() + SOCKET_PING_EVERY, Instant::now());
        let mut in_flight: Option<EventCall> = None;
        let mut read_ahead_at = Instant::now();
        let close = loop {
            let (may_read, is_check_near) = (in_flight.is_none(), check_at <= Instant::now() + SOCKET_RECHECK_AFTER);
            // Not biased: a flood of messages must not keep the checks from running.
            let step = tokio::select! {
                reply = async { if let Some(call) = &mut in_flight { call.await } else { pending().await } } => {
                    in_flight = None;
                    reply.and_then(|reply| reply.apply(&mut self.socket.subscriber, &mut self.socket.state))
                }
                message = poll_fn(|cx| wire.poll(cx, may_read)) => message.map(|message| {
                    (read_ahead_at, wire.reads_ahead) = (Instant::now() + SOCKET_READ_AHEAD_AFTER, false);
                    in_flight = Some(self.event(message, None));
                }),
                () = sleep_until(ping_at.min(check_at)) => if check_at <= ping_at {
                    changes.mark_unchanged();
                    // It gets no further broadcast while its last event ends.
                    self.check_route().map(|next| check_at = next).inspect_err(|close| if close.is_refusal() { wire.outbox.overflow() })
                } else {
                    ping_at = Instant::now() + SOCKET_PING_EVERY;
                    wire.ping(may_read)
                },
                // A rollout publishes many tables, and each would wake every socket.
                Ok(()) = changes.changed(), if !is_check_near => {
                    check_at = Instant::now() + SOCKET_RECHECK_AFTER;
                    Ok(())
                }
                Some(()) = async { self.key_changes.as_mut()?.changed().await.ok() } => {
                    check_at = Instant::now();
                    Ok(())
                }
                () = sleep_until(read_ahead_at), if !may_read && !wire.reads_ahead => {
                    wire.reads_ahead = true;
                    Ok(())
                }
                () = &mut drained => Err(Close::new(CloseCode::SERVICE_RESTART, "this node is stopping")),
            };
            if let Err(close) = step {
                break close;
            }
        };
        // A message that the component has begun to handle is not cut off, and comes before `close`.
        if let Some(call) = in_flight
            && let Ok(reply) = call.await
        {
            let _ = reply.apply(&mut self.socket.subscriber, &mut self.socket.state);
        }
        close
    }

    /// Whether the handshake would still pass, which a socket that only listens would never learn. Returns when to ask again.
    fn check_route(&mut self) -> Result<Instant, Close> {
        let (live, Accepted { head, address, subscriber, .. }) = (self.connection.gateway.publisher.live(), &self.socket);
        let access = guard::Access { is_socket: true, ..address.access(head) };
        let admits = |route: &Route| is_origin_allowed(route, address, head.headers()) && guard::admits(&live.table, route, access, head);
        let route = route::find_for_socket(&live, &subscriber.app, address, head, Route::takes_sockets, admits)
            .ok_or_else(|| close_for(Code::E0501, StatusCode::NOT_FOUND))?;
        if !is_origin_allowed(&route, address, head.headers()) {
            return Err(close_for(Code::E0520, StatusCode::FORBIDDEN));
        }
        let guard = guard::required(&live.table, &route, access).map_err(|_| close_for(Code::E0507, StatusCode::BAD_REQUEST))?;
        self.key_changes = guard.as_ref().and_then(|guard| Some(guard.auth.as_ref()?.jwt()?.keys.changes()));
        let expires = match guard.map(|guard| guard.caller(head)) {
            Some(Ok(caller)) => caller.expires,
            // Its keys are on their way.
            Some(Err(Refusal::NoKeys)) => return Ok(Instant::now() + SOCKET_RECHECK_AFTER),
            Some(Err(refusal)) => return Err(close_for(refusal.code(), refusal.status())),
            None => None,
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let left = expires.map_or(Duration::MAX, |expires| Duration::from_secs(expires).saturating_sub(now));
        Ok(Instant::now() + left.clamp(SOCKET_RECHECK_AFTER, Duration::from_secs(86_400)))
    }

    /// Tells the component of a message, or with a code of the end.
    fn event(&self, message: Payload, close_code: Option<u16>) -> EventCall {
        let Accepted { head, id, subscriber, state, .. } = &self.socket;
        let (mut parts, ()) = head.clone().into_parts();
        if close_code.is_none() {
            let kind = if message.is_text { "text/plain; charset=utf-8" } else { "application/octet-stream" };
            parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        parts.headers.insert(header::CONTENT_LENGTH, message.bytes.len().into());
        parts.extensions.insert(Event { app: subscriber.app.clone(), id: id.clone(), state: state.clone(), close_code });
        parts.extensions.insert(if close_code.is_some() { SocketPhase::Closed } else { SocketPhase::Open });
        let time = SystemTime::now();
        let exchange = Arc::new(Exchange::new(RequestId::new(time), time, self.connection.clone(), &parts));
        let body = RequestBody::from_component(Full::new(message.bytes).map_err(|never| match never {}).boxed(), exchange.clone());
        let request = ReceivedRequest { request: Request::from_parts(parts, body), facts: HeadFacts::default(), exchange };
        let stack = self.stack.clone();
        Box::pin(async move {
            let Ok(response) = stack.oneshot(request).await;
            match (response.status(), response.extensions().get::<ErrorCode>()) {
                (status, _) if status.is_success() => Reply::read(response).await,
                (status, Some(ErrorCode(code))) => Err(close_for(*code, status)),
                (status, None) => Err(Close::failed(format!("the component answered {}", status.as_u16()))),
            }
        })
    }
}

/// The end of a socket whose event the gateway has refused.
fn close_for(code: Code, status: StatusCode) -> Close {
    let close = match status {
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::PERMANENT_REDIRECT => CloseCode::GOING_AWAY,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => CloseCode::POLICY_VIOLATION,
        StatusCode::PAYLOAD_TOO_LARGE => CloseCode::MESSAGE_TOO_BIG,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY => CloseCode::SERVICE_OVERLOAD,
        _ => CloseCode::INTERNAL_SERVER_ERROR,
    };
    Close::new(close, format!("{code} {}", code.title()))
}
