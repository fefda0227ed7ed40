//! Requests of components to other components. Owns their entry into the request path: they have no client connection
//! and no route, but the same queue, limits and retries as other requests. Must never decide whether a component may
//! call another.

use std::{fmt, future::Future, sync::Arc, time::SystemTime};

use bytes::Bytes;
use http::{Request, Response, Version};
use http_body_util::{
    BodyExt as _,
    combinators::{BoxBody, UnsyncBoxBody},
};
use model::id::ComponentId;
use tower::ServiceExt as _;

use crate::{
    backend::BackendService,
    body::RequestBody,
    connection::{Connection, head_scan::HeadFacts},
    error::BoxError,
    exchange::Exchange,
    headers::X_REQUEST_ID,
    request::{Link, ReceivedRequest},
    stack::stack,
    state::GatewayState,
    telemetry::request_id::RequestId,
};

/// Serves requests of components. Cheap to clone.
#[derive(Clone)]
pub struct LinkService<S> {
    backend: S,
    connection: Arc<Connection>,
}

impl<S> fmt::Debug for LinkService<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("LinkService").finish_non_exhaustive()
    }
}

impl<S: BackendService> LinkService<S> {
    pub(crate) fn new(backend: S, gateway: Arc<GatewayState>) -> Self {
        Self { backend, connection: Arc::new(Connection::for_components(gateway)) }
    }

    /// Whether `component` has instances on any node.
    pub fn has_component(&self, component: &ComponentId) -> bool {
        self.connection.gateway.publisher.has_component(component)
    }

    /// Serves `request`, which has an absolute URL and the `X-Request-Id` of the request that caused it. Dropping the
    /// future or the body is a disconnect of its client.
    pub fn call(
        &self,
        link: Link,
        request: Request<BoxBody<Bytes, BoxError>>,
    ) -> impl Future<Output = Response<UnsyncBoxBody<Bytes, BoxError>>> + Send + 'static + use<S> {
        let (mut parts, body) = request.into_parts();
        // Treated like HTTP/2: the target contains the host, and trailers are forwarded.
        parts.version = Version::HTTP_2;
        let time = SystemTime::now();
        let id = parts.headers.get(X_REQUEST_ID).and_then(RequestId::accept).unwrap_or_else(|| RequestId::new(time));
        let exchange = Arc::new(Exchange::new(id, time, self.connection.clone(), &parts));
        parts.extensions.insert(link);
        let request = Request::from_parts(parts, RequestBody::from_component(body, exchange.clone()));
        let answered = stack(self.backend.clone()).oneshot(ReceivedRequest { request, facts: HeadFacts::default(), exchange });
        async move {
            let Ok(response) = answered.await;
            response.map(|body| body.map_err(Into::into).boxed_unsync())
        }
    }
}
