//! Writes that a follower forwards to the leader: they are forwarded once, with their remaining deadline. The test sends requests as a server of the
//! cluster does.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use cluster_tests::{
    cluster::Cluster,
    node::Node,
    raw,
    session::{Put, path},
};
use http::Request;
use http_body_util::{BodyExt, Full};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use transport::{
    Channel, ChannelConfig, Credentials, Dialer, ExpectedPeer, HANDSHAKE_TIMEOUT, LiveCredentials, MemberList, SharedMemberList,
    SystemClock, body,
};

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Prefix of forwarded calls in the peer API.
const FORWARD_PATH: &str = "/peer/v1/forward";

/// Header with the remaining milliseconds of a call.
const DEADLINE: &str = "x-shoal-deadline";

/// The authenticated caller of the write.
const PRINCIPAL: &str = r#"{"principal": {"name": "tester", "role": "admin"}, "byToken": false, "token": null, "from": ""}"#;

/// Path and body of a write of the Config `name`.
fn put(name: &str) -> (String, Vec<u8>) {
    let put = Put { name, value: 7, bytes: 32, expect: None, key: "" };
    (path(name), put.body().to_string().into_bytes())
}

/// Forwards a write of the Config `name` from `by` to `to` with a deadline of `left_ms`; returns status and error.
async fn forward_write(by: &Node, to: &Node, name: &str, left_ms: u64) -> (u16, Value) {
    let own = Credentials::read(&by.data().join("control/identity")).expect("a server has credentials");
    let (identity, known) = (LiveCredentials::new(own), SharedMemberList::new(MemberList::default()));
    let dialer = Dialer { credentials: identity, members: known, clock: Arc::new(SystemClock), connect_max: HANDSHAKE_TIMEOUT };
    let peer = to.ready()["peer"].as_str().expect("a server has a peer address");
    let channel = Channel::new(ChannelConfig::new(dialer, peer, ExpectedPeer::AnyServer));
    let (path, content) = put(name);
    let request = Request::put(format!("{FORWARD_PATH}{path}")).header("content-type", "application/json");
    let request = request.header(DEADLINE, left_ms).header("x-shoal-principal", PRINCIPAL).body(body(content)).expect("a request");
    let answer = channel.request(request, REQUEST_TIMEOUT).await.expect("a response");
    let status = answer.status().as_u16();
    let text = answer.into_body().collect().await.expect("a complete response").to_bytes();
    (status, serde_json::from_slice::<Value>(&text).expect("JSON")["error"].clone())
}

/// Sends a write of the Config `name` with a deadline of `left_ms` to the API of `node`.
async fn send_write(node: &Node, name: &str, left_ms: u64) -> raw::Answer {
    let (path, content) = put(name);
    let request = Request::put(path).header("host", &node.api).header("content-type", "application/json").header(DEADLINE, left_ms);
    raw::send(&node.api, request.body(Full::new(Bytes::from(content))).expect("a request")).await.expect("a response")
}

/// Stopped control planes; they resume on drop.
struct Stopped(Vec<Pid>);

impl Stopped {
    fn all<'a>(nodes: impl Iterator<Item = &'a Node>) -> Self {
        let pids: Vec<Pid> = nodes.map(|node| node.child("control-plane").expect("the control plane runs")).collect();
        pids.iter().for_each(|pid| kill_process(*pid, Signal::STOP).expect("the control plane runs"));
        Self(pids)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for pid in &self.0 {
            let _ = kill_process(*pid, Signal::CONT);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn does_not_forward_a_forwarded_call_again() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let (follower, by) = (&cluster.nodes[(leader + 1) % 3], &cluster.nodes[(leader + 2) % 3]);
    let (status, error) = forward_write(by, follower, "twice", 10_000).await;
    assert_eq!((status, error["code"].as_str()), (503, Some("E0422")), "the call was forwarded again, or executed by a follower");
    assert!(error["message"].as_str().is_some_and(|text| text.contains("forwarded request is not the leader")), "{error}");
    assert_eq!(forward_write(by, &cluster.nodes[leader], "once", 10_000).await.0, 200);
    let configs = cluster.nodes[0].shoal(&["get", "configs", "-o", "name"]).expect(0).out;
    assert!(configs.contains("once") && !configs.contains("twice"), "{configs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_honors_the_remaining_deadline() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let others = || cluster.nodes.iter().enumerate().filter(|(number, _)| *number != leader).map(|(_, node)| node);
    assert_eq!(forward_write(&cluster.nodes[(leader + 1) % 3], &cluster.nodes[leader], "before", 10_000).await.0, 200);
    let stopped = Stopped::all(others());
    let (status, error) = forward_write(&cluster.nodes[(leader + 1) % 3], &cluster.nodes[leader], "late", 100).await;
    drop(stopped);
    // The write is in the log without a quorum, so its outcome is unknown.
    assert_eq!((status, error["code"].as_str()), (503, Some("E0431")), "{error}");
    assert!(error["message"].as_str().is_some_and(|text| text.contains("no answer within 100 ms")), "{error}");
    cluster.until_all_answer().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_honors_the_remaining_deadline() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[(leader + 1) % 3];
    // Forwarding to the leader works.
    let answer = send_write(follower, "before", 10_000).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let stopped = Stopped::all(std::iter::once(&cluster.nodes[leader]));
    let answer = send_write(follower, "late", 50).await;
    drop(stopped);
    // An election takes longer than this deadline.
    assert!(answer.status == 503 && answer.body.contains("E0431") && answer.body.contains("did not answer within"), "{answer:?}");
    cluster.until_all_answer().await;
}
