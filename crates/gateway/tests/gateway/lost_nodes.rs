//! Requests for instances on lost nodes reach a living one, or wait for the replacement. In virtual time.

use std::time::Duration;

use gateway::{Link, TableBuilder};
use http_body_util::{BodyExt as _, Empty};
use tokio::time::sleep;

use crate::{
    memory::{MemoryBench, patient},
    queue_wait::{WAIT, announce, without_instance},
    retries::FakeNode,
    support::{bench_target, wait_until},
};

const LIVING: u64 = 99;

/// Lists `lost` as the nodes from 1 on, which are all tried before the living one, if that is `listed`.
fn list(edge: &MemoryBench, lost: &[FakeNode], listed: bool) {
    edge.stub.nodes.set(LIVING, FakeNode::Echo);
    (1..).zip(lost).for_each(|(node, does)| edge.stub.nodes.set(node, does.clone()));
    let nodes = (1..).zip(lost).map(|(node, _)| (node, false)).chain(listed.then_some((LIVING, true)));
    announce(edge, &nodes.collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_get_passes_any_number_of_lost_nodes() {
    let hangs = FakeNode::UnreachableAfter(Duration::from_secs(2));
    for lost in
        [vec![FakeNode::Unreachable; 8], vec![hangs.clone(); 4], vec![FakeNode::BreaksOff, FakeNode::BreaksOff, hangs, FakeNode::Gone]]
    {
        let edge = without_instance();
        list(&edge, &lost, true);
        assert_eq!(edge.get("/").await.body, "node-99 GET 0 7");
        assert_eq!(edge.stub.nodes.seen().len(), lost.len() + 1);
    }
}

/// Goal: attempts that broke off do not cost a request its wait, also when the replacement is listed beside the lost node.
#[tokio::test(start_paused = true)]
async fn a_get_waits_for_the_replacement_of_the_only_instance() {
    for is_lost_node_listed in [true, false] {
        let edge = without_instance();
        list(&edge, &[FakeNode::BreaksOffAfter(Duration::from_secs(1))], false);
        let mut client = edge.begin("/").await;
        wait_until("a second connection that breaks", || edge.stub.nodes.seen().len() == 2).await;
        let lost = [FakeNode::UnreachableAfter(Duration::from_secs(2))];
        list(&edge, &lost, false);
        // The attempt that is under way then ends after `queue.wait`.
        sleep(WAIT + Duration::from_millis(500)).await;
        list(&edge, &lost[..usize::from(is_lost_node_listed)], true);
        assert_eq!(client.reply().await.body, "node-99 GET 0 7");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_when_no_replacement_comes() {
    let edge = without_instance();
    list(&edge, &[FakeNode::Unreachable, FakeNode::Unreachable], false);
    assert_eq!(edge.get("/").await.status_and_code(), "502 E0515");
}

#[tokio::test(start_paused = true)]
async fn a_call_over_a_link_waits_for_the_replacement() {
    let edge = MemoryBench::with(patient(|_| {}));
    let target = bench_target();
    let mut linked = TableBuilder::new();
    linked.link(&target.component, target.revision);
    edge.handle.publish(linked.build());
    let lost = vec![FakeNode::Unreachable; 4];
    list(&edge, &lost, false);
    let body = Empty::<bytes::Bytes>::new().map_err(|never| match never {}).boxed();
    let request = http::Request::get("http://web.internal/").body(body).expect("a request");
    let call = tokio::spawn(edge.links.call(Link { to: target.component, depth: 0, from: None }, request));
    sleep(WAIT / 2).await;
    list(&edge, &lost, true);
    assert_eq!(call.await.expect("no panic").status(), 200);
}
