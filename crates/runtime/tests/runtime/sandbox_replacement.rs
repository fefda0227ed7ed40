//! Tests how reused sandboxes end, and the effect on their requests.

use std::time::Duration;

use model::{
    app::{Reuse, ReuseMode},
    quantity::Millis,
};
use runtime::{LogSource, ProgramConfig, SandboxError};

use crate::{
    sandbox_reuse::{config_with_reuse, fetch_number, reuse_with_mode, wait_for_live_sandboxes, wait_for_number},
    support::{TestRuntime, config, fetch, get, next, read, request_context, within},
};

/// For requests that must share a sandbox. By default, a sandbox that stalls for a few milliseconds causes the start of a second sandbox.
fn single_sandbox() -> ProgramConfig {
    config_with_reuse(Reuse { sandboxes: Some(1), ..Reuse::default() })
}

#[tokio::test]
async fn replaces_sandbox_after_max_requests() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program = bench.sample_with("keeper", config_with_reuse(Reuse { max_requests: 3, ..reuse_with_mode(mode) }));
        for expected in [1, 2, 3, 1, 2, 3, 1] {
            assert_eq!(fetch_number(&program, "/count").await, expected, "{mode:?}");
        }
    }
    // A shared sandbox ends in its own task after the last response was read.
    let end = async {
        while bench.runtime.metrics().recycled < 4 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), end).await.expect("it ends soon");
    assert_eq!(bench.runtime.metrics().recycled, 4);
}

#[tokio::test]
async fn zero_max_requests_keeps_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", config_with_reuse(Reuse { max_requests: 0, ..reuse_with_mode(ReuseMode::Concurrent) }));
    for expected in 1..=200 {
        assert_eq!(fetch_number(&program, "/count").await, expected);
    }
}

#[tokio::test]
async fn replaces_sandbox_after_max_age() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program =
            bench.sample_with("keeper", config_with_reuse(Reuse { max_age: Some(Millis(40)), max_requests: 0, ..reuse_with_mode(mode) }));
        wait_for_number(&program, "/count", 2).await;
        let recycled = bench.runtime.metrics().recycled;
        let ask = async {
            while bench.runtime.metrics().recycled == recycled {
                fetch_number(&program, "/count").await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), ask).await.expect("it reaches its maximum age");
        wait_for_number(&program, "/count", 1).await;
    }
}

/// Another guest sleeps for the maximum age between two requests.
#[tokio::test]
async fn idle_sandbox_beyond_max_age_is_not_reused() {
    let bench = TestRuntime::new();
    let slow = bench.sample("slow");
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program = bench.sample_with("keeper", config_with_reuse(Reuse { max_age: Some(Millis(200)), ..reuse_with_mode(mode) }));
        assert_eq!(fetch_number(&program, "/count").await, 1);
        assert_eq!(fetch(&slow, "/?ms=200").await.unwrap().0, 200);
        assert_eq!(fetch_number(&program, "/count").await, 1, "{mode:?}");
    }
    assert!(bench.runtime.metrics().recycled >= 2);
}

/// Every sandbox ends after its first request while others are queued.
#[tokio::test]
async fn queued_requests_move_to_next_sandbox() {
    let bench = TestRuntime::new();
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let program =
            bench.sample_with("keeper", config_with_reuse(Reuse { sandboxes: Some(1), max_requests: 1, ..reuse_with_mode(mode) }));
        let requests: Vec<_> = (0..10).map(|_| fetch(&program, "/count")).collect();
        for answer in futures_util::future::join_all(requests).await {
            assert_eq!(answer.unwrap(), (200, "1".into()), "{mode:?}");
        }
        wait_for_live_sandboxes(&bench, 0).await;
    }
    assert_eq!(bench.runtime.metrics().recycled, 20);
}

/// Only the request that trapped gets the trap as its error.
#[tokio::test]
async fn trap_fails_every_request_in_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", single_sandbox());
    let mut waiting = Box::pin(fetch(&program, "/sleep?ms=60000"));
    assert!(futures_util::poll!(&mut waiting).is_pending());
    let response = program.handle(get("/drip?ms=5"), request_context("request-3")).await.unwrap();
    let mut body = response.into_body();
    assert_eq!(next(&mut body).await.unwrap().unwrap(), "drip\n");
    let (waited, trapped) = tokio::join!(waiting, program.handle(get("/trap"), request_context("request-4")));
    let waited = waited.unwrap_err();
    let trapped = trapped.err().unwrap();
    let lines = bench.lines.all();
    let line = lines.iter().find(|line| line.text.contains("trapped")).expect("a line about it");
    assert_eq!(line.request_id.as_deref(), Some("request-4"), "{lines:?}");
    assert!(matches!(&trapped, SandboxError::Trap { backtrace, .. } if backtrace.contains("keeper.wasm")), "{trapped:?}");
    assert_eq!((waited.code(), trapped.code()), (model::Code::E0314, model::Code::E0304), "{waited}");
    let broken = loop {
        match next(&mut body).await {
            Some(Ok(_)) => {}
            Some(Err(error)) => break error,
            None => panic!("an interrupted body must end with an error"),
        }
    };
    assert_eq!(broken.code(), "E0314");
    assert_eq!(bench.runtime.metrics().traps, 1);
    assert_eq!(fetch_number(&program, "/count").await, 1);
    assert_eq!(bench.runtime.metrics().instantiations, 2);
}

