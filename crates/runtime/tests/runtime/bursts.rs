//! Tests bursts of requests, and clients that leave. Time is virtual: it passes only while all guests wait.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{future::join_all, poll};
use http_body_util::{BodyExt, Channel};
use model::app::{Reuse, ReuseMode};
use runtime::{ComponentMetrics, InstanceMemories, LogSource, Program, ProgramConfig, RequestContext, SandboxError, Settings, Trace};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    sandbox_reuse::{config_with_reuse, fetch_number, reuse_with_mode},
    support::{TestRuntime, fetch, get, read, request_context, sample, settings, within},
};

const MOMENT: Duration = Duration::from_millis(100);

struct Service {
    bench: TestRuntime,
    program: Arc<Program>,
    metrics: Arc<ComponentMetrics>,
}

impl Service {
    fn new(sample: &str, mode: ReuseMode, sandboxes: u32) -> Self {
        Self::with(sample, mode, sandboxes, |_| ())
    }

    fn with(name: &str, mode: ReuseMode, sandboxes: u32, change: impl FnOnce(&mut ProgramConfig)) -> Self {
        Self::of(&sample(name), mode, sandboxes, change)
    }

    /// `keeper` with the lifecycle marker, and a top level that waits for 5 s.
    fn with_top_level(mode: ReuseMode, sandboxes: u32, change: impl FnOnce(&mut ProgramConfig)) -> Self {
        // A section that exports the first core module.
        let marker = b"\x0b\x16\x01\x00\x0fshoal-lifecycle\x00\x11\x00\x00";
        Self::of(&[&sample("keeper")[..], marker].concat(), mode, sandboxes, |config| {
            config.env.insert("START_MS".to_owned(), "5000".to_owned());
            (config.timeout, config.queue_wait) = (Duration::from_secs(30), Duration::from_secs(20));
            change(config);
        })
    }

    fn of(component: &[u8], mode: ReuseMode, sandboxes: u32, change: impl FnOnce(&mut ProgramConfig)) -> Self {
        let bench = TestRuntime::with_settings(Settings { slots: sandboxes + 32, ..settings() });
        let reuse = Reuse { sandboxes: Some(sandboxes), max_concurrent: 1, max_requests: 0, ..reuse_with_mode(mode) };
        let instance_memory_bytes = u64::from(sandboxes + 32) * (64 << 20);
        let mut config = ProgramConfig { max_in_flight: 1_000, instance_memory_bytes, ..config_with_reuse(reuse) };
        change(&mut config);
        let metrics = Arc::clone(&config.metrics);
        let program = bench.runtime.program(&bench.open(component), config).unwrap();
        Self { bench, program, metrics }
    }

    async fn give_up(&self, path: &str) {
        assert!(timeout(MOMENT, fetch(&self.program, path)).await.is_err(), "{path}");
    }

    async fn fetch_at(&self, ordinal: u32, path: &str) -> String {
        let context = RequestContext { ordinal, ..request_context("request-1") };
        read(self.program.handle(get(path), context).await.unwrap()).await.unwrap()
    }

    /// The abandoned requests, those that were ended, and the remaining sandboxes, once all limits have passed.
    async fn outcome(&self) -> (u64, u64, u32) {
        sleep(Duration::from_secs(6)).await;
        let counted = self.metrics.read();
        (counted.abandoned, counted.abandoned_ended, self.bench.live_sandboxes())
    }
}

fn cpus() -> u32 {
    std::thread::available_parallelism().unwrap().get() as u32
}

