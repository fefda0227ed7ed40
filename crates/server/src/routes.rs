//! The routers of a server, and the middleware that applies the policy of each route.

mod internal;
mod public;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::{openapi::Content, peer::FORWARD_PATH};
use axum::{
    Extension, Router,
    body::Body,
    extract::{MatchedPath, Request},
    http::{Method, StatusCode},
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{MethodRouter, on},
};
use control::admission::endpoint_policy::{Data, EndpointPolicy};
use http_body_util::Limited;
use model::Code;
use tower::ServiceExt;
use transport::Caller;

use self::internal::{Callers, Route};
use crate::{
    api_error::ApiError,
    authentication,
    context::ServerContext,
    deadline::Handler,
    forward,
    handlers::{node, peer},
    listener::limits::ANONYMOUS_BODY_BYTES_MAX,
};

/// The public API.
pub(crate) fn public(context: &Arc<ServerContext>) -> Router {
    let routes = public::endpoints().map(|public::Endpoint { operation, policy, handler }| {
        // An upload has no deadline, only a limit for pauses.
        let has_deadline = !matches!(operation.request, Content::Bytes);
        let while_diverged = if policy.data == Data::Process { Callers::All } else { Callers::None };
        Route { path: operation.path, handler, policy: Some(policy), has_deadline, while_diverged }
    });
    router(context, routes)
}

/// The node protocol for the local worker.
pub(crate) fn node(context: &Arc<ServerContext>) -> Router {
    router(context, internal::node_routes()).layer(Extension(node::Worker(context.replica.node)))
}

/// The peer port: the node protocol for workers, the public API for forwarded requests, and the protocol between servers.
pub(crate) fn peer(context: &Arc<ServerContext>) -> Router {
    let node = router(context, internal::node_routes());
    let public = public(context);
    let own = router(context, internal::peer_routes());
    let context = context.clone();
    Router::new().fallback(move |Extension(caller): Extension<Caller>, mut request: Request| async move {
        let from = peer::PeerCaller(caller);
        request.extensions_mut().insert(from);
        // Before the body is read: it would take memory for any caller.
        from.check_membership(&context)?;
        from.may_call(request.uri().path())?;
        let mut request = if from.is_anonymous() { request.map(limit_anonymous_body) } else { request };
        let router = if request.uri().path().starts_with("/node/") {
            request.extensions_mut().insert(node::Worker(from.worker()?.node));
            node
        } else if let Some(rest) = request.uri().path_and_query().and_then(|path| path.as_str().strip_prefix(FORWARD_PATH)) {
            from.server()?;
            *request.uri_mut() = rest.parse().map_err(|_| ApiError::new(Code::E0408, "the forwarded path is not valid", ""))?;
            public
        } else {
            own
        };
        Ok::<_, ApiError>(router.oneshot(request).await.unwrap_or_else(|never| match never {}))
    })
}

/// Limits the body of a caller without a certificate.
fn limit_anonymous_body(body: Body) -> Body {
    Body::new(Limited::new(body, ANONYMOUS_BODY_BYTES_MAX))
}

pub(crate) fn metrics(context: &Arc<ServerContext>) -> Router {
    router(context, internal::metrics_routes())
}

fn router(context: &Arc<ServerContext>, routes: impl IntoIterator<Item = Route>) -> Router {
    let mut router = Router::new();
    for Route { path, handler, policy, has_deadline, while_diverged } in routes {
        let middleware = Middleware { context: context.clone(), policy, has_deadline, while_diverged };
        router = router.route(path, handler.layer(from_fn(move |request, next| middleware.clone().run(request, next))));
    }
    router
        .fallback(|request: Request| async move {
            ApiError::new(Code::E0402, format!("there is no {}", request.uri().path()), "/openapi.json lists the endpoints").into_response()
        })
        .method_not_allowed_fallback(|request: Request| async move {
            let message = format!("{} does not support {}", request.uri().path(), request.method());
            ApiError::new(Code::E0408, message, "/openapi.json lists the endpoints").status(StatusCode::METHOD_NOT_ALLOWED)
        })
        .with_state(context.clone())
}

fn method_router<T: 'static>(
    method: &Method,
    handler: impl axum::handler::Handler<T, Arc<ServerContext>>,
) -> MethodRouter<Arc<ServerContext>> {
    on(method.clone().try_into().expect("routes use standard methods"), handler)
}

/// All middleware is in one layer, because axum copies everything inside a layer for each request.
#[derive(Clone)]
struct Middleware {
    context: Arc<ServerContext>,
    policy: Option<EndpointPolicy>,
    has_deadline: bool,
    while_diverged: Callers,
}

impl Middleware {
    async fn run(self, request: Request, next: Next) -> Response {
        let method = request.method().clone();
        let route = request.extensions().get::<MatchedPath>().cloned();
        let is_write = self.policy.map_or(!method.is_safe(), |policy| policy.consistency.is_write());
        let handler = Handler { next, has_deadline: self.has_deadline, is_write };
        let context = &self.context;
        let response = if context.divergence.is_diverged() && !self.serves_while_diverged(&request) {
            ApiError::no_leader("this server waits until its state matches the majority").into_response()
        } else if let Some(policy) = self.policy {
            authentication::authorize(context, policy, request, |request| forward::route(context, policy.consistency, request, handler))
                .await
        } else {
            handler.run(request).await
        };
        context.metrics.count_request(&method, route.as_ref().map(MatchedPath::as_str), response.status());
        response
    }

    fn serves_while_diverged(&self, request: &Request) -> bool {
        let caller = request.extensions().get::<peer::PeerCaller>().and_then(|from| from.node().ok());
        match self.while_diverged {
            Callers::None => false,
            Callers::OwnNode => caller.is_some_and(|caller| caller.node == self.context.replica.node),
            Callers::All => true,
        }
    }
}
