//! A connection as one `wasi:http` call. Go and JavaScript keep their handler under `listen`. A WebSocket, and each request of HTTP/2,
//! reaches their server through a call with [`STREAM_HEADER`], whose two bodies are the raw bytes. See docs/design/listening.md.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use futures_util::stream;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header::HOST};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::upstream::Protocol;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::StreamReader;
use wasmtime_wasi_http::WasiBody;

use super::{
    concurrent,
    exchange::{from_guest, no_response, wrong_protocol},
    pool::StreamCall,
};
use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    framing,
    limits::HEADER_BYTES_MAX,
    listen::{
        grpc::GrpcCall,
        head_timer::HeadTimer,
        limits::STREAM_WINDOW_BYTES,
        pipe::{self, Writer},
        request_head,
        websocket::{self, Stopping, WebSocketSlot},
    },
    program::Program,
    request::{Deadline, Purpose, RequestContext, Started},
};

/// The gateway removes such a name from every other request.
const STREAM_HEADER: HeaderName = HeaderName::from_static("x-shoal-stream");

/// The language runtime takes the client's address and the ids of its log lines from the call.
const CALL_HEADERS: [HeaderName; 4] =
    [HOST, HeaderName::from_static("x-forwarded-for"), HeaderName::from_static("x-request-id"), HeaderName::from_static("traceparent")];

/// The protocol in which `request` must travel inside a call. `None` if the handler takes it.
pub(super) fn protocol_of<B>(program: &Program, request: &Request<B>, purpose: Purpose) -> Option<Protocol> {
    let listen = program.reuse.policy.listen.as_ref().filter(|_| program.reuse.policy.takes_streams && purpose != Purpose::Wake)?;
    let is_websocket = request.extensions().get::<WebSocketSlot>().is_some();
    is_websocket.then_some(Protocol::Http1).or((listen.protocol == Protocol::Http2).then_some(Protocol::Http2))
}

pub(super) async fn handle(
    program: Arc<Program>,
    mut request: Request<WasiBody>,
    protocol: Protocol,
    context: RequestContext,
    deadline: Deadline,
) -> Result<Response<SandboxBody>, SandboxError> {
    let purpose = context.purpose;
    if purpose == Purpose::Start {
        request_head::make_probe(&mut request, protocol);
    }
    let response_context =
        ResponseContext::new(request.method(), Arc::clone(&program), Arc::clone(&context.request_id), context.ordinal, None);
    let slot = request.extensions_mut().remove::<WebSocketSlot>();
    let timer = HeadTimer::new(&request, program.reuse.policy.listen.as_ref(), &context, deadline);
    let (call, writer) = call_for(&request);
    request_head::prepare(&mut request, protocol, slot.is_some())
        .map_err(|error| SandboxError::BadRequest { reason: error.to_string() })?;
    let call = concurrent::handle(Arc::clone(&program), call, context, deadline).await?.into_body();
    let stopping = Stopping([program.shared.ending.clone(), call.sandbox_closed().unwrap_or_default()]);

    let failure = Arc::<OnceLock<SandboxError>>::default();
    let failed = Arc::clone(&failure);
    let reader = StreamReader::new(call.map_err(move |error| io::Error::other(failed.get_or_init(|| error).clone())).into_data_stream());
    let answered = async {
        let grpc = GrpcCall::of(&request);
        match (send(tokio::io::join(reader, writer), request, protocol).await, slot) {
            (Ok(response), Some(slot)) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                websocket::open(response, slot, None, stopping).await
            }
            (received, _) => from_guest(received, grpc),
        }
    };
    let error = match timer.wait(std::pin::pin!(answered)).await {
        Err(_) => return Err(program.timeout_error(deadline, &response_context.log())),
        Ok(Ok(response)) => match framing::fault(&response, true) {
            None => return SandboxBody::from_response(response, None, response_context),
            Some(fault) => SandboxError::BadResponse { reason: fault.to_owned() },
        },
        Ok(Err(_)) if let Some(failure) = failure.get() => return Err(failure.clone()),
        Ok(Err(error)) if purpose == Purpose::Start => wrong_protocol(protocol, &error),
        Ok(Err(error)) => no_response(&error),
    };
    response_context.log().log_failure(&error.to_string(), "");
    Err(error)
}

/// The call that carries `request`, and the writer of its body.
fn call_for(request: &Request<WasiBody>) -> (Request<WasiBody>, Writer) {
    let (reader, writer) = pipe::one_way();
    let frames = stream::poll_fn(move |context| reader.poll_bytes(context).map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes)))));
    let mut call = Request::new(StreamBody::new(frames).boxed_unsync());
    (*call.method_mut(), *call.uri_mut()) = (Method::POST, request.uri().clone());
    let copied =
        CALL_HEADERS.into_iter().filter_map(|name| Some((name.clone(), request.headers().get_all(name).iter().next_back()?.clone())));
    call.headers_mut().extend(copied.chain([(STREAM_HEADER, HeaderValue::from_static("1"))]));
    call.extensions_mut().insert(StreamCall);
    request.extensions().get::<Started>().map(|started| call.extensions_mut().insert(started.clone()));
    (call, writer)
}

/// The connection carries only this request, and closes when the request or its response is dropped.
async fn send(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<WasiBody>,
    protocol: Protocol,
) -> hyper::Result<Response<Incoming>> {
    let connection = TokioIo::new(connection);
    let response = match protocol {
        Protocol::Http1 => {
            let (mut sender, connection) = http1::Builder::new().max_buf_size(HEADER_BYTES_MAX).writev(false).handshake(connection).await?;
            tokio::spawn(connection.with_upgrades());
            futures_util::future::Either::Left(sender.send_request(request))
        }
        Protocol::Http2 => {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.initial_stream_window_size(STREAM_WINDOW_BYTES).max_send_buf_size(STREAM_WINDOW_BYTES as usize);
            let (mut sender, connection) = builder.max_header_list_size(HEADER_BYTES_MAX as u32).handshake(connection).await?;
            tokio::spawn(connection);
            futures_util::future::Either::Right(sender.send_request(request))
        }
    };
    response.await
}
