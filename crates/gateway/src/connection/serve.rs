//! Serves one client connection: protocol detection, idle timeouts, shutdown. Owns hyper's builders and their settings;
//! must never know the response to a request.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use antidote::Mutex;
use bytes::BytesMut;
use http::{Request, Response, header};
use http_body::Body as _;
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    sync::Notify,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tower::{ServiceExt as _, util::Oneshot};

use crate::{
    backend::BackendService,
    body::RequestBody,
    connection::{
        Connection,
        guarded_io::GuardedIo,
        head_scan::{HeadFacts, HeadFault},
        rare_event::rare,
        slots::ConnectionSlots,
        tls::{TlsAcceptor, TlsConnection},
        write_timeout,
    },
    error::BoxError,
    exchange::Exchange,
    headers::X_REQUEST_ID,
    limits,
    refusal::BadRequest,
    request::ReceivedRequest,
    stack::stack,
    telemetry::request_id::RequestId,
    websocket::session::{self, Stack},
};

/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// hyper calls the service once per head, and receives heads only from the scanner. If the two disagree about the end
/// of a head, the request is ambiguous.
const HEAD_MISMATCH: HeadFacts = HeadFacts { fault: Some(HeadFault::Bad(BadRequest::RequestLine)) };

/// The newest request of a connection while it is under way. HTTP/1 has no other.
type NewestExchange = Mutex<Weak<Exchange>>;

fn weak_exchange(newest: &NewestExchange) -> Weak<Exchange> {
    newest.lock().clone()
}

/// Serves one plain connection until it ends or the gateway drains.
pub(crate) async fn serve_plain<S, T>(stream: T, connection: Connection, slots: &ConnectionSlots, backend: S)
where
    S: BackendService,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    serve(stream, None, Arc::new(connection), slots, backend).await;
}

/// Serves one TLS connection.
pub(crate) async fn serve_tls<S, T>(stream: T, tls: &TlsAcceptor, mut connection: Connection, slots: &ConnectionSlots, backend: S)
where
    S: BackendService,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let handshake = tokio::select! {
        biased;
        handshake = tls.accept(stream, connection.gateway.pending_secrets()) => handshake,
        () = drain_idle_expired(&connection) => return,
    };
    connection.gateway.metrics.count_handshake(&handshake);
    match handshake {
        Ok(TlsConnection { stream, is_h2, version, .. }) => {
            connection.tls = Some(version);
            connection.opened = Instant::now();
            serve(stream, Some(is_h2), Arc::new(connection), slots, backend).await;
        }
        Err(fault) => tracing::debug!(client.addr = %connection.peer, reason = fault.label(), "TLS handshake failed"),
    }
}

/// Serves a connection from its first byte. `alpn_h2` is the result of ALPN: HTTP/2 or not.
async fn serve<S, T>(mut stream: T, alpn_h2: Option<bool>, connection: Arc<Connection>, slots: &ConnectionSlots, backend: S)
where
    S: BackendService,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    slots.track(&connection);
    // Load balancers open connections before they have requests for them.
    let timeout = if connection.peer_trusted { connection.idle_max() } else { connection.gateway.limits.head_timeout };
    let peeked = tokio::select! {
        biased;
        peeked = tokio::time::timeout(timeout, detect_protocol(&mut stream)) => peeked,
        () = drain_idle_expired(&connection) => return,
        () = evicted(&connection) => return,
    };
    let Ok(Ok((looks_h2, input))) = peeked else {
        return;
    };
    if alpn_h2 == Some(true) && !looks_h2 {
        tracing::debug!(client.addr = %connection.peer, "the client negotiated HTTP/2 and sent something else");
        return;
    }
    // A client that negotiated HTTP/1.1 and sends HTTP/2 is parsed as HTTP/1.1, and refused.
    let is_h2 = alpn_h2.unwrap_or(looks_h2);
    let _ = connection.is_h1.set(!is_h2);
    let newest = Arc::new(NewestExchange::default());
    let service = StackService { stack: stack(backend), connection: connection.clone(), newest: newest.clone() };
    let outcome = if is_h2 {
        let io = TokioIo::new(GuardedIo::h2(stream, connection.clone(), input));
        let aborts = Arc::new(StreamAborts { all: connection.gateway.abort_all.child_token(), at_instance: Notify::new() });
        let streams = StreamExecutor { connection: connection.clone(), newest: newest.clone(), aborts: aborts.clone() };
        supervise(h2_builder(streams).serve_connection(io, service), &connection, aborts.relay(&connection)).await
    } else {
        let io = TokioIo::new(GuardedIo::h1(stream, connection.clone(), input));
        supervise(h1_builder().serve_connection(io, service).with_upgrades(), &connection, h1_request_aborted(&connection, &newest)).await
    };
    if let Err(error) = outcome {
        tracing::debug!(client.addr = %connection.peer, error = &error as &dyn std::error::Error, "connection failed");
    }
}

