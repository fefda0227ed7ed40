//! Revisions that were stored before the routes of an app became private by default.

use model::id::Timestamp;
use state::{
    Applied, DeployOutcome, FOUNDER, State,
    command::{Change, CommandV1, NodeFacts, PRIVATE_BY_DEFAULT_SCHEMA, Undo, UpdateNode},
};

use crate::support::{Cluster, app, facts, route, test_app};

/// Which revisions are exempt, after a restart from a snapshot.
fn exempt(cluster: &Cluster) -> Vec<bool> {
    let state = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(state.hash(), cluster.state.hash());
    state.revisions(&app("hello")).map(|revision| state.is_exempt(revision)).collect()
}

fn deploy(cluster: &mut Cluster, version: u8) -> DeployOutcome {
    match cluster.deploy(test_app("hello", version, 1, &[route("hello.localhost", "/")])) {
        Ok(Applied::Deployed { outcome, .. }) => outcome,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_stored_revision_is_exempt_until_it_is_applied_again() {
    let mut cluster = Cluster::with_schema(PRIVATE_BY_DEFAULT_SCHEMA - 1);
    let outcomes = [1, 2, 2].map(|version| deploy(&mut cluster, version));
    assert_eq!(outcomes, [DeployOutcome::Created, DeployOutcome::Revised, DeployOutcome::Unchanged]);
    assert_eq!(exempt(&cluster), [true, true]);

    let facts = NodeFacts { schema: PRIVATE_BY_DEFAULT_SCHEMA, ..facts("a") };
    cluster.apply(CommandV1::UpdateNode(UpdateNode { at: Timestamp(5), node: FOUNDER, facts })).expect("upgrades");
    assert_eq!(exempt(&cluster), [true, true]);

    assert_eq!([2, 2].map(|version| deploy(&mut cluster, version)), [DeployOutcome::Readmitted, DeployOutcome::Unchanged]);
    assert_eq!(exempt(&cluster), [true, false], "the same revision stays, so no rollout starts");

    deploy(&mut cluster, 3);
    cluster.request(Change::Undo(Undo { app: app("hello"), to: Some(model::id::RevisionNumber(1)) })).expect("undoes");
    assert_eq!(exempt(&cluster), [true, false, false, false], "an undo reopens nothing");
}
