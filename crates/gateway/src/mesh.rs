//! Requests that gateways of other nodes forward to local instances. Owns the headers between gateways, and that a
//! request is refused before its body is read, so that the sender can retry it elsewhere. Must never forward a request
//! again: there is one hop at most.
//!
//! There is no routing, no header rewriting and no access log here: the first gateway has done all that.

mod tunnel;

use std::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    str::FromStr,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use model::{
    Code,
    id::{ComponentId, RevisionNumber},
};
use pin_project_lite::pin_project;
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::{Instant, sleep_until},
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tower::ServiceExt as _;

use self::tunnel::ForwardedHandshake;
pub use self::tunnel::{decode_handshake_response, encode_handshake};
pub use crate::body::forwarded::{CallId, UploadSignal};
use crate::{
    backend::BackendService,
    balance::{
        queue::{Admission, EndpointScope, Permit, QueueTicket},
        streams::RequestKind,
    },
    body::{
        RequestBody,
        forwarded::{RemoteClient, Upload, UploadReader, Uploads},
    },
    clock,
    connection::Connection,
    error::{BoxError, CallError, CallErrorKind, Retry},
    exchange::Exchange,
    headers::{X_REQUEST_ID, is_internal_header, remove_headers, strip_hop_by_hop},
    limits::{self, RETURN_AFTER_MAX, RETURN_AFTER_MIN},
    protocol::{forwarded_headers, trailers_only},
    refusal::Refusal,
    request::LocalRequest,
    response::{reject_informational, strip_forbidden_body},
    response_body::{ClientResponse, GuestBody, ResponseBody},
    state::GatewayState,
    target::Target,
    telemetry::{request_id::RequestId, trace},
    unattended::{Continuation, aborted, outlives_client},
    websocket::channels::decode_broadcasts,
};

/// Request header with component, revision, remaining time, depth of component calls, the time waited so far, whether the
/// request may be returned, and its [`CallId`]: `COMPONENT REVISION MILLISECONDS [DEPTH [MILLISECONDS [r|- [ID]]]]`. Built by
/// [`call_header`].
pub const CALL_HEADER: HeaderName = HeaderName::from_static("x-shoal-call");

/// Response header of a 503 with the error code of a refusal: the request was not read. With 429 the request is
/// returned after it has waited.
pub const REFUSED_HEADER: HeaderName = HeaderName::from_static("x-shoal-refused");

/// Response header or trailer with the error code of a request that failed after an instance had accepted it.
pub const FAILED_HEADER: HeaderName = HeaderName::from_static("x-shoal-failed");

/// Response header in place of `Content-Length`, with which HTTP/2 allows no [`FAILED_HEADER`] trailer before the last byte.
pub const LENGTH_HEADER: HeaderName = HeaderName::from_static("x-shoal-length");

/// Response header: the component reads no more of the request body.
pub const UPLOAD_CLOSED_HEADER: HeaderName = HeaderName::from_static("x-shoal-upload-closed");

/// Request header in place of [`CALL_HEADER`], with an [`UploadSignal`].
pub const SIGNAL_HEADER: HeaderName = HeaderName::from_static("x-shoal-signal");

/// Request header: refuse the request instead of queueing it, because another node may have room.
pub(crate) const NO_WAIT_HEADER: HeaderName = HeaderName::from_static("x-shoal-no-wait");

/// Request header with the hash by which `hashBy` chooses the instance.
pub(crate) const AFFINITY_HEADER: HeaderName = HeaderName::from_static("x-shoal-affinity");

/// Request header in place of [`CALL_HEADER`]: the body is [`crate::encode_broadcasts`]. A path could be that of a client.
pub const BROADCAST_HEADER: HeaderName = HeaderName::from_static("x-shoal-broadcast");

/// Receive window of one request body. The sender buffers this much for a retry, so the listener must not offer more.
pub const STREAM_WINDOW_BYTES: u32 = limits::H2_STREAM_WINDOW_BYTES;

/// Receive window of a connection, enough for all its streams: with less, a few unread bodies would block the others.
pub const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX * STREAM_WINDOW_BYTES;

/// Concurrent requests on one connection.
pub const STREAMS_MAX: u32 = limits::MESH_STREAMS_MAX;

