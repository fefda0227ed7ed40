//! The body of a request to another node. As with a local instance, the upload and the response end independently: only
//! an abandoned response cancels both.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use antidote::Mutex;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gateway::{
    RequestBody,
    mesh::{self, CallId, UploadSignal},
};
use http::Request;
use http_body::{Body, Frame};
use tokio::{runtime::Handle, sync::oneshot};
use transport::{Channel, empty_body};

use crate::mesh::pool::Stream;

/// Timeout for reporting a failed upload, after which the stream is reset. Longer than the detection of a lost node.
const CUT_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's body; `None` once it has failed or the component has closed it.
type Source = Mutex<Option<RequestBody>>;

/// The upload as hyper sends it. An error resets the stream, and with it the response. It has no size hint, from which
/// hyper would add a `Content-Length` that the client did not send.
pub(super) struct UploadBody {
    id: CallId,
    source: Arc<Source>,
    sent_bytes: u64,
    phase: Phase,
    /// Receives a value when the response is complete, and is closed when it is abandoned. `None` after the value.
    response: Option<oneshot::Receiver<()>>,
    /// A stream is open until both its bodies have ended.
    stream: Arc<Stream<Channel>>,
}

enum Phase {
    /// Reading the source would send `100 Continue` before the component has asked for the body.
    AwaitingRead(BoxFuture<'static, bool>),
    Sending,
    /// The other node is being told that the source has failed.
    Cutting(BoxFuture<'static, bool>),
    /// Nothing more is sent. The stream stays open for the response.
    Stopped,
}

/// Held by the response. Dropping it cancels the upload.
pub(super) struct UploadHandle {
    id: CallId,
    source: Weak<Source>,
    response: oneshot::Sender<()>,
    is_closed: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the upload was canceled")]
struct Canceled;

impl UploadBody {
    /// With `await_read`, `body` is not read until the component asks for it or that time has passed.
    pub(super) fn new(id: CallId, body: RequestBody, stream: Arc<Stream<Channel>>, await_read: Option<Duration>) -> (Self, UploadHandle) {
        let (sender, receiver) = oneshot::channel();
        let source = Arc::new(Mutex::new(Some(body)));
        let handle = UploadHandle { id, source: Arc::downgrade(&source), response: sender, is_closed: false };
        let phase = await_read.map_or(Phase::Sending, |within| Phase::AwaitingRead(signal(&stream, UploadSignal::AwaitRead(id), within)));
        (Self { id, source, sent_bytes: 0, phase, response: Some(receiver), stream }, handle)
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Canceled>>> {
        match self.response.as_mut().map(|response| Pin::new(response).poll(cx)) {
            Some(Poll::Ready(Ok(()))) => self.response = None,
            Some(Poll::Ready(Err(_))) => return Poll::Ready(Some(Err(Canceled))),
            Some(Poll::Pending) | None => {}
        }
        loop {
            self.phase = match &mut self.phase {
                Phase::AwaitingRead(answer) => {
                    // A node that does not confirm the signal gets the body at once.
                    ready!(answer.as_mut().poll(cx));
                    Phase::Sending
                }
                Phase::Sending => {
                    let polled = self.source.lock().as_mut().map(|body| Pin::new(body).poll_frame(cx));
                    match polled {
                        None => Phase::Stopped,
                        Some(Poll::Pending) => return Poll::Pending,
                        Some(Poll::Ready(None)) => return Poll::Ready(None),
                        Some(Poll::Ready(Some(Ok(frame)))) => {
                            self.sent_bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                            return Poll::Ready(Some(Ok(frame)));
                        }
                        Some(Poll::Ready(Some(Err(_)))) => {
                            *self.source.lock() = None;
                            Phase::Cutting(signal(&self.stream, UploadSignal::Cut(self.id, self.sent_bytes), CUT_TIMEOUT))
                        }
                    }
                }
                Phase::Cutting(_) | Phase::Stopped if self.response.is_none() => return Poll::Ready(Some(Err(Canceled))),
                Phase::Cutting(answer) => {
                    if !ready!(answer.as_mut().poll(cx)) {
                        return Poll::Ready(Some(Err(Canceled)));
                    }
                    Phase::Stopped
                }
                Phase::Stopped => return Poll::Pending,
            };
        }
    }
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.get_mut().poll_next(cx).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.source.lock().as_ref().is_some_and(Body::is_end_stream)
    }
}

impl UploadHandle {
    /// Drops the client's body, because the component has dropped its end.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        if let Some(source) = self.source.upgrade() {
            *source.lock() = None;
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Lets the upload continue after a complete response.
    pub(super) fn detach(self) {
        // The upload may have ended.
        let _ = self.response.send(());
    }

    /// Cancels the request. hyper does not poll an upload whose window is full, so the other node has to discard it first.
    pub(super) fn cancel(self, stream: &Arc<Stream<Channel>>) {
        if self.source.strong_count() > 0
            && let Ok(executor) = Handle::try_current()
        {
            executor.spawn(signal(stream, UploadSignal::Cut(self.id, 0), CUT_TIMEOUT));
        }
    }
}

/// Sends `signal` on the connection of its request. Returns whether the node confirmed it.
pub(super) fn signal(stream: &Arc<Stream<Channel>>, signal: UploadSignal, within: Duration) -> BoxFuture<'static, bool> {
    let stream = stream.clone();
    let request = Request::post("/").header(mesh::SIGNAL_HEADER, signal.to_string()).body(empty_body()).expect("a signal is ASCII");
    Box::pin(async move { stream.connection().request(request, within).await.is_ok_and(|response| response.status().is_success()) })
}
