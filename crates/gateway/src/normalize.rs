//! Request normalization. Owns which requests are refused as ambiguous, and the normal form of the others; a pure
//! function with its layer. Must never know a route. `connection/head_scan.rs` detects what hyper parses more leniently, and
//! passes it as head facts.

use std::task::{Context, Poll};

use futures_util::future::{Either, Ready, ready};
use http::{
    Extensions, HeaderMap, HeaderValue, Method, Request, Uri, Version, header,
    request::Parts,
    uri::{PathAndQuery, Scheme},
};
use model::routing::{header_name::describes_origin, path};
use tower::Service;

use crate::{
    connection::head_scan::HeadFacts,
    headers::{is_internal_header, remove_headers},
    host,
    https_redirect::{HTTP_PORT, HTTPS_PORT},
    limits::{HEADERS_MAX, URI_BYTES_MAX},
    policy::header_names,
    refusal::{BadRequest, Refusal},
    request::{DeliveryAttempt, FromMiddleware, HostAndPath, NormalizedRequest, ReceivedRequest, SocketPhase},
};

#[derive(Debug, Clone)]
pub(crate) struct Normalize<S> {
    pub(crate) inner: S,
}

impl<S, R> Service<ReceivedRequest> for Normalize<S>
where
    S: Service<NormalizedRequest, Response = R, Error = Refusal>,
{
    type Response = R;
    type Error = Refusal;
    type Future = Either<Ready<Result<R, Refusal>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, arrived: ReceivedRequest) -> Self::Future {
        let ReceivedRequest { request, facts, exchange } = arrived;
        let (mut parts, body) = request.into_parts();
        match normalize(&mut parts, facts) {
            Ok(address) => {
                Either::Right(self.inner.call(NormalizedRequest { request: http::Request::from_parts(parts, body), address, exchange }))
            }
            Err(refusal) => Either::Left(ready(Err(refusal))),
        }
    }
}

/// Normalizes `parts`: origin-form target, one `Host`, one `Cookie`, no header name with an underscore or reserved for
/// gateways. Returns host and path for routing.
pub(crate) fn normalize(parts: &mut Parts, facts: HeadFacts) -> Result<HostAndPath, Refusal> {
    if let Some(fault) = facts.fault {
        return Err(fault.into());
    }
    // A CONNECT with a protocol (RFC 8441) is an upgrade: a WebSocket over HTTP/2, which is a GET over HTTP/1.1.
    if is_extended_connect(&parts.extensions) {
        parts.method = Method::GET;
    }
    if parts.method == Method::CONNECT {
        return Err(Refusal::Connect);
    }
    // Before header fields are counted: HTTP/2 has one field per cookie.
    join_cookies(&mut parts.headers);
    if parts.headers.len() > HEADERS_MAX {
        return Err(Refusal::TooManyHeaders);
    }
    check_lengths(parts)?;
    let host = normalize_host(parts)?;
    let path = check_target(parts)?;
    let is_passed_on = |name: &str| describes_origin(name) && parts.extensions.get::<FromMiddleware>().is_some();
    remove_headers(&mut parts.headers, |name| is_internal_header(name) && !is_passed_on(name));
    header_names::set_aside(parts);
    if let Some(DeliveryAttempt(attempt)) = parts.extensions.get() {
        parts.headers.insert(DeliveryAttempt::HEADER, (*attempt).into());
    }
    check_expect(&parts.headers)?;
    let socket = parts.extensions.get::<SocketPhase>();
    Ok(HostAndPath { host, path, is_socket: socket.is_some(), is_closed_socket: socket == Some(&SocketPhase::Closed) })
}

