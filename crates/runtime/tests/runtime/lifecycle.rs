//! The start check and `reuse.keepRunning`, in virtual time.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use model::{
    app::{Reuse, ReuseMode},
    redaction::Redactor,
};
use runtime::{Deadline, ProgramConfig, Purpose, RequestContext, TimeoutSetting};
use tokio::time::{sleep, timeout};

use crate::support::{TestRuntime, config, fetch, get, request_context};

const GUEST: &str = include_str!("preloaded.wat");

/// A guest with the lifecycle marker, which runs `code` for each request.
fn guest(code: &str) -> String {
    GUEST.replace("shoal-prepare", "shoal-lifecycle").replace(r#"(export "shoal-preload")"#, "").replace("(;HANDLE;)", code)
}

fn keep_running() -> ProgramConfig {
    let reuse = Reuse { mode: Some(ReuseMode::Serial), sandboxes: Some(1), max_requests: 0, keep_running: Some(true), ..Reuse::default() };
    ProgramConfig { reuse: Some(reuse), ..config() }
}

#[tokio::test(start_paused = true)]
async fn only_a_component_with_the_marker_can_fail_its_start_check() {
    let bench = TestRuntime::new();
    bench.program_from_wat(&guest("")).check_start(0).await.unwrap();
    bench.program_from_wat(&GUEST.replace("(;HANDLE;)", "unreachable")).check_start(0).await.unwrap();
    let failure = bench.program_from_wat(&guest("unreachable")).check_start(0).await.unwrap_err();
    assert!(failure.is_certain && failure.output.concat().contains("top level"), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn a_start_failure_hides_the_password_of_a_secret() {
    let (bench, redactor) = (TestRuntime::new(), Redactor::new(["postgres://shop:level@db/shop"]));
    let program = bench.program_from_wat_with(&guest("unreachable"), ProgramConfig { redactor, ..config() });
    let failure = program.check_start(0).await.unwrap_err();
    assert!(failure.output.concat().contains("top ***"), "{failure:?}");
}

/// The wake request would succeed, as it does in a program that listens before it crashes.
#[tokio::test(start_paused = true)]
async fn a_crash_during_preloading_fails_the_start_check() {
    let bench = TestRuntime::new();
    let preloaded = |code: &str| {
        let component = GUEST.replace("(;PREPARE;)", code);
        format!(r#"{} (export "shoal-lifecycle" (core module $image)))"#, component.trim_end().strip_suffix(')').unwrap())
    };
    bench.program_from_wat(&preloaded("")).check_start(0).await.unwrap();
    bench.program_from_wat(&preloaded("(return (global.get $declined))")).check_start(0).await.unwrap();
    let failure = bench.program_from_wat(&preloaded("unreachable")).check_start(0).await.unwrap_err();
    assert!(failure.is_certain && failure.output.concat().contains("top level"), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn a_sandbox_outlasts_the_idle_timeout_only_while_its_instance_serves() {
    let (bench, config) = (TestRuntime::new(), keep_running());
    let metrics = Arc::clone(&config.metrics);
    let program = bench.program_from_wat_with(&guest(""), config);
    for (ordinals, seconds, live, starts) in [(vec![], 3, 0, 0), (vec![0], 90, 1, 1), (vec![], 3, 0, 1), (vec![0, 1], 3, 2, 3)] {
        program.set_running_instances(BTreeSet::from_iter(ordinals));
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!((bench.live_sandboxes(), metrics.read().instantiations, metrics.read().requests), (live, starts, 0));
        assert_eq!(program.recent_crashes(), 0);
    }
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_program_that_crashes_is_restarted_with_backoff() {
    let (bench, config) = (TestRuntime::new(), keep_running());
    let metrics = Arc::clone(&config.metrics);
    let program = bench.program_from_wat_with(&guest("unreachable"), config);
    program.set_running_instances(BTreeSet::from([0]));
    sleep(Duration::from_secs(100)).await;
    assert_eq!(metrics.read().instantiations, 7, "after 0, 2, 6, 14, 30, 60 and 90 s");
    assert_eq!(program.recent_crashes(), 6);
    program.set_running_instances(BTreeSet::new());
    sleep(Duration::from_secs(1_000)).await;
    assert_eq!(program.recent_crashes(), 6, "a standby keeps its history");
    program.set_running_instances(BTreeSet::from([0]));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(program.recent_crashes(), 1);
}

/// Code that waits for `seconds` in the request whose response has `status`.
/// The first request of a sandbox has 211, as the node sets a variable to `1`.
fn wait_in(status: u16, seconds: u64) -> String {
    let wait = format!("(call $block (call $timer (i64.const {seconds}000000000)))");
    format!("(if (i32.eq (i32.load (global.get $next-status)) (i32.const {status})) (then {wait}))")
}

fn serial() -> ProgramConfig {
    let mut config = keep_running();
    config.reuse.as_mut().unwrap().keep_running = None;
    config
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_health_check_does_not_apply_to_a_start() {
    let bench = TestRuntime::new();
    let program = bench.program_from_wat_with(&guest(&(wait_in(211, 3) + &wait_in(221, 3))), serial());
    for is_start in [true, false] {
        let deadline = Some(Deadline::after(Duration::from_secs(1), TimeoutSetting::HealthCheck));
        let check = RequestContext { deadline, purpose: Purpose::HealthCheck, ..request_context("health") };
        assert_eq!(program.handle(get("/"), check).await.is_ok(), is_start);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_waits_outlasts_impatient_clients() {
    let (bench, config) = (TestRuntime::new(), serial());
    let metrics = Arc::clone(&config.metrics);
    let program = bench.program_from_wat_with(&guest(&wait_in(211, 8)), config);
    let mut answers = 0;
    for _ in 0..10 {
        answers += u32::from(timeout(Duration::from_millis(1_500), fetch(&program, "/")).await.is_ok());
    }
    assert_eq!((answers, metrics.read().instantiations), (5, 1));
}

#[tokio::test(start_paused = true)]
async fn a_disconnect_ends_a_slow_request_unless_the_program_keeps_running() {
    for (config, expected) in [(serial(), 211), (keep_running(), 231)] {
        let bench = TestRuntime::new();
        let program = bench.program_from_wat_with(&guest(&wait_in(221, 5)), config);
        assert_eq!(fetch(&program, "/").await.unwrap().0, 211);
        assert!(timeout(Duration::from_secs(1), fetch(&program, "/")).await.is_err());
        assert_eq!(fetch(&program, "/").await.unwrap().0, expected);
    }
}
