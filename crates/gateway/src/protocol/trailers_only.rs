//! gRPC responses without a message ("Trailers-Only"). Their status is in the response head, where HTTP/2 clients read
//! it only if the head ends the stream. Guests end their body after the head, so the head waits for it. Owns that wait;
//! must never delay any other response.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Body;

use crate::{
    error::BoxError,
    protocol::grpc,
    response_body::{ClientResponse, PeekedBody, ResponseBody},
};

/// Prepares a response for [`poll_first_frame`] if its head has to wait.
pub(crate) fn prepare<B>(response: ClientResponse<B>) -> ClientResponse<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let waits = response.headers().contains_key(grpc::STATUS) && !response.body().is_end_stream();
    response.map(|body| match body {
        ResponseBody::Guest { inner } if waits => ResponseBody::First { inner: PeekedBody { body: Box::pin(inner), first: None } },
        other => other,
    })
}

/// Whether the head has to wait until [`poll_first_frame`] is ready.
pub(crate) fn needs_first_frame<B>(response: &ClientResponse<B>) -> bool {
    matches!(response.body(), ResponseBody::First { inner } if inner.first.is_none())
}

/// Ready when the first frame of the body, or its end, was read.
pub(crate) fn poll_first_frame<B>(response: &mut ClientResponse<B>, cx: &mut Context<'_>) -> Poll<()>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    if let ResponseBody::First { inner } = response.body_mut()
        && inner.first.is_none()
    {
        inner.first = Some(ready!(inner.body.as_mut().poll_frame(cx)));
    }
    Poll::Ready(())
}
