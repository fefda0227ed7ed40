//! The layer for WebSockets to a server. The handshake is an ordinary request, which ends with the target's 101. A tunnel to an upstream
//! belongs to no instance: it stays open while its route lists its target and admits its caller. A tunnel to a program with `listen` stays
//! a request of its instance, and ends when another revision serves.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use data_encoding::BASE64;
use futures_util::future::{Either, ready};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::Body;
use hyper::{ext::Protocol, upgrade::OnUpgrade};
use model::{
    Code,
    gate::FailedRequest,
    id::{ComponentId, RevisionNumber},
    rollout::Split,
};
use tokio::time::{Instant, sleep};
use tower::{BoxError, Service};

use super::{
    handshake::{Upgrader, check_key, check_origin, check_version, choose_bearer_protocol, copy_head},
    relay::{self, PROGRAM_TARGET, TargetSocket},
    tunnel_counts::{TunnelEnd, TunnelSlot},
};
use crate::{
    connection::Connection,
    limits::{FAILED_PATH_BYTES_MAX, SOCKET_RECHECK_AFTER},
    normalize,
    policy::{Policy, guard},
    random,
    refusal::{Refusal, SocketRefusal},
    release::{counts::Counter, stall::PathKeys},
    request::{HostAndPath, RoutedRequest},
    response_body::GuestBody,
    route,
    table::Route,
    tunnel_request::TunnelRequest,
};

#[derive(Debug, Clone)]
pub(crate) struct OpenTunnel<S> {
    pub(crate) inner: S,
}

type Opening<B> = Pin<Box<dyn Future<Output = Result<Response<GuestBody<B>>, Refusal>> + Send>>;

/// A valid handshake whose target has not answered yet.
struct Pending {
    client: OnUpgrade,
    slot: TunnelSlot,
    tunnel: Tunnel,
    /// Counts against the new revision of a release if the target accepts the socket.
    regression: Option<(Arc<Counter>, FailedRequest)>,
    /// Its page may neither use nor replace the cookies of the visitor.
    is_foreign: bool,
}

/// What the entry node needs to check a tunnel again.
struct Tunnel {
    connection: Arc<Connection>,
    component: ComponentId,
    address: HostAndPath,
    head: Request<()>,
    /// The revision that has accepted it, if the target is a program.
    revision: Option<RevisionNumber>,
}

impl<S, B> Service<RoutedRequest> for OpenTunnel<S>
where
    S: Service<RoutedRequest, Response = Response<GuestBody<B>>, Error = Refusal, Future: Send + 'static>,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = S::Response;
    type Error = Refusal;
    type Future = Either<S::Future, Opening<B>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut routed: RoutedRequest) -> Self::Future {
        if !routed.route.tunnels_sockets() || !normalize::is_websocket(&routed.request) {
            return Either::Left(self.inner.call(routed));
        }
        let opening: Opening<B> = match Pending::new(&mut routed) {
            Ok(pending) => {
                let response = self.inner.call(routed);
                Box::pin(async move { pending.open(response.await?) })
            }
            Err(refusal) => Box::pin(ready(Err(refusal.into()))),
        };
        Either::Right(opening)
    }
}

impl Pending {
    fn new(routed: &mut RoutedRequest) -> Result<Self, SocketRefusal> {
        let is_foreign = routed.route.rule.listens && check_origin(routed)?;
        let (request, connection) = (&mut routed.request, routed.exchange.connection.clone());
        check_version(request.headers())?;
        if request.version() == Version::HTTP_2 {
            // RFC 8441 has no key, and the target speaks HTTP/1.1.
            let nonce: [u8; 16] = std::array::from_fn(|_| random::below(256) as u8);
            let key = HeaderValue::try_from(BASE64.encode(&nonce)).expect("base64 is ASCII");
            request.headers_mut().insert(header::SEC_WEBSOCKET_KEY, key);
        }
        check_key(request)?;
        let extensions = request.extensions_mut();
        let client = extensions.remove::<OnUpgrade>().ok_or(SocketRefusal::Handshake)?;
        let slot = connection.gateway.sockets.tunnels.add().ok_or(SocketRefusal::Full)?;
        extensions.remove::<Upgrader>();
        extensions.remove::<Protocol>();
        extensions.insert(TunnelRequest);
        if let Some(choice) = &mut routed.choice {
            // A handler would take the handshake for an ordinary GET, and only one kind of server has its origin checked.
            let rule = &routed.route.rule;
            choice.other.take_if(|other| !other.route.tunnels_sockets() || other.route.rule.listens != rule.listens);
        }
        let (component, address) = (routed.route.rule.component.clone(), routed.address.clone());
        let tunnel = Tunnel { connection, component, address, head: copy_head(request, Method::GET), revision: None };
        Ok(Self { client, slot, tunnel, regression: regression(routed), is_foreign })
    }

