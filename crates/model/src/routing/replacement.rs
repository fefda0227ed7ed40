//! Which routes of an earlier form of an app a route stands for, and which protections are lost on the way.

use crate::{
    app::App,
    id::Name,
    routing::{
        protection::{Protection, lost_among},
        route::Route,
        route_overlap::{answering, shared_requests},
        trigger_paths::outer_path,
    },
};

/// What a route replaces if it shares no request with the earlier routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewRoute {
    /// As in another revision, which may add routes.
    ReplacesNone,
    /// As in an overlay, whose list replaces the whole list.
    ReplacesAll,
}

/// The routes of `before` that lead to the handlers which `route` of `component` leads to in `after`. A new host stands for every host
/// that is gone, and components with the same source count as one.
pub fn replaced_routes<'a>(before: &'a App, after: &App, component: &Name, route: &Route, new: NewRoute) -> Vec<&'a Route> {
    let own = &after.spec.components[component];
    let components = before.spec.components.iter();
    let same =
        components.filter(|(name, one)| *name == component || one.upstream.is_none() && own.upstream.is_none() && one.source == own.source);
    let all: Vec<&Route> = same.flat_map(|(_, one)| &one.routes).collect();
    let of_hosts = |is_wanted: &dyn Fn(&str) -> bool| {
        Some(all.iter().copied().filter(|one| is_wanted(&one.host)).collect::<Vec<_>>()).filter(|routes| !routes.is_empty())
    };
    let is_gone = |host: &str| after.routes().all(|(.., kept)| kept.host != host);
    let fallback = || if new == NewRoute::ReplacesAll { all.clone() } else { Vec::new() };
    let candidates = of_hosts(&|host| host == route.host).or_else(|| of_hosts(&is_gone)).unwrap_or_else(fallback);
    // With the path that the component receives.
    let inner = |one: &Route| Route { path: one.rewrite.clone().unwrap_or_else(|| one.path.clone()), rewrite: None, ..one.clone() };
    let inner_routes: Vec<Route> = candidates.iter().map(|one| inner(one)).collect();
    let is_taken_over = |earlier: &Route| {
        shared_requests(&Route { host: earlier.host.clone(), ..inner(route) }, earlier).into_iter().any(|probe| {
            let outer = outer_path(route, &probe.path).map(|path| Route { host: route.host.clone(), path, ..probe.clone() });
            answering(inner_routes.iter(), &probe) == Some(earlier) && outer.is_some_and(|outer| after.route_for(&outer) == Some(route))
        })
    };
    let taken_over: Vec<&Route> = candidates.iter().zip(&inner_routes).filter(|(_, one)| is_taken_over(one)).map(|(one, _)| *one).collect();
    if taken_over.is_empty() && new == NewRoute::ReplacesAll { candidates } else { taken_over }
}

/// The routes of `after` that lack `protection`, and get requests or lead to handlers that have it in `before`, another revision.
pub fn lost<'a>(protection: Protection, before: &'a App, after: &'a App) -> impl Iterator<Item = (&'a Name, usize, &'a Route)> {
    let [earlier, later] = [before, after].map(|app| app.routes().map(|(.., route)| route).collect::<Vec<_>>());
    let taking_over: Vec<&Route> = lost_among(protection, &earlier, &later).collect();
    after.routes().filter(move |(name, _, route)| {
        // A route that stays as it was loses nothing by its host or its `rewrite`.
        let is_new = || before.routes().all(|(.., earlier)| earlier != *route);
        let replaces = || replaced_routes(before, after, name, route, NewRoute::ReplacesNone).into_iter().any(|one| protection.is_set(one));
        taking_over.contains(route) || protection.is_missing(route) && is_new() && replaces()
    })
}
