//! What each node on the path of a tunnel does: checks the target's 101, and relays bytes until the tunnel or the gateway ends.

use std::{
    future::{Future, pending, ready},
    io,
    pin::Pin,
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use bytes::Bytes;
use data_encoding::BASE64;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, select, try_join},
};
use http::{Extensions, HeaderMap, HeaderValue, Response, header};
use http_body::Body;
use http_body_util::BodyExt as _;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use model::Code;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::{
    io::{AsyncRead, Join},
    time::{sleep, timeout},
};
use tokio_util::{either::Either, io::StreamReader};
use tower::BoxError;

use super::{
    pipe,
    tunnel_counts::{TunnelEnd, TunnelSlot},
};
use crate::{
    error::{CallError, CallErrorKind, Retry},
    headers::{elements, is_internal_header, remove_headers, strip_forged_proxy_status, strip_hop_by_hop},
    limits::{SOCKET_DRAIN_SPREAD, SOCKET_RESTART_SPREAD_MAX},
    random,
    request::{TunnelInput, TunnelTarget, TunnelWriter},
    response_body::GuestBody,
    state::GatewayState,
};

/// RFC 6455, section 1.3.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The [`TunnelTarget`] of every program with `listen`.
pub(super) const PROGRAM_TARGET: &str = "sandbox";

/// The connection to a target that has accepted a WebSocket, or the stream to the node that has this connection.
pub(crate) struct TargetSocket {
    pub(crate) name: String,
    connection: BoxFuture<'static, hyper::Result<Connection>>,
    /// Ready when the program or its instance stops. Never for an upstream, whose tunnels belong to no instance.
    stopping: BoxFuture<'static, ()>,
    /// The other extensions of the 101, with which the backend service reserves resources for the tunnel.
    reservations: Extensions,
}

type Connection = Either<TokioIo<Upgraded>, Join<Pin<Box<dyn AsyncRead + Send>>, TunnelWriter>>;

impl TargetSocket {
    /// Checks the 101 for a handshake with `key`, and returns its end-to-end headers. After a switch to any other protocol, the
    /// client could send requests that no policy sees.
    pub(crate) fn accept<B>(response: Response<GuestBody<B>>, key: Option<&HeaderValue>) -> Result<(Self, HeaderMap), CallError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let (http::response::Parts { mut headers, extensions, .. }, body) = response.into_parts();
        let is_valid = elements(&headers, header::UPGRADE).map(|name| name.eq_ignore_ascii_case("websocket")).eq([true])
            && key.is_some_and(|key| headers.get(header::SEC_WEBSOCKET_ACCEPT) == Some(&accept_value(key)));
        let is_program = extensions.get::<TunnelInput>().is_some();
        let socket = if is_program { Self::of_program(extensions, body) } else { Self::of_upstream(extensions) };
        let Some(socket) = socket.filter(|_| is_valid) else {
            let (kind, code) = if is_program { (CallErrorKind::Failed, Code::E0307) } else { (CallErrorKind::BadGateway, Code::E0523) };
            let message = "the target answered 101 without a valid WebSocket handshake".to_owned();
            return Err(CallError { kind, code, message, retry: Retry::No });
        };
        strip_hop_by_hop(&mut headers);
        strip_forged_proxy_status(&mut headers);
        remove_headers(&mut headers, |name| is_internal_header(name) || name == "content-length");
        Ok((socket, headers))
    }

    fn of_upstream(mut extensions: Extensions) -> Option<Self> {
        let connection = extensions.remove::<OnUpgrade>()?.map_ok(|upgraded| Either::Left(TokioIo::new(upgraded))).boxed();
        let TunnelTarget(name) = extensions.remove()?;
        Some(Self { name, connection, stopping: pending().boxed(), reservations: extensions })
    }

    /// The body keeps the permit, so the socket counts as a request of its instance.
    fn of_program<B>(mut extensions: Extensions, body: GuestBody<B>) -> Option<Self>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let (writer, stopping) = extensions.remove::<TunnelInput>()?.0.lock().take()?;
        let endpoint = body.endpoint()?.clone();
        let stopping = select(stopping, async move { endpoint.withdrawn().await }.boxed()).map(drop).boxed();
        let reader = StreamReader::new(body.without_idle_timeout().map_err(io::Error::other).into_data_stream());
        let connection = ready(Ok(Either::Right(tokio::io::join(Box::pin(reader) as _, writer)))).boxed();
        Some(Self { name: PROGRAM_TARGET.to_owned(), connection, stopping, reservations: extensions })
    }
}

/// Relays until either side closes, the gateway drains, the target stops, or `revoked` is ready.
pub(crate) async fn run(
    gateway: &GatewayState,
    slot: TunnelSlot,
    client: OnUpgrade,
    target: TargetSocket,
    revoked: impl Future<Output = TunnelEnd>,
) -> TunnelEnd {
    let (TargetSocket { connection, stopping, reservations, .. }, write_timeout) = (target, gateway.limits.write_timeout);
    let stop = Box::pin(async {
        let end = tokio::select! {
            end = revoked => end,
            () = stopping => TunnelEnd::Restart,
            () = drain(gateway) => TunnelEnd::Drain,
        };
        if end == TunnelEnd::Restart {
            spread(gateway, SOCKET_RESTART_SPREAD_MAX).await;
        }
        end
    });
    let relayed = Box::pin(async {
        let Ok(Ok((client, target))) = timeout(write_timeout, try_join(client, connection)).await else { return TunnelEnd::Failed };
        pipe::connect(Either::Left(TokioIo::new(client)), target, &gateway.sockets, write_timeout, stop).await
    });
    let end = gateway.abort_all.run_until_cancelled(relayed).await.unwrap_or(TunnelEnd::Drain);
    gateway.sockets.tunnels.closed[end as usize].fetch_add(1, Relaxed);
    drop((slot, reservations));
    end
}

/// Ready at a random moment of the drain, so that the clients do not all connect to other nodes at once.
pub(super) async fn drain(gateway: &GatewayState) {
    gateway.begin_drain.cancelled().await;
    spread(gateway, gateway.limits.drain_max / 3).await;
}

async fn spread(gateway: &GatewayState, time_max: Duration) {
    let count = gateway.sockets.count() + gateway.sockets.tunnels.open();
    let spread = (SOCKET_DRAIN_SPREAD * count as u32).min(time_max);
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
