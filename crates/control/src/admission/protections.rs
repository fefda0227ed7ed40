//! A protection never ends because a request leaves something out, and a request that removes one is confirmed first.

use std::collections::BTreeSet;

use api::v1::{Effect, ErrorDetail};
use model::{
    Code,
    app::{App, Route},
    id::{AppId, Name, ObjectId},
    manifest::{self, Document},
    object::NamespaceSpec,
    omitted::{LOGINS, Setting},
    problem::Problem,
    routing::{
        protection::{self, Protection},
        replacement, trigger_paths,
    },
};
use state::{AppFeature, Revision, State};

use crate::{acme, admission::documents::ValidatedRequest};

/// Puts the stored values in place of the settings that the Cluster and the Namespaces of `request` omit.
///
/// # Errors
/// E0105 if the Cluster omits its stored `logins`.
pub fn keep_omitted(state: &State, request: &mut ValidatedRequest) -> Result<Vec<Effect>, ErrorDetail> {
    let mut effects = Vec::new();
    for (number, document) in &mut request.values {
        let kept = match document {
            Document::Cluster(cluster) => cluster.omitted.keep(&mut cluster.spec, &state.cluster_spec()),
            Document::Namespace(namespace) => {
                let stored = state.namespace(&namespace.metadata.name).map(|record| record.spec()).unwrap_or_default();
                namespace.omitted.keep(&mut namespace.spec, &stored)
            }
            _ => continue,
        };
        if kept.contains(&LOGINS) {
            let help = "repeat the rules that   shoal get cluster -o yaml   prints, or remove them with   logins: []";
            let problem = Problem::new(Code::E0105, "the Cluster has login rules, and this manifest has no `logins`").at("spec").help(help);
            return Err(ErrorDetail::problems(vec![(*number, problem)]));
        }
        let effect =
            |Setting { path, removal }| Effect::SettingKept { object: name_of(document), field: path.into(), removal: removal.into() };
        effects.extend(kept.into_iter().map(effect));
    }
    Ok(effects)
}

/// The routes without `auth: none` that would take requests away from the `auth` of another app in their namespace. The caller may
/// have no right to read other namespaces.
pub fn open_below_other_apps(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let has_auth = |app: &App| app.routes().any(|(.., route)| route.auth().is_some());
    let requested: BTreeSet<AppId> = request.apps.iter().map(|one| one.app.id()).collect();
    let guarding: Vec<&App> = request.apps.iter().map(|one| &one.app).filter(|app| has_auth(app)).collect();
    let mut problems = Vec::new();
    for (document, app) in request.apps.iter().map(|one| (one.document, &one.app)) {
        let is_neighbor = |id: &AppId| id.namespace == app.metadata.namespace && *id != app.id();
        let mut found: Vec<Problem> =
            guarding.iter().filter(|other| is_neighbor(&other.id())).flat_map(|other| manifest::open_below_guards_of(app, other)).collect();
        let stored: Vec<_> = if has_auth(app) { state.apps().collect() } else { state.apps_with(AppFeature::Auth).collect() };
        let stored = stored.into_iter().filter(|other| is_neighbor(&other.id) && !requested.contains(&other.id) && !other.is_deleting);
        for revision in stored.filter_map(|other| state.revision(&other.id, other.wanted)).filter(|one| may_share_host(app, one)) {
            let Some(other) = revision.frozen.app() else { continue };
            found.extend(manifest::open_below_guards_of(app, &other));
            let in_other =
                |one: Problem| Problem { message: format!("in app `{}`, {}", other.id(), one.message), path: String::new(), ..one };
            found.extend(manifest::open_below_guards_of(&other, app).into_iter().filter(|_| !state.is_exempt(revision)).map(in_other));
        }
        problems.extend(found.into_iter().map(|problem| (document, problem)));
    }
    problems
}

/// The routes without `auth: none` that would end the `auth` of the revision that serves their app.
pub fn open_since_serving(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let mut problems = Vec::new();
    for (document, app) in request.apps.iter().map(|one| (one.document, &one.app)) {
        let routed = state.app(&app.id()).and_then(|record| state.revision(&record.id, record.routed_revision()?));
        let Some((number, serving)) = routed.and_then(|one| Some((one.number, one.frozen.app()?))) else { continue };
        for (name, index, route) in replacement::lost(Protection::Auth, &serving, app).filter(|(.., route)| route.is_open_by_omission()) {
            let message =
                format!("`{}{}` of component `{name}` would be open to anybody, and needs `auth` in {number}", route.host, route.path);
            let problem = Problem::new(Code::E0438, message).at(format!("spec.components.{name}.routes[{index}]"));
            problems.push((document, problem.help("repeat `auth` in this route, or write   auth: none   if anybody may call it")));
        }
    }
    problems
}

