//! A request as it passes the layers of `stack.rs`, one type per step. Must never contain a rule.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, Method, Request, Uri, uri::Scheme};
use model::id::{AppId, ComponentId, RevisionNumber};
use tokio::io::AsyncWrite;
use tokio::time::Instant;

use crate::{
    body::RequestBody,
    connection::head_scan::HeadFacts,
    exchange::Exchange,
    live_table::Backend,
    policy::guard::Access,
    release::counts::{Counter, Outstanding},
    release::mark::ReleaseMark,
    release::stall::Drawn,
    table::{Route, RouteQuery},
    target::Target,
    telemetry::{request_id::RequestId, trace::RequestTrace},
};

/// A request as hyper parsed it.
#[derive(Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) request: Request<RequestBody>,
    pub(crate) facts: HeadFacts,
    pub(crate) exchange: Arc<Exchange>,
}

/// A request in normal form.
#[derive(Debug)]
pub(crate) struct NormalizedRequest {
    pub(crate) request: Request<RequestBody>,
    pub(crate) address: HostAndPath,
    pub(crate) exchange: Arc<Exchange>,
}

/// Normalized host and path, by which a request is routed. The component receives the target as sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostAndPath {
    /// Lower case, without port; empty when there was none.
    pub(crate) host: String,
    /// The normalized path, if it differs from the one in the request.
    pub(crate) path: Option<String>,
    /// The request is an event of a WebSocket: a POST that is routed like the GET of its handshake.
    pub(crate) is_socket: bool,
    /// It is the last event.
    pub(crate) is_closed_socket: bool,
}

impl HostAndPath {
    /// The normalized path; `uri` is that of the request.
    pub(crate) fn path<'a>(&'a self, uri: &'a Uri) -> &'a str {
        self.path.as_deref().unwrap_or_else(|| uri.path())
    }

    /// What decides the guard of `request`.
    pub(crate) fn access<'a, B>(&'a self, request: &'a Request<B>) -> Access<'a> {
        Access { query: self.query(request), sent_path: request.uri().path(), is_socket: self.is_socket, overrides: &[] }
    }

    /// What routes match of `request`.
    pub(crate) fn query<'a, B>(&'a self, request: &'a Request<B>) -> RouteQuery<'a> {
        let method = if self.is_socket { &Method::GET } else { request.method() };
        RouteQuery { host: &self.host, path: self.path(request.uri()), method, headers: request.headers(), hidden: Hidden::of(request) }
    }
}

/// A request with a route.
#[derive(Debug)]
pub(crate) struct RoutedRequest {
    pub(crate) request: Request<RequestBody>,
    pub(crate) address: HostAndPath,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) route: Arc<Route>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) deadline: Instant,
    /// The start of its one `queue.wait`: its arrival, plus the time that instances have worked on it.
    pub(crate) waiting_since: Instant,
    /// The revision that a release has chosen. The request keeps it while it waits.
    pub(crate) pinned: Option<RevisionNumber>,
    /// The hash of the value that `hashBy` names.
    pub(crate) affinity: Option<u64>,
    /// Until the release layer takes it.
    pub(crate) choice: Option<Box<Choice>>,
}

impl RoutedRequest {
    /// The request as the client sent it, with `body`.
    pub(crate) fn copy(&self, body: RequestBody) -> Self {
        let mut request = Request::new(body);
        *request.method_mut() = self.request.method().clone();
        *request.uri_mut() = self.request.uri().clone();
        *request.version_mut() = self.request.version();
        *request.headers_mut() = self.request.headers().clone();
        *request.extensions_mut() = self.request.extensions().clone();
        Self {
            request,
            address: self.address.clone(),
            exchange: self.exchange.clone(),
            route: self.route.clone(),
            backend: self.backend.clone(),
            choice: None,
            ..*self
        }
    }
}

/// A route with the instances behind it.
#[derive(Debug, Clone)]
pub(crate) struct Destination {
    pub(crate) route: Arc<Route>,
    pub(crate) backend: Arc<Backend>,
}

