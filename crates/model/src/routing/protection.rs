//! The settings of a route that keep requests out. None of them ends because a manifest leaves it out.

use crate::{
    app::App,
    id::Name,
    routing::{
        route::{Https, Route},
        route_overlap::{answering, shared_requests},
        trigger_paths::outer_path,
    },
};

/// A setting of a route that keeps requests out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// `auth`.
    Auth,
    /// The redirect to HTTPS.
    Tls,
    /// `rateLimit`.
    RateLimit,
}

impl Protection {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Auth, Self::Tls, Self::RateLimit];

    /// The field that sets it.
    pub fn field(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Tls => "tls",
            Self::RateLimit => "rateLimit",
        }
    }

    /// The value of its field that removes it.
    pub fn removal(self) -> &'static str {
        if self == Self::Tls { "off" } else { "none" }
    }

    /// Whether `route` has it.
    pub fn is_set(self, route: &Route) -> bool {
        match self {
            Self::Auth => route.auth().is_some(),
            Self::Tls => route.https() == Https::Redirect,
            Self::RateLimit => route.rate_limit.is_some(),
        }
    }

    /// Whether requests reach the component of `route` without it.
    pub fn is_missing(self, route: &Route) -> bool {
        route.redirect.is_none() && !self.is_set(route)
    }
}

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

/// The routes in `after` that lack `protection`, and get requests which have it in `before`.
pub fn lost_among<'a>(protection: Protection, before: &[&'a Route], after: &[&'a Route]) -> impl Iterator<Item = &'a Route> {
    let takes_over = move |route: &Route, earlier: &Route| {
        let moves = |probe: &Route| {
            answering(after.iter().copied(), probe) == Some(route) && answering(before.iter().copied(), probe) == Some(earlier)
        };
        shared_requests(route, earlier).iter().any(moves)
    };
    let unprotected = after.iter().copied().filter(move |route| protection.is_missing(route));
    unprotected.filter(move |route| before.iter().any(|earlier| protection.is_set(earlier) && takes_over(route, earlier)))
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
