//! Decides which request headers with ambiguous names reach a component. Normalization sets aside every name with an underscore, so that
//! only routes with `auth` see it. When the route is final, only the names on an allow list return.
//!
//! gRPC metadata is only for HTTP/2 targets, and only the proxy knows the protocol. The proxy never relies on the gRPC label of a request,
//! which a client can have removed on the way.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use http::{HeaderMap, HeaderName, HeaderValue, Request, header::CONTENT_TYPE, request::Parts};
use model::{
    routing::header_name::{collides, is_ambiguous, is_hidden_from_routes, is_proxy_claim, is_reserved, replaces_path},
    upstream::Protocol,
};

use crate::{
    clock,
    headers::remove_headers,
    request::{Hidden, Link, RoutedRequest},
};

/// User-defined metadata of object stores, which the signature of a request covers.
const METADATA_PREFIXES: [&str; 4] = ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-", "x-object-meta-"];

/// Tells the proxy, or the link behind a middleware, which names with an underscore the route allows.
const ALLOWED_HEADER: HeaderName = HeaderName::from_static("x-shoal-allowed");

/// Precedes the name of gRPC metadata that has no underscore. The prefix has one, so an HTTP/1 target never gets the header.
const GRPC_PREFIX: &str = "x-shoal-grpc_";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Client,
    TrustedProxy,
    Component,
}

#[derive(Debug, Clone, Copy)]
struct Filter<'a> {
    sender: Sender,
    is_upstream: bool,
    /// The component has `listen`, so it is no WSGI program.
    listens: bool,
    /// `allowHeaders` of the route.
    listed: &'a [String],
}

pub(crate) fn set_aside(parts: &mut Parts) {
    if parts.headers.keys().any(|name| is_hidden_from_routes(name.as_str())) {
        let hidden = parts.headers.iter().filter(|(name, _)| is_hidden_from_routes(name.as_str()));
        parts.extensions.insert(Hidden(hidden.map(|(name, value)| (name.clone(), value.clone())).collect()));
        remove_headers(&mut parts.headers, is_hidden_from_routes);
    }
}

/// The headers of `request` including those that are set aside, for a copy that is normalized again.
pub(crate) fn with_hidden<B>(request: &Request<B>) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
    request.headers().iter().chain(Hidden::of(request).into_iter().flatten())
}

/// Call it when the route is final.
pub(crate) fn keep_allowed(routed: &mut RoutedRequest) {
    let RoutedRequest { request, address, exchange, route, .. } = routed;
    let sender = match request.extensions().get::<Link>() {
        Some(_) => Sender::Component,
        None if exchange.connection.peer_trusted => Sender::TrustedProxy,
        None => Sender::Client,
    };
    let policy = route.rule.policy.as_ref().map(|policy| &policy.spec);
    // `apply` knows neither the metadata of a request nor the later guards of other apps.
    let evades_policy = |name: &str| {
        let live = exchange.connection.gateway.publisher.live();
        let of_app = live.table.apps.get(&route.rule.component.app).into_iter().flat_map(|app| &app.guarded);
        let mut matched = of_app.chain(live.table.guarded_routes(&address.host)).flat_map(|guarded| &guarded.headers);
        matched.any(|(own, _)| collides(name, own.as_str()))
            || policy.is_some_and(|policy| policy.key_headers().any(|key| collides(name, &key)))
    };
    let passed_on = (sender == Sender::Component).then(|| listed_in_front(request.headers()));
    let listed = passed_on.as_deref().or(policy.map(|policy| policy.allow_headers.as_slice())).unwrap_or_default();
    Filter { sender, is_upstream: route.rule.reaches_upstream(), listens: route.rule.listens, listed }.apply(request, evades_policy);
    if route.rule.behind.is_some() && !listed.is_empty() {
        request.headers_mut().extend(HeaderValue::try_from(listed.join(" ")).ok().map(|names| (ALLOWED_HEADER, names)));
    }
}

