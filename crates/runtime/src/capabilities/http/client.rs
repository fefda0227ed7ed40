//! Sends the outgoing requests of one component: connection pool, limits and timeouts. Egress rules are checked by the
//! caller.

use std::{
    convert::Infallible,
    future::pending,
    pin::{Pin, pin},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt as _, future::OptionFuture};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::{
        self,
        connect::{CaptureConnection, capture_connection},
    },
    rt::TokioTimer,
};
use model::{
    app::{Reuse, ReuseMode},
    egress::Egress,
    id::ComponentId,
};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until, timeout_at},
};
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::{
    bodies::{Download, Permits, RequestBody, Upload},
    cluster::ClusterSockets,
    connector::{ConnectError, Connector},
    destination::EgressDenial,
    errors,
    http_context::HttpContext,
    links::{self, RelayedBody},
};
use crate::{limits, links::LinkCall};

/// Created with the program; the pool is created by the first request and ends with the program.
pub(super) struct EgressClient {
    egress: Arc<Egress>,
    http_context: Arc<HttpContext>,
    /// The runtime on which the program was created. Connections run there, also when a guest of the background pool
    /// opened them.
    executor: Option<Handle>,
    in_flight: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    pub(super) connections_max: usize,
    connector: OnceLock<Connector>,
    pool: OnceLock<Pool>,
    /// For gRPC without TLS, which has no way to negotiate HTTP/2.
    h2c_pool: OnceLock<Pool>,
}

type Pool = legacy::Client<Connector, Upload>;

/// Why a request has no response.
pub(super) enum EgressFailure {
    /// Denied after name resolution.
    Denied(EgressDenial),
    /// Any other error: for the guest, and with more detail for its log if there is any.
    Failed(Error, Option<String>),
}

/// Spawns the connection tasks of the pool.
#[derive(Clone)]
struct Executor(Handle);

/// A request body without a reader. Dropping it drains the rest.
struct DrainOnDrop {
    body: RequestBody,
    http_context: Arc<HttpContext>,
    executor: Handle,
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        // Most have been read to their end, or are empty.
        if std::thread::panicking() || matches!(self.body.upload().frame().now_or_never(), Some(None | Some(Err(_)))) {
            return;
        }
        let request_body = self.body.clone();
        let rest = async move { tokio::time::timeout(limits::DENIED_REQUEST_DRAIN, request_body.drain()).await };
        self.http_context.tasks.spawn_on(rest, &self.executor);
    }
}

/// Timeouts of the phases of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RequestTimeouts {
    connect: Duration,
    first_byte: Duration,
    between_bytes: Duration,
}

/// The connections of a component on this node. `shoal plan` promises a database that no instance exceeds the base limit, so
/// a component with TCP access gets a higher limit only if its number of sandboxes keeps that promise.
fn connections_max(egress: &Egress, reuse: Option<&Reuse>, size_factor: usize) -> usize {
    let sandboxes =
        reuse.filter(|reuse| matches!(reuse.mode, Some(ReuseMode::Serial | ReuseMode::Concurrent))).and_then(|reuse| reuse.sandboxes);
    let is_bounded = sandboxes.is_some_and(|count| count as usize * limits::SOCKETS_OF_SANDBOX_MAX <= limits::EGRESS_CONNECTIONS_MAX);
    limits::EGRESS_CONNECTIONS_MAX * if is_bounded || !egress.allows_tcp() { size_factor } else { 1 }
}

impl EgressClient {
    pub(super) fn new(egress: Arc<Egress>, reuse: Option<&Reuse>, http_context: Arc<HttpContext>) -> Self {
        let size_factor = http_context.size_factor;
        let connections_max = connections_max(&egress, reuse, size_factor);
        Self {
            egress,
            http_context,
            executor: Handle::try_current().ok(),
            in_flight: Arc::new(Semaphore::new(limits::EGRESS_IN_FLIGHT_MAX * size_factor)),
            connections: Arc::new(Semaphore::new(connections_max)),
            connections_max,
            connector: OnceLock::new(),
            pool: OnceLock::new(),
            h2c_pool: OnceLock::new(),
        }
    }

