//! Assignments of one worker, as the state changes.

mod own_scope;

use api::node::{AssignmentPart, AssignmentParts, AssignmentPosition};
use model::{
    frozen::ScaleV1,
    id::{PlacementId, Timestamp},
    manifest::Document,
    start::StartRetries,
};
use state::command::{
    Change, CommandV1, DeleteApp, Deploy, PlacementPhase, Plan, PlanStep, PutConfig, PutSecret, SCHEMA, SealedBytes, SecretKind,
    SetAvailability, SetScale, UpdateStatus,
};

use super::*;
use crate::views::{
    assignment_table::AssignmentTable,
    fixture,
    scope::{Audience, Recipients},
    sent_assignment::{SentAssignment, decoded},
};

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
    table: AssignmentTable,
    sent: SentAssignment,
    parts: usize,
}

impl Fixture {
    fn new() -> Self {
        Self { state: fixture::founded(), table: AssignmentTable::default(), sent: new_stream(NodeId(1)), parts: 0 }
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
            self.table.update(&self.state, &Plain);
            let part = decoded(&self.sent.next_part(self.table.snapshot(), &Plain)?);
            self.parts += 1;
            if let Some(whole) = parts.add(part) {
                return Some(whole);
            }
        }
    }
}

fn new_stream(node: NodeId) -> SentAssignment {
    SentAssignment::new(node, AssignmentPosition::default(), Scope::Cluster)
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
    world.apply(CommandV1::UpdateStatus(seen.clone()));
    let done = world.send().expect("the end of the first rollout, after which a restart is not checked");
    assert_eq!(done.apps[0].programs, [AssignedProgram { checks_start: false, start_retries: None, ..both.apps[0].programs[0].clone() }]);
    world.apply(CommandV1::UpdateStatus(UpdateStatus { phases: vec![(PlacementId(1), PlacementPhase::Preparing)], ..seen }));
    assert_eq!(world.send(), None, "a worker gets no other changes from its own report");
    world.deploy("hello", "2");
    let changed = world.send().expect("a new revision");
    assert_eq!((changed.since, names(&changed)), (Some(done.generation), BTreeSet::from(["hello"])));
    assert_eq!(changed.apps[0].programs.len(), 2, "the new one beside the old one");
}

#[test]
fn a_reserve_reaches_the_worker_where_an_older_one_does_not_refuse_it() {
    let mut world = Fixture::new();
    world.deploy_with("sure", "resources: {reserve: 64Mi}");
    let part = world.send().expect("a new app");
    let program = &part.apps[0].programs[0];
    assert_eq!((program.reserve.map(|bytes| bytes.0 >> 20), program.resources.reserve), (Some(64), None));
}

#[test]
fn keep_running_reaches_the_worker_outside_of_reuse() {
    for written in [false, true] {
        let mut world = Fixture { state: fixture::founded_with(SCHEMA), ..Fixture::new() };
        let reuse = format!("{{keepRunning: {written}, sandboxes: 1, maxRequests: 0}}");
        let web = format!("{{source: '{}', reuse: {reuse}, scale: {{replicas: 1}}}}", Digest::of(b"artifact"));
        let spec = format!("{{rollout: {{autoRollback: false}}, components: {{web: {web}}}}}");
        let text = format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: kept}}, spec: {spec}}}");
        let Some(Document::App(app)) = model::manifest::parse(&text, "", &Default::default()).unwrap().pop() else { panic!("an App") };
        world.change(Change::Deploy(Deploy::of(&app).unwrap()));
        let program = &world.send().expect("a new app").apps[0].programs[0];
        assert_eq!(program.keeps_running, written);
        assert!(!serde_json::to_string(&program.reuse).unwrap().contains("keepRunning"), "it has a field of its own");
    }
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

