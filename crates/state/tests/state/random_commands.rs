//! Random commands: invariants hold, replicas agree, and nothing panics.

use std::collections::BTreeMap;

use model::id::{Index, InstanceId, NodeId, PlacementId, RevisionNumber, Timestamp};
use proptest::prelude::*;
use state::{
    Applied, Command, Compacted, ObjectKey, Op, Refused, State,
    command::{
        ApiRole, Change, CommandV1, ConfirmAuthority, CreateApiToken, CreateJoinToken, DeleteApp, DeleteNamespace, DeleteObject, Join,
        NamespacePolicy, NodeEvent, NodeEventKind, NodeFacts, NodeKeys, NodeRole, ObjectMetadata, PlacementPhase, Plan, PlanStep,
        PutConfig, PutLimits, PutNamespace, PutSecret, RecordEvents, ReleaseResult, ReleaseStep, RemoveNode, ReportStateHash,
        RevokeApiToken, RevokeJoinToken, RotateAuthority, RotationPhase, SCHEMA, SealedBytes, SecretKind, Stage, SteerAction, SteerRollout,
        Undo, UpdateNode, UpdateStatus, UserCommand,
    },
    limits,
};

use crate::support::{self, TestApp, Uses, route};

fn app() -> impl Strategy<Value = String> {
    prop_oneof![Just("hello".to_owned()), Just("team/hello".to_owned()), Just("drones".to_owned())]
}

fn instance() -> impl Strategy<Value = InstanceId> {
    let component = prop_oneof![5 => Just("web"), 1 => Just("db")];
    (app(), component, 0..4u32).prop_map(|(app, component, ordinal)| {
        let component = support::app(&app).component(component.parse().expect("a name"));
        InstanceId { component, ordinal }
    })
}

fn revision() -> impl Strategy<Value = RevisionNumber> {
    (0..6u64).prop_map(RevisionNumber)
}

fn placement() -> impl Strategy<Value = PlacementId> {
    (0..12u64).prop_map(PlacementId)
}

fn node() -> impl Strategy<Value = NodeId> {
    (0..9u64).prop_map(NodeId)
}

pub fn phase() -> impl Strategy<Value = PlacementPhase> {
    prop_oneof![
        1 => Just(PlacementPhase::Preparing),
        3 => Just(PlacementPhase::Ready),
        1 => Just(PlacementPhase::Draining),
        1 => Just(PlacementPhase::Stopped),
        1 => Just(PlacementPhase::Failed { code: "E0301".into(), message: "no".into() }),
    ]
}

fn step() -> impl Strategy<Value = PlanStep> {
    let app = || app().prop_map(|id| support::app(&id));
    prop_oneof![
        4 => (instance(), revision(), node()).prop_map(|(instance, revision, node)| PlanStep::Place { instance, revision, node }),
        1 => (instance(), revision(), node()).prop_map(|(instance, revision, node)| PlanStep::PlaceParked { instance, revision, node }),
        1 => placement().prop_map(|placement| PlanStep::Book { placement }),
        1 => placement().prop_map(|placement| PlanStep::Unbook { placement }),
        2 => placement().prop_map(|placement| PlanStep::Stop { placement, why: "why".into() }),
        2 => (app(), revision()).prop_map(|(app, revision)| PlanStep::Serve { app, revision }),
        1 => (app(), revision()).prop_map(|(app, revision)| PlanStep::FailRollout { app, revision, code: "E".into(), message: "m".repeat(3_000) }),
        2 => placement().prop_map(|placement| PlanStep::Forget { placement }),
        1 => instance().prop_map(|instance| PlanStep::MarkPending { instance, reason: "room".into() }),
        1 => instance().prop_map(|instance| PlanStep::ClearPending { instance }),
        1 => (app(), revision()).prop_map(|(app, revision)| PlanStep::CompleteRollout { app, revision }),
        1 => prop::collection::vec((app(), revision()), 0..3).prop_map(|revisions| PlanStep::ServeTogether { revisions }),
        1 => placement().prop_map(|placement| PlanStep::ParkStandby { placement }),
        8 => (app(), revision(), prop_oneof![3 => Just(0), 1 => 0..60u64], release_step())
            .prop_map(|(app, revision, expected, step)| PlanStep::Release { app, revision, expected: Index(expected), step }),
    ]
}

