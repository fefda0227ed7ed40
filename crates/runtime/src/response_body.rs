//! The body of a response as the caller of a program gets it.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::{
    body::SandboxBody,
    error::SandboxError,
    volumes::{client_buffers::ReadAheadBody, gated_body::GatedBody},
};

/// Polling it runs the guest, and dropping it early abandons the request.
pub struct ResponseBody(Kind);

enum Kind {
    Direct(SandboxBody),
    Gated(Box<GatedBody<SandboxBody>>),
    ReadAhead(Box<ReadAheadBody>),
}

impl ResponseBody {
    pub(crate) fn direct(response: http::Response<SandboxBody>) -> http::Response<Self> {
        response.map(|body| Self(Kind::Direct(body)))
    }

    pub(crate) fn gated(body: GatedBody<SandboxBody>) -> Self {
        Self(Kind::Gated(Box::new(body)))
    }

    pub(crate) fn read_ahead(body: ReadAheadBody) -> Self {
        Self(Kind::ReadAhead(Box::new(body)))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = SandboxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, SandboxError>>> {
        match &mut self.get_mut().0 {
            Kind::Direct(body) => Pin::new(body).poll_frame(context),
            Kind::Gated(body) => Pin::new(body).poll_frame(context),
            Kind::ReadAhead(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Direct(body) => body.is_end_stream(),
            Kind::Gated(body) => body.is_end_stream(),
            Kind::ReadAhead(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Direct(body) => body.size_hint(),
            Kind::Gated(body) => body.size_hint(),
            Kind::ReadAhead(body) => body.size_hint(),
        }
    }
}
