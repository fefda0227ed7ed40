//! The settings of a route that keep requests out. None of them ends because a manifest leaves it out.

use crate::routing::{
    route::{Https, Route},
    route_overlap::{answering, shared_requests},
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

/// The routes in `after` that lack `protection`, and get requests which have it in `before`.
pub fn lost_among<'a>(protection: Protection, before: &[&'a Route], after: &[&'a Route]) -> impl Iterator<Item = &'a Route> {
    let unprotected = after.iter().copied().filter(move |route| protection.is_missing(route));
    unprotected.filter(move |route| before.iter().any(|earlier| protection.is_set(earlier) && takes_over(before, after, route, earlier)))
}

/// Whether `route` among `after` gets requests that `earlier` gets among `before`.
pub fn takes_over(before: &[&Route], after: &[&Route], route: &Route, earlier: &Route) -> bool {
    let moves =
        |probe: &Route| answering(after.iter().copied(), probe) == Some(route) && answering(before.iter().copied(), probe) == Some(earlier);
    shared_requests(route, earlier).iter().any(moves)
}
