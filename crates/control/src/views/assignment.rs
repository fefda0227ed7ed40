//! The assignment of one worker, derived from the state, and the difference to what was sent before.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    hash::{DefaultHasher, Hasher},
    sync::Arc,
};

use api::node::{
    AssignedApp, AssignedFile, AssignedPlacement, AssignedProgram, AssignedRoute, AssignedSecret, AssignmentPart, CertificateUse,
    SecretText, SecretUse, Wanted,
};
use model::{
    app::{App, Component, Route},
    id::{AppId, ComponentId, Digest, Generation, Index, Name, NodeId, ObjectId, RevisionNumber},
    object::{TLS_CERTIFICATE, TLS_KEY},
};
use state::{AppRecord, Revision, Rollout, SecretRecord, State, command::SCALE_SCHEMA};
use zeroize::Zeroizing;

use crate::views::limits::ASSIGNMENT_PART_BYTES;

/// What was sent to one worker. Only differences are sent again.
#[derive(Debug, Default)]
pub struct SentAssignment {
    generation: Option<Generation>,
    apps: BTreeMap<AppId, SentApp>,
    in_progress: Option<PartialAssignment>,
}

/// Parsed apps and opened Secrets.
pub trait AssignmentSources {
    /// `None` skips the revision.
    fn app(&self, revision: &Revision) -> Option<Arc<App>>;

    /// The text values of the version `number`, by key.
    fn values(&self, secret: &SecretRecord, number: u64) -> BTreeMap<String, SecretText>;
}

/// Enough to detect a change, without the content.
#[derive(Debug, Clone)]
struct SentApp {
    /// The version of the app's record.
    version: Index,
    /// Of the serialized assignment.
    hash: u64,
    /// Whether the worker has a part of the app.
    is_present: bool,
    references: ReferencedVersions,
}

/// Versions of referenced Configs and Secrets, which change independently of the app.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReferencedVersions {
    configs: Vec<(ObjectId, Option<Index>)>,
    secrets: Vec<(ObjectId, Option<Index>)>,
}

impl ReferencedVersions {
    fn changed(&self, state: &State) -> bool {
        self.configs.iter().any(|(id, version)| state.config(id).map(|record| record.version) != *version)
            || self.secrets.iter().any(|(id, version)| state.secret(id).map(|record| record.version) != *version)
    }

    fn of<'a>(state: &State, id: &AppId, revisions: impl Iterator<Item = &'a Revision>) -> Self {
        let object = |name: &Name| ObjectId { namespace: id.namespace.clone(), name: name.clone() };
        let mut configs = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        for component in revisions.flat_map(|revision| &revision.frozen.spec.components) {
            for id in component.config.iter().map(object) {
                configs.insert(id.clone(), state.config(&id).map(|record| record.version));
            }
            let certificates = component.certificates.iter().map(|wanted| &wanted.secret);
            for id in component.secrets.iter().map(|wanted| &wanted.secret).chain(certificates).map(object) {
                secrets.insert(id.clone(), state.secret(&id).map(|record| record.version));
            }
        }
        Self { configs: configs.into_iter().collect(), secrets: secrets.into_iter().collect() }
    }
}

/// An assignment of which only some apps are sent.
#[derive(Debug)]
struct PartialAssignment {
    state: State,
    after: Option<AppId>,
    begun: bool,
}

