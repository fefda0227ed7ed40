//! Tests limits of guests: processor time, host resources, and the background pool. No test depends on elapsed time.

use std::{sync::Arc, time::Duration};

use runtime::{ComponentMetrics, LogSource, Program, ProgramConfig, SandboxError, Settings};

use crate::{
    sandbox_reuse::wait_for_live_sandboxes,
    support::{TestRuntime, config, fetch, get, next, request_context, settings},
};

/// Short enough for a test, and longer than a turn on a busy machine: a guest moves only between turns.
const CPU_TIME: Duration = Duration::from_millis(50);

/// The sample `hostile` with a short processor time limit.
fn hostile_program(bench: &TestRuntime) -> (Arc<Program>, Arc<ComponentMetrics>) {
    hostile_program_with_cpu_time(bench, CPU_TIME)
}

fn hostile_program_with_cpu_time(bench: &TestRuntime, cpu_time: Duration) -> (Arc<Program>, Arc<ComponentMetrics>) {
    let metrics = Arc::new(ComponentMetrics::default());
    let timeout = Duration::from_secs(600);
    let config = ProgramConfig { cpu_time, timeout, memory_bytes: 4 << 20, metrics: Arc::clone(&metrics), ..config() };
    (bench.sample_with("hostile", config), metrics)
}

fn cpu_time_error() -> SandboxError {
    SandboxError::CpuTime { limit: CPU_TIME }
}

const CPU_TIME_LOG_LINE: &str = "CPU time used up: the component computed for 50 ms on one request; the sandbox was terminated; raise `resources.cpuTime` of the component";

/// The lines of the host without their backtraces.
fn host_headlines(bench: &TestRuntime) -> Vec<String> {
    bench.lines.of(LogSource::Host).iter().filter_map(|line| line.lines().next()).map(str::to_owned).collect()
}

#[tokio::test]
async fn cpu_time_limit_ends_guest_before_response() {
    let bench = TestRuntime::with_background_pool();
    let (program, metrics) = hostile_program(&bench);
    let error = fetch(&program, "/loop").await.unwrap_err();
    assert_eq!((&error, error.code()), (&cpu_time_error(), model::Code::E0310));
    assert_eq!(host_headlines(&bench), [CPU_TIME_LOG_LINE]);
    assert!(bench.lines.of(LogSource::Host)[0].contains("hostile.wasm!"), "it says where the guest was");
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
    let read = metrics.read();
    assert_eq!((read.requests, read.cpu_exhausted, read.moved_to_background, read.traps), (1, 1, 1, 0));
    assert!(read.cpu_nanos >= CPU_TIME.as_nanos() as u64, "{read:?}");
    assert_eq!(bench.runtime.metrics().cpu_exhausted, 1);
}

#[tokio::test]
async fn cpu_time_limit_ends_guest_inside_body() {
    let bench = TestRuntime::with_background_pool();
    // Enough for the response head on a busy machine.
    let limit = Duration::from_millis(200);
    let (program, _) = hostile_program_with_cpu_time(&bench, limit);
    let mut body = program.handle(get("/loop-in-body"), request_context("request-1")).await.unwrap().into_body();
    assert_eq!(next(&mut body).await.unwrap().unwrap(), "the start of a body\n");
    assert_eq!(next(&mut body).await.unwrap().unwrap_err(), SandboxError::CpuTime { limit });
    assert_eq!(host_headlines(&bench), [CPU_TIME_LOG_LINE.replace("50 ms", "200 ms")]);
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
}

#[tokio::test]
async fn cpu_time_limit_ends_guest_after_response() {
    let bench = TestRuntime::with_background_pool();
    let (program, _) = hostile_program(&bench);
    assert_eq!(fetch(&program, "/loop-after-body").await.unwrap().0, 200);
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
    assert_eq!(host_headlines(&bench), [CPU_TIME_LOG_LINE]);
}

/// Runs `request` with new metrics until its guest stays inline: a busy machine may charge any single turn too much.
async fn assert_can_stay_inline(request: impl AsyncFn(Arc<ComponentMetrics>)) {
    for _ in 0..50 {
        let metrics = Arc::new(ComponentMetrics::default());
        request(Arc::clone(&metrics)).await;
        if metrics.read().moved_to_background == 0 {
            return;
        }
    }
    panic!("the guest always moved to the background pool");
}

#[tokio::test]
async fn moves_computing_guest_to_background() {
    let bench = TestRuntime::with_background_pool();
    let (spinning, metrics) = hostile_program(&bench);
    fetch(&spinning, "/loop").await.unwrap_err();
    assert_eq!((metrics.read().moved_to_background, bench.runtime.metrics().moved_to_background), (1, 1));
}

#[tokio::test]
async fn waiting_guest_stays_inline() {
    let bench = TestRuntime::with_background_pool();
    assert_can_stay_inline(async |metrics| {
        let slow = bench.sample_with("slow", ProgramConfig { metrics, ..config() });
        assert_eq!(fetch(&slow, "/?ms=30").await.unwrap().0, 200);
    })
    .await;
}

