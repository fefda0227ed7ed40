//! Request and response body of an outgoing request, with progress and timeouts. Each holds at most one frame.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, Sleep, sleep},
};
use wasmtime_wasi_http::{Error, WasiBody};

/// The guest's request body. The connection reads it through [`Upload`]. If the request fails, the rest is drained, so
/// that the guest sees the actual error instead of a broken pipe.
#[derive(Clone)]
pub(super) struct RequestBody(Arc<Mutex<RequestBodyState>>);

struct RequestBodyState {
    body: WasiBody,
    /// The first frame, when it was read before a connection existed.
    peeked: Option<Option<Result<Frame<Bytes>, Error>>>,
    last_progress_at: Instant,
    /// Whether it was complete, once it has given its end or an error. It must not be read again.
    was_complete: Option<bool>,
}

/// The reading half for a connection.
pub(super) struct Upload(RequestBody);

/// The response body as the guest reads it.
pub(super) struct Download<B> {
    incoming: B,
    /// Limit for the time between two frames.
    read_timeout: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    _permits: Permits,
}

/// The place of a request within the limit of its sandbox, and of its component if that applies.
pub(super) type Permits = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

impl RequestBody {
    pub(super) fn new(body: WasiBody) -> Self {
        Self(Arc::new(Mutex::new(RequestBodyState { body, peeked: None, last_progress_at: Instant::now(), was_complete: None })))
    }

    pub(super) fn upload(&self) -> Upload {
        Upload(self.clone())
    }

    /// When the last frame was read.
    pub(super) fn last_progress_at(&self) -> Instant {
        self.lock().last_progress_at
    }

    /// Resolves when the body turns out to be empty. WASI 0.3 guests report that only after they have sent the request.
    pub(super) async fn wait_until_empty(&self) {
        let look = |context: &mut Context<'_>| {
            let mut state = self.lock();
            // A body with a known length is not empty, and its size hint must stay correct.
            if state.peeked.is_none() && state.body.size_hint().exact().is_none() {
                state.peeked = Some(ready!(Pin::new(&mut state.body).poll_frame(context)));
            }
            if matches!(state.peeked, Some(None)) { Poll::Ready(()) } else { Poll::Pending }
        };
        poll_fn(look).await;
    }

    /// Reads and discards the rest.
    pub(super) async fn drain(self) {
        let mut rest = Upload(self);
        while let Some(Ok(_)) = rest.frame().await {}
    }

    fn lock(&self) -> MutexGuard<'_, RequestBodyState> {
        self.0.lock()
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let mut state = self.0.lock();
        let frame = match (state.peeked.take(), state.was_complete) {
            (Some(frame), _) => frame,
            (None, Some(was_complete)) => (!was_complete).then_some(Err(Error::ConnectionTerminated)),
            (None, None) => ready!(Pin::new(&mut state.body).poll_frame(context)),
        };
        state.last_progress_at = Instant::now();
        state.was_complete = (!matches!(frame, Some(Ok(_)))).then_some(frame.is_none());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.peeked.is_none() && state.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}

impl<B> Download<B> {
    pub(super) fn new(incoming: B, read_timeout: Duration, permits: Permits) -> Self {
        Self { incoming, read_timeout, timer: None, _permits: permits }
    }
}

impl<B: Body<Data = Bytes, Error = Error> + Unpin> Body for Download<B> {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.incoming).poll_frame(context) {
            this.timer = None;
            return Poll::Ready(frame);
        }
        let read_timeout = this.read_timeout;
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep(read_timeout)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
