//! What components of Spin expect of HTTP: headers about their route, and requests to their own app.

use std::collections::BTreeMap;

use http::{HeaderName, HeaderValue, Request, header};
use model::{
    id::Name,
    links::LINK_DOMAIN,
    spin::{RouteMatch, best_match, without_wildcard},
};

use crate::request::Scheme;

/// The host of a request to the guest's own app. One without a host gets it.
pub(super) const SELF_HOST: &str = "self.alt";

/// Replaces the `spin-*` headers of `request`.
pub(crate) fn add_headers<B>(routes: &[String], request: &mut Request<B>, scheme: Scheme) {
    let (uri, headers) = (request.uri().clone(), request.headers_mut());
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let host = text(header::HOST.as_str()).or_else(|| uri.authority().map(|authority| authority.as_str())).unwrap_or("localhost");
    let scheme = if scheme == Scheme::Https { "https" } else { "http" };
    let client = text("x-forwarded-for").and_then(|list| list.rsplit(',').next()?.trim().parse().ok());
    // A call over a link matches no route.
    let found = best_match(routes.iter(), uri.path()).unwrap_or(RouteMatch { route: "/...", parameters: Vec::new(), rest: uri.path() });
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

/// Sends a request to [`SELF_HOST`] over the link of its route. Returns false if the app has no route for it.
pub(super) fn route_to_self<B>(routes: &BTreeMap<String, Name>, request: &mut Request<B>) -> bool {
    let uri = request.uri();
    if routes.is_empty() || uri.host() != Some(SELF_HOST) {
        return true;
    }
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    let link = best_match(routes.keys(), uri.path()).map(|found| &routes[found.route]);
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
        add_headers(&["/users/:user_id/...".to_owned()], &mut request, Scheme::Https);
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
        assert_eq!(sent("http://self.alt/other"), None);
    }
}