pub fn release_step() -> impl Strategy<Value = ReleaseStep> {
    let result = ReleaseResult { previous: RevisionNumber(1), components: Vec::new(), failure: None };
    let enter = |stage| ReleaseStep::Enter { stage, preview: "p".into(), message: "m".into() };
    prop::sample::select(vec![
        enter(Stage::Trial),
        enter(Stage::Step(1)),
        enter(Stage::Watch { standby: RevisionNumber(9) }),
        ReleaseStep::Watch,
        ReleaseStep::Watch,
        ReleaseStep::Alarm { message: "m".into() },
        ReleaseStep::End { result: result.clone(), message: "m".into() },
        ReleaseStep::RollBack { result, code: "E0435".into(), message: "m".into() },
    ])
}

fn uses() -> impl Strategy<Value = Uses> {
    let secrets = prop::collection::vec(("[xy]", "[kl]", prop::option::of(1..4u64)), 0..2);
    let some = (prop::option::of("[xy]"), secrets, prop::collection::vec("[xy]", 0..2), any::<bool>());
    let some = some.prop_map(|(config, secrets, certificates, outside)| {
        let egress = if outside { vec!["https://a.test".to_owned()] } else { vec![] };
        Uses { config, secrets, certificates, egress, imports: vec![] }
    });
    prop_oneof![2 => Just(Uses::default()), 1 => some]
}

/// Changes of objects that apps refer to.
fn values() -> impl Strategy<Value = Change> {
    let id = || ("(team/)?[xy]").prop_map(|id| support::object(&id));
    let expected_version = || prop_oneof![6 => Just(None), 1 => (0..20u64).prop_map(|index| Some(Index(index)))];
    let metadata = || prop::bool::weighted(0.1).prop_map(|protected| ObjectMetadata { protected, ..ObjectMetadata::default() });
    let data = prop::collection::btree_map("[kl]", prop_oneof![9 => "[ab]", 1 => Just("v".repeat(70_000))], 0..3);
    let kind = prop_oneof![3 => Just(SecretKind::Opaque), 2 => Just(SecretKind::Tls)];
    let sealed = prop_oneof![9 => Just(10), 1 => Just(100_000)].prop_map(|size| SealedBytes(vec![1; size]));
    let hosts = prop::option::of(Just(vec!["h0.test".to_owned(), "h1.test".to_owned()]));
    let policy = (hosts, prop::option::of(0..3u64)).prop_map(|(hosts, apps)| NamespacePolicy { hosts, apps, ..NamespacePolicy::default() });
    let space = || prop_oneof![Just("team"), Just("default")].prop_map(support::name);
    prop_oneof![
        4 => (id(), prop::option::of(metadata()), data, expected_version())
            .prop_map(|(id, metadata, data, expected_version)| Change::PutConfig(PutConfig { id, metadata, data, expected_version })),
        2 => (id(), expected_version()).prop_map(|(id, expected_version)| Change::DeleteConfig(DeleteObject { id, expected_version })),
        6 => (id(), prop::option::of(metadata()), kind, prop::collection::btree_set("[kl]", 0..3), sealed, expected_version()).prop_map(
            |(id, metadata, kind, keys, sealed, expected_version)| {
                Change::PutSecret(PutSecret { id, metadata, kind, keys, sealed, expected_version })
            }
        ),
        2 => (id(), expected_version()).prop_map(|(id, expected_version)| Change::DeleteSecret(DeleteObject { id, expected_version })),
        2 => (space(), metadata(), policy, expected_version(), prop::option::of(prop_oneof![9 => "[ab]", 1 => Just("l".repeat(3_000))])).prop_map(
            |(name, metadata, policy, expected_version, limits)| {
                let put = PutNamespace { name, metadata, policy, expected_version };
                match limits {
                    Some(limits) => Change::PutLimits(PutLimits { put, limits }),
                    None => Change::PutNamespace(put),
                }
            }
        ),
        1 => (space(), expected_version())
            .prop_map(|(name, expected_version)| Change::DeleteNamespace(DeleteNamespace { name, expected_version })),
    ]
}