    pub(super) fn egress(&self) -> &Egress {
        &self.egress
    }

    pub(super) fn cluster(&self) -> &ClusterSockets {
        &self.http_context.cluster
    }

    /// Whether the cluster has instances of `component`.
    pub(super) fn links(&self) -> Option<Arc<dyn crate::links::LinkClient>> {
        self.http_context.links.get().cloned()
    }

    pub(super) fn has_instances(&self, component: &ComponentId) -> bool {
        self.http_context.links.get().is_some_and(|links| links.has_instances(component))
    }

    /// Sends `request`, to a linked component or to an external host, and waits for the response head. `of_sandbox`
    /// limits the requests of one sandbox; all permits are held until the response body is dropped. `waiting` (for head
    /// and body) is dropped when the request leaves the queue; the part for the body also when the body turns out to be
    /// empty. `report_wait` is called during a long wait for the limit of the component.
    pub(super) async fn send(
        &self,
        (request, link): (Request<WasiBody>, Option<LinkCall>),
        options: Option<RequestOptions>,
        of_sandbox: impl Future<Output = OwnedSemaphorePermit>,
        waiting: [impl Send; 2],
        report_wait: impl FnOnce() + Send,
    ) -> Result<Response<WasiBody>, EgressFailure> {
        let (head, body) = request.into_parts();
        let request_body = RequestBody::new(body);
        let request = Request::from_parts(head, request_body.upload());
        let timeouts = RequestTimeouts::from_options(options, link.is_some());
        let response = self.exchange((request, link), &request_body, timeouts, of_sandbox, waiting, report_wait).await;
        if response.is_err() {
            self.drain_in_background(request_body);
        }
        response
    }

    /// Drains the body of a failed request for a limited time, so that the guest sees the actual error instead of a
    /// broken pipe.
    pub(super) fn drain_in_background(&self, request_body: RequestBody) {
        drop(self.drain_on_drop(request_body));
    }

    fn drain_on_drop(&self, request_body: RequestBody) -> DrainOnDrop {
        DrainOnDrop { body: request_body, http_context: Arc::clone(&self.http_context), executor: self.executor() }
    }

    async fn exchange(
        &self,
        (mut request, link): (Request<Upload>, Option<LinkCall>),
        request_body: &RequestBody,
        timeouts: RequestTimeouts,
        of_sandbox: impl Future<Output = OwnedSemaphorePermit>,
        waiting: [impl Send; 2],
        report_wait: impl FnOnce() + Send,
    ) -> Result<Response<WasiBody>, EgressFailure> {
        let connect_by = Instant::now() + timeouts.connect;
        let ([head, body], is_next) = (waiting, link.as_ref().is_some_and(|call| call.is_next));
        let acquire = async {
            let of_component = (!is_next).then(|| super::sandbox_egress::acquire(&self.in_flight, report_wait));
            let permits = async { (of_sandbox.await, OptionFuture::from(of_component).await) };
            timeout_at(connect_by, permits).await.map_err(|_| Error::ConnectionLimitReached)
        };
        let bodiless = async {
            request_body.wait_until_empty().await;
            drop(body);
            pending::<Infallible>().await
        };
        let permits = tokio::select! { biased; permits = acquire => permits?, never = bodiless => match never {} };
        drop(head);
        if let Some(call) = link {
            let response = self.call_component(call, request, timeouts, request_body).await?;
            check_header_size(&response)?;
            return Ok(response.map(|body| Download::new(body, timeouts.between_bytes, permits).boxed_unsync()));
        }
        let mut connection = capture_connection(&mut request);
        let mut response = pin!(self.pool(needs_h2c(&request)).request(request));
        tokio::select! {
            biased;
            response = &mut response => return self.map_response(response, &connection, timeouts, permits),
            _ = wait_for_connection(&mut connection) => {}
            () = sleep_until(connect_by) => return Err(Error::ConnectionTimeout.into()),
        }
        let response = timeouts.wait_for_response(response, request_body).await?;
        self.map_response(response, &connection, timeouts, permits)
    }

