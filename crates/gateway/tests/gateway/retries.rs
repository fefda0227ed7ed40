//! Retries between fake nodes that refuse, fail or answer.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use gateway::{
    BoxError, CallError, CallErrorKind, LocalRequest, RemoteEndpoints, RemoteNode, RequestBody, Retry,
    mesh::{CALL_HEADER, call_header, error_from_response},
};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::SendRequest;
use model::id::{NodeId, RevisionNumber};
use tokio::sync::Semaphore;

use crate::support::{Bench, BenchOptions, DEADLINE, StubBody, get, one_endpoint, table, wait_until};

/// The behavior of a node.
#[derive(Clone)]
pub enum FakeNode {
    /// Refuses for lack of room after reading this many bytes of the body.
    Full {
        taken: usize,
    },
    /// Refuses for lack of room when the test adds a permit.
    FullLater(Arc<Semaphore>),
    /// Has no instance.
    Gone,
    /// Cannot be reached.
    Unreachable,
    /// Cannot be reached, which takes this time to find out.
    UnreachableAfter(std::time::Duration),
    /// Closes the connection after reading the whole request.
    BreaksOff,
    /// Closes the connection after this time.
    BreaksOffAfter(std::time::Duration),
    Echo,
    /// Forwards to the mesh service of another gateway.
    Gateway(SendRequest<StubBody>),
}

/// All nodes, and the requests they received.
#[derive(Default)]
pub struct FakeNodes {
    nodes: Mutex<HashMap<NodeId, FakeNode>>,
    seen: Mutex<Vec<String>>,
}

impl FakeNodes {
    pub fn set(&self, node: u64, does: FakeNode) {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).insert(NodeId(node), does);
    }

    /// `node-1 POST`, in order.
    pub fn seen(&self) -> Vec<String> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub async fn answer(&self, node: NodeId, local: LocalRequest) -> Result<Response<StubBody>, CallError> {
        let does = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned().expect("the test knows all nodes");
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{node} {}", local.request.method()));
        let error = |kind, code, retry| Err(CallError { kind, code, message: "set by the test".to_owned(), retry });
        match does {
            FakeNode::Full { taken } => {
                read(local.request.into_body(), taken).await;
                error(CallErrorKind::Overloaded, model::Code::E0504, Retry::Unread)
            }
            FakeNode::FullLater(gate) => {
                gate.acquire().await.expect("it is never closed").forget();
                error(CallErrorKind::Overloaded, model::Code::E0504, Retry::Unread)
            }
            FakeNode::Gone => error(CallErrorKind::Gone, model::Code::E0503, Retry::Unread),
            FakeNode::Unreachable => error(CallErrorKind::Unreachable, model::Code::E0515, Retry::Unread),
            FakeNode::UnreachableAfter(time) => {
                tokio::time::sleep(time).await;
                error(CallErrorKind::Unreachable, model::Code::E0515, Retry::Unread)
            }
            FakeNode::BreaksOff => {
                read(local.request.into_body(), usize::MAX).await;
                error(CallErrorKind::Unreachable, model::Code::E0515, Retry::Broken)
            }
            FakeNode::BreaksOffAfter(time) => {
                tokio::time::sleep(time).await;
                error(CallErrorKind::Unreachable, model::Code::E0515, Retry::Broken)
            }
            FakeNode::Echo => {
                let method = local.request.method().clone();
                let body = read(local.request.into_body(), usize::MAX).await;
                let text = format!("{node} {method} {} {}", body.len(), checksum(&body));
                Ok(Response::new(Full::new(Bytes::from(text)).map_err(|never| match never {}).boxed_unsync()))
            }
            FakeNode::Gateway(connection) => hop(connection, local).await,
        }
    }
}

async fn read(mut body: RequestBody, bytes: usize) -> Vec<u8> {
    let mut all = Vec::new();
    while all.len() < bytes
        && let Some(Ok(frame)) = body.frame().await
    {
        all.extend_from_slice(frame.data_ref().map_or(&[], |data| &data[..]));
    }
    all
}

/// Differs for bodies of the same length in another order.
fn checksum(body: &[u8]) -> u64 {
    body.iter().fold(7, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)))
}

