//! Tests of routes that move between apps: exactly one app serves the route at any time.

use model::id::RevisionNumber;
use state::{
    Refused,
    command::{Change, DeleteApp, PlanStep, SCHEMA},
    replay::Rule,
};

use crate::support::{Cluster, app, route, test_app};

fn serve(id: &str, revision: u64) -> PlanStep {
    PlanStep::Serve { app: app(id), revision: RevisionNumber(revision) }
}

fn together(revisions: &[(&str, u64)]) -> PlanStep {
    PlanStep::ServeTogether { revisions: revisions.iter().map(|(id, number)| (app(id), RevisionNumber(*number))).collect() }
}

/// A cluster in which `front` serves `h.test` and is being changed to `old.test`.
fn cluster_giving_up_route(schema: u32) -> Cluster {
    let mut cluster = Cluster::with_schema(schema);
    cluster.deploy(test_app("front", 1, 1, &[route("h.test", "/")])).expect("deploys");
    assert_eq!(cluster.apply_steps(vec![serve("front", 1)]), (1, 0));
    cluster.deploy(test_app("front", 2, 1, &[route("old.test", "/")])).expect("deploys");
    cluster
}

#[test]
fn moves_a_route_between_apps_in_one_step() {
    let mut cluster = cluster_giving_up_route(SCHEMA);
    cluster.deploy(test_app("frontend", 1, 1, &[route("h.test", "/")])).expect("the route is being released");
    let both: Vec<String> = cluster.state.apps_switching_with(&app("front")).iter().map(ToString::to_string).collect();
    assert_eq!(both, ["front", "frontend"]);
    assert_eq!(cluster.state.apps_switching_with(&app("frontend")).len(), 2);
    assert_eq!(cluster.apply_steps(vec![serve("frontend", 1)]), (0, 1), "the other app serves the route");
    assert_eq!(cluster.apply_steps(vec![together(&[("front", 2), ("frontend", 2)]), together(&[])]), (0, 2), "all revisions or none");
    assert_eq!(cluster.apply_steps(vec![together(&[("front", 2), ("frontend", 1)])]), (1, 0));
    assert_eq!(cluster.state.apps_switching_with(&app("front")).len(), 1);
    let back = cluster.deploy(test_app("front", 3, 1, &[route("h.test", "/")]));
    assert!(matches!(back, Err(Refused::RouteCollision(_))), "{back:?}");
}

#[test]
fn route_stays_with_the_app_whose_rollout_failed() {
    let mut cluster = cluster_giving_up_route(SCHEMA);
    let fail = PlanStep::FailRollout { app: app("front"), revision: RevisionNumber(2), code: "E0301".into(), message: "no".into() };
    assert_eq!(cluster.apply_steps(vec![fail]), (1, 0));
    assert!(matches!(cluster.deploy(test_app("frontend", 1, 1, &[route("h.test", "/")])), Err(Refused::RouteCollision(_))));
    cluster.request(Change::DeleteApp(DeleteApp { app: app("front") })).expect("goes");
    cluster.deploy(test_app("frontend", 1, 1, &[route("h.test", "/")])).expect("the host is free");
}

/// Older servers refuse the move, and all servers must have the same state.
#[test]
fn old_schema_frees_a_route_when_it_is_no_longer_served() {
    let mut cluster = cluster_giving_up_route(Rule::RoutesMove.schema() - 1);
    let early = cluster.deploy(test_app("frontend", 1, 1, &[route("h.test", "/")]));
    assert!(matches!(early, Err(Refused::RouteCollision(_))), "{early:?}");
    assert_eq!(cluster.apply_steps(vec![serve("front", 2)]), (1, 0));
    cluster.deploy(test_app("frontend", 1, 1, &[route("h.test", "/")])).expect("the host is free");
}
