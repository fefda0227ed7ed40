//! Tests what guests can access outside their sandbox: other hosts, files and the log.

use std::{fs, net::SocketAddr, os::unix::fs::symlink, sync::Arc, time::Duration};

use model::egress::Egress;
use runtime::{LogSource, ProgramConfig, RequestContext, SandboxError, Trace};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::mpsc,
};

use crate::support::{TestRuntime, config, fetch, get, read, request_context};

/// Sends `response` on every connection and forwards the requests.
pub async fn server(response: &'static str) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (seen, requests) = mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut piece = [0; 1024];
                match stream.read(&mut piece).await {
                    Ok(length @ 1..) => request.extend_from_slice(&piece[..length]),
                    _ => break,
                }
            }
            let _ = seen.send(String::from_utf8_lossy(&request).into_owned()).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    (address, requests)
}

pub fn config_with_egress(rules: &[String]) -> ProgramConfig {
    ProgramConfig { egress: Egress::allowing(rules.iter().map(|rule| rule.parse().unwrap()).collect()), ..config() }
}

/// The egress rules suggested in the log line.
fn suggested_rules(line: &str) -> Vec<String> {
    let yaml = line.lines().last().unwrap().trim();
    let rules = yaml.strip_prefix("egress: {allow: [\"").and_then(|rest| rest.strip_suffix("\"]}")).unwrap_or_else(|| panic!("{line}"));
    rules.split("\", \"").map(str::to_owned).collect()
}

pub const HELLO: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\nkeep-alive: 1\r\nx-own: 1\r\n\r\nhello";

#[tokio::test]
async fn suggested_rule_allows_denied_request() {
    let (address, mut requests) = server(HELLO).await;
    let bench = TestRuntime::new();
    let url = format!("/?url=http://{address}/path");
    let (status, text) = fetch(&bench.sample("caller"), &url).await.unwrap();
    assert!(status == 502 && text.contains("HttpRequestDenied"), "{status} {text}");
    let config = config_with_egress(&suggested_rules(&bench.lines.of(LogSource::Host).remove(0)));
    let metrics = Arc::clone(&config.metrics);
    let caller = bench.sample_with("caller", config);
    assert_eq!(fetch(&caller, &url).await.unwrap(), (200, "hello".to_owned()));
    let sent = requests.recv().await.unwrap().to_ascii_lowercase();
    assert!(sent.starts_with("get /path http/1.1\r\n") && sent.contains(&format!("host: {address}\r\n")), "{sent}");
    fetch(&caller, "/?url=https://api.example/").await.unwrap();
    let read = metrics.read();
    assert_eq!((read.egress_calls, read.egress_denials), (2, 1));
    let line = bench.lines.of(LogSource::Host).pop().unwrap();
    let merged = format!("  egress: {{allow: [\"http://{address}\", \"https://api.example:443\"]}}");
    assert_eq!(line.lines().last().unwrap(), merged, "existing rules are kept");
    // `localhost` without a rule, and with a rule that does not allow loopback addresses.
    let url = format!("/?url=http://localhost:{}/", address.port());
    let name = format!("http://localhost:{}", address.port());
    for rules in [Vec::new(), vec![name]] {
        assert_eq!(fetch(&bench.sample_with("caller", config_with_egress(&rules)), &url).await.unwrap().0, 502, "{rules:?}");
        let line = bench.lines.of(LogSource::Host).pop().unwrap();
        let caller = bench.sample_with("caller", config_with_egress(&suggested_rules(&line)));
        assert_eq!(fetch(&caller, &url).await.unwrap(), (200, "hello".to_owned()), "{line}");
    }
}

#[tokio::test]
async fn denies_name_that_resolves_to_loopback() {
    let (address, _requests) = server(HELLO).await;
    let bench = TestRuntime::new();
    let port = address.port();
    let caller = bench.sample_with("caller", config_with_egress(&[format!("http://localhost:{port}")]));
    let (status, text) = fetch(&caller, &format!("/?url=http://localhost:{port}/")).await.unwrap();
    assert!(status == 502 && text.contains("HttpRequestDenied"), "{status} {text}");
    let line = bench.lines.of(LogSource::Host).remove(0);
    assert!(line.contains("is loopback") && line.contains("E0313"), "{line}");
}

/// One port refuses connections, one server closes them without a response.
#[tokio::test]
async fn logs_destination_of_failed_request() {
    let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let (silent, _requests) = server("").await;
    let bench = TestRuntime::new();
    let caller = bench.sample_with("caller", config_with_egress(&[format!("http://{refusing}"), format!("http://{silent}")]));
    for (address, error) in [(refusing, "ConnectionRefused"), (silent, "HttpResponseIncomplete")] {
        let (status, text) = fetch(&caller, &format!("/?url=http://{address}/secret")).await.unwrap();
        assert!(status == 502 && text.contains(error), "{status} {text}");
    }
    let failed = |address, why: &str| format!("outbound HTTP to http://{address} failed: {why}");
    let expected = [failed(refusing, "connection refused"), failed(silent, "incomplete HTTP response")];
    assert_eq!(bench.lines.of(LogSource::Host), expected);
}