/// The guests never finish their first request, like a top level that loops.
#[tokio::test(start_paused = true)]
async fn starts_are_bounded_by_the_cpus_but_never_blocked_for_good() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let service = Service::new("keeper", mode, cpus() + 2);
        let mut burst = Box::pin(join_all((0..cpus() + 1).map(|_| fetch(&service.program, "/burn?ms=600000"))));
        while service.metrics.read().instantiations < u64::from(cpus()) || service.metrics.read().start_waits == 0 {
            assert!(poll!(&mut burst).is_pending() && service.bench.live_sandboxes() <= cpus(), "{mode:?}");
            tokio::task::yield_now().await;
        }
        assert_eq!(service.bench.live_sandboxes(), cpus(), "{mode:?}");
        tokio::time::advance(Duration::from_secs(11)).await;
        while service.bench.live_sandboxes() == cpus() {
            assert!(poll!(&mut burst).is_pending());
            tokio::task::yield_now().await;
        }
        assert_eq!(service.bench.live_sandboxes(), cpus() + 1, "{mode:?}");
        service.program.retire();
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_a_start_takes_a_free_sandbox_of_any_instance() {
    let service = Service::new("keeper", ReuseMode::Serial, cpus() + 2);
    let mut sleeping = Box::pin(service.fetch_at(0, "/sleep?ms=1000"));
    assert!(timeout(MOMENT, &mut sleeping).await.is_err());
    let mut starting: Vec<_> = (0..cpus()).map(|_| Box::pin(service.fetch_at(0, "/burn?ms=600000"))).collect();
    for request in &mut starting {
        assert!(poll!(request).is_pending());
    }
    let mut waiting = Box::pin(service.fetch_at(1, "/count"));
    assert!(timeout(MOMENT, &mut waiting).await.is_err());
    sleeping.await;
    sleep(MOMENT).await;
    assert_eq!((waiting.await.as_str(), service.bench.live_sandboxes()), ("1", cpus() + 1));
}

