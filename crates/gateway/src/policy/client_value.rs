//! The value of a request that `rateLimit.by` and `hashBy` name, as a hash that is the same on every node. Pure.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, Request};
use model::policy::RequestValue;
use ring::digest::{Context, SHA256};

use super::auth::CALLER;
use crate::release::cookies::{cookie, value_of};

/// `None` if `request` lacks the value. Nobody can choose a value that has the hash of another client.
pub(crate) fn hash<B>(seed: &[u8], of: &RequestValue, request: &Request<B>, client: IpAddr) -> Option<u64> {
    let headers = request.headers();
    let value = match of {
        RequestValue::Ip => return Some(hash_address(seed, client)),
        RequestValue::Caller => headers.get(CALLER)?.as_bytes(),
        RequestValue::Header(name) => headers.get(name)?.as_bytes(),
        RequestValue::Cookie(name) => cookie(headers, name)?.as_bytes(),
        RequestValue::Query(name) => value_of(request.uri().query()?.split('&'), name)?.as_bytes(),
    };
    Some(digest(seed, b'v', value))
}

/// The same for all requests of one browser, on any host. `None` for other clients, and where a balancer hides the address of all.
pub(crate) fn hash_browser(headers: &HeaderMap, client: IpAddr) -> Option<u64> {
    let text = |name: &str| headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
    let (agent, forwarded) = (text("user-agent"), text("x-forwarded-for").split(|byte| *byte == b',').next().unwrap_or_default());
    match client.to_canonical() {
        _ if !agent.starts_with(b"Mozilla/") => None,
        // Whoever forges it chooses a revision, as with the cookie.
        _ if !forwarded.is_empty() => Some(digest(agent, b'f', forwarded)),
        IpAddr::V4(address) if address.is_private() => None,
        IpAddr::V6(address) if address.is_unique_local() => None,
        _ => Some(hash_address(agent, client)),
    }
}

/// A subscriber has a whole /64 of IPv6.
pub(crate) fn hash_address(seed: &[u8], client: IpAddr) -> u64 {
    match client.to_canonical() {
        IpAddr::V4(address) => digest(seed, b'4', &address.octets()),
        IpAddr::V6(address) => digest(seed, b'6', &address.octets()[..8]),
    }
}

pub(crate) fn digest(seed: &[u8], kind: u8, value: &[u8]) -> u64 {
    let mut context = Context::new(&SHA256);
    [seed, &[kind], value].into_iter().for_each(|part| context.update(part));
    u64::from_le_bytes(*context.finish().as_ref().first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_clients_apart_by_the_named_value() {
        let of = |by: &str, uri: &str, header: (&str, &str), client: &str| {
            let request = Request::get(uri).header(header.0, header.1).body(()).expect("a request");
            hash(b"route", &by.parse().expect("a value"), &request, client.parse().expect("an address"))
        };
        let ip = |client: &str| of("ip", "/", ("a", "b"), client);
        assert_eq!((ip("2001:db8::1"), ip("::ffff:192.0.2.1")), (ip("2001:db8::ffff:2"), ip("192.0.2.1")));
        assert!(ip("2001:db8::1") != ip("2001:db8:0:1::1") && ip("192.0.2.1") != ip("192.0.2.2"));
        let ada = of("header:X-User", "/", ("x-user", "ada"), "192.0.2.1");
        assert_eq!(of("cookie:user", "/", ("cookie", "a=1; user=ada"), "192.0.2.2"), ada);
        assert_eq!(of("query:user", "/?a=1&user=ada", ("a", "b"), "192.0.2.3"), ada);
        assert!(ada.is_some() && of("header:x-user", "/", ("x-user", "bob"), "192.0.2.1") != ada);
        assert_eq!(of("cookie:user", "/", ("cookie", "superuser=ada"), "192.0.2.1"), None);
    }
}
