//! Sends a request to a server. It is sent again only if nothing of it was sent, or if it is a GET, HEAD or OPTIONS without
//! a body that lost its connection before any byte of the response.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::select_all;
use gateway::{CallError, CallErrorKind, LocalRequest, Retry, TIMEOUT_HEADER, TunnelRequest};
use http::{
    HeaderValue, Method, Request, Response,
    header::{CONTENT_LENGTH, EXPECT, HOST},
};
use http_body::Body as _;
use hyper::body::Incoming;
use model::{
    Code,
    upstream::{HostHeader, Protocol, Upstream},
};
use runtime::TargetError;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::{
    budget::ConnectionPermit,
    connection::{Connection, Delivery, SendError},
    headers,
    health::ServerHealth,
    limits::{FIRST_FRAME_WAIT, PASSES_MAX, SENDS_MAX, TIMEOUT_LEAD},
    monitor::Monitor,
    response::{UpstreamBody, broken_upload, call_error},
    reuse::{Reuse, ReusePolicy},
    servers::{Lease, Server, ServerSet, Target, UpstreamContext},
    upload::{Progress, Upload, UploadState},
};

/// The program of an upstream, shared by its instances on this node.
pub struct Proxy {
    pub(super) targets: Vec<Arc<Target>>,
    pub(super) servers: Arc<ServerSet>,
    context: Arc<UpstreamContext>,
    host_header: HostHeader,
    timeout: Duration,
    _monitors: Vec<AbortOnDropHandle<()>>,
}

/// What the attempts of one request share.
struct Call {
    id: Arc<str>,
    /// `None` stands for the host of the target.
    host: Option<HeaderValue>,
    protocol: Protocol,
    is_tunnel: bool,
    reuse: ReusePolicy,
    started_at: Instant,
    timeout: Duration,
    upload: Option<Progress>,
}

enum ConnectionSlot {
    Idle(Connection),
    New(ConnectionPermit),
}

impl Proxy {
    pub(super) fn start(upstream: &Upstream, timeout: Duration, context: Arc<UpstreamContext>) -> Self {
        let targets: Vec<_> = upstream.targets.iter().map(|url| Arc::new(Target::new(url.clone(), context.clone()))).collect();
        let servers = Arc::<ServerSet>::default();
        let monitor = |target: &Arc<Target>| AbortOnDropHandle::new(tokio::spawn(Monitor::new(target.clone(), servers.clone()).run()));
        let monitors = targets.iter().map(monitor).collect();
        Self { targets, servers, context, host_header: upstream.host_header, timeout, _monitors: monitors }
    }

    /// Whether at least one target is up.
    pub fn is_up(&self) -> bool {
        self.targets.iter().any(|target| self.servers.is_up(target))
    }

    /// The errors of the first targets, unless a target has no error.
    pub fn outage(&self) -> Option<TargetError> {
        const NAMED_MAX: usize = 3;
        let errors: Vec<_> = self.targets.iter().map(|target| self.servers.error(target)).collect::<Option<_>>()?;
        let named: Vec<_> =
            self.targets.iter().zip(&errors).take(NAMED_MAX).map(|(target, error)| format!("{}: {error}", target.url)).collect();
        Some(TargetError::new(errors.first()?.code, named.join("; ")))
    }