impl SentAssignment {
    /// The next part of the assignment for `node`. Finishes a partly sent state first. `None` if the worker is up to
    /// date.
    pub fn next_part(&mut self, state: &State, node: NodeId, sources: &impl AssignmentSources) -> Option<AssignmentPart> {
        let partial = self.in_progress.take().unwrap_or_else(|| PartialAssignment { state: state.clone(), after: None, begun: false });
        let generation = Generation(partial.state.index().0);
        let mut part = AssignmentPart { generation, node, since: self.generation, apps: Vec::new(), gone: Vec::new(), more: false };
        let mut bytes = 0;
        let due = partial.state.apps().filter(|record| partial.after.as_ref().is_none_or(|after| record.id > *after));
        for record in due {
            if self
                .apps
                .get(&record.id)
                .is_some_and(|sent| sent.version == record.status_version && !sent.references.changed(&partial.state))
            {
                continue;
            }
            let app = assigned(&partial.state, node, record, sources);
            let text = Zeroizing::new(serde_json::to_vec(&app).expect("an assignment has string keys only"));
            let there = !app.programs.is_empty() || !app.routes.is_empty() || !app.prepare.is_empty() || app.serving.is_some();
            let named = ReferencedVersions::of(&partial.state, &record.id, partial.state.revisions(&record.id));
            let version = record.status_version;
            let hash = hash(&text);
            let before = self.apps.insert(record.id.clone(), SentApp { version, hash, is_present: there, references: named });
            let was_there = before.as_ref().is_some_and(|before| before.is_present);
            if there && before.is_none_or(|before| before.hash != hash) {
                bytes += text.len();
                part.apps.push(app);
            } else if was_there && !there {
                part.gone.push(record.id.clone());
            }
            if bytes >= ASSIGNMENT_PART_BYTES {
                part.more = true;
                self.in_progress = Some(PartialAssignment { after: Some(record.id.clone()), begun: true, state: partial.state.clone() });
                return Some(part);
            }
        }
        part.gone.extend(self.forget_deleted(&partial.state));
        let news = partial.begun || self.generation.is_none() || !part.apps.is_empty() || !part.gone.is_empty();
        if news {
            self.generation = Some(generation);
        }
        news.then_some(part)
    }

    pub fn has_more_parts(&self) -> bool {
        self.in_progress.is_some()
    }

    /// Removes the apps that `state` no longer has, and returns those that the worker has.
    fn forget_deleted(&mut self, state: &State) -> Vec<AppId> {
        if self.apps.len() == state.apps_count() {
            // All known apps exist in the state.
            return Vec::new();
        }
        let deleted: Vec<_> = self.apps.keys().filter(|app| state.app(app).is_none()).cloned().collect();
        deleted.into_iter().filter(|app| self.apps.remove(app).is_some_and(|sent| sent.is_present)).collect()
    }
}

fn hash(text: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text);
    hasher.finish()
}

fn assigned(state: &State, node: NodeId, record: &AppRecord, sources: &impl AssignmentSources) -> AssignedApp {
    let programs = programs(state, node, &record.id, sources);
    // Every gateway terminates TLS for every route, so all nodes need all certificates.
    let routes = routes(state, node, record, sources);
    let secrets = secrets(state, &record.id, &programs, &routes, sources);
    let prepare = artifacts_to_precompile(state, record, &programs);
    AssignedApp { app: record.id.clone(), programs, routes, secrets, prepare, serving: record.routed_revision() }
}

/// Whether workers without an instance precompile the artifact `digest`.
pub fn is_precompiled(state: &State, digest: &Digest) -> bool {
    state.apps().filter(|record| !record.scale.is_empty()).any(|record| artifacts_to_precompile(state, record, &[]).contains(digest))
}

/// Artifacts of scaled components without an instance among `programs`. A new instance then starts without compiling.
fn artifacts_to_precompile(state: &State, record: &AppRecord, programs: &[AssignedProgram]) -> Vec<Digest> {
    if record.is_deleting {
        return Vec::new();
    }
    // A failed revision is not compiled on other nodes.
    let has_failed = |number: &RevisionNumber| matches!(record.rollout, Rollout::Failed { .. }) && record.serving != Some(*number);
    let revisions = record.active_revisions().filter(|number| !has_failed(number)).filter_map(|number| state.revision(&record.id, number));
    let components = revisions.flat_map(|revision| &revision.frozen.spec.components);
    let scaled = components.filter(|component| record.scaled_replicas(component.name.as_str()).is_some_and(|size| size > 0));
    let digests: BTreeSet<Digest> = scaled.map(|component| component.digest).collect();
    digests.into_iter().filter(|digest| programs.iter().all(|program| program.digest != *digest)).collect()
}

