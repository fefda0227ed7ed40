//! The health path, which tells an outside load balancer whether this gateway can serve a host now. It is answered only where
//! no route is, and reads nothing but the table in use: neither a leader nor a majority counts. Must never name a component.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};

use crate::{
    host,
    live_table::LiveTable,
    policy::auth::Auth,
    refusal::Refusal,
    table::{Route, RouteMatch, RouteQuery},
};

const PATH: &str = "/.shoal/ready";

/// Names no site (RFC 2606). With it the health path is answered also beside a route for any host.
pub(crate) const HOST: &str = "ready.invalid";

/// The answer to `PATH`, `PATH/HOST` and `PATH/HOST/PATH`; none for another path.
pub(crate) fn answer(live: &LiveTable, is_draining: bool, path: &str, is_hidden: impl Fn(&Route) -> bool) -> Option<Refusal> {
    let asked = path.strip_prefix(PATH).filter(|rest| rest.is_empty() || rest.starts_with('/'))?.trim_start_matches('/');
    let obstacle = match asked {
        _ if is_draining => Some("this node is shutting down".to_owned()),
        "" => None,
        asked => obstacle(live, asked, is_hidden),
    };
    let headers = [(header::CONTENT_TYPE, "text/plain"), (header::CACHE_CONTROL, "no-store"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    let headers: HeaderMap = headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    Some(match obstacle {
        None => Refusal::answer(StatusCode::OK, headers, "ready\n"),
        Some(obstacle) => Refusal::answer(StatusCode::SERVICE_UNAVAILABLE, headers, format!("not ready: {obstacle}\n")),
    })
}

/// A route that has no instance anywhere, or only in a region that the cluster has lost, counts only if no other works: it would take every gateway out, and none is better.
fn obstacle(live: &LiveTable, asked: &str, is_hidden: impl Fn(&Route) -> bool) -> Option<String> {
    let (host, path) = asked.find('/').map_or((asked, ""), |at| asked.split_at(at));
    let Some(host) = host::normalize(host) else { return Some("what follows /.shoal/ready/ is not a host".to_owned()) };
    let mut routes: Vec<&Arc<Route>> = live.table.routes_of(&host).collect();
    if !path.is_empty() {
        let found = live.table.find(RouteQuery { host: &host, path, method: &Method::GET, headers: &HeaderMap::new(), hidden: None });
        routes = if let RouteMatch::Route(route) = found { vec![route] } else { Vec::new() };
    }
    routes.retain(|route| !is_hidden(route));
    if routes.is_empty() {
        return Some("there is no such route".to_owned());
    }
    let lacks_keys = |route: &&Arc<Route>| match route.rule.policy.as_ref().and_then(|policy| policy.auth.as_ref()) {
        Some(Auth::Unavailable) => true,
        Some(Auth::Jwt(auth)) => auth.keys.current().is_none(),
        Some(Auth::ApiKeys(_)) | None => false,
    };
    if routes.iter().any(lacks_keys) {
        return Some("this node does not have the keys that it needs to authenticate callers".to_owned());
    }
    routes.retain(|route| route.rule.policy.as_ref().is_none_or(|policy| policy.spec.redirect.is_none()));
    let endpoints = || routes.iter().map(|route| &live.backend(route).endpoints);
    if let Some(regions) = endpoints().find_map(|endpoints| endpoints.cut_off_regions().filter(|_| !endpoints.are_remotes_silent())) {
        return Some(format!("instances are in regions that this node cannot reach: {}", regions.join(", ")));
    }
    (!routes.is_empty() && !endpoints().any(|endpoints| endpoints.can_serve())).then(|| "no instance is ready".to_owned())
}