/// `allowHeaders` of the route of a middleware that has passed the request on.
fn listed_in_front(headers: &HeaderMap) -> Vec<String> {
    headers.get(ALLOWED_HEADER).and_then(|names| names.to_str().ok()).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

/// For the proxy of an upstream: leaves gRPC metadata only to a target with HTTP/2. Any client can label a request as gRPC, but an HTTP/1
/// target is not a gRPC server, and may merge names.
pub fn keep_for_target(headers: &mut HeaderMap, protocol: Protocol) {
    let allowed = headers.remove(ALLOWED_HEADER);
    let is_listed =
        |name: &str| allowed.iter().flat_map(|names| names.as_bytes().split(|byte| *byte == b' ')).any(|own| own == name.as_bytes());
    let is_for_target = |name: &str| protocol == Protocol::Http2 || is_listed(name) || is_object_metadata(name);
    if protocol == Protocol::Http2 {
        rename(headers, |name| name.strip_prefix(GRPC_PREFIX).map(str::to_owned));
    }
    // Reserved names, such as `script_name`, are not even passed as metadata.
    remove_headers(headers, |name| is_ambiguous(name) && (is_reserved(name) || is_hidden_from_routes(name) && !is_for_target(name)));
}

impl Filter<'_> {
    fn apply<B>(self, request: &mut Request<B>, evades_policy: impl Fn(&str) -> bool) {
        match request.extensions_mut().remove::<Hidden>() {
            Some(Hidden(hidden)) => request.headers_mut().extend(hidden),
            None if self.is_upstream => {}
            None => return,
        }
        let headers = request.headers_mut();
        let removed: Vec<HeaderName> =
            headers.keys().filter(|name| !self.passes(name.as_str(), headers, &evades_policy)).cloned().collect();
        for name in removed {
            if is_ambiguous(name.as_str()) && is_grpc_metadata(name.as_str(), headers) {
                report_removed_metadata(&name);
            }
            headers.remove(name);
        }
        if self.is_upstream && headers.keys().any(|name| is_ambiguous(name.as_str())) {
            self.mark_for_proxy(headers);
        }
    }

    /// The counterpart of [`keep_for_target`].
    fn mark_for_proxy(self, headers: &mut HeaderMap) {
        let allowed = self.listed.iter().filter(|name| is_hidden_from_routes(name) && headers.contains_key(name.as_str()));
        let allowed = allowed.map(String::as_str).collect::<Vec<_>>().join(" ");
        headers.extend(HeaderValue::try_from(allowed).ok().filter(|names| !names.is_empty()).map(|names| (ALLOWED_HEADER, names)));
        rename(headers, |name| {
            (is_ambiguous(name) && !is_hidden_from_routes(name) && !self.allows(name)).then(|| format!("{GRPC_PREFIX}{name}"))
        });
    }

    fn passes(self, name: &str, headers: &HeaderMap, evades_policy: impl Fn(&str) -> bool) -> bool {
        let Self { sender, is_upstream, .. } = self;
        // WSGI, the only CGI-style interface of a guest, confuses only the underscore.
        if !is_upstream && !is_hidden_from_routes(name) {
            return true;
        }
        if !is_ambiguous(name) {
            return (sender == Sender::TrustedProxy || !is_proxy_claim(name)) && (sender == Sender::Component || !replaces_path(name));
        }
        let is_allowed =
            self.allows(name) || (is_upstream || self.listens || sender == Sender::Component) && is_grpc_metadata(name, headers);
        is_allowed && !is_reserved(name) && !headers.keys().any(|other| collides(name, other.as_str())) && !evades_policy(name)
    }

    /// Whether the ambiguous `name` may pass with any protocol.
    fn allows(self, name: &str) -> bool {
        self.listed.iter().any(|own| own == name)
            || self.is_upstream && is_object_metadata(name)
            || self.sender == Sender::Component && !is_hidden_from_routes(name)
    }
}

/// Any client can label a request as gRPC, so the log gets at most one line a minute.
fn report_removed_metadata(name: &HeaderName) {
    static NEXT_MICROS: AtomicU64 = AtomicU64::new(0);
    let now = clock::now();
    if NEXT_MICROS.try_update(Relaxed, Relaxed, |next| (now >= next).then_some(now + 60_000_000)).is_ok() {
        tracing::warn!(header = %name, "gRPC metadata was removed; list it in `allowHeaders` of the route, or rename it");
    }
}

fn rename(headers: &mut HeaderMap, new_name: impl Fn(&str) -> Option<String>) {
    let renamed: Vec<_> = headers.iter().filter_map(|(name, value)| Some((new_name(name.as_str())?, value.clone()))).collect();
    remove_headers(headers, |name| new_name(name).is_some());
    for (name, value) in renamed {
        if let Ok(name) = HeaderName::try_from(name) {
            headers.append(name, value);
        }
    }
}

