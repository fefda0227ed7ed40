//! The drain of a gateway, and the stop of one instance, in virtual time.

use std::time::Duration;

use gateway::{Limits, limits::ABORT_WAIT};
use tokio::time::{Instant, sleep};

use crate::{
    memory::{MemoryBench, after, at, patient},
    support::{BenchOptions, bench_target, get, one_endpoint, table, table_of, wait_until},
    timeouts::streaming,
};

fn gated() -> MemoryBench {
    MemoryBench::with(patient(|_| {}))
}

#[tokio::test(start_paused = true)]
async fn drain_finishes_requests_and_closes_connections() {
    let bench = gated();
    let mut busy = bench.begin("/wait").await;
    let mut idle = bench.begin("/").await;
    let mut fresh = bench.connect();
    assert_eq!(idle.reply().await.header("connection"), None);
    wait_until("all connections", || bench.metric("gateway_connections_open{listener=\"http\"}") == Some(3.0)).await;
    bench.handle.drain();
    assert!(after(Limits::standard().drain_idle, idle.read_end()).await.is_empty());
    assert!(after(Duration::ZERO, fresh.read_end()).await.is_empty());
    bench.open_gate(1);
    let reply = busy.reply().await;
    assert_eq!((reply.body.as_str(), reply.header("connection")), ("waited", Some("close")));
    assert!(busy.read_end().await.is_empty());
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test(start_paused = true)]
async fn drain_answers_requests_sent_before_it() {
    let bench = gated();
    let mut kept = bench.begin("/").await;
    let mut fresh = bench.connect();
    assert_eq!(kept.reply().await.status, 200);
    wait_until("both connections", || bench.metric("gateway_connections_open{listener=\"http\"}") == Some(2.0)).await;
    bench.handle.drain();
    sleep(Limits::standard().drain_idle / 2).await;
    for raw in [&mut kept, &mut fresh] {
        raw.send(get("/")).await;
        let reply = raw.reply().await;
        assert_eq!((reply.status, reply.header("connection")), (200, Some("close")));
        assert!(raw.read_end().await.is_empty());
    }
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test(start_paused = true)]
async fn drain_accepts_new_connections_for_the_minimum() {
    let drain_min = Duration::from_secs(3);
    let bench = MemoryBench::with(BenchOptions { limits: Limits { drain_min, ..Limits::standard() }, ..patient(|_| {}) });
    let start = Instant::now();
    bench.handle.drain();
    sleep(drain_min / 2).await;
    let reply = bench.get("/").await;
    assert_eq!((reply.status, reply.header("connection")), (200, Some("close")));
    at(start, drain_min, bench.listener_closed()).await;
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test(start_paused = true)]
async fn drain_aborts_and_counts_unfinished_requests() {
    let bench = gated();
    let mut stuck = bench.begin("/wait").await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    assert_eq!(after(Limits::standard().drain_max, bench.stop()).await.aborted, 1);
    assert!(stuck.read_end().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn drain_refuses_queued_requests_without_an_instance() {
    let bench = gated();
    bench.handle.publish(table(&[], |_| {}));
    let mut held = bench.connect();
    held.send(get("/")).await;
    wait_until("a held request", || {
        bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}") == Some(1.0)
    })
    .await;
    bench.handle.drain();
    let reply = after(Duration::ZERO, held.reply()).await;
    assert_eq!((reply.status_and_code().as_str(), reply.header("retry-after")), ("503 E0512", Some("1")));
    assert_eq!(bench.stop().await.aborted, 0);
}

#[tokio::test(start_paused = true)]
async fn drain_serves_queued_requests() {
    let bench = gated();
    bench.handle.publish(table(&one_endpoint(1), |_| {}));
    let mut first = bench.connect();
    let mut second = bench.connect();
    first.send(get("/wait")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    second.send(get("/wait")).await;
    wait_until("a held request", || {
        bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}") == Some(1.0)
    })
    .await;
    bench.handle.drain();
    bench.open_gate(2);
    assert_eq!(first.reply().await.body, "waited");
    assert_eq!(second.reply().await.body, "waited");
    assert_eq!(bench.stop().await.aborted, 0);
}

/// Goal: an instance can stop regardless of its clients; none of them takes a partial response for complete, and other
/// requests are not affected.
#[tokio::test(start_paused = true)]
async fn aborts_requests_of_a_stopped_instance() {
    let (bench, sender) = streaming(patient(|_| {}));
    let mut streams = bench.connect();
    let mut waits = bench.connect();
    let mut other = bench.connect();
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
    bench.open_gate(1);
    assert_eq!(other.reply().await.body, "waited");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_client_does_not_block_instance_stop() {
    let (bench, sender) = streaming(patient(|_| {}));
    let mut raw = bench.connect();
    raw.send(get("/stream")).await;
    wait_until("a request in flight", || bench.calls() == 1).await;
    // Until all buffers between component and client are full.
    while tokio::time::timeout(Duration::from_millis(50), sender.send(vec![b'x'; 1 << 20].into())).await.is_ok() {}
    bench.handle.publish(table_of(2, &one_endpoint(100), |_| {}));
    assert_eq!(bench.handle.abort_requests(&bench_target()), 1);
    after(ABORT_WAIT, sender.closed()).await;
    assert!(!raw.read_end().await.ends_with(b"0\r\n\r\n"));
}
