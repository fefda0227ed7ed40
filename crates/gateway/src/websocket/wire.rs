//! The frames of one open socket: messages in both directions, pings and the close. Must never know a route or an event.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_websockets::{CloseCode, Error, Limits, Message, ServerBuilder, WebSocketStream, proto::ProtocolError};

use super::{
    intake::Intake,
    outbox::{Outbox, Overflow, Payload},
    reply::Close,
};
use crate::{limits::SOCKET_SMALL_MESSAGE_BYTES, state::GatewayState};

/// The connection ended without a close frame (RFC 6455, section 7.4.1).
pub(super) const ABNORMAL: u16 = 1006;

/// A control frame has 125 bytes, two of them for the code.
const REASON_BYTES_MAX: usize = 123;

/// The frames of a socket.
pub(super) struct Wire {
    stream: Frames,
    pub(super) outbox: Arc<Outbox>,
    gateway: Arc<GatewayState>,
    /// A pong is not sent yet. Reading waits for it, or a client that pings and never reads would fill the memory.
    owes_pong: bool,
    /// Something has arrived since the last ping.
    is_alive: bool,
    /// The event in flight takes long, so frames are read meanwhile to answer pings.
    pub(super) reads_ahead: bool,
    /// The messages that were read that way, and perhaps the end.
    ahead: VecDeque<Result<Payload, Close>>,
}

type Frames = WebSocketStream<Intake<TokioIo<Upgraded>>>;

impl Wire {
    pub(super) fn new(io: Upgraded, message_bytes_max: usize, outbox: Arc<Outbox>, gateway: Arc<GatewayState>) -> Self {
        let stream = frames(TokioIo::new(io), Limits::default().max_payload_len(Some(message_bytes_max)), &gateway);
        Self { stream, outbox, gateway, owes_pong: false, is_alive: true, reads_ahead: false, ahead: VecDeque::new() }
    }

    /// Sends what waits, and returns the next message of the client if no event is in flight.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, is_idle: bool) -> Poll<Result<Payload, Close>> {
        if is_idle {
            return self.ahead.pop_front().map_or_else(|| self.poll_frames(cx, true, true), Poll::Ready);
        }
        while !self.has_ended() {
            // The largest one counts against the memory of the node already.
            let sizes = self.ahead.iter().flatten().map(Payload::queued_bytes);
            let has_room = sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0) < SOCKET_SMALL_MESSAGE_BYTES;
            let next = ready!(self.poll_frames(cx, self.reads_ahead && has_room, false));
            self.ahead.push_back(next);
        }
        Poll::Pending
    }

    fn has_ended(&self) -> bool {
        self.ahead.back().is_some_and(Result::is_err)
    }

    /// Until it `is_idle`, a large message counts against the memory of the node.
    fn poll_frames(&mut self, cx: &mut Context<'_>, may_read: bool, is_idle: bool) -> Poll<Result<Payload, Close>> {
        loop {
            let is_flushed = self.poll_send(cx)?.is_ready();
            self.owes_pong &= !is_flushed;
            if !may_read || self.owes_pong {
                return Poll::Pending;
            }
            self.stream.get_mut().holds_close = !is_idle;
            let next = self.stream.poll_next_unpin(cx);
            // The library holds nothing now but its buffer, which an idle socket must not keep at the size of its largest message.
            if let Some(io) = (is_idle && is_flushed && next.is_pending()).then(|| self.stream.get_mut().take_io()).flatten() {
                self.stream = frames(io, *self.stream.limits(), &self.gateway);
            }
            if self.stream.get_ref().is_over_limit(self.gateway.sockets.buffer_bytes_max()) {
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
    pub(super) fn ping(&mut self, has_read: bool) -> Result<(), Close> {
        if self.has_ended() {
            return Ok(());
        }
        if !std::mem::take(&mut self.is_alive) && has_read {
            return Err(Close { code: ABNORMAL, reason: "the client does not answer pings".to_owned() });
        }
        self.stream.start_send_unpin(Message::ping("")).map_err(broken)
    }

    /// Sends the last messages and the close frame, and waits for that of the client. The library has answered a close frame and a
    /// malformed one already, and refuses to send more.
    pub(super) async fn close(&mut self, close: &Close) {
        self.stream.get_mut().holds_close = false;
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

fn frames(io: TokioIo<Upgraded>, limits: Limits, gateway: &GatewayState) -> Frames {
    ServerBuilder::new().limits(limits).serve(Intake::new(io, gateway.sockets.received_bytes.clone()))
}
