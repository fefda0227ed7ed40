//! The demand for nodes in settled clusters.

use model::{frozen::ScaleV1, id::NodeId};
use scheduler::node_demand::{Cure, Needed, NodeDemand, node_demand};
use serde_json::json;
use state::command::{Availability, Change, SetAvailability, SetScale};

use crate::support::{TestCluster, TestComponent};

const A: &str = "auto-0000000a";
const B: &str = "auto-0000000b";

/// Name, mebibytes and labels.
type Node<'a> = (&'a str, u64, &'a [&'a str]);

/// The name of the app, its instances (0 is one on every node), the mebibytes of one, and a label that it selects.
type App<'a> = (&'a str, u32, u64, &'a str);

/// The first node is a server.
fn cluster(nodes: &[Node<'_>], apps: &[App<'_>]) -> TestCluster {
    let mut cluster = TestCluster::new();
    nodes.iter().for_each(|(name, mebibytes, labels)| cluster.join_with(name, mebibytes << 20, labels));
    apps.iter().for_each(|app| deploy(&mut cluster, *app, true));
    cluster
}

fn deploy(cluster: &mut TestCluster, (name, instances, mebibytes, label): App<'_>, rebalance: bool) {
    let (app, label) = (name.parse().expect("an app"), Some(label.to_owned()).filter(|label| !label.is_empty()));
    let web = TestComponent { name: "web".to_owned(), replicas: 1, memory: mebibytes << 20, routes: Vec::new(), label, rebalance };
    cluster.deploy(&app, 1, &[web]).expect("it is deployed");
    if instances > 0 {
        let scale = [("web".parse().expect("a name"), ScaleV1::Fixed { instances })].into();
        cluster.request(Change::SetScale(SetScale { app, scale })).expect("it is scaled");
    }
    cluster.settle();
}

fn id(cluster: &TestCluster, name: &str) -> NodeId {
    cluster.state.node_named(name).expect("it has joined").id
}

/// `busy` is by node, in the order of their joins.
fn demand(cluster: &TestCluster, busy: &[f64]) -> NodeDemand {
    let mut observed = cluster.observed.clone();
    observed.releases.busy = cluster.state.placements().map(|placement| placement.instance.component.clone()).collect();
    node_demand(&cluster.state, &observed, &cluster.state.nodes().map(|node| node.id).zip(busy.iter().copied()).collect())
}

fn needed(cluster: &TestCluster, busy: &[f64]) -> Option<Needed> {
    demand(cluster, busy).autoscaled[&id(cluster, A)].clone()
}

fn set_availability(cluster: &mut TestCluster, name: &str, availability: Availability) {
    let node = id(cluster, name);
    cluster.request(Change::SetAvailability(SetAvailability { node, availability })).expect("the node exists");
    if availability == Availability::Drained {
        cluster.observed.drained.insert(node);
        cluster.observed.leaving.insert(node);
    }
    cluster.settle();
}

