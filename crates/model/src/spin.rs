//! `spin`: the routes of a Spin app, and which of them a path matches.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::collections::BTreeMap;

use crate::{
    id::Name,
    kinds::shape::{Shape, record},
    routing::path_pattern,
};

record! {
    /// What a component that was written for Spin expects of its host. `shoal convert` writes it.
    pub SPIN "Spin" as Spin {
        /// Its routes as Spin writes them: `/users/:id/...`. Requests get `spin-path-info` and the other headers from the one that matches.
        "routes": Shape::List(&Shape::Text) => optional routes: Vec<String>,
        /// For requests to its own app, which have no host or the host `self.alt`: the entry of `links.http` for each route of the app.
        "selfRoutes": Shape::Map(&Shape::Name) => optional self_routes: BTreeMap<String, Name>,
    }
}

/// A route that a path matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteMatch<'a> {
    /// As it is written.
    pub route: &'a str,
    /// The value of each `:name`.
    pub parameters: Vec<(&'a str, &'a str)>,
    /// What `/...` has matched, with its slash.
    pub rest: &'a str,
}

/// The link to `component` where a store has its name. `COMPONENT.spin.internal` leads there.
pub fn second_link_name(component: &str) -> String {
    format!("{component}-component")
}

/// `route` as requests spell it.
pub fn encoded(route: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`');
    utf8_percent_encode(route, ESCAPED).to_string()
}

/// `route` without the wildcard at its end, and whether it has one.
pub fn without_wildcard(route: &str) -> (&str, bool) {
    route.strip_suffix("/...").or_else(|| route.strip_suffix("/*")).map_or((route, false), |prefix| (prefix, true))
}

/// The most specific of `routes` that `path` matches: from the left, a word goes before a parameter, and that before the wildcard.
pub fn best_match<'a>(routes: impl Iterator<Item = &'a String>, path: &'a str) -> Option<RouteMatch<'a>> {
    let rank = |found: &RouteMatch<'_>| {
        let (prefix, has_wildcard) = without_wildcard(found.route);
        path_pattern::rank(prefix, !has_wildcard)
    };
    routes.filter_map(|route| matched(route, path)).max_by_key(rank)
}

fn matched<'a>(route: &'a str, path: &'a str) -> Option<RouteMatch<'a>> {
    let ((prefix, has_wildcard), mut rest, mut parameters) = (without_wildcard(route), path, Vec::new());
    for segment in path_pattern::elements(prefix) {
        let after = rest.strip_prefix('/')?;
        let (given, next) = after.split_at(after.find('/').unwrap_or(after.len()));
        match segment.strip_prefix(':') {
            Some(name) if !given.is_empty() => parameters.push((name, given)),
            None if segment == given => {}
            _ => return None,
        }
        rest = next;
    }
    (has_wildcard || matches!(rest, "" | "/")).then_some(RouteMatch { route, parameters, rest: if has_wildcard { rest } else { "" } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_matches() {
        let routes = ["/...", "/", "/users/...", "/users/:id", "/users/me", "/users/:id/files/..."].map(str::to_owned);
        for (path, route, id, rest) in [
            ("/", "/", None, ""),
            ("/usersx/1", "/...", None, "/usersx/1"),
            ("/users", "/users/...", None, ""),
            ("/users/7", "/users/:id", Some("7"), ""),
            ("/users/me/", "/users/me", None, ""),
            ("/users/7/likes", "/users/...", None, "/7/likes"),
            ("/users/me/files/a/b", "/users/:id/files/...", Some("me"), "/a/b"),
        ] {
            let parameters = id.map(|id| ("id", id)).into_iter().collect();
            assert_eq!(best_match(routes.iter(), path), Some(RouteMatch { route, parameters, rest }), "{path}");
        }
        assert_eq!(best_match(routes[1..].iter(), "/other"), None);
    }
}
