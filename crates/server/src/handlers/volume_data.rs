//! The hidden bucket of a Volume, for `shoal volume`. Requests and responses are encoded as between nodes.
//!
//! The servers never interpret the keys. Every reader checks them, so wrong keys harm only their own Volume.

use std::{sync::Arc, time::Duration};

use api::v1::{VolumeReadQuery, VolumeWriteQuery};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{Path, State},
};
use control::admission::caller::Caller;
use http_body_util::{BodyExt as _, Limited};
use state::Refused;
use storage::{
    KeyValue as _, ListQuery, StoreError,
    command::Write,
    limits::MESSAGE_BYTES_MAX,
    wire::{self, Target},
};

use super::{values::object_id, volumes::check_borrower};
use crate::{api_error::ApiError, context::ServerContext, extract::Query};

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(VolumeReadQuery { prefix, cursor, since, limit, values }): Query<VolumeReadQuery>,
) -> Result<Bytes, ApiError> {
    let bucket = context.store_client.target(Target::VolumeData(object_id(&caller, names)?));
    match bucket.list(ListQuery { prefix, cursor, since, limit, with_values: values }, Duration::ZERO).await {
        page @ (Ok(_) | Err(StoreError::Compacted(_))) => Ok(wire::encode(&page)),
        Err(error) => Err(error.into()),
    }
}

/// Only the user who holds the grant writes, so every change has an audited loan.
pub(crate) async fn write(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(VolumeWriteQuery { transfer }): Query<VolumeWriteQuery>,
    body: Body,
) -> Result<Bytes, ApiError> {
    let id = object_id(&caller, names)?;
    let body = Limited::new(body, MESSAGE_BYTES_MAX).collect().await.map_err(|error| StoreError::Invalid(error.to_string()))?;
    let writes: Vec<Write> = wire::decode(&body.to_bytes()).map_err(StoreError::Invalid)?;
    check_borrower(&context, &caller, &id, transfer).await?;
    let state = context.state();
    if !state.volume(&id).and_then(|volume| volume.transfer.as_ref()).is_some_and(|open| open.id == transfer && open.grant.is_some()) {
        return Err(ApiError::of_problem(Refused::TransferEnded { volume: id }.problem()));
    }
    Ok(wire::encode(&context.store_client.target(Target::VolumeData(id)).write(writes).await))
}