/// Below the schema that records starts they are inferred, with the same results.
#[test]
fn checks_the_start_of_new_revisions_but_not_of_a_scaled_or_serving_revision() {
    for schema in [state::replay::Rule::RecordedStarts.schema() - 1, SCHEMA] {
        let mut world = Fixture { state: fixture::founded_with(schema), ..Fixture::new() };
        let app: AppId = "hello".parse().expect("an id");
        let checked = |world: &Fixture| -> Vec<(u64, StartRetries)> {
            let all =
                programs(&world.state, &world.state.placements().collect::<Vec<_>>(), world.state.app(&app).expect("it exists"), &Plain);
            assert!(all.iter().all(|program| program.checks_start == program.start_retries.is_some()));
            all.iter().filter_map(|program| Some((program.revision.0, program.start_retries?))).collect()
        };
        world.deploy("hello", "1");
        assert_eq!(checked(&world), [(1, StartRetries::Unlimited)]);
        world.deploy("hello", "2");
        assert_eq!(checked(&world), [(1, StartRetries::Paused), (2, StartRetries::Limited)]);
        let phases = vec![(PlacementId(1), PlacementPhase::Ready)];
        world.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(1), node: NodeId(1), phases }));
        assert_eq!(checked(&world), [(2, StartRetries::Limited)]);
        let scale = ScaleV1::Auto { min: 2, max: 2, slots: 70, down_millis: 1, idle_millis: 1 };
        world.change(Change::SetScale(SetScale { app: app.clone(), scale: [("web".parse().expect("a name"), scale)].into() }));
        assert_eq!(checked(&world), [(2, StartRetries::Limited)]);
        world.deploy("hello", "1");
        assert!(checked(&world).iter().all(|(revision, _)| *revision == 2), "the same component has served");
    }
}

#[test]
fn a_component_is_checked_until_it_has_started_even_if_its_sibling_serves() {
    for (ready, expected) in [(&["web"][..], &["api r1", "api r2", "web r2"][..]), (&["api", "web"], &["web r2"])] {
        let mut world = Fixture { state: fixture::founded_with(SCHEMA), ..Fixture::new() };
        let deploy = |version: u8| {
            let components = format!("api: {{source: 'SOURCE'}}, web: {{source: 'SOURCE', env: {{V: '{version}'}}}}");
            Change::Deploy(Deploy::of(&crate::admission::links::tests::app("shop", &components)).expect("it has digests"))
        };
        world.change(deploy(1));
        let started = world.state.placements().filter(|one| ready.contains(&one.instance.component.component.as_str()));
        let phases = started.map(|one| (one.id, PlacementPhase::Ready)).collect();
        world.apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(1), node: NodeId(1), phases }));
        world.change(deploy(2));
        let part = world.send().expect("a new app");
        let checked = part.apps[0].programs.iter().filter(|program| program.checks_start);
        let mut checked: Vec<_> = checked.map(|program| format!("{} {}", program.component.component, program.revision)).collect();
        checked.sort();
        assert_eq!(checked, expected);
    }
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
    world.deploy_with("hello", "health: {http: {path: /health}}, routes: [{host: hello.test}]");
    let scale = [("web".parse().expect("a name"), ScaleV1::Fixed { instances: 1 })].into();
    world.change(Change::SetScale(SetScale { app: "hello".parse().expect("an id"), scale }));
    (0..workers).for_each(|number| fixture::join(&mut world.state, fixture::worker(&format!("w{number}"), 10 + number, SCHEMA)));
    world
}