#[tokio::test(start_paused = true)]
async fn a_request_takes_the_first_of_a_free_sandbox_and_a_new_sandbox() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        for (busy_seconds, count) in [(1, 2), (20, 1)] {
            let service = Service::with_top_level(mode, 4, |_| ());
            assert_eq!(fetch_number(&service.program, "/count").await, 1);
            sleep(MOMENT).await;
            let (busy, begin) = (format!("/sleep?ms={busy_seconds}000"), Instant::now());
            let waiting = async { (fetch_number(&service.program, "/count").await, begin.elapsed().as_secs()) };
            let (_, answer) = tokio::join!(biased; service.fetch_at(0, &busy), waiting);
            assert_eq!(answer, (count, busy_seconds.min(5)), "{mode:?}");
            assert_eq!((service.outcome().await.2, service.metrics.read().instantiations), (2, 2), "{mode:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_needs_at_most_one_start_per_request_and_gets_the_error_of_the_top_level() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        for (fails, max_requests) in [(false, 0), (false, 1), (true, 0)] {
            let service = Service::with_top_level(mode, 8, |config| {
                config.env.extend(fails.then(|| ("START_FAILS".to_owned(), String::new())));
                config.reuse.as_mut().unwrap().max_requests = max_requests;
            });
            let burst = join_all((0..6).map(|_| fetch(&service.program, "/sleep?ms=1000")));
            let answers = timeout(Duration::from_secs(7), burst).await.expect("all sandboxes start at the same time");
            let is_expected = |answer: &Result<_, _>| if fails { matches!(answer, Err(SandboxError::Trap { .. })) } else { answer.is_ok() };
            assert!(answers.iter().all(is_expected), "{mode:?} {answers:?}");
            service.outcome().await;
            assert_eq!(service.metrics.read().instantiations, 6, "{mode:?} {fails} {max_requests}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_spare_sandbox_ends_at_the_timeout_and_with_its_program() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let service = Service::with_top_level(mode, 2, |config| config.timeout = Duration::from_secs(3));
        let answers = join_all((0..2).map(|_| fetch(&service.program, "/count"))).await;
        assert!(answers.iter().all(|answer| matches!(answer, Err(SandboxError::Timeout { .. }))), "{mode:?} {answers:?}");
        assert_eq!(service.outcome().await.2, 0, "{mode:?}");

        let service = Service::with_top_level(mode, 2, |_| ());
        service.fetch_at(0, "/count").await;
        sleep(MOMENT).await;
        join_all((0..2).map(|_| service.fetch_at(0, "/sleep?ms=1000"))).await;
        assert_eq!(service.bench.live_sandboxes(), 2, "{mode:?}");
        service.program.retire();
        assert_eq!(timeout(MOMENT, service.bench.live_sandboxes_after_shutdown()).await, Ok(0), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_a_spare_outlasts_the_retirement_of_its_program() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let service = Service::with_top_level(mode, 2, |_| ());
        // Without a warm sandbox, the first request could also wait for a spare.
        service.fetch_at(0, "/count").await;
        sleep(MOMENT).await;
        let retire = async {
            sleep(MOMENT).await;
            service.program.retire();
        };
        let (_, count, ()) = tokio::join!(biased; service.fetch_at(0, "/sleep?ms=20000"), service.fetch_at(0, "/count"), retire);
        assert_eq!((count.as_str(), service.metrics.read().instantiations), ("1", 3), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_spare_exempts_only_one_request_from_the_queue_timeout() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let service = Service::with_top_level(mode, 2, |config| config.queue_wait = Duration::from_secs(1));
        let answers = join_all((0..4).map(|_| fetch(&service.program, "/sleep?ms=1000"))).await;
        let rejected = answers.iter().filter(|answer| matches!(answer, Err(SandboxError::Busy { .. }))).count();
        assert_eq!((rejected, answers.iter().flatten().count()), (2, 2), "{mode:?} {answers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_wait_get_all_their_sandboxes() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let service = Service::new("keeper", mode, cpus() + 6);
        let burst = join_all((0..cpus() + 6).map(|_| service.fetch_at(0, "/sleep?ms=1000")));
        timeout(Duration::from_millis(1_500), burst).await.expect("all sleep at the same time");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_waits_for_instance_memory_instead_of_failing() {
    for (mode, instance_mib, sandboxes) in [(ReuseMode::Serial, 64, 1), (ReuseMode::Serial, 100, 2), (ReuseMode::Concurrent, 100, 2)] {
        let service = Service::with("keeper", mode, 4, |config| {
            (config.instance_memory_bytes, config.queue_wait) = (instance_mib << 20, Duration::from_secs(20));
        });
        join_all((0..4).map(|_| service.fetch_at(0, "/hold?mib=40"))).await;
        assert_eq!(service.bench.runtime.metrics().instantiations, sandboxes, "{mode:?} {instance_mib}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_large_first_request_does_not_keep_the_memory_estimate_high() {
    let instances = Arc::new(InstanceMemories::default());
    let service = Service::with("keeper", ReuseMode::Serial, 16, |config| config.instances = Arc::clone(&instances));
    let estimate_mib = || InstanceMemories::usage([&*instances].into_iter(), &service.metrics).unwrap().estimate_bytes >> 20;
    service.fetch_at(0, "/hold?mib=40").await;
    assert!(estimate_mib() >= 40);
    join_all((0..16).map(|_| service.fetch_at(0, "/sleep?ms=1000"))).await;
    assert!(estimate_mib() < 8);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_has_lent_its_sandboxes_keeps_its_capacity() {
    let service = Service::new("keeper", ReuseMode::Serial, 2);
    for (ordinals, sandboxes) in [(&[0, 0][..], 2), (&[1, 1], 2), (&[1, 1, 0, 0], 4)] {
        let burst = join_all(ordinals.iter().map(|ordinal| service.fetch_at(*ordinal, "/sleep?ms=1000")));
        timeout(Duration::from_millis(1_500), burst).await.expect("all sleep at the same time");
        sleep(MOMENT).await;
        assert_eq!((service.bench.live_sandboxes(), service.program.held_bytes(1) > 0), (sandboxes, sandboxes == 4), "{ordinals:?}");
    }
}

/// The first instance has two sandboxes that linger, and also borrows a sandbox of the second instance.
#[tokio::test(start_paused = true)]
async fn a_lender_displaces_the_lingering_sandboxes_of_its_borrower() {
    let service = Service::new("keeper", ReuseMode::Serial, 2);
    join_all([0, 0, 1, 1].map(|ordinal| service.fetch_at(ordinal, "/sleep?ms=1000"))).await;
    sleep(MOMENT).await;
    join_all([0, 0].map(|ordinal| service.fetch_at(ordinal, "/timer?ms=20000"))).await;
    let mut busy = Box::pin(join_all([0, 1].map(|ordinal| service.fetch_at(ordinal, "/sleep?ms=20000"))));
    assert!(timeout(MOMENT, &mut busy).await.is_err());
    assert_eq!(service.fetch_at(1, "/count").await, "1");
}

#[tokio::test(start_paused = true)]
async fn the_only_sandbox_of_an_instance_is_not_lent() {
    let service = Service::new("keeper", ReuseMode::Serial, 1);
    for ordinal in [0, 1] {
        assert_eq!(service.fetch_at(ordinal, "/count").await, "1");
        sleep(MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_serial_sandbox_outlasts_its_client_if_the_request_finishes_soon() {
    let cases = [
        ("keeper", ReuseMode::Serial, "/sleep?ms=2000", (1, 0, 1)),
        ("slow", ReuseMode::Serial, "/?ms=2000", (1, 0, 1)),
        ("keeper", ReuseMode::Serial, "/sleep?ms=20000", (1, 1, 0)),
        ("keeper", ReuseMode::Serial, "/drip?ms=50", (1, 1, 0)),
        ("keeper", ReuseMode::Fresh, "/sleep?ms=2000", (0, 0, 0)),
    ];
    for (sample, mode, path, expected) in cases {
        let service = Service::new(sample, mode, 1);
        service.give_up(path).await;
        assert_eq!(service.outcome().await, expected, "{mode:?} {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_at_once_costs_no_sandbox_and_a_queued_request_never_runs() {
    let service = Service::new("keeper", ReuseMode::Serial, 1);
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
    sleep(MOMENT).await;
    drop(service.program.handle(get("/sleep?ms=200"), request_context("request-2")));
    service.give_up("/count").await;
    assert_eq!(fetch_number(&service.program, "/count").await, 2);
    assert_eq!(service.outcome().await, (1, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn abandoned_long_polls_make_way_for_a_waiting_request() {
    let service = Service::new("keeper", ReuseMode::Serial, 2);
    let mut awaited = Box::pin(service.fetch_at(0, "/sleep?ms=4000"));
    assert!(timeout(MOMENT, &mut awaited).await.is_err());
    service.give_up("/sleep?ms=4000").await;
    let begin = Instant::now();
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
    assert!(begin.elapsed() < Duration::from_secs(2), "before half of `queue.wait`");
    awaited.await;
    assert_eq!(service.outcome().await, (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_request_makes_way_for_a_request_that_waits_for_its_memory() {
    let service = Service::with("keeper", ReuseMode::Serial, 4, |config| config.instance_memory_bytes = 64 << 20);
    service.give_up("/hold?mib=40").await;
    let begin = Instant::now();
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
    assert!(begin.elapsed() < Duration::from_secs(2), "before half of `queue.wait`");
}

#[tokio::test(start_paused = true)]
async fn abandoned_requests_leave_their_places_in_a_sandbox_that_keeps_running() {
    let service = Service::with("keeper", ReuseMode::Concurrent, 1, |config| {
        config.reuse = config.reuse.take().map(|reuse| Reuse { max_concurrent: 4, keep_running: Some(true), ..reuse });
    });
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
    let _stream = service.program.handle(get("/drip?ms=1000"), request_context("request-2")).await.unwrap();
    for _ in 0..40 {
        service.give_up("/sleep?ms=20000").await;
    }
    assert_eq!(timeout(MOMENT, fetch_number(&service.program, "/count")).await, Ok(2));
}

/// A sandbox that keeps running with `count` writes whose clients have left. The gateway keeps waiting for such writes.
async fn with_writes_without_a_client(count: usize) -> (Service, Vec<impl Future + Unpin>) {
    let service = Service::with("keeper", ReuseMode::Concurrent, 1, |config| {
        config.reuse = config.reuse.take().map(|reuse| Reuse { max_concurrent: 4, keep_running: Some(true), ..reuse });
        config.timeout = Duration::from_secs(200);
    });
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
    let mut writes = Vec::new();
    for _ in 0..count {
        let client_left = CancellationToken::new();
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse().unwrap();
        let trace = Trace {
            passage: None,
            calls: None,
            parent,
            state: None,
            request_id: None,
            depth: 0,
            client_left: Some(client_left.clone()),
            deadline: None,
        };
        let context = RequestContext { trace: Some(trace), ..request_context("request-2") };
        let mut write = Box::pin(service.program.handle(get("/sleep?ms=500000"), context));
        assert!(timeout(MOMENT, &mut write).await.is_err());
        client_left.cancel();
        assert!(poll!(&mut write).is_pending());
        writes.push(write);
    }
    (service, writes)
}

#[tokio::test(start_paused = true)]
async fn writes_without_a_client_take_no_place_up_to_their_own_bound() {
    for (count, expected) in [(999, Some(2)), (1_000, None)] {
        let (service, _writes) = with_writes_without_a_client(count).await;
        assert_eq!(timeout(MOMENT, fetch_number(&service.program, "/count")).await.ok(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_of_writes_without_a_client_restart_no_sandbox() {
    let (service, writes) = with_writes_without_a_client(40).await;
    join_all(writes).await;
    assert_eq!(fetch_number(&service.program, "/count").await, 2);
}

/// The guest counts the requests that it has seen. A restart resets that count.
#[tokio::test(start_paused = true)]
async fn a_slow_dependency_restarts_a_sandbox_that_keeps_running_only_if_it_stays_full() {
    for (sleep_seconds, count, has_restarted) in [(4, 2, false), (60, 1, true)] {
        let service = Service::with("keeper", ReuseMode::Concurrent, 1, |config| {
            config.reuse = config.reuse.take().map(|reuse| Reuse { max_concurrent: 10, keep_running: Some(true), ..reuse });
            config.timeout = Duration::from_secs(3);
        });
        assert_eq!(fetch_number(&service.program, "/count").await, 1);
        let path = format!("/sleep?ms={sleep_seconds}000");
        for requests in [9, 1] {
            let answers = join_all((0..requests).map(|_| fetch(&service.program, &path))).await;
            assert!(answers.iter().all(|answer| matches!(answer, Err(SandboxError::Timeout { .. }))), "{answers:?}");
        }
        sleep(MOMENT).await;
        assert_eq!(fetch_number(&service.program, "/count").await, count);
        let restarts = service.bench.lines.of(LogSource::Host).into_iter().filter(|line| line.contains("the sandbox is restarted"));
        assert_eq!(restarts.count(), usize::from(has_restarted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_sandbox_that_is_full_of_abandoned_requests_makes_way() {
    let service = Service::new("keeper", ReuseMode::Concurrent, 1);
    service.give_up("/sleep?ms=20000").await;
    assert_eq!(fetch_number(&service.program, "/count").await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_request_ends_at_its_timeout_and_with_its_program() {
    let service = Service::new("keeper", ReuseMode::Serial, 1);
    let context = RequestContext { deadline: within(Duration::from_secs(1)), ..request_context("request-1") };
    assert!(timeout(MOMENT, service.program.handle(get("/sleep?ms=2000"), context)).await.is_err());
    assert_eq!(service.outcome().await, (1, 1, 0));
    service.give_up("/sleep?ms=2000").await;
    assert_eq!(timeout(MOMENT, service.bench.live_sandboxes_after_shutdown()).await, Ok(0));
}

/// The sample echoes its request, and traps when the upload fails.
#[tokio::test(start_paused = true)]
async fn a_cut_upload_is_an_error_and_a_large_response_is_ended() {
    for (chunks, line) in [(1, "the component trapped"), (300, "a response did not end after its client disconnected")] {
        let service = Service::new("echo", ReuseMode::Serial, 1);
        let (mut sender, body) = Channel::<Bytes, SandboxError>::new(chunks);
        let request = http::Request::post("/").header("host", "x").body(body).unwrap();
        let mut body = service.program.handle(request, request_context("request-1")).await.unwrap().into_body();
        for _ in 0..chunks {
            sender.send_data(Bytes::from_static(&[0; 64 << 10])).await.unwrap();
        }
        body.frame().await.unwrap().unwrap();
        drop((body, sender));
        assert_eq!(service.outcome().await.2, 0);
        let lines = service.bench.lines.of(LogSource::Host);
        assert!(lines.first().is_some_and(|first| first.starts_with(line)), "{lines:?}");
    }
}
