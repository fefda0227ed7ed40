//! What components of Spin expect of HTTP: headers about their route, and requests to their own app.

use std::{borrow::Cow, collections::BTreeMap};

use http::{HeaderName, HeaderValue, Request, header};
use model::{
    id::Name,
    links::LINK_DOMAIN,
    spin::{RouteMatch, best_match, without_wildcard},
};

use crate::request::Scheme;

/// The host of a request to the guest's own app. One without a host gets it.
pub(super) const SELF_HOST: &str = "self.alt";

/// Marks a request that has got its `spin-*` headers in front of a middleware.
const ROUTED_HEADER: HeaderName = HeaderName::from_static("x-shoal-spin");

/// Replaces the `spin-*` headers of `request`, once for a whole chain of middleware.
pub(crate) fn add_headers<B>(routes: &[String], has_next: bool, request: &mut Request<B>, scheme: Scheme) {
    let is_routed = request.headers_mut().remove(ROUTED_HEADER).is_some();
    request.headers_mut().extend(has_next.then(|| (ROUTED_HEADER, HeaderValue::from_static("1"))));
    if !is_routed {
        replace_headers(routes, request, scheme);
    }
}

fn replace_headers<B>(routes: &[String], request: &mut Request<B>, scheme: Scheme) {
    let (uri, headers) = (request.uri().clone(), request.headers_mut());
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let host = text(header::HOST.as_str()).or_else(|| uri.authority().map(|authority| authority.as_str())).unwrap_or("localhost");
    let scheme = if scheme == Scheme::Https { "https" } else { "http" };
    let client = text("x-forwarded-for").and_then(|list| list.rsplit(',').next()?.trim().parse().ok());
    // A call over a link matches no route.
    let path = as_routed(uri.path());
    let found = best_match(routes.iter(), uri.path()).filter(|found| is_route_of(routes, &path, found.route));
    let found = found.or_else(|| best_match(routes.iter(), &path)).unwrap_or(RouteMatch {
        route: "/...",
        parameters: Vec::new(),
        rest: uri.path(),
    });
    let fixed = [
        ("full-url", format!("{scheme}://{host}{}", uri.path_and_query().map_or("/", |target| target.as_str()))),
        ("path-info", found.rest.to_owned()),
        ("matched-route", found.route.to_owned()),
        ("raw-component-route", found.route.to_owned()),
        ("component-route", without_wildcard(found.route).0.to_owned()),
        ("base-path", "/".to_owned()),
        ("client-addr", std::net::SocketAddr::new(client.unwrap_or(std::net::Ipv4Addr::UNSPECIFIED.into()), 0).to_string()),
    ];
    let forged: Vec<HeaderName> = headers.keys().filter(|name| name.as_str().starts_with("spin-path-match-")).cloned().collect();
    for name in forged {
        headers.remove(name);
    }
    let parameters = found.parameters.iter().map(|(name, value)| (format!("path-match-{}", name.replace('_', "-")), (*value).to_owned()));
    for (name, value) in fixed.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(parameters) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(format!("spin-{name}")), HeaderValue::try_from(value.into_bytes())) {
            headers.insert(name, value);
        }
    }
}

/// `path` as the gateway matches it with routes.
fn as_routed(path: &str) -> Cow<'_, str> {
    model::routing::path::normal(path).unwrap_or(path.into())
}

fn is_route_of(routes: &[String], path: &str, route: &str) -> bool {
    best_match(routes.iter(), path).is_some_and(|found| found.route == route)
}

/// Sends a request to [`SELF_HOST`] over the link of its route. Returns false if the app has no route for it.
pub(super) fn route_to_self<B>(routes: &BTreeMap<String, Name>, request: &mut Request<B>) -> bool {
    let uri = request.uri();
    if routes.is_empty() || uri.host() != Some(SELF_HOST) {
        return true;
    }
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    let link = best_match(routes.keys(), &as_routed(uri.path())).map(|found| &routes[found.route]);
    let linked = link.and_then(|link| format!("http://{link}.{LINK_DOMAIN}{target}").parse().ok());
    linked.map(|linked| *request.uri_mut() = linked).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_describe_the_route_and_cannot_be_forged() {
        let request = Request::get("/users/7/a?b").header("host", "shop.example").header("x-forwarded-for", "1.1.1.1, ::1");
        let mut request = request.header("spin-path-info", "/x").header("spin-path-match-role", "admin").body(()).expect("a request");
        replace_headers(&["/users/:user_id/...".to_owned()], &mut request, Scheme::Https);
        let value = |name: &str| request.headers().get(format!("spin-{name}")).map_or("none", |value| value.to_str().expect("text"));
        assert_eq!(
            ["full-url", "path-info", "component-route", "client-addr", "path-match-user-id", "path-match-role"].map(value),
            ["https://shop.example/users/7/a?b", "/a", "/users/:user_id", "[::1]:0", "7", "none"]
        );
    }

    #[test]
    fn requests_to_the_own_app_take_the_link_of_their_route() {
        let routes = BTreeMap::from([("/api/...".to_owned(), "api".parse().expect("a name"))]);
        let sent = |url: &str| {
            let mut request = Request::get(url).body(()).expect("a request");
            route_to_self(&routes, &mut request).then(|| request.uri().to_string())
        };
        assert_eq!(sent("https://self.alt/api/a?b").as_deref(), Some("http://api.internal/api/a?b"));
        assert_eq!(sent("https://shop.example/api").as_deref(), Some("https://shop.example/api"));
        assert_eq!(sent("http://self.alt//%61pi/a").as_deref(), Some("http://api.internal//%61pi/a"));
        assert_eq!(sent("http://self.alt/other"), None);
    }

    #[test]
    fn a_component_gets_the_headers_that_its_middleware_has_got() {
        let (routes, mut request) = (["/users/:id".to_owned()], Request::get("/users/7").body(()).expect("a request"));
        add_headers(&routes, true, &mut request, Scheme::Https);
        *request.uri_mut() = "/profile".parse().expect("a path");
        add_headers(&routes, false, &mut request, Scheme::Https);
        assert_eq!(request.headers()["spin-path-match-id"], "7");
        assert!(!request.headers().contains_key(ROUTED_HEADER));
    }
}
