//! What `shoal doctor` reports about the cluster: exposed revisions from before the upgrade, unreadable revisions, certificates,
//! and old nodes.

use std::collections::BTreeSet;

use api::{time::Time, v1::Finding};
use model::{
    app::{App, RouteTls},
    id::{ObjectId, Timestamp},
    manifest,
    routing::{privacy::Privacy, trigger_paths},
};
use state::{
    AppFeature, AppRecord, Revision, SecretRecord, State,
    command::{OLDEST_PEER_SCHEMA, PRIVATE_BY_DEFAULT_SCHEMA},
};

use crate::{
    acme,
    admission::{parse_revision::ParseRevision, protections::may_share_host},
    version_gate::{pause, unsupported_node},
};

/// What the state does not say about the gateways.
#[derive(Debug, Clone, Default)]
pub struct Gateways {
    /// Whether other machines reach a gateway that would refuse them its `localhost` routes.
    pub have_remote_clients: bool,
    /// A node that can receive no HTTPS request.
    pub without_https: Option<String>,
}

/// The findings about all apps, and then about all nodes.
pub fn all(state: &State, parsed: ParseRevision<'_>, gateways: &Gateways) -> Vec<Finding> {
    let of_apps = state.apps().filter(|record| !record.is_deleting).flat_map(|record| of_app(state, parsed, gateways, record));
    let of_nodes = state.nodes().filter_map(|node| {
        let problem = unsupported_node(state, &node.name, &node.release, node.schema)?;
        Some(Finding { subject: format!("node {}", node.name), message: problem.message, help: problem.help })
    });
    let paused = pause(state).map(|problem| Finding { subject: "cluster".to_owned(), message: problem.message, help: problem.help });
    paused.into_iter().chain(of_apps).chain(of_nodes).chain(open_gateways(state, parsed)).collect()
}

/// The routed hosts whose certificate has expired, or whose first order has failed.
pub fn certificates(
    state: &State,
    parsed: ParseRevision<'_>,
    expiry: impl Fn(&SecretRecord) -> Option<Time>,
    now: Timestamp,
) -> Vec<Finding> {
    let mut found = Vec::new();
    for app in state.apps().filter_map(|record| parsed(state.revision(&record.id, record.routed_revision()?)?)) {
        let mut hosts = BTreeSet::new();
        for (host, tls) in app.routes().filter_map(|(.., route)| Some((&route.host, route.tls.as_ref()?))) {
            let secret = match tls {
                RouteTls::Auto => acme::serving_secret(state, &app.id(), host),
                RouteTls::Secret(tls) => Some(ObjectId { namespace: app.metadata.namespace.clone(), name: tls.secret.clone() }),
            };
            let message = match secret.and_then(|id| expiry(state.secret(&id)?)) {
                Some(end) if end.0 <= now => format!("the certificate of {host} expired at {end}"),
                None if state.acme_failure(host).is_some() => format!("{host} has no certificate, because its order has failed"),
                _ => continue,
            };
            let help = format!("see the cause and the remedy with   shoal why https://{host}/");
            found.extend(hosts.insert(host).then(|| Finding { subject: format!("app {}", app.id()), message, help }));
        }
    }
    found
}

/// The nodes of the previous release, if they pass on requests that an applied app keeps private.
fn open_gateways(state: &State, parsed: ParseRevision<'_>) -> Vec<Finding> {
    let old: Vec<_> = state.nodes().filter(|node| (OLDEST_PEER_SCHEMA..PRIVATE_BY_DEFAULT_SCHEMA).contains(&node.schema)).collect();
    let routed = state.apps().filter(|_| !old.is_empty()).filter_map(|record| state.revision(&record.id, record.routed_revision()?));
    let has_private_routes =
        |app: &App| app.routes().any(|(name, _, route)| !Privacy::of(app, &app.spec.components[name], route).is_empty());
    let Some(app) = routed.filter(|one| !state.is_exempt(one)).filter_map(parsed).find(|app| has_private_routes(app)) else {
        return Vec::new();
    };
    let message = |release: &str| format!("shoal {release} passes on requests that routes keep private, such as those of app {}", app.id());
    let help = || "upgrade this node".to_owned();
    old.into_iter().map(|node| Finding { subject: format!("node {}", node.name), message: message(&node.release), help: help() }).collect()
}

fn of_app(state: &State, parsed: ParseRevision<'_>, gateways: &Gateways, record: &AppRecord) -> Vec<Finding> {
    let finding = |message, help: &str| Finding { subject: format!("app {}", record.id), message, help: help.to_owned() };
    let unreadable = state.revisions(&record.id).filter(|revision| parsed(revision).is_none());
    let mut findings: Vec<Finding> = unreadable
        .map(|revision| finding(format!("this server cannot read {}", revision.number), "upgrade this server, or apply the app again"))
        .collect();
    let help = match state.has_schema(PRIVATE_BY_DEFAULT_SCHEMA) {
        true => "apply its manifest again; `shoal plan` shows what then becomes private",
        false => "upgrade every server, and then apply its manifest again",
    };
    let routed = record.routed_revision().and_then(|number| state.revision(&record.id, number));
    if let Some((revision, app)) = routed.filter(|revision| state.is_exempt(revision)).and_then(|one| Some((one, parsed(one)?))) {
        let exposed = exposures(state, gateways, revision, &app).into_iter();
        findings.extend(exposed.map(|exposure| finding(format!("{} is exposed: {exposure}", revision.number), help)));
    } else if let Some((node, app)) = gateways.without_https.as_ref().and_then(|node| Some((node, parsed(routed?)?))) {
        let help = "start that node with --https or --no-ingress, or list the proxy that terminates TLS in `trustedProxies`";
        let refused = app.routes().find(|(.., route)| route.is_tls_only());
        findings.extend(refused.map(|(.., route)| finding(format!("node {node} has no HTTPS port, and refuses {}", route.host), help)));
    }
    findings
}

