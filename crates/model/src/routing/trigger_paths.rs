//! The paths of triggers. A client reaches such a path only through a route that names it.

use std::collections::BTreeSet;

use crate::{
    app::{App, Component, Route},
    id::Name,
    routing::path::{below, replaced},
};

/// The paths that `route` of `component` must not pass on, as the component receives them. For `/`, this concerns only POST.
pub fn hidden(app: &App, component: &Component, route: &Route) -> Vec<String> {
    // One program often runs twice: with the routes, and with the triggers.
    let is_same_program = |own: &Component, other: &Component| match (own.source.digest(), other.source.digest()) {
        (Some(own), Some(other)) => own == other,
        _ => std::ptr::eq(other, own) || own.upstream.is_none() && own.source == other.source,
    };
    let is_reached = |other: &&Component| app.chain(component).any(|own| is_same_program(own, other));
    let paths =
        app.spec.components.values().filter(is_reached).flat_map(|one| {
            one.cron_triggers().iter().map(|trigger| &trigger.path).chain(one.message_trigger().map(|trigger| &trigger.path))
        });
    let unnamed = paths.filter(|target| route.redirect.is_none() && !names(route, target));
    unnamed.map(|target| without_query(target).to_owned()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The URLs without a scheme that would lead a POST to a [`hidden`] path, each with the component of its route.
pub fn hidden_urls(app: &App) -> Vec<(&Name, String)> {
    let of_route = |(name, _, route): (_, usize, &Route)| {
        let requests = hidden(app, &app.spec.components[name], route).into_iter().filter_map(|path| outer_path(route, &path));
        let probes = requests.map(|path| Route { path, exact: true, methods: vec!["POST".to_owned()], ..route.clone() });
        let reached = probes.filter(|probe| app.route_for(probe) == Some(route));
        reached.map(|probe| (name, format!("{}{}", probe.host, probe.path))).collect::<Vec<_>>()
    };
    app.routes().flat_map(of_route).collect()
}

/// The [`hidden_urls`] of `before` that become public in `after`, because it has the same program without their trigger.
pub fn uncovered_urls(before: &App, after: &App) -> Vec<String> {
    let mut with_triggers = after.clone();
    for (name, component) in &mut with_triggers.spec.components {
        if let Some(earlier) = before.spec.components.get(name).filter(|earlier| earlier.source == component.source) {
            component.triggers.clone_from(&earlier.triggers);
        }
    }
    let [earlier, kept, now] =
        [before, &with_triggers, after].map(|app| hidden_urls(app).into_iter().map(|(_, url)| url).collect::<BTreeSet<_>>());
    kept.into_iter().filter(|url| !url.ends_with('/') && earlier.contains(url) && !now.contains(url)).collect()
}

/// `target` is the path of a trigger with its query. A route without a `path` has `/` too, and a query usually selects one of many
/// handlers of a path. So a route needs `exact` or `auth` to name such a target.
fn names(route: &Route, target: &str) -> bool {
    let (own, path) = (route.rewrite.as_ref().unwrap_or(&route.path), without_query(target));
    let is_shared = path == "/" || path != target;
    below(path, own).is_some_and(|rest| rest.len() <= 1) && (!is_shared || route.exact || route.auth().is_some())
}

fn without_query(target: &str) -> &str {
    target.split_once('?').map_or(target, |(path, _)| path)
}

/// What a client asks `route` for, so that its component sees `path`.
pub(crate) fn outer_path(route: &Route, path: &str) -> Option<String> {
    route.rewrite.as_ref().map_or_else(|| Some(path.to_owned()), |rewrite| replaced(path, rewrite, &route.path, route.exact))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Document, parse};

    #[test]
    fn a_path_is_hidden_unless_a_route_names_it() {
        for (path, routes, expected) in [
            ("/tick", "", &["a.test/tick"][..]),
            ("/tick?all", "auth: none", &["a.test/tick"]),
            ("/tick", "AUTH", &["a.test/tick"]),
            ("/tick", "path: /api, rewrite: /", &["a.test/api/tick"]),
            ("/jobs/tick", "path: /jobs", &["a.test/jobs/tick"]),
            ("/tick", "path: /api", &[]),
            ("/tick", "methods: [GET]", &[]),
            ("/tick", "|path: /tick", &[]),
            ("/tick/", "|AUTH, path: /tick", &[]),
            ("/tick", "path: /run, rewrite: /tick", &[]),
            ("/api?job=purge", "path: /api", &["a.test/api"]),
            ("/api?job=purge", "AUTH, path: /api", &[]),
            ("/api?job=purge", "path: /api|path: /api, exact: true", &[]),
            ("/", "", &["a.test/"]),
            ("/", "auth: none", &["a.test/"]),
            ("/", "AUTH", &[]),
            ("/", "|exact: true", &[]),
        ] {
            let listed = routes.replace("AUTH", "auth: {apiKeys: {secret: keys}}").replace('|', "}, {host: a.test, ");
            let (routed, triggers) =
                (format!("routes: [{{host: a.test, {listed}}}]"), format!("triggers: {{cron: {{schedule: '@daily', path: '{path}'}}}}"));
            for (components, expected) in [
                (format!("web: {{source: a.wasm, {routed}, {triggers}}}"), expected),
                (format!("web: {{source: a.wasm, {routed}}}, jobs: {{source: a.wasm, {triggers}}}"), expected),
                (format!("web: {{source: a.wasm, {routed}}}, jobs: {{source: b.wasm, {triggers}}}"), &[]),
            ] {
                let text =
                    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: a}}, spec: {{components: {{{components}}}}}}}");
                let Some(Document::App(app)) = parse(&text, "", &Default::default()).expect(&text).pop() else { panic!("an App") };
                assert_eq!(hidden_urls(&app).into_iter().map(|(_, url)| url).collect::<Vec<_>>(), expected, "{components}");
            }
        }
    }
}
