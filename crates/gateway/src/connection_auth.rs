//! NTLM and Negotiate authenticate a connection instead of a request (RFC 4559). This module identifies the client connection to the
//! proxy of an upstream, and keeps its handshakes on one node. The proxy decides who may reuse a connection to a target.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use http::{
    HeaderMap, HeaderName,
    header::{AUTHORIZATION, FORWARDED, VIA},
};
use uuid::Uuid;

use crate::{protocol::forwarded_headers::X_FORWARDED_FOR, request::RoutedRequest};

/// The cluster-wide ID of a client connection that has sent such credentials. Absent if several clients may share the connection.
pub const CLIENT_CONNECTION_HEADER: HeaderName = HeaderName::from_static("x-shoal-client-connection");

/// Compared as prefixes, because servers differ in what they accept after the name.
const SCHEMES: [&[u8]; 4] = [b"NTLM", b"Negotiate", b"Nego2", b"Kerberos"];

/// Whether a server may apply the credentials of this request to later requests on the same connection.
pub fn authenticates_connection(headers: &HeaderMap) -> bool {
    headers.get_all(AUTHORIZATION).iter().any(|value| {
        let value = value.as_bytes().trim_ascii_start();
        SCHEMES.iter().any(|scheme| value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme)))
    })
}

pub(crate) fn identify_client(mut routed: RoutedRequest) -> RoutedRequest {
    let connection = &routed.exchange.connection;
    let headers = routed.request.headers_mut();
    if !routed.route.rule.is_upstream || !authenticates_connection(headers) {
        return routed;
    }
    // By address, because a load balancer may send the steps of one handshake over different connections.
    routed.affinity = Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(routed.exchange.client));
    let is_proxied = connection.peer_trusted || [X_FORWARDED_FOR, FORWARDED, VIA].iter().any(|name| headers.contains_key(name));
    if connection.is_h1() && !connection.is_from_component && !is_proxied {
        let id = connection.id.get_or_init(|| Uuid::now_v7().to_string().try_into().expect("a UUID is visible ASCII"));
        headers.insert(CLIENT_CONNECTION_HEADER, id.clone());
    }
    routed
}
