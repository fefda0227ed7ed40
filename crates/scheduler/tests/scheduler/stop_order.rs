//! Components that a release removes, or that are deleted, stop after their callers.

use model::{
    id::{AppId, Digest},
    manifest::{self, Document},
};
use state::{
    Placement,
    command::{Change, Deploy, PlacementPhase},
};

use crate::{releases::steer, support::TestCluster};

/// Deploys the app `web`. The component `ab` is `a` with a link to `b`.
fn deploy(cluster: &mut TestCluster, components: &str, watch: &str) {
    let component = |text: &str| {
        let links: Vec<_> = text.chars().skip(1).map(|to| format!("{to}: {{to: {to}}}")).collect();
        format!("{}: {{source: '{}', links: {{http: {{{}}}}}}}", &text[..1], Digest([1; 32]), links.join(", "))
    };
    let components: Vec<_> = components.split_whitespace().map(component).collect();
    let spec = format!("{{rollout: {{watch: {watch}}}, components: {{{}}}}}", components.join(", "));
    let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: web}}\nspec: {spec}\n");
    let documents = manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
    let [Document::App(app)] = documents.as_slice() else { panic!("one app") };
    cluster.request(Change::Deploy(Deploy::of(app).expect("the source is a digest"))).expect("the app is accepted");
}

fn started(memory_bytes: u64, components: &str) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.join("one", memory_bytes);
    deploy(&mut cluster, components, "0s");
    cluster.settle();
    cluster
}

/// The components of `revision` that stop together, in order. The worker stops an instance only when no other step is left.
fn stop_order(cluster: &mut TestCluster, revision: u64) -> String {
    let mut groups = Vec::new();
    loop {
        for _ in 0..6 {
            let plan = cluster.plan();
            assert_eq!(cluster.apply_plan(plan), 0, "a step is stale");
            let preparing: Vec<_> = cluster.state.placements().filter(|one| one.should_run()).cloned().collect();
            preparing.iter().for_each(|placement| cluster.report(placement, PlacementPhase::Ready));
        }
        let stopping: Vec<Placement> = cluster.state.placements().filter(|one| !one.should_run()).cloned().collect();
        if stopping.is_empty() {
            groups.retain(|group: &String| !group.is_empty());
            return groups.join(" ");
        }
        let own = stopping.iter().filter(|placement| placement.revision.0 == revision);
        let mut names: Vec<_> = own.map(|placement| placement.instance.component.component.as_str()).collect();
        names.sort_unstable();
        groups.push(names.concat());
        stopping.iter().for_each(|placement| cluster.report(placement, PlacementPhase::Stopped));
    }
}

fn web() -> AppId {
    "default/web".parse().expect("an app")
}

#[test]
fn a_removed_component_stops_after_its_callers() {
    for (old, new, order) in [
        ("ab b", "ab b c", "ab"),
        ("ab b", "ac c", "a b"),
        ("ab bc c", "a", "a b c"),
        ("ab ba", "a", "a b"),
        ("a bc cb", "a", "abc"),
        ("a b", "a", "ab"),
    ] {
        for watch in ["0s", "1m"] {
            let mut cluster = started(8 << 30, old);
            deploy(&mut cluster, new, watch);
            let at_switch = stop_order(&mut cluster, 1);
            cluster.now.0 += 600_000;
            assert_eq!(at_switch + &stop_order(&mut cluster, 1), order, "{old} to {new}, {watch}");
        }
    }
}

#[test]
fn a_removed_component_leaves_its_memory_to_the_new_revision() {
    let roomy = started(8 << 30, "ab b");
    let mut cluster = started(roomy.state.placements().map(|placement| placement.memory_bytes).sum(), "ab b");
    deploy(&mut cluster, "ac c", "0s");
    assert_eq!(stop_order(&mut cluster, 1), "a b");
    assert!(cluster.state.placements().all(|placement| !placement.is_parked()));
}

#[test]
fn the_order_holds_for_an_aborted_revision_and_for_a_deleted_standby() {
    let watched = || {
        let mut cluster = started(8 << 30, "ab b");
        deploy(&mut cluster, "ac c", "1m");
        cluster.settle();
        cluster
    };
    let mut aborted = watched();
    aborted.request(steer("abort", "default/web", &[])).expect("the release is watched");
    assert_eq!(stop_order(&mut aborted, 2), "a c");
    let mut deleted = watched();
    deleted.delete(&web()).expect("the app exists");
    assert_eq!(stop_order(&mut deleted, 1), "a b");
}

#[test]
fn a_caller_on_a_silent_node_is_not_waited_for() {
    let mut cluster = started(8 << 30, "ab b");
    cluster.delete(&web()).expect("the app exists");
    cluster.observed.silent.extend(cluster.state.nodes().map(|node| node.id));
    assert_eq!(stop_order(&mut cluster, 1), "ab");
}

#[test]
fn a_removed_component_also_waits_for_the_callers_of_an_earlier_revision() {
    let mut cluster = started(8 << 30, "ab b");
    let slow = cluster.state.placements().find(|one| one.instance.component.component.as_str() == "a").expect("the caller").id;
    for components in ["ab b x", "a"] {
        deploy(&mut cluster, components, "0s");
        for _ in 0..6 {
            let plan = cluster.plan();
            cluster.apply_plan(plan);
            for placement in cluster.state.placements().filter(|one| one.id != slow).cloned().collect::<Vec<_>>() {
                cluster.report(&placement, if placement.should_run() { PlacementPhase::Ready } else { PlacementPhase::Stopped });
            }
        }
    }
    assert!(cluster.state.placements().any(|one| one.revision.0 == 2 && one.should_run()));
    assert_eq!(stop_order(&mut cluster, 2), "b");
}
