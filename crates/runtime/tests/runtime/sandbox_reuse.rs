//! Tests sandboxes that handle several requests.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Channel};
use model::app::{Reuse, ReuseMode};
use runtime::{ComponentMetrics, LogSource, Program, ProgramConfig, SandboxError, Settings};

use crate::support::{SLOTS, TestRuntime, config, fetch, get, next, read, request_context, settings};

pub fn reuse_with_mode(mode: ReuseMode) -> Reuse {
    Reuse { mode: Some(mode), ..Reuse::default() }
}

pub fn config_with_reuse(reuse: Reuse) -> ProgramConfig {
    ProgramConfig { reuse: Some(reuse), ..config() }
}

/// Parses the response as a number.
pub async fn fetch_number(program: &Arc<Program>, path: &str) -> u64 {
    fetch(program, path).await.unwrap().1.parse().unwrap()
}

/// Repeats the request until the response is `expected`.
pub async fn wait_for_number(program: &Arc<Program>, path: &str, expected: u64) {
    let ask = async { while fetch_number(program, path).await != expected {} };
    tokio::time::timeout(Duration::from_secs(20), ask).await.expect("the number is reached");
}

pub async fn wait_for_live_sandboxes(bench: &TestRuntime, expected: u32) {
    let look = async {
        while bench.live_sandboxes() != expected {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), look).await.unwrap_or_else(|_| panic!("{} live", bench.live_sandboxes()));
}

#[tokio::test]
async fn fresh_sandbox_keeps_no_state() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(ReuseMode::Fresh)));
    for _ in 0..3 {
        assert_eq!(fetch_number(&program, "/count").await, 1);
    }
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().instantiations), (0, 3));
}

#[tokio::test]
async fn reused_sandboxes_keep_state() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        for expected in 1..=20 {
            assert_eq!(fetch_number(&program, "/count").await, expected, "{mode:?}");
        }
        let metrics = bench.runtime.metrics();
        assert_eq!((metrics.instantiations, metrics.sandboxes_live, metrics.sandboxes_kept, metrics.recycled), (1, 1, 1, 0));
        drop(program);
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn default_reuse_depends_on_wasi_version() {
    let bench = TestRuntime::new();
    let old = bench.sample("hello");
    let new = bench.sample("keeper");
    for expected in 1..=3 {
        assert_eq!(fetch(&old, "/").await.unwrap().0, 200);
        assert_eq!(fetch_number(&new, "/count").await, expected);
    }
    assert_eq!(bench.runtime.metrics().instantiations, 4);
}

#[tokio::test]
async fn reuses_wasi_02_sandbox_serially() {
    let bench = TestRuntime::new();
    // WASI 0.2 cannot run requests concurrently and falls back to serial reuse.
    let reuse = Reuse { sandboxes: Some(SLOTS), ..reuse_with_mode(ReuseMode::Concurrent) };
    let program = bench.sample_with("hello", config_with_reuse(reuse));
    let requests: Vec<_> = (0..20).map(|_| fetch(&program, "/x")).collect();
    for answer in futures_util::future::join_all(requests).await {
        assert_eq!(answer.unwrap(), (200, "Hello from Shoal! You asked for /x\n".into()));
    }
    let metrics = bench.runtime.metrics();
    assert!(metrics.instantiations <= u64::from(SLOTS), "{metrics:?}");
    assert_eq!(metrics.sandboxes_live, metrics.sandboxes_kept);
}

/// Each request waits for the other one. Without the limit, a stall of the machine would start a second sandbox.
#[tokio::test]
async fn runs_requests_concurrently_in_one_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", config_with_reuse(Reuse { sandboxes: Some(1), ..Reuse::default() }));
    let (one, other) = tokio::join!(fetch(&program, "/meet?wanted=2"), fetch(&program, "/meet?wanted=2"));
    assert_eq!((one.unwrap().1.as_str(), other.unwrap().1.as_str()), ("2 met", "2 met"));
    assert_eq!(bench.runtime.metrics().instantiations, 1);
}

