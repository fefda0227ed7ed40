//! Dry runs, retries and concurrent changes.

use api::v1::{ApiRole, Principal};
use model::{
    id::{AppId, Digest, ObjectId, TokenId},
    manifest::{self, Document},
};
use state::command::{
    BucketLimits, CreateJoinToken, FoundCluster, Join, JoinTokenProof, NodeAddresses, NodeFacts, NodeKeys, NodeRole, PutConfig, PutQueue,
    PutSecret, PutStore, SCHEMA, SealedBytes, SecretKind, TopicLimits,
};

use super::*;

/// A state whose servers read every command.
fn founded() -> State {
    let node = NodeFacts {
        name: "a".into(),
        keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
        addresses: NodeAddresses::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1 << 30,
        cpu_millis: 1_000,
        release: "0.1.0".into(),
        schema: SCHEMA,
    };
    let found = FoundCluster { at: Timestamp(1), cluster: [1; 16], ca_certificate: Vec::new(), ca_key: SealedBytes(Vec::new()), node };
    let mut state = State::empty();
    state.apply(Index(1), &Command::V1(CommandV1::FoundCluster(found))).expect("the first node founds the cluster");
    state
}

/// A request with the idempotency key `key` and one document per change.
fn request(key: &str, changes: &[Change]) -> ChangeRequest {
    let principal = Principal { name: "ana".into(), role: ApiRole::Admin, namespace: None };
    let caller = Caller { principal, by_token: false, token: None, source_address: String::new(), idempotency_key: Some(key.to_owned()) };
    ChangeRequest::from_documents(&caller, "", Timestamp(1), changes.iter().cloned().enumerate().collect())
}

/// Writes `change_request` and returns the number of commands.
fn write(state: &mut State, change_request: &ChangeRequest) -> usize {
    let (_, commands, _) = prepare(state, change_request).expect("no problems").into_parts();
    commands.iter().for_each(|command| drop(state.apply(state.index().next(), command).expect("the dry run succeeded")));
    commands.len()
}

/// The app `[NAMESPACE/]NAME` with a route.
fn deploy(id: &str, host: &str) -> Change {
    let AppId { namespace, name } = id.parse().expect("an id");
    let source = Digest::of(b"artifact");
    let spec = format!("{{components: {{web: {{source: \"{source}\", routes: [{{host: \"{host}\"}}]}}}}}}");
    let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec: {spec}\n");
    let documents = manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
    let Document::App(app) = &documents[0] else { panic!("one app") };
    Change::Deploy(Deploy::of(app).expect("it names a digest"))
}

fn config(value: &str) -> Change {
    let data = [("k".to_owned(), value.to_owned())].into();
    Change::PutConfig(PutConfig { id: object(), metadata: None, data, expected_version: None })
}

fn secret(value: u8) -> Change {
    let sealed = SealedBytes(vec![value]);
    Change::PutSecret(PutSecret {
        id: object(),
        metadata: None,
        kind: SecretKind::Opaque,
        keys: Default::default(),
        sealed,
        expected_version: None,
    })
}

fn object() -> ObjectId {
    "x".parse().expect("an id")
}

#[test]
fn retry_does_not_overwrite_later_changes() {
    let mut state = State::empty();
    write(&mut state, &request("a", &[config("1"), deploy("one", "a.test")]));
    assert_eq!(write(&mut state, &request("b", &[config("1"), deploy("one", "a.test")])), 0, "nothing has changed");
    let again = request("c", &[config("1"), deploy("one", "a.test"), deploy("two", "b.test")]);
    assert_eq!(write(&mut state, &again), 3, "each command records its idempotency key");
    write(&mut state, &request("d", &[config("2"), deploy("one", "c.test")]));
    write(&mut state, &again);
    let one: AppId = "one".parse().expect("an id");
    assert_eq!(state.config(&object()).expect("it is there").data["k"], "2");
    assert_eq!(state.app(&one).expect("it is there").wanted, RevisionNumber(2));
}