/// Longest accepted timeout: a larger one would overflow the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The value of [`CALL_HEADER`] for `request` to another node. A sender that gives an `id` must handle
/// [`LENGTH_HEADER`], [`UPLOAD_CLOSED_HEADER`] and [`error_from_trailers`].
pub fn call_header(request: &LocalRequest, id: Option<CallId>) -> HeaderValue {
    let Target { component, revision, .. } = Target::clone(&request.target);
    let timeout = request.deadline.saturating_duration_since(Instant::now());
    let call =
        CallHeader { component, revision, timeout, depth: request.depth, waited: request.waited, may_return: request.may_return, id };
    HeaderValue::from_str(&call.to_string()).expect("ids and numbers are visible ASCII")
}

/// The error in a response head from another gateway; `None` for a response of the component.
pub fn error_from_response(status: StatusCode, headers: &HeaderMap) -> Option<CallError> {
    let (value, retry) = match (headers.get(REFUSED_HEADER), headers.get(FAILED_HEADER)) {
        (Some(value), _) => (value, Retry::Unread),
        (None, Some(value)) => (value, Retry::No),
        (None, None) => return None,
    };
    let code = value.to_str().ok().and_then(Code::parse).unwrap_or(Code::E0510);
    let kind = match (status, code) {
        (_, code) if code.is_of_upstream() => CallErrorKind::BadGateway,
        (StatusCode::GATEWAY_TIMEOUT, _) => CallErrorKind::Timeout,
        (StatusCode::TOO_MANY_REQUESTS, _) => CallErrorKind::Returned,
        (StatusCode::SERVICE_UNAVAILABLE, Code::E0431 | Code::E0503 | Code::E0512) => CallErrorKind::Gone,
        (StatusCode::SERVICE_UNAVAILABLE, _) => CallErrorKind::Overloaded,
        _ => CallErrorKind::Failed,
    };
    let message = if retry == Retry::Unread { "the node refused the request" } else { "the request failed on its node" };
    Some(CallError { kind, code, message: message.to_owned(), retry })
}

/// The error with which another gateway has ended a response body; `None` for trailers of the component.
pub fn error_from_trailers(trailers: &HeaderMap) -> Option<CallError> {
    let code = trailers.get(FAILED_HEADER)?.to_str().ok().and_then(Code::parse).unwrap_or(Code::E0510);
    Some(call_error(CallErrorKind::Failed, code, "the response body failed on its node"))
}

/// The parsed value of [`CALL_HEADER`].
#[derive(Debug, Clone, PartialEq, Eq)]
struct CallHeader {
    component: ComponentId,
    revision: RevisionNumber,
    timeout: Duration,
    depth: u8,
    waited: Duration,
    may_return: bool,
    id: Option<CallId>,
}

impl fmt::Display for CallHeader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.component, self.revision, self.timeout.as_millis())?;
        if let Some(id) = self.id {
            return write!(out, " {} {} {} {id}", self.depth, self.waited.as_millis(), if self.may_return { 'r' } else { '-' });
        }
        match (self.depth, self.waited.as_millis()) {
            (depth, waited_ms) if self.may_return => write!(out, " {depth} {waited_ms} r"),
            (0, 0) => Ok(()),
            (depth, 0) => write!(out, " {depth}"),
            (depth, waited_ms) => write!(out, " {depth} {waited_ms}"),
        }
    }
}

impl FromStr for CallHeader {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        let mut next = || words.next().ok_or(());
        let component = next()?.parse().map_err(drop)?;
        let revision = next()?.parse().map_err(drop)?;
        let timeout = Duration::from_millis(next()?.parse().map_err(drop)?).min(TIMEOUT_MAX);
        // Later versions may append fields.
        let depth = words.next().and_then(|depth| depth.parse().ok()).unwrap_or(0);
        let waited = Duration::from_millis(words.next().and_then(|waited| waited.parse().ok()).unwrap_or(0)).min(TIMEOUT_MAX);
        let may_return = words.next() == Some("r");
        Ok(Self { component, revision, timeout, depth, waited, may_return, id: words.next().and_then(|id| id.parse().ok()) })
    }
}

/// Why a forwarded request has no response of the component.
#[derive(Debug)]
enum MeshError {
    /// The request was not read.
    Refused(Code),
    /// It was not read, and should try the other nodes before it waits here again.
    Returned,
    /// An instance had accepted it.
    Failed(CallError),
}

