//! Refuses requests that a node of an older release cannot support.

use std::collections::BTreeMap;

use inspect::{Handler, Inspection};
use model::{
    Code,
    app::App,
    frozen::{Frozen, ScaleV1},
    id::Name,
    limits::CPU_UNBOOKED_MAX,
    manifest::Document,
    object::Namespace,
    problem::Problem,
    provider::DatabaseUrl,
};
use state::{
    NodeRecord, State,
    command::{EDGE_SCHEMA, OLDEST_PEER_SCHEMA, SCHEMA},
    older_nodes::requirements::{Submitted, requirements},
};

use super::gates::{self, VersionGate};
use crate::admission::documents::ValidatedApp;

/// E0414 for the first field of `checked` that a node does not support. `freeze` returns the revision that would be stored.
pub fn unsupported_app(state: &State, checked: &ValidatedApp, freeze: impl FnOnce() -> Frozen) -> Option<Problem> {
    state.node_below(SCHEMA)?;
    let app = &checked.app;
    if let Some(problem) = app.spec.job.as_ref().and_then(|_| older_node(state, "a Job", gates::JOB)) {
        return Some(problem.at("kind"));
    }
    if let Some(problem) = older_node(state, "`rollout`", gates::ROLLOUT).filter(|_| !app.spec.rollout.is_usual()) {
        return Some(problem.at("spec.rollout"));
    }
    let frozen = freeze();
    let rolls_back_alone = frozen.serves_alone() && frozen.rollout().auto_rollback;
    if let Some(problem) = older_node(state, "`reuse.keepRunning` with `autoRollback`", gates::LONE_ROLLBACK).filter(|_| rolls_back_alone) {
        return Some(problem.at("spec.rollout"));
    }
    frozen.spec.components.iter().find_map(|spec| {
        let facts = checked.inspections.iter().find(|(name, _)| *name == spec.name).and_then(|(_, facts)| facts.as_deref()?.as_ref().ok());
        let submitted = Submitted {
            component: &app.spec.components[&spec.name],
            is_site: facts.is_some_and(Inspection::is_site),
            is_javascript_of_wasi_03: facts
                .is_some_and(|facts| facts.handler == Handler::Http03 && facts.language.as_deref() == Some("JavaScript")),
        };
        requirements(&frozen, spec, Some(submitted))
            .find_map(|one| Some(field_problem(state.node_below(one.schema)?, &spec.name, &one.field)))
    })
}

/// E0414 for a node that is older than the previous release. It would ignore `auth` or a Volume, so it may not join, and gets no
/// assignment.
pub fn unsupported_node(name: &str, release: &str, schema: u32) -> Option<Problem> {
    (schema < OLDEST_PEER_SCHEMA).then(|| {
        let problem = Problem::new(Code::E0414, format!("{name} runs shoal {release}, and this cluster needs 0.5 or later on every node"));
        problem.help(concat!("install shoal ", env!("CARGO_PKG_VERSION"), " on that machine, and start it again"))
    })
}

/// E0414 while a node cannot forward requests.
pub fn unsupported_scale(state: &State, scale: &BTreeMap<Name, ScaleV1>) -> Option<Problem> {
    Some(field_problem(gates::SCALE.older_node(state)?, scale.keys().next()?, "scale"))
}

/// A gateway of 0.2 checks `auth`, and leaves the answer to any cache.
pub fn older_gateway_warning(state: &State, app: &App) -> Option<Problem> {
    let (name, index, _) = app.routes().find(|(.., route)| route.auth().is_some())?;
    let node = state.nodes().find(|node| node.is_worker() && node.schema < state::command::ROUTE_OPTIONS_SCHEMA)?;
    let message = format!("{} runs shoal {} and lets shared caches store responses that require `auth`", node.name, node.release);
    let problem = Problem::new(Code::E0438, message).help("upgrade it, then empty any cache in front of it");
    Some(problem.at(format!("spec.components.{name}.routes[{index}].auth")))
}

/// E0414 while a server cannot read Stores and Queues.
pub fn unsupported_kind(state: &State, document: &Document) -> Option<Problem> {
    let server = gates::DATA.older_node(state)?;
    let message = format!(
        "the {} `{}` needs every server to be new enough, and {} runs shoal {}",
        document.kind(),
        document.metadata().name,
        server.name,
        server.release
    );
    let help = concat!("upgrade every server to shoal ", env!("CARGO_PKG_VERSION"), ", one after the other, then apply it again");
    Some(Problem::new(Code::E0414, message).at("kind").label("newer than a server").help(help))
}

