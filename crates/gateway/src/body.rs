//! Request bodies. Owns byte counts, size limits, idle timeouts, draining of unread bodies, and the buffer from which a
//! body is sent again after another node refused it; must never interpret a body or decide whether a request is retried.

pub(crate) mod forwarded;

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, Limited, combinators::BoxBody};
use hyper::body::Incoming;

use crate::{
    body::forwarded::UploadReader,
    error::BoxError,
    exchange::{BodyFault, Exchange},
    headers::strip_request_trailers,
    idle_timeout::IdleTimeout,
    limits::{LINGER, LINGER_BYTES_MAX, REPLAY_BODY_BYTES_MAX, UNPAUSED_BODY_BYTES, UNPAUSED_REQUESTS, UPLOAD_PAUSE},
    protocol::expect_continue::ExpectContinueBody,
    state::GatewayState,
};

/// Overhead of a buffered frame, so that a body of single bytes counts the memory it takes.
const FRAME_OVERHEAD_BYTES: usize = 64;

/// Why a request body ended early.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It is larger than the route allows.
    #[error("the request body is larger than {max_bytes} bytes")]
    TooLarge {
        /// The route's limit.
        max_bytes: u64,
    },
    /// No data for too long.
    #[error("no request body data received for {after:?}")]
    Idle {
        /// The route's limit.
        after: Duration,
    },
    /// The client disconnected or sent malformed data.
    #[error("reading the request body")]
    Read(#[source] hyper::Error),
    /// The client reset its stream or closed its connection, or the upload failed on the way from another node.
    #[error("the request body is incomplete")]
    Incomplete,
    /// The client has lost its permission.
    #[error("the key that authorized the request was revoked")]
    KeyWithdrawn,
    /// Its field `_method` needs an `auth` that the request has not passed.
    #[error("the form may specify a method that requires authentication")]
    MethodOverride,
    /// An upstream could read it as another request.
    #[error("the request body contains an HTTP request")]
    HiddenRequest,
    /// The calling component aborted it.
    #[error("the calling component aborted the request body")]
    Component(#[source] BoxError),
    /// The node refused the request, which was retried on another node.
    #[error("the request was sent to another node")]
    SentElsewhere,
}

#[derive(Debug)]
enum BodySource {
    /// Sent by the client without waiting. `None` after its end.
    Client(Option<Incoming>),
    /// Sent by the client after `100 Continue`.
    ExpectContinue(ExpectContinueBody),
    /// Forwarded by another gateway.
    Node(UploadReader),
    /// Sent by another component.
    Component(BoxBody<Bytes, BoxError>),
    /// Another request body, which applies the limits and can be replayed.
    Replay(ReplayAttempt),
}

/// A request body as the component reads it. Fails at the limits of its route.
#[derive(Debug)]
pub struct RequestBody {
    inner: BodySource,
    exchange: Arc<Exchange>,
    max_bytes: u64,
    taken_bytes: u64,
    idle: IdleTimeout,
    /// Its HTTP/1 connection has closed, so the body is complete only if trailers follow.
    needs_trailers: bool,
    may_pause: bool,
    pause: Option<Pin<Box<tokio::time::Sleep>>>,
}

/// A request and its response, for the proxy of an upstream.
#[derive(Debug)]
pub struct Transfer(Arc<Exchange>);

impl Transfer {
    /// Names the target of the next attempt, as in [`crate::RouteRule::targets`], for [`crate::Handle::abort_transfers`].
    pub fn set_target(&self, target: Arc<str>) {
        *self.0.upstream_target.lock() = Some(target);
    }
}

impl RequestBody {
    /// Readable once the limits of its route are set. `waits` is true when the client sends it only after
    /// `100 Continue`.
    pub(crate) fn new(body: Incoming, waits: bool, exchange: Arc<Exchange>) -> Self {
        let inner = if waits {
            BodySource::ExpectContinue(ExpectContinueBody::new(body, exchange.clone()))
        } else {
            BodySource::Client(Some(body))
        };
        Self::from_source(inner, exchange)
    }

    /// The body of a request from another component.
    pub(crate) fn from_component(body: BoxBody<Bytes, BoxError>, exchange: Arc<Exchange>) -> Self {
        Self::from_source(BodySource::Component(body), exchange)
    }

    /// The body of a request from another gateway, if it has a body.
    pub(crate) fn from_node(upload: Option<UploadReader>, exchange: Arc<Exchange>) -> Self {
        Self::from_source(upload.map_or(BodySource::Client(None), BodySource::Node), exchange)
    }

    /// An empty body.
    pub(crate) fn empty(exchange: Arc<Exchange>) -> Self {
        Self::from_source(BodySource::Client(None), exchange)
    }

    /// One attempt to send a replayable body.
    pub(crate) fn from_replay(attempt: ReplayAttempt, exchange: Arc<Exchange>) -> Self {
        Self::from_source(BodySource::Replay(attempt), exchange)
    }

    fn from_source(inner: BodySource, exchange: Arc<Exchange>) -> Self {
        Self {
            inner,
            exchange,
            max_bytes: 0,
            taken_bytes: 0,
            needs_trailers: false,
            may_pause: true,
            pause: None,
            idle: IdleTimeout::new(Duration::ZERO),
        }
    }

    fn gateway(&self) -> &GatewayState {
        &self.exchange.connection.gateway
    }

    pub(crate) fn set_limits(&mut self, max_bytes: u64, idle: Duration) {
        self.max_bytes = max_bytes;
        self.idle = IdleTimeout::new(idle);
    }

    /// A component with few `others` in flight has not filled the buffers of the node, so its upload does not wait for them.
    pub(crate) fn set_other_requests(&mut self, others: u64) {
        self.may_pause = others >= UNPAUSED_REQUESTS;
    }

    /// The transfer that this body belongs to, even if the body is empty.
    pub fn transfer(&self) -> Transfer {
        Transfer(self.exchange.clone())
    }

    /// Answers the client with 400, because an upstream could take a part of this body for a request.
    pub fn refuse_hidden_request(&self) -> BodyError {
        self.exchange.fail_body(BodyFault::HiddenRequest);
        BodyError::HiddenRequest
    }

    /// A shared handle to a body that the client sends after `100 Continue`.
    pub(crate) fn expect_continue(&self) -> Option<ExpectContinueBody> {
        if let BodySource::ExpectContinue(body) = &self.inner { Some(body.clone()) } else { None }
    }

    /// If so, `cx` is woken to ask again.
    fn is_paused(&mut self, cx: &mut Context<'_>) -> bool {
        let is_paused = self.may_pause
            && self.taken_bytes >= UNPAUSED_BODY_BYTES
            && self.gateway().are_uploads_paused.load(Ordering::Relaxed)
            && !self.is_end_stream();
        is_paused && self.pause.insert(Box::pin(tokio::time::sleep(UPLOAD_PAUSE))).as_mut().poll(cx).is_pending()
    }

    /// Whether a body without further frames was cut: hyper reports an HTTP/2 reset with `NO_ERROR` as its end, and the body of a
    /// calling component that was ended may stop without an error.
    fn was_reset(&self) -> bool {
        let may_stop_silently = match self.inner {
            BodySource::Client(_) | BodySource::Node(_) => !self.exchange.connection.is_h1(),
            BodySource::Component(_) => self.exchange.unattended.get().is_some(),
            BodySource::ExpectContinue(_) | BodySource::Replay(_) => false,
        };
        may_stop_silently && !self.is_end_stream()
    }

    fn accept_frame(&mut self, frame: Frame<Bytes>) -> Result<Frame<Bytes>, BodyError> {
        let Some(data) = frame.data_ref() else {
            return Ok(match frame.into_trailers() {
                Ok(mut trailers) => {
                    strip_request_trailers(&mut trailers);
                    Frame::trailers(trailers)
                }
                Err(frame) => frame,
            });
        };
        if self.exchange.has_lost_access() {
            self.exchange.fail_body(BodyFault::KeyWithdrawn);
            return Err(BodyError::KeyWithdrawn);
        }
        if !self.exchange.admits_chunk(data) {
            self.exchange.fail_body(BodyFault::MethodOverride);
            return Err(BodyError::MethodOverride);
        }
        if self.exchange.body_start.get().is_some_and(|start| !start.lock().admits(data)) {
            return Err(self.refuse_hidden_request());
        }
        self.taken_bytes += data.len() as u64;
        if self.taken_bytes > self.max_bytes {
            self.exchange.fail_body(BodyFault::TooLarge);
            return Err(BodyError::TooLarge { max_bytes: self.max_bytes });
        }
        self.exchange.bytes_in.store(self.taken_bytes, Ordering::Relaxed);
        Ok(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let is_paused = self.is_paused(cx);
        let polled = match &mut self.inner {
            _ if is_paused => Poll::Pending,
            BodySource::Client(Some(body)) => Pin::new(body).poll_frame(cx).map_err(BodyError::Read),
            BodySource::Client(None) => Poll::Ready(None),
            BodySource::ExpectContinue(body) => body.poll_frame(cx).map_err(BodyError::Read),
            BodySource::Node(upload) => upload.poll_frame(cx).map_err(|_| BodyError::Incomplete),
            BodySource::Component(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::Component),
            BodySource::Replay(attempt) => return attempt.poll_frame(cx),
        };
        self.exchange.awaits_body.store(polled.is_pending(), Ordering::Relaxed);
        match polled {
            // The client had sent all of it before it left.
            Poll::Ready(None | Some(Err(_))) if self.exchange.unattended.get() == Some(&Some(self.taken_bytes)) => {
                self.inner = BodySource::Client(None);
                Poll::Ready(None)
            }
            // hyper holds back trailers that arrive after the response, and reports the closed connection before them.
            Poll::Ready(Some(Err(BodyError::Read(cause)))) if cause.is_incomplete_message() && !self.needs_trailers => {
                self.needs_trailers = true;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Ready(None) if self.needs_trailers || self.was_reset() => {
                self.exchange.fail_body(BodyFault::Broken);
                Poll::Ready(Some(Err(BodyError::Incomplete)))
            }
            Poll::Ready(None) => {
                self.inner = BodySource::Client(None);
                Poll::Ready(None)
            }
            Poll::Ready(Some(Ok(frame))) => {
                let this = &mut *self;
                this.idle.reset(&this.exchange.activity);
                self.needs_trailers &= frame.is_data();
                // After its response an HTTP/1 connection parses the next request first, and reports the end of this
                // body only when that arrives.
                if self.is_end_stream() {
                    self.inner = BodySource::Client(None);
                }
                Poll::Ready(Some(self.accept_frame(frame)))
            }
            Poll::Ready(Some(Err(error))) => {
                let is_malformed = matches!(&error, BodyError::Read(cause) if is_malformed(cause));
                if matches!(error, BodyError::Read(_)) && !is_malformed {
                    self.exchange.connection.upload_abandoned.notify_one();
                }
                self.exchange.fail_body(if is_malformed { BodyFault::Malformed } else { BodyFault::Broken });
                Poll::Ready(Some(Err(error)))
            }
            Poll::Pending => {
                let this = &mut *self;
                ready!(this.idle.poll(cx, &this.exchange.activity));
                self.exchange.fail_body(BodyFault::Idle);
                Poll::Ready(Some(Err(BodyError::Idle { after: self.idle.limit })))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            BodySource::Client(body) => body.as_ref().is_none_or(Body::is_end_stream),
            BodySource::ExpectContinue(body) => body.is_end_stream(),
            BodySource::Node(upload) => upload.is_end_stream(),
            BodySource::Component(body) => body.is_end_stream(),
            BodySource::Replay(attempt) => attempt.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            BodySource::Client(body) => body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint),
            BodySource::ExpectContinue(body) => body.size_hint(),
            BodySource::Node(upload) => upload.size_hint(),
            BodySource::Component(body) => body.size_hint(),
            BodySource::Replay(attempt) => attempt.size_hint(),
        }
    }
}

impl Drop for RequestBody {
    /// Drains what the client is still sending. hyper would reset the HTTP/2 stream after the response, and many
    /// clients that are still sending then lose the response; an HTTP/1 connection would close without notice.
    fn drop(&mut self) {
        if let BodySource::Client(body) = &mut self.inner
            && let Some(body) = body.take_if(|body| !body.is_end_stream())
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let connection = self.exchange.connection.clone();
            let body = body.map_err(move |error| {
                if !is_malformed(&error) {
                    connection.upload_abandoned.notify_one();
                }
                error
            });
            let mut body = Limited::new(body, LINGER_BYTES_MAX);
            let rest = async move { while let Some(Ok(_)) = body.frame().await {} };
            self.exchange.connection.gateway.tasks.spawn(tokio::time::timeout(LINGER, rest));
        }
    }
}

/// Whether the client sent malformed framing, rather than disconnected.
fn is_malformed(error: &hyper::Error) -> bool {
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return matches!(io.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::InvalidInput);
        }
        cause = error.source();
    }
    false
}

