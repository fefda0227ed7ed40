//! `X-Forwarded-*` headers of proxies in front: each proxy may append its own element to a list. Owns parsing these
//! lists; pure. Must never decide which proxy is trusted.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, header::FORWARDED, uri::Scheme};

use crate::limits::FORWARDED_HOPS_MAX;

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");

/// The elements of a list, in the order in which proxies appended them. A list may span several header fields.
pub(crate) fn elements<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|element| !element.is_empty())
}

/// The client address behind a chain of trusted proxies: the last one in `X-Forwarded-For` that is not a proxy. The
/// elements before it may be forged by the client.
pub(crate) fn client_address(headers: &HeaderMap, peer: IpAddr, is_trusted: impl Fn(IpAddr) -> bool) -> IpAddr {
    let mut address = peer;
    for element in elements(headers, &X_FORWARDED_FOR).rev().take(FORWARDED_HOPS_MAX) {
        let Some(before) = is_trusted(address).then(|| parse(element)).flatten() else { break };
        address = before;
    }
    address
}

/// Every address that any proxy has given for its client.
pub(crate) fn named_clients(headers: &HeaderMap) -> impl Iterator<Item = IpAddr> {
    let pairs = elements(headers, &FORWARDED).flat_map(|element| element.split(';')).filter_map(|pair| pair.split_once('='));
    let standard = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case("for")).map(|(_, value)| value.trim_matches('"'));
    elements(headers, &X_FORWARDED_FOR).chain(elements(headers, &X_REAL_IP)).chain(standard).filter_map(parse)
}

/// An address; some proxies append a port.
fn parse(element: &str) -> Option<IpAddr> {
    let bare = element.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(element);
    let address: Option<IpAddr> = bare.parse().ok().or_else(|| element.parse().ok().map(|socket: SocketAddr| socket.ip()));
    address.map(|address| address.to_canonical())
}

/// Whether the client connected to the first proxy over TLS. The caller checks whether the headers can be trusted.
pub(crate) fn is_https(headers: &HeaderMap) -> bool {
    let first = elements(headers, &X_FORWARDED_PROTO).next();
    // Some proxies report the protocol of a WebSocket.
    first.is_some_and(|proto| proto.eq_ignore_ascii_case("https") || proto.eq_ignore_ascii_case("wss"))
}

/// The scheme of the client, from the forwarding headers of the outgoing request.
pub(crate) fn scheme(headers: &HeaderMap) -> Scheme {
    if is_https(headers) { Scheme::HTTPS } else { Scheme::HTTP }
}

/// Keeps only the first element of lists that describe the request of the client: frameworks compare these headers with
/// a single value.
pub(crate) fn keep_first_element(headers: &mut HeaderMap) {
    for name in [X_FORWARDED_PROTO, X_FORWARDED_HOST, X_FORWARDED_PORT] {
        let mut fields = headers.get_all(&name).iter();
        let Some(value) = fields.next() else { continue };
        if fields.next().is_none() && !value.is_empty() && !value.as_bytes().contains(&b',') {
            continue;
        }
        let first = elements(headers, &name).next().and_then(|first| HeaderValue::from_str(first).ok());
        match first {
            Some(first) => headers.insert(name, first),
            None => headers.remove(name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &HeaderName, fields: &[&str]) -> HeaderMap {
        let value = |field: &&str| (name.clone(), HeaderValue::from_str(field).expect("a value"));
        let mut headers = HeaderMap::new();
        headers.extend(fields.iter().map(value));
        headers
    }

    #[test]
    fn client_address_is_the_last_untrusted_hop() {
        let check = |fields: &[&str], expected: &str| {
            let is_proxy = |address: IpAddr| address.to_string().starts_with("10.") || address.to_string().starts_with("fd00:");
            let peer = "10.0.0.9".parse().expect("an address");
            assert_eq!(client_address(&headers(&X_FORWARDED_FOR, fields), peer, is_proxy).to_string(), expected, "{fields:?}");
        };
        check(&[], "10.0.0.9");
        check(&["203.0.113.9"], "203.0.113.9");
        check(&["203.0.113.9, 10.0.0.1"], "203.0.113.9");
        check(&["203.0.113.9", "10.0.0.1,fd00::1"], "203.0.113.9");
        check(&["1.1.1.1, 203.0.113.9"], "203.0.113.9");
        check(&["10.0.0.2, 10.0.0.1"], "10.0.0.2");
        check(&["203.0.113.9:4711"], "203.0.113.9");
        check(&["[2001:db8::1]:4711, 10.0.0.1"], "2001:db8::1");
        check(&["[2001:db8::1]"], "2001:db8::1");
        check(&["::ffff:203.0.113.9"], "203.0.113.9");
        check(&["203.0.113.9, unknown, 10.0.0.1"], "10.0.0.1");
        check(&["", ", ,"], "10.0.0.9");
        let peer = "203.0.113.1".parse().expect("an address");
        assert_eq!(client_address(&headers(&X_FORWARDED_FOR, &["1.1.1.1"]), peer, |_| false), peer);
    }

    #[test]
    fn keeps_the_protocol_of_the_first_proxy() {
        let check = |fields: &[&str], expected: bool, kept: Option<&str>| {
            let mut headers = headers(&X_FORWARDED_PROTO, fields);
            assert_eq!(is_https(&headers), expected, "{fields:?}");
            keep_first_element(&mut headers);
            let left: Vec<_> = headers.get_all(X_FORWARDED_PROTO).iter().map(|value| value.to_str().expect("ASCII")).collect();
            assert_eq!(left, kept.into_iter().collect::<Vec<_>>(), "{fields:?}");
        };
        check(&["https"], true, Some("https"));
        check(&["HTTPS"], true, Some("HTTPS"));
        check(&["https, https"], true, Some("https"));
        check(&["https,http"], true, Some("https"));
        check(&["https", "http"], true, Some("https"));
        check(&["wss"], true, Some("wss"));
        check(&["http, https"], false, Some("http"));
        check(&["http"], false, Some("http"));
        check(&[""], false, None);
        check(&[", "], false, None);
        check(&[], false, None);
    }
}
