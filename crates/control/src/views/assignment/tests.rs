//! Assignments of one worker, as the state changes.

use api::node::AssignmentParts;
use model::{
    frozen::ScaleV1,
    id::{PlacementId, Timestamp},
};
use state::command::{
    Change, CommandV1, DeleteApp, NodeFacts, PlacementPhase, Plan, PlanStep, PutConfig, PutSecret, SCHEMA, SealedBytes, SecretKind,
    SetAvailability, SetScale, UpdateNode, UpdateStatus,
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
        let values = app
            .secrets
            .iter()
            .flat_map(|one| one.values.iter().map(move |(key, value)| format!("{}.{key}@{}:{}", one.secret, one.version, value.reveal())));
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
    let web = SetScale { app, scale: [("web".parse().expect("a name"), ScaleV1::Fixed { instances: 1 })].into() };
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
    assert!(is_precompiled(&world.state, NodeId(1), &named), "a server gives it to nodes that run nothing of it");
    assert!(!is_precompiled(&world.state, NodeId(1), &Digest([0; 32])));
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
    let scale = SetScale { app: app.clone(), scale: [(web.clone(), scale)].into() };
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

/// A cluster of this version with `workers` further nodes, in which `hello` has one instance on the founder.
fn scaled_cluster(workers: u8) -> Fixture {
    let mut world = Fixture { state: fixture::founded_with(SCHEMA), ..Fixture::new() };
    world.deploy_with("hello", "health: {http: {path: /health}}");
    let scale = [("web".parse().expect("a name"), ScaleV1::Fixed { instances: 1 })].into();
    world.change(Change::SetScale(SetScale { app: "hello".parse().expect("an id"), scale }));
    (0..workers).for_each(|number| fixture::join(&mut world.state, fixture::worker(&format!("w{number}"), 10 + number, SCHEMA)));
    world
}

#[test]
fn spare_nodes_follow_the_nodes_of_a_large_cluster() {
    let mut world = scaled_cluster(7);
    let mut sent: BTreeMap<NodeId, (SentAssignment, bool)> = BTreeMap::new();
    let mut spares = |state: &State| {
        for node in state.nodes() {
            let (sent, prepares) = sent.entry(node.id).or_default();
            sent.next_part(state, node.id, &Plain).iter().flat_map(|part| &part.apps).for_each(|app| *prepares = !app.prepare.is_empty());
        }
        sent.iter().filter(|(_, (_, prepares))| *prepares).map(|(node, _)| *node).collect::<Vec<_>>()
    };
    assert_eq!(spares(&world.state).len(), 7);
    fixture::join(&mut world.state, fixture::worker("ninth", 30, SCHEMA));
    let two = spares(&world.state);
    assert_eq!(two.len(), 2);
    world.change(Change::SetAvailability(SetAvailability { node: two[0], availability: Availability::Cordoned }));
    let after = spares(&world.state);
    assert!(after.len() == 2 && after.contains(&two[1]) && !after.contains(&two[0]), "{two:?}, then {after:?}");
}

#[test]
fn moved_instance_finishes_its_streams_until_its_node_is_drained() {
    let mut world = scaled_cluster(1);
    let is_patient = |world: &mut Fixture| world.send().expect("another assignment").apps[0].programs[0].placements[0].moved;
    assert!(!is_patient(&mut world));
    let steps = vec![PlanStep::Stop { placement: PlacementId(1), why: "moved to w0: one had 2 instances, w0 had 0".into() }];
    let stop = Plan { at: Timestamp(1), based_on: world.state.index(), steps };
    fixture::apply(&mut world.state, CommandV1::ApplyPlan(stop));
    assert!(is_patient(&mut world));
    fixture::apply(
        &mut world.state,
        fixture::user_command(Change::SetAvailability(SetAvailability { node: NodeId(1), availability: Availability::Drained })),
    );
    assert!(!is_patient(&mut world));
}

#[test]
fn parked_instance_of_a_new_revision_is_health_checked() {
    let mut world = scaled_cluster(0);
    fixture::apply(&mut world.state, fixture::deploy("hello", "health: {http: {path: /other}}"));
    let steps =
        vec![PlanStep::PlaceParked { instance: "hello/web.1".parse().expect("an id"), revision: RevisionNumber(2), node: NodeId(1) }];
    let place = Plan { at: Timestamp(1), based_on: world.state.index(), steps };
    fixture::apply(&mut world.state, CommandV1::ApplyPlan(place));
    let part = world.send().expect("an app");
    assert_eq!(part.apps[0].programs.iter().map(|program| program.health.is_some()).collect::<Vec<_>>(), [true, true]);
}