/// E0414 while a node would run a component without its Volume.
pub fn unsupported_volume(state: &State) -> Option<Problem> {
    Some(older_node(state, "a Volume", gates::VOLUME)?.at("kind"))
}

/// E0414 while a server cannot read a provider, or a worker its errors.
pub fn unsupported_provider(state: &State) -> Option<Problem> {
    Some(older_node(state, "`provider`", gates::PROVIDER)?.at("spec.provider"))
}

/// E0414 while a server cannot read the `url` of a provider.
pub fn unsupported_url(state: &State, url: &str) -> Option<Problem> {
    let problem = older_node(state, "this form of `provider.url`", gates::DATABASE_URL)?;
    (!DatabaseUrl::is_basic(url)).then(|| problem.at("spec.provider.url"))
}

/// Whether every node can serve a site by itself.
pub fn serves_sites(state: &State) -> bool {
    state.node_below(EDGE_SCHEMA).is_none()
}

/// E0414 while a node would ignore the Cluster.
pub fn unsupported_cluster(state: &State, spec: &model::cluster::ClusterSpec) -> Option<Problem> {
    let signatures = || older_node(state, "`signatures`", gates::SIGNATURES).filter(|_| !spec.signatures.is_empty());
    let logins = || older_node(state, "`logins`", gates::LOGINS).filter(|_| !spec.logins.is_empty());
    let storage = || older_node(state, "`storage`", gates::STORAGE_LIMIT).filter(|_| spec.storage.is_some());
    older_node(state, "the Cluster", gates::CLUSTER)
        .map(|problem| problem.at("kind"))
        .or_else(|| Some(signatures()?.at("spec.signatures")))
        .or_else(|| Some(logins()?.at("spec.logins")))
        .or_else(|| Some(storage()?.at("spec.storage")))
}

/// E0414 while a server cannot read `limits`.
pub fn unsupported_limits(state: &State, namespace: &Namespace) -> Option<Problem> {
    if namespace.spec.limits.is_empty() || gates::NAMESPACE_LIMITS.older_node(state).is_none() {
        return unsupported_cpu_limit(state, namespace);
    }
    let message = format!("not every server can read `limits` of the Namespace `{}` yet", namespace.metadata.name);
    let help = "upgrade all servers to this server's version of shoal, one at a time, then apply it again";
    Some(Problem::new(Code::E0414, message).at("spec.limits").label("newer than a server").help(help))
}

/// E0414 for `limits.cpu` of a Namespace while its apps would be refused for it.
fn unsupported_cpu_limit(state: &State, namespace: &Namespace) -> Option<Problem> {
    namespace.spec.limits.cpu.filter(|cpu| *cpu != CPU_UNBOOKED_MAX)?;
    Some(older_node(state, "`limits.cpu`", gates::NAMESPACE_CPU)?.at("spec.limits.cpu"))
}

fn field_problem(node: &NodeRecord, component: &Name, field: &str) -> Problem {
    too_old(node, &format!("`{field}` of component `{component}`")).at(format!("spec.components.{component}.{field}"))
}

fn older_node(state: &State, what: &str, gate: VersionGate) -> Option<Problem> {
    gate.older_node(state).map(|node| too_old(node, what))
}

fn too_old(node: &NodeRecord, what: &str) -> Problem {
    let message = format!("{what} needs every node to be new enough, and {} runs shoal {}", node.name, node.release);
    let help = concat!("upgrade every node to shoal ", env!("CARGO_PKG_VERSION"), ", one after the other, then apply it again");
    Problem::new(Code::E0414, message).label("newer than a node").help(help)
}

/// E0414 while a server cannot read the commands that steer a release.
pub fn unsupported_steering(state: &State) -> Option<Problem> {
    let server = gates::STEERING.older_node(state)?;
    let message = format!("controlling a release needs every server to be new enough, and {} runs shoal {}", server.name, server.release);
    Some(
        Problem::new(Code::E0414, message)
            .help("until the upgrade is done a rollout has no stages, and `shoal rollout undo` rolls it back"),
    )
}

/// E0414 while a server cannot read the commands for unknown data.
pub fn unsupported_unknown_data(state: &State) -> Option<Problem> {
    let message = format!("the server {} cannot adopt or discard unknown data yet", gates::UNKNOWN_DATA.older_node(state)?.name);
    Some(Problem::new(Code::E0414, message).help("upgrade all servers to this server's version, one at a time"))
}

