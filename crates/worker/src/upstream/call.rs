//! One request on its way to a server: what its attempts share, and a single attempt with its timeout.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::ready};
use gateway::{ReplayBody, Transfer};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use model::{Code, upstream::Protocol};
use runtime::TargetError;
use tokio::time::{Instant, sleep_until};

use super::{
    budget::Permit,
    connection::{Connection, Delivery, SendError},
    headers,
    health::Availability,
    leftovers,
    reuse::{Reuse, ReusePolicy, offers_handshake},
    servers::Server,
    spelling::Spelling,
    upload::{Progress, Upload},
};

pub struct Call {
    pub id: Arc<str>,
    pub transfer: Transfer,
    /// `None` stands for the host of the target.
    pub host: Option<HeaderValue>,
    pub protocol: Protocol,
    pub is_tunnel: bool,
    pub is_head: bool,
    /// Its app has `auth`, or it has passed a middleware.
    pub has_guards: bool,
    /// It is a GET, HEAD or OPTIONS request without a body.
    pub is_repeatable: bool,
    /// The least available server that may get it.
    pub worst_server: Availability,
    pub reuse: ReusePolicy,
    pub spelling: Option<Spelling>,
    pub started_at: Instant,
    pub timeout: Duration,
    /// The body of an HTTP/2 request, which is kept in case the server declares the request unprocessed.
    pub replay: Option<ReplayBody>,
}

pub enum ConnectionSlot {
    Idle(Connection),
    New { permit: Permit, is_last_choice: bool },
}

type Sent = Result<(Response<Incoming>, Connection), SendError>;

impl Call {
    /// Whether the request survives a server that closes a kept connection. An HTTP/1.1 server may do that at any time, and the
    /// client cannot tell whether it has read the request.
    pub fn may_share_connection(&self) -> bool {
        !self.is_tunnel && (self.is_repeatable || self.protocol == Protocol::Http2)
    }

    /// Whether the server should close the connection after its response.
    pub fn is_single_use(&self) -> bool {
        let is_last = match self.reuse.unreserved {
            // Careless servers send a body after the response to HEAD.
            Reuse::Shared => !self.is_repeatable || self.is_head,
            Reuse::Client(_) | Reuse::Handshake(_) => false,
            Reuse::Never => true,
        };
        is_last && self.protocol == Protocol::Http1 && !self.is_tunnel
    }

    /// The head for [`Self::rewind`], if the request could ever be sent again.
    pub fn copy_head(&self, request: &Request<Upload>) -> Option<Request<()>> {
        (self.is_repeatable || self.protocol == Protocol::Http2).then(|| {
            let mut copy = Request::new(());
            *copy.method_mut() = request.method().clone();
            *copy.uri_mut() = request.uri().clone();
            *copy.headers_mut() = request.headers().clone();
            copy
        })
    }

    /// The request from its beginning, unless too much of its body has been sent.
    pub fn rewind(&self, head: Request<()>) -> Option<Request<Upload>> {
        let upload = match &self.replay {
            Some(body) => Upload::new(body.rewind()?),
            None => Upload::default(),
        };
        Some(head.map(|()| upload))
    }

    pub async fn attempt(&self, server: &Arc<Server>, slot: ConnectionSlot, request: Request<Upload>) -> Sent {
        self.transfer.set_target(server.target.name.clone());
        let upload = request.body().progress();
        tokio::select! {
            biased;
            sent = self.send(server, slot, request) => sent,
            error = self.timed_out(upload) => Err(SendError { error, delivery: Delivery::Received }),
        }
    }

    async fn send(&self, server: &Arc<Server>, slot: ConnectionSlot, mut request: Request<Upload>) -> Sent {
        let counters = &server.target.counters;
        counters.requests.fetch_add(1, Relaxed);
        let is_sent_at_once = headers::is_sent_at_once(&request);
        let is_guarded = self.has_guards && self.is_single_use();
        let hides_request = is_guarded && request.body().has_peeked_request();
        let mut fears_leftovers = hides_request || is_guarded && !is_sent_at_once;
        // Asked before the connection is made, because a server may have only one thread.
        let may_run = if hides_request { Some(Box::pin(leftovers::may_survive_close(server.clone())).await) } else { None };
        let mut connection = match slot {
            ConnectionSlot::Idle(connection) => connection,
            // Boxed, because the state of a TLS handshake is large.
            ConnectionSlot::New { permit, is_last_choice } => match Box::pin(self.connect(server, is_last_choice, fears_leftovers)).await {
                Ok((mut connection, discards_leftovers)) => {
                    counters.connections.fetch_add(1, Relaxed);
                    if self.is_repeatable && self.protocol == Protocol::Http1 {
                        server.limit_lifetime(&mut connection);
                    }
                    fears_leftovers &= !discards_leftovers;
                    connection.with_permit(permit)
                }
                Err(error) => return Err(SendError { error, delivery: Delivery::NotSent(Box::new(request)) }),
            },
        };
        if self.is_single_use() {
            connection.socket.set_single_use();
            headers::set_closing(&mut request, is_sent_at_once || fears_leftovers);
            let question = || may_run.map_or_else(|| leftovers::may_survive_close(server.clone()).boxed(), |known| ready(known).boxed());
            let length = headers::content_length(&request);
            request.body_mut().refuse_requests_if(fears_leftovers.then(question), length);
        }
        headers::address(&mut request, &server.target, self.host.as_ref(), self.protocol);
        let response = connection.send(request, self.spelling.clone()).await?;
        headers::check_response(&response, self.is_tunnel).map_err(|error| SendError { error, delivery: Delivery::Invalid })?;
        if offers_handshake(&response) {
            server.target.context.offers_connection_auth.store(true, Relaxed);
        }
        connection.reuse = self.reuse.after(&connection.reuse, &response);
        if self.protocol == Protocol::Http1 && runtime::framing::may_precede_stray_body(&response) {
            connection.expire();
        }
        Ok((response, connection))
    }

    /// With `asks`, it also returns whether the server has just shown that it discards unread bodies.
    async fn connect(&self, server: &Server, is_last_choice: bool, asks: bool) -> Result<(Connection, bool), TargetError> {
        let connect = || server.connect(self.protocol, is_last_choice).map_err(|(_, error)| error);
        let (is_known, open) = if asks { leftovers::are_discarded(server, connect().await?).await } else { (false, None) };
        Ok((if let Some(open) = open { open } else { connect().await? }, is_known))
    }

    /// Completes when the server has neither read nor responded for the timeout. `idleTimeout` limits a slow client.
    async fn timed_out(&self, upload: Option<Progress>) -> TargetError {
        match upload {
            Some(upload) => upload.stalled(self.started_at, self.timeout).await,
            None => sleep_until(self.started_at + self.timeout).await,
        }
        TargetError::new(Code::E0524, "no response within the timeout")
    }
}
