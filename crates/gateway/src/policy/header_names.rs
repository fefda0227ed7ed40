//! Decides which request headers could pass for another header, and removes them on every route and link. CGI-style servers read
//! `X_Forwarded_For` and `X.Forwarded.For` as `X-Forwarded-For`. A name that collides with nothing, such as `user_id`, passes.

use http::{HeaderName, Request, header::CONTENT_TYPE};

use crate::{
    headers::{is_controlled, is_proxy_claim, remove_headers},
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

/// For a request to an HTTP/1 target, whose protocol only the proxy knows. Any client can label a request as gRPC, but such a target is
/// not a gRPC server, and may merge names.
pub fn remove_grpc_metadata<B>(request: &mut Request<B>) {
    if is_labeled_grpc(request) {
        remove_headers(request.headers_mut(), |name| name.contains(is_punctuation));
    }
}

fn is_punctuation(character: char) -> bool {
    character != '-' && !character.is_ascii_alphanumeric()
}

fn spoofable<B>(request: &Request<B>, sender: Sender, is_upstream: bool, selects_guard: impl Fn(&str) -> bool) -> Vec<HeaderName> {
    // PHP and CGI replace every such character. WSGI, the only such interface of a guest, confuses only the underscore.
    let is_merged = |character: char| character == '_' || is_upstream && is_punctuation(character);
    let is_spoofable = |name: &str| {
        if !name.contains(is_merged) {
            return is_upstream
                && (sender != Sender::TrustedProxy && is_proxy_claim(name) || sender != Sender::Component && replaces_path(name));
        }
        let merged = name.replace(is_merged, "-");
        // A proxy may remove any header that its servers trust, and the gateway cannot know which.
        let is_metadata = METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || is_upstream && is_labeled_grpc(request);
        let may_bypass_proxy = is_proxied(request, sender) && !is_metadata;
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

/// A proxy that is not in `--trusted-proxies` may authenticate users too.
fn is_proxied<B>(request: &Request<B>, sender: Sender) -> bool {
    let names_client = || ["x-forwarded-for", "x-real-ip", "forwarded", "via"].into_iter().any(|name| request.headers().contains_key(name));
    sender == Sender::TrustedProxy || sender == Sender::Client && names_client()
}

fn is_labeled_grpc<B>(request: &Request<B>) -> bool {
    request.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_may_collide_are_removed() {
        let forged = "x_forwarded_for x_shoal_caller x_http_method content_length x_original_uri x_api_key remote_user a_twin x_guarded";
        let text = "text/plain";
        let grpc = "application/grpc";
        for (sender, media_type, is_upstream, kept, removed) in [
            (Sender::Client, text, true, "user_id app.version x-amz-meta-user_id", "x.shoal.caller x~real_ip client-ip x-original-uri"),
            (Sender::Client, grpc, false, "user_id app.version client-ip x-original-url", "client_ip"),
            (Sender::Client, text, true, "via x-amz-meta-user_id", "x_user"),
            (Sender::Component, grpc, true, "user_id app.version x-original-uri", "x.shoal.caller client-ip"),
            (Sender::TrustedProxy, text, true, "x-amz-meta-user_id client-ip remote-user", "x_user x.user x-original-url"),
            (Sender::TrustedProxy, grpc, false, "x-amz-meta-user_id app.version", "x_user"),
            (Sender::TrustedProxy, grpc, true, "user_id app.version", "x.webauth.user"),
        ] {
            let expected: Vec<&str> = removed.split(' ').chain(forged.split(' ')).collect();
            let request = Request::post("/").header(CONTENT_TYPE, media_type).header("a-twin", "1");
            let request = kept.split(' ').chain(expected.clone()).fold(request, |request, name| request.header(name, "1"));
            let found = spoofable(&request.body(()).unwrap(), sender, is_upstream, |name| name == "x-guarded");
            assert_eq!(found, expected, "{sender:?} {media_type} {is_upstream}");
        }
    }
}
