//! Tests the memory limit that the sandboxes of one instance share.

use std::{pin::Pin, sync::Arc, task::Poll, time::Duration};

use runtime::{ComponentMetrics, InstanceMemories, LogSource, Program, ProgramConfig, RequestContext, ResponseBody, SandboxError};

use crate::support::{TestRuntime, config, fetch, get, request_context, within};

const MIB: u64 = 1 << 20;

type Request = Pin<Box<dyn Future<Output = Result<http::Response<ResponseBody>, SandboxError>> + Send>>;

/// A program with 8 MiB per instance.
fn hostile_program(bench: &TestRuntime, queue_wait: Duration) -> (Arc<Program>, Arc<ComponentMetrics>) {
    let metrics = Arc::new(ComponentMetrics::default());
    let timeout = Duration::from_secs(600);
    let limits = ProgramConfig { instance_memory_bytes: 8 * MIB, queue_wait, timeout, metrics: Arc::clone(&metrics), ..config() };
    (bench.sample_with("hostile", limits), metrics)
}

/// Starts a request that sleeps forever.
async fn start_sleeping_request(program: &Arc<Program>, ordinal: u32) -> Request {
    let mut request: Request = Box::pin(program.handle(get("/sleep"), RequestContext { ordinal, ..request_context("request-1") }));
    assert!(!poll_once(&mut request).await);
    request
}

async fn poll_once(request: &mut Request) -> bool {
    std::future::poll_fn(|context| Poll::Ready(request.as_mut().poll(context).is_ready())).await
}

#[tokio::test]
async fn limits_memory_of_all_sandboxes_of_instance() {
    let bench = TestRuntime::new();
    let (program, metrics) = hostile_program(&bench, Duration::ZERO);
    let sleeper = start_sleeping_request(&program, 0).await;
    let first_bytes = metrics.read().memory_held_bytes;
    assert!((64 << 10..4 * MIB).contains(&first_bytes), "{first_bytes}");
    assert_eq!(fetch(&program, "/grow").await.unwrap().0, 200, "the guest tolerates a denied allocation");
    let read = metrics.read();
    assert_eq!((read.memory_denials, read.memory_held_bytes), (1, first_bytes));
    let both_bytes = read.memory_peak_bytes + first_bytes;
    assert!((8 * MIB - (128 << 10)..=8 * MIB).contains(&both_bytes), "{both_bytes}: exactly the limit");
    let host = bench.lines.of(LogSource::Host);
    assert!(host.len() == 1 && host[0].starts_with("instance memory is full") && host[0].contains("resources.instanceMemory"), "{host:?}");
    drop(sleeper);
    assert_eq!(metrics.read().memory_held_bytes, 0);
}

#[tokio::test]
async fn reports_instance_memory_exhaustion() {
    let bench = TestRuntime::new();
    let (program, _) = hostile_program(&bench, Duration::ZERO);
    let error = fetch(&program, "/memory").await.unwrap_err();
    let SandboxError::InstanceMemory { limit_bytes, held_bytes } = error else { panic!("{error:?}") };
    assert!(limit_bytes == 8 * MIB && held_bytes <= limit_bytes && error.code() == "E0311", "{held_bytes}");
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
}

#[tokio::test]
async fn a_request_that_has_used_its_queue_wait_does_not_wait_for_memory() {
    let bench = TestRuntime::new();
    let queue_wait = Duration::from_secs(600);
    let (program, _) = hostile_program(&bench, queue_wait);
    fetch(&program, "/grow").await.unwrap();
    let _sleeper = start_sleeping_request(&program, 0).await;
    let error = program.handle(get("/"), RequestContext { waited: queue_wait, ..request_context("request-2") }).await.err();
    assert!(matches!(error, Some(SandboxError::InstanceMemory { .. })), "{error:?}");
    let host = bench.lines.of(LogSource::Host);
    assert!(host.iter().any(|line| line.contains("got no memory within 0 ms")), "{host:?}");
}

/// One sandbox grows first, so that the following ones reserve all the memory.
#[tokio::test]
async fn requests_wait_for_memory_in_fifo_order() {
    let bench = TestRuntime::new();
    let (program, metrics) = hostile_program(&bench, Duration::from_secs(600));
    fetch(&program, "/grow").await.unwrap();
    let first = start_sleeping_request(&program, 0).await;
    let mut second = start_sleeping_request(&program, 0).await;
    let mut third = start_sleeping_request(&program, 0).await;
    assert_eq!(bench.live_sandboxes(), 1, "queued requests have no sandbox");
    let elsewhere = start_sleeping_request(&program, 1).await;
    assert_eq!(bench.live_sandboxes(), 2, "other instances have their own memory");
    drop((first, elsewhere));
    assert!(!poll_once(&mut third).await && bench.live_sandboxes() == 0, "it is not first in the queue");
    assert!(!poll_once(&mut second).await && bench.live_sandboxes() == 1, "the first in the queue");
    drop(second);
    assert!(!poll_once(&mut third).await && bench.live_sandboxes() == 1);
    drop(third);
    assert_eq!((bench.live_sandboxes_after_shutdown().await, metrics.read().memory_held_bytes), (0, 0));
}

