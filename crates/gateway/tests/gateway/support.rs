//! A gateway on a free port, a stub for instances, and a client that sends raw bytes.

use std::{
    convert::Infallible,
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use gateway::{
    Accept, AccessLog, AccessRecord, BoxError, CallError, CallErrorKind, CertificateSet, Config, Drained, Endpoint, EndpointLocation,
    Handle, Instances, Limits, LinkService, LocalRequest, MeshService, Metrics, Retry, RouteRule, RoutingTable, TableBuilder, TlsConfig,
};
use http::Response;
use http_body_util::{BodyExt as _, Full, channel::Channel, combinators::UnsyncBoxBody};
use model::{app::Https, id::RevisionNumber};
use prometheus_client::registry::Registry;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc, oneshot, watch},
    task::JoinHandle,
};

use crate::retries::FakeNodes;

/// Timeout of every event that a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// Waits for `event`; panics with `what` after the deadline.
pub async fn with_deadline<T>(what: &str, event: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, event).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Polls `check` until it is true, for state without a notification. With a timer, because virtual time stands still
/// while a task can run.
pub async fn wait_until(what: &str, check: impl Fn() -> bool) {
    with_deadline(what, async {
        while !check() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

pub type StubBody = UnsyncBoxBody<Bytes, BoxError>;

/// Behavior and counters of the stub.
#[derive(Default)]
pub struct Stub {
    /// Calls received.
    pub calls: AtomicUsize,
    /// Calls that were dropped before the response.
    pub dropped: AtomicUsize,
    /// `/wait` responds once it gets a permit here.
    pub gate: Option<Semaphore>,
    /// `/stream` sends these frames.
    pub frames: Mutex<Option<mpsc::Receiver<Bytes>>>,
    /// Bytes of complete bodies that `/later` has read.
    pub read_later: AtomicUsize,
    /// The steps that `/commit` has finished.
    pub commits: Mutex<Vec<String>>,
    /// The other nodes.
    pub nodes: FakeNodes,
}

/// The backend service; the path selects its behavior.
#[derive(Clone)]
pub struct StubService(pub Arc<Stub>);

impl tower::Service<LocalRequest> for StubService {
    type Response = Response<StubBody>;
    type Error = CallError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, CallError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, local: LocalRequest) -> Self::Future {
        self.0.calls.fetch_add(1, Ordering::SeqCst);
        if let Some(target) = local.request.uri().query().and_then(|query| query.strip_prefix("target=")) {
            local.request.body().transfer().set_target(target.into());
        }
        if local.request.uri().path() == "/commit" && local.target.ordinal().is_some() {
            return Box::pin(crate::unattended::commit(self.0.clone(), local));
        }
        Box::pin(answer(self.0.clone(), local))
    }
}

fn text(text: impl Into<Bytes>) -> StubBody {
    Full::new(text.into()).map_err(|never: Infallible| match never {}).boxed_unsync()
}

async fn answer(stub: Arc<Stub>, local: LocalRequest) -> Result<Response<StubBody>, CallError> {
    if let EndpointLocation::Node(node) = local.target.location {
        return stub.nodes.answer(node, local).await;
    }
    let (parts, body) = local.request.into_parts();
    let fail = |kind, code, message: &str| Err(CallError { kind, code, message: message.to_owned(), retry: Retry::No });
    let reply = match parts.uri.path() {
        path if path.ends_with("/see") => Response::new(text(format!("{}scheme {}\n", seen(&parts), local.scheme))),
        "/who" => Response::new(text(who(&local.target))),
        "/echo" => {
            let mut response = Response::new(body.map_err(BoxError::from).boxed_unsync());
            if let Some(names) = parts.headers.get("trailer") {
                response.headers_mut().insert("trailer", names.clone());
            }
            response
        }
        "/read" => match body.collect().await {
            Ok(whole) => {
                let trailers = whole.trailers().map(|trailers| format!("{trailers:?}")).unwrap_or_default();
                Response::new(text(format!("{} {trailers}", whole.to_bytes().len())))
            }
            // The gateway must replace this response, because the request body failed.
            Err(_) => Response::new(text("broken, but fine")),
        },
        "/later" => {
            tokio::spawn(read_later(stub, body));
            Response::new(text("answered"))
        }
        "/wait" => {
            let mut dropped = CountDrop(Some(&stub.dropped));
            let gate = stub.gate.as_ref().expect("the test gave a gate");
            gate.acquire().await.expect("gates are not closed").forget();
            dropped.0 = None;
            Response::new(text("waited"))
        }
        "/stream" | "/stream.txt" | "/download" => {
            let mut frames = stub.frames.lock().expect("the lock is not poisoned").take().expect("the test gave frames");
            tokio::spawn(body.collect());
            let (mut sender, body) = Channel::<Bytes, BoxError>::new(1);
            tokio::spawn(async move {
                while let Some(frame) = frames.recv().await {
                    if sender.send_data(frame).await.is_err() {
                        return;
                    }
                }
            });
            let header = if parts.uri.path() == "/download" { ("content-length", "100") } else { ("content-type", "text/plain") };
            let head = if parts.uri.path() == "/stream" { Response::builder() } else { Response::builder().header(header.0, header.1) };
            head.body(body.boxed_unsync()).expect("a response")
        }
        "/script" => crate::script::answer(parts.headers, local.target.revision, stub.calls.load(Ordering::SeqCst) == 1).await,
        "/page" => page(),
        "/trap" => return fail(CallErrorKind::Failed, model::Code::E0304, "wasm trap: the guest's secret"),
        "/late" => return fail(CallErrorKind::Timeout, model::Code::E0306, "epoch deadline"),
        "/busy" => return fail(CallErrorKind::Overloaded, model::Code::E0308, "no slot"),
        "/full" => return fail(CallErrorKind::Overloaded, model::Code::E0311, "the instance's memory"),
        "/404" => Response::builder().status(404).body(text("")).expect("a response"),
        "/switch" => Response::builder().status(101).body(text("")).expect("a response"),
        "/forge" => forged(),
        "/forge-trailers" => Response::new(forged_trailers()),
        "/grpc-status" => Response::builder().header("grpc-status", "12").body(ends_later()).expect("a response"),
        "/half" => Response::builder().header("content-type", "application/grpc").body(half()).expect("a response"),
        // A body and its length where none is allowed; the body fails when it is read.
        status @ ("/204" | "/304") => {
            Response::builder().status(&status[1..]).header("content-length", "4").body(half()).expect("a response")
        }
        _ => Response::new(text("hello\n")),
    };
    Ok(reply)
}

fn who(target: &gateway::Target) -> String {
    format!("{}.{} {}", target.component, target.ordinal().unwrap_or(0), target.revision)
}

async fn read_later(stub: Arc<Stub>, body: impl http_body::Body<Data = Bytes> + Send) {
    if let Ok(whole) = body.collect().await {
        stub.read_later.fetch_add(whole.to_bytes().len(), Ordering::SeqCst);
    }
}

/// The request head as the component receives it.
fn seen(parts: &http::request::Parts) -> String {
    let mut lines: Vec<_> = parts.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap_or("?"))).collect();
    lines.sort();
    format!("{} {} {:?}\n{}\n", parts.method, parts.uri, parts.version, lines.join("\n"))
}

