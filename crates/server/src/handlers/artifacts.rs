//! Upload and download of artifacts.

use std::{cmp::Reverse, io, sync::Arc};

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
use model::{Code, id::Digest, problem::chain};
use tokio_util::io::ReaderStream;

use super::{node::Worker, peer::PeerCaller};
use crate::{
    api_error::ApiError,
    artifact_replication::{Search, content_length},
    artifacts::{UploadError, limits::UPLOAD_MAX},
    context::ServerContext,
    extract::IdPath,
    forward::forwarded_request,
    limits::REJECTED_UPLOAD_DRAIN_MAX,
    listener::request_source::RequestSource,
    peers::Lane,
    raft::replica::Replica,
    workers::downloads::PIECE_BYTES,
};

pub(crate) async fn head(State(context): State<Arc<ServerContext>>, IdPath(digest): IdPath<Digest>) -> Result<Response, ApiError> {
    // The client is about to apply it.
    context.artifacts.local.touch(&digest).await;
    let size = context.artifacts.local.size(&digest).ok_or_else(|| unknown_artifact(&digest))?;
    Ok([(header::CONTENT_LENGTH, size.to_string()), (header::CONTENT_TYPE, "application/wasm".to_owned())].into_response())
}

pub(crate) async fn put(
    State(context): State<Arc<ServerContext>>,
    IdPath(digest): IdPath<Digest>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let length = content_length(&parts.headers);
    if length.is_some_and(|length| length > ARTIFACT_BYTES_MAX) {
        return Err(UploadError::TooLarge.into());
    }
    let token = parts.extensions.get::<Caller>().and_then(|caller| caller.token.clone());
    let mut pieces = body.into_data_stream();
    let mut is_unread = true;
    let slot = context.upload_slots.try_acquire(token);
    let stored = match &slot {
        Some(_) => context.artifacts.store(&digest, length, pieces.by_ref().inspect(|_| is_unread = false)).await,
        None => Err(UploadError::Busy),
    };
    let Err(error) = stored else { return Ok(StatusCode::CREATED.into_response()) };
    let may_forward = error.is_storage_fault() && parts.extensions.get::<RequestSource>() != Some(&RequestSource::Server);
    let server = substitute(&context.replica).filter(|_| may_forward);
    // The body is lost once it was read. The fault is known now, so the next attempt is forwarded.
    let error =
        if server.is_some() && !is_unread { context.replica.retry_after_fault(chain(&error)) } else { context.artifacts.api_error(error) };
    let Some(server) = server.filter(|_| is_unread) else {
        drop(slot);
        drain_body(&mut pieces).await;
        return Err(error);
    };
    tracing::warn!(server = context.peers.name(server), cause = error.message(), "an upload is forwarded to another server");
    let request = forwarded_request(Request::from_parts(parts, Body::from_stream(pieces)), UPLOAD_MAX)?;
    let response = context.peers.request(server, Lane::Bytes, request, UPLOAD_MAX).await;
    response.map(|response| response.map(Body::new)).map_err(|failure| {
        tracing::warn!(error = %chain(&failure), "cannot forward an upload");
        error
    })
}

/// The server that receives the uploads that this server cannot store: the leader, or the most up-to-date follower.
fn substitute(replica: &Replica) -> Option<u64> {
    replica.other_leader().ok()?.or_else(|| {
        let followers = replica.consensus.progress().into_iter().filter(|one| one.id != replica.node.0 && one.last_response_age.is_some());
        followers.max_by_key(|one| (one.matched, Reverse(one.last_response_age))).map(|one| one.id)
    })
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
    // No server stores a composition: it follows from its revision.
    if let Some(composition) = context.state().revisions_running(&digest).find_map(|revision| revision.frozen.compositions().get(&digest)) {
        return Ok(composition.to_bytes().into_response());
    }
    match context.artifacts.fetch(&digest).await {
        Ok(search) => search.check_complete(&digest)?,
        Err(error) if error.is_storage_fault() => {
            return context.artifacts.download(&digest).await.ok_or_else(|| context.artifacts.api_error(error));
        }
        Err(error) => return Err(error.into()),
    }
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

/// Fetches an artifact from the server that sends the request, or else from any other server.
pub(crate) async fn fetch(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    IdPath(digest): IdPath<Digest>,
) -> Result<StatusCode, ApiError> {
    let server = from.server()?;
    let search = context.artifacts.fetch_preferring(Some(server.node.0), &digest).await;
    if search.map_err(|error| context.artifacts.api_error(error))? != Search::Stored {
        let message = format!("server {} cannot fetch artifact {digest} from any server", context.settings.node);
        return Err(ApiError::new(Code::E0407, message, ""));
    }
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