#[tokio::test]
async fn trap_in_body_fails_body() {
    for mode in [ReuseMode::Fresh, ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        let mut body = program.handle(get("/late"), request_context("request-1")).await.unwrap().into_body();
        assert_eq!(next(&mut body).await.unwrap().unwrap(), "half of it", "{mode:?}");
        let error = next(&mut body).await.unwrap().unwrap_err();
        assert_eq!(error.code(), "E0304", "{mode:?} {error:?}");
        drop(body);
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn reports_guest_errors_and_exits() {
    for mode in [ReuseMode::Fresh, ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        let refused = fetch(&program, "/refuse").await.unwrap_err();
        assert!(matches!(&refused, SandboxError::GuestError { reason } if reason.contains("Configuration")), "{mode:?} {refused:?}");
        assert_eq!(fetch(&program, "/exit").await.unwrap_err(), SandboxError::Exit { code: 1 }, "{mode:?}");
        let lines = bench.lines.all();
        assert!(lines.iter().all(|line| line.stream == LogSource::Host && line.request_id.as_deref() == Some("request-1")), "{lines:?}");
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

/// The guest counts its response streams without a reader.
#[tokio::test]
async fn disconnect_ends_only_its_request() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", single_sandbox());
    let mut body = program.handle(get("/drip?ms=1"), request_context("request-1")).await.unwrap().into_body();
    assert_eq!(next(&mut body).await.unwrap().unwrap(), "drip\n");
    assert_eq!(fetch_number(&program, "/abandoned").await, 0);
    drop(body);
    wait_for_number(&program, "/abandoned", 1).await;
    let metrics = bench.runtime.metrics();
    assert_eq!(u64::from(metrics.sandboxes_live), metrics.instantiations, "the sandbox continues");
}

/// A serial sandbox continues only where the next request may wait for it.
#[tokio::test]
async fn disconnect_ends_unshared_sandbox() {
    for mode in [ReuseMode::Fresh, ReuseMode::Serial] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", ProgramConfig { queue_wait: Duration::ZERO, ..config_with_reuse(reuse_with_mode(mode)) });
        let mut body = program.handle(get("/drip?ms=1"), request_context("request-1")).await.unwrap().into_body();
        assert_eq!(next(&mut body).await.unwrap().unwrap(), "drip\n");
        assert_eq!(bench.live_sandboxes(), 1);
        drop(body);
        assert_eq!(bench.live_sandboxes(), 0, "{mode:?}");
        assert_eq!(fetch_number(&program, "/count").await, 1, "{mode:?}");
    }
}

#[tokio::test]
async fn serial_sandbox_is_kept_only_after_a_finished_response() {
    let ends = [
        ("hostile", "/finished", 1),
        ("hostile", "/silent", 0),
        ("hostile", "/unfinished", 0),
        ("hostile", "/length", 0),
        ("hostile", "/trap-after-body", 0),
        ("keeper", "/count", 1),
        ("keeper", "/refuse", 0),
        ("keeper", "/length", 0),
    ];
    for (sample, path, kept) in ends {
        let bench = TestRuntime::new();
        let program = bench.sample_with(sample, config_with_reuse(Reuse { sandboxes: Some(1), ..reuse_with_mode(ReuseMode::Serial) }));
        // The second request waits until the first one has parked or dropped the only sandbox.
        for _ in 0..2 {
            let _ = fetch(&program, path).await;
        }
        assert_eq!(bench.runtime.metrics().instantiations, 2 - kept, "{path}");
    }
}

#[tokio::test]
async fn serial_sandbox_outlasts_the_missing_body_of_head() {
    for sample in ["hostile", "keeper"] {
        let bench = TestRuntime::new();
        let program = bench.sample_with(sample, config_with_reuse(Reuse { sandboxes: Some(1), ..reuse_with_mode(ReuseMode::Serial) }));
        for _ in 0..2 {
            let mut request = get("/length");
            *request.method_mut() = http::Method::HEAD;
            if let Ok(response) = program.handle(request, request_context("request-1")).await {
                let _ = read(response).await;
            }
        }
        assert_eq!(bench.runtime.metrics().instantiations, 1, "{sample}");
    }
}

#[tokio::test]
async fn serial_sandbox_that_timed_out_is_dropped() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("hostile", config_with_reuse(reuse_with_mode(ReuseMode::Serial)));
    let call = runtime::RequestContext { deadline: within(Duration::from_millis(20)), ..request_context("request-1") };
    assert_eq!(program.handle(get("/sleep"), call).await.err().unwrap(), SandboxError::Timeout { after: Duration::from_millis(20) });
    assert_eq!(bench.live_sandboxes(), 0);
}

#[tokio::test]
async fn burst_waits_for_serial_sandboxes() {
    let bench = TestRuntime::new();
    let reuse = Reuse { sandboxes: Some(2), max_requests: 0, ..reuse_with_mode(ReuseMode::Serial) };
    let program = bench.sample_with("slow", config_with_reuse(reuse));
    for answer in futures_util::future::join_all((0..20).map(|_| fetch(&program, "/?ms=5"))).await {
        assert_eq!(answer.unwrap().0, 200);
    }
    assert_eq!(bench.runtime.metrics().instantiations, 2);
}

/// Other requests in the sandbox complete.
#[tokio::test]
async fn timeout_drains_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", single_sandbox());
    let mut meeting = Box::pin(fetch(&program, "/meet?wanted=2"));
    assert!(futures_util::poll!(&mut meeting).is_pending());
    let call = runtime::RequestContext { deadline: within(Duration::from_millis(20)), ..request_context("request-2") };
    let late = program.handle(get("/sleep?ms=60000"), call);
    let (late, met) = tokio::join!(late, async {
        // It enters the same sandbox before the other request times out.
        let (one, other) = tokio::join!(&mut meeting, fetch(&program, "/meet?wanted=2"));
        (one, other)
    });
    assert_eq!(late.err().unwrap(), SandboxError::Timeout { after: Duration::from_millis(20) });
    assert!(met.0.is_ok() && met.1.is_ok(), "{met:?}");
    assert_eq!(fetch_number(&program, "/count").await, 1);
    assert_eq!((bench.runtime.metrics().timeouts, bench.runtime.metrics().instantiations), (1, 2));
    wait_for_live_sandboxes(&bench, 1).await;
}

