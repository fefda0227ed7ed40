//! Calls of guests to other components. They pass the gateway of this node like requests of clients, and the gateway
//! chooses the instance.

use std::collections::BTreeMap;

use bytes::Bytes;
use gateway::{BackendService, Broadcast, Link, Payload};
use http::{HeaderValue, Request};
use http_body_util::combinators::BoxBody;
use model::id::{AppId, ComponentId, Name};
use runtime::{BoxError, BroadcastError, LinkCall, ResponseFuture};
use tokio::sync::watch;

use crate::{assignment::endpoints::Endpoints, requests::broadcasts::Broadcaster};

pub struct GatewayLinks<S> {
    pub gateway: gateway::LinkService<S>,
    pub endpoints: watch::Receiver<Endpoints>,
    pub broadcaster: Broadcaster,
}

impl<S: BackendService> runtime::LinkClient for GatewayLinks<S> {
    fn call(&self, call: LinkCall, request: Request<BoxBody<Bytes, BoxError>>) -> ResponseFuture {
        let LinkCall { to, depth, from } = call;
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

    fn instances_of(&self, app: &AppId) -> BTreeMap<Name, u32> {
        if let Endpoints::Known(table) = &*self.endpoints.borrow() { table.instances_of(app) } else { BTreeMap::new() }
    }
}