/// What the exempt `revision` lets in, and would not let in after another `apply`.
fn exposures(state: &State, gateways: &Gateways, revision: &Revision, app: &App) -> Vec<String> {
    let neighbors =
        state.apps_with(AppFeature::Auth).filter(|other| other.id.namespace == revision.app.namespace && other.id != revision.app);
    let guarding = neighbors.filter_map(|other| state.revision(&other.id, other.wanted)).filter(|other| may_share_host(app, other));
    let below_others = guarding.filter_map(|other| other.frozen.app()).flat_map(|other| manifest::open_below_guards_of(app, &other));
    let mut found: Vec<String> = manifest::harmful_routes(app).into_iter().chain(below_others).map(|problem| problem.message).collect();
    found.extend(
        trigger_paths::hidden_urls(app).into_iter().map(|(_, url)| format!("clients can send POST {url}, the request of a trigger")),
    );
    for (.., route) in app.routes() {
        let name = format!("{}{}", route.host, route.path);
        if route.is_local() && gateways.have_remote_clients {
            found.push(format!("{name} answers other machines"));
        }
        let reason = match &gateways.without_https {
            Some(node) => Some(format!("node {node} has no HTTPS port")),
            None => acme::serves_plain(state, &revision.app, route).then(|| "it has no certificate".to_owned()),
        };
        found.extend(reason.filter(|_| route.is_tls_only()).map(|reason| format!("{name} serves plain HTTP, because {reason}")));
    }
    found.extend(manifest::plain_routes_of_secured_hosts(app).map(|route| format!("{}{} serves plain HTTP", route.host, route.path)));
    found
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::{
        FOUNDER,
        command::{Change, CommandV1, Deploy, NodeFacts, SCHEMA, UpdateNode},
    };

    use super::*;
    use crate::{admission::links::tests::app, views::fixture};

    fn messages(state: &State, gateways: &Gateways) -> Vec<String> {
        all(state, &|revision| revision.frozen.app().map(Arc::new), gateways).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn an_exposed_revision_is_reported_until_it_is_applied_again() {
        let exposed = Gateways { have_remote_clients: true, without_https: Some("one".to_owned()) };
        for (fields, gateways, expected) in [
            ("routes: [{host: a.test}]", &exposed, None),
            ("routes: [{host: a.localhost}]", &Gateways::default(), None),
            ("routes: [{host: a.localhost}]", &exposed, Some("a.localhost/ answers other machines")),
            ("routes: [{host: a.test, https: redirect}]", &Gateways::default(), None),
            ("routes: [{host: a.test, https: redirect}]", &exposed, Some("a.test/ serves plain HTTP, because node one has no HTTPS port")),
            (
                "routes: [{host: a.test}], triggers: {cron: {schedule: '@daily'}}",
                &exposed,
                Some("clients can send POST a.test/, the request of a trigger"),
            ),
        ] {
            let mut state = fixture::founded_with(OLDEST_PEER_SCHEMA);
            let deploy = Change::Deploy(Deploy::of(&app("shop", &format!("web: {{source: 'SOURCE', {fields}}}"))).unwrap());
            fixture::apply(&mut state, fixture::user_command(deploy.clone()));
            fixture::apply_plan(&mut state);
            let facts = NodeFacts { schema: SCHEMA, ..state.node(FOUNDER).unwrap().facts() };
            fixture::apply(&mut state, CommandV1::UpdateNode(UpdateNode { at: Timestamp(1), node: FOUNDER, facts }));
            assert_eq!(messages(&state, gateways), Vec::from_iter(expected.map(|text| format!("r1 is exposed: {text}"))), "{fields}");
            fixture::apply(&mut state, fixture::user_command(deploy));
            let is_refused = expected.is_some_and(|text| text.contains("HTTPS"));
            let refused = Vec::from_iter(is_refused.then_some("node one has no HTTPS port, and refuses a.test"));
            assert_eq!(messages(&state, gateways), refused, "{fields}");
        }
    }

    #[test]
    fn names_a_worker_of_the_previous_release_if_a_route_keeps_something_private() {
        for (host, schema, count) in [("a.test", OLDEST_PEER_SCHEMA, 0), ("a.localhost", OLDEST_PEER_SCHEMA, 1), ("a.localhost", SCHEMA, 0)]
        {
            let mut state = fixture::founded_with(SCHEMA);
            fixture::join(&mut state, fixture::worker("two", 3, schema));
            fixture::apply(&mut state, fixture::deploy("shop", &format!("routes: [{{host: {host}}}]")));
            fixture::apply_plan(&mut state);
            let found = all(&state, &|revision| revision.frozen.app().map(Arc::new), &Gateways::default());
            assert_eq!(found.len(), count, "{host} {schema}: {found:?}");
            assert!(found.iter().all(|one| one.subject == "node two" && one.message.ends_with("those of app shop")), "{found:?}");
        }
    }

    #[test]
    fn names_a_worker_that_is_older_than_the_previous_release() {
        let mut state = fixture::founded_with(SCHEMA);
        fixture::join(&mut state, fixture::worker("two", 3, OLDEST_PEER_SCHEMA));
        fixture::join(&mut state, fixture::worker("three", 4, OLDEST_PEER_SCHEMA - 1));
        let found = messages(&state, &Gateways::default());
        assert!(matches!(found.as_slice(), [only] if only.starts_with("three runs shoal")), "{found:?}");
    }
}