/// Forwards a request to another node without a call id.
async fn hop(mut connection: SendRequest<StubBody>, local: LocalRequest) -> Result<Response<StubBody>, CallError> {
    let call = call_header(&local, None);
    let (mut parts, body) = local.request.into_parts();
    parts.headers.insert(CALL_HEADER, call);
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    parts.uri = format!("https://node.internal{path}").parse::<Uri>().expect("a URI");
    let request = Request::from_parts(parts, body.map_err(BoxError::from).boxed_unsync());
    let response = connection.send_request(request).await.map_err(|error| {
        let kind = CallErrorKind::Unreachable;
        let code = model::Code::E0515;
        CallError { kind, code, message: error.to_string(), retry: Retry::Broken }
    })?;
    match error_from_response(response.status(), response.headers()) {
        Some(error) => Err(error),
        None => Ok(response.map(|body| body.map_err(BoxError::from).boxed_unsync())),
    }
}

/// `hello/web` is ready on these nodes, with one instance each. A silent node is tried last, which makes the order
/// deterministic.
pub fn ready_on(nodes: &[(u64, bool)]) -> Vec<RemoteEndpoints> {
    let node = |(node, silent): &(u64, bool)| RemoteNode { node: NodeId(*node), instances: 1, silent: *silent, far_region: None };
    vec![RemoteEndpoints {
        component: "hello/web".parse().expect("a valid id"),
        revision: RevisionNumber(1),
        max_in_flight: 100,
        queue_length: 2,
        queue_wait: DEADLINE,
        nodes: nodes.iter().map(node).collect(),
    }]
}

/// A gateway without local instances; node 1 is tried before node 2.
fn bench(first: FakeNode, second: FakeNode) -> Bench {
    let bench = Bench::with(BenchOptions { table: table(&[], |_| {}), ..BenchOptions::default() });
    bench.stub.nodes.set(1, first);
    bench.stub.nodes.set(2, second);
    bench.handle.set_remote_endpoints(ready_on(&[(1, false), (2, true)]));
    bench
}

const COMPONENT: &str = "{namespace=\"default\",app=\"hello\",component=\"web\"}";

fn counted(bench: &Bench, name: &str) -> Option<f64> {
    bench.metric(&format!("gateway_requests_{name}_total{COMPONENT}"))
}

