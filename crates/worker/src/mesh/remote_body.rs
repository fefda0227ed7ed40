//! The body of a response from another node. Decides whether a dropped response was complete or abandoned.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use gateway::{CallError, CallErrorKind, Retry, mesh};
use http::{Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use model::{Code, problem::chain};
use tokio::{runtime::Handle, time::timeout};
use transport::Channel;

use crate::mesh::{pool::Stream, upload::UploadHandle};

/// How long the end of a stream may follow its last byte: as long as a guest may work after its response.
const END_WAIT_MAX: Duration = Duration::from_secs(30);

/// Frames of a dropped response that are skipped to find its end. A caller often reads only the status of a short response.
const SKIPPED_FRAMES_MAX: usize = 4;

/// The body of a response from another node. Dropping it before it is complete cancels the request.
pub struct RemoteBody {
    /// `None` after its end.
    inner: Option<Incoming>,
    /// The rest of its `Content-Length`.
    remaining_bytes: Option<u64>,
    stream: Arc<Stream<Channel>>,
    upload: Option<UploadHandle>,
}

impl RemoteBody {
    /// Restores the response as the component sent it.
    pub(super) fn wrap(response: Response<Incoming>, stream: Arc<Stream<Channel>>, mut upload: Option<UploadHandle>) -> Response<Self> {
        let (mut head, inner) = response.into_parts();
        let mut remaining_bytes = inner.size_hint().exact();
        if let Some(length) = head.headers.remove(mesh::LENGTH_HEADER) {
            remaining_bytes = length.to_str().ok().and_then(|length| length.parse().ok());
            head.headers.insert(header::CONTENT_LENGTH, length);
        }
        if let Some(upload) = &mut upload
            && head.headers.remove(mesh::UPLOAD_CLOSED_HEADER).is_some()
        {
            upload.close();
        }
        Response::from_parts(head, Self { inner: Some(inner), remaining_bytes, stream, upload })
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        let Some(inner) = &mut self.inner else { return Poll::Ready(None) };
        let frame = match ready!(Pin::new(&mut *inner).poll_frame(cx)) {
            Some(Ok(frame)) => frame.trailers_ref().and_then(mesh::error_from_trailers).map_or(Ok(frame), Err),
            Some(Err(error)) => Err(interrupted(chain(&error))),
            // hyper reports a reset with `NO_ERROR` as the end of the body.
            None if !inner.is_end_stream() => Err(interrupted("the node closed the stream before the end of the response".to_owned())),
            None => {
                self.inner = None;
                return Poll::Ready(None);
            }
        };
        if let Ok(frame) = &frame {
            let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
            self.remaining_bytes = self.remaining_bytes.map(|remaining| remaining.saturating_sub(bytes));
        } else if let Some(upload) = self.upload.take() {
            upload.cancel(&self.stream);
        }
        Poll::Ready(Some(frame))
    }
}

fn interrupted(message: String) -> CallError {
    CallError { kind: CallErrorKind::Unreachable, code: Code::E0515, message, retry: Retry::No }
}

impl Body for RemoteBody {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        self.get_mut().poll_next(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining_bytes.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for RemoteBody {
    fn drop(&mut self) {
        if self.upload.as_ref().is_none_or(UploadHandle::is_closed) {
            return;
        }
        for _ in 0..SKIPPED_FRAMES_MAX {
            if !matches!(self.poll_next(&mut Context::from_waker(Waker::noop())), Poll::Ready(Some(Ok(_)))) {
                break;
            }
        }
        let Some(upload) = self.upload.take() else { return };
        if !self.is_end_stream() && self.remaining_bytes != Some(0) {
            upload.cancel(&self.stream);
            return;
        }
        upload.detach();
        // HTTP/1 drops a body at its last byte. A stream without a reader would be reset as soon as the end of the
        // upload is queued, which discards the queue.
        if let (Some(mut rest), Ok(executor)) = (self.inner.take(), Handle::try_current()) {
            let stream = self.stream.clone();
            executor.spawn(timeout(END_WAIT_MAX, async move {
                while let Some(Ok(_)) = rest.frame().await {}
                drop(stream);
            }));
        }
    }
}

impl fmt::Debug for RemoteBody {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RemoteBody").finish_non_exhaustive()
    }
}