/// A request body that can be replayed while its buffer is complete. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ReplayBody(Arc<Mutex<ReplayState>>);

#[derive(Debug)]
struct ReplayState {
    body: RequestBody,
    /// While `is_replayable`, everything that was read of `body`; after that, what the newest attempt has not read yet.
    frames: VecDeque<BufferedFrame>,
    /// How many frames the newest attempt has read.
    taken: usize,
    /// The size of all frames, overhead included.
    bytes: usize,
    is_replayable: bool,
    is_broken: bool,
    has_ended: bool,
    /// The number of the newest attempt. A connection may still hold an older one, which must not read further.
    attempt: usize,
}

#[derive(Debug, Clone)]
enum BufferedFrame {
    Data(Bytes),
    Trailers(HeaderMap),
}

/// The body for one attempt, from its beginning.
#[derive(Debug)]
pub(crate) struct ReplayAttempt {
    body: ReplayBody,
    number: usize,
}

impl ReplayBody {
    /// `body` must not have been read.
    pub(crate) fn new(body: RequestBody) -> Self {
        Self(Arc::new(Mutex::new(ReplayState {
            body,
            frames: VecDeque::new(),
            taken: 0,
            bytes: 0,
            is_replayable: true,
            is_broken: false,
            has_ended: false,
            attempt: 0,
        })))
    }

