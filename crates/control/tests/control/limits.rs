//! `limits` of a Namespace with servers of two versions: written only when all servers support them.

use control::admission::{change_set, documents::ValidatedRequest};
use model::{
    id::Timestamp,
    manifest::{self, Document},
};
use state::{
    Command, State,
    command::{Change, CommandV1, FoundCluster, NodeFacts, NodeKeys, SealedBytes},
};
use transport::ClusterKey;

fn cluster() -> State {
    let node = NodeFacts {
        name: "one".into(),
        keys: NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) },
        addresses: Default::default(),
        locality: Default::default(),
        labels: Default::default(),
        memory_bytes: 1 << 40,
        cpu_millis: 1_000,
        release: "1".into(),
        schema: state::command::SCHEMA,
    };
    let found = FoundCluster { at: Timestamp(0), cluster: [0; 16], ca_certificate: Vec::new(), ca_key: SealedBytes(Vec::new()), node };
    let mut state = State::empty();
    state.apply(state.index().next(), &Command::V1(CommandV1::FoundCluster(found))).expect("a valid command");
    state
}

/// The change for a Namespace with `spec`, or code and path of the problem.
fn requested_change(state: &State, spec: &str) -> Result<Change, String> {
    let text = format!("apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {{name: team}}\nspec: {spec}\n");
    let documents: Vec<Document> = manifest::parse(&text, "team.yaml", &Default::default()).expect("a valid manifest");
    let asked = ValidatedRequest { values: documents.into_iter().enumerate().collect(), ..ValidatedRequest::default() };
    match change_set::build(&ClusterKey::random(), state, &asked) {
        Ok(mut requested_change) => Ok(requested_change.changes.remove(0).1),
        Err(refused) => Err(refused.details.problems.iter().map(|one| format!("{} {}", one.problem.code, one.problem.path)).collect()),
    }
}

#[test]
fn a_namespace_with_limits_has_a_command_of_its_own() {
    let state = cluster();
    assert!(
        matches!(requested_change(&state, "{quota: {apps: 1}}"), Ok(Change::PutNamespace(_))),
        "without limits the command is unchanged"
    );
    let Ok(Change::PutLimits(put)) = requested_change(&state, "{quota: {apps: 1}, limits: {memory: 32Mi}}") else {
        panic!("it has limits")
    };
    assert_eq!((put.put.policy.apps, put.limits.as_str()), (Some(1), r#"{"memory":33554432}"#));
}
