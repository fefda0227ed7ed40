//! Sends a request to a server. It is sent again only if the server cannot have processed it, or if it is a GET, HEAD or OPTIONS
//! without a body that lost its connection before the response.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::select_all;
use gateway::{ALTERNATIVE_HEADER, CallError, CallErrorKind, GUARDED_HEADER, LocalRequest, ReplayBody, Retry, TunnelRequest, take_timeout};
use http::{
    Method, Request, Response,
    header::{CONTENT_LENGTH, EXPECT, HOST, TRAILER},
};
use http_body::Body as _;
use model::{
    Code,
    upstream::{HostHeader, Protocol, Upstream},
};
use runtime::TargetError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    budget::Permit,
    call::{Call, ConnectionSlot},
    connection::{Delivery, SendError},
    headers,
    health::Availability,
    limits::{BUFFER_BYTES_MAX, PASSES_MAX, SENDS_MAX, SMALL_BODY_WAIT, TIMEOUT_LEAD},
    monitor::Monitor,
    response::{UpstreamBody, broken_upload, call_error},
    reuse::{Reuse, ReusePolicy},
    servers::{Lease, Server, ServerSet, Target, UpstreamContext},
    spelling::Spelling,
    upload::{Progress, Upload},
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
        let LocalRequest { mut request, request_id, deadline, .. } = request;
        let started_at = Instant::now();
        let left = deadline.saturating_duration_since(started_at);
        let of_route = take_timeout(request.headers_mut());
        let is_tunnel = request.extensions().get::<TunnelRequest>().is_some();
        let mut reuse = ReusePolicy::take_from(request.headers_mut());
        // The HTTP/1.1 connection of a WebSocket handshake does not fit into a pool of HTTP/2 connections.
        if is_tunnel && self.context.protocol != Protocol::Http1 {
            reuse = ReusePolicy { claim: None, unreserved: Reuse::Never };
        }
        let protocol = if is_tunnel { Protocol::Http1 } else { self.context.protocol };
        let replay = (protocol == Protocol::Http2 && !request.body().is_end_stream()).then(|| ReplayBody::record(request.body_mut()));
        let transfer = request.body().transfer();
        let mut request = request.map(Upload::new);
        let has_alternative = request.headers_mut().remove(ALTERNATIVE_HEADER).is_some();
        let has_guards = request.headers_mut().remove(GUARDED_HEADER).is_some();
        let mut call = Call {
            id: request_id.text().clone(),
            transfer,
            host: request.headers().get(HOST).filter(|_| self.host_header == HostHeader::Client).cloned(),
            protocol,
            is_tunnel,
            is_head: request.method() == Method::HEAD,
            has_guards,
            is_repeatable: false,
            worst_server: if has_alternative { Availability::Avoided } else { Availability::Unhealthy },
            reuse,
            spelling: Spelling::take_from(request.headers_mut()),
            started_at,
            timeout: of_route.unwrap_or(left - TIMEOUT_LEAD.min(left / 10)).min(self.timeout),
            replay,
        };
        async move {
            if headers::is_loop(request.headers()) {
                let message = format!("the request has passed an upstream {PASSES_MAX} times: a target leads back to a gateway");
                let error = TargetError::new(Code::E0526, message);
                self.context.log(Some(&*call.id), error.to_string());
                return Err(call_error(error, Retry::No));
            }
            self.find_length(&mut request, &call).await?;
            let length_now = headers::content_length(&request).filter(|_| !request.headers().contains_key(EXPECT));
            headers::prepare(&mut request, call.protocol, is_tunnel);
            if let Some(length) = length_now.filter(|length| *length <= BUFFER_BYTES_MAX && call.protocol == Protocol::Http1) {
                let _ = tokio::time::timeout(SMALL_BODY_WAIT, request.body_mut().peek(length.max(1))).await;
            }
            call.is_repeatable = is_read(request.method()) && request.body().is_end_stream();
            // Any client can claim to start a handshake, and so keep the connection open behind a body.
            if has_guards && !self.context.offers_connection_auth.load(Relaxed) {
                call.reuse.refuse_handshake();
            }
            let answered = self.send_with_retries(request, &call).await;
            call.replay.inspect(ReplayBody::discard_buffer);
            answered
        }
    }

    /// Reads a body of unknown length ahead, to see whether it is empty, and to give its length to an HTTP/1 target.
    async fn find_length(&self, request: &mut Request<Upload>, call: &Call) -> Result<(), CallError> {
        if request.headers().contains_key(CONTENT_LENGTH) {
            return Ok(());
        }
        // A guest ends even an empty body only after the head.
        if is_read(request.method()) || request.method() == Method::DELETE {
            request.body_mut().peek(1).await;
        }
        let is_unknown = !request.body().is_end_stream() && request.body().size_hint().exact().is_none();
        if !is_unknown || call.protocol != Protocol::Http1 || call.is_tunnel || request.headers().contains_key(TRAILER) {
            return Ok(());
        }
        // Without a server the request goes to another node, and the gateway keeps less of a body for that than the buffer holds.
        if self.after_first_checks(|| self.servers.has_any(call.worst_server).then_some(())).await.is_some()
            && let Some(length) = request.body_mut().buffer(&self.context.upload_memory).await.map_err(|_| broken_upload())?
        {
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        Ok(())
    }

    async fn send_with_retries(&self, mut request: Request<Upload>, call: &Call) -> Result<Response<UpstreamBody>, CallError> {
        let (mut reserved_lease, mut reserved) = call.reuse.claim.as_ref().and_then(|claim| self.servers.take_reserved(claim)).unzip();
        let mut tried = Vec::new();
        let mut sends = 0;
        let mut refusals = 0;
        let mut was_sent = false;
        let mut last_error = None;
        while let Some(lease) = if reserved_lease.is_some() { reserved_lease.take() } else { self.pick(&tried, call.worst_server).await } {
            let server = &lease.0;
            // A server that has closed one idle connection is probably closing all of them.
            let may_share = call.may_share_connection() && last_error.is_none();
            let idle = reserved.take().or_else(|| if may_share { server.take_idle(call.is_repeatable) } else { None });
            let is_reused = idle.is_some();
            let new = |permit| ConnectionSlot::New { permit, is_last_choice: self.servers.is_last_choice(server, &tried) };
            let slot = idle.map(ConnectionSlot::Idle).or_else(|| self.connection_permit().map(new));
            let Some(slot) = slot else { return Err(self.overloaded(call, retry_elsewhere(was_sent))) };
            let head = call.copy_head(&request);
            let upload = request.body().progress();
            let SendError { error, delivery } = match call.attempt(server, slot, request).await {
                Ok((response, connection)) => {
                    server.update_health(|health| health.request_answered(response.status()));
                    return Ok(UpstreamBody::wrap(response, connection, lease, call.id.clone(), upload));
                }
                Err(_) if upload.as_ref().is_some_and(Progress::is_broken) => return Err(broken_upload()),
                Err(failed) => failed,
            };
            let is_refusal = matches!(delivery, Delivery::Unprocessed);
            was_sent = !is_refusal && !matches!(delivery, Delivery::NotSent(_));
            sends += usize::from(was_sent);
            refusals += usize::from(is_refusal);
            let may_repeat = call.is_repeatable && sends < SENDS_MAX;
            let next = match delivery {
                Delivery::NotSent(request) => Some(*request),
                Delivery::Unprocessed => head.and_then(|head| call.rewind(head)),
                Delivery::Lost if may_repeat => head.and_then(|head| call.rewind(head)),
                // The bytes may be left over from the previous response.
                Delivery::Invalid if may_repeat && is_reused => head.and_then(|head| call.rewind(head)),
                Delivery::Lost | Delivery::Invalid | Delivery::Received => None,
            };
            // A healthy server closes idle connections, and refuses requests on its old connections when it reloads.
            let is_routine = is_reused || (is_refusal && refusals < SENDS_MAX);
            if !is_routine || next.is_none() {
                server.record_failure(&call.id, &error);
                if was_sent || is_refusal {
                    server.update_health(|health| health.request_failed(error.clone(), Instant::now()));
                }
                tried.push(server.clone());
            }
            let Some(next) = next else { return Err(call_error(error, Retry::No)) };
            request = next;
            last_error = Some(error);
        }
        Err(call_error(last_error.unwrap_or_else(|| self.no_server(call)), retry_elsewhere(was_sent)))
    }

    fn no_server(&self, call: &Call) -> TargetError {
        let error = self.outage().unwrap_or_else(|| TargetError::new(Code::E0521, "all have failed their checks"));
        // Otherwise the request has only been passed on to another instance.
        if self.servers.are_all_down() {
            self.context.log(Some(&*call.id), format!("no target is available: {}", error.message));
        }
        error
    }

    /// An idle connection gives up its permit for a request that needs a new connection.
    fn connection_permit(&self) -> Option<Permit> {
        loop {
            if let Some(permit) = self.context.connections.try_acquire() {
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

    async fn pick(&self, tried: &[Arc<Server>], worst: Availability) -> Option<Lease> {
        self.after_first_checks(|| self.servers.pick(tried, worst)).await
    }

    /// Until `find` succeeds, it waits for the first checks: a program that replaces another gets requests at once.
    async fn after_first_checks<T>(&self, find: impl Fn() -> Option<T>) -> Option<T> {
        loop {
            if let Some(found) = find() {
                return Some(found);
            }
            let mut checks = Vec::new();
            for target in &self.targets {
                if !target.checked.is_cancelled() {
                    checks.push(Box::pin(target.checked.cancelled()));
                }
            }
            if checks.is_empty() {
                return find();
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

/// Another node may take over an attempt that this node could not send. An earlier attempt was either not sent, or was a read that
/// lost its connection, as when the node is cut off from its targets.
fn retry_elsewhere(was_sent: bool) -> Retry {
    if was_sent { Retry::No } else { Retry::Unread }
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}
