//! Timeouts and the connection limit, in virtual time.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use gateway::Limits;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{
    memory::{MemoryBench, after, at, patient},
    support::{BenchOptions, bench_target, get, one_endpoint, table, wait_until},
};

/// A timeout of a route.
const LIMIT: Duration = Duration::from_secs(120);

/// A gateway whose `/stream` sends the frames of the returned sender.
pub fn streaming(options: BenchOptions) -> (MemoryBench, mpsc::Sender<Bytes>) {
    let (sender, frames) = mpsc::channel(1);
    *options.stub.frames.lock().expect("the lock is not poisoned") = Some(frames);
    (MemoryBench::with(options), sender)
}

#[tokio::test(start_paused = true)]
async fn times_out_slow_heads_with_408() {
    let limit = Limits::standard().head_timeout;
    let bench = MemoryBench::with(patient(|_| {}));
    assert!(after(limit, bench.connect().read_end()).await.is_empty());
    let mut slow = bench.connect();
    slow.send("GET / HTTP/1.1\r\nHost: hello.lo").await;
    assert_eq!(after(limit, slow.reply()).await.status_and_code(), "408 E0511");
    assert!(slow.read_end().await.is_empty());
    let mut later = bench.begin("/").await;
    assert_eq!(later.reply().await.status, 200);
    sleep(2 * limit).await;
    later.send("GET / HTTP/1.1\r\n").await;
    assert_eq!(after(limit, later.reply()).await.status_and_code(), "408 E0511");
    assert_eq!(bench.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn closes_idle_connections_only() {
    let limit = Limits::standard().keep_alive;
    let bench = MemoryBench::with(patient(|_| {}));
    let mut busy = bench.begin("/wait").await;
    let mut idle = bench.begin("/").await;
    assert_eq!(idle.reply().await.status, 200);
    assert!(after(limit, idle.read_end()).await.is_empty());
    sleep(limit / 3).await;
    bench.open_gate(1);
    assert_eq!(busy.reply().await.body, "waited");
    assert!(after(limit, busy.read_end()).await.is_empty());
}

/// Goal: a load balancer may open connections in advance, and reuse them after a long time.
#[tokio::test(start_paused = true)]
async fn keeps_connections_of_trusted_proxies_open_longer() {
    let limit = Limits::standard().proxy_keep_alive;
    let trusted = vec!["127.0.0.0/8".parse().expect("a network")];
    let bench = MemoryBench::with(BenchOptions { trusted, ..patient(|_| {}) });
    let mut unused = bench.connect();
    let mut idle = bench.begin("/").await;
    assert_eq!(idle.reply().await.status, 200);
    sleep(limit - Duration::from_secs(1)).await;
    for kept in [&mut unused, &mut idle] {
        kept.send(get("/")).await;
        assert_eq!(kept.reply().await.status, 200);
    }
    assert!(after(limit, idle.read_end()).await.is_empty());
    assert!(after(limit, bench.connect().read_end()).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn times_out_an_idle_request_body() {
    let bench = MemoryBench::with(patient(|rule| rule.idle_timeout = LIMIT));
    let mut raw = bench.connect();
    raw.send("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 10\r\n\r\nhel").await;
    sleep(LIMIT / 2).await;
    raw.send("lo").await;
    let reply = after(LIMIT, raw.reply()).await;
    assert_eq!(reply.status_and_code(), "408 E0511");
    bench.log.wait_for(&format!("POST hello.localhost /read hello/web.1 408 in=5 out={} E0511", reply.body.len())).await;
}

#[tokio::test(start_paused = true)]
async fn times_out_an_idle_response_body() {
    let (bench, sender) = streaming(patient(|rule| rule.idle_timeout = LIMIT));
    let mut raw = bench.begin("/stream").await;
    raw.read_to(b"\r\n\r\n").await;
    sleep(LIMIT / 2).await;
    sender.send("first".into()).await.expect("the stub reads");
    assert_eq!(raw.read_chunk().await, b"first");
    assert!(after(LIMIT, raw.read_end()).await.is_empty());
    bench.log.wait_for("GET hello.localhost /stream hello/web.1 200 in=0 out=5 E0511").await;
}

#[tokio::test(start_paused = true)]
async fn a_body_that_stops_before_its_length_has_failed() {
    let (bench, sender) = streaming(patient(|rule| rule.idle_timeout = LIMIT));
    sender.send("first".into()).await.expect("the stub reads");
    let mut raw = bench.begin("/download").await;
    raw.read_to(b"first").await;
    assert!(after(LIMIT, raw.read_end()).await.is_empty());
    bench.log.wait_for("GET hello.localhost /download hello/web.1 200 in=0 out=5 E0505").await;
}

#[tokio::test(start_paused = true)]
async fn an_exchange_is_idle_only_if_both_directions_are() {
    let (bench, sender) = streaming(patient(|rule| rule.idle_timeout = LIMIT));
    let mut raw = bench.connect();
    raw.send("POST /stream HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 10\r\n\r\n").await;
    raw.read_to(b"\r\n\r\n").await;
    for _ in 0..5 {
        sleep(LIMIT / 2).await;
        sender.send("a".into()).await.expect("the stub reads");
        assert_eq!(raw.read_chunk().await, b"a");
    }
    for _ in 0..5 {
        sleep(LIMIT / 2).await;
        raw.send("b").await;
    }
    assert!(after(LIMIT, raw.read_end()).await.is_empty());
    bench.log.wait_for("POST hello.localhost /stream hello/web.1 200 in=5 out=5 E0511").await;
}

#[tokio::test(start_paused = true)]
async fn times_out_a_slow_component_with_504() {
    let bench = MemoryBench::with(BenchOptions { table: table(&one_endpoint(1), |rule| rule.timeout = LIMIT), ..patient(|_| {}) });
    let mut raw = bench.begin("/wait").await;
    assert_eq!(after(LIMIT, raw.reply()).await.status_and_code(), "504 E0505");
    assert_eq!(bench.stub.dropped.load(Ordering::SeqCst), 1);
    // The connection and the slot stay usable.
    raw.send(get("/")).await;
    assert_eq!(raw.reply().await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn write_timeout_closes_a_stalled_connection() {
    let (bench, sender) = streaming(patient(|_| {}));
    let _stalled = bench.begin("/stream").await;
    // Until the response body is dropped.
    after(Limits::standard().write_timeout, async { while sender.send(vec![b'x'; 1 << 20].into()).await.is_ok() {} }).await;
    assert_eq!(bench.handle.in_flight(&bench_target()), 0);
}

#[tokio::test(start_paused = true)]
async fn connections_beyond_the_limit_wait() {
    let bench = MemoryBench::with(BenchOptions { limits: Limits { connections_max: 1, ..Limits::standard() }, ..patient(|_| {}) });
    let first = bench.begin("/wait").await;
    let mut second = bench.begin("/").await;
    sleep(LIMIT).await;
    assert_eq!((bench.calls(), bench.metric("gateway_connections_open{listener=\"http\"}")), (1, Some(1.0)));
    drop(first);
    assert_eq!(after(Duration::ZERO, second.reply()).await.status, 200);
}

/// Goal: clients that only hold connections open do not keep others out.
#[tokio::test(start_paused = true)]
async fn evicts_idle_connections_at_the_limit() {
    let limits = Limits { connections_max: 2, ..Limits::standard() };
    let idle_min = limits.evict_idle_min;
    let bench = MemoryBench::with(BenchOptions { limits, ..patient(|_| {}) });
    let start = Instant::now();
    let mut busy = bench.begin("/wait").await;
    let mut silent = bench.connect();
    wait_until("a request in flight", || bench.calls() == 1).await;
    let mut kept = Vec::new();
    for number in 1..=3 {
        let mut next = bench.begin("/").await;
        assert_eq!(at(start, number * idle_min, next.reply()).await.status, 200);
        kept.push(next);
    }
    assert!(silent.read_end().await.is_empty() && kept[0].read_end().await.is_empty());
    bench.open_gate(1);
    assert_eq!(busy.reply().await.body, "waited");
}

#[tokio::test(start_paused = true)]
async fn only_a_large_upload_of_a_busy_component_waits_while_uploads_are_paused() {
    let edge = MemoryBench::with(crate::memory::patient(|_| {}));
    let mut stalled = Vec::new();
    for (others, pieces, is_paused) in [(3, 3, false), (4, 1, false), (4, 3, true)] {
        while stalled.len() < others {
            let mut client = edge.connect();
            client.send("POST /read HTTP/1.1\r\nHost: hello.localhost\r\nContent-Length: 9\r\n\r\n").await;
            assert!(tokio::time::timeout(Duration::from_millis(10), client.reply()).await.is_err());
            stalled.push(client);
        }
        edge.handle.pause_uploads(true);
        let mut client = edge.connect();
        client
            .send(format!(
                "POST /read HTTP/1.1\r\nHost: hello.localhost\r\nTransfer-Encoding: chunked\r\n\r\n{}0\r\n\r\n",
                format!("2000\r\n{}\r\n", "a".repeat(0x2000)).repeat(pieces)
            ))
            .await;
        let mut reply = std::pin::pin!(client.reply());
        let early = tokio::time::timeout(Duration::from_secs(1), &mut reply).await.ok();
        edge.handle.pause_uploads(false);
        assert_eq!(early.is_none(), is_paused);
        assert_eq!(if let Some(early) = early { early } else { reply.await }.status, 200);
    }
}
