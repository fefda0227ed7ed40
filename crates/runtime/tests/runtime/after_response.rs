//! Tests when a sandbox ends after its response head.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Channel;
use model::app::{Reuse, ReuseMode};
use runtime::{LogSource, ProgramConfig, SandboxError, Settings};

use crate::{
    sandbox_reuse::{config_with_reuse, fetch_number, reuse_with_mode, wait_for_live_sandboxes},
    support::{SLOTS, TestRuntime, fetch, next, request_context, settings},
};

#[tokio::test]
async fn disconnect_frees_slot_immediately() {
    let bench = TestRuntime::new();
    let program = bench.sample("echo");
    let (mut sender, body) = Channel::<Bytes, std::io::Error>::new(1);
    let request = http::Request::post("/").header("host", "x").body(body).unwrap();
    let mut body = program.handle(request, request_context("request-1")).await.unwrap().into_body();
    sender.send_data(Bytes::from_static(b"one")).await.unwrap();
    assert_eq!(next(&mut body).await.unwrap().unwrap(), "one");
    assert_eq!(bench.live_sandboxes(), 1);
    drop(body);
    assert_eq!(bench.live_sandboxes(), 0);
    assert!(sender.send_data(Bytes::from_static(b"two")).await.is_err(), "the request body is dropped with its sandbox");
    assert_eq!(bench.lines.all(), []);
}

/// The body has no reader and never ends.
#[tokio::test]
async fn limits_time_after_response() {
    let bench = TestRuntime::with_after_response_limit();
    let program = bench.sample("echo");
    let (_sender, body) = Channel::<Bytes, std::io::Error>::new(1);
    let request = http::Request::head("/").header("host", "x").body(body).unwrap();
    drop(program.handle(request, request_context("request-1")).await.unwrap());
    assert_eq!(bench.live_sandboxes(), 1, "the guest still runs");
    bench.runtime.shutdown().await;
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().overruns), (0, 1));
    assert_eq!(bench.lines.of(LogSource::Host), ["the component was still running 300 ms after its response; the sandbox was terminated"]);
}

/// One such guest per slot, then a request to another program.
#[tokio::test]
async fn limits_guests_working_after_response() {
    let bench = TestRuntime::new();
    let program = bench.sample("echo");
    let answer = async || {
        let (sender, body) = Channel::<Bytes, std::io::Error>::new(1);
        let request = http::Request::head("/").header("host", "x").body(body).unwrap();
        drop(program.handle(request, request_context("request-1")).await.unwrap());
        sender
    };
    let mut at_work = Vec::new();
    for _ in 0..SLOTS {
        at_work.push(answer().await);
    }
    assert_eq!(fetch(&bench.sample("hello"), "/").await.unwrap().0, 200);
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().overruns), (1, u64::from(SLOTS) - 1));
    let line =
        "the component was still running after its response, and too many of its sandboxes were doing the same; the sandbox was terminated";
    assert_eq!(bench.lines.of(LogSource::Host), [line; SLOTS as usize - 1]);
    drop(at_work);
    wait_for_live_sandboxes(&bench, 0).await;
    let _at_work = answer().await;
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().overruns), (1, u64::from(SLOTS) - 1), "the permit was released");
}

/// Each guest has a timer of ten minutes, and the instance has room for fewer sandboxes than there are requests.
#[tokio::test]
async fn no_request_is_refused_for_a_lingering_sandbox() {
    for mode in [ReuseMode::Fresh, ReuseMode::Serial, ReuseMode::Concurrent] {
        let bench = TestRuntime::with_settings(Settings { slots: 128, ..settings() });
        let reuse = Reuse { sandboxes: Some(1), max_requests: 1, ..reuse_with_mode(mode) };
        let config = ProgramConfig { instance_memory_bytes: 2 << 20, queue_wait: Duration::from_secs(4), ..config_with_reuse(reuse) };
        let program = bench.sample_with("keeper", config);
        // The node learns what a sandbox needs.
        fetch_number(&program, "/count").await;
        for _ in 0..15 {
            assert_eq!(fetch(&program, "/timer?ms=600000").await.map(|(status, _)| status), Ok(200), "{mode:?}");
            if bench.runtime.metrics().overruns > 0 {
                break;
            }
        }
        let lines = bench.lines.of(LogSource::Host);
        assert!(lines.first().is_some_and(|line| line.contains("half of `queue.wait`")), "{mode:?}: {lines:?}");
    }
}

#[tokio::test]
async fn short_work_after_response_ends_by_itself_while_a_request_waits() {
    let bench = TestRuntime::new();
    let reuse = Reuse { sandboxes: Some(1), ..reuse_with_mode(ReuseMode::Serial) };
    let program = bench.sample_with("keeper", ProgramConfig { queue_wait: Duration::from_secs(60), ..config_with_reuse(reuse) });
    for _ in 0..3 {
        assert_eq!(fetch(&program, "/timer?ms=50").await.unwrap().0, 200);
    }
    assert_eq!(bench.runtime.metrics().overruns, 0);
}

/// The sample traps when the request that it echoes is aborted.
#[tokio::test]
async fn trap_inside_body_fails_body() {
    let bench = TestRuntime::new();
    let program = bench.sample("echo");
    let (mut sender, body) = Channel::<Bytes, std::io::Error>::new(1);
    let request = http::Request::post("/").header("host", "x").body(body).unwrap();
    let mut body = program.handle(request, request_context("request-1")).await.unwrap().into_body();
    sender.send_data(Bytes::from_static(b"one")).await.unwrap();
    assert_eq!(next(&mut body).await.unwrap().unwrap(), "one");
    sender.abort(std::io::Error::other("the client disconnected"));
    let error = next(&mut body).await.unwrap().unwrap_err();
    assert!(matches!(&error, SandboxError::Trap { backtrace, .. } if backtrace.contains("::TheServer")), "{error:?}");
    assert_eq!((bench.live_sandboxes(), bench.runtime.metrics().traps), (0, 1), "the sandbox is gone while the body is still held");
    drop(body);
    let host = bench.lines.of(LogSource::Host);
    assert!(host.len() == 1 && host[0].starts_with("the component trapped: "), "{host:?}");
}
