//! Calls of guests to other components. They pass the gateway of this node like requests of clients, and the gateway
//! chooses the instance.

use std::collections::BTreeMap;

use bytes::Bytes;
use gateway::{BackendService, Broadcast, FromMiddleware, Link, Payload};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::combinators::BoxBody;
use model::id::{AppId, ComponentId, Name};
use runtime::{BoxError, BroadcastError, LinkCall, ResponseFuture};
use tokio::sync::watch;

use crate::{
    assignment::endpoints::Endpoints,
    requests::broadcasts::Broadcaster,
    telemetry::spans::{self, Spans},
};

/// Tells the callee that its response may reach a public host that its own manifest does not show. A forged header only adds checks.
const INDIRECT_HEADER: HeaderName = HeaderName::from_static("shoal-indirect");

pub struct GatewayLinks<S> {
    pub gateway: gateway::LinkService<S>,
    pub endpoints: watch::Receiver<Endpoints>,
    pub broadcaster: Broadcaster,
    /// No client of this node is public.
    pub is_private: bool,
    pub spans: Option<Spans>,
}

impl<S: BackendService> runtime::LinkClient for GatewayLinks<S> {
    fn call(&self, call: LinkCall, mut request: Request<BoxBody<Bytes, BoxError>>) -> ResponseFuture {
        let LinkCall { to, depth, from, is_next } = call;
        if is_next {
            request.extensions_mut().insert(FromMiddleware);
        }
        // The first call of a chain may have come from another app.
        if !self.is_private && (from.0 != to.app || depth > u8::from(!is_next)) {
            request.headers_mut().insert(INDIRECT_HEADER, HeaderValue::from_static("1"));
        }
        Box::pin(self.gateway.call(Link { to, depth, from: Some(from) }, request))
    }

    fn has_instances(&self, component: &ComponentId) -> bool {
        self.gateway.has_component(component)
    }

    fn broadcast(&self, app: &AppId, channel: &str, content_type: Option<&HeaderValue>, message: Bytes) -> Result<(), BroadcastError> {
        if !gateway::is_channel(channel) {
            return Err(BroadcastError::InvalidChannel);
        }
        self.broadcaster.send(Broadcast { app: app.clone(), channel: channel.to_owned(), payload: Payload::new(content_type, message) })
    }

    fn export_spans(&self, component: &ComponentId, headers: &HeaderMap, body: &[u8]) -> Response<Bytes> {
        spans::accept_from_guest(self.spans.as_ref(), component, headers, body)
    }

    fn instances_of(&self, app: &AppId) -> BTreeMap<Name, u32> {
        if let Endpoints::Known(table) = &*self.endpoints.borrow() { table.instances_of(app) } else { BTreeMap::new() }
    }
}
