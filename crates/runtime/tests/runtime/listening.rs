//! Programs with `listen`: their requests, their start and their end.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::join_all};
use http_body_util::{BodyExt as _, Empty, Full};
use model::{
    Code,
    app::{Reuse, ReuseMode},
    listen::Listen,
    upstream::Protocol,
};
use runtime::{LogSource, Program, ProgramConfig, RequestContext, SandboxError, Settings, WebSocketHandshake, WebSocketInput};
use tokio::io::AsyncWriteExt as _;

use crate::support::{TestRuntime, config, fetch, get, next, request_context, settings, within};

const MODES: [&str; 2] = ["concurrent", "serial"];
const FOREVER: &str = "/sleep/3600000";

/// The defaults of a manifest with `listen`.
pub fn listening(mode: &str) -> ProgramConfig {
    let reuse = Reuse { mode: Some(ReuseMode::Concurrent), sandboxes: Some(1), max_concurrent: 100, max_requests: 0, ..Reuse::default() };
    let listen = Some(Listen { port: 8080, protocol: Protocol::Http1 });
    let long = Duration::from_secs(60);
    let env = [("MODE".to_owned(), mode.to_owned())].into();
    ProgramConfig { listen, reuse: Some(reuse), env, timeout: long, cpu_time: long, queue_wait: long, ..config() }
}

fn with_reuse(mut config: ProgramConfig, change: impl FnOnce(&mut Reuse)) -> ProgramConfig {
    change(config.reuse.as_mut().unwrap());
    config
}

async fn text(program: &Arc<Program>, path: &str) -> String {
    fetch(program, path).await.unwrap().1
}

fn handshake(path: &str) -> http::Request<Empty<Bytes>> {
    let mut request = get(path);
    request.headers_mut().insert("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==".parse().unwrap());
    request.extensions_mut().insert(WebSocketHandshake);
    request
}

async fn until(condition: impl Fn() -> bool) {
    let mut interval = tokio::time::interval(Duration::from_millis(2));
    let wait = async {
        while !condition() {
            interval.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("the condition holds in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_answers_a_burst_and_large_bodies() {
    for mode in MODES {
        let bench = TestRuntime::with_background_pool();
        let program = bench.sample_with("listener", listening(mode));
        let mut counts: Vec<u32> = join_all((0..100).map(|_| text(&program, "/"))).await.iter().map(|text| text.parse().unwrap()).collect();
        counts.sort_unstable();
        assert_eq!(counts, Vec::from_iter(1..=100), "{mode}");

        let body = Bytes::from_iter((0..1_000_000_u32).map(|number| (number % 251) as u8));
        let request = http::Request::post("/echo").header("host", "a.test").body(Full::new(body.clone())).unwrap();
        let response = program.handle(request, request_context("large")).await.unwrap();
        assert!(response.into_body().collect().await.unwrap().to_bytes() == body, "{mode}");
        assert_eq!(bench.runtime.metrics().sandboxes_live, 1);
    }
}

#[tokio::test]
async fn the_peer_is_not_loopback_and_the_only_request_names_its_log_lines() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", listening("serial"));
    assert_eq!(text(&program, "/peer").await, "240.0.0.1");
    assert_eq!(text(&program, "/head?a=1").await, "2");
    assert_eq!(text(&program, "/head").await, "GET /head HTTP/1.1\r\nHost: hello.localhost\r\n\r\n");
    program.handle(get("/log/line"), request_context("named")).await.unwrap();
    let line = bench.lines.all().into_iter().find(|line| line.text == "line").unwrap();
    assert_eq!(line.request_id.as_deref(), Some("named"));
}

#[tokio::test]
async fn a_timeout_closes_only_its_connection() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", listening("concurrent"));
    assert_eq!(text(&program, "/").await, "1");
    let context = RequestContext { deadline: within(Duration::from_millis(50)), ..request_context("slow") };
    assert!(matches!(program.handle(get(FOREVER), context).await, Err(SandboxError::Timeout { .. })));
    assert_eq!(text(&program, "/").await, "2");
}

#[tokio::test]
async fn a_blocked_sandbox_leaves_requests_to_another() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", with_reuse(listening("serial"), |reuse| reuse.sandboxes = Some(2)));
    assert_eq!(text(&program, "/").await, "1");
    let mut blocked = Box::pin(program.handle(get(FOREVER), request_context("blocked")));
    assert!(blocked.as_mut().now_or_never().is_none());
    assert_eq!([text(&program, "/").await, text(&program, "/").await], ["1", "2"]);
}

