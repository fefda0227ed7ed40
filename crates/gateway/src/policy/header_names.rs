//! Decides which request headers could pass for another header, and removes them on every route and link. CGI-style servers read
//! `X_Forwarded_For` and `X.Forwarded.For` as `X-Forwarded-For`. A name that collides with nothing, such as `user_id`, passes.

use http::{HeaderName, Method, Request, Version, header::CONTENT_TYPE};

use crate::{
    headers::{is_controlled, is_proxy_claim},
    request::{Link, RoutedRequest},
};

/// User-defined metadata of object stores, which no proxy sets.
const METADATA_PREFIXES: [&str; 4] = ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-", "x-object-meta-"];

/// The headers in which authenticating proxies commonly name the user.
const IDENTITY_PREFIXES: [&str; 7] = ["remote-user", "remote-group", "x-remote-", "x-auth-request-", "x-webauth-", "x-ssl-", "ssl-client-"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Client,
    TrustedProxy,
    Component,
}

/// Call it when the route is final, and before the headers that `Connection` names are removed.
pub(crate) fn remove_spoofable(routed: &mut RoutedRequest) {
    let RoutedRequest { request, address, exchange, route, .. } = routed;
    let sender = match request.extensions().get::<Link>() {
        Some(_) => Sender::Component,
        None if exchange.connection.peer_trusted => Sender::TrustedProxy,
        None => Sender::Client,
    };
    let selects_guard = |name: &str| {
        let live = exchange.connection.gateway.publisher.live();
        let of_app = live.table.apps.get(&route.rule.component.app).into_iter().flat_map(|app| &app.guarded);
        of_app.chain(live.table.guarded_routes(&address.host)).any(|guarded| guarded.headers.iter().any(|(own, _)| own == name))
    };
    for name in spoofable(request, sender, route.rule.is_upstream, selects_guard) {
        request.headers_mut().remove(name);
    }
}

fn spoofable<B>(request: &Request<B>, sender: Sender, is_upstream: bool, selects_guard: impl Fn(&str) -> bool) -> Vec<HeaderName> {
    // PHP and CGI replace every such character. WSGI, the only such interface of a guest, confuses only the underscore.
    let is_merged = |character: char| character == '_' || is_upstream && character != '-' && !character.is_ascii_alphanumeric();
    let is_spoofable = |name: &str| {
        if !name.contains(is_merged) {
            return is_upstream
                && (sender != Sender::TrustedProxy && is_proxy_claim(name) || sender != Sender::Component && replaces_path(name));
        }
        let merged = name.replace(is_merged, "-");
        // A proxy may remove any header that its servers trust, and the gateway cannot know which.
        let may_bypass_proxy = sender == Sender::TrustedProxy && !is_metadata(name, request);
        may_bypass_proxy || is_reserved(&merged) || request.headers().contains_key(&merged) || selects_guard(&merged)
    };
    request.headers().keys().filter(|name| is_spoofable(name.as_str())).cloned().collect()
}

fn replaces_path(name: &str) -> bool {
    matches!(name, "x-original-url" | "x-original-uri" | "x-rewrite-url")
}

fn is_reserved(name: &str) -> bool {
    let is_checked = matches!(name, "x-api-key" | "content-encoding" | "sec-fetch-site");
    is_checked || is_controlled(name) || replaces_path(name) || IDENTITY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_metadata<B>(name: &str, request: &Request<B>) -> bool {
    let has_grpc_type = request.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    has_grpc_type && request.version() == Version::HTTP_2 && request.method() == Method::POST
        || METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_may_collide_are_removed() {
        let forged = "x_forwarded_for x_shoal_caller x_http_method content_length x_original_uri x_api_key remote_user a_twin x_guarded";
        let (h1, h2) = (Version::HTTP_11, Version::HTTP_2);
        for (sender, version, is_upstream, kept, removed) in [
            (Sender::Client, h1, true, "user_id app.version x-amz-meta-user_id", "x.shoal.caller x~real_ip client-ip x-original-uri"),
            (Sender::Client, h2, false, "user_id app.version client-ip x-original-url", "client_ip"),
            (Sender::Component, h2, true, "user_id app.version x-original-uri", "x.shoal.caller client-ip"),
            (Sender::TrustedProxy, h1, true, "x-amz-meta-user_id client-ip remote-user", "x_user x.user x-original-url"),
            (Sender::TrustedProxy, h1, false, "x-amz-meta-user_id app.version", "x_user"),
            (Sender::TrustedProxy, h2, true, "user_id app.version", "x.webauth.user"),
        ] {
            let expected: Vec<&str> = removed.split(' ').chain(forged.split(' ')).collect();
            let request = Request::post("/").version(version).header(CONTENT_TYPE, "application/grpc").header("a-twin", "1");
            let request = kept.split(' ').chain(expected.clone()).fold(request, |request, name| request.header(name, "1"));
            let found = spoofable(&request.body(()).unwrap(), sender, is_upstream, |name| name == "x-guarded");
            assert_eq!(found, expected, "{sender:?} {version:?} {is_upstream}");
        }
    }
}
