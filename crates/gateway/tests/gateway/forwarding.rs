//! Requests that one gateway forwards to an instance at another one.

use std::{convert::Infallible, sync::atomic::Ordering};

use bytes::Bytes;
use gateway::{
    DeliveryAttempt, Link, TableBuilder,
    limits::WITHDRAWN_GRACE,
    mesh::{STREAM_WINDOW_BYTES, STREAMS_MAX},
};
use http_body_util::{BodyExt as _, Empty};
use hyper::{
    client::conn::http2::{self, SendRequest},
    server, service,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Semaphore, mpsc},
};

use crate::{
    memory::{MemoryBench, patient},
    retries::{FakeNode, ready_on},
    support::{Bench, BenchOptions, Stub, StubBody, bench_target, get, one_endpoint, table, wait_until, with_deadline},
};

/// An HTTP/2 connection to the mesh service of `bench`.
pub async fn connect(bench: &Bench) -> SendRequest<StubBody> {
    let (client, server) = tokio::io::duplex(64 * 1024);
    let inner = bench.mesh.clone();
    let service = service::service_fn(move |request| {
        let answer = inner.call(request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(STREAM_WINDOW_BYTES).max_concurrent_streams(STREAMS_MAX);
    tokio::spawn(builder.serve_connection(TokioIo::new(server), service));
    let (sender, connection) =
        with_deadline("a handshake", http2::handshake(TokioExecutor::new(), TokioIo::new(client))).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

/// A gateway without instances, and one that has them.
pub async fn pair(there: Stub, capacity: u32) -> (Bench, Bench) {
    let edge = Bench::with(BenchOptions { table: table(&[], |_| {}), ..BenchOptions::default() });
    let there = Bench::with(BenchOptions { stub: there, table: table(&one_endpoint(capacity), |_| {}), ..BenchOptions::default() });
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    edge.handle.set_remote_endpoints(ready_on(&[(1, false)]));
    (edge, there)
}

/// Goal: a component cannot detect that its client reached another node, and clients cannot set the headers between
/// gateways.
#[tokio::test]
async fn forwarded_requests_look_like_local_ones() {
    let (edge, there) = pair(Stub::default(), 100).await;
    let request =
        "GET /see?q HTTP/1.1\r\nHost: hello.localhost\r\nX-Shoal-Call: evil/web r9 1\r\nX-Shoal-Attempt: 1\r\nTE: trailers\r\n\r\n";
    let strip = |reply: crate::support::Reply| {
        let is_new = |line: &&str| !line.starts_with("x-request-id") && !line.starts_with("traceparent");
        reply.body.lines().filter(is_new).map(str::to_owned).collect::<Vec<_>>()
    };
    let seen = strip(edge.ask(request).await);
    assert_eq!(seen, strip(there.ask(request).await));
    assert!(seen[0] == "GET /see?q HTTP/1.1" && !seen.iter().any(|line| line.contains("shoal")), "{seen:?}");
}

/// Goal: a consumer on another node knows a message by its attempt, and no guest can pose as one.
#[tokio::test]
async fn a_message_keeps_its_attempt_over_a_hop() {
    let (edge, _there) = pair(Stub::default(), 100).await;
    let target = bench_target();
    let mut linked = TableBuilder::new();
    linked.link(&target.component, target.revision);
    edge.handle.publish(linked.build());
    let reserved_headers = async |attempt: Option<DeliveryAttempt>| {
        let body = Empty::<Bytes>::new().map_err(|never| match never {}).boxed();
        let mut request = http::Request::post("http://web.internal/see").header("x-shoal-attempt", "9").body(body).expect("a request");
        if let Some(attempt) = attempt {
            request.extensions_mut().insert(attempt);
        }
        let response =
            with_deadline("a response", edge.links.call(Link { to: target.component.clone(), depth: 0, from: None }, request)).await;
        assert_eq!(response.status(), 200);
        let seen = response.into_body().collect().await.expect("a whole body").to_bytes();
        String::from_utf8_lossy(&seen).lines().filter(|line| line.starts_with("x-shoal-")).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(reserved_headers(Some(DeliveryAttempt(3))).await, "x-shoal-attempt: 3");
    assert_eq!(reserved_headers(None).await, "");
}

#[tokio::test]
async fn forwards_responses_unchanged() {
    let (edge, there) = pair(Stub::default(), 100).await;
    for path in ["/", "/204", "/304", "/trap", "/late", "/busy", "/full", "/switch", "/forge"] {
        let here = edge.get(path).await;
        let home = there.get(path).await;
        assert_eq!(
            (here.status_and_code(), &here.body.split(" (request").next()),
            (home.status_and_code(), &home.body.split(" (request").next()),
            "{path}"
        );
    }
    let mut client = edge.connect().await;
    client.send("HEAD / HTTP/1.1\r\nHost: hello.localhost\r\nConnection: close\r\n\r\n").await;
    let head = String::from_utf8(client.read_end().await).expect("ASCII");
    assert!(head.starts_with("HTTP/1.1 200") && head.contains("content-length: 6\r\n") && head.ends_with("\r\n\r\n"), "{head}");
}

/// Goal: request and response bodies stream concurrently with any window size between the nodes.
#[tokio::test]
async fn streams_forwarded_bodies_both_ways() {
    let (edge, _there) = pair(Stub::default(), 100).await;
    let body = "0123456789abcdef".repeat(64 * 1024);
    let head = format!("POST /echo HTTP/1.1\r\nHost: hello.localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    let (mut reader, mut writer) = edge.connect().await.stream.into_split();
    let request = head + &body;
    let sending = tokio::spawn(async move { writer.write_all(request.as_bytes()).await.map(|()| writer) });
    let mut answer = Vec::new();
    with_deadline("the whole body", reader.read_to_end(&mut answer)).await.expect("the gateway is running");
    assert!(answer.starts_with(b"HTTP/1.1 200") && answer.ends_with(body.as_bytes()), "{} bytes", answer.len());
    assert!(sending.await.expect("no panic").is_ok());
}

/// Goal: a gateway without room has read nothing, so that the next one receives the whole upload.
#[tokio::test]
async fn resends_a_refused_upload_completely() {
    let (edge, there) = pair(Stub::default(), 100).await;
    let without = Bench::with(BenchOptions { table: TableBuilder::new().build(), ..BenchOptions::default() });
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&without).await));
    edge.stub.nodes.set(2, FakeNode::Gateway(connect(&there).await));
    edge.handle.set_remote_endpoints(ready_on(&[(1, false), (2, true)]));
    for length in [1, 64 * 1024, 1024 * 1024] {
        let body = "x".repeat(length);
        let request = format!("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: {length}\r\n\r\n{body}");
        assert_eq!(edge.ask(&request).await.body, format!("{length} "));
    }
    assert_eq!((without.calls(), there.calls()), (0, 3));
}

/// Goal: events arrive one by one, and the stream ends on the other node when the client disconnects.
#[tokio::test]
async fn a_disconnected_client_cancels_the_remote_request() {
    let (events, frames) = mpsc::channel(1);
    let stub = Stub { frames: std::sync::Mutex::new(Some(frames)), gate: Some(Semaphore::new(0)), ..Stub::default() };
    let (edge, there) = pair(stub, 100).await;
    let mut client = edge.connect().await;
    client.send(get("/stream")).await;
    client.read_to(b"\r\n\r\n").await;
    for event in ["one", "two"] {
        events.send(Bytes::from(event)).await.expect("it streams");
        assert_eq!(client.read_chunk().await, event.as_bytes());
    }
    assert_eq!(there.handle.in_flight(&bench_target()), 1);
    drop(client);
    wait_until("the end of the stream", || there.handle.in_flight(&bench_target()) == 0).await;
    let mut waiting = edge.connect().await;
    waiting.send(get("/wait")).await;
    wait_until("a guest that works", || there.calls() == 2).await;
    drop(waiting);
    wait_until("the end of the guest", || there.stub.dropped.load(Ordering::SeqCst) == 1).await;
    wait_until("free slots", || there.handle.in_flight(&bench_target()) == 0).await;
}

/// Goal: the node with the instance enforces its capacity, with one queue for the clients of all gateways.
#[tokio::test]
async fn queues_forwarded_requests_at_the_node_of_the_instance() {
    let (edge, there) = pair(Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, 1).await;
    let mut clients = Vec::new();
    for waiting in 0..3_u32 {
        let mut client = edge.connect().await;
        client.send(get("/wait")).await;
        wait_until("its position in the queue", || {
            there.calls() == 1 && there.handle.load_stats().iter().any(|load| load.waiting == waiting)
        })
        .await;
        clients.push(client);
    }
    assert_eq!(edge.get("/wait").await.status_and_code(), "503 E0504 queue-full");
    there.stub.gate.as_ref().expect("a gate").add_permits(3);
    for mut client in clients {
        assert_eq!(client.reply().await.body, "waited");
    }
}

/// Goal: a request does not wait at a full node while another is idle; when both are full it waits at one.
#[tokio::test]
async fn retries_a_full_node_on_an_idle_one() {
    let stub = || Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    let (edge, busy) = pair(stub(), 1).await;
    let idle = Bench::with(BenchOptions { stub: stub(), table: table(&one_endpoint(1), |_| {}), ..BenchOptions::default() });
    edge.stub.nodes.set(2, FakeNode::Gateway(connect(&idle).await));
    edge.handle.set_remote_endpoints(ready_on(&[(1, false), (2, true)]));
    let mut at_home = busy.connect().await;
    at_home.send(get("/wait")).await;
    wait_until("a busy node", || busy.calls() == 1).await;
    let mut client = edge.connect().await;
    client.send(get("/wait")).await;
    wait_until("a guest that works", || idle.calls() == 1).await;
    let mut last = edge.connect().await;
    last.send(get("/wait")).await;
    let waits = |bench: &Bench| bench.handle.load_stats().iter().any(|load| load.waiting == 1);
    wait_until("one that waits", || waits(&idle) || waits(&busy)).await;
    for bench in [&busy, &idle] {
        bench.stub.gate.as_ref().expect("a gate").add_permits(2);
    }
    for mut client in [at_home, client, last] {
        assert_eq!(client.reply().await.body, "waited");
    }
}

/// Goal: tables change at different times; a request for an instance that was just removed is served, a later one is
/// refused unread.
#[tokio::test(start_paused = true)]
async fn a_withdrawn_instance_serves_for_a_grace_period() {
    let edge = MemoryBench::with(BenchOptions { table: table(&[], |_| {}), ..BenchOptions::default() });
    let there = MemoryBench::with(patient(|_| {}));
    edge.stub.nodes.set(1, FakeNode::Gateway(connect(&there).await));
    // The gateway would otherwise wait for a newer table.
    edge.handle.set_remote_endpoints(
        ready_on(&[(1, false)])
            .into_iter()
            .map(|remote| gateway::RemoteEndpoints { queue_wait: std::time::Duration::ZERO, ..remote })
            .collect(),
    );
    // The gateway's clock begins with its first use, which may be later than the virtual time of this test.
    tokio::time::sleep(crate::memory::HOUR).await;
    there.handle.publish(table(&[], |_| {}));
    tokio::time::sleep(WITHDRAWN_GRACE / 2).await;
    assert_eq!(edge.get("/who").await.body, "hello/web.1 r1");
    tokio::time::sleep(WITHDRAWN_GRACE).await;
    assert_eq!(edge.get("/who").await.status_and_code(), "503 E0503");
}

#[tokio::test]
async fn aborts_forwarded_requests_of_a_stopped_instance() {
    let (_events, frames) = mpsc::channel(1);
    let stub = Stub { frames: std::sync::Mutex::new(Some(frames)), gate: Some(Semaphore::new(0)), ..Stub::default() };
    let (edge, there) = pair(stub, 100).await;
    let mut waiting = edge.connect().await;
    let mut streaming = edge.connect().await;
    waiting.send(get("/wait")).await;
    streaming.send(get("/stream")).await;
    streaming.read_to(b"\r\n\r\n").await;
    wait_until("two guests", || there.handle.in_flight(&bench_target()) == 2).await;
    there.handle.publish(table(&[], |_| {}));
    assert_eq!(there.handle.abort_requests(&bench_target()), 2);
    assert_eq!(waiting.reply().await.status_and_code(), "504 E0505");
    assert!(!streaming.read_end().await.ends_with(b"0\r\n\r\n"), "an answer that breaks off does not look whole");
    wait_until("free slots", || there.handle.in_flight(&bench_target()) == 0).await;
}

#[tokio::test]
async fn aborts_only_the_transfers_to_a_removed_target() {
    let (edge, there) = pair(Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, 100).await;
    let mut removed = [edge.connect().await, there.connect().await];
    let mut kept = [edge.connect().await, there.connect().await];
    for (clients, path) in [(&mut removed, "/wait?target=removed"), (&mut kept, "/wait?target=kept")] {
        for client in clients {
            client.send(get(path)).await;
        }
    }
    wait_until("four transfers", || there.calls() == 4).await;
    there.handle.publish(table(&[], |_| {}));
    there.handle.abort_transfers(&bench_target(), vec!["removed".to_owned()]);
    for client in &mut removed {
        assert_eq!(client.reply().await.status_and_code(), "504 E0505");
    }
    there.stub.gate.as_ref().expect("a gate").add_permits(2);
    for client in &mut kept {
        assert_eq!(client.reply().await.body, "waited");
    }
}

#[tokio::test]
async fn drain_finishes_forwarded_requests() {
    let (edge, there) = pair(Stub { gate: Some(Semaphore::new(0)), ..Stub::default() }, 100).await;
    let mut client = edge.connect().await;
    client.send(get("/wait")).await;
    wait_until("a guest that works", || there.calls() == 1).await;
    there.handle.drain();
    there.stub.gate.as_ref().expect("a gate").add_permits(1);
    assert_eq!(client.reply().await.body, "waited");
    assert_eq!(there.stop().await.aborted, 0);
}

/// Goal: only a gateway can report the load of its node, and only another gateway sees the report.
#[tokio::test]
async fn the_load_header_stays_between_gateways() {
    let (edge, there) = pair(Stub::default(), 1).await;
    let request = http::Request::get("https://node.internal/forge").header(gateway::mesh::CALL_HEADER, "hello/web r1 600000");
    let request = request.body(Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync()).expect("a request");
    let response = with_deadline("a response", connect(&there).await.send_request(request)).await.expect("a response");
    assert_eq!(response.headers().get_all("x-shoal-load").iter().collect::<Vec<_>>(), ["1 1"]);
    for bench in [&edge, &there] {
        for path in ["/see", "/forge", "/trap"] {
            let reply = bench.ask(&format!("GET {path} HTTP/1.1\r\nHost: hello.localhost\r\nX-Shoal-Load: 0 9999\r\n\r\n")).await;
            assert!(reply.header("x-shoal-load").is_none() && !reply.body.contains("x-shoal-load"), "{path}");
        }
    }
}