#[tokio::test]
async fn a_program_that_crashes_spins_or_hangs_is_started_again() {
    let short = Duration::from_millis(1_500);
    for (path, config, expected) in [
        ("/crash", listening("serial"), Code::E0304),
        ("/spin", ProgramConfig { cpu_time: Duration::from_millis(200), ..listening("serial") }, Code::E0310),
        (FOREVER, ProgramConfig { timeout: short, ..listening("serial") }, Code::E0306),
    ] {
        let bench = TestRuntime::new();
        let program = bench.sample_with("listener", config);
        assert_eq!(fetch(&program, path).await.unwrap_err().code(), expected);
        // Only a request that it does not read shows that it hangs.
        let mut answer = fetch(&program, "/").await;
        while answer.is_err() && path == FOREVER {
            answer = fetch(&program, "/").await;
        }
        assert_eq!(answer.unwrap().1, "1", "{path}");
    }
}

#[tokio::test]
async fn only_a_complete_response_outlasts_a_crash() {
    let bench = TestRuntime::new();
    for (rest_of_head, body, is_complete) in [
        ("Content-Length: 2", "ok", [true; 3]),
        ("Content-Length: 3", "ok", [false; 3]),
        ("Transfer-Encoding: chunked", "2\r\nok\r\n0\r\n\r\n", [true; 3]),
        ("Transfer-Encoding: chunked", "2\r\nok\r\n", [false; 3]),
        ("Connection: close", "ok", [true, false, false]),
    ] {
        for (end, is_complete) in ["0", "1", "trap"].into_iter().zip(is_complete) {
            let program = bench.sample_with("listener", listening("serial"));
            let written = Full::new(Bytes::from(format!("HTTP/1.1 200 OK\r\n{rest_of_head}\r\n\r\n{body}")));
            let request = http::Request::post(format!("/last/{end}")).header("host", "a.test").body(written).unwrap();
            let read = program.handle(request, request_context("last")).await.unwrap().into_body().collect().await;
            assert_eq!(read.ok().map(|read| read.to_bytes()), is_complete.then(|| "ok".into()), "{rest_of_head} {body:?} {end}");
        }
    }
}

#[tokio::test]
async fn a_stream_at_the_limit_of_its_connection_blocks_no_other() {
    let bench = TestRuntime::new();
    let config = ProgramConfig { listen: Some(Listen { port: 8080, protocol: Protocol::Http2 }), ..listening("http2") };
    let program = bench.sample_with("listener", config);
    let post = |body: &'static str| {
        let request = http::Request::post("/").header("host", "a.test").body(Full::new(Bytes::from(body))).unwrap();
        program.handle(request, request_context(body))
    };
    let held = join_all((0..5).map(|_| post("hold"))).await;
    assert!(held.iter().all(Result::is_ok));
    assert_eq!(post("never").await.err(), Some(SandboxError::Unprocessed));
}

