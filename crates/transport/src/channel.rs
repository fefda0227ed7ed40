//! An HTTP/2 client over one reused connection to a peer, with mutual TLS. Reports whether a failed request may have
//! been processed; never repeats such a request.

mod config;
mod connection_task;
mod connector;
mod request_body;

use std::{
    error::Error,
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::{
    Request, Response, Uri,
    uri::{Authority, Scheme},
};
use hyper::{body::Incoming, client::conn::http2::SendRequest};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use self::connector::{ActiveConnection, ConnectionRequest, run_connector};
pub use self::{
    config::{ChannelConfig, FlowControl},
    request_body::{Body, body, empty_body},
};
use crate::{dial::DialError, identity::DOMAIN, limits::CONNECTION_REQUESTS_MAX};

/// Whether a failed request may have reached its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// Not processed; safe to retry, at another peer too.
    NotSent,
    /// It may have been processed.
    Unknown,
}

#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    /// No connection.
    #[error("cannot reach {to}")]
    Unreachable {
        to: String,
        /// Shared by all requests that waited for the attempt.
        source: Arc<DialError>,
    },
    /// No response in time.
    #[error("{to} did not answer within {within:?}{}", if *sent == Delivery::NotSent { ": there was no connection yet" } else { "" })]
    Timeout { to: String, within: Duration, sent: Delivery },
    /// The connection was lost, or the peer reset the stream.
    #[error("the request to {to} was interrupted")]
    Interrupted { to: String, source: hyper::Error, sent: Delivery },
    /// Canceled by the caller of [`Channel::request_with_cancel`].
    #[error("the request to {to} was canceled")]
    Canceled { to: String, sent: Delivery },
    /// The runtime is shutting down.
    #[error("the channel to {to} is closed")]
    Closed { to: String },
}

impl ChannelError {
    pub fn delivery(&self) -> Delivery {
        match self {
            Self::Unreachable { .. } | Self::Closed { .. } => Delivery::NotSent,
            Self::Timeout { sent, .. } | Self::Interrupted { sent, .. } | Self::Canceled { sent, .. } => *sent,
        }
    }
}

/// A connection to one peer, opened on demand. Cheap to clone; closes with the last clone. Use one channel per traffic
/// class that must not block another.
///
/// The peer must send first, as HTTP/2 servers do. A peer that waits for the client's first bytes to detect the
/// protocol causes a deadlock; use [`crate::Accepted::protocol`].
#[derive(Clone)]
pub struct Channel(Arc<ChannelInner>);

struct ChannelInner {
    to: String,
    authority: Authority,
    active: Arc<ActiveConnection>,
    connection_requests: mpsc::Sender<ConnectionRequest>,
    _owner: AbortOnDropHandle<()>,
}

impl Channel {
    /// Connects with the first request. Must be called inside a tokio runtime.
    pub fn new(config: ChannelConfig) -> Self {
        let (sender, requests) = mpsc::channel(CONNECTION_REQUESTS_MAX);
        let cluster = config.dialer.credentials.current().identity().cluster;
        let name = config.expected.name(cluster);
        let authority = Authority::try_from(name).unwrap_or_else(|_| Authority::from_static(DOMAIN));
        let to = config.to.clone();
        let active = Arc::<ActiveConnection>::default();
        let owner = AbortOnDropHandle::new(tokio::spawn(run_connector(config, active.clone(), requests)));
        Self(Arc::new(ChannelInner { to, authority, active, connection_requests: sender, _owner: owner }))
    }

    /// `host:port`
    pub fn to(&self) -> &str {
        &self.0.to
    }

    /// Sends a request and waits for the response head. Only path and query of the URI count. Dropping the future or
    /// the response body cancels the request at the peer.
    ///
    /// # Errors
    /// [`ChannelError::delivery`] reports whether the request may have been processed.
    pub fn request(&self, request: Request<Body>, within: Duration) -> impl Future<Output = Result<Response<Incoming>, ChannelError>> {
        self.send(Box::new(request), within, std::future::pending(), Duration::ZERO)
    }