#[test]
fn counts_the_nodes_that_would_end_the_waits() {
    #[track_caller]
    fn check(nodes: &[Node<'_>], apps: &[App<'_>], wanted: u32, cures: &[Cure]) {
        let demand = demand(&cluster(nodes, apps), &[]);
        let found: Vec<Cure> = demand.shortages.iter().map(|shortage| shortage.cure.clone()).collect();
        assert_eq!((demand.nodes_wanted, found.as_slice()), (wanted, cures), "{demand:?}");
    }
    let unfit = |lack: &str| Cure::Unfit(lack.to_owned());
    let (server, added): (Node<'_>, Node<'_>) = (("s", 1_000, &[]), (A, 1_000, &[]));
    check(&[server], &[("a", 2, 500, "")], 0, &[]);
    check(&[server], &[("a", 20, 500, "")], 1, &[Cure::Unknown]);
    check(&[server], &[("a", 1, 500, "node=db")], 0, &[Cure::No]);
    check(&[server, added], &[("a", 9, 500, "")], 3, &[Cure::Yes]);
    // Small instances fill the gaps beside large ones.
    check(&[server, added], &[("a", 4, 600, ""), ("b", 4, 400, "")], 2, &[Cure::Yes, Cure::Yes]);
    // Every new node loses 600 to the first app.
    check(&[server, added], &[("a", 0, 600, ""), ("b", 5, 400, "")], 3, &[Cure::Yes]);
    check(&[server, added], &[("a", 0, 600, ""), ("b", 1, 500, "")], 0, &[unfit("it has only 400Mi for instances")]);
    check(&[server, added], &[("a", 1, 2_000, ""), ("b", 3, 600, "")], 1, &[unfit("it has only 1000Mi for instances"), Cure::Yes]);
    check(&[server, added], &[("a", 1, 100, "disk=ssd")], 0, &[unfit("it lacks the labels")]);
    check(&[server, added], &[("a", 3, 600, "node=auto-0000000a")], 0, &[unfit("it lacks the labels")]);
    check(&[server, (A, 1_000, &["disk=ssd"])], &[("a", 3, 600, "disk=ssd")], 2, &[Cure::Yes]);
    // The newest machine shows what the next one is like.
    check(&[server, added, (B, 2_000, &[])], &[("a", 8, 1_000, "")], 2, &[Cure::Yes]);
    // The instance of one particular node.
    check(&[server, added], &[("a", 2, 600, ""), ("b", 0, 600, "")], 0, &[Cure::No]);
    check(&[server, added], &[("a", 50_000, 600, "")], 1_000, &[Cure::Yes]);
}

#[test]
fn wants_no_node_for_room_that_has_just_come_or_may_return() {
    let mut cluster = cluster(&[("s", 1_000, &[]), (A, 1_000, &[])], &[("a", 3, 600, "")]);
    assert_eq!((demand(&cluster, &[]).nodes_wanted, needed(&cluster, &[])), (1, Some(Needed::Shortage)));
    cluster.join(B, 1_000 << 20);
    assert_eq!(demand(&cluster, &[]).nodes_wanted, 0, "before the next plan");
    cluster.settle();
    cluster.observed.quiet.insert(id(&cluster, B));
    cluster.settle();
    assert_eq!(demand(&cluster, &[]).nodes_wanted, 0, "a quiet node");
    cluster.observed.silent.insert(id(&cluster, B));
    cluster.settle();
    let demand = demand(&cluster, &[]);
    assert_eq!((demand.nodes_wanted, demand.offered.memory_bytes, demand.booked.memory_bytes), (1, 2_000 << 20, 1_200 << 20));
}

