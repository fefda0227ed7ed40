//! Requests stay in their region, else go to the nearest, and the health path shows a cut. In virtual time.

use std::time::Duration;

use gateway::{RemoteEndpoints, RemoteNode};
use model::id::NodeId;

use crate::{
    memory::{MemoryBench, after},
    queue_wait::{WAIT, without_instance},
    retries::{FakeNode, ready_on},
    support::Reply,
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
