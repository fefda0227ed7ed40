//! The protocol of the stores between nodes: batches of workers, and requests to the storage leader. Errors of a batch are part of its answer.

use std::sync::Arc;

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State,
};
use control::{admission::store_access::StoreCaller, membership::group_status::Tolerance};
use model::{Code, id::NodeId};
use serde::de::DeserializeOwned;
use storage::{limits::MESSAGE_BYTES_MAX, wire};

use super::node::Worker;
use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{Json, JsonResponse},
    raft::tolerance,
    stores::{maintenance, service},
};

pub(crate) async fn write(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    body: Body,
) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.write(StoreCaller::Worker(node), message(body).await?).await))
}

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    body: Body,
) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.read(StoreCaller::Worker(node), &message(body).await?).await))
}

pub(crate) async fn read_local(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    body: Body,
) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.read_local(StoreCaller::Worker(node), &message(body).await?).await))
}

pub(crate) async fn pull(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    body: Body,
) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.pull(node, message(body).await?).await))
}

pub(crate) async fn watch_messages(
    State(context): State<Arc<ServerContext>>,
    Extension(Worker(node)): Extension<Worker>,
    body: Body,
) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.watch_messages(node, message(body).await?).await))
}

pub(crate) async fn read_as_leader(State(context): State<Arc<ServerContext>>, body: Body) -> Result<Bytes, ApiError> {
    let (worker, batch) = message(body).await?;
    Ok(wire::encode(&context.stores.read_as_leader(worker, &batch).await))
}

pub(crate) async fn watch_as_leader(State(context): State<Arc<ServerContext>>, body: Body) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.watch_as_leader(&message(body).await?).await))
}

pub(crate) async fn pull_as_leader(State(context): State<Arc<ServerContext>>, body: Body) -> Result<Bytes, ApiError> {
    Ok(wire::encode(&context.stores.pull_as_leader(&message(body).await?).await))
}

pub(crate) async fn propose(State(context): State<Arc<ServerContext>>, body: Body) -> Result<Bytes, ApiError> {
    let batch = message(body).await?;
    Ok(wire::encode(&service::propose_as_leader(&context.stores.member, batch).await))
}

pub(crate) async fn remove(State(context): State<Arc<ServerContext>>, Json(node): Json<NodeId>) -> Result<JsonResponse<()>, ApiError> {
    maintenance::remove_as_leader(&context.stores.member, node).await.map(JsonResponse)
}

pub(crate) async fn transfer(State(context): State<Arc<ServerContext>>, Json(node): Json<NodeId>) -> Result<JsonResponse<()>, ApiError> {
    maintenance::transfer_as_leader(&context.stores.member, node).await.map(JsonResponse)
}

pub(crate) async fn tolerance(State(context): State<Arc<ServerContext>>) -> JsonResponse<Option<Tolerance>> {
    JsonResponse(tolerance::of_storage_leader(&context.stores.member))
}

async fn message<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    wire::decode(&read_body(body, MESSAGE_BYTES_MAX).await?).map_err(|message| ApiError::new(Code::E0408, message, ""))
}

async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    axum::body::to_bytes(body, bytes_max)
        .await
        .map_err(|error| ApiError::new(Code::E0408, format!("a message was interrupted: {error}"), ""))
}
