//! A request goes on only while the route that it would take now has its key, or needs none, and has no middleware that the
//! request has missed. A download outlasts the expiry of its token. Pure.

use std::sync::Arc;

use http::Method;
use model::rollout::Split;

use crate::{
    policy::guard::{self, Access},
    table::{Route, RouteMatch, RouteQuery, RoutingTable},
};

/// A request under way.
pub(crate) struct Running<'a> {
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    pub(crate) sent_path: &'a str,
    pub(crate) method: &'a Method,
    /// The one that it has taken. Its headers stand for those of the request, which the component has by now.
    pub(crate) route: &'a Route,
    /// With which it has passed `auth`.
    pub(crate) key: Option<&'a [u8; 32]>,
}

pub(crate) fn goes_on(table: &RoutingTable, Running { host, path, sent_path, method, route, key }: Running<'_>) -> bool {
    let headers = route.headers.iter().cloned().collect();
    let (app, query) = (&route.rule.component.app, RouteQuery { host, path, method, headers: &headers, hidden: None });
    let release = table.releases.get(app);
    let tables = [table].into_iter().chain(release.map(|release| &release.second));
    let found = tables.filter_map(|table| if let RouteMatch::Route(route) = table.find(query) { Some(route) } else { None });
    // Another app may have taken the route with the same keys. Otherwise its routes say nothing about this request.
    let (own, foreign): (Vec<_>, Vec<_>) = found.partition(|route| route.rule.component.app == *app);
    let access = Access { query, sent_path, is_socket: false, overrides: &[] };
    let revision = route.rule.revision;
    // Before the switch, the new revision may do without a middleware.
    let is_tried = release.is_some_and(|release| release.rule.split != Split::Watch && release.rule.new == revision);
    let is_unguarded = !is_tried && table.apps.get(app).is_some_and(|part| part.middleware.unguarded.contains(&revision));
    let other = own.first().filter(|serving| is_unguarded && serving.rule.revision != revision);
    if other.is_some_and(|serving| guard::through_middleware(table, serving, access).rule.behind.is_some()) {
        return false;
    }
    let has_key = |route: &&Arc<Route>| match guard::in_revision(table, guard::through_middleware(table, route, access), access) {
        Ok(guard) => guard?.auth.as_ref().map(|auth| key.is_some_and(|key| !auth.lacks(key))),
        Err(_) => Some(false),
    };
    let verdicts: Vec<bool> = own.iter().filter_map(has_key).collect();
    match verdicts.first() {
        // Without a route no revocation would reach it.
        None if own.is_empty() => key.is_none() || foreign.iter().any(|route| has_key(route) == Some(true)),
        None => true,
        Some(serving) if release.is_some_and(|release| release.rule.split == Split::Watch) => *serving,
        Some(_) => verdicts.contains(&true),
    }
}
