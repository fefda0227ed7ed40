//! The request path as a list of layers. Owns their order; must never contain a rule itself. Each layer takes a type of
//! `request.rs` that only the layer above creates, so the compiler checks the order.

use std::convert::Infallible;

use http::Response;
use tower::{Service, ServiceBuilder};

use crate::{
    backend::BackendService,
    balance::Balance,
    connection_auth,
    forward::Forward,
    normalize::Normalize,
    policy::enforce::Enforce,
    release::Release,
    request::ReceivedRequest,
    response::{HandleErrors, RecordAccess, RecordedBody},
    route::FindRoute,
    route_limits::{Deadline, LimitBody},
    websocket::{handshake::Handshake, tunnel::OpenTunnel},
};

/// All layers around `backend`.
pub(crate) fn stack<S: BackendService>(
    backend: S,
) -> impl Service<ReceivedRequest, Response = Response<RecordedBody<S::Out>>, Error = Infallible, Future: Send> + Clone + Send + 'static {
    ServiceBuilder::new() // in the order in which a request passes them
        // Outermost, so that every response is counted and logged once, at the end of its body.
        .layer_fn(|inner| RecordAccess { inner })
        // Turns all errors of the layers below into responses.
        .layer_fn(|inner| HandleErrors { inner })
        // Before any other layer reads the request: refuses ambiguous ones.
        .layer_fn(|inner| Normalize { inner })
        // Finds the component, or answers 404, 405 or the redirect to HTTPS (308) before the request takes resources.
        .layer_fn(|inner| FindRoute { inner })
        // Before anything is spent on the request: redirects, CORS, rate limit and `auth` of its route.
        .layer_fn(|inner| Enforce { inner })
        // Below the policies, which hold for a WebSocket and each of its messages.
        .layer_fn(|inner| Handshake { inner })
        // Above the tunnel, whose handshake may use NTLM or Negotiate too.
        .map_request(connection_auth::identify_client)
        // Above the deadline, the release and the queue, which hold only for the handshake of a tunnel.
        .layer_fn(|inner| OpenTunnel { inner })
        // Above the queue, so that a request with a body that is too large is refused before it waits.
        .layer_fn(|inner| LimitBody { inner })
        // Above the queue, because the timeout includes the time in the queue.
        .layer_fn(|inner| Deadline { inner })
        // Below the deadline, which holds for both revisions together.
        .layer_fn(|inner| Release { inner })
        // Takes a permit at an endpoint, held until the end of the response body. Queues requests without one, and
        // retries on other nodes.
        .layer_fn(|inner| Balance { inner })
        // Last, because a queued request may change its route, and the final one determines the rewrite.
        .layer_fn(|inner| Forward { inner })
        // A sandbox of this process or another node: the caller of the gateway implements both.
        .service(backend)
}