/// Reads an endless body until the guest has used several times the threshold.
#[tokio::test]
async fn large_download_stays_inline() {
    let bench = TestRuntime::with_background_pool();
    assert_can_stay_inline(async |metrics| {
        let program = bench.sample_with("hostile", ProgramConfig { metrics: Arc::clone(&metrics), ..config() });
        let mut body = program.handle(get("/endless-body"), request_context("request-1")).await.unwrap().into_body();
        while metrics.read().cpu_nanos < 8_000_000 {
            next(&mut body).await.unwrap().unwrap();
        }
        drop(body);
        wait_for_live_sandboxes(&bench, 0).await;
    })
    .await;
}

/// It runs inline again when its requests are light.
#[tokio::test]
async fn cpu_heavy_component_starts_in_background() {
    let bench = TestRuntime::with_background_pool();
    let (program, metrics) = hostile_program(&bench);
    for _ in 0..8 {
        fetch(&program, "/loop").await.unwrap_err();
    }
    let moved = metrics.read().moved_to_background;
    assert_eq!(fetch(&program, "/").await.unwrap().0, 200);
    assert_eq!(metrics.read().moved_to_background, moved + 1, "a light request of a heavy component");
    for _ in 0..100 {
        fetch(&program, "/").await.unwrap();
    }
    assert!(metrics.read().moved_to_background < moved + 101, "it is light again");
}

#[tokio::test]
async fn background_guest_sleeps_and_streams() {
    let bench = TestRuntime::with_background_pool();
    let metrics = Arc::new(ComponentMetrics::default());
    let program = |name| bench.sample_with(name, ProgramConfig { cpu_time: CPU_TIME, metrics: Arc::clone(&metrics), ..config() });
    let hostile = program("hostile");
    let slow = program("slow");
    for _ in 0..8 {
        fetch(&hostile, "/loop").await.unwrap_err();
    }
    let moved = metrics.read().moved_to_background;
    let (status, text) = fetch(&slow, "/?ms=1").await.unwrap();
    assert_eq!((status, text.starts_with("slept for ")), (200, true), "{text}");
    assert_eq!(metrics.read().moved_to_background, moved + 1);
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
}

#[tokio::test]
async fn dropped_request_ends_background_guest() {
    let bench = TestRuntime::with_background_pool();
    let metrics = Arc::new(ComponentMetrics::default());
    let config = ProgramConfig { cpu_time: Duration::from_secs(600), metrics: Arc::clone(&metrics), ..config() };
    let program = bench.sample_with("hostile", config);
    let request = tokio::spawn(async move { fetch(&program, "/loop").await });
    while metrics.read().moved_to_background == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(bench.live_sandboxes(), 1);
    request.abort();
    assert!(request.await.unwrap_err().is_cancelled());
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
    assert_eq!((metrics.read().memory_held_bytes, metrics.read().cpu_exhausted), (0, 0));
}

#[tokio::test]
async fn reports_host_limits_separately_from_traps() {
    let cases = [
        ("fields", "more than 65536 bytes of header fields in one map"),
        ("trailers", "more than 65536 bytes of header fields in one map"),
        ("handles", "more host resources at once than a sandbox may hold"),
        ("pollables", "more host resources at once than a sandbox may hold"),
        ("poll-many", "more than 10000 handles"),
        ("random", "asked for 1073741824 random bytes at once, the limit is 1048576"),
    ];
    for (how, expected) in cases {
        let bench = TestRuntime::with_background_pool();
        let program = bench.sample_with("hostile", config());
        let error = fetch(&program, &format!("/{how}")).await.unwrap_err();
        assert_eq!((&error, error.code()), (&SandboxError::HostLimit { reason: expected.into() }, model::Code::E0312), "{how}");
        let host = bench.lines.of(LogSource::Host);
        let line = format!("the component reached a host limit that is not configurable: {expected}\n");
        assert!(host.len() == 1 && host[0].starts_with(&line), "{how}: {host:?}");
        assert_eq!((bench.live_sandboxes_after_shutdown().await, bench.runtime.metrics().host_limits), (0, 1), "{how}");
    }
    let bench = TestRuntime::with_background_pool();
    let error = bench.program_from_wat(include_str!("host_call.wat")).probe().await.unwrap_err();
    assert_eq!(
        error,
        SandboxError::HostLimit { reason: "more than 262144 bytes copied by one host call, or 2097152 with `links.store`".into() }
    );
    let error = fetch(&bench.sample("hostile"), "/trap").await.unwrap_err();
    assert!(matches!(error, SandboxError::Trap { .. }), "{error:?}");
}