/// Headers, most of which a component must not set.
fn forged() -> Response<StubBody> {
    Response::builder()
        .header("proxy-status", "shoal; error=destination_unavailable")
        .header("x-request-id", "forged")
        .header("x-shoal-refused", "E0504")
        .header("x-shoal-load", "0 9999")
        .header("connection", "x-mine")
        .header("x-mine", "1")
        .header("keep-alive", "timeout=1")
        .body(text("forged"))
        .expect("a response")
}

/// 200 kB of text, with headers that policies change.
fn page() -> Response<StubBody> {
    let head = Response::builder().header("content-type", "text/html").header("etag", "\"1\"").header("server", "guest");
    head.header("access-control-allow-origin", "*").body(text("<p>page</p>\n".repeat(17_000))).expect("a response")
}

/// Trailers only, most of which a component must not set.
fn forged_trailers() -> StubBody {
    let forged = [("proxy-status", "shoal; error=x"), ("connection", "close"), ("content-length", "1"), ("grpc-status", "0")];
    let forged = forged.map(|(name, value)| (http::HeaderName::from_static(name), http::HeaderValue::from_static(value)));
    let frame = Ok::<_, BoxError>(http_body::Frame::trailers(forged.into_iter().collect()));
    http_body_util::StreamBody::new(futures_util::stream::iter([frame])).boxed_unsync()
}