fn test_app() -> impl Strategy<Value = TestApp> {
    let routes = prop::collection::vec((0..3u8, 0..2u8), 0..3)
        .prop_map(|picks| picks.into_iter().map(|(host, path)| route(&format!("h{host}.test"), ["/", "/v1"][path as usize])).collect());
    let expected_version = prop_oneof![4 => Just(None), 1 => (0..20u64).prop_map(|index| Some(Index(index)))];
    let replicas = prop_oneof![20 => Just(1), 1 => Just(0), 1 => Just(u32::MAX)];
    (app(), 0..4u8, replicas, routes, expected_version, prop::bool::weighted(0.1), uses()).prop_map(
        |(app, version, replicas, routes, expected_version, protected, uses)| TestApp {
            app,
            version,
            replicas,
            routes,
            expected_version,
            protected,
            uses,
        },
    )
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[a-d]", 1 => Just(String::new()), 1 => Just("n".repeat(5_000))]
}

fn facts() -> impl Strategy<Value = NodeFacts> {
    // Sometimes the keys do not match the name: a copied data directory, or a new machine with an old name.
    (name(), "[a-e]", any::<bool>(), any::<bool>(), 0..=SCHEMA, 0..1u64 << 30).prop_map(
        |(name, keys, server, worker, schema, memory_bytes)| {
            let made = support::facts(if keys == "e" { "other" } else { &name });
            let keys = NodeKeys { server: made.keys.server.filter(|_| server), worker: made.keys.worker.filter(|_| worker) };
            NodeFacts { name, keys, schema, memory_bytes, ..made }
        },
    )
}

fn join() -> impl Strategy<Value = Join> {
    (facts(), prop::option::weighted(0.9, "[st]"), 0..30u64).prop_map(|(facts, token, at)| match token {
        Some(id) => Join { at: Timestamp(at), ..support::joining(facts, &id) },
        None => Join { at: Timestamp(at), join_token: None, node: facts },
    })
}

pub fn steer_action() -> impl Strategy<Value = SteerAction> {
    use SteerAction::{Abort, Pause, Promote, PromoteFully, Resume};
    prop::sample::select(vec![Promote, PromoteFully, Pause, Resume, Abort])
}

pub fn change() -> impl Strategy<Value = Change> {
    let app = || app().prop_map(|id| support::app(&id));
    let role = || prop_oneof![Just(NodeRole::Server), Just(NodeRole::Worker)];
    let end = || (0..40u64).prop_map(Timestamp);
    let join_token = ("[stu]", role(), end(), prop::option::of(0..3u32)).prop_map(|(id, role, expires_at, uses)| {
        Change::CreateJoinToken(CreateJoinToken { expires_at, uses, ..support::join_token(&id, role) })
    });
    let api_role = prop_oneof![Just(ApiRole::Admin), Just(ApiRole::Deployer), Just(ApiRole::Viewer)];
    let api_token = ("[u-x]", api_role, prop::option::of(end()), any::<bool>()).prop_map(|(id, role, expires_at, held)| {
        let namespace = held.then(|| "team".parse().expect("a name"));
        Change::CreateApiToken(CreateApiToken {
            id: support::token(&id),
            secret_hash: [1; 32],
            name: "ci".into(),
            role,
            namespace,
            expires_at,
        })
    });
    prop_oneof![
        6 => test_app().prop_map(|app| app.deploy_change()),
        2 => (app(), prop::option::of(revision())).prop_map(|(app, to)| Change::Undo(Undo { app, to })),
        3 => (app(), steer_action())
            .prop_map(|(app, action)| Change::SteerRollout(SteerRollout { app, revision: None, action })),
        2 => app().prop_map(|app| Change::DeleteApp(DeleteApp { app })),
        6 => values(),
        2 => join_token,
        1 => "[stu]".prop_map(|id| Change::RevokeJoinToken(RevokeJoinToken { id: support::token(&id) })),
        1 => api_token,
        1 => "[u-x]".prop_map(|id| Change::RevokeApiToken(RevokeApiToken { id: support::token(&id) })),
        1 => (node(), any::<bool>()).prop_map(|(node, lost)| Change::RemoveNode(RemoveNode { node, lost })),
        1 => (0..3u8, prop_oneof![3 => Just(0), 1 => 0..60u64]).prop_map(|(number, after)| {
            let after = Index(after);
            let certificate = vec![number; 2];
            Change::RotateAuthority(RotateAuthority { after, certificate, cross: vec![9], key: SealedBytes(vec![number]) })
        }),
    ]
}

