//! Requests stay in their region, else go to the nearest, and the health path shows a cut. In virtual time.

use std::{sync::Arc, time::Duration};

use gateway::{Instances, IssuerKeys, RemoteEndpoints, RemoteNode, RouteRule, TableBuilder};
use model::{
    id::{NodeId, RevisionNumber},
    release::ReleaseRule,
    rollout::Split,
};

use crate::{
    memory::{MemoryBench, after},
    policies::release_rule,
    queue_wait::{WAIT, without_instance},
    retries::{FakeNode, ready_on},
    support::{Reply, one_endpoint, rule, table},
    tokens::{fetched_keys, with_issuer},
};

/// Node 1 is in this region, 2 in the far one `ap`, and 3 in the near one `us`.
fn with_nodes(nodes: &[u64]) -> MemoryBench {
    let edge = without_instance();
    (1..=3).for_each(|node| edge.stub.nodes.set(node, FakeNode::Echo));
    let region = |node: u64| [None, Some("ap"), Some("us")][node as usize - 1].map(Into::into);
    let nodes = nodes.iter().map(|node| RemoteNode { node: NodeId(*node), instances: 1, silent: false, far_region: region(*node) });
    edge.handle.set_remote_endpoints(vec![RemoteEndpoints { queue_wait: WAIT, nodes: nodes.collect(), ..ready_on(&[]).remove(0) }]);
    edge.handle.set_round_trip("ap", Some(Duration::from_millis(160)));
    edge.handle.set_round_trip("us", Some(Duration::from_millis(80)));
    edge
}

async fn assert_all_reach(edge: &MemoryBench, node: &str) {
    for _ in 0..20 {
        let reply = edge.get("/").await;
        assert!(reply.body.starts_with(node), "{reply:?}");
    }
}

async fn ask(edge: &MemoryBench, host: &str, path: &str) -> Reply {
    let mut client = edge.connect();
    client.send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n")).await;
    client.reply().await
}

#[tokio::test(start_paused = true)]
async fn requests_go_to_the_nearest_region_that_takes_them() {
    let edge = with_nodes(&[1, 2, 3]);
    assert_all_reach(&edge, "node-1").await;
    edge.stub.nodes.set(1, FakeNode::Full { taken: 0 });
    assert_all_reach(&edge, "node-3").await;
    edge.handle.set_round_trip("us", None);
    assert_all_reach(&edge, "node-2").await;
}

#[tokio::test(start_paused = true)]
async fn a_cut_fails_requests_within_their_wait_and_shows_in_the_health_path() {
    let edge = with_nodes(&[2]);
    let health = async || ask(&edge, "10.0.0.1", "/.shoal/ready/hello.localhost").await;
    assert_eq!(health().await.body, "ready\n");
    edge.handle.set_round_trip("ap", None);
    assert_eq!(health().await.body, "not ready: instances are in regions that this node cannot reach: ap\n");
    let refused = after(WAIT, edge.get("/")).await;
    assert!(refused.status_and_code() == "502 E0515" && refused.body.contains("cannot reach: ap"), "{refused:?}");
    assert!(edge.stub.nodes.seen().is_empty());

    let mut waiting = edge.begin("/").await;
    tokio::time::sleep(WAIT / 2).await;
    edge.handle.set_round_trip("ap", Some(Duration::from_millis(160)));
    assert!(waiting.reply().await.body.starts_with("node-2"));
}

#[tokio::test(start_paused = true)]
async fn the_health_path_hides_no_route() {
    let edge = with_nodes(&[1]);
    assert!(ask(&edge, "hello.localhost", "/.shoal/ready").await.body.starts_with("node-1"));
    assert_eq!(ask(&edge, "ready.invalid", "/.shoal/ready").await.body, "ready\n");
    assert_eq!(ask(&edge, "ready.invalid", "/.shoal/ready/other.localhost").await.body, "not ready: there is no such route\n");
    assert_eq!(ask(&edge, "10.0.0.1", "/.shoal/readyz").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn the_health_path_knows_a_lost_neighbor_without_the_control_plane() {
    let edge = with_nodes(&[1]);
    for (is_unreached, status) in [(true, 503), (false, 200)] {
        edge.handle.set_unreached(NodeId(1), is_unreached);
        assert_eq!(ask(&edge, "10.0.0.1", "/.shoal/ready/hello.localhost").await.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn the_health_path_waits_for_the_keys_of_an_issuer() {
    let edge = with_nodes(&[1]);
    for (keys, status) in [(Arc::<IssuerKeys>::default(), 503), (fetched_keys(), 200)] {
        edge.handle.publish(table(&[], |rule| rule.policy = with_issuer(&keys)));
        assert_eq!(ask(&edge, "10.0.0.1", "/.shoal/ready/hello.localhost").await.status, status);
    }
}

/// Every gateway would fail it. While the cluster hears that region, another gateway is better.
#[tokio::test(start_paused = true)]
async fn a_route_in_a_region_that_the_cluster_has_lost_does_not_take_its_host_out() {
    let edge = with_nodes(&[1]);
    let mut builder = TableBuilder::new();
    builder.route(rule("hello/web", 1)).expect("a valid route");
    builder.route(RouteRule { path: "/far".to_owned(), ..rule("hello/far", 1) }).expect("a valid route");
    edge.handle.publish(builder.build());
    edge.handle.set_round_trip("ap", None);
    for (silent, status) in [(false, 503), (true, 200)] {
        let nodes = vec![RemoteNode { node: NodeId(2), instances: 1, silent, far_region: Some("ap".into()) }];
        let component = "hello/far".parse().expect("an id");
        edge.handle.set_remote_endpoints(vec![RemoteEndpoints { component, nodes, ..ready_on(&[]).remove(0) }]);
        assert_eq!(ask(&edge, "10.0.0.1", "/.shoal/ready/hello.localhost").await.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_is_cut_off_gets_no_request() {
    let edge = with_nodes(&[]);
    let (old, new, mut builder) = (RevisionNumber(1), RevisionNumber(2), TableBuilder::new());
    builder.release(&"hello".parse().expect("an app"), ReleaseRule { falls_back: false, ..release_rule(Split::Weight(100)) });
    let component = rule("hello/web", 1).component;
    builder.instances(Instances { component, revision: old, queue_length: 9, queue_wait: WAIT, endpoints: one_endpoint(9) });
    [1, 2].into_iter().for_each(|revision| builder.route(rule("hello/web", revision)).expect("a valid route"));
    edge.handle.publish(builder.build());
    let nodes = vec![RemoteNode { node: NodeId(2), instances: 1, silent: false, far_region: Some("ap".into()) }];
    edge.handle.set_remote_endpoints(vec![RemoteEndpoints { revision: new, nodes, ..ready_on(&[]).remove(0) }]);
    assert_all_reach(&edge, "node-2").await;
    edge.handle.set_round_trip("ap", None);
    let reply = after(Duration::ZERO, edge.get("/")).await;
    assert!(reply.status == 200 && !reply.body.starts_with("node-2"), "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn the_load_of_an_app_elsewhere_is_read_only_while_it_is_asked_here() {
    let edge = with_nodes(&[1]);
    let entered = || edge.handle.load_stats().iter().map(|load| load.entered).collect::<Vec<_>>();
    assert_eq!(entered(), [0; 0]);
    for _ in 0..2 {
        edge.get("/").await;
        assert_eq!(entered(), [1]);
        tokio::time::sleep(2 * gateway::limits::LOAD_REPORTED_FOR).await;
        assert_eq!(entered(), [0; 0]);
    }
}