fn post(body: &str) -> String {
    format!("POST /x HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Goal: an upload that one node has no room for reaches the next one unchanged.
#[tokio::test]
async fn retries_a_refused_upload_on_the_next_node() {
    let bench = bench(FakeNode::Full { taken: 64 * 1024 }, FakeNode::Echo);
    let body: String = (0..1024 * 1024).map(|at| char::from(b'a' + u8::try_from(at % 23).expect("small"))).collect();
    let reply = bench.ask(&post(&body)).await;
    assert_eq!(reply.body, format!("node-2 POST {} {}", body.len(), checksum(body.as_bytes())));
    assert_eq!(bench.stub.nodes.seen(), ["node-1 POST", "node-2 POST"]);
    assert_eq!((counted(&bench, "forwarded"), counted(&bench, "sent_again")), (Some(2.0), Some(1.0)));
}

#[tokio::test]
async fn does_not_retry_a_post_that_may_have_been_read() {
    let bench = bench(FakeNode::BreaksOff, FakeNode::Echo);
    assert_eq!(bench.ask(&post("once")).await.status_and_code(), "502 E0515");
    assert_eq!(bench.ask(&post("")).await.status_and_code(), "502 E0515");
    assert_eq!(bench.stub.nodes.seen(), ["node-1 POST"; 2]);
}

#[tokio::test]
async fn retries_idempotent_requests_twice() {
    let bench = bench(FakeNode::BreaksOff, FakeNode::Echo);
    assert_eq!(bench.get("/x").await.body, "node-2 GET 0 7");
    assert_eq!(bench.stub.nodes.seen(), ["node-1 GET", "node-2 GET"]);
    bench.stub.nodes.set(2, FakeNode::BreaksOff);
    assert_eq!(bench.get("/x").await.status_and_code(), "502 E0515");
    assert_eq!(bench.stub.nodes.seen().len(), 2 + 3);
}

#[tokio::test]
async fn a_stream_that_ends_without_data_is_no_body() {
    for (chunks, expected) in [("", "200"), ("4\r\ndata\r\n", "502 E0515")] {
        let bench = bench(FakeNode::BreaksOff, FakeNode::Echo);
        let request = "PUT /x HTTP/1.1\r\nHost: hello.localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert_eq!(bench.ask(&format!("{request}{chunks}0\r\n\r\n")).await.status_and_code(), expected);
    }
}

#[tokio::test]
async fn ejects_an_unreachable_node_without_failed_requests() {
    let bench = bench(FakeNode::Unreachable, FakeNode::Echo);
    // Without a preference, so that each node is first half of the time.
    bench.handle.set_remote_endpoints(ready_on(&[(1, false), (2, false)]));
    for _ in 0..40 {
        assert!(bench.ask(&post("data")).await.body.starts_with("node-2 POST 4 "));
    }
    // The fifth failure ejects it.
    assert_eq!(bench.stub.nodes.seen().iter().filter(|seen| *seen == "node-1 POST").count(), 5);
    assert_eq!(bench.metric("gateway_ejections_total"), Some(1.0));
}

#[tokio::test]
async fn returns_503_when_every_node_is_full() {
    let bench = bench(FakeNode::Full { taken: 0 }, FakeNode::Full { taken: 0 });
    assert_eq!(bench.ask(&post("data")).await.status_and_code(), "503 E0504 queue-full");
    assert_eq!(bench.stub.nodes.seen(), ["node-1 POST", "node-2 POST"]);
}

/// Goal: a gateway whose table names only nodes that no longer have an instance waits for a newer one.
#[tokio::test]
async fn waits_for_a_new_table_when_every_instance_is_gone() {
    let bench = bench(FakeNode::Gone, FakeNode::Gone);
    (3..=4).for_each(|node| bench.stub.nodes.set(node, FakeNode::Gone));
    bench.stub.nodes.set(5, FakeNode::Echo);
    bench.handle.set_remote_endpoints(ready_on(&[(1, false), (2, false), (3, false), (4, false)]));
    let mut client = bench.connect().await;
    client.send(post("data")).await;
    wait_until("more refusals than nodes", || bench.stub.nodes.seen().len() > 5).await;
    bench.handle.set_remote_endpoints(ready_on(&[(5, false)]));
    assert!(client.reply().await.body.starts_with("node-5 POST 4 "));
}

/// Goal: a request that a node was asked not to queue is queued when the node that it was meant for has left.
#[tokio::test]
async fn queues_a_refused_request_when_the_other_node_has_left() {
    let gate = Arc::new(Semaphore::new(0));
    let bench = bench(FakeNode::FullLater(gate.clone()), FakeNode::Echo);
    let mut client = bench.connect().await;
    client.send(get("/x")).await;
    wait_until("the first attempt", || bench.stub.nodes.seen().len() == 1).await;
    bench.handle.set_remote_endpoints(ready_on(&[(1, false)]));
    bench.stub.nodes.set(1, FakeNode::Echo);
    gate.add_permits(1);
    assert_eq!(client.reply().await.body, "node-1 GET 0 7");
}

/// Goal: a component without local instances has a queue here, and a node that becomes ready serves the queued
/// requests.
#[tokio::test]
async fn queues_requests_until_the_first_node_is_ready() {
    let bench = Bench::with(BenchOptions { table: table(&[], |_| {}), ..BenchOptions::default() });
    bench.stub.nodes.set(3, FakeNode::Echo);
    let mut queues = bench.handle.watch_queues();
    let mut client = bench.connect().await;
    client.send(get("/x")).await;
    queues.changed().await.expect("the gateway is running");
    bench.handle.set_remote_endpoints(ready_on(&[(3, false)]));
    assert_eq!(client.reply().await.body, "node-3 GET 0 7");
    let answer = bench.handle.why(&http::Method::GET, "hello.localhost/");
    let endpoints = answer.steps.iter().find(|step| step.step == "endpoints").expect("a step");
    assert_eq!(endpoints.message, "1 ready: node-3 (0 of 100 in flight from here)");
}

#[tokio::test]
async fn prefers_local_instances() {
    let bench = bench(FakeNode::Echo, FakeNode::Echo);
    bench.handle.publish(table(&one_endpoint(100), |_| {}));
    for _ in 0..20 {
        assert_eq!(bench.get("/who").await.body, "hello/web.1 r1");
    }
    wait_until("twenty requests that are over", || bench.handle.load_stats().iter().any(|load| load.finished == 20)).await;
    let load = bench.handle.load_stats().remove(0);
    assert!(load.waiting == 0 && load.in_flight_seconds > 0.0, "{load:?}");
}
