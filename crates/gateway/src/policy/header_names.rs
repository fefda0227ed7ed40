//! Decides which request headers with ambiguous names reach a component. Normalization sets aside every name with an underscore, so that
//! routes and policies never see it. When the route is final, only the names on an allow list return.

use http::{
    HeaderMap, HeaderName, HeaderValue, Request,
    header::{CONNECTION, CONTENT_TYPE},
    request::Parts,
};
use model::routing::header_name::{collides, evades, is_ambiguous, is_hidden_from_routes, is_proxy_claim, is_reserved, replaces_path};

use crate::{
    headers::{elements, remove_headers},
    request::{Link, RoutedRequest},
};

/// User-defined metadata of object stores, which the signature of a request covers.
const METADATA_PREFIXES: [&str; 4] = ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-", "x-object-meta-"];

#[derive(Clone)]
struct Hidden(HeaderMap);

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
    request.headers().iter().chain(request.extensions().get::<Hidden>().into_iter().flat_map(|hidden| &hidden.0))
}

/// Call it when the route is final, and before the headers that `Connection` names are removed.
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
        matched.any(|(own, _)| evades(name, own.as_str()))
            || policy.is_some_and(|policy| policy.key_headers().any(|key| collides(name, &key)))
    };
    let listed = policy.map(|policy| policy.allow_headers.as_slice()).unwrap_or_default();
    Filter { sender, is_upstream: route.rule.is_upstream, listed }.apply(request, evades_policy);
}

/// For a request to an HTTP/1 target, whose protocol only the proxy knows. Any client can label a request as gRPC, but such a target is
/// not a gRPC server, and may merge names.
pub fn remove_grpc_metadata<B>(request: &mut Request<B>) {
    let is_grpc = is_labeled_grpc(request.headers());
    // A gateway of release 0.4 passes `script_name` as metadata, even if it then removes the label.
    remove_headers(request.headers_mut(), |name| is_ambiguous(name) && (is_grpc && !is_object_metadata(name) || is_reserved(name)));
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
            headers.remove(name);
        }
    }

    fn passes(self, name: &str, headers: &HeaderMap, evades_policy: impl Fn(&str) -> bool) -> bool {
        let Self { sender, is_upstream, listed } = self;
        // WSGI, the only CGI-style interface of a guest, confuses only the underscore.
        if !is_upstream && !is_hidden_from_routes(name) {
            return true;
        }
        if !is_ambiguous(name) {
            return (sender == Sender::TrustedProxy || !is_proxy_claim(name)) && (sender == Sender::Component || !replaces_path(name));
        }
        let is_allowed = listed.iter().any(|own| own == name)
            || is_upstream && (is_object_metadata(name) || is_grpc_metadata(name, headers))
            || sender == Sender::Component && !is_hidden_from_routes(name);
        is_allowed && !is_reserved(name) && !headers.keys().any(|other| collides(name, other.as_str())) && !evades_policy(name)
    }
}

fn is_object_metadata(name: &str) -> bool {
    METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_grpc_metadata(name: &str, headers: &HeaderMap) -> bool {
    // `remove_grpc_metadata` must see the label too.
    let loses_label = || elements(headers, CONNECTION).any(|named| named.eq_ignore_ascii_case("content-type"));
    is_labeled_grpc(headers) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) && !loses_label()
}

fn is_labeled_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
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
            (Sender::Client, grpc, true, "connection", "x_user app.version"),
            (Sender::Client, grpc, false, "app.version client-ip x-original-url", "x_user x-amz-meta-user_id"),
            (Sender::Component, text, true, "app.version x-original-uri", "x_user x.shoal.caller client-ip"),
            (Sender::TrustedProxy, text, true, "client-ip remote-user", "x_user app.version x-original-url"),
        ] {
            let expected: BTreeSet<&str> = kept.split(' ').chain(["content-type", "a-twin", "user_id"]).collect();
            let names = expected.iter().copied().chain(removed.split(' ')).chain(listed.iter().map(String::as_str));
            let request = Request::post("/").header(CONTENT_TYPE, media_type);
            let (mut parts, ()) = names.fold(request, |request, name| request.header(name, "Content-Type")).body(()).unwrap().into_parts();
            set_aside(&mut parts);
            assert!(parts.headers.keys().all(|name| !name.as_str().contains('_')));
            let (mut request, filter) = (Request::from_parts(parts, ()), Filter { sender, is_upstream, listed: &listed });
            filter.apply(&mut request, |name| evades(name, "x-guarded"));
            assert_eq!(request.headers().keys().map(HeaderName::as_str).collect::<BTreeSet<_>>(), expected, "{sender:?} {media_type}");
            assert_eq!(request.headers().get_all("user_id").iter().count(), 2);
        }
    }
}
