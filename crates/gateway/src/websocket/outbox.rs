//! The messages that wait to be sent on one socket. Owns their limit; must never wait.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use antidote::Mutex;
use bytes::Bytes;

use crate::limits::SOCKET_UNSENT_BYTES_MAX;

/// The memory of a queued message beside its payload, so that empty ones count too.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// One message for a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Payload {
    pub(crate) bytes: Bytes,
    /// It is valid UTF-8 then.
    pub(crate) is_text: bool,
}

/// The client reads too slowly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Overflow;

#[derive(Debug, Default)]
pub(crate) struct Outbox(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Payload>,
    bytes: usize,
    has_overflowed: bool,
    waker: Option<Waker>,
}

impl Payload {
    /// Text for `text/*` and JSON in UTF-8, and otherwise binary.
    pub fn new(content_type: Option<&http::HeaderValue>, bytes: Bytes) -> Self {
        let kind = content_type.and_then(|value| value.to_str().ok()).and_then(|value| value.split(';').next());
        let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
        let is_text = kind.starts_with("text/") || kind.ends_with("/json") || kind.ends_with("+json");
        Self { is_text: is_text && std::str::from_utf8(&bytes).is_ok(), bytes }
    }

    /// The memory that it takes in a queue.
    pub fn queued_bytes(&self) -> usize {
        self.bytes.len() + MESSAGE_OVERHEAD_BYTES
    }
}

impl Outbox {
    /// Queues `message`, or overflows.
    pub(crate) fn push(&self, message: Payload) {
        let mut queue = self.0.lock();
        if queue.has_overflowed || queue.bytes + message.queued_bytes() > SOCKET_UNSENT_BYTES_MAX {
            return queue.overflow();
        }
        queue.bytes += message.queued_bytes();
        queue.messages.push_back(message);
        queue.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Drops what waits, and has the socket closed: its client would miss messages without knowing.
    pub(crate) fn overflow(&self) {
        self.0.lock().overflow();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// The next message, if `may_send`. Otherwise it is ready only after an overflow.
    pub(crate) fn poll_next(&self, cx: &Context<'_>, may_send: bool) -> Poll<Result<Payload, Overflow>> {
        let mut queue = self.0.lock();
        if queue.has_overflowed {
            return Poll::Ready(Err(Overflow));
        }
        if let Some(message) = queue.messages.pop_front_if(|_| may_send) {
            queue.bytes -= message.queued_bytes();
            return Poll::Ready(Ok(message));
        }
        if queue.messages.is_empty() {
            // An idle socket keeps no memory of its last burst.
            queue.messages.shrink_to(4);
        }
        queue.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Queue {
    fn overflow(&mut self) {
        (self.messages, self.bytes, self.has_overflowed) = (VecDeque::new(), 0, true);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}