#[test]
fn retry_keeps_newer_secret_version() {
    let mut state = State::empty();
    let newest = |state: &State| state.secret(&object()).and_then(|known| Some(known.versions.last()?.sealed.0[0]));
    write(&mut state, &request("a", &[secret(1)]));
    // The Secret is unchanged and left out of this request.
    write(&mut state, &request("b", &[config("1")]));
    let again = request("b", &[config("1"), secret(1)]);
    write(&mut state, &request("c", &[secret(2)]));
    write(&mut state, &again);
    assert_eq!(newest(&state), Some(2));
    write(&mut state, &request("d", &[config("1"), secret(3)]));
    assert_eq!(newest(&state), Some(3), "a new request is written");
}

#[test]
fn checks_expected_revision_per_app() {
    let mut state = State::empty();
    write(&mut state, &request("a", &[deploy("one", "a.test"), deploy("two", "b.test")]));
    write(&mut state, &request("b", &[deploy("one", "c.test")]));
    let held =
        |one, two| request("b", &[deploy("one", "c.test"), deploy("two", "d.test")]).expecting_revisions(Some(vec![Some(one), Some(two)]));
    let first = RevisionNumber(1);
    let second = RevisionNumber(2);
    assert!(prepare(&state, &held(second, first)).is_ok(), "one is applied already, and the other is unchanged");
    let problems = prepare(&state, &held(second, second)).expect_err("a concurrent change");
    assert_eq!(problems.iter().map(|(document, problem)| (*document, problem.code.as_str())).collect::<Vec<_>>(), [(1, "E0403")]);
}

#[test]
fn moves_route_between_apps_in_any_document_order() {
    let before = [deploy("one", "a.test"), deploy("two", "b.test"), deploy("three", "c.test")];
    // `new` takes the route of `one`, and `one` that of `two`.
    let after = [deploy("new", "a.test"), deploy("one", "b.test"), deploy("two", "d.test"), config("1")];
    for reversed in [false, true] {
        let mut state = founded();
        write(&mut state, &request("a", &before));
        let mut changes = after.to_vec();
        if reversed {
            changes.reverse();
        }
        let decision = prepare(&state, &request("b", &changes)).expect("every route is given up in the same request");
        let apps: Vec<_> = changes.iter().map(Change::app).collect();
        let answered = decision.applied.iter().map(|applied| match applied {
            Applied::Deployed { app, .. } => Some(app),
            _ => None,
        });
        assert_eq!(answered.collect::<Vec<_>>(), apps, "answers are in the order of the request");
        let (_, commands, reply) = decision.into_parts();
        let answers: Vec<_> = commands.iter().map(|command| (9, state.apply(state.index().next(), command))).collect();
        let written = resolve(&reply, 0, &answers).expect("the dry run succeeded");
        assert_eq!(written.applied.iter().filter(|applied| matches!(applied, Applied::Put { .. })).count(), 1);
    }
    let mut state = founded();
    write(&mut state, &request("a", &before));
    let refused = |changes: &[Change]| {
        let problems = prepare(&state, &request("b", changes)).expect_err("the route belongs to another app");
        problems.into_iter().map(|(document, problem)| (document, problem.code)).collect::<Vec<_>>()
    };
    assert_eq!(refused(&[deploy("new", "c.test"), deploy("one", "d.test")]), [(0, "E0401".to_owned())]);
    assert_eq!(refused(&[deploy("new", "a.test"), deploy("one", "a.test")]), [(0, "E0401".to_owned())], "it is not given up");
}

/// Refusals must not reveal what runs in other namespaces.
#[test]
fn refusals_hide_other_namespaces() {
    let mut state = State::empty();
    write(&mut state, &request("a", &[deploy("payroll/inside", "pay.corp.test")]));
    let refusal = |namespace: Option<&str>, host: &str| {
        let mut change_request = request("b", &[deploy("one", host)]);
        change_request.bound_namespace = namespace.map(|name| name.parse().expect("a name"));
        let problems = prepare(&state, &change_request).expect_err("another namespace has the host");
        serde_json::to_string(&problems[0].1).expect("a problem has string keys only")
    };
    for host in ["pay.corp.test", "*.corp.test"] {
        assert!(refusal(None, host).contains("payroll"), "an admin sees all namespaces");
        let bound = refusal(Some("default"), host);
        assert!(bound.contains("another namespace") && !bound.contains("payroll"), "{bound}");
        assert_eq!(bound.contains("pay.corp"), host == "pay.corp.test", "{bound}");
    }
}

