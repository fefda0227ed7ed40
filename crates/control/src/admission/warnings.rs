//! Warnings about valid settings that have no effect, or the wrong one, on this cluster.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Code,
    app::{App, Https, Route},
    manifest,
    problem::Problem,
};

use crate::admission::documents::ValidatedApp;

#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// `HOST:PORT` of API, peer and mesh sockets.
    pub server_sockets: Vec<String>,
    /// Hosts that a TLS gateway has no certificate for, each with the name of the node.
    pub hosts_without_certificate: BTreeMap<String, String>,
}

/// The hosts with `https: redirect` and no certificate in `apps`, which gateways must have certificates for. Skips
/// `*.SUFFIX`: some hosts below it may have one.
pub fn hosts_needing_gateway_certificate(apps: &[ValidatedApp]) -> BTreeSet<&str> {
    let routes = || apps.iter().flat_map(|one| one.app.spec.components.values()).flat_map(|component| &component.routes);
    let named: BTreeSet<&str> = routes().filter(|route| route.tls.is_some()).map(|route| route.host.as_str()).collect();
    let is_named =
        |host: &str| named.contains(host) || host.match_indices('.').any(|(dot, _)| named.contains(&*format!("*{}", &host[dot..])));
    let left = routes().filter(|route| needs_gateway_certificate(route)).map(|route| route.host.as_str());
    left.filter(|host| !host.starts_with('*') && !is_named(host)).collect()
}

pub fn of(app: &App, known: &ClusterFacts) -> Vec<Problem> {
    let mut warnings = manifest::warnings(app, &known.server_sockets);
    let mut warned = BTreeSet::new();
    for (name, component) in &app.spec.components {
        for (index, route) in component.routes.iter().enumerate().filter(|(_, route)| needs_gateway_certificate(route)) {
            let host = &route.host;
            let Some(node) = known.hosts_without_certificate.get(host).filter(|_| warned.insert(host)) else { continue };
            let what = format!("`https: redirect` of `{host}` in `routes` of component `{name}` redirects to HTTPS without a certificate");
            let message = format!("{what}: node {node} has no certificate for this host");
            let help = "name one with   tls: {secret: NAME}   or put it into the --cert-dir of every node";
            warnings.push(Problem::new(Code::E0513, message).at(format!("spec.components.{name}.routes[{index}].https")).help(help));
        }
    }
    warnings
}

/// Warnings about what the artifacts of `checked` import and its manifest does not provide for.
pub fn of_artifacts(checked: &ValidatedApp) -> Vec<Problem> {
    let inspected = checked.inspections.iter().filter_map(|(name, facts)| Some((name, facts.as_deref()?.as_ref().ok()?)));
    let warnings = inspected.flat_map(|(name, inspection)| inspect::warnings::of(inspection, &checked.app.spec.components[name], name));
    // A Job has no requests, so no advice on `reuse` applies to it.
    warnings.filter(|warning| checked.app.spec.job.is_none() || warning.code != Code::E0210).collect()
}

pub fn of_lost_index(component: &model::id::Name) -> Problem {
    let problem = Problem::new(Code::E0213, format!("the site of component `{component}` loses its index.html, and so its home page"));
    problem.at(format!("spec.components.{component}.source")).help("specify the build output directory that contains index.html")
}

fn needs_gateway_certificate(route: &Route) -> bool {
    route.tls.is_none() && route.https() == Https::Redirect
}

/// The rules of `app` that name no component of `state`. They are kept, since it may come later.
pub fn of_placement(state: &state::State, app: &App) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (name, component) in &app.spec.components {
        for (field, targets) in [("affinity", &component.placement.affinity), ("antiAffinity", &component.placement.anti_affinity)] {
            let named = targets.iter().map(|target| target.of(&app.id()));
            for other in named.filter(|other| state.app(&other.app).is_none_or(|record| !record.replicas.contains_key(&other.component))) {
                let problem =
                    Problem::new(Code::E0402, format!("`{field}` of component `{name}` has no effect yet: `{other}` does not exist"));
                warnings
                    .push(problem.at(format!("spec.components.{name}.placement.{field}")).help("correct the name, or apply that app too"));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use model::{
        id::Digest,
        manifest::{Document, parse},
    };

    use super::*;

    fn app(routes: &str) -> ValidatedApp {
        let source = Digest::of(b"artifact");
        let text = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec: {{components: {{web: {{source: \"{source}\", routes: [{routes}]}}}}}}\n"
        );
        let documents = parse(&text, "app.yaml", &Default::default()).expect("a valid manifest");
        let Some(Document::App(app)) = documents.into_iter().next() else { panic!("{text} is an app") };
        ValidatedApp { document: 0, app, inspections: Vec::new(), declared_sizes: Vec::new() }
    }

    #[test]
    fn finds_redirect_hosts_without_certificate() {
        let check = |routes: &str, expected: &[&str]| {
            let apps = [app(routes)];
            assert_eq!(hosts_needing_gateway_certificate(&apps).into_iter().collect::<Vec<_>>(), expected, "{routes}");
        };
        check("{host: a.test}, {host: b.test, https: both}, {host: c.test, tls: {secret: c}}", &[]);
        check(
            "{host: b.test, https: redirect}, {host: a.test, https: redirect}, {host: a.test, path: /x, https: redirect}",
            &["a.test", "b.test"],
        );
        check("{host: \"*.a.test\", https: redirect}", &[]);
        // Another route of the same host has the certificate.
        check("{host: a.test, https: redirect}, {host: a.test, path: /x, tls: {secret: a}}", &[]);
        check("{host: x.y.a.test, https: redirect}, {host: \"*.a.test\", tls: {secret: a}}", &[]);
        check("{host: a.test, https: redirect}, {host: \"*.a.test\", tls: {secret: a}}", &["a.test"]);
    }

    #[test]
    fn warns_once_per_host_about_redirect_without_certificate() {
        let known = ClusterFacts { hosts_without_certificate: [("a.test".to_owned(), "one".to_owned())].into(), ..ClusterFacts::default() };
        let check = |routes: &str, expected: &[&str]| {
            let warnings = of(&app(routes).app, &known);
            assert_eq!(warnings.iter().map(|warning| warning.path.as_str()).collect::<Vec<_>>(), expected, "{routes}");
            assert!(
                warnings.iter().all(|one| one.message.contains("`a.test`") && one.message.contains("node one") && !one.help.is_empty()),
                "{warnings:?}"
            );
        };
        check("{host: a.test}, {host: a.test, path: /x, tls: {secret: a}, https: both}", &[]);
        check("{host: b.test, https: redirect}", &[]);
        let at = "spec.components.web.routes[1].https";
        check("{host: a.test, tls: off}, {host: a.test, path: /x, https: redirect}, {host: a.test, path: /y, https: redirect}", &[at]);
    }
}