    /// Dropping the future or the response body closes the connection to the server.
    pub fn handle(self: Arc<Self>, request: LocalRequest) -> impl Future<Output = Result<Response<UpstreamBody>, CallError>> + Send {
        let LocalRequest { request, request_id, deadline, .. } = request;
        let mut request = request.map(Upload::new);
        let started_at = Instant::now();
        let left = deadline.saturating_duration_since(started_at);
        let of_route = request.headers_mut().remove(TIMEOUT_HEADER).and_then(|millis| millis.to_str().ok()?.parse().ok());
        let is_tunnel = request.extensions().get::<TunnelRequest>().is_some();
        let mut reuse = ReusePolicy::take_from(request.headers_mut());
        // The HTTP/1.1 connection of a WebSocket handshake does not fit into a pool of HTTP/2 connections.
        if is_tunnel && self.context.protocol != Protocol::Http1 {
            reuse = ReusePolicy { claim: None, unreserved: Reuse::Never };
        }
        let call = Call {
            id: request_id.text().clone(),
            host: request.headers().get(HOST).filter(|_| self.host_header == HostHeader::Client).cloned(),
            protocol: if is_tunnel { Protocol::Http1 } else { self.context.protocol },
            is_tunnel,
            reuse,
            started_at,
            timeout: of_route.map_or(left - TIMEOUT_LEAD.min(left / 10), Duration::from_millis).min(self.timeout),
            upload: request.body().progress(),
        };
        async move {
            if headers::is_loop(request.headers()) {
                let message = format!("the request has passed an upstream {PASSES_MAX} times: a target leads back to a gateway");
                let error = TargetError::new(Code::E0526, message);
                self.context.log(Some(&*call.id), error.to_string());
                return Err(call_error(error, Retry::No));
            }
            // A guest ends even an empty body only after the head.
            if (is_read(request.method()) || request.method() == Method::DELETE) && !request.headers().contains_key(CONTENT_LENGTH) {
                request.body_mut().peek().await;
            }
            let has_body_now = request.headers().contains_key(CONTENT_LENGTH) && !request.headers().contains_key(EXPECT);
            headers::prepare(&mut request, call.protocol, is_tunnel);
            if has_body_now && call.protocol == Protocol::Http1 {
                let _ = tokio::time::timeout(FIRST_FRAME_WAIT, request.body_mut().peek()).await;
            }
            self.send_with_retries(request, &call).await
        }
    }

    async fn send_with_retries(&self, mut request: Request<Upload>, call: &Call) -> Result<Response<UpstreamBody>, CallError> {
        let is_repeatable = is_read(request.method()) && request.body().is_end_stream();
        let (mut reserved_lease, mut reserved) = call.reuse.claim.as_ref().and_then(|claim| self.servers.take_reserved(claim)).unzip();
        // An HTTP/1.1 server may close a kept connection at any time, and the client cannot tell whether it has read the request.
        let may_share = !call.is_tunnel && (is_repeatable || call.protocol == Protocol::Http2);
        let is_single_use = call.is_single_use(is_repeatable);
        if is_single_use {
            headers::ask_to_close(&mut request);
        }
        let mut tried = Vec::new();
        let mut sends = 0;
        let mut was_sent = false;
        let mut last_error = None;
        while let Some(lease) = if reserved_lease.is_some() { reserved_lease.take() } else { self.pick(&tried).await } {
            let server = &lease.0;
            // A server that has closed one idle connection is probably closing all of them.
            let idle = reserved.take().or_else(|| if may_share && last_error.is_none() { server.take_idle(is_repeatable) } else { None });
            let is_reused = idle.is_some();
            let slot = idle.map(ConnectionSlot::Idle).or_else(|| self.connection_permit().map(ConnectionSlot::New));
            let Some(slot) = slot else { return Err(self.overloaded(call, retry_elsewhere(was_sent))) };
            let copy = is_repeatable.then(|| copy_head(&request));
            let sent = tokio::select! {
                biased;
                sent = call.attempt(server, slot, request, is_single_use) => sent,
                error = call.timed_out() => Err(SendError { error, delivery: Delivery::Received }),
            };
            let SendError { error, delivery } = match sent {
                Ok((response, connection)) => {
                    server.update_health(ServerHealth::request_answered);
                    return Ok(UpstreamBody::wrap(response, connection, lease, call.id.clone(), call.upload.clone()));
                }
                Err(_) if call.upload.as_ref().is_some_and(Progress::is_broken) => return Err(broken_upload()),
                Err(failed) => failed,
            };
            was_sent = !matches!(delivery, Delivery::NotSent(_));
            sends += usize::from(was_sent);
            let next = match delivery {
                Delivery::NotSent(request) => Some(*request),
                Delivery::Lost => copy.filter(|_| sends < SENDS_MAX),
                Delivery::Received => None,
            };
            // Closing an idle connection is not a failure.
            if !is_reused || next.is_none() {
                server.record_failure(&call.id, &error);
                if was_sent {
                    server.update_health(|health| health.request_failed(error.clone(), Instant::now()));
                }
                tried.push(server.clone());
            }
            let Some(next) = next else { return Err(call_error(error, Retry::No)) };
            request = next;
            last_error = Some(error);
        }
        let error = last_error.unwrap_or_else(|| {
            let error = self.outage().unwrap_or_else(|| TargetError::new(Code::E0521, "all have failed their checks"));
            self.context.log(Some(&*call.id), format!("no target is available: {}", error.message));
            error
        });
        Err(call_error(error, retry_elsewhere(was_sent)))
    }