/// Goal: the room of an instance ends where a request would wait, and the usage shows what open requests hold.
#[tokio::test]
async fn reports_room_and_usage() {
    let bench = TestRuntime::new();
    let long = Duration::from_secs(600);
    let config = ProgramConfig { instance_memory_bytes: 8 * MIB, queue_wait: long, timeout: long, ..config() };
    let (instances, metrics) = (Arc::clone(&config.instances), Arc::clone(&config.metrics));
    let program = bench.sample_with("hostile", config);
    let usage = || InstanceMemories::usage([&*instances].into_iter(), &metrics).unwrap();
    let room = instances.room(0, Arc::clone(&metrics)).unwrap();
    fetch(&program, "/grow").await.unwrap();
    let first = start_sleeping_request(&program, 0).await;
    assert_eq!((room.requests_max(), usage().sandboxes, usage().waiting), (1, 1, 0));
    assert_eq!(usage().limits.capacity(usage().estimate_bytes), Some(1));
    let second = start_sleeping_request(&program, 0).await;
    assert_eq!((room.requests_max(), usage().sandboxes, usage().waiting), (1, 1, 1));
    assert!(usage().held_bytes > 0);
    drop((second, first));
    assert_eq!((usage().sandboxes, usage().waiting, usage().held_bytes), (0, 0, 0));
}

#[tokio::test]
async fn times_out_waiting_for_instance_memory() {
    let bench = TestRuntime::new();
    let (program, metrics) = hostile_program(&bench, Duration::ZERO);
    fetch(&program, "/grow").await.unwrap();
    let _first = start_sleeping_request(&program, 0).await;
    let error = fetch(&program, "/").await.unwrap_err();
    assert_eq!((&error, error.code()), (&SandboxError::InstanceMemory { limit_bytes: 8 * MIB, held_bytes: 8 * MIB }, model::Code::E0311));
    assert_eq!(bench.runtime.metrics().instance_memory_refusals, 1);
    assert_eq!(metrics.read().memory_denials, 2, "one denied allocation, one timed out request");
    let host = bench.lines.of(LogSource::Host);
    assert!(host.last().unwrap().contains("got no memory within 0 ms"), "{host:?}");
}

/// As when a configuration value changes: the first program still has a request that holds all the memory.
#[tokio::test]
async fn programs_of_one_revision_share_instance_memory() {
    let bench = TestRuntime::new();
    let limits =
        ProgramConfig { instance_memory_bytes: 8 * MIB, queue_wait: Duration::ZERO, timeout: Duration::from_secs(600), ..config() };
    let before = bench.sample_with("hostile", limits.clone());
    let after = bench.sample_with("hostile", limits);
    fetch(&before, "/grow").await.unwrap();
    let held = start_sleeping_request(&before, 0).await;
    let error = fetch(&after, "/").await.unwrap_err();
    assert_eq!((&error, error.code()), (&SandboxError::InstanceMemory { limit_bytes: 8 * MIB, held_bytes: 8 * MIB }, model::Code::E0311));
    assert_eq!((before.held_bytes(0), after.held_bytes(0)), (8 * MIB, 8 * MIB));
    drop(held);
    assert_eq!(fetch(&after, "/").await.unwrap().0, 200);
}

/// One guest holds half of the memory first, so that the following ones reserve as much; then three small responses run
/// in parallel.
#[tokio::test]
async fn releases_unused_memory_when_response_begins() {
    let bench = TestRuntime::new();
    let limits = ProgramConfig { memory_bytes: 4 * MIB, instance_memory_bytes: 8 * MIB, queue_wait: Duration::ZERO, ..config() };
    let program = bench.sample_with("hostile", limits);
    assert_eq!(fetch(&program, "/grow").await.unwrap().0, 200);
    let mut responses = Vec::new();
    for _ in 0..3 {
        responses.push(program.handle(get("/sleep-in-body"), request_context("request-1")).await.unwrap());
    }
    assert_eq!((responses.len(), bench.live_sandboxes()), (3, 3));
    assert!(program.held_bytes(0) < 8 * MIB);
}

/// The wait counts towards the timeout of the request.
#[tokio::test]
async fn zero_timeout_does_not_wait_for_memory() {
    let bench = TestRuntime::new();
    let (program, _) = hostile_program(&bench, Duration::from_secs(600));
    fetch(&program, "/grow").await.unwrap();
    let _first = start_sleeping_request(&program, 0).await;
    let error =
        program.handle(get("/"), RequestContext { deadline: within(Duration::ZERO), ..request_context("request-1") }).await.err().unwrap();
    assert_eq!(error.code(), "E0311");
}
