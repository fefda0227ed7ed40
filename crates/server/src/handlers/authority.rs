//! The cluster's certificate authority: its status, and the start of a rotation.

use std::sync::Arc;

use api::v1::AuthorityView;
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, proposal::ChangeRequest};
use control::rotation::{next_authority, view};
use model::{Code, problem::chain};
use state::command::Change;

use crate::{api_error::ApiError, clock, context::ServerContext, extract::JsonResponse};

pub(crate) async fn read(State(context): State<Arc<ServerContext>>) -> Result<JsonResponse<AuthorityView>, ApiError> {
    let state = context.state();
    let cluster = state.cluster().ok_or_else(|| ApiError::no_leader("the cluster is not initialized yet"))?;
    let unreadable = |error| ApiError::new(Code::E0407, format!("a CA certificate cannot be read: {}", chain(&error)), "");
    view::authority(&state, cluster).map(JsonResponse).map_err(unreadable)
}

pub(crate) async fn rotate(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<JsonResponse<AuthorityView>, ApiError> {
    let now = clock::now();
    let change = next_authority::create(&context.state(), &context.cluster_key, now)
        .map_err(|error| ApiError::new(Code::E0407, format!("the CA cannot be rotated: {}", chain(&error)), "try again in a moment"))?;
    context.write_queue.write(ChangeRequest::change(&caller, "", now, Change::RotateAuthority(change))).await?;
    read(State(context)).await
}
