//! Outgoing TCP in both WASI versions: what rules allow, what stays denied, and how many sockets a guest gets.

use std::{collections::BTreeMap, net::SocketAddr, os::fd::BorrowedFd, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use model::{
    egress::Egress,
    id::{AppId, ComponentId, Name},
};
use runtime::{BoxError, BroadcastError, LinkCall, LinkClient, LogSource, Program, ProgramConfig, ResponseFuture};
use rustix::net::{getsockname, sockopt};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::support::{TestRuntime, config, fetch};

const VERSIONS: [&str; 2] = ["/", "/p3-"];

/// Whether the socket of this process at `address` has `TCP_NODELAY`.
fn has_no_delay(address: SocketAddr) -> bool {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    // SAFETY: options are only read, which fails for a descriptor that was closed meanwhile.
    let mut sockets = descriptors.map(|descriptor| unsafe { BorrowedFd::borrow_raw(descriptor) });
    sockets.any(|socket| getsockname(socket).is_ok_and(|bound| bound == address.into()) && sockopt::tcp_nodelay(socket) == Ok(true))
}

/// Answers `ping` with `pong`, or with `slow` if the client uses Nagle's algorithm, and closes the connection. Returns its
/// port.
async fn server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, client)) = listener.accept().await {
            tokio::spawn(async move {
                if stream.read_exact(&mut [0; 4]).await.is_ok() {
                    let _ = stream.write_all(if has_no_delay(client) { b"pong" } else { b"slow" }).await;
                }
            });
        }
    });
    port
}

fn guest(bench: &TestRuntime, rules: &[String]) -> Arc<Program> {
    let egress = Egress::allowing(rules.iter().map(|rule| rule.parse().unwrap()).collect());
    bench.sample_with("sockets", ProgramConfig { egress, timeout: Duration::from_secs(60), cpu_time: Duration::from_secs(60), ..config() })
}

async fn outcome(program: &Arc<Program>, path: String) -> String {
    fetch(program, &path).await.unwrap().1
}

#[tokio::test]
async fn connects_without_delay_by_name_and_address_and_frees_closed_sockets() {
    let port = server().await;
    let bench = TestRuntime::new();
    let program = guest(&bench, &[format!("tcp://127.0.0.1:{port}")]);
    for version in VERSIONS {
        // More than a sandbox may have open.
        for host in ["127.0.0.1", "localhost"].repeat(20) {
            assert_eq!(outcome(&program, format!("{version}ping/{host}:{port}")).await, "pong", "{version} {host}");
        }
    }
}

#[tokio::test]
async fn denies_what_no_rule_allows_and_logs_the_line() {
    let port = server().await;
    let other = server().await;
    let check = async |rule: String, action: String, logged: String| {
        for version in VERSIONS {
            let bench = TestRuntime::new();
            let outcome = outcome(&guest(&bench, std::slice::from_ref(&rule)), format!("{version}{action}")).await;
            let lines = bench.lines.of(LogSource::Host).join("\n");
            assert!(outcome.starts_with("error") && lines.contains(&logged), "{version}{action} under {rule}: {outcome}\n{lines}");
        }
    };
    let allowed = || format!("tcp://127.0.0.1:{port}");
    let ping = || format!("ping/127.0.0.1:{port}");
    check(allowed(), format!("ping/127.0.0.1:{other}"), format!("\"tcp://127.0.0.1:{other}\"")).await;
    check(format!("http://127.0.0.1:{port}"), ping(), "\"tcp://HOST:PORT\"".into()).await;
    check(format!("tcp://127.0.0.0/8:{port}"), ping(), "which is".into()).await;
    check(format!("tcp://db.localhost:{port}"), format!("ping/db.localhost:{port}"), "it resolves to".into()).await;
    check(format!("tcp://db.localhost:{port}"), format!("ping/other.localhost:{port}"), "looking up `other.localhost` denied".into()).await;
    check(allowed(), "listen/0.0.0.0:0".into(), "listening on 0.0.0.0:".into()).await;
    check(allowed(), "udp/127.0.0.1:0".into(), "a UDP socket denied".into()).await;
}

#[tokio::test]
async fn limits_open_sockets_also_when_only_their_streams_are_kept() {
    let port = server().await;
    for version in VERSIONS {
        let bench = TestRuntime::new();
        let program = guest(&bench, &[format!("tcp://127.0.0.1:{port}")]);
        for _ in 0..2 {
            assert_eq!(outcome(&program, format!("{version}flood/127.0.0.1:{port}")).await, "32 open", "{version}");
        }
    }
}

/// Answers each call with its target and its URL, followed by more than a pipe holds.
struct Links;

impl LinkClient for Links {
    fn call(&self, call: LinkCall, request: http::Request<BoxBody<Bytes, BoxError>>) -> ResponseFuture {
        let body = Full::from(format!("{} {} {}end", call.to, request.uri(), "x".repeat(100_000)));
        Box::pin(async { http::Response::new(body.map_err(|never| match never {}).boxed_unsync()) })
    }

    fn has_instances(&self, _: &ComponentId) -> bool {
        false
    }

    fn instances_of(&self, _: &AppId) -> BTreeMap<Name, u32> {
        BTreeMap::new()
    }

    fn export_spans(&self, _: &ComponentId, _: &http::HeaderMap, _: &[u8]) -> http::Response<Bytes> {
        http::Response::default()
    }

    fn broadcast(&self, _: &AppId, _: &str, _: Option<&http::HeaderValue>, _: Bytes) -> Result<(), BroadcastError> {
        Ok(())
    }
}

#[tokio::test]
async fn reaches_links_by_their_address_within_the_limit_of_sockets() {
    let bench = TestRuntime::new();
    bench.runtime.set_links(Arc::new(Links));
    let links = [("api".parse().unwrap(), "hello/orders".parse().unwrap())].into();
    let program = bench.sample_with("sockets", ProgramConfig { links, cpu_time: Duration::from_secs(60), ..config() });
    for version in VERSIONS {
        // More than a sandbox may have open.
        for _ in 0..40 {
            let answer = outcome(&program, format!("{version}get/api.internal:80")).await;
            assert!(answer.contains("hello/orders http://api.internal/path x") && answer.contains("xend"), "{version} {:.200}", answer);
        }
        assert_eq!(outcome(&program, format!("{version}flood/api.internal:80")).await, "32 open", "{version}");
        // `shoal.internal` has the address after the links.
        for target in ["api.internal:81", "other.internal:80", "240.1.0.3:80"] {
            assert!(outcome(&program, format!("{version}get/{target}")).await.starts_with("error"), "{version} {target}");
        }
    }
}