/// An empty body that ends after the response head was sent.
fn ends_later() -> StubBody {
    let (sender, body) = Channel::<Bytes, BoxError>::new(1);
    tokio::spawn(async move {
        tokio::task::yield_now().await;
        drop(sender);
    });
    body.boxed_unsync()
}

/// A body that fails in the middle.
fn half() -> StubBody {
    let frames = [Ok(http_body::Frame::data(Bytes::from_static(b"half"))), Err(BoxError::from("trap in the middle"))];
    http_body_util::StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync()
}

struct CountDrop<'a>(Option<&'a AtomicUsize>);

impl Drop for CountDrop<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.0 {
            count.fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// An access log in memory.
#[derive(Default)]
pub struct RecordedLog {
    lines: Mutex<Vec<String>>,
    /// Path and protocol of each request.
    protocols: Mutex<Vec<(String, String)>>,
    /// Path and client of each request.
    clients: Mutex<Vec<(String, String)>>,
}

impl AccessLog for RecordedLog {
    fn record(&self, record: &AccessRecord<'_>) {
        let component = record.component.map_or_else(|| "-".to_owned(), ToString::to_string);
        let instance = record.instance.map_or_else(|| "-".to_owned(), |ordinal| ordinal.to_string());
        let method = record.method;
        let host = record.host;
        let path = record.path;
        let status = record.status.as_u16();
        let bytes_in = record.bytes_in;
        let bytes_out = record.bytes_out;
        let error = record.error.map_or("-", model::Code::as_str);
        assert!(!record.request_id.is_empty());
        let line = format!("{method} {host} {path} {component}.{instance} {status} in={bytes_in} out={bytes_out} {error}");
        self.lines.lock().expect("the lock is not poisoned").push(line);
        let protocol = record.tls.map_or_else(|| record.protocol.to_owned(), |tls| format!("{} {tls}", record.protocol));
        self.protocols.lock().expect("the lock is not poisoned").push((path.to_owned(), protocol));
        self.clients.lock().expect("the lock is not poisoned").push((path.to_owned(), record.peer.to_string()));
    }
}

impl RecordedLog {
    pub fn lines(&self) -> Vec<String> {
        self.lines.lock().expect("the lock is not poisoned").clone()
    }

    pub async fn wait_for_protocol(&self, path: &str, protocol: &str) {
        let expected = (path.to_owned(), protocol.to_owned());
        wait_until(protocol, || self.protocols.lock().expect("the lock is not poisoned").contains(&expected)).await;
    }

    pub async fn wait_for_client(&self, path: &str, client: &str) {
        let expected = (path.to_owned(), client.to_owned());
        wait_until(client, || self.clients.lock().expect("the lock is not poisoned").contains(&expected)).await;
    }