#[tokio::test]
async fn propagates_trace_context() {
    let (address, mut requests) = server(HELLO).await;
    let bench = TestRuntime::new();
    let caller = bench.sample_with("caller", config_with_egress(&[format!("http://{address}")]));
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let state = Some(Box::new("vendor=1".parse().unwrap()));
    let call = RequestContext {
        trace: Some(Trace {
            passage: None,
            calls: None,
            parent: trace.parse().unwrap(),
            state,
            request_id: None,
            depth: 0,
            client_left: None,
            deadline: None,
        }),
        ..request_context("request-1")
    };
    let response = caller.handle(get(&format!("/?url=http://{address}/")), call).await.unwrap();
    assert_eq!(read(response).await.unwrap(), "hello");
    let sent = requests.recv().await.unwrap();
    assert!(sent.contains(&format!("traceparent: {trace}\r\n")) && sent.contains("tracestate: vendor=1\r\n"), "{sent}");
}

/// Two concurrent requests call out at the same time, with the client of either WASI version.
#[tokio::test]
async fn propagates_trace_per_request_in_shared_sandbox() {
    let (address, mut requests) = server("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
    let bench = TestRuntime::new();
    let program = bench.sample_with("keeper", config_with_egress(&[format!("http://{address}")]));
    let trace = |name: &str| format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333{}-01", name.len());
    // Two requests that find no started sandbox may each get one.
    read(program.handle(get("/count"), request_context("request-0")).await.unwrap()).await.unwrap();
    for how in ["ask", "ask-older"] {
        let ask = async |name: &str| {
            let call = RequestContext {
                trace: Some(Trace {
                    passage: None,
                    calls: None,
                    parent: trace(name).parse().unwrap(),
                    state: None,
                    request_id: None,
                    depth: 0,
                    client_left: None,
                    deadline: None,
                }),
                ..request_context("request-1")
            };
            read(program.handle(get(&format!("/{how}?{address}/{name}")), call).await.unwrap()).await.unwrap()
        };
        let (one, other) = tokio::join!(ask("one"), ask("other"));
        assert!(one.contains("200") && other.contains("200"), "{how}: {one}, {other}");
        for _ in 0..2 {
            let sent = requests.recv().await.unwrap();
            let name = if sent.starts_with("GET /one ") { "one" } else { "other" };
            assert!(
                sent.starts_with(&format!("GET /{name} ")) && sent.contains(&format!("traceparent: {}\r\n", trace(name))),
                "{how}: {sent}"
            );
        }
    }
    assert_eq!(bench.runtime.metrics().instantiations, 1, "they shared a sandbox");
}

/// One destination is denied more often than lines are allowed, then another one.
#[tokio::test]
async fn logs_each_denied_destination_of_reused_sandbox() {
    let bench = TestRuntime::new();
    let program = bench.sample("keeper");
    for _ in 0..10 {
        assert_eq!(fetch(&program, "/ask?one.example/").await.unwrap().1, "ErrorCode::HttpRequestDenied");
    }
    fetch(&program, "/ask?other.example/").await.unwrap();
    let lines = bench.lines.of(LogSource::Host);
    assert_eq!((lines.len(), bench.runtime.metrics().instantiations), (2, 1), "{lines:?}");
    assert!(lines[0].contains("http://one.example:80 denied") && lines[1].contains("http://other.example:80 denied"), "{lines:?}");
}

/// The guest forwards the whole incoming request.
#[tokio::test]
async fn strips_hop_by_hop_headers() {
    let (address, mut requests) = server(HELLO).await;
    let bench = TestRuntime::new();
    let keeper = bench.sample_with("keeper", config_with_egress(&[format!("http://{address}")]));
    let mut request = get(&format!("/forward?to={address}"));
    for (name, value) in [("connection", "x-hop"), ("keep-alive", "timeout=5"), ("x-own", "1")] {
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    let response = keeper.handle(request, request_context("request-1")).await.unwrap();
    assert_eq!(read(response).await.unwrap(), "hello");
    let sent = requests.recv().await.unwrap().to_ascii_lowercase();
    assert!(
        sent.starts_with("get / http/1.1\r\n") && sent.contains(&format!("host: {address}\r\n")) && sent.contains("x-own: 1\r\n"),
        "{sent}"
    );
    assert!(!["hello.localhost", "connection:", "keep-alive:"].iter().any(|leaked| sent.contains(leaked)), "{sent}");
}

#[tokio::test]
async fn closes_outbound_connection_with_sandbox() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let bench = TestRuntime::new();
    let caller = bench.sample_with("caller", config_with_egress(&[format!("http://{address}")]));
    let asked = tokio::spawn(async move { fetch(&caller, &format!("/?url=http://{address}/")).await });
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut line = [0; 16];
    stream.read_exact(&mut line).await.unwrap();
    assert_eq!(&line, b"GET / HTTP/1.1\r\n");
    asked.abort();
    assert!(asked.await.unwrap_err().is_cancelled());
    // The connection may be closed or reset.
    let _ = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut Vec::new())).await.expect("the connection ends");
    assert_eq!(bench.live_sandboxes(), 0);
}

