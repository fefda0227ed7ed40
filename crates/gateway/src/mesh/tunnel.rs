//! A tunnel across a hop is an extended CONNECT (RFC 8441). The entry node checks its route and its caller.

use std::{future::pending, sync::Arc};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body;
use hyper::{ext::Protocol, upgrade::OnUpgrade};
use model::Code;
use tower::BoxError;

use crate::{
    error::CallError,
    request::TunnelTarget,
    response_body::GuestBody,
    state::GatewayState,
    tunnel_request::TunnelRequest,
    websocket::{
        relay::{self, TargetSocket},
        tunnel_counts::TunnelSlot,
    },
};

/// Response header of an open tunnel, with its [`TunnelTarget`].
const TARGET_HEADER: HeaderName = HeaderName::from_static("x-shoal-target");

/// Response header with the status of a target that has not accepted the handshake: any 2xx would open the stream.
const STATUS_HEADER: HeaderName = HeaderName::from_static("x-shoal-status");

/// A handshake from another gateway whose target has not answered yet.
pub(super) struct ForwardedHandshake {
    stream: OnUpgrade,
    key: Option<HeaderValue>,
    slot: TunnelSlot,
}

/// Prepares `request` for another node if it is the handshake of a tunnel, and returns whether it is.
pub fn encode_handshake<B>(request: &mut Request<B>) -> bool {
    let is_handshake = request.extensions().get::<TunnelRequest>().is_some();
    if is_handshake {
        *request.method_mut() = Method::CONNECT;
        request.extensions_mut().insert(Protocol::from_static("websocket"));
    }
    is_handshake
}

/// Restores the target's response to a handshake.
pub fn decode_handshake_response<B>(response: &mut Response<B>) {
    if let Some(target) = response.headers_mut().remove(TARGET_HEADER) {
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        relay::add_upgrade_headers(response.headers_mut());
        response.extensions_mut().insert(TunnelTarget(String::from_utf8_lossy(target.as_bytes()).into_owned()));
    } else if let Some(status) = response.headers_mut().remove(STATUS_HEADER) {
        *response.status_mut() = StatusCode::from_bytes(status.as_bytes()).unwrap_or(StatusCode::BAD_GATEWAY);
    }
}

impl ForwardedHandshake {
    /// Reverses [`encode_handshake`]. Fails if this node has no room for another tunnel.
    pub(super) fn take<B>(request: &mut Request<B>, gateway: &GatewayState) -> Result<Option<Self>, Code> {
        let Some(stream) = request.extensions_mut().remove::<OnUpgrade>() else { return Ok(None) };
        let slot = gateway.sockets.tunnels.add().ok_or(Code::E0520)?;
        *request.method_mut() = Method::GET;
        request.extensions_mut().remove::<Protocol>();
        request.extensions_mut().insert(TunnelRequest);
        Ok(Some(Self { stream, key: request.headers().get(header::SEC_WEBSOCKET_KEY).cloned(), slot }))
    }

    /// Starts the tunnel after the target's 101.
    pub(super) fn open<B>(self, switched: Response<GuestBody<B>>, gateway: &Arc<GatewayState>) -> Result<Response<()>, CallError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let Self { stream, key, slot } = self;
        let (target, mut headers) = TargetSocket::accept(switched, key.as_ref())?;
        headers.insert(TARGET_HEADER, HeaderValue::from_str(&target.name).expect("a target is a URL"));
        let shared = gateway.clone();
        gateway.tasks.spawn(async move { relay::run(&shared, slot, stream, target, pending()).await });
        let mut response = Response::new(());
        *response.headers_mut() = headers;
        Ok(response)
    }

    /// Prepares any other response of the target for the entry node.
    pub(super) fn decline<B>(self, response: &mut Response<B>) {
        let status = std::mem::replace(response.status_mut(), StatusCode::BAD_REQUEST);
        response.headers_mut().insert(STATUS_HEADER, status.as_u16().into());
    }
}