    /// Like [`Self::request`], but stops when `canceled` completes: at once if the request is unsent, otherwise after
    /// `grace`.
    pub async fn request_with_cancel(
        &self,
        request: Request<Body>,
        within: Duration,
        canceled: impl Future<Output = ()>,
        grace: Duration,
    ) -> Result<Response<Incoming>, ChannelError> {
        self.send(Box::new(request), within, canceled, grace).await
    }

    /// The request is boxed because each `async fn` that it passes keeps room for it twice, and callers move these futures.
    async fn send(
        &self,
        request: Box<Request<Body>>,
        within: Duration,
        canceled: impl Future<Output = ()>,
        grace: Duration,
    ) -> Result<Response<Incoming>, ChannelError> {
        let maybe_sent = AtomicBool::new(false);
        let sent = || if maybe_sent.load(Ordering::Relaxed) { Delivery::Unknown } else { Delivery::NotSent };
        let finished = {
            let mut attempt = pin!(timeout(within, self.attempt(request, &maybe_sent)));
            tokio::select! {
                biased;
                finished = &mut attempt => Some(finished),
                () = canceled => match sent() {
                    Delivery::NotSent => None,
                    Delivery::Unknown => timeout(grace, attempt).await.ok(),
                },
            }
        };
        match finished {
            Some(Ok(answered)) => answered,
            Some(Err(_)) => Err(ChannelError::Timeout { to: self.0.to.clone(), within, sent: sent() }),
            None => Err(ChannelError::Canceled { to: self.0.to.clone(), sent: sent() }),
        }
    }

    async fn attempt(&self, mut request: Box<Request<Body>>, maybe_sent: &AtomicBool) -> Result<Response<Incoming>, ChannelError> {
        self.address(&mut request);
        let mut is_first = true;
        loop {
            let mut connection = self.connection().await?;
            maybe_sent.store(true, Ordering::Relaxed);
            let mut failed = match connection.try_send_request(*request).await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            // hyper returns requests that were queued on a closing connection.
            let unsent = failed.take_message();
            let sent = if unsent.is_some() || was_unprocessed(failed.error()) { Delivery::NotSent } else { Delivery::Unknown };
            maybe_sent.store(sent == Delivery::Unknown, Ordering::Relaxed);
            match unsent {
                Some(unsent) if is_first => *request = unsent,
                _ => return Err(ChannelError::Interrupted { to: self.0.to.clone(), source: failed.into_error(), sent }),
            }
            is_first = false;
        }
    }

    async fn connection(&self) -> Result<SendRequest<Body>, ChannelError> {
        let open = &self.0.active;
        // Written only on change: every processor reads this cache line.
        if !open.is_used.load(Ordering::Relaxed) {
            open.is_used.store(true, Ordering::Relaxed);
        }
        if let Some(connection) = open.get() {
            return Ok(connection);
        }
        let closed = || ChannelError::Closed { to: self.0.to.clone() };
        let (ask, answer) = oneshot::channel();
        self.0.connection_requests.send(ask).await.map_err(|_| closed())?;
        let answer = answer.await.map_err(|_| closed())?;
        answer.map_err(|source| ChannelError::Unreachable { to: self.0.to.clone(), source })
    }

    /// HTTP/2 requires an absolute URI.
    fn address(&self, request: &mut Request<Body>) {
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        parts.authority = Some(self.0.authority.clone());
        parts.path_and_query.get_or_insert(http::uri::PathAndQuery::from_static("/"));
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    }
}

/// Whether the peer did not process the request (RFC 9113, section 8.7).
fn was_unprocessed(error: &hyper::Error) -> bool {
    let error = error.source().and_then(|source| source.downcast_ref::<h2::Error>());
    error.is_some_and(|error| error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM)))
}

impl fmt::Debug for Channel {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Channel({})", self.0.to)
    }
}

#[cfg(test)]
mod tests;
