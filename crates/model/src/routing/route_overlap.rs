//! Which of several routes gets a request, as `gateway::table` decides it, and which requests two routes share. Pure.
//!
//! A *probe* is a route that stands for those of its requests which match nothing narrower.

use crate::routing::{path_pattern, route::Route};

/// The one of `routes` that answers `probe`.
pub fn answering<'a>(routes: impl Iterator<Item = &'a Route>, probe: &Route) -> Option<&'a Route> {
    routes.filter(|route| route.covers(probe)).min_by_key(|route| std::cmp::Reverse(precedence(route, probe)))
}

fn precedence(route: &Route, probe: &Route) -> impl Ord + use<> {
    let host = (!route.host.starts_with('*'), route.host.len());
    let names_method = probe.methods.iter().all(|method| route.methods.contains(method));
    (host, path_pattern::rank(&route.path, route.exact), !route.methods.is_empty(), route.headers.len(), names_method)
}

/// Probes for the requests that match both.
pub fn shared_requests(one: &Route, other: &Route) -> Vec<Route> {
    let host = match () {
        () if one.has_host(&other.host) => &other.host,
        () if other.has_host(&one.host) => &one.host,
        () => return Vec::new(),
    };
    let Some(path) = shared_path(one, other) else { return Vec::new() };
    let headers = one.headers.clone().into_iter().chain(other.headers.clone()).collect();
    let both = Route { host: host.clone(), path, exact: one.exact || other.exact, headers, ..one.clone() };
    let named = one.methods.iter().chain(&other.methods).map(|method| vec![method.clone()]);
    let probes = named.chain([Vec::new()]).map(|methods| Route { methods, ..both.clone() });
    probes.filter(|probe| one.covers(probe) && other.covers(probe)).collect()
}

/// The longer path, with the words of the other in the place of its parameters.
fn shared_path(one: &Route, other: &Route) -> Option<String> {
    let length = |route: &Route| (path_pattern::elements(&route.path).count(), !route.parameters, route.exact);
    let (longer, shorter) = if length(one) >= length(other) { (one, other) } else { (other, one) };
    let mut others = path_pattern::elements(&shorter.path);
    let merged = longer.path.split('/').map(|own| match if own.is_empty() { None } else { others.next() } {
        Some(word) if own.starts_with(':') => Some(word),
        Some(word) if word != own && !word.starts_with(':') => None,
        _ => Some(own),
    });
    Some(merged.collect::<Option<Vec<_>>>()?.join("/"))
}