/// E0414 while a server would keep a vote among the Stores that it has lost in the control plane.
pub fn unsupported_demotion(state: &State) -> Option<Problem> {
    let server = gates::VOTES.older_node(state)?;
    let message = format!("moving a vote needs every server to be new enough, and {} runs shoal {}", server.name, server.release);
    Some(Problem::new(Code::E0414, message).help(concat!("upgrade every server to shoal ", env!("CARGO_PKG_VERSION"), " first")))
}

#[cfg(test)]
mod tests {
    use state::command::{
        BOOKING_SCHEMA, CRON_SCHEMA, Change, EDGE_SCHEMA, LINKS_SCHEMA, PLACEMENT_SCHEMA, PROVIDER_SCHEMA, REBALANCE_SCHEMA,
        SCHEDULING_SCHEMA, SITE_FILES_SCHEMA, STORE_SCHEMA, UPSTREAM_SCHEMA,
    };

    use super::*;
    use crate::{
        admission::links::tests::{app, cluster},
        views::fixture,
    };

    fn unsupported(state: &State, checked: &ValidatedApp) -> Option<Problem> {
        unsupported_app(state, checked, || crate::admission::change_set::deploy(checked).frozen)
    }

    fn unsupported_field(state: &State, app: &App) -> Option<Problem> {
        unsupported(state, &ValidatedApp { document: 0, app: app.clone(), inspections: Vec::new(), declared_sizes: Vec::new() })
    }

    #[test]
    fn refuses_a_provider_beside_an_old_node() {
        assert_eq!(unsupported_provider(&cluster(PROVIDER_SCHEMA - 1)).map(|problem| problem.code).as_deref(), Some("E0414"));
        assert!(unsupported_provider(&cluster(PROVIDER_SCHEMA)).is_none());
    }

    #[test]
    fn refuses_an_upstream_beside_an_old_node() {
        let app = app("shop", "web: {upstream: {targets: ['http://old.example']}}");
        let code = |schema| unsupported_field(&cluster(schema), &app).map(|problem| problem.code);
        assert_eq!([code(UPSTREAM_SCHEMA - 1), code(UPSTREAM_SCHEMA)], [Some(Code::E0414.into()), None]);
    }

    #[test]
    fn refuses_a_site_and_names_the_node_that_cannot_serve_it() {
        let digest = model::id::Digest::of(b"");
        let files = format!(", files: [{{from: \"{digest}\", to: /www/a.txt}}]");
        for (fields, schema) in [("", EDGE_SCHEMA), (files.as_str(), SITE_FILES_SCHEMA)] {
            let app = app("shop", &format!("web: {{source: \"SOURCE\"{fields}}}"));
            let inspections = vec![("web".parse().expect("a name"), Some(std::sync::Arc::new(Ok(Inspection::of_site(1, digest, true)))))];
            let checked = ValidatedApp { document: 0, app, inspections, declared_sizes: Vec::new() };
            assert!(unsupported(&cluster(schema), &checked).is_none());
            let older = cluster(schema - 1);
            let problem = unsupported(&older, &checked).expect("refused");
            let node = older.node_below(schema).expect("an older node");
            assert!(problem.code == Code::E0414 && problem.message.contains(&format!("{} runs shoal", node.name)), "{problem:?}");
        }
    }

    #[test]
    fn only_a_site_with_files_avoids_an_older_worker_that_joins_later() {
        let digest = model::id::Digest::of(b"");
        let (site, guest) = (Inspection::of_site(1, digest, true), Inspection::from_names(1, digest, None, &[], &[]));
        let files = ", files: [{from: 'SOURCE', to: /www/a.txt}]";
        for (facts, fields, runs_there) in [(&site, files, false), (&site, "", true), (&guest, files, true)] {
            let app = app("shop", &format!("web: {{source: 'SOURCE', scale: {{perNode: true}}{fields}}}"));
            let inspections = vec![("web".parse().expect("a name"), Some(std::sync::Arc::new(Ok(facts.clone()))))];
            let deploy = crate::admission::change_set::deploy(&ValidatedApp { document: 0, app, inspections, declared_sizes: Vec::new() });
            let policy = state::command::NamespacePolicy { interfaces: Some(Vec::new()), ..Default::default() };
            assert!(state::namespace_policy::find_violation(&policy, &deploy.frozen.spec).is_none());
            let mut state = fixture::founded_with(SITE_FILES_SCHEMA);
            fixture::apply(&mut state, fixture::user_command(Change::Deploy(deploy)));
            fixture::join(&mut state, fixture::worker("two", 3, SITE_FILES_SCHEMA - 1));
            fixture::apply_plan(&mut state);
            let older = state.node_named("two").expect("it has joined");
            assert_eq!(state.placements_on(older.id).next().is_some(), runs_there, "{fields}");
        }
    }