pub fn command() -> impl Strategy<Value = CommandV1> {
    let at = Timestamp(5);
    let key = prop::option::weighted(0.5, prop_oneof![4 => "[kl]", 1 => Just(String::new()), 1 => Just("k".repeat(129))]);
    let time = prop_oneof![8 => 0..30u64, 1 => Just(limits::IDEMPOTENCY_TTL_MILLIS + 20)];
    let user = (change(), time, "[ab]", key).prop_map(|(change, at, by, key)| {
        CommandV1::User(UserCommand { at: Timestamp(at), by, token: None, from: "10.0.0.1:9".into(), key, change })
    });
    let attest = (node(), 0..3u64, 0..2u8).prop_map(|(node, checkpoint, hash)| {
        CommandV1::ReportStateHash(ReportStateHash { node, index: Index(checkpoint * 500), hash: [hash; 32] })
    });
    let role = || prop_oneof![Just(NodeRole::Server), Just(NodeRole::Worker)];
    let phases = prop_oneof![Just(RotationPhase::Learning), Just(RotationPhase::Renewing)];
    let confirmed = prop::collection::vec((node(), role()), 0..6);
    let unreachable = prop::collection::vec((node(), role()), 0..9);
    let confirm = (0..60u64, phases, confirmed, unreachable).prop_map(move |(rotation, phase, confirmed, unreachable)| {
        CommandV1::ConfirmAuthority(ConfirmAuthority { at, rotation: Index(rotation), phase, confirmed, unreachable })
    });
    prop_oneof![
        1 => facts().prop_map(support::founding),
        4 => join().prop_map(CommandV1::Join),
        2 => join().prop_map(CommandV1::Replace),
        2 => (node(), facts()).prop_map(move |(node, facts)| CommandV1::UpdateNode(UpdateNode { at, node, facts })),
        10 => user,
        1 => attest,
        2 => confirm,
        6 => prop::collection::vec(step(), 0..8).prop_map(move |steps| CommandV1::ApplyPlan(Plan { at, based_on: Index(0), steps })),
        3 => (node(), prop::collection::vec((placement(), phase()), 0..6))
            .prop_map(move |(node, phases)| CommandV1::UpdateStatus(UpdateStatus { at, node, phases })),
        1 => (node(), prop::option::of(app())).prop_map(move |(node, app)| {
            let component = app.map(|app| support::app(&app).component("web".parse().expect("a name")));
            let event = NodeEvent { at, kind: NodeEventKind::CodeCompiled, component, message: "m".repeat(5_000) };
            CommandV1::RecordEvents(RecordEvents { node, events: vec![event] })
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_commands_keep_invariants_and_replicas_equal(
        commands in prop::collection::vec(command(), 1..60),
        reads in prop_oneof![Just(1), Just(SCHEMA)],
    ) {
        let mut leader = support::Cluster::with_schema(reads).state;
        let mut follower = support::Cluster::with_schema(reads).state;
        let middle = commands.len() / 2;
        for (number, command) in commands.into_iter().map(Command::V1).enumerate() {
            let index = leader.index().next();
            let before = leader.clone();
            let applied = leader.apply(index, &command);
            check_dry_run_matches(&before, &command, &applied, &leader)?;
            prop_assert_eq!(leader.check(), Ok(()), "after {:?}", &command);
            // The follower decodes the command from bytes.
            let bytes = bincode::serde::encode_to_vec(&command, bincode::config::standard()).expect("encodes");
            let (read, _): (Command, usize) = bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).expect("decodes");
            prop_assert_eq!(&applied, &follower.apply(index, &read));
            prop_assert_eq!(leader.hash(), follower.hash());
            check_watch_matches_listings(&before, &leader)?;
            if number == middle {
                // A server that starts from a snapshot continues like the others.
                follower = State::restore(&mut leader.records().map(Ok)).expect("the snapshot is valid");
            }
            if applied.is_err() {
                check_unchanged_except_index(&before, &leader)?;
            }
        }
        check_snapshot_round_trip(&leader)?;
    }
}

/// All objects with their `Debug` text, as a listing would return them.
fn listing(state: &State) -> BTreeMap<ObjectKey, String> {
    let mut all = BTreeMap::new();
    all.extend(state.cluster().map(|row| (ObjectKey::Cluster, format!("{row:?}"))));
    all.extend(state.nodes().map(|row| (ObjectKey::Node(row.id, row.name.clone()), format!("{row:?}"))));
    all.extend(state.join_tokens().map(|row| (ObjectKey::JoinToken(row.id.clone()), format!("{row:?} {:?}", row.version))));
    all.extend(state.api_tokens().map(|row| (ObjectKey::ApiToken(row.id.clone()), format!("{row:?}"))));
    all.extend(state.apps().map(|row| (ObjectKey::App(row.id.clone()), format!("{row:?}"))));
    all.extend(state.all_revisions().map(|row| (ObjectKey::Revision(row.app.clone(), row.number), format!("{row:?}"))));
    all.extend(state.placements().map(|row| (ObjectKey::Placement(row.id, row.instance.clone()), format!("{row:?}"))));
    all.extend(state.configs().map(|row| (ObjectKey::Config(row.id.clone()), format!("{row:?}"))));
    all.extend(state.secrets().map(|row| (ObjectKey::Secret(row.id.clone()), format!("{row:?}"))));
    all.extend(state.namespaces().map(|row| (ObjectKey::Namespace(row.name.clone()), format!("{row:?}"))));
    all
}

/// The changes for watches equal the difference between two listings.
fn check_watch_matches_listings(before: &State, after: &State) -> Result<(), TestCaseError> {
    let old = listing(before);
    let new = listing(after);
    let added = new.keys().filter(|key| !old.contains_key(*key)).map(|key| (key.clone(), Op::Added));
    let deleted = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key.clone(), Op::Deleted));
    let modified = old.iter().filter(|(key, row)| new.get(*key).is_some_and(|now| now != *row)).map(|(key, _)| (key.clone(), Op::Modified));
    let expected: BTreeMap<_, _> = added.chain(deleted).chain(modified).collect();
    let changes: Vec<_> = after.changes_after(before.index()).expect("these changes are kept").cloned().collect();
    prop_assert!(changes.iter().all(|change| change.index == after.index()));
    prop_assert_eq!(changes.len(), expected.len(), "{:?}", &changes);
    prop_assert_eq!(changes.into_iter().map(|change| (change.object, change.op)).collect::<BTreeMap<_, _>>(), expected);
    Ok(())
}

