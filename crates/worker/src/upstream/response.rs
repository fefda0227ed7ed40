//! The response of a server as the gateway receives it. Its connection is used again only when both bodies are complete.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use gateway::{CallError, CallErrorKind, Retry, TunnelTarget};
use http::{Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use model::{Code, problem::chain};
use runtime::TargetError;

use super::{connection::Connection, reuse::Reuse, servers::Lease, upload::Progress};

pub struct UpstreamBody {
    inner: Incoming,
    /// `None` after the end of the body.
    connection: Option<Connection>,
    lease: Lease,
    version: Version,
    request_id: Arc<str>,
    upload: Option<Progress>,
}

impl UpstreamBody {
    pub(super) fn wrap(
        response: Response<Incoming>,
        connection: Connection,
        lease: Lease,
        request_id: Arc<str>,
        upload: Option<Progress>,
    ) -> Response<Self> {
        let (mut head, inner) = response.into_parts();
        let version = std::mem::replace(&mut head.version, Version::HTTP_11);
        let connection = if head.status == StatusCode::SWITCHING_PROTOCOLS {
            head.extensions.insert(TunnelTarget(lease.0.target.url.to_string()));
            connection.upgrade();
            None
        } else {
            Some(connection)
        };
        let mut body = Self { inner, connection, lease, version, request_id, upload };
        if body.inner.is_end_stream() {
            body.finish();
        }
        Response::from_parts(head, body)
    }

    fn finish(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        if self.upload.is_some() {
            connection.close_gracefully();
        }
        let is_reusable = match connection.reuse {
            Reuse::Shared => self.upload.as_ref().is_none_or(|upload| upload.ended.is_cancelled()),
            // The next step of the handshake waits for the end of the upload.
            Reuse::Client(_) | Reuse::Handshake(_) => true,
            Reuse::Never => false,
        };
        if !is_reusable || connection.socket.is_single_use() {
            tokio::spawn(connection.close_after(self.upload.clone()));
        } else if self.version != Version::HTTP_10 {
            // After HTTP/1.0, hyper would send the next request as HTTP/1.0 too, and drop a body of unknown length.
            self.lease.0.keep_idle(connection);
        }
    }

    fn fail(&self, cause: &str) -> CallError {
        if self.upload.as_ref().is_some_and(Progress::is_broken) {
            return broken_upload();
        }
        let error = TargetError::new(Code::E0523, format!("the response body is incomplete: {cause}"));
        self.lease.0.record_failure(&self.request_id, &error);
        call_error(error, Retry::No)
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        if self.connection.is_none() {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
            Some(Ok(frame)) => {
                if frame.is_trailers() || self.inner.is_end_stream() {
                    self.finish();
                }
                Some(Ok(frame))
            }
            Some(Err(error)) => Some(Err(self.fail(&chain(&error)))),
            // hyper reports a reset with `NO_ERROR` as the end of the body.
            None if self.version == Version::HTTP_2 && !self.inner.is_end_stream() => Some(Err(self.fail("the stream was reset"))),
            None => {
                self.finish();
                None
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.connection.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

pub(super) fn call_error(error: TargetError, retry: Retry) -> CallError {
    CallError { kind: CallErrorKind::BadGateway, code: error.code, message: error.message, retry }
}

/// A fault of the client, which does not count against a server.
pub(super) fn broken_upload() -> CallError {
    CallError { kind: CallErrorKind::Failed, code: Code::E0507, message: "the request body is incomplete".to_owned(), retry: Retry::No }
}