/// Only the values that running programs and routes reference.
fn secrets(
    state: &State,
    app: &AppId,
    programs: &[AssignedProgram],
    routes: &[AssignedRoute],
    sources: &impl AssignmentSources,
) -> Vec<AssignedSecret> {
    let mut needed: BTreeMap<(&Name, u64), BTreeSet<&str>> = BTreeMap::new();
    let running = programs.iter().filter(|program| program.placements.iter().any(|one| one.wanted == Wanted::Run));
    for wanted in running.flat_map(|program| &program.secrets) {
        needed.entry((&wanted.secret, wanted.version)).or_default().insert(&wanted.key);
    }
    for certificate in routes.iter().filter_map(|route| route.certificate.as_ref()) {
        needed.entry((&certificate.secret, certificate.version)).or_default().extend([TLS_CERTIFICATE, TLS_KEY]);
    }
    let values = needed.into_iter().filter_map(|((name, version), keys)| {
        let record = state.secret(&ObjectId { namespace: app.namespace.clone(), name: name.clone() })?;
        let mut values = sources.values(record, version);
        values.retain(|key, _| keys.contains(key.as_str()));
        Some(AssignedSecret { secret: name.clone(), version, values })
    });
    values.collect()
}

fn programs(state: &State, node: NodeId, app: &AppId, sources: &impl AssignmentSources) -> Vec<AssignedProgram> {
    let mut programs: BTreeMap<(ComponentId, RevisionNumber), AssignedProgram> = BTreeMap::new();
    for placement in state.placements_of(app).filter(|placement| placement.node == node) {
        let component = &placement.instance.component;
        let program = match programs.entry((component.clone(), placement.revision)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let revision = state.revision(app, placement.revision);
                match revision.and_then(|revision| program(state, component, revision, sources)) {
                    Some(program) => entry.insert(program),
                    None => continue,
                }
            }
        };
        let wanted = if placement.should_run() { Wanted::Run } else { Wanted::Stop };
        program.placements.push(AssignedPlacement { placement: placement.id, ordinal: placement.instance.ordinal, wanted, moved: false });
    }
    // An idle component books no memory for health checks.
    let has_load = |program: &AssignedProgram| {
        let placements = program.placements.iter().filter_map(|one| state.placement(one.placement));
        placements.filter(|placement| placement.should_run()).any(|placement| !placement.is_parked())
    };
    for program in programs.values_mut().filter(|program| program.health.is_some()) {
        if !has_load(program) {
            program.idle_health = program.health.take().filter(|_| program.trigger.is_some());
        }
    }
    programs.into_values().collect()
}

fn program(state: &State, component: &ComponentId, revision: &Revision, sources: &impl AssignmentSources) -> Option<AssignedProgram> {
    let app = sources.app(revision)?;
    let spec = app.spec.components.get(&component.component)?;
    let files = spec.files.iter().map(|file| Some(AssignedFile { digest: file.source.digest()?, to: file.to.clone() }));
    Some(AssignedProgram {
        component: component.clone(),
        revision: revision.number,
        digest: spec.source.digest()?,
        env: spec.env.clone(),
        config: config(state, &component.app, spec),
        args: spec.args.clone(),
        resources: model::app::Resources { timeout: spec.effective_timeout(), ..spec.resources.clone() },
        reuse: spec.reuse.clone(),
        egress: if state.is_drill() { Default::default() } else { spec.egress.clone() },
        links: spec.links.http.iter().map(|(name, link)| (name.clone(), link.to.of(&component.app))).collect(),
        stores: spec.links.store.keys().cloned().collect(),
        queues: spec.links.queue.keys().cloned().collect(),
        trigger: spec.message_trigger().cloned(),
        files: files.collect::<Option<_>>()?,
        secrets: secret_uses(state, &component.app, spec),
        health: spec.health.clone(),
        idle_health: None,
        placements: Vec::new(),
    })
}

/// `wasi:config/store`: from the component, or from the referenced Config.
fn config(state: &State, app: &AppId, spec: &Component) -> BTreeMap<String, String> {
    let named = spec.config_from.as_ref().map(|name| ObjectId { namespace: app.namespace.clone(), name: name.clone() });
    named.map_or_else(|| spec.config.clone(), |id| state.config(&id).map(|record| record.data.clone()).unwrap_or_default())
}