/// Whether a route of `app` and a route of `revision` may match the same host.
pub(crate) fn may_share_host(app: &App, revision: &Revision) -> bool {
    let mut hosts = revision.frozen.spec.components.iter().flat_map(|component| &component.routes).map(|route| &route.host);
    hosts.any(|host| app.routes().any(|(.., own)| own.host == *host || own.host.starts_with('*') || host.starts_with('*')))
}

/// What changes in the access to the routes of `apps`, which may take over each other's routes.
pub fn of_routes(before: &State, after: &State, apps: &[AppId]) -> Vec<Effect> {
    let routed = |id: &AppId| before.revision(id, before.app(id)?.routed_revision()?);
    let serving: Vec<&Revision> = apps.iter().filter_map(routed).collect();
    let is_changed = |id: &&AppId| before.app(id).map(|record| record.version) != after.app(id).map(|record| record.version);
    let changed: BTreeSet<&AppId> = apps.iter().filter(is_changed).collect();
    let new: Vec<App> = changed.iter().filter_map(|id| after.revision(id, after.app(id)?.wanted)?.frozen.app()).collect();
    let mut effects = between_apps(before, &changed, &new).effects;
    for record in apps.iter().filter_map(|id| after.app(id)).filter(|new| before.app(&new.id).is_none_or(|old| old.version != new.version))
    {
        let Some((wanted, app)) = after.revision(&record.id, record.wanted).and_then(|one| Some((one, one.frozen.app()?))) else {
            continue;
        };
        // The URLs of triggers that the serving revisions route, with whether clients reach them.
        let mut earlier_urls = Vec::new();
        for (revision, earlier) in
            serving.iter().filter(|one| one.app == record.id || may_share_host(&app, one)).filter_map(|one| Some((one, one.frozen.app()?)))
        {
            for protection in Protection::ALL {
                let routes =
                    replacement::lost(protection, &earlier, &app).map(|(.., route)| format!("the route {}{}", route.host, route.path));
                effects.extend(routes.map(|object| removed(object, protection.field())));
            }
            effects.extend(
                app.routes_bypassing_since(&earlier).map(|route| removed(format!("the route {}{}", route.host, route.path), "next")),
            );
            earlier_urls.extend(trigger_paths::hidden_urls(&earlier).into_iter().map(|(_, url)| (url, before.is_exempt(revision))));
            // Unlike the own path of a new trigger, the path of a route has clients.
            earlier_urls.extend(earlier.routes().map(|(.., route)| (format!("{}{}", route.host, route.path), true)));
            if !before.is_exempt(revision) {
                effects.extend(
                    trigger_paths::uncovered_urls(&earlier, &app).into_iter().map(|url| removed(format!("the path {url}"), "triggers")),
                );
            }
        }
        if routed(&record.id).is_some_and(|serving| before.is_exempt(serving)) && !after.is_exempt(wanted) {
            effects.extend(closed_routes(after, &app));
        }
        for (name, url) in trigger_paths::hidden_urls(&app).into_iter().filter(|_| !after.is_exempt(wanted)) {
            let was_public = earlier_urls.iter().find(|(earlier, _)| *earlier == url).map(|(_, is_public)| *is_public);
            if was_public != Some(false) {
                let component = record.id.component(name.clone());
                effects.insert(Effect::TriggerPathHidden { component, url, was_public: was_public.is_some() });
            }
        }
    }
    effects.into_iter().collect()
}

/// The protections that end if the release of `id` is aborted. `auth` holds from the start of a release, and the others from its switch.
pub fn of_abort(state: &State, id: &AppId) -> Vec<Effect> {
    let revisions = state.app(id).and_then(|record| {
        let [new, old] = [record.wanted, record.fallback()?].map(|number| state.revision(id, number));
        Some((record.serving == Some(record.wanted), new?, old?))
    });
    let Some((has_switched, new, old)) = revisions else { return Vec::new() };
    let Some((aborted, restored)) = new.frozen.app().zip(old.frozen.app()) else { return Vec::new() };
    let of_route = |route: &Route, field| removed(format!("the route {}{}", route.host, route.path), field);
    let mut effects = BTreeSet::new();
    for protection in Protection::ALL.into_iter().filter(|one| has_switched || *one == Protection::Auth) {
        effects.extend(replacement::lost(protection, &aborted, &restored).map(|(.., route)| of_route(route, protection.field())));
    }
    effects.extend(restored.routes_bypassing_since(&aborted).filter(|_| has_switched).map(|route| of_route(route, "next")));
    if has_switched && !state.is_exempt(new) {
        let mut paths = trigger_paths::uncovered_urls(&aborted, &restored);
        if state.is_exempt(old) {
            paths.extend(trigger_paths::hidden_urls(&restored).into_iter().map(|(_, url)| url));
            effects.extend(restored.routes().filter(|(.., route)| route.is_local()).map(|(.., route)| of_route(route, "localhost")));
        }
        effects.extend(paths.into_iter().map(|url| removed(format!("the path {url}"), "triggers")));
    }
    effects.into_iter().collect()
}

