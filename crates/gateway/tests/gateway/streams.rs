//! Long connections leave room for short requests. In virtual time.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use gateway::{Credentials, Endpoint};
use http::Response;
use hyper::{body::Incoming, client::conn::http2::SendRequest};

use crate::{
    forwarding::connect,
    memory::{MemoryBench, after, patient},
    policies::policy,
    protocols::{Body, empty, h2_over, request},
    queue_wait::{WAIT, announce, table, without_instance},
    retries::FakeNode,
    support::{self, BenchOptions, one_endpoint, wait_until},
};

type Headers = &'static [(&'static str, &'static str)];

const EVENTS: (&str, &str) = ("set-content-type", "text/event-stream");
const GRPC: (&str, &str) = ("content-type", "application/grpc");

fn with_slots(slots: u32) -> MemoryBench {
    MemoryBench::with(BenchOptions { table: table(one_endpoint(slots)), ..patient(|_| {}) })
}

/// A response of `/script` lasts for ten minutes.
fn send(client: &mut SendRequest<Body>, method: &str, path: &str, headers: Headers) -> BoxFuture<'static, Response<Incoming>> {
    let head = request(path).method(method).header("stream-ms", 600_000);
    let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
    client.send_request(head.body(empty()).expect("a request")).map(|response| response.expect("a response")).boxed()
}

async fn until_waiting(bench: &MemoryBench, count: u32) {
    wait_until("requests in the queue", || bench.handle.load_stats()[0].waiting == count).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_beyond_the_share_waits_for_a_new_instance_and_delays_no_short_request() {
    let kinds: [(_, Headers); 4] =
        [("GET", &[("accept", "text/event-stream")]), ("POST", &[GRPC]), ("GET", &[EVENTS]), ("POST", &[EVENTS])];
    for (method, headers) in kinds {
        let bench = with_slots(10);
        let mut client = h2_over(bench.connect().stream).await;
        let _open = join_all((0..9).map(|_| send(&mut client, method, "/script", headers))).await;
        let waiting = send(&mut client, method, "/script", headers);
        until_waiting(&bench, 1).await;
        assert_eq!(after(Duration::ZERO, send(&mut client, "POST", "/unary", &[GRPC])).await.status(), 200, "{method} {headers:?}");
        assert_eq!(after(Duration::ZERO, bench.get("/")).await.status, 200);
        assert_eq!(bench.calls(), 11);
        bench.handle.publish(table((1..=2).map(|ordinal| Endpoint { ordinal, capacity: 10 }).collect()));
        assert_eq!(after(Duration::ZERO, waiting).await.status(), 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_stream_leaves_short_requests_their_instance() {
    let endpoints: Vec<_> = (1..=2).map(|ordinal| Endpoint { ordinal, capacity: 10 }).collect();
    let hashed = policy(serde_json::json!({"hashBy": "cookie:cart"}), Credentials::Missing);
    let bench =
        MemoryBench::with(BenchOptions { table: support::table(&endpoints, |rule| rule.policy = hashed.clone()), ..patient(|_| {}) });
    let mut client = h2_over(bench.connect().stream).await;
    let _open = join_all((0..18).map(|_| send(&mut client, "GET", "/script", &[("accept", "text/event-stream")]))).await;
    let _waiting = send(&mut client, "GET", "/script", &[("accept", "text/event-stream")]);
    until_waiting(&bench, 1).await;
    let (mut connection, mut instances) = (bench.connect(), BTreeSet::new());
    for _ in 0..20 {
        connection.send("GET /who HTTP/1.1\r\nHost: hello.localhost\r\nCookie: cart=1\r\n\r\n").await;
        instances.insert(connection.reply().await.body);
    }
    assert_eq!(instances.len(), 1, "{instances:?}");
}

#[tokio::test(start_paused = true)]
async fn a_websocket_waits_until_a_stream_ends() {
    const HANDSHAKE: &str = "GET /404 HTTP/1.1\r\nHost: hello.localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let bench = MemoryBench::with(BenchOptions { table: support::table(&one_endpoint(2), |rule| rule.listens = true), ..patient(|_| {}) });
    let mut client = h2_over(bench.connect().stream).await;
    let stream = send(&mut client, "GET", "/script", &[EVENTS]).await;
    let mut socket = bench.connect();
    socket.send(HANDSHAKE).await;
    until_waiting(&bench, 1).await;
    drop(stream);
    assert_eq!(after(Duration::ZERO, socket.reply()).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn only_a_get_is_refused_once_it_turns_out_to_be_a_stream() {
    for (method, expected) in [("GET", 9), ("POST", 10)] {
        let bench = with_slots(10);
        let mut client = h2_over(bench.connect().stream).await;
        let responses = join_all((0..10).map(|_| send(&mut client, method, "/script", &[EVENTS, ("wait-ms", "10")]))).await;
        assert_eq!(responses.iter().filter(|response| response.status() == 200).count(), expected, "{method}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_streams_of_all_gateways_have_one_share() {
    let (there, edge) = (with_slots(2), without_instance());
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    announce(&edge, &[(1, false)]);
    let (mut near, mut far) = (h2_over(there.connect().stream).await, h2_over(edge.connect().stream).await);
    let _open = send(&mut near, "POST", "/script", &[GRPC]).await;
    let waiting = send(&mut far, "GET", "/script", &[("accept", "text/event-stream")]);
    until_waiting(&there, 1).await;
    assert_eq!(after(Duration::ZERO, there.get("/")).await.status, 200);
    assert_eq!(after(WAIT, waiting).await.status(), 503);
}

#[tokio::test(start_paused = true)]
async fn one_connection_can_use_a_whole_instance() {
    let bench = with_slots(1_000);
    let mut client = h2_over(bench.connect().stream).await;
    let streams = after(Duration::ZERO, join_all((0..900).map(|_| send(&mut client, "POST", "/script", &[GRPC])))).await;
    assert!(streams.iter().all(|stream| !stream.headers().contains_key("grpc-status")));
    assert_eq!(after(Duration::ZERO, send(&mut client, "POST", "/unary", &[GRPC])).await.status(), 200);
}
