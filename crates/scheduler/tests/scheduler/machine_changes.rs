//! Nodes that shrink, and a leader whose clock is set.

use model::{frozen::ScaleV1, id::AppId};
use state::command::{Change, ClockStep, CommandV1, PlacementPhase, SetScale};

use crate::{
    releases::rollout,
    support::{TestCluster, TestComponent},
};

const ONE: ScaleV1 = ScaleV1::Fixed { instances: 1 };
const HOUR_MILLIS: i64 = 3_600_000;

/// Each instance books 1 GiB.
fn deploy(cluster: &mut TestCluster, name: &str, version: u8, scale: Option<ScaleV1>) -> AppId {
    let app: AppId = name.parse().expect("an id");
    let web = TestComponent { name: "web".to_owned(), replicas: 1, memory: 1 << 30, routes: Vec::new(), label: None, rebalance: false };
    cluster.deploy(&app, version, &[web]).expect("accepted");
    if let Some(scale) = scale {
        let scale = [("web".parse().expect("a name"), scale)].into();
        cluster.request(Change::SetScale(SetScale { app: app.clone(), scale })).expect("accepted");
    }
    cluster.settle();
    app
}

fn apps_on(cluster: &TestCluster, node: &str) -> Vec<String> {
    let node = cluster.state.node_named(node).expect("it has joined").id;
    cluster.state.placements_on(node).map(|placement| placement.instance.component.app.to_string()).collect()
}

fn cluster_with_three_apps() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.join("one", 8 << 30);
    for (name, scale) in [("old", Some(ONE)), ("new", Some(ONE)), ("per-node", None)] {
        deploy(&mut cluster, name, 1, scale);
    }
    cluster
}

#[test]
fn only_what_no_longer_fits_leaves_a_node_that_shrinks() {
    for (gibibytes, expected) in [(3, &["old", "new", "per-node"][..]), (2, &["old", "per-node"]), (1, &["per-node"])] {
        let mut cluster = cluster_with_three_apps();
        cluster.join("two", 8 << 30);
        cluster.join("one", gibibytes << 30);
        cluster.settle();
        assert_eq!(apps_on(&cluster, "one"), expected);
        assert_eq!(cluster.state.placements().count(), 4);
        assert!(cluster.plan().is_empty());
    }
}

#[test]
fn without_room_elsewhere_an_instance_serves_and_is_pending_until_its_node_grows() {
    let mut cluster = cluster_with_three_apps();
    for (gibibytes, pending) in [(2, 1), (3, 0)] {
        cluster.join("one", gibibytes << 30);
        cluster.settle();
        assert_eq!(apps_on(&cluster, "one"), ["old", "new", "per-node"]);
        assert_eq!(cluster.state.apps().map(|app| app.pending.len()).sum::<usize>(), pending);
    }
}

/// An app that has run for a day.
fn cluster_with_one_app() -> (TestCluster, AppId) {
    let mut cluster = TestCluster::new();
    cluster.join("one", 8 << 30);
    let app = deploy(&mut cluster, "app", 1, None);
    cluster.now.0 += 86_400_000;
    (cluster, app)
}

/// Sets the clock after 2 s. Returns the seconds until the scheduler has a step.
fn seconds_until_next_step(cluster: &mut TestCluster, millis: i64) -> Option<u64> {
    cluster.now.0 = (cluster.now.0 + 2_000).saturating_add_signed(millis);
    cluster.apply(CommandV1::ClockStep(ClockStep { at: cluster.now, millis, unnoticed_millis: 1_000 })).expect("is never refused");
    (3..600).find(|_| {
        cluster.now.0 += 1_000;
        !cluster.plan().is_empty()
    })
}

#[test]
fn a_canary_step_takes_its_hold_whatever_the_clock_does() {
    for millis in [0, -HOUR_MILLIS, HOUR_MILLIS] {
        let (mut cluster, _) = cluster_with_one_app();
        cluster.rollout = rollout(&["steps=50/8s"]);
        deploy(&mut cluster, "app", 2, None);
        assert_eq!(seconds_until_next_step(&mut cluster, millis), Some(8), "a step of {millis} ms");
    }
}

#[test]
fn a_failed_instance_is_retried_after_its_delay_whatever_the_clock_does() {
    for millis in [0, -HOUR_MILLIS, HOUR_MILLIS] {
        let (mut cluster, app) = cluster_with_one_app();
        let placement = cluster.state.placements_of(&app).next().expect("it is placed").clone();
        cluster.report(&placement, PlacementPhase::Failed { code: "E0301".to_owned(), message: String::new() });
        assert_eq!(seconds_until_next_step(&mut cluster, millis), Some(scheduler::limits::RETRY_MILLIS / 1_000), "a step of {millis} ms");
    }
}