/// No instance is here.
const GONE: MeshError = MeshError::Refused(Code::E0503);

/// No instance here has room.
const FULL: MeshError = MeshError::Refused(Code::E0504);

impl From<CallError> for MeshError {
    fn from(error: CallError) -> Self {
        Self::Failed(error)
    }
}

impl MeshError {
    fn into_response<B>(self) -> Response<ResponseBody<B>> {
        let (status, name, code) = match self {
            Self::Refused(code) => (StatusCode::SERVICE_UNAVAILABLE, REFUSED_HEADER, code),
            Self::Returned => (StatusCode::TOO_MANY_REQUESTS, REFUSED_HEADER, Code::E0504),
            Self::Failed(error) => {
                let code = error.code;
                (Refusal::Failed(error).status(), FAILED_HEADER, code)
            }
        };
        let mut response = Response::new(ResponseBody::Own { inner: Full::default() });
        *response.status_mut() = status;
        response.headers_mut().insert(name, HeaderValue::from_static(code.as_str()));
        response
    }
}

/// Serves requests from other gateways. Cheap to clone.
#[derive(Clone)]
pub struct MeshService<S> {
    backend: S,
    connection: Arc<Connection>,
    uploads: Uploads,
}

/// A request of another gateway.
enum Received {
    Call(CallHeader, Request<Option<UploadReader>>, Option<RemoteClient>),
    /// A signal or broadcasts.
    Message(Uploads, Request<Incoming>),
}

impl<S> fmt::Debug for MeshService<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("MeshService").finish_non_exhaustive()
    }
}

impl<S: BackendService> MeshService<S> {
    pub(crate) fn new(backend: S, gateway: Arc<GatewayState>) -> Self {
        Self { backend, connection: Arc::new(Connection::for_nodes(gateway)), uploads: Uploads::default() }
    }

    /// Serves an HTTP/2 request from another gateway; the caller has authenticated the sender. Dropping the future or
    /// the body is a disconnect of its client. Must be called in the order of arrival, so that a signal finds its upload.
    pub fn call(&self, request: Request<Incoming>) -> impl Future<Output = Response<MeshBody<S::Out>>> + Send + 'static + use<S> {
        let backend = self.backend.clone();
        let connection = self.connection.clone();
        let token = connection.gateway.mesh_calls.token();
        let received = match parse_header::<CallHeader>(request.headers(), CALL_HEADER) {
            Some(call) => {
                let id = call.id.unwrap_or_else(CallId::random);
                let client = outlives_client(request.method()).then(|| self.uploads.watch_client(id));
                Received::Call(call, request.map(|body| self.uploads.register(id, body)), client)
            }
            None => Received::Message(self.uploads.clone(), request),
        };
        async move {
            let aborts = connection.gateway.aborts.clone();
            let next_abort = aborts.clone().notified_owned();
            let (mut upload, mut has_id) = (None, false);
            let answered = match received {
                Received::Call(call, request, client) => {
                    upload = request.body().as_ref().map(|reader| reader.0.clone());
                    has_id = call.id.is_some();
                    let left = OptionFuture::from(client.as_ref().map(|client| client.left.cancelled()));
                    tokio::select! {
                        biased;
                        answered = handle(backend, &connection, call, request) => answered,
                        // The dropped call continues as if a local client had left. The empty response frees the permit of the sender.
                        Some(()) = left => Ok(Response::new(ResponseBody::Own { inner: Full::default() })),
                    }
                }
                Received::Message(uploads, request) => Box::pin(handle_message(&connection.gateway, uploads, request)).await,
            };
            // A refused upload stays unread: the sender can retry it only while it has all of it.
            let upload = upload.filter(|_| answered.is_ok()).inspect(|upload| upload.set_answered());
            let mut response = answered.unwrap_or_else(|error| {
                tracing::debug!(?error, "forwarded request failed");
                error.into_response()
            });
            if has_id {
                describe_bodies(&mut response, upload.as_deref());
            }
            response.map(|body| MeshBody { body, next_abort, aborts, token, upload, fails_by_trailer: has_id })
        }
    }
}

