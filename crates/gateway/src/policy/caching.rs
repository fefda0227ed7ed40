//! Who may keep a response. Every rule about it is here, and `response.rs` applies them last. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use crate::headers::{elements, remove_headers};

/// Who may store a response at most, from the narrowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Audience {
    Nobody,
    /// No shared cache.
    Client,
    /// As its headers say.
    Anybody,
}

/// Of a response as its component or the gateway has made it. Only what a component says about this one response makes an error or the answer to
/// an authenticated request public; `has_general_rule` says that the route replaces that.
pub(crate) fn audience(status: StatusCode, own: &HeaderMap, is_guarded: bool, has_general_rule: bool) -> Audience {
    let is_public = || elements(own, header::CACHE_CONTROL).any(|directive| directive.eq_ignore_ascii_case("public"));
    match () {
        () if status.as_u16() >= 400 && !own.keys().any(is_about_caching) => Audience::Nobody,
        () if is_guarded && !status.is_informational() && (has_general_rule || !is_public()) => Audience::Client,
        () => Audience::Anybody,
    }
}

/// Whether a header of the route goes onto a response with `status`. It is meant for the content, and not for an error or the way to a login.
pub(crate) fn takes_general(status: StatusCode, name: &HeaderName, value: &HeaderValue) -> bool {
    let forbids = || {
        value.to_str().is_ok_and(|value| ["no-store", "no-cache", "private"].iter().any(|word| value.to_ascii_lowercase().contains(word)))
    };
    status.is_success() || matches!(status.as_u16(), 301 | 304 | 308) || !is_about_caching(name) || forbids()
}

/// Takes from `headers` what would let others than `audience` store the response.
pub(crate) fn restrict(headers: &mut HeaderMap, audience: Audience) {
    let value = match audience {
        Audience::Anybody => return,
        Audience::Client if !headers.contains_key(header::CACHE_CONTROL) => Some(HeaderValue::from_static("private")),
        Audience::Client => private_form(headers),
        Audience::Nobody => None,
    };
    remove_headers(headers, is_for_shared_caches);
    headers.insert(header::CACHE_CONTROL, value.unwrap_or(HeaderValue::from_static("no-store")));
}

/// Adds `names` to `Vary`, and leaves a single field: nginx before 1.23 reads only the last field.
pub(crate) fn add_vary(headers: &mut HeaderMap, names: &HeaderValue) {
    let all: Vec<&[u8]> = headers.get_all(header::VARY).iter().chain([names]).map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b", "[..])) {
        headers.insert(header::VARY, joined);
    }
}

pub(crate) fn is_about_caching(name: &HeaderName) -> bool {
    name == header::CACHE_CONTROL || name == header::EXPIRES || is_for_shared_caches(name.as_str())
}

/// These outrank `Cache-Control` (RFC 9213, and the headers of nginx, Fastly and Akamai).
fn is_for_shared_caches(name: &str) -> bool {
    name.ends_with("-cache-control") || matches!(name, "x-accel-expires" | "surrogate-control" | "edge-control")
}

/// `None` for `no-store`. Directives with lists of headers go too: they allow more than their plain forms.
fn private_form(headers: &HeaderMap) -> Option<HeaderValue> {
    let mut kept = vec!["private"];
    for directive in elements(headers, header::CACHE_CONTROL).filter(|directive| !directive.contains('"')) {
        match directive.split('=').next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "no-store" => return None,
            "public" | "private" | "s-maxage" | "" => {}
            _ => kept.push(directive),
        }
    }
    HeaderValue::try_from(kept.join(", ")).ok()
}
