//! Tests of the scale of components: its limits, and that revisions and snapshots keep it.

use std::collections::BTreeMap;

use model::{frozen::ScaleV1, id::RevisionNumber};
use state::{
    Applied, DeployOutcome, State,
    command::{Change, DeployScaled, NamespacePolicy, PlanStep, SCHEMA, SetScale, Undo, UndoScaled},
};

use crate::support::{Cluster, TestApp, app, name, namespace, test_app, text};

fn auto(min: u32, max: u32) -> ScaleV1 {
    ScaleV1::Auto { min, max, slots: 70, down_millis: 60_000, idle_millis: 60_000 }
}

fn fixed(instances: u32) -> ScaleV1 {
    ScaleV1::Fixed { instances }
}

fn scaled(app: &TestApp, scale: ScaleV1) -> Change {
    let Change::Deploy(deploy) = app.deploy_change() else { unreachable!("`TestApp` makes a deployment") };
    Change::DeployScaled(DeployScaled { deploy, scale: BTreeMap::from([(name("web"), scale)]) })
}

fn set(component: &str, scale: ScaleV1) -> Change {
    Change::SetScale(SetScale { app: app("hello"), scale: BTreeMap::from([(name(component), scale)]) })
}

fn outcome(applied: Applied) -> DeployOutcome {
    let Applied::Deployed { outcome, .. } = applied else { panic!("an app was deployed: {applied:?}") };
    outcome
}

fn resize(cluster: &mut Cluster, instances: u32) -> bool {
    let component = app("hello").component(name("web"));
    let step = PlanStep::Resize { component, instances, why: "312 requests in flight".into() };
    cluster.apply_steps(vec![step]) == (1, 0)
}

fn size(cluster: &Cluster) -> Option<u32> {
    cluster.state.app(&app("hello")).and_then(|record| record.scaled_replicas("web"))
}

#[test]
fn scaling_creates_no_revision() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    let first = test_app("hello", 1, 1, &[]);
    assert_eq!(outcome(cluster.request(scaled(&first, fixed(3))).expect("deploys")), DeployOutcome::Created);
    assert_eq!(outcome(cluster.request(first.deploy_change()).expect("deploys")), DeployOutcome::Unchanged, "the scale was not specified");
    assert_eq!(outcome(cluster.request(scaled(&first, fixed(3))).expect("deploys")), DeployOutcome::Unchanged);
    assert_eq!(outcome(cluster.request(set("web", fixed(5))).expect("scales")), DeployOutcome::Adjusted);
    assert_eq!(outcome(cluster.request(test_app("hello", 2, 1, &[]).deploy_change()).expect("deploys")), DeployOutcome::Revised);
    assert_eq!(size(&cluster), Some(5), "a new revision keeps the scale");
    assert_eq!(
        outcome(cluster.request(scaled(&test_app("hello", 2, 1, &[]), ScaleV1::PerNode)).expect("deploys")),
        DeployOutcome::Adjusted
    );
    assert_eq!(size(&cluster), None);
}

#[test]
fn autoscaler_stays_between_min_and_max() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.request(scaled(&test_app("hello", 1, 1, &[]), auto(2, 6))).expect("deploys");
    assert_eq!(size(&cluster), Some(2));
    assert!(resize(&mut cluster, 6) && !resize(&mut cluster, 7) && !resize(&mut cluster, 1) && !resize(&mut cluster, 6));
    cluster.request(set("web", auto(1, 4))).expect("scales");
    assert_eq!(size(&cluster), Some(4), "new limits apply at once");
    cluster.request(set("web", fixed(0))).expect("scales");
    assert!(!resize(&mut cluster, 1), "the autoscaler does not change a fixed number");
    assert_eq!(size(&cluster), Some(0));
}

#[test]
fn quota_counts_scaled_instances() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.request(namespace("default", NamespacePolicy { instances: Some(4), ..NamespacePolicy::default() })).expect("puts");
    cluster.request(scaled(&test_app("hello", 1, 1, &[]), auto(1, 100))).expect("deploys");
    assert!(resize(&mut cluster, 4) && !resize(&mut cluster, 5));
    let refused = cluster.request(set("web", fixed(5))).expect_err("the quota is exceeded");
    assert!(text(&refused).contains("with it there are 5 instances, and its quota is 4"), "{}", text(&refused));
    let refused = cluster.request(set("wep", fixed(1))).expect_err("the app does not exist");
    assert!(text(&refused).contains("app `hello` has no component `wep`"), "{}", text(&refused));
}

#[test]
fn snapshot_keeps_the_scale() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.request(scaled(&test_app("hello", 1, 1, &[]), auto(2, 6))).expect("deploys");
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is complete");
    assert_eq!(restored.hash(), cluster.state.hash());
    assert_eq!(restored.app(&app("hello")), cluster.state.app(&app("hello")));
}

#[test]
fn undo_gives_a_scale_only_to_a_component_that_returns() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    let Change::Deploy(mut renamed) = test_app("hello", 2, 1, &[]).deploy_change() else { unreachable!("`TestApp` makes a deployment") };
    renamed.frozen.spec.components[0].name = name("api");
    cluster.request(scaled(&test_app("hello", 1, 1, &[]), fixed(3))).expect("deploys");
    cluster.request(Change::Deploy(renamed)).expect("deploys");
    assert_eq!(size(&cluster), None);
    let undo = |instances| {
        let undo = Undo { app: app("hello"), to: Some(RevisionNumber(1)) };
        Change::UndoScaled(UndoScaled { undo, scale: BTreeMap::from([(name("web"), fixed(instances))]) })
    };
    for instances in [2, 5] {
        cluster.request(undo(instances)).expect("undoes");
        assert_eq!(size(&cluster), Some(2));
    }
}