/// Another sandbox handles the next request while the first one computes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_sandbox_gets_no_second_request() {
    let bench = TestRuntime::with_background_pool();
    let metrics = Arc::new(ComponentMetrics::default());
    let program = bench.sample_with("keeper", ProgramConfig { metrics: Arc::clone(&metrics), ..config() });
    assert_eq!(fetch_number(&program, "/count").await, 1);
    // The first request may already have moved to the background pool, so only CPU time shows that the next request computes.
    let computing_nanos = metrics.read().cpu_nanos + 50_000_000;
    let busy = tokio::spawn({
        let program = Arc::clone(&program);
        async move { fetch(&program, "/burn?ms=600000").await }
    });
    // A request that is already in the sandbox must wait; later ones must not get there.
    while bench.runtime.metrics().moved_to_background == 0 || metrics.read().cpu_nanos < computing_nanos {
        tokio::task::yield_now().await;
    }
    wait_for_number(&program, "/count", 1).await;
    assert!(!busy.is_finished(), "the other request still computes");
    assert!(bench.runtime.metrics().instantiations >= 2);
    busy.abort();
}

#[tokio::test]
async fn limits_number_of_sandboxes() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program = bench.sample_with("keeper", config_with_reuse(Reuse { sandboxes: Some(1), ..reuse_with_mode(mode) }));
        let requests: Vec<_> = (0..10).map(|_| fetch(&program, "/count")).collect();
        let mut numbers: Vec<u64> =
            futures_util::future::join_all(requests).await.into_iter().map(|answer| answer.unwrap().1.parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (1..=10).collect::<Vec<_>>(), "{mode:?}");
    }
}

#[tokio::test]
async fn times_out_waiting_for_sandbox() {
    let bench = TestRuntime::new();
    for (mode, concurrent, wait_ms) in [(ReuseMode::Serial, 16, 20), (ReuseMode::Concurrent, 1, 20), (ReuseMode::Concurrent, 1, 0)] {
        let reuse = Reuse { sandboxes: Some(1), max_concurrent: concurrent, ..reuse_with_mode(mode) };
        let program = bench.sample_with("keeper", ProgramConfig { queue_wait: Duration::from_millis(wait_ms), ..config_with_reuse(reuse) });
        let mut busy = Box::pin(fetch(&program, "/sleep?ms=60000"));
        assert!(futures_util::poll!(&mut busy).is_pending());
        let error = tokio::select! {
            answer = fetch(&program, "/count") => answer.unwrap_err(),
            answer = &mut busy => panic!("{answer:?}"),
        };
        assert_eq!((&error, error.code()), (&SandboxError::Busy { sandboxes: 1 }, model::Code::E0308), "{mode:?}");
    }
}

/// Starting a sandbox does not count as waiting.
#[tokio::test]
async fn zero_queue_wait_still_starts_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("hello-p3", ProgramConfig { queue_wait: Duration::ZERO, ..config() });
    for _ in 0..3 {
        assert_eq!(fetch(&program, "/").await.unwrap().0, 200);
    }
}

/// The queue is filled with cancelled requests while the only sandbox is busy.
#[tokio::test]
async fn cancelled_requests_free_their_queue_slot() {
    let bench = TestRuntime::new();
    let reuse = Reuse { sandboxes: Some(1), max_concurrent: 1, ..reuse_with_mode(ReuseMode::Concurrent) };
    let max_in_flight = 3;
    let program = bench.sample_with("keeper", ProgramConfig { max_in_flight, ..config_with_reuse(reuse) });
    let (sender, body) = Channel::<Bytes, std::io::Error>::new(1);
    let request = http::Request::post("/echo").header("host", "x").body(body).unwrap();
    let taken = program.handle(request, request_context("request-1")).await.unwrap();
    for _ in 0..max_in_flight {
        assert!(futures_util::poll!(Box::pin(fetch(&program, "/count"))).is_pending());
    }
    let mut waiting = Box::pin(fetch(&program, "/count"));
    assert!(futures_util::poll!(&mut waiting).is_pending(), "the queue has room");
    drop((sender, taken));
    assert_eq!(waiting.await.unwrap(), (200, "1".into()));
}

/// The second chunk is sent after the first one came back.
#[tokio::test]
async fn streams_bodies_and_trailers() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Fresh, ReuseMode::Serial, ReuseMode::Concurrent] {
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        let (mut sender, body) = Channel::<Bytes, std::io::Error>::new(1);
        let request = http::Request::post("/echo").header("host", "x").body(body).unwrap();
        let mut body = program.handle(request, request_context("request-1")).await.unwrap().into_body();
        for chunk in ["one", "two", "three"] {
            sender.send_data(Bytes::from_static(chunk.as_bytes())).await.unwrap();
            assert_eq!(next(&mut body).await.unwrap().unwrap(), chunk, "{mode:?}");
        }
        let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), "3".parse().unwrap())]);
        sender.send_trailers(trailers.clone()).await.unwrap();
        drop(sender);
        let last = body.frame().await.unwrap().unwrap();
        assert_eq!(last.into_trailers().unwrap(), trailers, "{mode:?}");
        assert!(body.frame().await.is_none());
    }
}

