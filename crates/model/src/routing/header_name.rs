//! The request headers that the gateway controls, and the names that a server can confuse with them. CGI, WSGI and PHP read `X_Role` and
//! `X.Role` as `X-Role`. All names are in lower case. Pure.

/// Whether a header is valid for a single connection only (RFC 9110, section 7.6.1).
#[inline]
pub fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

/// Whether a header describes the client, so that it is accepted only from trusted proxies.
#[inline]
pub fn is_forwarding(name: &str) -> bool {
    name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip")
}

/// Whether common servers take a header as a statement of their proxy, although this gateway never sets it.
#[inline]
pub fn is_proxy_claim(name: &str) -> bool {
    let is_address =
        matches!(name, "client-ip" | "x-client-ip" | "true-client-ip" | "x-cluster-client-ip" | "x-forwarded" | "forwarded-for");
    is_address
        || matches!(name, "front-end-https" | "x-url-scheme" | "x-original-url" | "x-rewrite-url" | "x-sendfile-type" | "x-accel-mapping")
}

/// Whether a header is reserved for gateways. Clients and guests must not set it.
#[inline]
pub fn is_internal_header(name: &str) -> bool {
    name.starts_with("x-shoal-")
}

/// Whether a header says who has sent a request, or what its route has decided. It passes a middleware unchanged.
pub fn describes_origin(name: &str) -> bool {
    let of_gateway = |rest| {
        matches!(rest, "caller" | "claims" | "attempt" | "directory" | "guarded" | "allowed" | "spin" | "no-fallback" | "no-404-page")
    };
    let of_proxy = |rest| matches!(rest, "for" | "proto" | "host" | "port");
    name.strip_prefix("x-shoal-").is_some_and(of_gateway)
        || name.strip_prefix("x-forwarded-").is_some_and(of_proxy)
        || matches!(name, "forwarded" | "x-real-ip" | "shoal-indirect")
}

/// Whether the gateway sets or checks a request header, so that a client must not be able to pass it by another way.
#[inline]
pub fn is_controlled(name: &str) -> bool {
    let is_framing = matches!(name, "host" | "content-length" | "content-type" | "authorization" | "x-request-id" | "proxy");
    let is_override = matches!(name, "x-http-method-override" | "x-http-method" | "x-method-override");
    is_framing || is_override || is_hop_by_hop(name) || is_forwarding(name) || is_proxy_claim(name) || is_internal_header(name)
}

/// Whether some servers take a header as the path of the request.
#[inline]
pub fn replaces_path(name: &str) -> bool {
    matches!(name, "x-original-url" | "x-original-uri" | "x-rewrite-url")
}

/// Whether `name` has punctuation other than `-`.
#[inline]
pub fn is_ambiguous(name: &str) -> bool {
    name.contains(is_punctuation)
}

/// Whether the ambiguous `name` must never reach a server. gunicorn takes `SCRIPT_NAME` as a prefix to remove from the path.
pub fn is_reserved(name: &str) -> bool {
    let name: String = hyphenated(name).collect();
    let is_checked = matches!(&*name, "x-api-key" | "content-encoding" | "sec-fetch-site") || name.starts_with("sec-websocket-");
    is_checked || is_controlled(&name) || replaces_path(&name) || matches!(&*name, "script-name" | "path-info")
}

/// Whether a server may read two different names as the same name.
pub fn collides(one: &str, other: &str) -> bool {
    one.len() == other.len() && one != other && hyphenated(one).eq(hyphenated(other))
}

/// Whether policies, and routes without `auth`, never see the header `name`.
#[inline]
pub fn is_hidden_from_routes(name: &str) -> bool {
    name.contains('_')
}

/// Whether a server may read `name` as the header `checked`, although a policy that checks that header does not see `name`.
pub fn evades(name: &str, checked: &str) -> bool {
    collides(name, checked) || name == checked && is_hidden_from_routes(name)
}

fn hyphenated(name: &str) -> impl Iterator<Item = char> {
    name.chars().map(|character| if is_punctuation(character) { '-' } else { character })
}

fn is_punctuation(character: char) -> bool {
    character != '-' && !character.is_ascii_alphanumeric()
}
