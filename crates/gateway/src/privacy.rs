//! Refuses the requests that match a route, but that its manifest has not made public: other machines at a `localhost` route, the paths
//! of triggers, and plain HTTP. Links pass, because their routes have none of these restrictions.

use std::borrow::Cow;

use http::{HeaderMap, Method, Request, header};
use model::app::Https;

use crate::{
    exchange::Exchange,
    https_redirect::{HTTP_PORT, HTTPS_PORT, Ports},
    policy::readings::{self, Comparison, Pattern},
    protocol::forwarded_headers,
    refusal::{BadRequest, Refusal},
    request::HostAndPath,
    table::Route,
};

/// Whether `route` does not exist for the client of `request`. The events of a socket have passed with its handshake.
pub(crate) fn hides<B>(route: &Route, address: &HostAndPath, request: &Request<B>, exchange: &Exchange) -> bool {
    !address.is_socket
        && (is_out_of_reach(route, request.headers(), exchange) || is_for_trigger(route, request.method(), request.uri().path()))
}

/// Whether `route` is a `localhost` route, and the client is on another machine.
pub(crate) fn is_out_of_reach(route: &Route, headers: &HeaderMap, exchange: &Exchange) -> bool {
    route.rule.privacy.is_local && !is_local(headers, exchange)
}

/// Whether the client is on this machine. Any proxy is believed if it names a remote client, because it may be on this machine itself.
pub(crate) fn is_local(headers: &HeaderMap, exchange: &Exchange) -> bool {
    let mut addresses = [exchange.connection.peer.ip()].into_iter().chain(forwarded_headers::named_clients(headers));
    addresses.all(|address| address.to_canonical().is_loopback())
}

/// Whether the component may take the request for a trigger whose path `route` does not name.
pub(crate) fn is_for_trigger(route: &Route, method: &Method, sent_path: &str) -> bool {
    let is_post = || method.as_str().eq_ignore_ascii_case("POST");
    let mut hidden = route.rule.privacy.trigger_paths.iter().filter(|path| *path != "/" || is_post()).peekable();
    if hidden.peek().is_none() {
        return false;
    }
    let path = readings::with_normal_escapes(route.rewritten(sent_path).map_or(Cow::Borrowed(sent_path), Cow::Owned));
    let Some(forms) = readings::forms(&path) else { return true };
    hidden.any(|path| forms.iter().any(|form| Pattern { path, exact: true, parameters: false }.matches(form, Comparison::LENIENT)))
}

/// Refuses a plain HTTP `request` if `route` requires HTTPS, with a redirect if there is a URL to redirect to.
pub(crate) fn require_https<B>(route: &Route, request: &Request<B>, exchange: &Exchange) -> Result<(), Refusal> {
    let connection = &exchange.connection;
    let is_secure = || connection.tls.is_some() || (connection.peer_trusted && forwarded_headers::is_https(request.headers()));
    if route.rule.https == Https::Both || is_secure() {
        return Ok(());
    }
    let ports = match connection.gateway.ports {
        Some(ports) => ports,
        None if !route.rule.privacy.is_tls_only => return Ok(()),
        None if connection.peer_trusted => Ports { http: HTTP_PORT, https: HTTPS_PORT, advertised: None },
        None => return Err(Refusal::NoHttps),
    };
    let authority = request.headers().get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let location = ports.redirect_location(authority, target).ok_or(BadRequest::NoHost)?;
    Err(Refusal::HttpsOnly { location })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::rule;

    #[test]
    fn every_spelling_of_the_path_of_a_trigger_is_hidden() {
        let route = |trigger: &str, rewrite: Option<&str>| {
            let mut rule = rule("a/web", if rewrite.is_some() { "h/api" } else { "h/" });
            (rule.privacy.trigger_paths, rule.rewrite) = (vec![trigger.to_owned()], rewrite.map(str::to_owned));
            Route { rule, target: 0, methods: Vec::new(), headers: Vec::new(), caller: None }
        };
        for (route, hidden, passed) in [
            (
                route("/cleanup", None),
                &["POST /cleanup", "GET /cleanup", "POST /CLEANUP/", "POST //cleanup", "POST /%63leanup", "POST /cleanup;x"][..],
                &["POST /", "POST /cleanups", "POST /cleanup/7", "GET /a%20b"][..],
            ),
            (route("/cleanup", Some("/")), &["POST /api/cleanup"], &["POST /api"]),
            (route("/", None), &["POST /", "post //"], &["GET /", "POST /orders"]),
        ] {
            for (request, expected) in hidden.iter().map(|one| (one, true)).chain(passed.iter().map(|one| (one, false))) {
                let (method, path) = request.split_once(' ').unwrap();
                assert_eq!(is_for_trigger(&route, &method.parse().unwrap(), path), expected, "{request}");
            }
        }
    }
}
