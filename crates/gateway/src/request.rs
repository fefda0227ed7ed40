//! A request as it passes the layers of `stack.rs`, one type per step. Must never contain a rule.

use std::{sync::Arc, time::Duration};

use http::{Request, Uri, uri::Scheme};
use model::id::ComponentId;
use tokio::time::Instant;

use crate::{
    body::RequestBody, exchange::Exchange, head_scan::HeadFacts, live_table::Backend, request_id::RequestId, table::Route, target::Target,
    trace::RequestTrace,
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
}

impl HostAndPath {
    /// The normalized path; `uri` is that of the request.
    pub(crate) fn path<'a>(&'a self, uri: &'a Uri) -> &'a str {
        self.path.as_deref().unwrap_or_else(|| uri.path())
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
    /// The length of the chain of component calls that led to it: 0 for a request of a client.
    pub depth: u8,
    /// How much of `queue.wait` it has used, on all nodes.
    pub waited: Duration,
    /// Another node may give it back after it has waited there, because it can be sent again.
    pub may_return: bool,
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
}

/// Marks a request as the delivery of a message, with the number of its attempt. An extension of the request, which becomes the header
/// `x-shoal-attempt`; neither a client nor a guest can set that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryAttempt(pub u32);