    /// An idle connection gives up its permit for a request that needs a new connection.
    fn connection_permit(&self) -> Option<ConnectionPermit> {
        loop {
            if let Some(permit) = self.context.budget.try_acquire() {
                return Some(permit);
            }
            self.servers.close_any_idle()?;
        }
    }

    fn overloaded(&self, call: &Call, retry: Retry) -> CallError {
        let message = "the upstream has used up its share of this node's connections to targets".to_owned();
        self.context.log(Some(&*call.id), message.clone());
        CallError { kind: CallErrorKind::Overloaded, code: Code::E0504, message, retry }
    }

    /// Without a server it waits for the first checks: a program that replaces another gets requests at once.
    async fn pick(&self, tried: &[Arc<Server>]) -> Option<Lease> {
        loop {
            if let Some(lease) = self.servers.pick(tried) {
                return Some(lease);
            }
            let mut checks = Vec::new();
            for target in &self.targets {
                if !target.checked.is_cancelled() {
                    checks.push(Box::pin(target.checked.cancelled()));
                }
            }
            if checks.is_empty() {
                return self.servers.pick(tried);
            }
            let _ = select_all(checks).await;
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.context.changed.notify_one();
    }
}

impl Call {
    /// Whether the server should close the connection after its response.
    fn is_single_use(&self, is_repeatable: bool) -> bool {
        let is_last = match self.reuse.unreserved {
            Reuse::Shared => !is_repeatable,
            Reuse::Client(_) | Reuse::Handshake(_) => false,
            Reuse::Never => true,
        };
        is_last && self.protocol == Protocol::Http1 && !self.is_tunnel
    }

    async fn attempt(
        &self,
        server: &Server,
        slot: ConnectionSlot,
        mut request: Request<Upload>,
        is_single_use: bool,
    ) -> Result<(Response<Incoming>, Connection), SendError> {
        let counters = &server.target.counters;
        counters.requests.fetch_add(1, Relaxed);
        let mut connection = match slot {
            ConnectionSlot::Idle(connection) => connection,
            // Boxed, because the state of a TLS handshake is large.
            ConnectionSlot::New(permit) => match Box::pin(server.connect(self.protocol)).await {
                Ok(connection) => {
                    counters.connections.fetch_add(1, Relaxed);
                    connection.with_permit(permit)
                }
                Err(error) => return Err(SendError { error, delivery: Delivery::NotSent(Box::new(request)) }),
            },
        };
        if is_single_use {
            connection.socket.set_single_use();
        }
        headers::address(&mut request, &server.target, self.host.as_ref(), self.protocol);
        let response = connection.send(request).await?;
        headers::check_response(&response, self.is_tunnel).map_err(|error| SendError { error, delivery: Delivery::Received })?;
        connection.reuse = self.reuse.after(&connection.reuse, &response);
        Ok((response, connection))
    }

    /// Completes when the server has neither read nor responded for the timeout. `idleTimeout` limits a slow client.
    async fn timed_out(&self) -> TargetError {
        let mut since = self.started_at;
        loop {
            sleep_until(since + self.timeout).await;
            since = match self.upload.as_ref().map(Progress::state) {
                Some(UploadState::AwaitsClient) => Instant::now(),
                Some(UploadState::AwaitsServer(at)) if at > since => at,
                _ => return TargetError::new(Code::E0524, "no response within the timeout"),
            };
        }
    }
}

/// Another node may take over an attempt that this node could not send. An earlier attempt was either not sent, or was a read that
/// lost its connection, as when the node is cut off from its targets.
fn retry_elsewhere(was_sent: bool) -> Retry {
    if was_sent { Retry::No } else { Retry::Unread }
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

fn copy_head(request: &Request<Upload>) -> Request<Upload> {
    let mut copy = Request::new(Upload::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    copy
}
