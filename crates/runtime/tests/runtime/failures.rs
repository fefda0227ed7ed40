//! Tests guest failures: the error, the log line, and that all resources are released.

use std::time::Duration;

use model::redaction::Redactor;
use runtime::{Deadline, LogSource, ProgramConfig, SandboxError, TimeoutSetting};

use crate::support::{SLOTS, TestRuntime, config, fetch, get, handler, request_context};

/// Sends one failing request to the sample `crash`. Returns the error and the host's log lines.
async fn crash(how: &str, config: ProgramConfig) -> (SandboxError, Vec<String>) {
    let bench = TestRuntime::new();
    let program = bench.sample_with("crash", config);
    let error = fetch(&program, &format!("/?how={how}")).await.unwrap_err();
    let host: Vec<_> = bench.lines.all().into_iter().filter(|line| line.stream == LogSource::Host).collect();
    assert!(host.iter().all(|line| line.request_id.as_deref() == Some("request-1")), "{host:?}");
    assert_eq!(bench.live_sandboxes_after_shutdown().await, 0);
    assert_eq!(bench.runtime.metrics().pool.map_or(0, |pool| pool.memories), 0);
    assert_eq!(fetch(&program, "/?how=none").await.unwrap().0, 200, "the next request succeeds");
    (error, host.into_iter().map(|line| line.text).collect())
}

#[tokio::test]
async fn logs_trap_with_backtrace() {
    let (error, host) = crash("trap", config()).await;
    let SandboxError::Trap { message, backtrace } = &error else { panic!("{error:?}") };
    assert_eq!(error.code(), "E0304");
    assert!(message.contains("unreachable"), "{message}");
    assert!(backtrace.contains("::TheServer"), "{backtrace}");
    assert!(!error.to_string().contains("::TheServer"), "the error text must not contain the backtrace: {error}");
    assert_eq!(host.len(), 1);
    assert!(host[0].contains("unreachable") && host[0].contains("::TheServer"), "{host:?}");
}

#[tokio::test]
async fn redacts_the_lines_of_the_host() {
    let (_, host) = crash("trap", ProgramConfig { redactor: Redactor::new(["TheServer"]), ..config() }).await;
    assert!(host[0].contains("::***") && !host[0].contains("TheServer"), "{host:?}");
}

#[tokio::test]
async fn redacts_the_error_of_a_guest() {
    // The guest quotes the whole first value, and the start of the second value.
    for (value, expected) in [("to fail", "asked ***"), ("asked to fail, and more", "\"***"), ("another value", "asked to fail")] {
        let (error, host) = crash("error", ProgramConfig { redactor: Redactor::new([value]), ..config() }).await;
        assert!(matches!(error, SandboxError::GuestError { .. }) && error.to_string().contains(expected), "{value}: {error}");
        assert!(host.iter().all(|line| line.contains(expected)), "{value}: {host:?}");
    }
}

#[tokio::test]
async fn logs_panic_message() {
    let bench = TestRuntime::new();
    let error = fetch(&bench.sample("crash"), "/?how=panic").await.unwrap_err();
    assert!(matches!(error, SandboxError::Trap { .. }), "{error:?}");
    let stderr = bench.lines.of(LogSource::Stderr);
    assert!(stderr.iter().any(|line| line.contains("asked to crash")), "{stderr:?}");
}

#[tokio::test]
async fn reports_guest_exit_as_failure() {
    let (error, host) = crash("exit", config()).await;
    assert_eq!((&error, error.code()), (&SandboxError::Exit { code: 1 }, model::Code::E0304));
    assert_eq!(host, ["the component exited with code 1"]);
}

#[tokio::test]
async fn enforces_and_reports_memory_limit() {
    let (error, host) = crash("memory", ProgramConfig { memory_bytes: 16 << 20, ..config() }).await;
    let SandboxError::Memory { limit_bytes, wanted_bytes } = error else { panic!("{error:?}") };
    assert!(limit_bytes == 16 << 20 && wanted_bytes > limit_bytes, "{limit_bytes} {wanted_bytes}");
    assert!(host[0].contains("memory limit reached") && host[0].contains("resources.memory"), "{host:?}");
    assert!(host.last().unwrap().contains("failed after it was denied memory"), "{host:?}");
}

