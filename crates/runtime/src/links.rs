//! The interface between guests and the load balancer for calls to other components.

use std::{collections::BTreeMap, pin::Pin};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::combinators::{BoxBody, UnsyncBoxBody};
use model::id::{AppId, ComponentId, Name, RevisionNumber};

/// A boxed error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A future response.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response<UnsyncBoxBody<Bytes, BoxError>>> + Send>>;

/// A call to another component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkCall {
    /// The called component.
    pub to: ComponentId,
    /// Number of nested component calls for the same client request, including this one.
    pub depth: u8,
    /// The app and revision of the caller.
    pub from: (AppId, RevisionNumber),
    /// A middleware passes on a request, whose host and origin the runtime has restored.
    pub is_next: bool,
}

/// Sends requests of guests to other components.
pub trait LinkClient: Send + Sync {
    /// Sends `request` to an instance of the component. Failures become an error response. Dropping the future or the
    /// body cancels the call.
    fn call(&self, call: LinkCall, request: Request<BoxBody<Bytes, BoxError>>) -> ResponseFuture;

    /// Whether `component` has instances.
    fn has_instances(&self, component: &ComponentId) -> bool;

    /// The ready instances of each component of `app`, on all nodes.
    fn instances_of(&self, app: &AppId) -> BTreeMap<Name, u32>;

    /// Answers an OTLP request with the spans of `component`. It never waits for the collector.
    fn export_spans(&self, component: &ComponentId, headers: &HeaderMap, body: &[u8]) -> Response<Bytes>;

    /// Sends `message` to the WebSockets of `app` that have subscribed to `channel`, on all nodes.
    ///
    /// # Errors
    /// Nobody has got it.
    fn broadcast(&self, app: &AppId, channel: &str, content_type: Option<&HeaderValue>, message: Bytes) -> Result<(), BroadcastError>;
}

/// Why a broadcast is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BroadcastError {
    /// The name is not that of a channel.
    InvalidChannel,
    /// Another node has not taken the earlier ones yet.
    Backpressure,
}