#[test]
fn spare_nodes_follow_the_nodes_of_a_large_cluster() {
    let mut world = scaled_cluster(7);
    let mut sent: BTreeMap<NodeId, (SentAssignment, bool)> = BTreeMap::new();
    let mut table = AssignmentTable::default();
    let mut spares = |state: &State| {
        table.update(state, &Plain);
        for node in state.nodes() {
            let (sent, prepares) = sent.entry(node.id).or_insert_with(|| (new_stream(node.id), false));
            sent.next_part(table.snapshot(), &Plain)
                .iter()
                .flat_map(|part| decoded(part).apps)
                .for_each(|app| *prepares = !app.prepare.is_empty());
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
fn a_phase_concerns_no_worker_and_a_placement_only_its_own() {
    let mut world = scaled_cluster(12);
    let mut table = AssignmentTable::default();
    let mut audience = |command: Option<CommandV1>, state: &mut State| {
        command.into_iter().for_each(|command| fixture::apply(state, command));
        table.update(state, &Plain)
    };
    let ready = |phase| CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(1), node: NodeId(1), phases: vec![(PlacementId(1), phase)] });
    audience(None, &mut world.state);
    assert_eq!(audience(Some(ready(PlacementPhase::Draining)), &mut world.state), Audience::default());
    let steps = vec![PlanStep::Stop { placement: PlacementId(1), why: "it is surplus".into() }];
    let stop = CommandV1::ApplyPlan(Plan { at: Timestamp(1), based_on: world.state.index(), steps });
    let Recipients::Nodes(nodes) = audience(Some(stop), &mut world.state).cluster else { panic!("no route has changed") };
    // The founder may take the place of a spare.
    assert!(nodes.contains(&NodeId(1)) && nodes.len() <= 2, "{nodes:?}");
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

/// What a worker has, and how it got it.
#[derive(Default)]
struct Follower {
    apps: BTreeMap<AppId, AssignedApp>,
    position: AssignmentPosition,
    complete_assignments: usize,
}

impl Follower {
    fn follow(&mut self, sent: &mut SentAssignment, table: &AssignmentTable) {
        while let Some(part) = sent.next_part(table.snapshot(), &Plain).or_else(|| sent.progress()).as_ref().map(decoded) {
            if part.since.is_none() {
                (self.apps, self.complete_assignments) = (BTreeMap::new(), self.complete_assignments + 1);
            } else {
                assert_eq!(part.since, self.position.since);
            }
            self.position.advance(&part);
            self.apps.retain(|app, _| !part.gone.contains(app));
            self.apps.extend(part.apps.into_iter().map(|app| (app.app.clone(), app)));
        }
    }
}

impl Fixture {
    /// One of the changes that concern assignments. Many are refused, or change nothing.
    fn change_somehow(&mut self, kind: u8, number: u8) {
        let name = format!("app{}", number % 4);
        let (app, node) = (name.parse().expect("an id"), self.state.nodes().nth(usize::from(number) % self.state.worker_count()));
        let node = node.expect("a worker").id;
        let command = match kind {
            0 | 1 => {
                let links =
                    if kind == 0 { String::new() } else { format!(", links: {{http: {{api: {{to: app{}/web}}}}}}", number / 4 % 4) };
                fixture::deploy(&name, &format!("env: {{A: \"{number}\"}}, routes: [{{host: {name}.test, tls: {{secret: web}}}}]{links}"))
            }
            2 => fixture::user_command(Change::DeleteApp(DeleteApp { app })),
            3 => {
                let scale = [("web".parse().expect("a name"), ScaleV1::Fixed { instances: u32::from(number % 5) })].into();
                fixture::user_command(Change::SetScale(SetScale { app, scale }))
            }
            4 => {
                let availability = [Availability::Active, Availability::Cordoned, Availability::Drained][usize::from(number % 3)];
                fixture::user_command(Change::SetAvailability(SetAvailability { node, availability }))
            }
            5 => return self.put_secret("web", SecretKind::Tls, &[TLS_CERTIFICATE, TLS_KEY], &number.to_string()),
            6 => {
                let next = self.state.worker_count() as u8;
                return fixture::join(&mut self.state, fixture::worker(&format!("j{next}"), 100 + next, SCHEMA));
            }
            _ => {
                let phase = |one: &Placement| (one.id, if one.should_run() { PlacementPhase::Ready } else { PlacementPhase::Stopped });
                CommandV1::UpdateStatus(UpdateStatus {
                    at: Timestamp(1),
                    node,
                    phases: self.state.placements_on(node).map(phase).collect(),
                })
            }
        };
        let _ = self.state.apply(Index(self.state.index().0 + 1), &state::Command::V1(command));
        fixture::apply_plan(&mut self.state);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    /// Two servers look at the state at different times. Every worker changes between them, and needs no second complete assignment.
    #[test]
    fn followed_and_resumed_assignments_equal_a_complete_one(steps in proptest::collection::vec((0_u8..9, 0_u8..255, 0_u8..4), 1..40)) {
        let mut world = scaled_cluster(6);
        world.put_secret("web", SecretKind::Tls, &[TLS_CERTIFICATE, TLS_KEY], "first");
        let mut tables = [AssignmentTable::default(), AssignmentTable::default()];
        tables.iter_mut().for_each(|table| drop(table.update(&world.state, &Plain)));
        let mut workers: Vec<_> = world.state.nodes().map(|node| (node.id, new_stream(node.id), Follower::default())).collect();
        let mut server = 0;
        for (kind, number, then) in steps {
            world.change_somehow(kind, number);
            if then == 0 {
                continue;
            }
            server = if then == 1 { 1 - server } else { server };
            let mut fresh = AssignmentTable::default();
            fresh.update(&world.state, &Plain);
            let audience = tables[server].update(&world.state, &Plain);
            for (node, sent, worker) in &mut workers {
                if then == 1 {
                    *sent = SentAssignment::new(*node, worker.position, Scope::Cluster);
                }
                if sent.has_more_parts() || audience.cluster.includes(*node) {
                    worker.follow(sent, &tables[server]);
                }
                let mut expected = Follower::default();
                expected.follow(&mut new_stream(*node), &fresh);
                proptest::prop_assert_eq!((&worker.apps, worker.complete_assignments), (&expected.apps, 1));
            }
        }
    }
}

#[test]
fn resumes_only_from_what_the_server_has_seen() {
    let mut world = Fixture::new();
    world.deploy("hello", "1");
    let early = world.state.index();
    world.deploy("other", "1");
    let now = Index(world.send().expect("an assignment").generation.0);
    let mut resumes = |index: Index| {
        world.sent = SentAssignment::new(
            NodeId(1),
            AssignmentPosition { since: Some(model::id::Generation(index.0)), checked: Some(index) },
            Scope::Cluster,
        );
        world.send().expect("a first line").since.is_some()
    };
    assert!(resumes(now));
    assert!(!resumes(early), "an app may have been deleted before this server started");
    assert!(!resumes(Index(now.0 + 1)), "this server lags");
}

#[test]
fn an_upstream_has_no_artifact_and_older_gateways_get_none_of_its_routes() {
    for auth in ["", ", auth: {apiKeys: {secret: keys}}"] {
        let mut world = Fixture { state: fixture::founded_with(SCHEMA), ..Fixture::new() };
        let web = format!("web: {{upstream: {{targets: ['http://old.example']}}, routes: [{{host: shop.test{auth}}}]}}");
        let app = crate::admission::links::tests::app("shop", &web);
        world.change(Change::Deploy(state::command::Deploy::of(&app).expect("it needs no digest")));
        let record = AppRecord { serving: Some(RevisionNumber(1)), ..world.state.app(&app.id()).expect("it exists").clone() };
        let sent = assigned(&world.state, &record, &world.state.placements().collect::<Vec<_>>(), &[], Scope::Cluster, &Plain)
            .expect("it is placed");
        assert!(world.state.artifacts().is_empty());
        assert!(!sent.programs[0].has_known_targets, "a first revision waits for a target");
        let done = AppRecord { rollout: Rollout::Done, ..record };
        let later = assigned(&world.state, &done, &world.state.placements().collect::<Vec<_>>(), &[], Scope::Cluster, &Plain)
            .expect("it is placed");
        assert!(later.programs[0].has_known_targets);
        let json = serde_json::json!(sent);
        assert_eq!(json["programs"][0]["egress"]["allow"][0], "http://old.example:80");
        assert_eq!(json["routes"][0]["upstream"], true);
        assert_eq!(serde_json::from_value::<AssignedApp>(json).expect("it is read"), sent);
    }
}