/// The secrets of a component with their current versions.
fn secret_uses(state: &State, app: &AppId, spec: &Component) -> Vec<SecretUse> {
    let version = |secret: &Name, fixed: Option<u64>| {
        let record = state.secret(&ObjectId { namespace: app.namespace.clone(), name: secret.clone() });
        // Without a version the worker waits for the Secret.
        record.and_then(|record| record.version_of(fixed)).map_or(fixed.unwrap_or(0), |version| version.number)
    };
    let uses = spec.secrets.iter().map(|(name, wanted)| SecretUse {
        name: name.clone(),
        secret: wanted.secret.clone(),
        version: version(&wanted.secret, wanted.version),
        key: wanted.key.clone(),
    });
    uses.collect()
}

/// The routes of the serving revision. A worker that cannot forward requests and missed the rollout keeps the routes of
/// its running revision, for hosts that both revisions have.
fn routes(state: &State, node: NodeId, record: &AppRecord, sources: &impl AssignmentSources) -> Vec<AssignedRoute> {
    let Some(serving) = record.routed_revision() else { return Vec::new() };
    let mut routes = routes_of(state, record, serving, sources);
    if state.node(node).is_some_and(|node| node.schema >= SCALE_SCHEMA) {
        return routes;
    }
    let running = state.placements_of(&record.id).filter(|placement| placement.node == node && placement.should_run());
    let earliest = running.map(|placement| placement.revision).min();
    if let Some(earlier) = earliest.filter(|earliest| *earliest < serving) {
        let mut kept = routes_of(state, record, earlier, sources);
        // Another app may have the released host by now.
        kept.retain(|route| routes.iter().any(|new| new.host == route.host));
        routes.retain(|route| kept.iter().all(|old| old.host != route.host));
        routes.append(&mut kept);
    }
    routes
}

fn routes_of(state: &State, record: &AppRecord, number: RevisionNumber, sources: &impl AssignmentSources) -> Vec<AssignedRoute> {
    let Some(revision) = state.revision(&record.id, number) else { return Vec::new() };
    let Some(app) = sources.app(revision) else { return Vec::new() };
    let certificate = |route: &Route| {
        let secret = route.tls.as_ref()?.secret.clone();
        let found = state.secret(&ObjectId { namespace: record.id.namespace.clone(), name: secret.clone() });
        Some(CertificateUse { version: found.and_then(|found| found.version_of(None))?.number, secret })
    };
    let routes = app.spec.components.iter().flat_map(|(name, component)| {
        let id = record.id.component(name.clone());
        component.routes.iter().map(move |from| AssignedRoute {
            certificate: certificate(from),
            timeout: component.effective_route_timeout(from),
            ..AssignedRoute::of(&id, revision.number, from)
        })
    });
    routes.collect()
}

#[cfg(test)]
mod tests {
    use api::node::AssignmentParts;
    use model::{
        frozen::ScaleV1,
        id::{PlacementId, Timestamp},
    };
    use state::command::{
        Change, CommandV1, DeleteApp, NodeFacts, PlacementPhase, Plan, PlanStep, PutConfig, PutSecret, SealedBytes, SecretKind, UpdateNode,
        UpdateStatus,
    };

    use super::*;
    use crate::views::fixture;

    /// Returns sealed values as plain text.
    struct Plain;

    impl AssignmentSources for Plain {
        fn app(&self, revision: &Revision) -> Option<Arc<App>> {
            serde_json::from_str(&revision.frozen.canonical).ok().map(Arc::new)
        }

        fn values(&self, secret: &SecretRecord, number: u64) -> BTreeMap<String, SecretText> {
            let version = secret.version_of(Some(number)).expect("only existing versions are requested");
            let text = String::from_utf8(version.sealed.0.clone()).expect("text");
            version.keys.iter().map(|key| (key.clone(), SecretText::new(text.clone()))).collect()
        }
    }

    struct Fixture {
        state: State,
        sent: SentAssignment,
        parts: usize,
    }

    impl Fixture {
        fn new() -> Self {
            Self { state: fixture::founded(), sent: SentAssignment::default(), parts: 0 }
        }

