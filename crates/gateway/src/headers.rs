//! The rules for headers between client and component. Owns the removal of hop-by-hop headers and the `X-Forwarded-*`
//! headers, which are accepted only from trusted proxies; must never know a route or an instance.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, header};
pub(crate) use model::routing::header_name::is_internal_header;
use model::routing::header_name::{is_controlled, is_forwarding, is_hop_by_hop};

use crate::{
    limits::FORWARDED_HOPS_MAX,
    protocol::forwarded_headers::{self, X_FORWARDED_FOR, X_FORWARDED_PROTO},
};

/// Identifies one request in headers, logs and traces.
pub(crate) const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Tells the proxy of an upstream that a request has a body, and that `auth` or a middleware guards some handlers of its targets.
pub const GUARDED_HEADER: HeaderName = HeaderName::from_static("x-shoal-guarded");

/// RFC 9209.
pub(crate) const PROXY_STATUS: HeaderName = HeaderName::from_static("proxy-status");

/// Removes every header for which `is_removed` is true. One pass over the existing names is cheaper than a lookup of each
/// possible one.
pub(crate) fn remove_headers(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    if headers.keys().any(|name| is_removed(name.as_str())) {
        let removed: Vec<_> = headers.keys().filter(|name| is_removed(name.as_str())).cloned().collect();
        for name in removed {
            headers.remove(name);
        }
    }
}

/// Removes hop-by-hop headers, including those that `Connection` names.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    if headers.contains_key(header::CONNECTION) {
        let named: Vec<HeaderName> = headers
            .get_all(header::CONNECTION)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .filter_map(|name| name.trim().parse().ok())
            .collect();
        for name in named {
            // A sender must not remove `Host`, `Content-Length`, or what the gateway says about it.
            if name != header::HOST && name != header::CONTENT_LENGTH && !is_internal_header(name.as_str()) {
                headers.remove(name);
            }
        }
    }
    remove_headers(headers, is_hop_by_hop);
}

/// Removes request trailers that a component might treat as headers.
pub(crate) fn strip_request_trailers(trailers: &mut HeaderMap) {
    remove_headers(trailers, |name| is_controlled(name) || name.contains('_'));
}

/// Removes response trailers that are hop-by-hop, describe the length, or belong to the gateway.
pub(crate) fn strip_response_trailers(trailers: &mut HeaderMap) {
    remove_headers(trailers, |name| {
        is_hop_by_hop(name) || is_internal_header(name) || matches!(name, "content-length" | "x-request-id" | "proxy-status")
    });
}

/// Drops a `Proxy-Status: shoal; …` of a component, which only the gateway may set. Those of other proxies pass.
pub(crate) fn strip_forged_proxy_status(headers: &mut HeaderMap) {
    let is_forged = |value: &HeaderValue| value.as_bytes().windows(5).any(|word| word.eq_ignore_ascii_case(b"shoal"));
    if headers.get_all(PROXY_STATUS).iter().any(is_forged) {
        headers.remove(PROXY_STATUS);
    }
}

/// The connected peer.
#[derive(Clone, Copy)]
pub(crate) struct Peer<'a> {
    pub(crate) ip: IpAddr,
    pub(crate) text: &'a HeaderValue,
    /// `http` or `https`.
    pub(crate) proto: &'static str,
    /// It is a trusted proxy.
    pub(crate) trusted: bool,
}

/// Sets `X-Forwarded-For` and `X-Forwarded-Proto`: appends to the values of a trusted proxy, replaces all others.
/// `X-Forwarded-Host` is not set: `Host` stays as sent, and each header that a guest reads takes 2 % of the time of a
/// small response.
pub(crate) fn set_forwarded_headers(headers: &mut HeaderMap, peer: Peer<'_>) {
    let Peer { ip, text, proto, trusted } = peer;
    let chain = if trusted { forwarded_for(headers, ip, text) } else { text.clone() };
    if trusted {
        forwarded_headers::keep_first_element(headers);
    } else {
        remove_headers(headers, is_forwarding);
    }
    headers.insert(X_FORWARDED_FOR, chain);
    if !headers.contains_key(X_FORWARDED_PROTO) {
        headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(proto));
    }
}

fn forwarded_for(headers: &HeaderMap, peer: IpAddr, peer_text: &HeaderValue) -> HeaderValue {
    let mut elements: Vec<_> = forwarded_headers::elements(headers, &X_FORWARDED_FOR).collect();
    if elements.is_empty() {
        return peer_text.clone();
    }
    let peer = peer.to_string();
    elements.push(&peer);
    let kept = elements.len().saturating_sub(FORWARDED_HOPS_MAX);
    HeaderValue::from_str(&elements[kept..].join(", ")).unwrap_or_else(|_| peer_text.clone())
}

/// The elements of the comma-separated lists in all headers `name`.
pub(crate) fn elements(headers: &HeaderMap, name: header::HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(',')).map(str::trim)
}

#[cfg(test)]
mod tests;