fn parse_header<T: FromStr>(headers: &HeaderMap, name: HeaderName) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Sets [`LENGTH_HEADER`] and [`UPLOAD_CLOSED_HEADER`].
fn describe_bodies(response: &mut Response<impl Body>, upload: Option<&Upload>) {
    if !response.body().is_end_stream() {
        let declared = response.headers_mut().remove(header::CONTENT_LENGTH);
        if let Some(length) = declared.or_else(|| response.body().size_hint().exact().map(HeaderValue::from)) {
            response.headers_mut().insert(LENGTH_HEADER, length);
        }
    }
    if upload.is_some_and(Upload::is_closed) {
        response.headers_mut().insert(UPLOAD_CLOSED_HEADER, HeaderValue::from_static("1"));
    }
}

async fn handle<S: BackendService>(
    backend: S,
    connection: &Arc<Connection>,
    call: CallHeader,
    mut request: Request<Option<UploadReader>>,
) -> Result<ClientResponse<S::Out>, MeshError> {
    let gateway = &connection.gateway;
    let mut handshake = ForwardedHandshake::take(&mut request, gateway).map_err(MeshError::Refused)?;
    let method = request.method().clone();
    let arrived = Instant::now();
    let deadline = arrived + call.timeout;
    let may_wait = !request.headers().contains_key(NO_WAIT_HEADER);
    let permit = acquire_permit(gateway, &call, &request, may_wait.then_some(deadline)).await?.forwarded();
    let endpoint = permit.endpoint().clone();
    let (mut request, exchange) = prepare(request, connection, endpoint.target.clone(), &call, arrived);
    let (answered, permit) = match Continuation::of(&mut request.request, &exchange, &endpoint, deadline) {
        Some(continuation) => continuation.protect(call_instance(backend, request, exchange.clone(), permit)).await,
        None => call_instance(backend, request, exchange.clone(), permit).await,
    };
    let mut response = answered.map_err(|error| {
        // The proxy of an upstream reads ahead, and knows whether a target has received anything.
        let is_of_proxy = error.kind == CallErrorKind::BadGateway || error.code == Code::E0504;
        let is_unread = error.retry == Retry::Unread && (is_of_proxy || exchange.bytes_in.load(Ordering::Relaxed) == 0);
        if is_unread { MeshError::Refused(error.code) } else { MeshError::Failed(error) }
    })?;
    if let Some(handshake) = handshake.take_if(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        let response = response.map(|body| GuestBody::new(body, permit, Duration::MAX, exchange));
        return Ok(handshake.open(response, gateway)?.map(|()| ResponseBody::Own { inner: Full::default() }));
    }
    strip_hop_by_hop(response.headers_mut());
    // A guest could otherwise cause retries, or report a false load.
    remove_headers(response.headers_mut(), is_internal_header);
    let response = match reject_informational(response) {
        Ok(response) => response.map(|body| ResponseBody::Guest { inner: GuestBody::new(body, permit, Duration::MAX, exchange.clone()) }),
        Err(Refusal::Failed(error)) => return Err(error.into()),
        Err(refusal) => return Err(call_error(CallErrorKind::Failed, refusal.code(), "not a response").into()),
    };
    let mut response = trailers_only::prepare(strip_forbidden_body(response, &method));
    if trailers_only::needs_first_frame(&response) {
        tokio::select! {
            biased;
            () = poll_fn(|cx| trailers_only::poll_first_frame(&mut response, cx)) => {}
            () = aborted(&exchange, &endpoint) => {}
            () = sleep_until(deadline) => {}
        }
    }
    if let Some(handshake) = handshake {
        handshake.decline(&mut response);
    }
    if let Some(backend) = gateway.publisher.live().serving(&(call.component, call.revision)) {
        backend.endpoints.local_load().write(response.headers_mut());
    }
    Ok(response)
}

async fn call_instance<S: BackendService>(
    backend: S,
    request: LocalRequest,
    exchange: Arc<Exchange>,
    mut permit: Permit,
) -> (Result<Response<S::Out>, CallError>, Permit) {
    let deadline = request.deadline;
    let answered = tokio::select! {
        biased;
        answered = backend.oneshot(request) => answered,
        () = aborted(&exchange, permit.endpoint()) => Err(CallError::instance_stopped()),
        () = sleep_until(deadline) => Err(call_error(CallErrorKind::Timeout, Code::E0505, "the component did not answer in time")),
    };
    permit.record_result();
    let check = |response: Response<_>| permit.check_response(response.headers(), &exchange.method, exchange.uri.path()).map(|()| response);
    (answered.and_then(check), permit)
}