/// Reads until the first bytes distinguish HTTP/1 from HTTP/2. Returns the bytes read.
async fn detect_protocol(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<(bool, BytesMut)> {
    let mut input = BytesMut::with_capacity(1024);
    loop {
        if stream.read_buf(&mut input).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let seen = input.len().min(PREFACE.len());
        if input[..seen] != PREFACE[..seen] {
            return Ok((false, input));
        }
        if seen == PREFACE.len() {
            return Ok((true, input));
        }
    }
}

fn h1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        // No timer: heads reach hyper whole, `GuardedIo` times them, and `keep_alive_expired` times the gaps between
        // requests with one timer. The scanner checks sizes before; the limits here are a second line of defense. The
        // default of 100 header fields costs nothing, setting it would.
        .max_header_size(limits::HEAD_BYTES_MAX)
        .max_buf_size(limits::CONNECTION_BUFFER_BYTES_MAX);
    builder
}

fn h2_builder(streams: StreamExecutor) -> http2::Builder<StreamExecutor> {
    let mut builder = http2::Builder::new(streams);
    builder
        .timer(TokioTimer::new())
        // WebSockets over HTTP/2 (RFC 8441).
        .enable_connect_protocol()
        .max_concurrent_streams(limits::H2_STREAMS_MAX)
        .initial_stream_window_size(limits::H2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::H2_CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(limits::H2_SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(limits::HEAD_BYTES_MAX as u32)
        .max_pending_accept_reset_streams(limits::H2_PENDING_RESETS_MAX)
        .max_local_error_reset_streams(limits::H2_LOCAL_RESETS_MAX)
        .keep_alive_interval(limits::H2_PING_INTERVAL)
        .keep_alive_timeout(limits::H2_PING_INTERVAL);
    builder
}

/// A connection of either protocol.
trait HttpConnection: Future<Output = Result<(), hyper::Error>> {
    /// Accepts no further requests; those under way finish.
    fn start_shutdown(self: Pin<&mut Self>);
}

impl<T, S, B> HttpConnection for http1::UpgradeableConnection<TokioIo<GuardedIo<T>>, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: hyper::service::HttpService<Incoming, ResBody = B>,
    S::Error: Into<BoxError>,
    B: http_body::Body + 'static,
    B::Error: Into<BoxError>,
{
    fn start_shutdown(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

impl<T, S, B> HttpConnection for http2::Connection<TokioIo<GuardedIo<T>>, S, StreamExecutor>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
    S: hyper::service::HttpService<Incoming, ResBody = B>,
    S::Error: Into<BoxError>,
    B: http_body::Body + 'static,
    B::Error: Into<BoxError>,
    StreamExecutor: hyper::rt::bounds::Http2ServerConnExec<S::Future, B>,
{
    fn start_shutdown(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

/// Runs a connection until it ends, and shuts it down when it is idle too long, evicted, or the gateway drains. Drops
/// it when `aborted` is ready.
async fn supervise(http: impl HttpConnection, connection: &Connection, aborted: impl Future<Output = ()>) -> Result<(), hyper::Error> {
    let mut http = std::pin::pin!(http);
    let mut aborted = std::pin::pin!(rare(aborted));
    let closing = async {
        tokio::select! {
            biased;
            () = drain_idle_expired(connection) => {}
            () = keep_alive_expired(connection, connection.idle_max()) => {}
            () = evicted(connection) => {}
        }
    };
    tokio::select! {
        biased;
        outcome = &mut http => return outcome,
        () = &mut aborted => return Ok(()),
        () = rare(closing) => {}
    }
    http.as_mut().start_shutdown();
    tokio::select! {
        biased;
        outcome = http => outcome,
        () = aborted => Ok(()),
    }
}

/// Ready when the gateway drains and this connection can be closed. HTTP/1 cannot refuse further requests without
/// losing one that is being sent: the next response has `Connection: close`, and only clients that stay idle are
/// disconnected. HTTP/2 has GOAWAY.
async fn drain_idle_expired(connection: &Connection) {
    connection.gateway.drain.cancelled().await;
    if connection.is_h1() {
        tokio::time::sleep(connection.gateway.limits.drain_idle).await;
    }
}

/// Ready when there was no request for `limit`. Uses one timer per connection for any number of requests.
async fn keep_alive_expired(connection: &Connection, limit: Duration) {
    let mut next = limit;
    loop {
        tokio::time::sleep(next).await;
        next = match connection.idle_for() {
            Some(idle) if idle >= limit => return,
            Some(idle) => limit - idle,
            None => limit,
        };
    }
}

/// Ready when the connection is to be evicted and is idle.
async fn evicted(connection: &Connection) {
    loop {
        connection.eviction.notified().await;
        if connection.is_idle_for(connection.gateway.limits.evict_idle_min) {
            return;
        }
    }
}

/// Ready when the request of an HTTP/1 connection was aborted or abandoned and does not end. HTTP/2 streams end separately.
async fn h1_request_aborted(connection: &Connection, newest: &NewestExchange) {
    tokio::select! {
        biased;
        () = stalled_after_abort(&connection.gateway.aborts, || weak_exchange(newest)) => {}
        // hyper reports this disconnect only to the request body, and would keep a silent response open.
        () = connection.upload_abandoned.notified() => tokio::time::sleep(limits::ABORT_WAIT).await,
    }
}

/// Ready when the instance of `exchange` is stopped and the response does not end because its client reads nothing.
/// Runs in the task of the response: the notification also wakes the response, and nearly all end by that.
async fn stalled_after_abort(aborts: &Notify, exchange: impl Fn() -> Weak<Exchange>) {
    let is_aborted = || exchange().upgrade().is_some_and(|exchange| exchange.is_aborted());
    loop {
        // Created before the check, so that no abort is missed in between.
        let next = aborts.notified();
        if !is_aborted() {
            next.await;
            continue;
        }
        tokio::time::sleep(limits::ABORT_WAIT).await;
        if is_aborted() {
            return;
        }
    }
}

/// Spawns the streams of an HTTP/2 connection into the task tracker of the gateway.
#[derive(Debug, Clone)]
struct StreamExecutor {
    connection: Arc<Connection>,
    newest: Arc<NewestExchange>,
    aborts: Arc<StreamAborts>,
}

/// The aborts of the gateway, repeated for the streams of one connection, so that a new stream takes no lock of the gateway.
#[derive(Debug)]
struct StreamAborts {
    all: CancellationToken,
    at_instance: Notify,
}

impl StreamAborts {
    /// Never ends.
    async fn relay(&self, connection: &Connection) {
        loop {
            // Created before the notification, so that no abort is missed in between.
            let next = connection.gateway.aborts.notified();
            self.at_instance.notify_waiters();
            next.await;
        }
    }
}

impl<F> Executor<F> for StreamExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, stream: F) {
        let (write_timeout, aborts) = (self.connection.gateway.limits.write_timeout, self.aborts.clone());
        // hyper has just called the service for the response that this stream sends.
        let exchange = weak_exchange(&self.newest);
        self.connection.gateway.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = write_timeout::enforce(stream, write_timeout) => {}
                () = aborts.all.cancelled() => {}
                () = stalled_after_abort(&aborts.at_instance, || exchange.clone()) => {}
            }
        });
    }
}

/// The tower stack as a hyper service.
struct StackService<T> {
    stack: T,
    connection: Arc<Connection>,
    newest: Arc<NewestExchange>,
}

impl<T: Stack> hyper::service::Service<Request<Incoming>> for StackService<T> {
    type Response = Response<T::Out>;
    type Error = Infallible;
    type Future = Oneshot<T, ReceivedRequest>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let connection = &self.connection;
        let scanned = connection.is_h1().then(|| connection.take_head_facts().unwrap_or((HEAD_MISMATCH, Default::default())));
        let (facts, spelling) = scanned.unwrap_or_default();
        let given = request.headers().get(X_REQUEST_ID).filter(|_| connection.peer_trusted);
        let time = SystemTime::now();
        let id = given.and_then(RequestId::accept).unwrap_or_else(|| RequestId::new(time));
        // hyper handles `Expect` on HTTP/2.
        let waits = connection.is_h1() && request.headers().contains_key(header::EXPECT) && !request.body().is_end_stream();
        let (mut parts, body) = request.into_parts();
        session::offer(&mut parts.extensions, connection, &self.stack);
        let mut exchange = Exchange::new(id, time, connection.clone(), &parts);
        exchange.spelling = spelling;
        let exchange = Arc::new(exchange);
        *self.newest.lock() = Arc::downgrade(&exchange);
        let request = Request::from_parts(parts, RequestBody::new(body, waits, exchange.clone()));
        self.stack.clone().oneshot(ReceivedRequest { request, facts, exchange })
    }
}