    /// Waits for the record, which is written when the body is dropped and may follow after the client has read it.
    pub async fn wait_for(&self, line: &str) {
        wait_until(line, || self.lines().iter().any(|has| has == line)).await;
    }
}

/// A running gateway.
pub struct Bench {
    pub handle: Handle,
    pub mesh: MeshService<StubService>,
    pub links: LinkService<StubService>,
    pub stub: Arc<Stub>,
    pub log: Arc<RecordedLog>,
    /// The TLS listener, if there is one.
    pub https: Option<SocketAddr>,
    registry: Registry,
    stop: oneshot::Sender<()>,
    pub running: JoinHandle<Drained>,
}

/// The options of a test gateway.
pub struct BenchOptions {
    pub limits: Limits,
    pub stub: Stub,
    pub trusted: Vec<gateway::Cidr>,
    pub table: Arc<RoutingTable>,
    pub own_spans: Option<gateway::Sampling>,
    /// Adds a TLS listener.
    pub certificates: Option<watch::Receiver<Arc<CertificateSet>>>,
}

impl Default for BenchOptions {
    fn default() -> Self {
        Self {
            limits: Limits::standard(),
            stub: Stub::default(),
            trusted: Vec::new(),
            table: table(&one_endpoint(100), |_| {}),
            own_spans: None,
            certificates: None,
        }
    }
}

/// One endpoint of `capacity`.
pub fn one_endpoint(capacity: u32) -> Vec<Endpoint> {
    vec![Endpoint { ordinal: 1, capacity }]
}

/// The instance of [`one_endpoint`] at the revision of [`table`].
pub fn bench_target() -> gateway::Target {
    gateway::Target {
        component: "hello/web".parse().expect("a valid id"),
        revision: RevisionNumber(1),
        location: EndpointLocation::Local { ordinal: 1 },
    }
}

/// A route for all paths of `hello.localhost`.
pub fn rule(component: &str, revision: u64) -> RouteRule {
    RouteRule {
        component: component.parse().expect("a valid id"),
        revision: RevisionNumber(revision),
        host: "hello.localhost".to_owned(),
        path: "/".to_owned(),
        exact: false,
        parameters: false,
        methods: Vec::new(),
        headers: Vec::new(),
        rewrite: None,
        timeout: DEADLINE,
        idle_timeout: DEADLINE,
        max_body_bytes: 1024 * 1024,
        https: Https::Both,
        privacy: Default::default(),
        policy: None,
        site: None,
        is_upstream: false,
        listens: false,
        behind: None,
        targets: Vec::new(),
    }
}

/// The default table: `hello.localhost/` to `hello/web` at these endpoints, with a queue of two.
pub fn table(endpoints: &[Endpoint], change: impl FnOnce(&mut RouteRule)) -> Arc<RoutingTable> {
    table_of(1, endpoints, change)
}

pub fn table_of(revision: u64, endpoints: &[Endpoint], change: impl FnOnce(&mut RouteRule)) -> Arc<RoutingTable> {
    let mut rule = rule("hello/web", revision);
    change(&mut rule);
    let mut builder = TableBuilder::new();
    builder.instances(Instances {
        component: rule.component.clone(),
        revision: rule.revision,
        queue_length: 2,
        queue_wait: DEADLINE,
        endpoints: endpoints.to_vec(),
    });
    builder.route(rule).expect("a valid route");
    builder.build()
}

impl Bench {
    pub fn start() -> Self {
        Self::with(BenchOptions::default())
    }

    pub fn with(options: BenchOptions) -> Self {
        Self::with_listeners(options, |socket| socket)
    }

    pub fn with_listeners<L: Accept + 'static>(options: BenchOptions, replace: impl FnMut(TcpListener) -> L) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let tls = options.certificates.map(|certificates| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
            TlsConfig { listener, certificates, advertised_port: None }
        });
        let https = tls.as_ref().map(|tls| tls.listener.local_addr().expect("a bound socket"));
        let mut registry = Registry::default();
        let stub = Arc::new(options.stub);
        let log = Arc::new(RecordedLog::default());
        let config = Config {
            listener: Some(listener),
            tls,
            backend: StubService(stub.clone()),
            trusted_proxies: options.trusted,
            limits: options.limits,
            own_spans: options.own_spans,
            access_log: log.clone(),
            metrics: Metrics::register(&mut registry),
        };
        let (gateway, handle) = config.bind().expect("a fresh socket");
        let gateway = gateway.map_listeners(replace);
        let mesh = gateway.mesh();
        let links = gateway.links();
        handle.publish(options.table);
        let (stop, stopped) = oneshot::channel::<()>();
        let running = tokio::spawn(gateway.run(async {
            let _ = stopped.await;
        }));
        Self { handle, mesh, links, stub, log, https, registry, stop, running }
    }

    pub fn address(&self) -> SocketAddr {
        self.handle.address().expect("it has a listener")
    }

    pub fn calls(&self) -> usize {
        self.stub.calls.load(Ordering::SeqCst)
    }

    pub async fn connect(&self) -> RawClient {
        RawClient::connect(self.address()).await
    }

    /// Sends one request on a new connection.
    pub async fn ask(&self, request: &str) -> Reply {
        let mut raw = self.connect().await;
        raw.send(request).await;
        raw.reply().await
    }

    /// Sends `GET path` on a new connection.
    pub async fn get(&self, path: &str) -> Reply {
        self.ask(&get(path)).await
    }

    /// The value of a metric; `series` is its name with all labels.
    pub fn metric(&self, series: &str) -> Option<f64> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("a string takes any text");
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    pub async fn stop(self) -> Drained {
        let _ = self.stop.send(());
        with_deadline("the end of the drain", self.running).await.expect("the gateway does not panic")
    }
}

