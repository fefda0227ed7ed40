//! Servers keep the memory of Stores and Queues from instances.

use state::command::{BucketLimits, Change, PutStore};

use crate::support::{TestCluster, TestComponent};

#[test]
fn server_offers_its_memory_without_that_of_stores() {
    let mut cluster = TestCluster::new();
    cluster.join("server", 1 << 30);
    cluster.join("worker", 1 << 30);
    let mut instances_with_store_of = |mebibytes: u64| {
        let buckets = [("b".parse().expect("a name"), BucketLimits { ttl_ms: None, max_bytes: mebibytes << 20 })].into();
        let store = PutStore { id: "s".parse().expect("an id"), metadata: Default::default(), buckets, expected_version: None };
        cluster.request(Change::PutStore(store)).expect("accepted");
        let web = |number| TestComponent {
            name: format!("web{number}"),
            replicas: 1,
            memory: 256 << 20,
            routes: Vec::new(),
            label: None,
            rebalance: true,
        };
        cluster.deploy(&"app".parse().expect("an id"), 1, &(0..8).map(web).collect::<Vec<_>>()).expect("accepted");
        let plan = cluster.plan();
        assert_eq!(cluster.apply_plan(plan), 0);
        ["server", "worker"].map(|name| cluster.state.placement_count(cluster.state.node_named(name).expect("it has joined").id))
    };
    assert_eq!(instances_with_store_of(600), [1, 4]);
    assert_eq!(instances_with_store_of(256), [3, 4]);
    assert_eq!(instances_with_store_of(1_024), [3, 4], "placed instances stay");
}