#[tokio::test]
async fn limits_work_after_disconnect() {
    let bench = TestRuntime::with_after_response_limit();
    let program = bench.sample_with("keeper", single_sandbox());
    let mut left = Box::pin(fetch(&program, "/sleep?ms=60000"));
    assert!(futures_util::poll!(&mut left).is_pending());
    assert_eq!(fetch_number(&program, "/count").await, 1);
    drop(left);
    wait_for_live_sandboxes(&bench, 0).await;
    assert_eq!(bench.runtime.metrics().overruns, 1);
    assert_eq!(fetch_number(&program, "/count").await, 1);
}

#[tokio::test]
async fn reports_failed_sandbox_start() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", ProgramConfig { memory_bytes: 64 << 10, ..config_with_reuse(reuse_with_mode(mode)) });
        for _ in 0..3 {
            let error = fetch(&program, "/count").await.unwrap_err();
            assert_eq!(error.code(), "E0305", "{mode:?} {error:?}");
        }
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn shutdown_ends_idle_sandboxes() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", ProgramConfig { reuse: None, ..config() });
    assert_eq!(fetch_number(&program, "/count").await, 1);
    bench.runtime.shutdown().await;
    drop(program);
    assert_eq!(bench.live_sandboxes(), 0);
}

/// Each request leaves a tenth of the allowed resources.
#[tokio::test]
async fn replaces_sandbox_before_resource_table_is_full() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("hostile", config_with_reuse(Reuse { max_requests: 0, ..reuse_with_mode(ReuseMode::Serial) }));
    for _ in 0..100 {
        assert_eq!(fetch(&program, "/litter").await.unwrap(), (200, "done\n".into()));
    }
    let recycled = bench.runtime.metrics().recycled;
    assert!((4..20).contains(&recycled), "{recycled}");
}

/// Requests still hold references to the program.
#[tokio::test]
async fn retired_program_keeps_no_sandboxes() {
    for mode in [ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("keeper", config_with_reuse(reuse_with_mode(mode)));
        assert_eq!(fetch_number(&program, "/count").await, 1);
        program.retire();
        wait_for_live_sandboxes(&bench, 0).await;
        assert_eq!(fetch_number(&program, "/count").await, 1, "{mode:?}: requests in flight are handled");
        wait_for_live_sandboxes(&bench, 0).await;
    }
}
