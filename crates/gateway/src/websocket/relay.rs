//! What each node on the path of a tunnel does: checks the target's 101, and relays bytes until the tunnel or the gateway ends.

use std::{future::Future, sync::atomic::Ordering::Relaxed, time::Duration};

use data_encoding::BASE64;
use futures_util::future::try_join;
use http::{Extensions, HeaderMap, HeaderValue, Response, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use model::Code;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::time::{sleep, timeout};

use super::{
    pipe,
    tunnel_counts::{TunnelEnd, TunnelSlot},
};
use crate::{
    error::{CallError, CallErrorKind, Retry},
    headers::{elements, is_internal_header, remove_headers, strip_forged_proxy_status, strip_hop_by_hop},
    limits::SOCKET_DRAIN_SPREAD,
    random,
    request::TunnelTarget,
    state::GatewayState,
};

/// RFC 6455, section 1.3.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The connection to a target that has accepted a WebSocket, or the stream to the node that has this connection.
pub(crate) struct TargetSocket {
    pub(crate) name: String,
    upgrade: OnUpgrade,
    /// The other extensions of the 101, with which the backend service reserves resources for the tunnel.
    reservations: Extensions,
}

impl TargetSocket {
    /// Checks the 101 for a handshake with `key`, and returns its end-to-end headers. After a switch to any other protocol, the
    /// client could send requests that no policy sees.
    pub(crate) fn accept<B>(response: Response<B>, key: Option<&HeaderValue>) -> Result<(Self, HeaderMap), CallError> {
        let (http::response::Parts { mut headers, mut extensions, .. }, _) = response.into_parts();
        let is_valid = elements(&headers, header::UPGRADE).map(|name| name.eq_ignore_ascii_case("websocket")).eq([true])
            && key.is_some_and(|key| headers.get(header::SEC_WEBSOCKET_ACCEPT) == Some(&accept_value(key)));
        let (true, Some(upgrade), Some(TunnelTarget(name))) =
            (is_valid, extensions.remove::<OnUpgrade>(), extensions.remove::<TunnelTarget>())
        else {
            let message = "the target answered 101 without a valid WebSocket handshake".to_owned();
            return Err(CallError { kind: CallErrorKind::BadGateway, code: Code::E0523, message, retry: Retry::No });
        };
        strip_hop_by_hop(&mut headers);
        strip_forged_proxy_status(&mut headers);
        remove_headers(&mut headers, |name| is_internal_header(name) || name == "content-length");
        Ok((Self { name, upgrade, reservations: extensions }, headers))
    }
}

/// Relays until either side closes, the gateway drains, or `revoked` is ready.
pub(crate) async fn run(
    gateway: &GatewayState,
    slot: TunnelSlot,
    client: OnUpgrade,
    target: TargetSocket,
    revoked: impl Future<Output = TunnelEnd>,
) -> TunnelEnd {
    let (TargetSocket { upgrade, reservations, .. }, write_timeout) = (target, gateway.limits.write_timeout);
    let stop = Box::pin(async {
        tokio::select! {
            end = revoked => end,
            () = drain(gateway) => TunnelEnd::Drain,
        }
    });
    let relayed = Box::pin(async {
        let Ok(Ok((client, target))) = timeout(write_timeout, try_join(client, upgrade)).await else { return TunnelEnd::Failed };
        pipe::connect(TokioIo::new(client), TokioIo::new(target), &gateway.sockets, write_timeout, stop).await
    });
    let end = gateway.abort_all.run_until_cancelled(relayed).await.unwrap_or(TunnelEnd::Drain);
    gateway.sockets.tunnels.closed[end as usize].fetch_add(1, Relaxed);
    drop((slot, reservations));
    end
}

/// Ready at a random moment of the drain, so that the clients do not all connect to other nodes at once.
pub(super) async fn drain(gateway: &GatewayState) {
    gateway.begin_drain.cancelled().await;
    let count = gateway.sockets.count() + gateway.sockets.tunnels.open();
    let spread = (SOCKET_DRAIN_SPREAD * count as u32).min(gateway.limits.drain_max / 3);
    sleep(Duration::from_millis(random::below(spread.as_millis() as usize + 1) as u64)).await;
}

/// `Sec-WebSocket-Accept` for `key`.
pub(super) fn accept_value(key: &HeaderValue) -> HeaderValue {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX].concat());
    HeaderValue::try_from(BASE64.encode(hash.as_ref())).expect("base64 is ASCII")
}

pub(crate) fn add_upgrade_headers(headers: &mut HeaderMap) {
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
}