/// What a release does with one request. The default only sends it.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    /// It goes to the new revision.
    pub(crate) is_new: bool,
    /// It may be sent twice.
    pub(crate) is_safe: bool,
    /// The new revision seems to hang on its path.
    pub(crate) is_stalled: bool,
    /// Chance has chosen its revision during a stall.
    pub(crate) drawn: Option<Drawn>,
    /// The old revision has a route or a trigger for it.
    pub(crate) has_counterpart: bool,
    /// The other revision, if it may get the request too.
    pub(crate) other: Option<Destination>,
    /// It gets it after a failure.
    pub(crate) falls_back: bool,
    /// It gets it after a 404.
    pub(crate) tries_missing: bool,
    /// It is a WebSocket that the old revision gets only because the new revision would refuse it.
    pub(crate) is_unsupported_socket: bool,
    /// `None` if the answer is not counted.
    pub(crate) counter: Option<Arc<Counter>>,
    pub(crate) outstanding: Option<Outstanding>,
    /// Until the exchange takes it.
    pub(crate) mark: ReleaseMark,
}

/// A request with a permit at an endpoint.
#[derive(Debug)]
pub(crate) struct AdmittedRequest {
    pub(crate) request: Request<RequestBody>,
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) route: Arc<Route>,
    pub(crate) target: Arc<Target>,
    pub(crate) deadline: Instant,
    pub(crate) waited: Duration,
    pub(crate) may_return: bool,
}

/// A request as the instance receives it.
#[derive(Debug)]
pub struct LocalRequest {
    /// Origin-form target, `Host` set, version 1.1, no hop-by-hop headers (except `te: trailers`), forwarding headers,
    /// `X-Request-Id` and `traceparent` set.
    pub request: Request<RequestBody>,
    /// The instance or the other node.
    pub target: Arc<Target>,
    /// The id of the request.
    pub request_id: RequestId,
    /// The scheme of the client; a trusted proxy may report it.
    pub scheme: Scheme,
    /// The trace context, the same as in `traceparent`.
    pub trace: RequestTrace,
    /// When the client receives a 504. The future is dropped then.
    pub deadline: Instant,
    /// The `timeout` of the route; on another node, what was left of it.
    pub timeout: Duration,
    /// The length of the chain of component calls that led to it: 0 for a request of a client.
    pub depth: u8,
    /// How much of `queue.wait` it has used, on all nodes.
    pub waited: Duration,
    /// Another node may give it back after it has waited there, because it can be sent again.
    pub may_return: bool,
}

/// The headers with an underscore in their names, which normalization has set aside. An extension of the request.
#[derive(Clone)]
pub(crate) struct Hidden(pub(crate) HeaderMap);

impl Hidden {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<&HeaderMap> {
        request.extensions().get::<Self>().map(|hidden| &hidden.0)
    }
}

/// Marks a request as an event of a WebSocket. An extension of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SocketPhase {
    Open,
    Closed,
}

/// A number below 100 that keeps all events of a WebSocket on one revision of a canary. An extension of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketDraw(pub(crate) u8);

/// The target that has accepted a [`crate::TunnelRequest`], as in [`crate::RouteRule::targets`]. An extension of the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelTarget(pub String);

/// Takes the bytes of the client of a program with `listen`. An extension of its 101, whose body has the bytes of the program.
#[derive(Clone)]
pub struct TunnelInput(pub(crate) Arc<antidote::Mutex<Option<(TunnelWriter, Stopping)>>>);

type Stopping = BoxFuture<'static, ()>;

pub(crate) type TunnelWriter = Box<dyn AsyncWrite + Send + Unpin>;

impl TunnelInput {
    /// After `stopping`, the client is told to connect again.
    pub fn new(writer: impl AsyncWrite + Send + Unpin + 'static, stopping: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(Arc::new(antidote::Mutex::new(Some((Box::new(writer), Box::pin(stopping))))))
    }
}

/// Keeps a request from other nodes. An extension of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalOnly;

/// The target of a request from a component. An extension of the request, in place of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The component that is called.
    pub to: ComponentId,
    /// The length of the chain of component calls that led to this request, the current caller included.
    pub depth: u8,
    /// The app and revision of the caller. During a release, calls within an app stay on that revision.
    pub from: Option<(AppId, RevisionNumber)>,
}

/// Marks a call over a [`Link`] as one that a middleware passes on. The caller of the gateway has restored the headers that
/// [describe its origin](model::routing::header_name::describes_origin). An extension of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FromMiddleware;

/// Marks a request as the delivery of a message, with the number of its attempt. An extension of the request, which becomes the header
/// `x-shoal-attempt`; neither a client nor a guest can set that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryAttempt(pub u32);

impl DeliveryAttempt {
    /// The header that the instance receives, also on another node.
    pub const HEADER: HeaderName = HeaderName::from_static("x-shoal-attempt");
}

/// The body of a message, so that another revision can get it too. An extension of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageBody(pub Bytes);