#[derive(Default)]
pub(super) struct Losses {
    pub(super) effects: BTreeSet<Effect>,
    /// The hosts that keep a route, and lose their certificate.
    pub(super) uncertified: BTreeSet<String>,
}

/// The requests that lose a protection because they move between the `changed` apps, which become `new`, and the other apps of their
/// namespaces.
pub(super) fn between_apps(before: &State, changed: &BTreeSet<&AppId>, new: &[App]) -> Losses {
    let old: Vec<App> = changed.iter().filter_map(|id| before.revision(id, before.app(id)?.routed_revision()?)?.frozen.app()).collect();
    let hosts: BTreeSet<(&Name, &str)> =
        old.iter().chain(new).flat_map(|app| app.routes().map(|(.., route)| (&app.metadata.namespace, route.host.as_str()))).collect();
    if hosts.is_empty() {
        return Losses::default();
    }
    // A wildcard shares its certificate with the hosts below it.
    let wildcard = |host: &str| format!("*.{}", host.split_once('.').map_or("", |(_, parent)| parent));
    let wildcards: BTreeSet<(&Name, String)> = hosts.iter().map(|(namespace, host)| (*namespace, wildcard(host))).collect();
    let shares_host = |revision: &&Revision| {
        let mut routes = revision.frozen.spec.components.iter().flat_map(|component| &component.routes);
        let namespace = &revision.app.namespace;
        let has = |host: &str| hosts.contains(&(namespace, host));
        routes.any(|route| has(&route.host) || has(&wildcard(&route.host)) || wildcards.contains(&(namespace, route.host.clone())))
    };
    let others = before.apps().filter(|record| !changed.contains(&record.id) && !record.is_deleting);
    let neighbors: Vec<App> = others
        .filter_map(|record| before.revision(&record.id, record.routed_revision()?))
        .filter(shares_host)
        .filter_map(|one| one.frozen.app())
        .collect();
    let shared: BTreeSet<&str> = neighbors.iter().flat_map(App::routes).map(|(.., route)| route.host.as_str()).collect();
    let [earlier, later] = [&old, new].map(|apps| {
        let routes = apps.iter().chain(&neighbors).flat_map(App::routes).map(|(.., route)| route);
        routes.filter(|route| shared.contains(route.host.as_str())).collect::<Vec<_>>()
    });
    let lost = Protection::ALL.into_iter().flat_map(|one| protection::lost_among(one, &earlier, &later).map(move |route| (one, route)));
    let mut lost: Vec<(&str, &Route)> = lost.map(|(protection, route)| (protection.field(), route)).collect();
    // A certificate serves every route of its host.
    let [had, has] = [&old, new].map(|apps| {
        let routes = apps.iter().chain(&neighbors).flat_map(App::routes).map(|(.., route)| route);
        routes.filter(|route| route.tls.is_some()).collect::<Vec<_>>()
    });
    let is_certified = |route: &Route, by: &[&Route]| by.iter().any(|other| other.certifies(&route.host));
    let remaining = new.iter().chain(&neighbors).flat_map(App::routes).map(|(.., route)| route);
    let uncovered: Vec<&Route> =
        remaining.filter(|route| route.tls.is_none() && is_certified(route, &had) && !is_certified(route, &has)).collect();
    lost.extend(uncovered.iter().map(|route| (Protection::Tls.field(), *route)));
    for other in old.iter().chain(&neighbors) {
        for (own, _, guarded) in other.routes().filter(|(own, _, route)| other.middleware(own).next().is_some() && route.redirect.is_none())
        {
            for app in new.iter().chain(&neighbors).filter(|app| app.id() != other.id()) {
                let open = app.routes().filter(|(name, _, route)| route.redirect.is_none() && app.lacks_middleware_of(name, other, own));
                let taking_over = open.filter(|(.., route)| protection::takes_over(&earlier, &later, route, guarded));
                lost.extend(taking_over.map(|(.., route)| ("next", route)));
            }
        }
    }
    Losses {
        effects: lost.into_iter().map(|(field, route)| removed(format!("the route {}{}", route.host, route.path), field)).collect(),
        uncertified: uncovered.into_iter().map(|route| route.host.clone()).collect(),
    }
}

