//! The heads of requests to servers, and of their responses. The gateway has already removed hop-by-hop and forged
//! headers from the request, and removes them from the response.

use std::net::IpAddr;

use gateway::DIRECTORY_HEADER;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri,
    header::{ACCEPT, CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING, UPGRADE, USER_AGENT, VIA},
    uri::{Authority, Scheme},
};
use http_body::Body as _;
use model::{Code, upstream::Protocol};
use runtime::{TargetError, framing};

use super::{
    limits::{CLOSING_BODY_BYTES_MAX, PASSES_MAX},
    servers::Target,
    upload::Upload,
};

const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// CGI turns it into the variable `HTTP_PROXY`, which redirects the outgoing requests of the server.
const PROXY: HeaderName = HeaderName::from_static("proxy");

const OWN_VIA: &str = "1.1 shoal";

pub fn is_loop(headers: &HeaderMap) -> bool {
    let proxies = headers.get_all(VIA).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    proxies.filter(|proxy| proxy.trim_ascii() == OWN_VIA.as_bytes()).count() >= PASSES_MAX
}

/// Makes the changes that are the same for every target.
pub fn prepare(request: &mut Request<Upload>, protocol: Protocol, is_tunnel: bool) {
    let (is_empty, has_length) = (request.body().is_end_stream(), request.body().size_hint().exact().is_some());
    request.extensions_mut().clear();
    let headers = request.headers_mut();
    gateway::keep_for_target(headers, protocol);
    // The gateway answers `Expect` when the upload is first read.
    for name in [EXPECT, PROXY, DIRECTORY_HEADER] {
        headers.remove(name);
    }
    if let Some(host) = headers.get(HOST).cloned() {
        headers.entry(X_FORWARDED_HOST).or_insert(host);
    }
    headers.append(VIA, HeaderValue::from_static(OWN_VIA));
    match headers.get_mut(CONTENT_LENGTH) {
        // With a wrong length the server would read the next request as this body.
        Some(length) if is_empty => *length = HeaderValue::from_static("0"),
        // hyper would drop such a body of a GET.
        None if !is_empty && !has_length && protocol == Protocol::Http1 => {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        _ => {}
    }
    if is_tunnel {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    }
}

/// A check looks like a request that a client at `own_address` has sent over HTTPS. An app that forces HTTPS would otherwise
/// redirect the check without running it.
pub fn check(target: &Target, method: Method, path: &str, own_address: IpAddr) -> http::Result<Request<Upload>> {
    let host = target.context.check_host.as_ref();
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, host.unwrap_or(&target.authority))
        .header(USER_AGENT, "shoal-health-check")
        .header(ACCEPT, "*/*")
        .header("x-forwarded-for", own_address.to_string())
        .header("x-forwarded-proto", "https")
        .body(Upload::default())?;
    prepare(&mut request, target.context.protocol, false);
    address(&mut request, target, host, target.context.protocol);
    Ok(request)
}

/// Whether the whole body is sent with the head, so that a server cannot cut it by closing early.
pub fn is_sent_at_once(request: &Request<Upload>) -> bool {
    let peeked = request.body().peeked_bytes();
    request.body().is_end_stream() || (peeked <= CLOSING_BODY_BYTES_MAX && content_length(request) == Some(peeked))
}

pub fn set_closing(request: &mut Request<Upload>, closes: bool) {
    request.headers_mut().remove(CONNECTION);
    if closes {
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
}

pub fn content_length(request: &Request<Upload>) -> Option<usize> {
    request.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Sets the host of `request` to `host`, or without one to the host of `target`.
pub fn address(request: &mut Request<Upload>, target: &Target, host: Option<&HeaderValue>, protocol: Protocol) {
    let host = host.unwrap_or(&target.authority);
    if protocol == Protocol::Http1 {
        request.headers_mut().insert(HOST, host.clone());
        return;
    }
    request.headers_mut().remove(HOST);
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(if target.url.is_https() { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = [host, &target.authority].into_iter().find_map(|host| Authority::try_from(host.as_bytes()).ok());
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}

/// Rejects a response that a client could frame differently than the proxy.
pub fn check_response<B>(response: &Response<B>, is_tunnel: bool) -> Result<(), TargetError> {
    framing::fault(response, is_tunnel).map_or(Ok(()), |fault| Err(TargetError::new(Code::E0523, format!("invalid response: {fault}"))))
}