fn store(mebibytes: u64) -> Change {
    let buckets = [("b".parse().expect("a name"), BucketLimits { ttl_ms: None, max_bytes: mebibytes << 20 })].into();
    Change::PutStore(PutStore { id: object(), metadata: Default::default(), buckets, expected_version: None })
}

fn queue(mebibytes: u64) -> Change {
    let topics = [("t".parse().expect("a name"), TopicLimits { retention_ms: None, max_bytes: mebibytes << 20 })].into();
    Change::PutQueue(PutQueue { id: object(), metadata: Default::default(), topics, expected_version: None })
}

/// Joins a server without a worker.
fn join_server(state: &mut State, number: u8, mebibytes: u64) {
    let id: TokenId = format!("t{number}").parse().expect("an id");
    let token = CreateJoinToken {
        id: id.clone(),
        secret_hash: [0; 32],
        role: NodeRole::Server,
        expires_at: Timestamp(u64::MAX),
        uses: None,
        note: String::new(),
    };
    write(state, &request(&format!("token {number}"), &[Change::CreateJoinToken(token)]));
    let first = state.nodes().next().expect("the founder").facts();
    let node = NodeFacts {
        name: format!("s{number}"),
        keys: NodeKeys { server: Some([number; 32]), worker: None },
        memory_bytes: mebibytes << 20,
        ..first
    };
    let join = Join { at: Timestamp(1), join_token: Some(JoinTokenProof { token: id, secret_hash: [0; 32] }), node };
    state.apply(state.index().next(), &Command::V1(CommandV1::Join(join))).expect("it joins");
}

#[test]
fn stores_and_queues_grow_only_within_the_smallest_server() {
    let refused = |state: &State, changes: &[Change]| prepare(state, &request("try", changes)).err().map(|mut problems| problems.remove(0));
    let mut state = founded();
    assert!(refused(&state, &[store(1_024)]).is_none(), "a single server installs no snapshot");
    write(&mut state, &request("first", &[store(400)]));
    join_server(&mut state, 7, 0);
    assert!(refused(&state, &[queue(56)]).is_none(), "unknown memory is no limit");
    assert_eq!(refused(&state, &[store(400), queue(57)]).expect("with its failed messages, more than half of 1Gi").0, 1);
    join_server(&mut state, 8, 600);
    let (_, problem) = refused(&state, &[store(401)]).expect("it grows");
    assert_eq!(
        problem.message,
        "with Store `x`, all buckets, topics and Volumes reserve 401Mi, and the memory of the server `s8` holds at most 300Mi"
    );
    for accepted in [vec![store(400)], vec![store(350)], vec![queue(25), store(350)]] {
        assert!(refused(&state, &accepted).is_none(), "{accepted:?}");
    }
}

#[test]
fn a_namespace_is_not_written_with_settings_that_were_read_before_another_write() {
    let put = |spec: &str| {
        let text = format!("{{apiVersion: shoal.dev/v1, kind: Namespace, metadata: {{name: team}}, spec: {spec}}}");
        let Some(Document::Namespace(team)) = manifest::parse(&text, "", &Default::default()).expect("valid").pop() else {
            panic!("{text}")
        };
        [crate::admission::objects::put_namespace(&team)]
    };
    let mut state = founded();
    let [first, second] = [("first", "{hosts: [a.test]}"), ("second", "{limits: {timeout: 5s}}")]
        .map(|(key, spec)| request(key, &put(spec)).read_at(state.index()));
    write(&mut state, &first);
    assert_eq!(prepare(&state, &second).expect_err("it would remove `hosts`")[0].1.code, Code::E0403);
    assert!(prepare(&state, &first).is_ok(), "a retry gets the recorded answer");
    assert!(prepare(&state, &second.read_at(state.index())).is_ok());
}