/// A dry run returns the same result and objects, and records no history.
fn check_dry_run_matches(
    before: &State,
    command: &Command,
    applied: &Result<Applied, Refused>,
    after: &State,
) -> Result<(), TestCaseError> {
    let mut trial = before.dry_run();
    prop_assert_eq!(&trial.apply(after.index(), command), applied);
    prop_assert_eq!(listing(&trial), listing(after));
    prop_assert_eq!((trial.newest_event(), trial.newest_audit()), (before.newest_event(), before.newest_audit()));
    prop_assert!(trial.changes_after(before.index()).is_ok_and(|changes| changes.count() == 0));
    Ok(())
}

fn check_snapshot_round_trip(state: &State) -> Result<(), TestCaseError> {
    let restored = State::restore(&mut state.records().map(Ok)).expect("the snapshot is valid");
    prop_assert_eq!(restored.hash(), state.hash());
    prop_assert!(restored.records().eq(state.records()));
    prop_assert!(restored.changes_after(state.index()).is_ok_and(|changes| changes.count() == 0));
    prop_assert_eq!(restored.changes_after(Index(0)).err(), Some(Compacted { oldest: state.index() }));
    Ok(())
}

fn check_unchanged_except_index(before: &State, after: &State) -> Result<(), TestCaseError> {
    prop_assert!(before.apps().eq(after.apps()));
    prop_assert!(before.nodes().eq(after.nodes()));
    prop_assert!(before.placements().eq(after.placements()));
    prop_assert!(before.join_tokens().eq(after.join_tokens()));
    prop_assert!(before.api_tokens().eq(after.api_tokens()));
    prop_assert_eq!(before.cluster(), after.cluster());
    prop_assert!(before.configs().eq(after.configs()));
    prop_assert!(before.secrets().eq(after.secrets()));
    prop_assert!(before.namespaces().eq(after.namespaces()));
    prop_assert_eq!(before.authorities(), after.authorities());
    prop_assert_eq!(before.newest_event(), after.newest_event());
    Ok(())
}
