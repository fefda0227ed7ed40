//! The request headers on which the choice of a route depends. A shared cache must keep the responses of such routes apart.

use std::collections::BTreeSet;

use http::HeaderValue;
use model::routing::path_pattern;

use super::{Route, RouteQuery, RoutingTable};

impl RoutingTable {
    /// The `Vary` value for a request that has taken `route`: the headers of that route, and of the routes that could take its place.
    pub(crate) fn vary(&self, route: &Route, query: RouteQuery<'_>) -> Option<HeaderValue> {
        if self.routes_with_headers == 0 {
            return None;
        }
        let second = self.releases.get(&route.rule.component.app).map(|release| &release.second);
        let hosts = [self].into_iter().chain(second).flat_map(|table| table.hosts(query.host));
        let rivals = hosts.flat_map(|routes| &routes.with_headers).filter(|other| {
            other.matches_method(query.method)
                && path_pattern::matches(&other.rule.path, other.rule.exact, query.path)
                && (other.host_rank(), other.path_rank()) >= (route.host_rank(), route.path_rank())
        });
        let names: BTreeSet<&str> = rivals.flat_map(|other| &other.headers).map(|(name, _)| name.as_str()).collect();
        HeaderValue::try_from(Vec::from_iter(names).join(", ")).ok().filter(|value| !value.is_empty())
    }
}