/// Memory is measured only every few calls, so a guest may exceed its limit a little.
#[tokio::test]
async fn charges_retained_host_memory_to_guest() {
    for (guest, how) in [("hostile", "hoard-fields"), ("hostile", "hoard-bodies"), ("hostile_p3", "hoard-fields")] {
        let bench = TestRuntime::with_background_pool();
        let metrics = Arc::new(ComponentMetrics::default());
        let config = ProgramConfig { memory_bytes: 8 << 20, metrics: Arc::clone(&metrics), ..config() };
        let error = fetch(&bench.sample_with(guest, config), &format!("/{how}")).await.unwrap_err();
        let SandboxError::Memory { limit_bytes, wanted_bytes } = error else { panic!("{guest} {how}: {error:?}") };
        assert!(limit_bytes == 8 << 20 && (limit_bytes..12 << 20).contains(&wanted_bytes), "{guest} {how}: {wanted_bytes}");
        let host = bench.lines.of(LogSource::Host);
        let expected =
            ["memory limit reached", "requests, responses and headers that it neither sent nor dropped", "raise `resources.memory`"];
        assert!(expected.iter().all(|part| host[0].contains(part)), "{guest} {how}: {host:?}");
        wait_for_live_sandboxes(&bench, 0).await;
        let read = metrics.read();
        assert!(read.memory_held_bytes == 0 && read.memory_peak_bytes <= limit_bytes, "{guest} {how}: {read:?}");
    }
}

#[tokio::test]
async fn rate_limits_trap_logs() {
    let bench = TestRuntime::with_background_pool();
    let (program, metrics) = hostile_program(&bench);
    for _ in 0..20 {
        fetch(&program, "/trap").await.unwrap_err();
    }
    let host = bench.lines.of(LogSource::Host);
    assert_eq!(host.len(), 7, "five with a backtrace, the eighth and the sixteenth in one line: {host:?}");
    assert!(host[..5].iter().all(|line| line.contains("wasm backtrace")), "{host:?}");
    assert!(host[5].ends_with("(8 failures within a minute; most lines and all backtraces are omitted)"), "{host:?}");
    assert_eq!(metrics.read().traps, 20);
}

/// Sends `rounds` requests one after the other. Drops an endless response after its first frame.
async fn run_requests(bench: &TestRuntime, program: &Arc<Program>, how: &str, rounds: u32) {
    for _ in 0..rounds {
        if let Ok(response) = program.handle(get(&format!("/{how}")), request_context("request-1")).await {
            let mut body = response.into_body();
            while let Some(Ok(_)) = next(&mut body).await
                && how != "endless-body"
            {}
        }
        // Guests in the background pool release their slot a little later.
        while bench.live_sandboxes() > 2 {
            tokio::task::yield_now().await;
        }
    }
}

/// A thousand requests for each kind of failure, a hundred where the guest computes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_failures_leak_nothing() {
    let bench = TestRuntime::with_background_pool();
    let (program, metrics) = hostile_program_with_cpu_time(&bench, Duration::from_millis(5));
    for how in ["", "trap", "exit", "memory", "trap-in-body", "endless-body"] {
        run_requests(&bench, &program, how, 1_000).await;
    }
    for how in ["fields", "loop", "loop-in-body", "loop-after-body"] {
        run_requests(&bench, &program, how, 100).await;
    }
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
    let node = bench.runtime.metrics();
    let read = metrics.read();
    assert_eq!(node.pool.map_or(0, |pool| pool.memories + pool.tables + pool.stacks), 0, "{node:?}");
    assert_eq!((read.memory_held_bytes, read.requests, node.exhaustions), (0, 6_400, 0), "{node:?}");
}

/// The same with shared sandboxes, the default of WASI 0.3. The short idle timeout ends idle ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_failures_in_shared_sandboxes_leak_nothing() {
    let reuse_idle_timeout = Duration::from_millis(20);
    let bench = TestRuntime::with_settings(Settings { background_pool: true, reuse_idle_timeout, ..settings() });
    let metrics = Arc::new(ComponentMetrics::default());
    let config = ProgramConfig { cpu_time: CPU_TIME, memory_bytes: 4 << 20, metrics: Arc::clone(&metrics), ..config() };
    let program = bench.sample_with("hostile_p3", config);
    for how in ["", "trap", "exit", "error", "trap-in-body", "trap-after-body", "endless-body"] {
        run_requests(&bench, &program, how, 1_000).await;
    }
    for how in ["memory", "handles", "streams", "tasks", "loop", "loop-in-body"] {
        run_requests(&bench, &program, how, 50).await;
    }
    wait_for_live_sandboxes(&bench, 0).await;
    bench.runtime.shutdown().await;
    let node = bench.runtime.metrics();
    let read = metrics.read();
    assert_eq!(node.pool.map_or(0, |pool| pool.memories + pool.tables + pool.stacks), 0, "{node:?}");
    assert_eq!((read.memory_held_bytes, node.sandboxes_kept, node.tasks, read.requests), (0, 0, 0, 7_300), "{node:?}");
}
