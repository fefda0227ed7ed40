//! A WebSocket to a handler with `listen`. It has a connection of its own, so its call stands for it in the pool.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use model::upstream::Protocol;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout_at,
};
use tokio_util::io::StreamReader;
use wasmtime_wasi_http::WasiBody;

use super::{
    concurrent,
    exchange::{from_guest, no_response},
};
use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    framing,
    limits::HEADER_BYTES_MAX,
    listen::{
        call, pipe, request_head,
        websocket::{self, Stopping},
    },
    program::Program,
    request::{Deadline, RequestContext},
};

/// The language runtime takes the ids of its log lines from the call.
const ID_HEADERS: [&str; 2] = ["x-request-id", "traceparent"];

pub(super) async fn handle(
    program: Arc<Program>,
    mut request: Request<WasiBody>,
    context: RequestContext,
    deadline: Deadline,
) -> Result<Response<SandboxBody>, SandboxError> {
    let response_context =
        ResponseContext::new(request.method(), Arc::clone(&program), Arc::clone(&context.request_id), context.ordinal, None);
    let (input, writer) = pipe::one_way();
    let call = call::head(&request, &ID_HEADERS).map(|()| call::body(input));
    request_head::prepare(&mut request, Protocol::Http1, true).map_err(|error| SandboxError::BadRequest { reason: error.to_string() })?;
    let call = concurrent::handle(Arc::clone(&program), call, context, deadline).await?.into_body();
    let stopping = Stopping([program.shared.ending.clone(), call.sandbox_closed().unwrap_or_default()]);

    let failure = Arc::<OnceLock<SandboxError>>::default();
    let failed = Arc::clone(&failure);
    let reader = StreamReader::new(call.map_err(move |error| io::Error::other(failed.get_or_init(|| error).clone())).into_data_stream());
    let answered = async {
        match send(tokio::io::join(reader, writer), request).await {
            Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => websocket::open(response, None, stopping).await,
            received => from_guest(received, None),
        }
    };
    let error = match timeout_at(deadline.at, answered).await {
        Err(_) => return Err(program.timeout_error(deadline, &response_context.log())),
        Ok(Ok(response)) => match framing::fault(&response, true) {
            None => return SandboxBody::from_response(response, None, response_context),
            Some(fault) => SandboxError::BadResponse { reason: fault.to_owned() },
        },
        Ok(Err(_)) if let Some(failure) = failure.get() => return Err(failure.clone()),
        Ok(Err(error)) => no_response(&error),
    };
    response_context.log().log_failure(&error.to_string(), "");
    Err(error)
}

/// The connection closes when the request or its response is dropped.
async fn send(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<WasiBody>,
) -> hyper::Result<Response<Incoming>> {
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(HEADER_BYTES_MAX).writev(false).handshake(TokioIo::new(connection)).await?;
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await
}