async fn handle_message<B>(gateway: &GatewayState, uploads: Uploads, request: Request<Incoming>) -> Result<ClientResponse<B>, MeshError> {
    let (head, body) = request.into_parts();
    if let Some(signal) = parse_header(&head.headers, SIGNAL_HEADER) {
        uploads.handle(signal).await;
    } else if head.headers.contains_key(BROADCAST_HEADER) {
        let body = Limited::new(body, limits::BROADCASTS_BYTES_MAX).collect().await.ok();
        let broadcasts = body.and_then(|body| decode_broadcasts(&body.to_bytes())).ok_or(MeshError::Refused(Code::E0507))?;
        broadcasts.iter().for_each(|broadcast| gateway.sockets.broadcast(broadcast));
    } else {
        return Err(call_error(CallErrorKind::Failed, Code::E0507, "the call header is missing or invalid").into());
    }
    Ok(Response::new(ResponseBody::Own { inner: Full::default() }))
}

fn call_error(kind: CallErrorKind, code: Code, message: &str) -> CallError {
    CallError { kind, code, message: message.to_owned(), retry: Retry::No }
}

/// A permit at a local instance. Queues at most until `wait_until`; without that, refuses at once.
async fn acquire_permit(
    gateway: &GatewayState,
    call: &CallHeader,
    request: &Request<Option<UploadReader>>,
    wait_until: Option<Instant>,
) -> Result<Permit, MeshError> {
    let key = (call.component.clone(), call.revision);
    let Some(backend) = gateway.publisher.live().serving(&key).cloned() else {
        let withdrawn = gateway.publisher.live().withdrawn(&key).cloned().ok_or(GONE)?;
        let kind = RequestKind::of(request, &withdrawn.component.stream_paths);
        // Without room it is gone, not overloaded: the sender should wait for its next table.
        return withdrawn.component.permit_at(kind, withdrawn.endpoints.pick_local(kind, clock::now())).ok_or(GONE);
    };
    let (endpoints, now) = (&backend.endpoints, clock::now());
    let (kind, affinity) = (RequestKind::of(request, &backend.component.stream_paths), parse_header(request.headers(), AFFINITY_HEADER));
    let pick = || affinity.map_or_else(|| endpoints.pick_local(kind, now), |hash| endpoints.pick_local_by_hash(hash, kind, now));
    if let Some(permit) = backend.component.try_admit_at(kind, pick) {
        return Ok(permit);
    }
    let deadline = wait_until.ok_or(FULL)?;
    let arrived = Instant::now();
    let permit = wait_in_queue(gateway, call, kind, deadline).await;
    backend.component.metrics.record_wait(arrived.elapsed());
    permit
}

/// Queues for the rest of `queue.wait`. Where other nodes have instances too, it returns the request from time to time,
/// and when they get more: only its own gateway can send it there. It keeps its position, which is the start of its wait.
async fn wait_in_queue(gateway: &GatewayState, call: &CallHeader, kind: RequestKind, deadline: Instant) -> Result<Permit, MeshError> {
    let key = (call.component.clone(), call.revision);
    let arrived = Instant::now();
    let since = clock::micros(arrived).saturating_sub(call.waited.as_micros() as u64);
    let mut return_at = arrived + call.waited.clamp(RETURN_AFTER_MIN, RETURN_AFTER_MAX);
    let mut elsewhere_before = u64::MAX;
    // Subscribed before the look at the table, so that no table published in between is missed.
    let mut changes = gateway.publisher.changes();
    let mut ticket: Option<QueueTicket> = None;
    loop {
        // Without a local instance the sender should retry on another node.
        let backend = gateway.publisher.live().serving(&key).cloned().ok_or(GONE)?;
        let mut queued = match ticket.take() {
            Some(ticket) => ticket,
            None => match backend.component.admit(call.revision, EndpointScope::Local, kind, backend.queue_length(), since) {
                Admission::Granted(permit) => return Ok(permit),
                Admission::QueueFull => return backend.permit_without_room(kind).ok_or(FULL),
                Admission::Queued(ticket) => {
                    gateway.publisher.count_queued(&ticket);
                    ticket
                }
            },
        };
        let elsewhere = backend.endpoints.remotes().capacity();
        if elsewhere > std::mem::replace(&mut elsewhere_before, elsewhere) {
            let soon = Instant::now() + RETURN_AFTER_MIN;
            return_at = if return_at < Instant::now() { soon } else { return_at.min(soon) };
        }
        let wait_ends = arrived + backend.queue_wait().saturating_sub(call.waited);
        tokio::select! {
            biased;
            permit = queued.turn() => return Ok(permit),
            _ = changes.changed() => ticket = Some(queued),
            () = sleep_until(deadline) => return Err(FULL),
            () = sleep_until(wait_ends) => return backend.permit_without_room(kind).ok_or(FULL),
            () = sleep_until(return_at), if call.may_return && elsewhere > 0 => return Err(MeshError::Returned),
        }
    }
}

