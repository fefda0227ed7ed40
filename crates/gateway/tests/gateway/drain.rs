//! The drain of a gateway, and the stop of one instance.

use std::time::Duration;

use gateway::Limits;
use tokio::sync::{Semaphore, mpsc};

use crate::support::{Bench, BenchOptions, Stub, bench_target, get, one_endpoint, table, table_of, wait_until, with_deadline};

fn gated(limits: Limits) -> Bench {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    Bench::with(BenchOptions { limits, stub, ..BenchOptions::default() })
}

#[tokio::test]
async fn drain_finishes_requests_and_closes_connections() {
    let bench = gated(Limits { drain_idle: Duration::from_millis(20), ..Limits::standard() });
    let mut busy = bench.connect().await;
    let mut idle = bench.connect().await;
    let mut fresh = bench.connect().await;
    busy.send(get("/wait")).await;
    idle.send(get("/")).await;
    assert_eq!(idle.reply().await.header("connection"), None);
    wait_until("a request in flight", || bench.calls() == 2).await;
    bench.handle.drain();
    assert!(idle.read_end().await.is_empty());
    assert!(fresh.read_end().await.is_empty());
    bench.stub.gate.as_ref().expect("a gate").add_permits(1);
    let reply = busy.reply().await;
    assert_eq!((reply.body.as_str(), reply.header("connection")), ("waited", Some("close")));
    assert!(busy.read_end().await.is_empty());
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test]
async fn drain_answers_requests_sent_before_it() {
    let bench = gated(Limits { drain_idle: Duration::from_secs(10), ..Limits::standard() });
    let mut kept = bench.connect().await;
    let mut fresh = bench.connect().await;
    kept.send(get("/")).await;
    assert_eq!(kept.reply().await.status, 200);
    wait_until("both connections", || bench.metric("gateway_connections_open{listener=\"http\"}") == Some(2.0)).await;
    bench.handle.drain();
    for raw in [&mut kept, &mut fresh] {
        raw.send(get("/")).await;
        let reply = raw.reply().await;
        assert_eq!((reply.status, reply.header("connection")), (200, Some("close")));
        assert!(raw.read_end().await.is_empty());
    }
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test]
async fn drain_accepts_new_connections_for_the_minimum() {
    let limits = Limits { drain_min: Duration::from_secs(3), drain_idle: Duration::ZERO, ..Limits::standard() };
    let bench = gated(limits);
    let address = bench.address();
    bench.handle.drain();
    let reply = bench.get("/").await;
    assert_eq!((reply.status, reply.header("connection")), (200, Some("close")));
    assert_eq!(bench.stop().await.aborted, 0);
    assert!(tokio::net::TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn drain_aborts_and_counts_unfinished_requests() {
    let limits = Limits { drain_idle: Duration::ZERO, drain_max: Duration::from_millis(100), ..Limits::standard() };
    let bench = gated(limits);
    let mut stuck = bench.connect().await;
    stuck.send(get("/wait")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    assert_eq!(bench.stop().await.aborted, 1);
    assert!(stuck.read_end().await.is_empty());
}

#[tokio::test]
async fn drain_refuses_queued_requests_without_an_instance() {
    let bench = gated(Limits { drain_idle: Duration::ZERO, ..Limits::standard() });
    bench.handle.publish(table(&[], |_| {}));
    let mut held = bench.connect().await;
    held.send(get("/")).await;
    wait_until("a held request", || {
        bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}") == Some(1.0)
    })
    .await;
    bench.handle.drain();
    let reply = held.reply().await;
    assert_eq!((reply.status_and_code().as_str(), reply.header("retry-after")), ("503 E0512", Some("1")));
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test]
async fn drain_serves_queued_requests() {
    let bench = gated(Limits { drain_idle: Duration::ZERO, ..Limits::standard() });
    bench.handle.publish(table(&one_endpoint(1), |_| {}));
    let mut first = bench.connect().await;
    let mut second = bench.connect().await;
    first.send(get("/wait")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    second.send(get("/wait")).await;
    wait_until("a held request", || {
        bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}") == Some(1.0)
    })
    .await;
    bench.handle.drain();
    bench.stub.gate.as_ref().expect("a gate").add_permits(2);
    assert_eq!(first.reply().await.body, "waited");
    assert_eq!(second.reply().await.body, "waited");
    assert_eq!(with_deadline("the drain", bench.stop()).await.aborted, 0);
}

/// Goal: an instance can stop regardless of its clients; none of them takes a partial response for complete, and other
/// requests are not affected.
#[tokio::test]
async fn aborts_requests_of_a_stopped_instance() {
    let (sender, frames) = mpsc::channel(1);
    let stub = Stub { gate: Some(Semaphore::new(0)), frames: std::sync::Mutex::new(Some(frames)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut streams = bench.connect().await;
    let mut waits = bench.connect().await;
    let mut other = bench.connect().await;
    streams.send(get("/stream")).await;
    sender.send("first".into()).await.expect("the stub reads");
    streams.read_to(b"\r\n\r\n").await;
    assert_eq!(streams.read_chunk().await, b"first");
    waits.send(get("/wait")).await;
    wait_until("both requests", || bench.calls() == 2).await;
    assert_eq!(bench.handle.abort_requests(&bench_target()), 0, "the table names it");
    bench.handle.publish(table_of(2, &one_endpoint(100), |_| {}));
    other.send(get("/wait")).await;
    wait_until("a request at another revision", || bench.calls() == 3).await;
    assert_eq!(bench.handle.abort_requests(&bench_target()), 2);
    assert_eq!(waits.reply().await.status_and_code(), "504 E0505");
    assert!(streams.read_end().await.is_empty(), "not even the last chunk");
    bench.log.wait_for("GET hello.localhost /stream hello/web.1 200 in=0 out=5 E0512").await;
    assert_eq!(bench.handle.in_flight(&bench_target()), 0);
    bench.stub.gate.as_ref().expect("a gate").add_permits(1);
    assert_eq!(other.reply().await.body, "waited");
}

#[tokio::test]
async fn a_stalled_client_does_not_block_instance_stop() {
    let (sender, frames) = mpsc::channel(1);
    let stub = Stub { frames: std::sync::Mutex::new(Some(frames)), ..Stub::default() };
    let bench = Bench::with(BenchOptions { stub, ..BenchOptions::default() });
    let mut raw = bench.connect().await;
    raw.send(get("/stream")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    // Until all buffers between component and client are full.
    while tokio::time::timeout(Duration::from_millis(50), sender.send(vec![b'x'; 1 << 20].into())).await.is_ok() {}
    bench.handle.publish(table_of(2, &one_endpoint(100), |_| {}));
    assert_eq!(bench.handle.abort_requests(&bench_target()), 1);
    with_deadline("the end of the response", sender.closed()).await;
    assert!(!raw.read_end().await.ends_with(b"0\r\n\r\n"));
}