/// The routes of `app` that may answer fewer clients once its exemption has ended.
fn closed_routes<'a>(state: &'a State, app: &'a App) -> impl Iterator<Item = Effect> {
    let is_closed = move |route: &Route| route.is_local() || route.is_tls_only() && acme::serves_plain(state, &app.id(), route);
    let closed = app.routes().map(|(.., route)| route).filter(move |route| is_closed(route));
    closed.map(|route| Effect::RouteClosed { url: format!("{}{}", route.host, route.path), is_local: route.is_local() })
}

/// The protections that the objects of `request` have in `state`, and lose.
pub fn of_objects(state: &State, request: &ValidatedRequest) -> Vec<Effect> {
    let unprotected = request.apps.iter().map(|one| &one.app).filter(|app| !app.metadata.protected);
    let unprotected = unprotected.filter(|app| state.app(&app.id()).is_some_and(|record| record.protected));
    let mut effects: Vec<Effect> = unprotected.map(|app| removed(format!("{} {}", app.kind().singular(), app.id()), "protected")).collect();
    for (_, document) in &request.values {
        let mut fields = match document {
            Document::Namespace(new) => {
                state.namespace(&new.metadata.name).map(|old| lifted_limits(&old.spec(), &new.spec)).unwrap_or_default()
            }
            Document::Cluster(new) => {
                let is_covered = |old: &model::signature::Signer| match old.namespaces.as_slice() {
                    [] => new.spec.signatures.iter().any(|signer| signer.namespaces.is_empty()),
                    named => named.iter().all(|namespace| new.spec.signatures.iter().any(|signer| signer.covers(namespace))),
                };
                Vec::from_iter((!state.cluster_spec().signatures.iter().all(is_covered)).then_some("signatures"))
            }
            _ => Vec::new(),
        };
        fields.extend((is_protected(state, document) && !document.metadata().protected).then_some("protected"));
        effects.extend(fields.into_iter().map(|field| removed(name_of(document), field)));
    }
    effects
}

/// A higher quota or a longer allowlist is a routine change.
fn lifted_limits(old: &NamespaceSpec, new: &NamespaceSpec) -> Vec<&'static str> {
    let limits = |spec: &NamespaceSpec| {
        [
            ("quota.memory", spec.quota.memory.is_some()),
            ("quota.cpu", spec.quota.cpu.is_some()),
            ("quota.instances", spec.quota.instances.is_some()),
            ("quota.apps", spec.quota.apps.is_some()),
            ("hosts", spec.hosts.is_some()),
            ("egress", spec.egress.is_some()),
            ("interfaces", spec.interfaces.is_some()),
        ]
    };
    limits(old)
        .into_iter()
        .zip(limits(new))
        .filter(|((_, was_set), (_, is_set))| *was_set && !is_set)
        .map(|((field, _), _)| field)
        .collect()
}

fn is_protected(state: &State, document: &Document) -> bool {
    let id = id_of(document);
    let stored = match document {
        Document::Config(_) => state.config(&id).map(|record| &record.metadata),
        Document::Secret(_) => state.secret(&id).map(|record| &record.metadata),
        Document::Store(_) => state.store(&id).map(|record| &record.metadata),
        Document::Queue(_) => state.queue(&id).map(|record| &record.metadata),
        Document::Volume(_) => state.volume(&id).map(|record| &record.metadata),
        Document::Namespace(_) => state.namespace(&id.name).map(|record| &record.metadata),
        Document::App(_) | Document::Cluster(_) => None,
    };
    stored.is_some_and(|metadata| metadata.protected)
}

fn id_of(document: &Document) -> ObjectId {
    ObjectId { namespace: document.metadata().namespace.clone(), name: document.metadata().name.clone() }
}

fn name_of(document: &Document) -> String {
    match document {
        Document::Cluster(_) => "the Cluster".to_owned(),
        other => format!("{} {}", other.kind().singular(), id_of(other)),
    }
}

fn removed(object: String, field: &str) -> Effect {
    Effect::ProtectionRemoved { object, field: field.to_owned() }
}