#[test]
fn names_why_a_node_is_needed() {
    #[track_caller]
    fn check(apps: &[App<'_>], expected: Option<Needed>) {
        assert_eq!(needed(&cluster(&[("s", 1_000, &[]), (A, 1_000, &["disk=ssd"])], apps), &[]), expected);
    }
    let web = || "a/web".parse().expect("an id");
    check(&[], None);
    check(&[("a", 2, 350, "")], None);
    check(&[("a", 2, 351, "")], Some(Needed::Reserve { resource: "memory" }));
    check(&[("a", 2, 600, "")], Some(Needed::NoRoom(web())));
    check(&[("a", 1, 100, "disk=ssd")], Some(Needed::NoRoom(web())));
    check(&[("a", 0, 100, "disk=ssd")], Some(Needed::NoRoom(web())));
    // Nothing moves.
    check(&[("a", 0, 900, "")], None);
    check(&[("a", 1, 900, "node=s")], None);
    // A wait that no machine ends keeps none.
    check(&[("a", 1, 5_000, "")], None);

    let mut pinned = cluster(&[("s", 1_000, &[]), (A, 1_000, &[])], &[]);
    deploy(&mut pinned, ("a", 2, 100, ""), false);
    assert_eq!(needed(&pinned, &[]), Some(Needed::Pinned(web())));
}

#[test]
fn only_added_workers_can_go() {
    let mut cluster = cluster(&[(B, 1_000, &[]), ("by-hand", 1_000, &[]), (A, 1_000, &[])], &[("a", 3, 200, "")]);
    assert_eq!(demand(&cluster, &[]).autoscaled, [(id(&cluster, A), None)].into(), "the first node is a server");
    set_availability(&mut cluster, "by-hand", Availability::Cordoned);
    set_availability(&mut cluster, B, Availability::Cordoned);
    assert_eq!(needed(&cluster, &[]), Some(Needed::NoRoom("a/web".parse().expect("an id"))), "cordoned nodes take nothing");
    set_availability(&mut cluster, A, Availability::Cordoned);
    assert_eq!(needed(&cluster, &[]), Some(Needed::Cordoned));
}

#[test]
fn drained_node_is_needed_while_its_instances_find_no_place() {
    let mut cluster = cluster(&[("s", 100, &[]), (A, 1_000, &[]), (B, 100, &[])], &[("a", 1, 600, "")]);
    set_availability(&mut cluster, A, Availability::Drained);
    assert_eq!(needed(&cluster, &[]), Some(Needed::NoRoom("a/web".parse().expect("an id"))));
}

#[test]
fn busy_processors_add_and_keep_nodes() {
    let nodes: [Node<'_>; 3] = [("s", 1_000, &[]), ("ssd", 1_000, &["disk=ssd"]), (A, 1_000, &["disk=ssd"])];
    let check = |app: App<'_>, busy: [f64; 3], wanted: u32, expected: Option<Needed>| {
        let cluster = cluster(&nodes, &[app]);
        assert_eq!((demand(&cluster, &busy).nodes_wanted, needed(&cluster, &busy)), (wanted, expected), "{app:?} {busy:?}");
    };
    let (everywhere, on_ssd) = (("a", 0, 10, ""), ("a", 0, 10, "disk=ssd"));
    check(everywhere, [0.8, 0.9, 0.71], 1, Some(Needed::Shortage));
    check(everywhere, [0.8, 0.9, 0.6], 0, Some(Needed::Busy));
    check(everywhere, [0.4, 0.4, 0.3], 0, Some(Needed::Busy));
    check(everywhere, [0.3, 0.3, 0.3], 0, None);
    // The idle server is of no use to it.
    check(on_ssd, [0.0, 0.9, 0.9], 1, Some(Needed::Shortage));
    check(on_ssd, [0.0, 0.4, 0.4], 0, Some(Needed::Busy));
    // A further node would get no instance.
    check(("a", 3, 10, ""), [0.9, 0.9, 0.9], 0, Some(Needed::Busy));
}

#[test]
fn bookings_taints_and_anti_affinity_count_as_in_placement() {
    // The labels of the added machine, a rule, and the instances; then the machines that are wanted, and why the added one stays.
    let no_room = Some(Needed::NoRoom("shop/web".parse().expect("a component")));
    for (labels, (field, value), instances, expected) in [
        (&[][..], ("cpu", json!(600)), 2, (0, no_room.clone())),
        (&[], ("cpu", json!(600)), 5, (3, Some(Needed::Shortage))),
        (&[], ("antiAffinity", json!(["web"])), 2, (0, no_room)),
        (&[], ("antiAffinity", json!(["web"])), 4, (2, Some(Needed::Shortage))),
        (&["taint:team=db"], ("cpu", json!(600)), 2, (0, None)),
    ] {
        let mut cluster = cluster(&[("a", 4096, &[]), (A, 4096, labels)], &[]);
        cluster.rules.entry("web".to_owned()).or_default().insert(field.to_owned(), value);
        deploy(&mut cluster, ("shop", instances, 64, ""), true);
        assert_eq!((demand(&cluster, &[]).nodes_wanted, needed(&cluster, &[])), expected, "{field}, {instances} instances, {labels:?}");
    }
}

#[test]
fn names_the_full_region_that_a_component_selects() {
    let cluster = cluster(&[("server", 512, &["region=eu"]), ("far", 128, &["region=ap"])], &[("shop", 2, 100, "region=ap")]);
    let regions: Vec<_> = demand(&cluster, &[]).shortages.into_iter().map(|shortage| shortage.region).collect();
    assert_eq!(regions, [Some("ap".to_owned())]);
}