    /// Sends a request to another component.
    async fn call_component(
        &self,
        call: LinkCall,
        request: Request<Upload>,
        timeouts: RequestTimeouts,
        request_body: &RequestBody,
    ) -> Result<Response<RelayedBody>, EgressFailure> {
        let links = self.http_context.links.get().ok_or(Error::DestinationUnavailable)?;
        // The component may respond before the request body has ended.
        let rest = self.drain_on_drop(request_body.clone());
        let upload = |body: Upload| {
            body.map_err(move |error| {
                let _ = &rest;
                error.into()
            })
        };
        let call_future = links.call(call, request.map(|body| upload(body).boxed()));
        let response = pin!(links::relay(call_future, self.executor()));
        Ok(timeouts.wait_for_response(response, request_body).await??)
    }

    fn map_response(
        &self,
        response: Result<Response<Incoming>, legacy::Error>,
        connection: &CaptureConnection,
        timeouts: RequestTimeouts,
        permits: Permits,
    ) -> Result<Response<WasiBody>, EgressFailure> {
        let response = response.map_err(|error| EgressFailure::from_client_error(&error))?;
        // Closes the connection after use, so that idle connections leave room for other destinations.
        if self.connections.available_permits() < self.connections_max / 2
            && let Some(connection) = &*connection.connection_metadata()
        {
            connection.poison();
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Err(Error::HttpUpgradeFailed.into());
        }
        check_header_size(&response)?;
        let body = |body: Incoming| body.map_err(|error| errors::from_body_error(&error));
        Ok(response.map(|incoming| Download::new(body(incoming), timeouts.between_bytes, permits).boxed_unsync()))
    }

    pub(super) fn connector(&self) -> &Connector {
        self.connector.get_or_init(|| {
            Connector::new(Arc::clone(&self.egress), Arc::clone(&self.http_context), self.executor(), Arc::clone(&self.connections))
        })
    }

    fn pool(&self, is_h2c: bool) -> &Pool {
        let pool = if is_h2c { &self.h2c_pool } else { &self.pool };
        pool.get_or_init(|| {
            legacy::Client::builder(Executor(self.executor()))
                .http2_only(is_h2c)
                .pool_timer(TokioTimer::new())
                .timer(TokioTimer::new())
                .pool_idle_timeout(limits::EGRESS_IDLE_TIMEOUT)
                .pool_max_idle_per_host(limits::EGRESS_IDLE_CONNECTIONS_MAX)
                .http1_max_buf_size(limits::EGRESS_BUFFER_BYTES_MAX)
                .http2_max_header_list_size(limits::HEADER_BYTES_MAX as u32)
                .http2_initial_stream_window_size(limits::EGRESS_STREAM_WINDOW_BYTES)
                .http2_initial_connection_window_size(limits::EGRESS_CONNECTION_WINDOW_BYTES)
                .http2_max_send_buf_size(limits::EGRESS_BUFFER_BYTES_MAX)
                .http2_keep_alive_interval(limits::EGRESS_KEEP_ALIVE)
                .http2_keep_alive_timeout(limits::EGRESS_KEEP_ALIVE)
                .build(self.connector().clone())
        })
    }

    fn executor(&self) -> Handle {
        self.executor.clone().unwrap_or_else(Handle::current)
    }
}

/// Whether `request` is gRPC without TLS.
fn needs_h2c<B>(request: &Request<B>) -> bool {
    crate::listen::grpc::GrpcCall::of(request).is_some() && request.uri().scheme_str() == Some("http")
}

fn check_header_size<B>(response: &Response<B>) -> Result<(), Error> {
    let bytes: usize = response.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if bytes > limits::HEADER_BYTES_MAX { Err(Error::HttpResponseHeaderSectionSize(u32::try_from(bytes).ok())) } else { Ok(()) }
}

/// Resolves when a connection has taken the request; never, when that fails.
async fn wait_for_connection(connection: &mut CaptureConnection) {
    if connection.wait_for_connection_metadata().await.is_none() {
        pending().await
    }
}

