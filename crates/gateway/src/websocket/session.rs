//! One open socket: sends what its outbox has, turns each message into a request, one at a time, and ends it when its client, route,
//! authorization or gateway is gone. Must never know an instance.

use std::{
    convert::Infallible,
    future::{Future, pending, poll_fn},
    pin::{Pin, pin},
    sync::{Arc, Mutex, PoisonError, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use http::{Extensions, HeaderValue, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Full};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use model::Code;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_websockets::{CloseCode, Error, Limits, Message, ServerBuilder, WebSocketStream, proto::ProtocolError};
use tower::{Service, ServiceExt as _};

use super::{
    handshake::{Accepted, Event, Upgrader},
    intake::Intake,
    outbox::{Outbox, Overflow, Payload},
    reply::{Close, Reply},
};
use crate::{
    body::RequestBody,
    connection::{Connection, head_scan::HeadFacts},
    error::BoxError,
    error_response::ErrorCode,
    exchange::Exchange,
    limits::{SOCKET_CLOSE_WAIT, SOCKET_DRAIN_SPREAD, SOCKET_MESSAGE_BYTES_MAX, SOCKET_PING_EVERY, SOCKET_RECHECK_AFTER},
    policy::enforce,
    random,
    refusal::Refusal,
    request::{ReceivedRequest, SocketDraw, SocketPhase},
    route,
    state::GatewayState,
    telemetry::request_id::RequestId,
};

/// The connection ended without a close frame (RFC 6455, section 7.4.1).
const ABNORMAL: u16 = 1006;

/// A control frame has 125 bytes, two of them for the code.
const REASON_BYTES_MAX: usize = 123;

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
    let Some(upgrade) = extensions.remove::<OnUpgrade>() else { return };
    let (connection, stack) = (connection.clone(), stack.clone());
    let start = move |socket: Accepted| {
        let gateway = connection.gateway.clone();
        // An HTTP/2 connection is not idle while it carries a socket.
        connection.request_started();
        let session = Session { socket, connection: connection.clone(), stack };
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
}

/// The frames of a socket.
struct Wire {
    stream: Frames,
    outbox: Arc<Outbox>,
    gateway: Arc<GatewayState>,
    /// A pong is not sent yet. Reading waits for it, or a client that pings and never reads would fill the memory.
    owes_pong: bool,
    /// Something has arrived since the last ping.
    is_alive: bool,
}

type Frames = WebSocketStream<Intake<TokioIo<Upgraded>>>;

type EventCall = Pin<Box<dyn Future<Output = Result<Reply, Close>> + Send>>;

impl<T: Stack> Session<T> {
    async fn run(mut self, upgrade: OnUpgrade) {
        let close = match timeout(self.connection.gateway.limits.write_timeout, upgrade).await {
            Ok(Ok(upgraded)) => {
                let bytes_max = usize::try_from(self.socket.message_bytes_max).unwrap_or(usize::MAX).min(SOCKET_MESSAGE_BYTES_MAX);
                let (outbox, gateway) = (self.socket.subscriber.outbox.clone(), self.connection.gateway.clone());
                let stream = frames(TokioIo::new(upgraded), Limits::default().max_payload_len(Some(bytes_max)), &gateway);
                let mut wire = Wire { stream, outbox, gateway, owes_pong: false, is_alive: true };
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
        *counts.closed.lock().unwrap_or_else(PoisonError::into_inner).entry(close.code.min(3000)).or_default() += 1;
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
        let close = loop {
            let (may_read, is_check_near) = (in_flight.is_none(), check_at <= Instant::now() + SOCKET_RECHECK_AFTER);
            // Not biased: a flood of messages must not keep the checks from running.
            let step = tokio::select! {
                reply = async { if let Some(call) = &mut in_flight { call.await } else { pending().await } } => {
                    in_flight = None;
                    reply.and_then(|reply| reply.apply(&mut self.socket.subscriber, &mut self.socket.state))
                }
                message = poll_fn(|cx| wire.poll(cx, may_read)) => message.map(|message| in_flight = Some(self.event(message, None))),
                () = sleep_until(ping_at.min(check_at)) => if check_at <= ping_at {
                    changes.mark_unchanged();
                    self.check_route().map(|next| check_at = next)
                } else {
                    ping_at = Instant::now() + SOCKET_PING_EVERY;
                    wire.ping(may_read)
                },
                // A rollout publishes many tables, and each would wake every socket.
                Ok(()) = changes.changed(), if !is_check_near => {
                    check_at = Instant::now() + SOCKET_RECHECK_AFTER;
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
    fn check_route(&self) -> Result<Instant, Close> {
        let (live, Accepted { head, address, subscriber, .. }) = (self.connection.gateway.publisher.live(), &self.socket);
        let route =
            route::find_for_socket(&live, &subscriber.app, address, head).ok_or_else(|| close_for(Code::E0501, StatusCode::NOT_FOUND))?;
        let guard = enforce::guard(&live, &route, address, head);
        let expires = match guard.as_ref().and_then(|guard| guard.auth.as_ref()).map(|auth| auth.check(head.headers())) {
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

fn frames(io: TokioIo<Upgraded>, limits: Limits, gateway: &GatewayState) -> Frames {
    ServerBuilder::new().limits(limits).serve(Intake::new(io, gateway.sockets.received_bytes.clone()))
}

/// The end of a socket whose event the gateway has refused.
fn close_for(code: Code, status: StatusCode) -> Close {
    let close = match status {
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::PERMANENT_REDIRECT => CloseCode::GOING_AWAY,
        StatusCode::UNAUTHORIZED => CloseCode::POLICY_VIOLATION,
        StatusCode::PAYLOAD_TOO_LARGE => CloseCode::MESSAGE_TOO_BIG,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY => CloseCode::SERVICE_OVERLOAD,
        _ => CloseCode::INTERNAL_SERVER_ERROR,
    };
    Close::new(close, format!("{code} {}", code.title()))
}

/// Ready at a random moment of the drain, so that the clients do not all connect to other nodes at once.
async fn drain(gateway: &GatewayState) {
    gateway.begin_drain.cancelled().await;
    let spread = (SOCKET_DRAIN_SPREAD * gateway.sockets.count() as u32).min(gateway.limits.drain_max / 3);
    sleep(Duration::from_millis(random::below(spread.as_millis() as usize + 1) as u64)).await;
}

impl Wire {
    /// Sends what waits, and returns the next message of the client if `may_read`.
    fn poll(&mut self, cx: &mut Context<'_>, may_read: bool) -> Poll<Result<Payload, Close>> {
        loop {
            let is_flushed = self.poll_send(cx)?.is_ready();
            self.owes_pong &= !is_flushed;
            if !may_read || self.owes_pong {
                return Poll::Pending;
            }
            let next = self.stream.poll_next_unpin(cx);
            // The library holds nothing now but its buffer, which an idle socket must not keep at the size of its largest message.
            if let Some(io) = (is_flushed && next.is_pending()).then(|| self.stream.get_mut().take_io()).flatten() {
                self.stream = frames(io, *self.stream.limits(), &self.gateway);
            }
            if self.stream.get_ref().is_over_limit() {
                return Poll::Ready(Err(Close::new(CloseCode::SERVICE_OVERLOAD, "this node receives too many large messages")));
            }
            let message = ready!(next).unwrap_or(Err(Error::AlreadyClosed)).map_err(broken)?;
            (self.is_alive, self.owes_pong) = (true, message.is_ping());
            if let Some((code, _)) = message.as_close() {
                return Poll::Ready(Err(Close::new(code, "")));
            }
            // The library misses a text that ends within a character when its last fragment is empty.
            if message.is_text() && std::str::from_utf8(message.as_payload()).is_err() {
                return Poll::Ready(Err(broken(ProtocolError::InvalidUtf8.into())));
            }
            if message.is_text() || message.is_binary() {
                self.gateway.sockets.counts.received.fetch_add(1, Relaxed);
                return Poll::Ready(Ok(Payload { is_text: message.is_text(), bytes: message.into_payload().into() }));
            }
        }
    }

    /// Ready when everything is sent.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Close>> {
        loop {
            let may_send = self.stream.poll_ready_unpin(cx).map_err(broken)?.is_ready();
            let Payload { bytes, is_text } = match self.outbox.poll_next(cx, may_send) {
                Poll::Ready(Ok(payload)) => payload,
                Poll::Ready(Err(Overflow)) => {
                    return Poll::Ready(Err(Close::new(CloseCode::SERVICE_OVERLOAD, "the client reads too slowly")));
                }
                Poll::Pending if may_send => return self.stream.poll_flush_unpin(cx).map_err(broken),
                Poll::Pending => return Poll::Pending,
            };
            self.gateway.sockets.counts.sent.fetch_add(1, Relaxed);
            self.stream.start_send_unpin(if is_text { Message::text(bytes) } else { Message::binary(bytes) }).map_err(broken)?;
        }
    }

    /// `has_read` is false while an event is in flight, when a pong would not be seen.
    fn ping(&mut self, has_read: bool) -> Result<(), Close> {
        if !std::mem::take(&mut self.is_alive) && has_read {
            return Err(Close { code: ABNORMAL, reason: "the client does not answer pings".to_owned() });
        }
        self.stream.start_send_unpin(Message::ping("")).map_err(broken)
    }

    /// Sends the last messages and the close frame, and waits for that of the client. The library has answered a close frame and a
    /// malformed one already, and refuses to send more.
    async fn close(&mut self, close: &Close) {
        let _ = poll_fn(|cx| self.poll_send(cx)).await;
        if let Some(code) = CloseCode::try_from(close.code).ok().filter(|code| !code.is_reserved()) {
            let _ = self
                .stream
                .start_send_unpin(Message::close(Some(code), &close.reason[..close.reason.floor_char_boundary(REASON_BYTES_MAX)]));
        }
        if close.code != ABNORMAL {
            let _ = self.stream.close().await;
        }
    }
}

fn broken(error: Error) -> Close {
    match error {
        Error::PayloadTooLong { .. } => Close::new(CloseCode::MESSAGE_TOO_BIG, "the message is too long"),
        Error::Protocol(ProtocolError::InvalidUtf8) => Close::new(CloseCode::INVALID_FRAME_PAYLOAD_DATA, "the text is not UTF-8"),
        Error::Protocol(error) => Close::new(CloseCode::PROTOCOL_ERROR, error.to_string()),
        error => Close { code: ABNORMAL, reason: error.to_string() },
    }
}
