//! The kinds of programs behind the instance service: a guest in sandboxes, a site, and the proxy of an upstream.

use std::{
    future::ready,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::Either, stream};
use gateway::{CallError, DIRECTORY_HEADER, DeliveryAttempt, LocalRequest};
use http::{Response, header::CONTENT_LENGTH};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use pin_project_lite::pin_project;
use runtime::{Program, RequestUsage};
use site::{Server, Site, SiteRequest};

use crate::{
    limits::FAILURE_TEXT_BYTES_MAX,
    requests::instance_service::RequestHandler,
    upstream::{proxy::Proxy, response::UpstreamBody},
};

/// An opened artifact.
pub enum AnyCode {
    Guest(runtime::Code),
    Site(Site),
    /// It has no artifact.
    Upstream,
}

pub enum AnyProgram {
    Guest(Arc<Program>),
    Site(Server),
    Upstream(Arc<Proxy>),
}

pin_project! {
    #[project = AnyBodyProjection]
    pub enum AnyBody {
        Guest { #[pin] inner: <Program as RequestHandler>::Body },
        Redacted { #[pin] inner: UnsyncBoxBody<Bytes, CallError> },
        Site { #[pin] inner: Full<Bytes> },
        Upstream { #[pin] inner: Box<UpstreamBody> },
    }
}

impl AnyProgram {
    pub fn guest(&self) -> Option<&Arc<Program>> {
        if let Self::Guest(program) = self { Some(program) } else { None }
    }
}

impl RequestHandler for AnyProgram {
    type Body = AnyBody;

    fn span_name(&self) -> &'static str {
        if matches!(self, Self::Upstream(_)) { "upstream" } else { "sandbox" }
    }

    fn handle_request(
        self: Arc<Self>,
        request: LocalRequest,
        ordinal: u32,
        usage: Option<Arc<RequestUsage>>,
    ) -> impl Future<Output = Result<Response<AnyBody>, CallError>> + Send {
        match &*self {
            Self::Guest(program) => {
                let triggered = request.request.headers().contains_key(DeliveryAttempt::HEADER).then(|| program.clone());
                let answered = program.clone().handle_request(request, ordinal, usage);
                Either::Left(answered.map(|answered| {
                    answered.map(|response| match triggered.filter(|_| !response.status().is_success()) {
                        Some(program) => redact_failure(response, program),
                        None => response.map(|inner| AnyBody::Guest { inner }),
                    })
                }))
            }
            Self::Site(server) => {
                let (method, uri, headers) = (request.request.method(), request.request.uri(), request.request.headers());
                let unslashed = headers.get(DIRECTORY_HEADER).and_then(|name| name.to_str().ok());
                let response = server.answer(SiteRequest { method, uri, headers, unslashed });
                Either::Right(Either::Left(ready(Ok(response.map(|body| AnyBody::Site { inner: Full::new(body) })))))
            }
            // Future and body are boxed, so that requests to guests do not carry their size.
            Self::Upstream(proxy) => {
                let answered = proxy.clone().handle(request).boxed();
                let wrap = |body| AnyBody::Upstream { inner: Box::new(body) };
                Either::Right(Either::Right(answered.map(move |answered| answered.map(|response| response.map(wrap)))))
            }
        }
    }
}

/// The response to a trigger is quoted in logs and dead letters. Only the program that has run knows its secret values: during a rotation
/// or a release, the node of the trigger may have other values.
fn redact_failure(response: Response<<Program as RequestHandler>::Body>, program: Arc<Program>) -> Response<AnyBody> {
    let (mut head, body) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    let redacted = async move {
        let mut body = std::pin::pin!(body);
        let mut start = Vec::new();
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            start.extend(data.iter().take(FAILURE_TEXT_BYTES_MAX.saturating_sub(start.len())));
        }
        Ok(Frame::data(Bytes::from(program.redact(&String::from_utf8_lossy(&start)))))
    };
    Response::from_parts(head, AnyBody::Redacted { inner: StreamBody::new(stream::once(redacted)).boxed_unsync() })
}

impl Body for AnyBody {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        match self.project() {
            AnyBodyProjection::Guest { inner } => inner.poll_frame(cx),
            AnyBodyProjection::Redacted { inner } => inner.poll_frame(cx),
            AnyBodyProjection::Site { inner } => inner.poll_frame(cx).map_err(|never| match never {}),
            AnyBodyProjection::Upstream { inner } => inner.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Guest { inner } => inner.is_end_stream(),
            Self::Redacted { inner } => inner.is_end_stream(),
            Self::Site { inner } => inner.is_end_stream(),
            Self::Upstream { inner } => inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Guest { inner } => inner.size_hint(),
            Self::Redacted { inner } => inner.size_hint(),
            Self::Site { inner } => inner.size_hint(),
            Self::Upstream { inner } => inner.size_hint(),
        }
    }
}
