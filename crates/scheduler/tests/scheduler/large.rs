//! Clusters with more nodes than one placement scores, and more apps than one plan reads.

use std::{collections::BTreeSet, sync::Arc};

use model::id::{AppId, NodeId};
use scheduler::{Planner, limits::SCORE_ALL_NODES_MAX};
use state::command::PlacementPhase;

use crate::support::{TestCluster, TestComponent};

const NODES: usize = SCORE_ALL_NODES_MAX + 40;
const MEMORY: u64 = 1 << 30;

/// Four zones that join one after the other. The last three nodes have a label, and the very last one has far more memory.
fn large_cluster() -> TestCluster {
    let mut cluster = TestCluster::new();
    for number in 0..NODES {
        let (zone, disk) = (format!("zone=z{}", number * 4 / NODES), if number + 3 >= NODES { "disk=ssd" } else { "disk=hdd" });
        cluster.join_with(&format!("n{number}"), if number + 1 == NODES { 8 * MEMORY } else { MEMORY }, &[&zone, disk]);
    }
    cluster
}

fn deploy(cluster: &mut TestCluster, name: &str, instances: u32, memory: u64, label: Option<&str>) -> AppId {
    let app: AppId = name.parse().expect("an app");
    let web =
        TestComponent { name: "web".into(), replicas: 1, memory, routes: Vec::new(), label: label.map(str::to_owned), rebalance: true };
    cluster.deploy(&app, 1, &[web]).expect("deploys");
    let scale = [("web".parse().expect("a name"), model::frozen::ScaleV1::Fixed { instances })].into();
    cluster.request(state::command::Change::SetScale(state::command::SetScale { app: app.clone(), scale })).expect("scales");
    app
}

/// Plans until nothing is left, with workers that report at once.
fn converge(cluster: &mut TestCluster) {
    loop {
        for placement in cluster.state.placements().filter(|placement| !cluster.observed.silent.contains(&placement.node)) {
            let phase = if placement.should_run() { PlacementPhase::Ready } else { PlacementPhase::Stopped };
            Arc::make_mut(cluster.observed.phases.entry(placement.node).or_default()).insert(placement.id, phase);
        }
        let plan = cluster.plan();
        if plan.is_empty() {
            return;
        }
        assert_eq!(cluster.apply_plan(plan), 0, "no step is stale");
    }
}

fn nodes_of(cluster: &TestCluster, app: &AppId) -> BTreeSet<NodeId> {
    cluster.state.placements_of(app).filter(|placement| placement.should_run()).map(|placement| placement.node).collect()
}

#[test]
fn sample_spreads_instances_and_misses_no_rare_node() {
    let mut cluster = large_cluster();
    let apps: Vec<AppId> = (0..40).map(|number| deploy(&mut cluster, &format!("app{number}"), 12, 1 << 20, None)).collect();
    let labeled = deploy(&mut cluster, "labeled", 3, 1 << 20, Some("disk=ssd"));
    let huge = deploy(&mut cluster, "huge", 1, 4 * MEMORY, None);
    converge(&mut cluster);
    for app in &apps {
        let nodes = nodes_of(&cluster, app);
        let in_zone =
            |zone: &str| nodes.iter().filter(|node| cluster.state.node(**node).is_some_and(|node| node.locality.zone == zone)).count();
        assert_eq!(["z0", "z1", "z2", "z3"].map(in_zone), [3; 4], "{app}");
    }
    assert_eq!((nodes_of(&cluster, &labeled).len(), nodes_of(&cluster, &huge).len()), (3, 1));
    let most = cluster.state.nodes().map(|node| cluster.state.running_count(node.id)).max();
    assert!(most <= Some(5), "two on average, and {most:?} on one node");
}

#[test]
fn planner_reads_only_the_apps_of_a_lost_node_and_lets_them_sleep_again() {
    let mut cluster = large_cluster();
    let apps: Vec<AppId> = (0..30).map(|number| deploy(&mut cluster, &format!("app{number}"), 4, 1 << 20, None)).collect();
    converge(&mut cluster);
    let mut planner = Planner::default();
    let mut plan = |cluster: &TestCluster| (planner.plan(&cluster.state, &cluster.observed, cluster.now).steps.len(), planner.awake());
    assert_eq!(plan(&cluster), (0, 0));
    let lost = *nodes_of(&cluster, &apps[0]).first().expect("it is placed");
    let concerned = cluster.state.placement_count(lost);
    cluster.observed.silent.insert(lost);
    assert_eq!(plan(&cluster), (concerned, concerned), "one replacement each");
    converge(&mut cluster);
    assert!(cluster.state.placement_count(lost) > 0, "the node never confirms the stop");
    assert_eq!(plan(&cluster), (0, 0));
}