/// Whether `request` asks for a WebSocket, over either version of HTTP.
pub(crate) fn is_websocket<B>(request: &Request<B>) -> bool {
    let protocol = request.extensions().get::<hyper::ext::Protocol>().map(AsRef::as_ref);
    let protocol = protocol.or_else(|| request.headers().get(header::UPGRADE).map(HeaderValue::as_bytes));
    protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

fn is_extended_connect(extensions: &Extensions) -> bool {
    extensions.get::<hyper::ext::Protocol>().is_some()
}

/// The scanner has already refused these on HTTP/1, where hyper would hide them; this check covers every version.
fn check_lengths(parts: &Parts) -> Result<(), BadRequest> {
    let headers = &parts.headers;
    if !headers.contains_key(header::TRANSFER_ENCODING) {
        return Ok(());
    }
    match parts.version {
        Version::HTTP_11 if headers.contains_key(header::CONTENT_LENGTH) => Err(BadRequest::TwoLengths),
        Version::HTTP_11 => Ok(()),
        Version::HTTP_10 => Err(BadRequest::TransferEncodingOn10),
        _ => Err(BadRequest::TransferEncoding),
    }
}

/// Leaves one `Host`, that of the target if it has one. HTTP/1 then ignores the header (RFC 9112, section 3.2.2); on
/// HTTP/2 both must agree (RFC 9113, section 8.3.1). Returns the normalized host, empty for an HTTP/1.0 request without
/// one.
fn normalize_host(parts: &mut Parts) -> Result<String, BadRequest> {
    let mut given = parts.headers.get_all(header::HOST).iter();
    let header = given.next().cloned();
    if given.next().is_some() {
        return Err(BadRequest::TwoHosts);
    }
    let header = header.as_ref().map(|value| value.to_str().map_err(|_| BadRequest::Host)).transpose()?;
    let of_header = header.map(|host| host::normalize(host).ok_or(BadRequest::Host)).transpose()?;
    let Some(authority) = parts.uri.authority() else {
        return match of_header {
            Some(host) => Ok(host),
            None if parts.version == Version::HTTP_10 => Ok(String::new()),
            None => Err(BadRequest::NoHost),
        };
    };
    let of_target = host::normalize(authority.as_str()).ok_or(BadRequest::Host)?;
    let default_port = if parts.uri.scheme() == Some(&Scheme::HTTPS) { HTTPS_PORT } else { HTTP_PORT };
    let port = |authority: &str| host::port(authority).unwrap_or(default_port);
    match (header, &of_header) {
        // Required even with an absolute target.
        (None, _) if parts.version == Version::HTTP_11 => return Err(BadRequest::NoHost),
        (Some(header), Some(host))
            if parts.version == Version::HTTP_2 && (*host != of_target || port(header) != port(authority.as_str())) =>
        {
            return Err(BadRequest::HostDisagrees);
        }
        (Some(header), _) if header.eq_ignore_ascii_case(authority.as_str()) => return Ok(of_target),
        _ => {}
    }
    let value = HeaderValue::from_str(authority.as_str()).map_err(|_| BadRequest::Host)?;
    parts.headers.insert(header::HOST, value);
    Ok(of_target)
}

/// Leaves an origin-form target. The path stays as sent, because signatures cover it and some paths contain URLs.
/// Returns the normalized path if it differs.
fn check_target(parts: &mut Parts) -> Result<Option<String>, Refusal> {
    let uri = &parts.uri;
    let length = uri.path_and_query().map_or(0, |target| target.as_str().len());
    if length > URI_BYTES_MAX {
        return Err(Refusal::UriTooLong);
    }
    if uri.scheme().is_some_and(|scheme| *scheme != Scheme::HTTP && *scheme != Scheme::HTTPS) {
        return Err(BadRequest::Target.into());
    }
    if !uri.path().starts_with('/') {
        return Err(BadRequest::Target.into());
    }
    let path = path::normal(uri.path()).map_err(BadRequest::Path)?;
    let normal = (path != uri.path()).then(|| path.into_owned());
    if uri.authority().is_some() || uri.scheme().is_some() {
        parts.uri = with_path(uri, uri.path());
    }
    Ok(normal)
}

/// `uri` with another path and the same query.
pub(crate) fn with_path(uri: &Uri, path: &str) -> Uri {
    let text = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let path_and_query = PathAndQuery::try_from(text).expect("paths of routes and requests are valid");
    Uri::from(path_and_query)
}

/// Over HTTP/2 browsers send each cookie in its own field, and some proxies forward them like that; all other protocols
/// need a single field (RFC 9113, section 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(cookie) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
        headers.insert(header::COOKIE, cookie);
    }
}

fn check_expect(headers: &HeaderMap) -> Result<(), BadRequest> {
    match headers.get(header::EXPECT) {
        Some(value) if !value.as_bytes().eq_ignore_ascii_case(b"100-continue") => Err(BadRequest::Expect),
        _ => Ok(()),
    }
}

/// Refuses upgrades, because a WebSocket client cannot continue without one. `h2c` is optional and ignored. Called
/// after routing, since the route may redirect to HTTPS first.
pub(crate) fn check_upgrade<B>(request: &Request<B>) -> Result<(), Refusal> {
    if is_extended_connect(request.extensions()) {
        return Err(Refusal::Upgrade);
    }
    let Some(upgrade) = request.headers().get(header::UPGRADE) else {
        return Ok(());
    };
    let is_offer = |protocol: &str| protocol.eq_ignore_ascii_case("h2c") || protocol.to_ascii_lowercase().starts_with("tls/");
    let only_offers = upgrade.to_str().is_ok_and(|protocols| protocols.split(',').map(str::trim).all(is_offer));
    if only_offers { Ok(()) } else { Err(Refusal::Upgrade) }
}

#[cfg(test)]
mod tests;