    fn open<B>(self, mut response: Response<GuestBody<B>>) -> Result<Response<GuestBody<B>>, Refusal>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let Self { client, slot, mut tunnel, regression, is_foreign } = self;
        if is_foreign {
            response.headers_mut().remove(header::SET_COOKIE);
        }
        let connection = tunnel.connection.clone();
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            // Over HTTP/2, any success would tell the client that the socket is open.
            let is_misleading = response.status().is_success() && !connection.is_h1();
            return if is_misleading { Err(Refusal::Upgrade) } else { Ok(response) };
        }
        let key = tunnel.head.headers().get(header::SEC_WEBSOCKET_KEY);
        let revision = response.body().endpoint().map(|endpoint| endpoint.target.revision);
        let (target, mut headers) = TargetSocket::accept(response, key).map_err(Refusal::Failed)?;
        tunnel.revision = revision.filter(|_| target.name == PROGRAM_TARGET);
        if let Some((counter, failure)) = regression {
            // Every WebSocket would fail, however small their share of the requests is.
            let fault = format!("would refuse the WebSocket of {}: {}", failure.request, failure.result);
            counter.record_fault(PathKeys::of(&Method::GET, tunnel.head.uri().path()), fault, failure);
        }
        choose_bearer_protocol(tunnel.head.headers(), &mut headers);
        // An HTTP/2 connection is not idle while it carries a socket.
        connection.request_started();
        connection.gateway.tasks.spawn(async move {
            let name = target.name.clone();
            let end = relay::run(&tunnel.connection.gateway, slot, client, target, tunnel.revoked(&name)).await;
            tracing::debug!(component = %tunnel.component, upstream.target = name, reason = end.label(), "a tunnel ended");
            tunnel.connection.request_finished(Instant::now());
        });
        if !connection.is_h1() {
            headers.remove(header::SEC_WEBSOCKET_ACCEPT);
            return Err(Refusal::answer(StatusCode::OK, headers, ""));
        }
        connection.upgrade_to_tunnel();
        relay::add_upgrade_headers(&mut headers);
        Err(Refusal::answer(StatusCode::SWITCHING_PROTOCOLS, headers, ""))
    }
}

fn regression(routed: &RoutedRequest) -> Option<(Arc<Counter>, FailedRequest)> {
    let counter = routed.choice.as_ref().filter(|choice| choice.is_unsupported_socket)?.counter.clone()?;
    let mut request = format!("GET {}", routed.request.uri().path());
    request.truncate(request.floor_char_boundary(FAILED_PATH_BYTES_MAX));
    let result = format!("{} the route lacks `websocket: true`", Code::E0508);
    Some((counter, FailedRequest { id: routed.exchange.id.text().to_string(), request, result }))
}

impl Tunnel {
    /// Ready when the handshake would no longer be admitted to `target`.
    async fn revoked(&self, target: &str) -> TunnelEnd {
        let mut tables = self.connection.gateway.publisher.changes();
        loop {
            // A rollout publishes many tables, and each would wake every tunnel.
            sleep(SOCKET_RECHECK_AFTER).await;
            tables.mark_unchanged();
            let guard = match self.guard(target) {
                Ok(guard) => guard,
                Err(end) => return end,
            };
            let mut keys = guard.as_ref().and_then(|guard| Some(guard.auth.as_ref()?.jwt()?.keys.changes()));
            let expires = match guard.map(|guard| guard.caller(&self.head)) {
                Some(Ok(caller)) => caller.expires,
                Some(Err(Refusal::NoKeys)) => continue,
                Some(Err(_)) => return TunnelEnd::Auth,
                None => None,
            };
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let left = expires.map_or(Duration::MAX, |expires| Duration::from_secs(expires).saturating_sub(now));
            tokio::select! {
                Ok(()) = tables.changed() => {}
                Some(()) = async { keys.as_mut()?.changed().await.ok() } => {}
                () = sleep(left.min(Duration::from_secs(86_400))) => {}
            }
        }
    }

    fn guard(&self, target: &str) -> Result<Option<Arc<Policy>>, TunnelEnd> {
        let live = self.connection.gateway.publisher.live();
        // While a release watches its new revision, the old one only stands by.
        let release = live.table.releases.get(&self.component.app);
        let standby = release.filter(|release| release.rule.split == Split::Watch).map(|release| release.second_revision());
        let serves = |route: &Route| match self.revision {
            Some(revision) => route.rule.revision == revision && standby != Some(revision),
            None => route.rule.is_upstream && route.rule.targets.iter().any(|listed| listed == target),
        };
        let access = self.address.access(&self.head);
        let admits = |route: &Route| guard::admits(&live.table, route, access, &self.head);
        let route = route::find_for_socket(&live, &self.component.app, &self.address, &self.head, serves, admits);
        let route = route.ok_or(if self.revision.is_some() { TunnelEnd::Restart } else { TunnelEnd::Route })?;
        let guard = guard::required(&live.table, &route, access).map_err(|_| TunnelEnd::Auth)?;
        Ok(guard.cloned())
    }
}