#[tokio::test]
async fn rejects_start_above_memory_limit() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("hello", ProgramConfig { memory_bytes: 64 << 10, ..config() });
    let error = program.probe().await.unwrap_err();
    assert!(matches!(error, SandboxError::Memory { .. }), "{error:?}");
    assert_eq!(bench.live_sandboxes(), 0);
}

/// Both guests run on the same thread.
#[tokio::test(flavor = "current_thread")]
async fn endless_loop_does_not_block_others() {
    let bench = TestRuntime::new();
    let spinning = bench.sample("crash");
    let hello = bench.sample("hello");
    let mut spin = Box::pin(fetch(&spinning, "/?how=loop"));
    for _ in 0..5 {
        tokio::select! {
            biased;
            ended = &mut spin => panic!("the loop ended first: {ended:?}"),
            answer = fetch(&hello, "/") => assert_eq!(answer.unwrap().0, 200),
        }
    }
}

#[tokio::test]
async fn times_out_endless_loop() {
    let bench = TestRuntime::with_background_pool();
    let spinning = bench.sample_with("crash", ProgramConfig { timeout: Duration::from_millis(500), ..config() });
    let error = fetch(&spinning, "/?how=loop").await.unwrap_err();
    assert_eq!((&error, error.code()), (&SandboxError::Timeout { after: Duration::from_millis(500) }, model::Code::E0306));
    assert_eq!(
        bench.lines.of(LogSource::Host),
        ["the component sent no response within 500 ms; the sandbox was terminated; the limit is `resources.timeout` of the component"]
    );
    assert_eq!((bench.live_sandboxes_after_shutdown().await, bench.runtime.metrics().timeouts), (0, 1));
}

#[tokio::test]
async fn request_timeout_overrides_program_timeout() {
    for (setting, name) in
        [(TimeoutSetting::Route, "`timeout` of its route"), (TimeoutSetting::HealthCheck, "`health.http.timeout` of the component")]
    {
        let bench = TestRuntime::new();
        let program = bench.sample("slow");
        let call =
            runtime::RequestContext { deadline: Some(Deadline::after(Duration::from_millis(20), setting)), ..request_context("request-1") };
        let error = program.handle(get("/?ms=60000"), call).await.err().unwrap();
        assert_eq!(error, SandboxError::Timeout { after: Duration::from_millis(20) });
        assert_eq!(bench.lines.of(LogSource::Host), [format!("{error}; the sandbox was terminated; the limit is {name}")]);
    }
}

/// The response head is sent when the guest first waits.
#[tokio::test]
async fn trap_before_response_head_is_an_error() {
    let (error, _) = crash("late", config()).await;
    assert!(matches!(error, SandboxError::Trap { .. }), "{error:?}");
}