/// The sandbox uses ten times the limit of one request.
#[tokio::test]
async fn cpu_time_limit_applies_per_request() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program =
            bench.sample_with("keeper", ProgramConfig { cpu_time: Duration::from_millis(200), ..config_with_reuse(reuse_with_mode(mode)) });
        for _ in 0..10 {
            assert_eq!(fetch(&program, "/burn?ms=40").await.unwrap().0, 200, "{mode:?}");
        }
        let error = fetch(&program, "/burn?ms=600000").await.unwrap_err();
        assert_eq!((&error, error.code()), (&SandboxError::CpuTime { limit: Duration::from_millis(200) }, model::Code::E0310), "{mode:?}");
        assert_eq!(fetch_number(&program, "/count").await, 1, "the next request gets another sandbox");
    }
}

/// The requests arrive before the limit is used up, and each resets it.
#[tokio::test]
async fn limits_cpu_time_between_requests() {
    let bench = TestRuntime::new();
    let reuse = Reuse { sandboxes: Some(1), max_requests: 0, ..reuse_with_mode(ReuseMode::Concurrent) };
    let program = bench.sample_with("keeper", ProgramConfig { cpu_time: Duration::from_millis(200), ..config_with_reuse(reuse) });
    assert_eq!(fetch(&program, "/linger").await.unwrap().1, "computes on");
    let mut requests = tokio::time::interval(Duration::from_millis(20));
    let ask = async {
        while bench.runtime.metrics().cpu_exhausted == 0 {
            requests.tick().await;
            // A request may be in the sandbox when it ends.
            let _ = fetch(&program, "/count").await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), ask).await.expect("it is ended");
    let host = bench.lines.all().into_iter().find(|line| line.stream == LogSource::Host).expect("a line about it");
    assert!(host.text.contains("computed for 200 ms while no request was in its sandbox"), "{host:?}");
    assert_eq!(host.request_id, None, "the line has no request id");
    fetch_number(&program, "/count").await;
    assert_eq!(bench.runtime.metrics().instantiations, 2, "later requests use another sandbox");
}

/// One idle sandbox per slot, then a request to another program.
#[tokio::test]
async fn evicts_oldest_idle_sandbox_when_slots_are_exhausted() {
    let bench = TestRuntime::new();
    let keepers: Vec<_> = (0..SLOTS).map(|_| bench.sample_with("keeper", config_with_reuse(reuse_with_mode(ReuseMode::Serial)))).collect();
    for keeper in &keepers {
        assert_eq!(fetch_number(keeper, "/count").await, 1);
    }
    assert_eq!(bench.live_sandboxes(), SLOTS);
    assert_eq!(fetch(&bench.sample("hello"), "/").await.unwrap().0, 200);
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().recycled), (SLOTS - 1, 1));
    assert_eq!(fetch_number(&keepers[1], "/count").await, 2, "the longest idle sandbox was evicted");
    assert_eq!(fetch_number(&keepers[0], "/count").await, 1);
}

#[tokio::test]
async fn ends_idle_sandboxes_after_timeout() {
    let bench = TestRuntime::with_settings(Settings { reuse_idle_timeout: Duration::from_millis(50), ..settings() });
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        assert_eq!(fetch_number(&program, "/count").await, 1);
        wait_for_live_sandboxes(&bench, 0).await;
        assert_eq!(fetch_number(&program, "/count").await, 1, "{mode:?}");
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn instances_do_not_share_sandboxes() {
    let bench = TestRuntime::new();
    let program = bench.sample("keeper");
    for expected in ["1", "2"] {
        for ordinal in [0, 1] {
            let call = runtime::RequestContext { ordinal, ..request_context("request-1") };
            assert_eq!(read(program.handle(get("/count"), call).await.unwrap()).await.unwrap(), expected, "{ordinal}");
        }
    }
}

#[tokio::test]
async fn reports_memory_peak_of_live_sandbox() {
    let bench = TestRuntime::new();
    let metrics = Arc::new(ComponentMetrics::default());
    let program = bench.sample_with("keeper", ProgramConfig { metrics: Arc::clone(&metrics), ..config() });
    assert_eq!(fetch_number(&program, "/count").await, 1);
    let read = metrics.read();
    assert!(read.memory_held_bytes > 0, "{read:?}");
    assert_eq!(read.memory_peak_bytes, read.memory_held_bytes);
}
