//! One request to a listening program, from its head until the end of its response.

use std::{error::Error as _, sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use http::{Method, Response, StatusCode, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use model::{problem::chain, upstream::Protocol};
use tokio::{sync::oneshot, time::Instant};
use wasmtime_wasi_http::WasiBody;

use super::{
    pool::SharedRequest,
    shared_sandbox::{PendingRequest, SharedSandbox},
};
use crate::{
    error::SandboxError,
    framing,
    handler::GuestResponse,
    listen::{
        body_error,
        connections::{Connections, Receipt, Stream, Way},
        grpc::GrpcCall,
        port::Port,
        request_head,
        websocket::{self, Stopping, WebSocketHandshake},
    },
    request::{Purpose, Started},
};

/// A request that a sandbox has taken, and that its guest has not got yet.
pub(super) struct Exchange {
    request: http::Request<WasiBody>,
    answer: oneshot::Sender<GuestResponse>,
    place: Place,
    pub(super) protocol: Protocol,
}

/// Counts a request in its sandbox until it is dropped.
struct Place {
    sandbox: Arc<SharedSandbox>,
    pending: Arc<PendingRequest>,
    is_socket: bool,
    stream: Option<Stream>,
}

impl Exchange {
    pub(super) fn new(job: SharedRequest, sandbox: &Arc<SharedSandbox>, protocol: Protocol) -> Self {
        let SharedRequest { request, answer, pending, .. } = job;
        let is_socket = request.extensions().get::<WebSocketHandshake>().is_some();
        let protocol = if is_socket { Protocol::Http1 } else { protocol };
        sandbox.begin(None, &pending);
        Self { request, answer, protocol, place: Place { sandbox: Arc::clone(sandbox), pending, is_socket, stream: None } }
    }

    pub(super) fn purpose(&self) -> Purpose {
        self.place.pending.purpose
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.answer.is_closed()
    }

    /// Answers a wake request, which the program never sees.
    pub(super) fn answer_wake(self) {
        let _ = self.answer.send(Ok(Response::new(WasiBody::default())));
    }

    pub(super) fn fail(self, error: SandboxError) {
        self.place.pending.fail(error);
    }

    /// Sends the request. `None` if it is invalid.
    pub(super) fn send(mut self, connections: &mut Connections, way: Way, now: Instant) -> Option<Receipt> {
        if self.purpose() == Purpose::Start {
            request_head::make_probe(&mut self.request, self.protocol);
        }
        if let Err(error) = request_head::prepare(&mut self.request, self.protocol, self.place.is_socket) {
            self.fail(SandboxError::BadRequest { reason: error.to_string() });
            return None;
        }
        let Self { mut request, mut answer, mut place, protocol } = self;
        let is_head = request.method() == Method::HEAD;
        let grpc = GrpcCall::of(&request).filter(|_| protocol == Protocol::Http2);
        Started::report(&request);
        request.extensions_mut().clear();
        // A stream that only receives is progress too.
        let meter = Arc::clone(&place.sandbox.meter);
        let request = request.map(|body| body.inspect_frame(move |frame| meter.credit_response_frame(frame)).boxed_unsync());
        let (response, stream, receipt) = connections.send(way, request, now);
        place.stream = Some(stream);
        connections.spawn(async move {
            let response = async { place.receive(response.await, grpc).await };
            // Dropping the request closes its connection or stream, so the program sees that its client has left.
            let received = match select(std::pin::pin!(response), std::pin::pin!(answer.closed())).await {
                Either::Left((received, _)) => received,
                Either::Right(_) => return,
            };
            match received {
                Ok(response) if let Some(fault) = framing::fault(&response, place.is_socket) => {
                    place.spoil_connection();
                    place.report(SandboxError::BadResponse { reason: fault.to_owned() });
                }
                Ok(response) => {
                    // After an unhandled exception, uvicorn closes the connection without announcing it.
                    if is_head || response.status().is_server_error() || framing::may_precede_stray_body(&response) {
                        place.spoil_connection();
                    }
                    let _ = answer.send(Ok(response.map(|body| place.hold_during(body))));
                }
                // The request learns why its program has ended.
                Err(_) if place.sandbox.failure.initialized() => {}
                Err(error) if place.pending.purpose == Purpose::Start => place.report(wrong_protocol(protocol, &error)),
                Err(error) if protocol == Protocol::Http2 && framing::is_unprocessed(&error) => {
                    place.pending.fail(SandboxError::Unprocessed)
                }
                // That is how a client cancels a gRPC stream.
                Err(error) if is_broken_upload(&error) => place.pending.fail(SandboxError::BadRequest { reason: chain(&error) }),
                Err(error) => place.report(no_response(&error)),
            }
        });
        Some(receipt)
    }
}

impl Place {
    async fn receive(&self, received: hyper::Result<Response<Incoming>>, grpc: Option<GrpcCall>) -> hyper::Result<Response<WasiBody>> {
        let response = match received {
            Ok(response) if self.is_socket && response.status() == StatusCode::SWITCHING_PROTOCOLS => response,
            received => return from_guest(received, grpc),
        };
        let closing = self.sandbox.closing.clone().unwrap_or_default();
        Box::pin(websocket::open(response, Some(Arc::clone(&self.sandbox.meter)), Stopping([closing.clone(), closing]))).await
    }

    fn hold_during(self, body: WasiBody) -> WasiBody {
        let body = match &self.stream {
            Some(stream) if !self.is_socket => stream.join_chunks(body),
            _ => body,
        };
        body.inspect_frame(move |_| self.mark_output()).boxed_unsync()
    }

    fn mark_output(&self) {
        self.sandbox.mark_output();
    }

    fn report(&self, error: SandboxError) {
        self.sandbox.meter.log().of_request(&self.pending.request_id, self.pending.trace.as_ref()).log_failure(&error.to_string(), "");
        self.pending.fail(error);
    }

    fn spoil_connection(&self) {
        self.stream.iter().for_each(Stream::spoil_connection);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.sandbox.end_request(&self.pending);
    }
}

/// The version belongs to one hop. A client that got HTTP/1.0 could not tell a broken body from a complete one.
pub(super) fn from_guest(received: hyper::Result<Response<Incoming>>, grpc: Option<GrpcCall>) -> hyper::Result<Response<WasiBody>> {
    let mut response = match (received, grpc) {
        (Ok(response), Some(grpc)) => response.map(|body| grpc.body(body)),
        (Ok(response), None) => response.map(|body| body.map_err(body_error).boxed_unsync()),
        (Err(error), Some(grpc)) => grpc.response(error)?,
        (Err(error), None) => return Err(error),
    };
    *response.version_mut() = Version::HTTP_11;
    Ok(response)
}

/// Whether hyper has reset an HTTP/2 stream because the body of its request has failed.
fn is_broken_upload(error: &hyper::Error) -> bool {
    let is_own_reset = |cause: &h2::Error| cause.is_reset() && !cause.is_remote() && !cause.is_library();
    error.source().and_then(|cause| cause.downcast_ref()).is_some_and(is_own_reset)
}

/// Why a connection has ended with `error` instead of a response.
pub(super) fn no_response(error: &hyper::Error) -> SandboxError {
    let reason = chain(error);
    if error.is_user() { SandboxError::BadRequest { reason } } else { SandboxError::BadResponse { reason } }
}

/// Why a connection has ended with `error` in a start check.
fn wrong_protocol(protocol: Protocol, error: &hyper::Error) -> SandboxError {
    let cause = chain(error);
    let reason = match protocol {
        Protocol::Http1 => format!("does not speak HTTP/1.1 ({cause}); turn off its TLS, or for gRPC set `listen.protocol` to `http2`"),
        Protocol::Http2 => format!("does not speak HTTP/2 without TLS ({cause}); turn off its TLS, or set `listen.protocol` to `http1`"),
    };
    SandboxError::NotServing { reason, is_certain: true }
}

/// Why a program has not listened within `limit`. `None` once it listens.
pub(super) fn not_listening(port: &Port, limit: Duration) -> Option<SandboxError> {
    let others: Vec<String> = (!port.has_listened()).then(|| port.other_numbers())?.iter().map(u16::to_string).collect();
    let reason = if others.is_empty() {
        format!("does not listen on port {} within {} ms", port.number, limit.as_millis())
    } else {
        format!("listens on port {}, and `listen.port` is {}", others.join(" and "), port.number)
    };
    Some(SandboxError::NotServing { reason, is_certain: !others.is_empty() })
}

/// Why a request for `purpose` has timed out, if the program does not serve at all.
pub(super) fn timeout_cause(port: &Port, purpose: Purpose, limit: Duration) -> Option<SandboxError> {
    let reason = format!("listens on port {}, but does not answer an HTTP request within {} ms", port.number, limit.as_millis());
    not_listening(port, limit).or_else(|| (purpose == Purpose::Start).then_some(SandboxError::NotServing { reason, is_certain: false }))
}