    /// Turns `body`, which must not have been read, into a first attempt.
    pub fn record(body: &mut RequestBody) -> Self {
        let replay = Self::new(std::mem::replace(body, RequestBody::empty(body.exchange.clone())));
        body.inner = BodySource::Replay(replay.attempt());
        replay
    }

    /// The body from its beginning, or `None` if the buffer is incomplete. Older attempts end first, so they cannot overflow it later.
    pub fn rewind(&self) -> Option<RequestBody> {
        let attempt = self.attempt();
        let state = self.lock();
        (state.is_replayable && !state.is_broken).then(|| RequestBody::from_replay(attempt, state.body.exchange.clone()))
    }

    /// The body for the next attempt. Older attempts end.
    pub(crate) fn attempt(&self) -> ReplayAttempt {
        let mut state = self.lock();
        state.attempt += 1;
        state.taken = 0;
        ReplayAttempt { body: self.clone(), number: state.attempt }
    }

    /// Whether a further attempt would have the whole body.
    pub(crate) fn is_replayable(&self) -> bool {
        self.lock().is_replayable
    }

    /// Whether the body has ended without data. The body of a guest's request is a stream even if the guest writes nothing.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.lock();
        let has_data = |frame: &BufferedFrame| matches!(frame, BufferedFrame::Data(data) if !data.is_empty());
        (state.has_ended || state.body.is_end_stream()) && state.is_replayable && !state.frames.iter().any(has_data)
    }

    /// Whether the client aborted the body or exceeded the limits of the route.
    pub(crate) fn is_broken(&self) -> bool {
        self.lock().is_broken
    }

    /// Drops the buffer when there will be no further attempt.
    pub fn discard_buffer(&self) {
        self.lock().discard_buffer();
    }

    fn lock(&self) -> MutexGuard<'_, ReplayState> {
        self.0.lock()
    }
}