/// The request as the component sees it, without the headers between gateways.
fn prepare(
    request: Request<Option<UploadReader>>,
    connection: &Arc<Connection>,
    target: Arc<Target>,
    call: &CallHeader,
    arrived: Instant,
) -> (LocalRequest, Arc<Exchange>) {
    let (mut parts, body) = request.into_parts();
    // The first gateway has removed what a client or guest sent under a reserved name; the rest describes a message.
    parts.headers.remove(CALL_HEADER);
    parts.headers.remove(NO_WAIT_HEADER);
    parts.headers.remove(AFFINITY_HEADER);
    parts.version = Version::HTTP_11;
    // The authority is that of the connection; the client's is in `Host`.
    parts.uri = parts.uri.path_and_query().cloned().map_or_else(|| Uri::from_static("/"), Uri::from);
    let time = SystemTime::now();
    let request_id = parts.headers.get(X_REQUEST_ID).and_then(RequestId::accept).unwrap_or_else(|| RequestId::new(time));
    let scheme = forwarded_headers::scheme(&parts.headers);
    // The parent span is the client's or the other gateway's.
    let trace = trace::from_headers(&parts.headers, &request_id, None);
    let exchange = Arc::new(Exchange::new(request_id.clone(), time, connection.clone(), &parts));
    let mut body = RequestBody::from_node(body, exchange.clone());
    // The other gateway applies the limits of the route.
    body.set_limits(u64::MAX, Duration::MAX);
    if !http_body::Body::is_end_stream(&body)
        && let Some(backend) = connection.gateway.publisher.live().serving(&(call.component.clone(), call.revision))
    {
        body.set_other_requests(backend.component.metrics.open_requests().saturating_sub(1));
    }
    let request = Request::from_parts(parts, body);
    let deadline = arrived + call.timeout;
    let waited = call.waited + exchange.started.saturating_duration_since(arrived);
    let (timeout, depth) = (call.timeout, call.depth);
    (LocalRequest { request, target, request_id, scheme, trace, deadline, timeout, depth, waited, may_return: false }, exchange)
}

pin_project! {
    /// The response body for another gateway. Holds the permit until the last byte.
    pub struct MeshBody<B> {
        #[pin]
        body: ResponseBody<B>,
        #[pin]
        next_abort: OwnedNotified,
        aborts: Arc<Notify>,
        token: TaskTrackerToken,
        upload: Option<Arc<Upload>>,
        // A reset would lose the error code, and all of the response that is still queued.
        fails_by_trailer: bool,
    }
}

impl<B> fmt::Debug for MeshBody<B> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("MeshBody").finish_non_exhaustive()
    }
}

impl<B> Body for MeshBody<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut this = self.project();
        loop {
            if let Poll::Ready(frame) = this.body.as_mut().poll_frame(cx) {
                return Poll::Ready(frame.map(|frame| match frame {
                    Err(error) if *this.fails_by_trailer => {
                        Ok(Frame::trailers(HeaderMap::from_iter([(FAILED_HEADER, HeaderValue::from_static(error.code().as_str()))])))
                    }
                    frame => frame.map_err(Into::into),
                }));
            }
            if this.next_abort.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            // The requests of some instance were aborted: polls the body again, which checks its own.
            this.next_abort.set(this.aborts.clone().notified_owned());
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // hyper would turn an exact size into `Content-Length`.
        if self.fails_by_trailer { SizeHint::default() } else { self.body.size_hint() }
    }
}

#[cfg(test)]
mod tests;
