//! The innermost layer: turns an admitted request into the one that the component receives. Owns the rewritten path and
//! the added headers; must never know which instance serves a request.

use std::task::{Context, Poll};

use futures_util::{TryFutureExt as _, future::MapErr};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Version, header};
use tower::Service;

use crate::{
    backend::BackendService,
    connection::spelling::SPELLING_HEADER,
    error::CallError,
    exchange::Exchange,
    headers::{Peer, X_REQUEST_ID, set_forwarded_headers, strip_hop_by_hop},
    mesh::AFFINITY_HEADER,
    normalize::with_path,
    protocol::forwarded_headers,
    refusal::Refusal,
    request::{AdmittedRequest, Link, LocalRequest},
    table::Route,
    telemetry::trace,
};

/// Headers that [`prepare`] adds: `x-forwarded-for`, `x-forwarded-proto`, `x-request-id` and `traceparent`; `te` only
/// replaces itself. With one more, the map of a client that sends only `Host` would grow, which takes two allocations.
const HEADERS_ADDED_MAX: usize = 4;

/// The last element of a path that had no final `/` before `rewrite` gave it one.
pub const DIRECTORY_HEADER: HeaderName = HeaderName::from_static("x-shoal-directory");

#[derive(Debug, Clone)]
pub(crate) struct Forward<S> {
    pub(crate) inner: S,
}

impl<S: BackendService> Service<AdmittedRequest> for Forward<S> {
    type Response = S::Response;
    type Error = Refusal;
    type Future = MapErr<S::Call, fn(CallError) -> Refusal>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx).map_err(Refusal::Failed)
    }

    fn call(&mut self, admitted: AdmittedRequest) -> Self::Future {
        let AdmittedRequest { mut request, exchange, route, target, deadline, waited, may_return } = admitted;
        prepare(&mut request, &route, &exchange);
        if route.rule.policy.is_some() && target.ordinal().is_some() {
            request.headers_mut().remove(AFFINITY_HEADER);
        }
        let scheme = forwarded_headers::scheme(request.headers());
        let request_id = exchange.id.clone();
        let trace = exchange.trace;
        let depth = request.extensions().get::<Link>().map_or(0, |link| link.depth);
        self.inner
            .call(LocalRequest {
                request,
                target,
                request_id,
                scheme,
                trace,
                deadline,
                timeout: route.rule.timeout,
                depth,
                waited,
                may_return,
            })
            .map_err(Refusal::Failed as fn(CallError) -> Refusal)
    }
}

/// Turns the received request into the one that the component sees.
fn prepare<B>(request: &mut Request<B>, route: &Route, exchange: &Exchange) {
    if let Some(path) = route.rewritten(request.uri().path()) {
        // `/docs` and `/docs/` both become `/`, and a site must redirect the first, or its relative links lead out of it.
        if path.ends_with('/') && !route.rule.exact && !request.uri().path().ends_with('/') {
            let name = request.uri().path().rsplit('/').next().and_then(|name| HeaderValue::from_bytes(name.as_bytes()).ok());
            request.headers_mut().extend(name.map(|name| (DIRECTORY_HEADER, name)));
        }
        *request.uri_mut() = with_path(request.uri(), &path);
    }
    *request.version_mut() = Version::HTTP_11;
    let headers = request.headers_mut();
    // One allocation: a map sized for the client's headers would grow three times.
    headers.reserve(HEADERS_ADDED_MAX);
    // The one hop-by-hop header that a component needs: gRPC servers respond only to clients that accept trailers, and
    // the gateway forwards them.
    let takes_trailers = takes_trailers(headers);
    strip_hop_by_hop(headers);
    if takes_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    let connection = &exchange.connection;
    // A component that calls another one sets the forwarding headers itself.
    if !connection.is_from_component {
        let proto = if connection.tls.is_some() { "https" } else { "http" };
        let trusted = connection.peer_trusted;
        set_forwarded_headers(headers, Peer { ip: connection.peer.ip(), text: &connection.peer_text, proto, trusted });
    }
    if route.rule.is_upstream {
        headers.extend(exchange.spelling.names().and_then(|names| Some((SPELLING_HEADER, HeaderValue::from_bytes(names).ok()?))));
    }
    headers.insert(X_REQUEST_ID, exchange.id.header().clone());
    trace::insert_headers(headers, &exchange.trace);
}

fn takes_trailers(headers: &HeaderMap) -> bool {
    let names = headers.get_all(header::TE).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    names.map(str::trim).any(|name| name.eq_ignore_ascii_case("trailers"))
}