#[tokio::test]
async fn reports_guest_without_response() {
    let bench = TestRuntime::new();
    let error = fetch(&bench.program_from_wat(&handler(r#"(func (export "handle") (param i32 i32))"#)), "/").await.unwrap_err();
    assert_eq!((&error, error.code()), (&SandboxError::NoResponse, model::Code::E0307));
    assert_eq!(bench.lines.of(LogSource::Host), ["the component returned without sending a response"]);
}

/// A response to HEAD may have a length without a body.
#[tokio::test]
async fn rejects_content_length_without_body() {
    let bench = TestRuntime::new();
    let program = bench.sample("hostile");
    let error = fetch(&program, "/length-without-body").await.unwrap_err();
    let reason = "its `content-length` is 100, and its body has 0 bytes".to_owned();
    assert_eq!((&error, error.code()), (&SandboxError::BadResponse { reason }, model::Code::E0307));
    let mut request = get("/length-without-body");
    *request.method_mut() = http::Method::HEAD;
    assert_eq!(program.handle(request, request_context("request-1")).await.unwrap().headers()["content-length"], "100");
}

#[tokio::test]
async fn probe_fails_when_start_code_traps_or_loops() {
    let bench = TestRuntime::new();
    let traps = r#"(func $boom unreachable) (start $boom) (func (export "handle") (param i32 i32))"#;
    let error = bench.program_from_wat(&handler(traps)).probe().await.unwrap_err();
    assert!(matches!(&error, SandboxError::Trap { backtrace, .. } if backtrace.contains("boom")), "{error:?}");
    let spins = r#"(func $spin (loop (br 0))) (start $spin) (func (export "handle") (param i32 i32))"#;
    let config = ProgramConfig { cpu_time: Duration::from_millis(50), ..config() };
    let error = bench.program_from_wat_with(&handler(spins), config).probe().await.unwrap_err();
    assert!(matches!(error, SandboxError::CpuTime { .. }), "{error:?}");
    assert_eq!((bench.live_sandboxes_after_shutdown().await, bench.runtime.metrics().start_failures), (0, 1));
}

#[tokio::test]
async fn denies_sockets_with_alternative() {
    let bench = TestRuntime::new();
    bench.program_from_wat(include_str!("sockets.wat")).probe().await.unwrap();
    let host = bench.lines.of(LogSource::Host);
    let line = "E0313: a TCP socket denied: no rule of `hello/web` allows it; in the component, complete this line:\n  egress: {allow: [\"tcp://HOST:PORT\"]}";
    assert_eq!(host, [line], "ten equal denials, one line");
}

#[tokio::test]
async fn limits_random_bytes_per_call() {
    let bench = TestRuntime::new();
    let error = bench.program_from_wat(include_str!("random.wat")).probe().await.unwrap_err();
    assert_eq!(error.code(), "E0312");
    assert_eq!(error, SandboxError::HostLimit { reason: "asked for 1048577 random bytes at once, the limit is 1048576".into() });
}

#[tokio::test]
async fn charges_tables_to_memory_limit() {
    let bench = TestRuntime::new();
    let module = r#"(table 10000 funcref) (func (export "handle") (param i32 i32))"#;
    let config = ProgramConfig { memory_bytes: 79_999, ..config() };
    let error = bench.program_from_wat_with(&handler(module), config).probe().await.unwrap_err();
    assert_eq!(error, SandboxError::Memory { limit_bytes: 79_999, wanted_bytes: 80_000 });
}

#[tokio::test]
async fn rejects_request_without_host() {
    let bench = TestRuntime::new();
    let mut request = get("/");
    request.headers_mut().clear();
    let error = bench.sample("hello").handle(request, request_context("request-1")).await.err().unwrap();
    assert!(matches!(error, SandboxError::BadRequest { .. }), "{error:?}");
    assert_eq!(bench.live_sandboxes(), 0);
}

#[tokio::test]
async fn rejects_requests_when_slots_are_exhausted() {
    let bench = TestRuntime::new();
    let slow = bench.sample("slow");
    let mut held: Vec<_> = (0..SLOTS).map(|_| Box::pin(slow.handle(get("/?ms=60000"), request_context("request-1")))).collect();
    for request in &mut held {
        assert!(poll_once(request).await.is_none(), "it waits");
    }
    assert_eq!(bench.live_sandboxes(), SLOTS);
    assert_eq!(fetch(&slow, "/").await.unwrap_err(), SandboxError::SlotsExhausted { slots: SLOTS });
    assert_eq!(slow.probe().await.unwrap_err().code(), "E0308");
    drop(held);
    let metrics = bench.runtime.metrics();
    assert_eq!((metrics.sandboxes_live, metrics.exhaustions), (0, 2));
    assert_eq!(metrics.pool.map_or(0, |pool| pool.memories + pool.stacks), 0);
    assert_eq!(fetch(&slow, "/?ms=0").await.unwrap().0, 200);
}

async fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    std::future::poll_fn(|context| match std::pin::Pin::new(&mut *future).poll(context) {
        std::task::Poll::Ready(output) => std::task::Poll::Ready(Some(output)),
        std::task::Poll::Pending => std::task::Poll::Ready(None),
    })
    .await
}
