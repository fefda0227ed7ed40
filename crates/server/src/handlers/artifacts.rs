//! Upload and download of artifacts.

use std::{io, sync::Arc};

use api::limits::ARTIFACT_BYTES_MAX;
use axum::{
    Extension,
    body::{Body, BodyDataStream},
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use control::admission::caller::Caller;
use control::views::assignment;
use futures_util::StreamExt;
use model::{Code, id::Digest};
use tokio_util::io::ReaderStream;

use super::{node::Worker, peer::PeerCaller};
use crate::{
    api_error::ApiError, artifacts::UploadError, context::ServerContext, downloads::PIECE_BYTES, extract::IdPath,
    limits::REJECTED_UPLOAD_DRAIN_MAX, retention,
};

pub(crate) async fn head(State(context): State<Arc<ServerContext>>, IdPath(digest): IdPath<Digest>) -> Result<Response, ApiError> {
    // The client is about to apply it.
    context.artifacts.local.touch(&digest);
    let size = context.artifacts.local.size(&digest).ok_or_else(|| unknown_artifact(&digest))?;
    Ok([(header::CONTENT_LENGTH, size.to_string()), (header::CONTENT_TYPE, "application/wasm".to_owned())].into_response())
}

pub(crate) async fn put(
    State(context): State<Arc<ServerContext>>,
    IdPath(digest): IdPath<Digest>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let length = request.headers().get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if length.is_some_and(|length| length > ARTIFACT_BYTES_MAX) {
        return Err(UploadError::TooLarge.into());
    }
    let token = request.extensions().get::<Caller>().and_then(|caller| caller.token.clone());
    let mut pieces = request.into_body().into_data_stream();
    retention::sweep(&context.replica, &context.artifacts.local).await;
    let stored = match context.upload_slots.try_acquire(token) {
        Some(_slot) => context.artifacts.local.store(&digest, &mut pieces).await,
        None => Err(UploadError::Busy),
    };
    if stored.is_err() {
        drain_body(&mut pieces).await;
    }
    stored?;
    Ok(StatusCode::CREATED)
}

/// Reads the rest of a rejected upload. If the connection closed at once, the client would see a broken pipe instead of the error.
async fn drain_body(pieces: &mut BodyDataStream) {
    let rest = async {
        let mut bytes = 0;
        while let Some(Ok(piece)) = pieces.next().await {
            bytes += piece.len() as u64;
            if bytes > ARTIFACT_BYTES_MAX {
                return;
            }
        }
    };
    if tokio::time::timeout(REJECTED_UPLOAD_DRAIN_MAX, rest).await.is_err() {
        tracing::debug!("a rejected upload continues; its connection is closed");
    }
}

/// Sends an artifact that the placements of a worker need; fetches it from another server if it is missing here.
pub(crate) async fn send_to_worker(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    IdPath(digest): IdPath<Digest>,
) -> Result<Response, ApiError> {
    let state = context.state();
    // In a blocking task: this reads the revisions of all placements of the node.
    let needs = tokio::task::spawn_blocking(move || {
        state.needs_artifact(node, &digest)
            || assignment::is_precompiled(&state, node, &digest)
            || assignment::is_earlier_artifact(&state, node, &digest)
    })
    .await;
    if !needs.unwrap_or(false) {
        // Another server may have sent the worker a placement that is not applied here yet; the worker retries.
        let message = format!("artifact {digest} is not assigned to {node} in the state of this server");
        return Err(ApiError::new(Code::E0407, message, "the worker retries automatically"));
    }
    context.artifacts.fetch(&digest).await;
    let path = context.artifacts.local.path(&digest);
    let size = tokio::fs::metadata(&path).await.map_err(|error| unreadable(&digest, &error))?.len();
    Ok(artifact_response(size, context.downloads.body(path)))
}

/// Takes no download slot: a write waits for this copy.
pub(crate) async fn send_to_server(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    IdPath(digest): IdPath<Digest>,
) -> Result<Response, ApiError> {
    from.server()?;
    let unreadable = |error| unreadable(&digest, &error);
    let file = tokio::fs::File::open(context.artifacts.local.path(&digest)).await.map_err(unreadable)?;
    let size = file.metadata().await.map_err(unreadable)?.len();
    Ok(artifact_response(size, Body::from_stream(ReaderStream::with_capacity(file, PIECE_BYTES))))
}

/// Fetches an artifact from the server that sends the request.
pub(crate) async fn fetch(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    IdPath(digest): IdPath<Digest>,
) -> Result<StatusCode, ApiError> {
    let server = from.server()?;
    let failed = |why| ApiError::new(Code::E0407, format!("artifact {digest} cannot be fetched from {}: {why}", server.node), "");
    context.artifacts.fetch_from(server.node.0, &digest).await.map_err(failed)?;
    Ok(StatusCode::CREATED)
}

fn artifact_response(size: u64, body: Body) -> Response {
    ([(header::CONTENT_LENGTH, size.to_string()), (header::CONTENT_TYPE, "application/wasm".to_owned())], body).into_response()
}

fn unreadable(digest: &Digest, error: &io::Error) -> ApiError {
    match error.kind() {
        io::ErrorKind::NotFound => unknown_artifact(digest),
        _ => ApiError::new(Code::E0406, format!("cannot read artifact {digest}: {error}"), ""),
    }
}

fn unknown_artifact(digest: &Digest) -> ApiError {
    let error = ApiError::new(Code::E0206, format!("artifact {digest} is not stored on this server"), "upload it with `shoal apply`");
    error.status(StatusCode::NOT_FOUND)
}