#[tokio::test]
async fn gives_read_only_access_to_files() {
    let root = tempfile::tempdir().unwrap();
    let files = root.path().join("files");
    fs::create_dir_all(files.join("etc/deep")).unwrap();
    fs::write(files.join("etc/app.toml"), "color = \"blue\"").unwrap();
    fs::write(root.path().join("secret"), "secret").unwrap();
    symlink("../secret", files.join("up")).unwrap();
    symlink(root.path().join("secret"), files.join("away")).unwrap();
    symlink("etc/app.toml", files.join("inside")).unwrap();
    let bench = TestRuntime::new();
    let reader = bench.sample_with("reader", ProgramConfig { files: Some(files.clone()), ..config() });
    let ask = async |what: &str| fetch(&reader, &format!("/?{what}")).await.unwrap();
    assert_eq!(ask("read=/etc/app.toml").await, (200, "color = \"blue\"".to_owned()));
    assert_eq!(ask("read=/inside").await.0, 200);
    assert_eq!(ask("list=/etc").await, (200, "app.toml\ndeep".to_owned()));
    for escape in ["/../secret", "/etc/../../secret", "/up", "/away", "/proc/self/environ", "/etc/passwd"] {
        assert_eq!(ask(&format!("read={escape}")).await.0, 404, "{escape}");
    }
    for change in ["/etc/app.toml", "/new", "/etc/deep"] {
        assert_eq!(ask(&format!("write={change}")).await.0, 404, "{change}");
    }
    assert_eq!(fs::read_to_string(files.join("etc/app.toml")).unwrap(), "color = \"blue\"");
    let error = fetch(&reader, "/?open=/etc/app.toml").await.unwrap_err();
    assert_eq!(error.code(), "E0312", "open files are not limited: {error}");
    let without = bench.sample("reader");
    assert_eq!(fetch(&without, "/?read=/etc/app.toml").await.unwrap().0, 404);
}

#[tokio::test]
async fn the_random_device_has_fresh_bytes_and_hides_no_file() {
    let (bench, files) = (TestRuntime::new(), tempfile::tempdir().unwrap());
    fs::create_dir(files.path().join("dev")).unwrap();
    fs::write(files.path().join("dev/settings"), "own").unwrap();
    let with_files = bench.sample_with("reader", ProgramConfig { files: Some(files.path().to_owned()), ..config() });
    assert_eq!(fetch(&with_files, "/?read=/dev/settings").await.unwrap(), (200, "own".to_owned()));
    for reader in [with_files, bench.sample("reader")] {
        let ask = async |what: &str| fetch(&reader, &format!("/?{what}")).await.unwrap();
        let (first, second) = (ask("start=/dev/urandom").await, ask("start=/dev/urandom").await);
        assert!(first.0 == 200 && second.0 == 200 && first != second, "{first:?} {second:?}");
        for refused in ["write=/dev/urandom", "list=/dev/urandom", "start=/dev/urandom/below"] {
            assert_eq!(ask(refused).await.0, 404, "{refused}");
        }
    }
}

#[tokio::test]
async fn rejects_missing_files_directory() {
    let bench = TestRuntime::new();
    let code = bench.open(&crate::support::sample("reader"));
    let config = ProgramConfig { files: Some("/not/there".into()), ..config() };
    assert_eq!(bench.runtime.program(&code, config).err().unwrap().code(), "E0212");
}

#[tokio::test]
async fn log_lines_have_level_and_context() {
    let bench = TestRuntime::new();
    bench.program_from_wat(include_str!("logging.wat")).probe().await.unwrap();
    assert_eq!(bench.lines.of(LogSource::Stdout), ["INFO cart: greetings"]);
    assert_eq!(bench.lines.of(LogSource::Stderr), ["CRITICAL greetings", "WARN cart: greetings", "again"]);
}

#[tokio::test]
async fn limits_pollables_per_call() {
    let bench = TestRuntime::new();
    let error = bench.program_from_wat(include_str!("waiting.wat")).probe().await.unwrap_err();
    assert_eq!(error.code(), "E0312", "{error:?}");
    assert!(error.to_string().contains("handles"), "a list of borrowed handles counts: {error}");
}

#[tokio::test]
async fn dropping_resource_before_pollables_does_not_trap() {
    let bench = TestRuntime::new();
    let error = fetch(&bench.program_from_wat(include_str!("dropped_first.wat")), "/").await.unwrap_err();
    assert_eq!(error, SandboxError::NoResponse, "it returns without a trap and without a response");
}

#[tokio::test]
async fn headers_outlive_their_request_and_a_status_has_any_three_digits() {
    let bench = TestRuntime::new();
    let error = fetch(&bench.program_from_wat(include_str!("lenient.wat")), "/").await.unwrap_err();
    assert_eq!(error, SandboxError::NoResponse, "it returns without a trap and without a response");
}