        fn apply(&mut self, command: CommandV1) {
            fixture::apply(&mut self.state, command);
            fixture::apply_plan(&mut self.state);
        }

        fn change(&mut self, change: Change) {
            self.apply(fixture::user_command(change));
        }

        fn deploy(&mut self, name: &str, env: &str) {
            self.deploy_with(name, &format!("env: {{A: \"{env}\"}}, routes: [{{host: {name}.test}}]"));
        }

        fn deploy_with(&mut self, name: &str, fields: &str) {
            self.apply(fixture::deploy(name, fields));
        }

        fn put_secret(&mut self, name: &str, kind: SecretKind, keys: &[&str], text: &str) {
            let id = name.parse().expect("an id");
            let keys = keys.iter().map(|key| (*key).to_owned()).collect();
            let sealed = SealedBytes(text.as_bytes().to_vec());
            self.change(Change::PutSecret(PutSecret { id, metadata: Default::default(), kind, keys, sealed, expected_version: None }));
        }

        fn put_config(&mut self, name: &str, value: &str) {
            let id = name.parse().expect("an id");
            let data = [("color".to_owned(), value.to_owned())].into();
            self.change(Change::PutConfig(PutConfig { id, metadata: Default::default(), data, expected_version: None }));
        }

        /// All parts of the next assignment, merged.
        fn send(&mut self) -> Option<AssignmentPart> {
            let mut parts = AssignmentParts::default();
            loop {
                let state = self.state.clone();
                let part = self.sent.next_part(&state, NodeId(1), &Plain)?;
                self.parts += 1;
                if let Some(whole) = parts.add(part) {
                    return Some(whole);
                }
            }
        }
    }

    fn names(part: &AssignmentPart) -> BTreeSet<&str> {
        part.apps.iter().map(|app| app.app.name.as_str()).collect()
    }

    #[test]
    fn sends_full_assignment_then_changes() {
        let mut world = Fixture::new();
        let first = world.send().expect("the first assignment is sent even if it is empty");
        assert_eq!((first.since, first.apps.len()), (None, 0));
        world.deploy("hello", "1");
        world.deploy("other", "1");
        let both = world.send().expect("two new apps");
        assert_eq!((both.since, names(&both)), (Some(first.generation), BTreeSet::from(["hello", "other"])));
        assert_eq!((both.apps[0].programs.len(), both.apps[0].routes.len()), (1, 1));
        assert_eq!(world.send(), None);
        let seen = UpdateStatus { at: Timestamp(1), node: NodeId(1), phases: vec![(PlacementId(1), PlacementPhase::Ready)] };
        world.apply(CommandV1::UpdateStatus(seen));
        assert_eq!(world.send(), None, "a worker gets no changes from its own report");
        world.deploy("hello", "2");
        let changed = world.send().expect("a new revision");
        assert_eq!((changed.since, names(&changed)), (Some(both.generation), BTreeSet::from(["hello"])));
        assert_eq!(changed.apps[0].programs.len(), 2, "the new one beside the old one");
    }