#[tokio::test]
async fn a_grpc_call_that_its_server_cancels_gets_a_status() {
    let bench = TestRuntime::new();
    let config = ProgramConfig { listen: Some(Listen { port: 8080, protocol: Protocol::Http2 }), ..listening("http2") };
    let program = bench.sample_with("listener", config);
    for (kind, header, expected) in
        [("application/grpc", "grpc-timeout", Some("4")), ("application/grpc", "other", Some("1")), ("text/plain", "other", None)]
    {
        for body in ["cancel", "cancel late"] {
            let request = http::Request::post("/").header("host", "a.test").header("content-type", kind).header(header, "1S");
            let status = async {
                let response = program.handle(request.body(Full::new(Bytes::from(body))).unwrap(), request_context("call")).await.ok()?;
                let (head, body) = response.into_parts();
                Some(body.collect().await.ok()?.trailers().unwrap_or(&head.headers)["grpc-status"].to_str().unwrap().to_owned())
            };
            assert_eq!(status.await.as_deref(), expected, "{kind} {header} {body}");
            assert_eq!(bench.lines.of(LogSource::Host).is_empty(), expected.is_some());
        }
    }
}

#[tokio::test]
async fn a_healthy_program_outlasts_requests_that_it_never_got_and_its_stray_bodies_reach_nobody() {
    for mode in MODES {
        let timeout = Duration::from_secs(600);
        let bench = TestRuntime::with_settings(Settings { reuse_idle_timeout: timeout * 10, ..settings() });
        let program = bench.sample_with("listener", ProgramConfig { timeout, ..listening(mode) });
        // The program sends a body although the method is HEAD.
        let head = http::Request::head("/").header("host", "a.test").body(Full::<Bytes>::default()).unwrap();
        let (first, second) = tokio::join!(program.handle(head, request_context("head")), text(&program, "/"));
        assert_eq!((first.map(|response| response.status().as_u16()), second.len()), (Ok(200), 1), "{mode}");

        let mut abandoned = Box::pin(join_all(["/sleep/200", "/log/late"].map(|path| text(&program, path))));
        assert!(abandoned.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        drop(abandoned);
        tokio::time::pause();
        for _ in 0..40 {
            tokio::time::advance(timeout / 20).await;
        }
        tokio::time::resume();
        assert_ne!(text(&program, "/").await, "1", "{mode}: {:?}", bench.lines.of(LogSource::Host));
    }
}

#[tokio::test]
async fn a_long_response_outlasts_requests_that_wait_for_it_and_the_limit_of_requests() {
    let bench = TestRuntime::new();
    let config = ProgramConfig { timeout: Duration::from_secs(3), queue_wait: Duration::from_secs(2), ..listening("serial") };
    let program = bench.sample_with("listener", with_reuse(config, |reuse| reuse.max_requests = 1));
    let context = RequestContext { deadline: within(Duration::from_secs(60)), ..request_context("long") };
    let response = program.handle(get("/drip/45"), context).await.unwrap();
    assert_eq!(response.version(), http::Version::HTTP_11);
    let (body, _) = tokio::join!(response.into_body().collect(), fetch(&program, "/"));
    assert_eq!(body.unwrap().to_bytes().len(), 45);
}

#[tokio::test]
async fn the_start_check_names_why_a_program_does_not_serve() {
    let impatient = |mode| ProgramConfig { timeout: Duration::from_secs(1), ..listening(mode) };
    let mut other_port = impatient("serial");
    other_port.env.insert("OWN_PORT".to_owned(), "3000".to_owned());
    let grpc = ProgramConfig { listen: Some(Listen { port: 8080, protocol: Protocol::Http2 }), ..listening("serial") };
    for (config, expected, is_certain) in [
        (other_port, "listens on port 3000, and `listen.port` is 8080", true),
        (impatient("idle"), "does not listen on port 8080 within 1000 ms", false),
        (listening("exit"), "has exited without listening on port 8080", true),
        (listening("garbage"), "does not speak HTTP/1.1", true),
        (grpc, "does not speak HTTP/2", true),
    ] {
        let failure = TestRuntime::new().sample_with("listener", config).check_start(0).await.unwrap_err();
        assert!(failure.error.to_string().contains(expected), "{expected}: {failure:?}");
        assert_eq!((failure.error.code(), failure.is_certain), (Code::E0319, is_certain), "{expected}");
    }
    for mode in MODES {
        let bench = TestRuntime::new();
        let program = bench.sample_with("listener", listening(mode));
        program.check_start(0).await.unwrap();
        assert_eq!(text(&program, "/").await, "2", "the checked process serves");
    }
}

#[tokio::test]
async fn every_planned_end_runs_the_shutdown_code() {
    for mode in MODES {
        for end in ["drain", "retirement", "idle", "maxRequests", "health"] {
            let reuse_idle_timeout = Duration::from_millis(if end == "idle" { 20 } else { 600_000 });
            let bench = TestRuntime::with_settings(Settings { reuse_idle_timeout, ..settings() });
            let config = with_reuse(listening(mode), |reuse| reuse.max_requests = u32::from(end == "maxRequests"));
            let program = bench.sample_with("listener", config);
            assert_eq!(text(&program, "/").await, "1");
            match end {
                "drain" => program.stop_instance(0).await,
                "retirement" => program.retire(),
                "health" => program.health_check_failed(),
                _ => {}
            }
            until(|| bench.live_sandboxes() == 0).await;
            assert_eq!(bench.lines.of(LogSource::Stdout), ["stopped after 1 requests"], "{mode} {end}");
            assert_eq!(bench.lines.of(LogSource::Host), [""; 0], "{mode} {end}");
            assert_eq!(text(&program, "/").await, "1", "{mode} {end}");
        }
    }
}

#[tokio::test]
async fn a_program_that_ignores_its_end_does_not_block_its_successor() {
    let bench = TestRuntime::new();
    let config = ProgramConfig { queue_wait: Duration::from_secs(5), ..listening("stubborn") };
    let program = bench.sample_with("listener", with_reuse(config, |reuse| reuse.max_requests = 1));
    assert_eq!([text(&program, "/").await, text(&program, "/").await], ["1", "1"]);
    assert!(bench.lines.of(LogSource::Host).join("\n").contains("requests wait for its successor"));
}

#[tokio::test]
async fn websockets_pass_bytes_beside_pages() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", ProgramConfig { max_in_flight: 10, ..listening("concurrent") });
    let open = || program.handle(handshake("/"), request_context("socket"));
    let mut sockets: Vec<_> = join_all((0..9).map(|_| open())).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(text(&program, "/").await, "1");
    for socket in &mut sockets {
        let mut input = socket.extensions().get::<WebSocketInput>().unwrap().clone();
        input.write_all(b"frame").await.unwrap();
        assert_eq!(next(socket.body_mut()).await.unwrap().unwrap(), "frame");
    }
    sockets.pop();
    let last = open().await.unwrap();
    program.retire();
    last.extensions().get::<WebSocketInput>().unwrap().stopping().await;
}

#[tokio::test]
async fn a_socket_that_only_receives_keeps_its_cpu_time() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", ProgramConfig { cpu_time: Duration::from_millis(400), ..listening("concurrent") });
    let mut socket = program.handle(handshake("/sink"), request_context("sink")).await.unwrap();
    let mut input = socket.extensions().get::<WebSocketInput>().unwrap().clone();
    // The program computes for 5 ms after each 4 KiB.
    input.write_all(&[vec![0; 1 << 20], vec![b'!']].concat()).await.unwrap();
    next(socket.body_mut()).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_that_does_not_read_its_socket_blocks_only_itself() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("listener", listening("concurrent"));
    let socket = program.handle(handshake("/"), request_context("deaf")).await.unwrap();
    let mut input = socket.extensions().get::<WebSocketInput>().unwrap().clone();
    let mut taken = 0;
    for page in 1..=100 {
        taken += input.write(&[0; 1 << 16]).now_or_never().map_or(0, Result::unwrap);
        assert_eq!(text(&program, "/").await, page.to_string());
    }
    assert!((1..128 << 10).contains(&taken), "{taken}");
}