    #[test]
    fn refuses_serial_javascript_of_wasi_03_beside_an_old_node() {
        let (new, old) = ("wasi:http/handler@0.3.0", "wasi:http/incoming-handler@0.2.0");
        for (schema, mode, language, export, is_refused) in [
            (BOOKING_SCHEMA - 1, "serial", "JavaScript", new, true),
            (BOOKING_SCHEMA, "serial", "JavaScript", new, false),
            (BOOKING_SCHEMA - 1, "concurrent", "JavaScript", new, false),
            (BOOKING_SCHEMA - 1, "serial", "Rust", new, false),
            (BOOKING_SCHEMA - 1, "serial", "JavaScript", old, false),
        ] {
            let app = app("shop", &format!("web: {{source: \"SOURCE\", reuse: {{mode: {mode}}}}}"));
            let facts = Inspection::from_names(1, model::id::Digest::of(b""), Some(language.to_owned()), &[], &[export.to_owned()]);
            let inspections = vec![("web".parse().expect("a name"), Some(std::sync::Arc::new(Ok(facts))))];
            let checked = ValidatedApp { document: 0, app, inspections, declared_sizes: Vec::new() };
            let code = unsupported(&cluster(schema), &checked).map(|problem| problem.code);
            assert_eq!(code.as_deref(), is_refused.then_some("E0414"), "{schema} {mode} {language} {export}");
        }
    }

    #[test]
    fn refuses_fields_that_an_old_node_cannot_read() {
        let field = |schema: u32, fields: &str| {
            let app = app("shop", &format!("web: {{source: \"SOURCE\", {fields}}}"));
            unsupported_field(&cluster(schema), &app).map(|problem| (problem.code, problem.path))
        };
        let refused = |field: &str| Some(("E0414".to_owned(), format!("spec.components.web.{field}")));
        for (name, fields, schema) in [
            ("links", "links: {http: {api: {to: users/api}}}", LINKS_SCHEMA),
            ("health", "health: {http: {path: /health}}", PLACEMENT_SCHEMA),
            ("placement", "placement: {nodeSelector: {disk: ssd}}", PLACEMENT_SCHEMA),
            ("placement.rebalance", "placement: {rebalance: false}", REBALANCE_SCHEMA),
            ("placement.spread", "placement: {spread: []}", SCHEDULING_SCHEMA),
            ("placement.affinity", "placement: {affinity: [users/api]}", SCHEDULING_SCHEMA),
            ("placement.antiAffinity", "placement: {antiAffinity: [web]}", SCHEDULING_SCHEMA),
            ("placement.tolerations", "placement: {tolerations: [{key: batch}]}", SCHEDULING_SCHEMA),
            ("placement.priority", "placement: {priority: 1}", SCHEDULING_SCHEMA),
            ("resources.cpu", "resources: {cpu: 50m}", SCHEDULING_SCHEMA),
            ("routes[0].tls", "routes: [{host: a.example, tls: auto}]", EDGE_SCHEMA),
            ("routes[0].auth", "routes: [{host: a.example, auth: {apiKeys: {secret: keys}}}]", EDGE_SCHEMA),
            ("routes[0].websocket", "routes: [{host: a.example, websocket: true}]", EDGE_SCHEMA),
            ("links.store", "links: {store: {a: {to: b, bucket: c}}}", STORE_SCHEMA),
            ("triggers.cron", "triggers: {cron: {schedule: '@daily'}}", CRON_SCHEMA),
            ("triggers", "triggers: {messages: {from: a, topic: b}}", STORE_SCHEMA),
            ("egress.allow", "egress: {allow: [\"tcp://db.example:5432\"]}", STORE_SCHEMA),
        ] {
            assert_eq!(field(schema - 1, fields), refused(name));
            assert_eq!(field(schema, fields), None);
        }
        assert_eq!(field(1, "placement: {nodeSelector: {}, spread: [node, zone], priority: 0}"), None, "defaults need no support");
    }
}