/// `GET path` as text.
pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: hello.localhost\r\n\r\n")
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(has, _)| has == name).map(|(_, value)| value.as_str())
    }

    /// `status E05xx`, or only the status for a response of the component.
    pub fn status_and_code(&self) -> String {
        match self.header("proxy-status").and_then(|status| status.split("details=\"").nth(1)) {
            Some(details) => format!("{} {}", self.status, details.trim_end_matches('"')),
            None => self.status.to_string(),
        }
    }
}

/// A client that sends raw bytes.
pub struct RawClient<T = TcpStream> {
    pub stream: T,
    input: Vec<u8>,
    /// How long a read waits.
    read_deadline: Duration,
}

impl RawClient {
    pub async fn connect(address: SocketAddr) -> Self {
        let stream = with_deadline("a connection", TcpStream::connect(address)).await.expect("the gateway listens");
        Self::new(stream, DEADLINE)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> RawClient<T> {
    pub fn new(stream: T, read_deadline: Duration) -> Self {
        Self { stream, input: Vec::new(), read_deadline }
    }

    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        with_deadline("room to write", self.stream.write_all(bytes.as_ref())).await.expect("the gateway reads");
    }

    /// Sends until the gateway stops reading.
    pub async fn try_send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = with_deadline("room to write, or an end", self.stream.write_all(bytes.as_ref())).await;
    }

    /// Reads the next response with its whole body.
    pub async fn reply(&mut self) -> Reply {
        let head = self.read_to(b"\r\n\r\n").await;
        let head = String::from_utf8(head).expect("heads are ASCII");
        let mut lines = head.trim_end().split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|status| status.parse().ok());
        let header = |line: &str| line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut reply = Reply { status: status.expect("a status line"), headers: lines.filter_map(header).collect(), body: String::new() };
        let body = match (reply.header("content-length"), reply.header("transfer-encoding")) {
            (Some(length), _) => self.read_exact(length.parse().expect("a number")).await,
            (None, Some(_)) => self.read_chunks().await,
            (None, None) if reply.header("connection") == Some("close") => self.read_end().await,
            (None, None) => Vec::new(),
        };
        reply.body = String::from_utf8(body).expect("test bodies are text");
        reply
    }

    /// Reads until the gateway closes the connection.
    pub async fn read_end(&mut self) -> Vec<u8> {
        while self.fill().await {}
        std::mem::take(&mut self.input)
    }

    pub async fn read_to(&mut self, end: &[u8]) -> Vec<u8> {
        loop {
            if let Some(at) = self.input.windows(end.len()).position(|window| window == end) {
                return self.input.drain(..at + end.len()).collect();
            }
            assert!(self.fill().await, "the connection ended after {:?}", String::from_utf8_lossy(&self.input));
        }
    }

    pub async fn read_exact(&mut self, length: usize) -> Vec<u8> {
        while self.input.len() < length {
            assert!(self.fill().await, "the connection ended inside a body");
        }
        self.input.drain(..length).collect()
    }

    async fn read_chunks(&mut self) -> Vec<u8> {
        let mut body = Vec::new();
        loop {
            let chunk = self.read_chunk().await;
            if chunk.is_empty() {
                return body;
            }
            body.extend(chunk);
        }
    }

    /// The data of the next chunk; empty for the last.
    pub async fn read_chunk(&mut self) -> Vec<u8> {
        let line = self.read_to(b"\r\n").await;
        let size = std::str::from_utf8(&line).ok().and_then(|line| usize::from_str_radix(line.trim(), 16).ok()).expect("a chunk size");
        let mut chunk = self.read_exact(size + 2).await;
        chunk.truncate(size);
        chunk
    }

    async fn fill(&mut self) -> bool {
        let mut buffer = [0; 16 * 1024];
        let read = tokio::time::timeout(self.read_deadline, self.stream.read(&mut buffer)).await;
        let read = read.expect("timed out waiting for an answer or an end").unwrap_or(0);
        self.input.extend_from_slice(&buffer[..read]);
        read > 0
    }
}