fn is_object_metadata(name: &str) -> bool {
    METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_grpc_metadata(name: &str, headers: &HeaderMap) -> bool {
    let is_labeled = headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    is_labeled && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_allowed_names_pass_and_only_if_they_collide_with_nothing() {
        let forged =
            "script_name path_info x_forwarded_for x_http_method content_length x_original_uri x_api_key a_twin x_guarded a_b-c a-b_c";
        let listed: Vec<String> = forged.split(' ').chain(["user_id"]).map(str::to_owned).collect();
        let (text, grpc) = ("text/plain", "application/grpc");
        for (sender, media_type, is_upstream, kept, removed) in [
            (Sender::Client, text, true, "x-amz-meta-user_id", "x_user app.version x_amz_meta_a client-ip x-original-uri"),
            (Sender::Client, grpc, true, "x_user app.version", "x~other x.shoal.caller script.name"),
            (Sender::Client, grpc, false, "app.version client-ip x-original-url", "x_user x-amz-meta-user_id"),
            (Sender::Component, grpc, false, "tenant_id", "x_shoal_caller"),
            (Sender::Component, text, false, "app.version", "tenant_id"),
            (Sender::Component, text, true, "app.version x-original-uri", "x_user x.shoal.caller client-ip"),
            (Sender::TrustedProxy, text, true, "client-ip remote-user", "x_user app.version x-original-url"),
        ] {
            let expected: BTreeSet<&str> = kept.split(' ').chain(["content-type", "a-twin", "user_id"]).collect();
            let names = expected.iter().copied().chain(removed.split(' ')).chain(listed.iter().map(String::as_str));
            let request = Request::post("/").header(CONTENT_TYPE, media_type);
            let (mut parts, ()) = names.fold(request, |request, name| request.header(name, "Content-Type")).body(()).unwrap().into_parts();
            set_aside(&mut parts);
            assert!(parts.headers.keys().all(|name| !name.as_str().contains('_')));
            let (mut request, filter) = (Request::from_parts(parts, ()), Filter { sender, is_upstream, listens: false, listed: &listed });
            filter.apply(&mut request, |name| collides(name, "x-guarded"));
            if is_upstream {
                keep_for_target(request.headers_mut(), Protocol::Http2);
            }
            assert_eq!(request.headers().keys().map(HeaderName::as_str).collect::<BTreeSet<_>>(), expected, "{sender:?} {media_type}");
            assert_eq!(request.headers().get_all("user_id").iter().count(), 2);
        }
    }

    #[test]
    fn an_http1_target_receives_no_grpc_metadata_with_any_release_on_either_side_of_a_hop() {
        let names = ["user_id", "app.version", "x-amz-meta-a_b", "x_user", "x.role", "script_name"];
        let request = names.into_iter().fold(Request::post("/"), |request, name| request.header(name, "1"));
        let (mut parts, ()) = request.header(CONTENT_TYPE, "application/grpc").body(()).unwrap().into_parts();
        // The client has also sent `Connection: content-type`.
        let mut from_0_4 = parts.headers.clone();
        remove_headers(&mut from_0_4, |name| !name.contains('_'));
        set_aside(&mut parts);
        let mut request = Request::from_parts(parts, ());
        Filter { sender: Sender::Client, is_upstream: true, listens: false, listed: &["user_id".to_owned(), "app.version".to_owned()] }
            .apply(&mut request, |_| false);
        let mut from_0_5 = request.headers().clone();
        from_0_5.remove(CONTENT_TYPE);
        let received = |sent: &HeaderMap, proxy: &dyn Fn(&mut HeaderMap)| {
            let mut headers = sent.clone();
            proxy(&mut headers);
            let names = headers.keys().map(HeaderName::as_str).filter(|name| is_ambiguous(name));
            Vec::from_iter(names.collect::<BTreeSet<_>>()).join(" ")
        };
        let http1 = |headers: &mut HeaderMap| keep_for_target(headers, Protocol::Http1);
        let http2 = |headers: &mut HeaderMap| keep_for_target(headers, Protocol::Http2);
        let http1_of_0_4 = |headers: &mut HeaderMap| remove_headers(headers, |name| name.contains('_'));
        assert_eq!(received(&from_0_5, &http1), "app.version user_id x-amz-meta-a_b");
        assert_eq!(received(&from_0_4, &http1), "x-amz-meta-a_b");
        assert_eq!(received(&from_0_5, &http1_of_0_4), "app.version");
        assert_eq!(received(&from_0_5, &http2), "app.version user_id x-amz-meta-a_b x.role x_user");
        assert_eq!(received(&from_0_4, &http2), "user_id x-amz-meta-a_b x_user");
    }
}
