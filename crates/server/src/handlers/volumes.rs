//! Volumes in the API: their views, their deletion, and the transfers that borrow them.

use std::sync::Arc;

use api::{
    node::VolumeGrant,
    v1::{DeleteStoreQuery, List, RenewVolumeRequest, ReturnVolumeRequest, TransferView, VolumeView, WriteAnswer},
};
use axum::{
    Extension,
    extract::{Path, State},
};
use control::{
    admission::{caller::Caller, principal, proposal::ChangeRequest, volumes},
    views::object_views,
};
use model::{
    Code,
    id::{Index, ObjectId},
    quantity::Millis,
};
use state::{
    Applied, Refused, VolumeRecord,
    command::{Change, DeleteObject, TransferAction},
    limits::{TRANSFER_LEASE_MILLIS, truncated},
};

use super::{apps::Selection, stores::views_of, values::object_id};
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    current_state,
    extract::{Json, JsonResponse, Query},
    limits::GRANT_WAIT_MAX,
};

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<VolumeView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state = context.state();
    let records = state.volumes().filter(|record| namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace));
    Ok(JsonResponse(List { resource_version: state.index(), items: views(&context, &state, records.collect()).await, next: None }))
}

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
) -> Result<JsonResponse<VolumeView>, ApiError> {
    let id = object_id(&caller, names)?;
    let state = context.state();
    let view = views(&context, &state, state.volume(&id).into_iter().collect()).await.pop();
    view.map(JsonResponse).ok_or_else(|| ApiError::not_found(&format!("volume `{id}`")))
}

async fn views(context: &ServerContext, state: &state::State, records: Vec<&VolumeRecord>) -> Vec<VolumeView> {
    let provided = records.iter().map(|record| record.provided()).collect();
    views_of(context, provided, |position, stored| object_views::volume(state, records[position], stored)).await
}

/// Always needs `withData`: the servers cannot tell a file system without files from one with files.
pub(crate) async fn delete(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(query): Query<DeleteStoreQuery>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    let state = context.state();
    // Before the holder is checked, whose advice to stop the app would not help.
    if let Some(problem) = volumes::use_problem(&state, &id) {
        return Err(ApiError::of_problem(problem));
    }
    if state.volume(&id).is_some() && !query.with_data {
        let command = format!("shoal delete volume {} --with-data{}", id.name, id.namespace.within());
        let message = format!("deleting the Volume `{id}` would delete its files");
        return Err(ApiError::new(Code::E0417, message, format!("to delete it with all data:   {command}")));
    }
    let change = Change::DeleteVolume(DeleteObject { id, expected_version: query.expect });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn borrow(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
) -> Result<JsonResponse<TransferView>, ApiError> {
    let id = object_id(&caller, names)?;
    let (_, transfer) = write(&context, &caller, &id, TransferAction::Borrow).await?;
    wait_for_grant(&context, &id, transfer).await
}

pub(crate) async fn renew(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Json(RenewVolumeRequest { transfer }): Json<RenewVolumeRequest>,
) -> Result<JsonResponse<TransferView>, ApiError> {
    let id = object_id(&caller, names)?;
    check_borrower(&context, &caller, &id, transfer).await?;
    write(&context, &caller, &id, TransferAction::Renew { transfer }).await?;
    wait_for_grant(&context, &id, transfer).await
}

pub(crate) async fn give_back(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Json(ReturnVolumeRequest { transfer, initialized }): Json<ReturnVolumeRequest>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    check_borrower(&context, &caller, &id, transfer).await?;
    let (index, _) = write(&context, &caller, &id, TransferAction::Return { transfer, is_initialized: initialized }).await?;
    Ok(JsonResponse(WriteAnswer { index, version: None }))
}

/// Refuses everyone but the user who began `transfer`. A transfer that has ended passes, so that a repeated return gets its first result.
pub(super) async fn check_borrower(context: &ServerContext, caller: &Caller, id: &ObjectId, transfer: Index) -> Result<(), ApiError> {
    if context.state().index() < transfer {
        current_state::wait(&context.replica, Some(caller)).await?;
    }
    let state = context.state();
    let refused = match state.volume(id).and_then(|volume| volume.transfer.as_ref()).filter(|open| open.id == transfer) {
        Some(open) if open.by != truncated(&caller.audit_name("")) => Refused::VolumeBorrowed { volume: id.clone(), by: open.by.clone() },
        // Another user could still begin a transfer with this id.
        None if state.index() < transfer => Refused::TransferEnded { volume: id.clone() },
        _ => return Ok(()),
    };
    Err(ApiError::of_problem(refused.problem()))
}

/// Returns the index of the entry, and the id of the transfer.
async fn write(context: &ServerContext, caller: &Caller, id: &ObjectId, action: TransferAction) -> Result<(Index, Index), ApiError> {
    let change = Change::TransferVolume(id.clone(), action);
    let written = context.write_queue.write(ChangeRequest::change(caller, "", clock::now(), change)).await?;
    // A repeated request gets the result of the first one.
    let transfer = if let [Applied::TransferChanged { transfer }] = written.applied[..] { transfer } else { written.index };
    Ok((written.index, transfer))
}

/// Responds when the transfer has its grant, or after [`GRANT_WAIT_MAX`] with what it waits for.
async fn wait_for_grant(context: &ServerContext, id: &ObjectId, transfer: Index) -> Result<JsonResponse<TransferView>, ApiError> {
    let is_decided = |state: &state::State| view(state, id, transfer).is_none_or(|view| view.grant.is_some());
    let _ = tokio::time::timeout(GRANT_WAIT_MAX, context.stores.member.wait_until(is_decided)).await;
    let ended = || ApiError::of_problem(Refused::TransferEnded { volume: id.clone() }.problem());
    view(&context.state(), id, transfer).map(JsonResponse).ok_or_else(ended)
}

/// `None` if the transfer has ended.
fn view(state: &state::State, id: &ObjectId, transfer: Index) -> Option<TransferView> {
    let volume = state.volume(id)?;
    let open = volume.transfer.as_ref().filter(|open| open.id == transfer)?;
    let grant = open.grant.map(|number| VolumeGrant { number, max_bytes: volume.max_bytes, is_initialized: volume.is_initialized });
    let waiting = grant.is_none().then(|| match state.volume_holder(volume) {
        Some(holder) if state.job(&holder.instance.component.app).is_some() => {
            format!("waits for the run of the Job `{}` to end", holder.instance.component.app.name)
        }
        Some(holder) => format!("waits for {} to stop", holder.instance),
        None => "waits for the scheduler".to_owned(),
    });
    Some(TransferView { transfer, lease: Millis(TRANSFER_LEASE_MILLIS), grant, waiting })
}