    #[test]
    fn resends_app_when_referenced_values_change() {
        let mut world = Fixture::new();
        world.put_config("colors", "blue");
        world.put_secret("db", SecretKind::Opaque, &["other", "password"], "one");
        world.put_secret("web", SecretKind::Tls, &[TLS_CERTIFICATE, TLS_KEY], "pair");
        world.put_secret("unused", SecretKind::Opaque, &["password"], "unused");
        world.deploy_with(
            "hello",
            "config: {config: colors}, secrets: {PASSWORD: {secret: db, key: password}, FIRST: {secret: db, key: password, version: 1}}, \
             routes: [{host: hello.test, tls: {secret: web}}]",
        );
        world.deploy("other", "1");
        let seen = UpdateStatus { at: Timestamp(1), node: NodeId(1), phases: vec![(PlacementId(1), PlacementPhase::Ready)] };
        world.apply(CommandV1::UpdateStatus(seen));
        let shown = |part: &AssignmentPart| {
            let app = &part.apps[0];
            let uses = app.programs[0].secrets.iter().map(|one| format!("{}={}.{}@{}", one.name, one.secret, one.key, one.version));
            let values = app.secrets.iter().flat_map(|one| {
                one.values.iter().map(move |(key, value)| format!("{}.{key}@{}:{}", one.secret, one.version, value.reveal()))
            });
            let certificates = app.routes.iter().filter_map(|route| route.certificate.as_ref());
            let certificates = certificates.map(|one| format!("tls={}@{}", one.secret, one.version));
            (app.programs[0].config["color"].clone(), uses.chain(values).chain(certificates).collect::<Vec<_>>().join(" "))
        };
        let first = world.send().expect("two apps");
        assert_eq!(
            shown(&first),
            (
                "blue".to_owned(),
                "FIRST=db.password@1 PASSWORD=db.password@1 db.password@1:one web.tls.crt@1:pair web.tls.key@1:pair tls=web@1".to_owned()
            )
        );
        world.put_secret("unused", SecretKind::Opaque, &["password"], "changed");
        assert_eq!(world.send(), None, "the Secret is not referenced");
        world.put_secret("db", SecretKind::Opaque, &["password"], "two");
        let second = world.send().expect("another version");
        assert_eq!(names(&second), BTreeSet::from(["hello"]));
        assert_eq!(
            shown(&second).1,
            "FIRST=db.password@1 PASSWORD=db.password@2 db.password@1:one db.password@2:two web.tls.crt@1:pair web.tls.key@1:pair tls=web@1"
        );
        world.put_config("colors", "green");
        assert_eq!(shown(&world.send().expect("another value")).0, "green");
        assert_eq!(world.send(), None);
    }

    #[test]
    fn old_node_keeps_earlier_routes_until_it_catches_up() {
        let mut world = Fixture::new();
        world.deploy_with("hello", "routes: [{host: both.test, path: /old}, {host: gone.test}]");
        world.deploy_with("hello", "routes: [{host: both.test}, {host: new.test}]");
        let routes = |world: &mut Fixture| {
            let part = world.send().expect("other routes");
            let route = |route: &AssignedRoute| format!("{}{} {}", route.host, route.path, route.revision);
            let routes: BTreeSet<String> = part.apps[0].routes.iter().map(route).collect();
            routes.into_iter().collect::<Vec<_>>().join(", ")
        };
        assert_eq!(routes(&mut world), "both.test/old r1, gone.test/ r1");
        // All other nodes are ready. The rollout does not wait for this one.
        let steps = vec![PlanStep::Serve { app: "hello".parse().expect("an id"), revision: RevisionNumber(2) }];
        world.apply(CommandV1::ApplyPlan(Plan { at: Timestamp(1), based_on: world.state.index(), steps }));
        assert_eq!(routes(&mut world), "both.test/old r1, new.test/ r2");
        let before = world.state.clone();
        let seen = UpdateStatus { at: Timestamp(1), node: NodeId(1), phases: vec![(PlacementId(2), PlacementPhase::Ready)] };
        world.apply(CommandV1::UpdateStatus(seen));
        assert_eq!(routes(&mut world), "both.test/ r2, new.test/ r2");

        // A node that can forward requests switches at once.
        let mut world = Fixture { state: before, sent: SentAssignment::default(), parts: 0 };
        let facts = NodeFacts { schema: SCALE_SCHEMA, ..world.state.node(NodeId(1)).expect("the founder").facts() };
        fixture::apply(&mut world.state, CommandV1::UpdateNode(UpdateNode { at: Timestamp(1), node: NodeId(1), facts }));
        assert_eq!(routes(&mut world), "both.test/ r2, new.test/ r2");
    }

    #[test]
    fn sends_route_certificates_to_every_node() {
        let mut world = Fixture::new();
        world.put_secret("web", SecretKind::Tls, &[TLS_CERTIFICATE, TLS_KEY], "pair");
        world.deploy_with("hello", "routes: [{host: hello.test, tls: {secret: web}}]");
        let steps = vec![PlanStep::Stop { placement: PlacementId(1), why: "moved".into() }];
        let stop = Plan { at: Timestamp(1), based_on: world.state.index(), steps };
        fixture::apply(&mut world.state, CommandV1::ApplyPlan(stop));
        let part = world.send().expect("an app");
        let app = &part.apps[0];
        assert_eq!(app.programs[0].placements[0].wanted, Wanted::Stop);
        assert!(app.routes[0].certificate.is_some());
        assert_eq!(app.secrets[0].values.len(), 2);
    }

