//! A gRPC server ends a call whose deadline has passed by cancelling its stream. That is a status for the client, and no failure of the
//! program.

use std::error::Error as _;

use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use wasmtime_wasi_http::WasiBody;

use super::body_error;

const CANCELLED: HeaderValue = HeaderValue::from_static("1");
const DEADLINE_EXCEEDED: HeaderValue = HeaderValue::from_static("4");

#[derive(Clone, Copy)]
pub(crate) struct GrpcCall {
    has_deadline: bool,
}

impl GrpcCall {
    /// `None` for other requests, including gRPC-Web, which is made for HTTP/1.1.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let subtype = request.headers().get(CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc")?;
        matches!(subtype.first(), None | Some(b'+' | b';')).then(|| Self { has_deadline: request.headers().contains_key("grpc-timeout") })
    }

    /// The response to a call that has ended with `error` before its head.
    pub(crate) fn response(self, error: hyper::Error) -> hyper::Result<Response<WasiBody>> {
        let mut response = Response::new(WasiBody::default());
        *response.headers_mut() = self.status(error)?;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        Ok(response)
    }

    /// Ends `body` with trailers if it is cancelled.
    pub(crate) fn body(self, body: Incoming) -> WasiBody {
        if body.is_end_stream() {
            return WasiBody::default();
        }
        let frames = stream::unfold(Some(BodyStream::new(body)), move |rest| async move {
            let mut rest = rest?;
            Some(match rest.next().await? {
                Ok(frame) => (Ok(frame), Some(rest)),
                Err(error) => (self.status(error).map(Frame::trailers).map_err(body_error), None),
            })
        });
        StreamBody::new(frames.fuse()).boxed_unsync()
    }

    fn status(self, error: hyper::Error) -> hyper::Result<HeaderMap> {
        let is_cancel = |cause: &h2::Error| cause.is_remote() && cause.is_reset() && cause.reason() == Some(h2::Reason::CANCEL);
        if !error.source().and_then(|cause| cause.downcast_ref()).is_some_and(is_cancel) {
            return Err(error);
        }
        let mut headers = HeaderMap::new();
        headers.insert("grpc-status", if self.has_deadline { DEADLINE_EXCEEDED } else { CANCELLED });
        Ok(headers)
    }
}