impl RequestTimeouts {
    fn from_options(options: Option<RequestOptions>, is_link: bool) -> Self {
        let options = options.unwrap_or_default();
        let (read_default, read_max) = if is_link {
            (limits::LINK_READ_TIMEOUT_MAX, limits::LINK_READ_TIMEOUT_MAX)
        } else {
            (limits::EGRESS_READ_TIMEOUT_DEFAULT, limits::EGRESS_READ_TIMEOUT_MAX)
        };
        Self {
            connect: options.connect_timeout.unwrap_or(limits::EGRESS_CONNECT_TIMEOUT_DEFAULT).min(limits::EGRESS_CONNECT_TIMEOUT_MAX),
            first_byte: options.first_byte_timeout.unwrap_or(read_default).min(read_max),
            between_bytes: options.between_bytes_timeout.unwrap_or(read_default).min(read_max),
        }
    }

    /// Waits for the response until the read timeout.
    async fn wait_for_response<T>(
        self,
        mut response: Pin<&mut impl Future<Output = T>>,
        request_body: &RequestBody,
    ) -> Result<T, EgressFailure> {
        let connected_at = Instant::now();
        loop {
            let deadline = self.response_deadline(connected_at, request_body.last_progress_at());
            if deadline <= Instant::now() {
                return Err(Error::ConnectionReadTimeout.into());
            }
            tokio::select! {
                biased;
                response = &mut response => return Ok(response),
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// The deadline for the response head. The timeout starts after the last upload progress.
    fn response_deadline(self, connected_at: Instant, sent_at: Instant) -> Instant {
        connected_at.max(sent_at) + self.first_byte
    }
}

impl EgressFailure {
    fn from_client_error(error: &legacy::Error) -> Self {
        match errors::find_cause::<ConnectError>(error) {
            Some(ConnectError::Denied(denied)) => Self::Denied(denied.clone()),
            Some(connect @ ConnectError::Tls(_)) => {
                let cause = std::error::Error::source(connect).map(|cause| format!(": {cause}")).unwrap_or_default();
                Self::Failed(errors::from_connect_error(connect), Some(format!("{connect}{cause}")))
            }
            _ => Self::Failed(errors::from_request_error(error), None),
        }
    }
}

impl From<Error> for EgressFailure {
    fn from(error: Error) -> Self {
        Self::Failed(error, None)
    }
}

impl<F> hyper::rt::Executor<F> for Executor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(future);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clamps_guest_timeouts_to_maximum() {
        let second = Duration::from_secs(1);
        let check = |asked: Option<Duration>, connect, silence| {
            let options = RequestOptions { connect_timeout: asked, first_byte_timeout: asked, between_bytes_timeout: asked };
            assert_eq!(
                RequestTimeouts::from_options(Some(options), false),
                RequestTimeouts { connect, first_byte: silence, between_bytes: silence }
            );
        };
        check(None, limits::EGRESS_CONNECT_TIMEOUT_DEFAULT, limits::EGRESS_READ_TIMEOUT_DEFAULT);
        check(Some(second), second, second);
        check(Some(Duration::ZERO), Duration::ZERO, Duration::ZERO);
        check(Some(Duration::MAX), limits::EGRESS_CONNECT_TIMEOUT_MAX, limits::EGRESS_READ_TIMEOUT_MAX);
    }

    #[test]
    fn a_call_over_a_link_waits_as_long_as_a_component_may_take() {
        let longest = model::limits::TIMEOUT_MAX.duration();
        let unset = RequestTimeouts::from_options(None, true);
        assert_eq!((unset.first_byte, unset.between_bytes), (longest, longest));
        let asked = Duration::from_secs(1_200);
        let options = RequestOptions { first_byte_timeout: Some(asked), ..RequestOptions::default() };
        assert_eq!(RequestTimeouts::from_options(Some(options), true).first_byte, asked);
    }

    #[test]
    fn response_timeout_starts_after_connect_and_last_upload() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let timeouts = RequestTimeouts { connect: second, first_byte: 5 * second, between_bytes: second };
        assert_eq!(timeouts.response_deadline(begin, begin), begin + 5 * second);
        assert_eq!(timeouts.response_deadline(begin, begin + 30 * second), begin + 35 * second, "an upload restarts the timeout");
        assert_eq!(timeouts.response_deadline(begin + 2 * second, begin), begin + 7 * second, "a connect restarts the timeout");
    }
}