impl ReplayAttempt {
    fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut state = self.body.lock();
        if state.attempt != self.number {
            return Poll::Ready(Some(Err(BodyError::SentElsewhere)));
        }
        if let Some(buffered) = state.next_buffered() {
            return Poll::Ready(Some(Ok(buffered.into())));
        }
        Poll::Ready(match ready!(Pin::new(&mut state.body).poll_frame(cx)) {
            Some(Ok(frame)) => {
                state.buffer(&frame);
                Some(Ok(frame))
            }
            Some(Err(error)) => {
                state.is_broken = true;
                Some(Err(error))
            }
            None => {
                state.has_ended = true;
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        let state = self.body.lock();
        state.taken == state.frames.len() && state.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let state = self.body.lock();
        let data = |buffered: &BufferedFrame| if let BufferedFrame::Data(data) = buffered { data.len() as u64 } else { 0 };
        let before: u64 = state.frames.iter().skip(state.taken).map(data).sum();
        let rest = state.body.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(before + rest.lower());
        if let Some(upper) = rest.upper() {
            hint.set_upper(before + upper);
        }
        hint
    }
}

impl ReplayState {
    /// The next buffered frame that the newest attempt has not read.
    fn next_buffered(&mut self) -> Option<BufferedFrame> {
        if !self.is_replayable {
            return self.frames.pop_front();
        }
        let buffered = self.frames.get(self.taken).cloned();
        self.taken += usize::from(buffered.is_some());
        buffered
    }

    /// Buffers a frame for a retry, or drops the buffer when it exceeds its limit: the node has begun to read, or
    /// memory is short.
    fn buffer(&mut self, frame: &Frame<Bytes>) {
        if !self.is_replayable {
            return;
        }
        let buffered = match (frame.data_ref(), frame.trailers_ref()) {
            (Some(data), _) => BufferedFrame::Data(data.clone()),
            (None, Some(trailers)) => BufferedFrame::Trailers(trailers.clone()),
            (None, None) => return,
        };
        let bytes = FRAME_OVERHEAD_BYTES + frame.data_ref().map_or(0, Bytes::len);
        let all_bytes = self.body.gateway().replay_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes += bytes;
        self.frames.push_back(buffered);
        self.taken += 1;
        if self.bytes > REPLAY_BODY_BYTES_MAX || all_bytes > self.body.gateway().limits.replay_bytes_max() {
            self.discard_buffer();
        }
    }

    fn discard_buffer(&mut self) {
        self.is_replayable = false;
        self.frames.drain(..self.taken);
        self.taken = 0;
        self.body.gateway().replay_bytes.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
    }
}

impl Drop for ReplayState {
    fn drop(&mut self) {
        self.discard_buffer();
    }
}

impl From<BufferedFrame> for Frame<Bytes> {
    fn from(buffered: BufferedFrame) -> Self {
        match buffered {
            BufferedFrame::Data(data) => Self::data(data),
            BufferedFrame::Trailers(trailers) => Self::trailers(trailers),
        }
    }
}