    #[test]
    fn precompiles_scaled_components_on_other_nodes() {
        let mut world = Fixture::new();
        world.deploy("hello", "1");
        let app: AppId = "hello".parse().expect("an id");
        let web = state::command::SetScale { app, scale: [("web".parse().expect("a name"), ScaleV1::Fixed { instances: 1 })].into() };
        world.change(Change::SetScale(web));
        let prepared = |world: &mut Fixture| world.send().expect("another assignment").apps[0].prepare.len();
        assert_eq!(prepared(&mut world), 0, "its instance is here");
        let forget = |world: &Fixture| {
            let placement = world.state.placements().next().expect("one").id;
            let steps = vec![PlanStep::Stop { placement, why: "moved".into() }, PlanStep::Forget { placement }];
            CommandV1::ApplyPlan(Plan { at: Timestamp(1), based_on: world.state.index(), steps })
        };
        let forget = forget(&world);
        fixture::apply(&mut world.state, forget);
        assert_eq!(prepared(&mut world), 1);
        let named = world.state.all_revisions().next().expect("one").frozen.spec.components[0].digest;
        assert!(is_precompiled(&world.state, &named), "a server gives it to nodes that run nothing of it");
        assert!(!is_precompiled(&world.state, &Digest([0; 32])));
    }

    #[test]
    fn skips_health_checks_of_idle_components() {
        let mut world = Fixture::new();
        world.deploy_with("hello", "health: {http: {path: /health}}");
        let is_checked = |world: &mut Fixture| world.send().expect("another assignment").apps[0].programs[0].health.is_some();
        assert!(is_checked(&mut world));
        let app: AppId = "hello".parse().expect("an id");
        let web: Name = "web".parse().expect("a name");
        let scale = ScaleV1::Auto { min: 0, max: 2, slots: 70, down_millis: 1, idle_millis: 1 };
        let scale = state::command::SetScale { app: app.clone(), scale: [(web.clone(), scale)].into() };
        fixture::apply(&mut world.state, fixture::user_command(Change::SetScale(scale)));
        let sized = PlanStep::Resize { component: app.component(web), instances: 0, why: "no requests".into() };
        let steps = vec![sized, PlanStep::Park { placement: PlacementId(1) }];
        let idle = Plan { at: Timestamp(1), based_on: world.state.index(), steps };
        fixture::apply(&mut world.state, CommandV1::ApplyPlan(idle));
        assert!(!is_checked(&mut world));
    }

    #[test]
    fn reports_deleted_app_as_gone() {
        let mut world = Fixture::new();
        world.deploy("hello", "1");
        world.send().expect("a new app");
        world.change(Change::DeleteApp(DeleteApp { app: "hello".parse().expect("an id") }));
        let stopping = world.send().expect("its instances stop");
        assert_eq!((stopping.apps[0].routes.len(), stopping.apps[0].programs[0].placements[0].wanted), (0, Wanted::Stop));
        let seen = UpdateStatus { at: Timestamp(1), node: NodeId(1), phases: vec![(PlacementId(1), PlacementPhase::Stopped)] };
        world.apply(CommandV1::UpdateStatus(seen));
        assert!(world.state.app(&"hello".parse().expect("an id")).is_none());
        let gone = world.send().expect("it is gone");
        assert_eq!((gone.apps.len(), gone.gone), (0, vec!["hello".parse().expect("an id")]));
        assert_eq!(world.send(), None);
    }

    #[test]
    fn splits_large_assignment_into_bounded_parts() {
        let mut world = Fixture::new();
        // The maximum size of a manifest value.
        let long = "x".repeat(60_000);
        (0..20).for_each(|number| world.deploy(&format!("app-{number}"), &long));
        let whole = world.send().expect("twenty apps");
        assert_eq!((whole.since, whole.apps.len()), (None, 20));
        assert!((4..=7).contains(&world.parts), "{} parts", world.parts);
    }
}
