//! Sets the availability of a node: active, cordoned, drained.

use std::sync::Arc;

use api::v1::{AvailabilityRequest, MemberAnswer, NodeAvailability};
use axum::{
    Extension,
    extract::{Path, State},
};
use control::admission::{caller::Caller, proposal::ChangeRequest};
use model::Code;
use state::command::{Availability, Change, SetAvailability};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{Json, JsonResponse},
};

pub(crate) async fn set_availability(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(request): Json<AvailabilityRequest>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let state = context.state();
    let node = state.node_named(&name).ok_or_else(|| ApiError::not_found(&format!("node `{name}`")))?;
    if !node.is_worker() {
        let message = format!("{name} runs no instances: it has no worker");
        return Err(ApiError::new(Code::E0408, message, "`shoal get nodes` shows which nodes do"));
    }
    let (availability, words) = match request.availability {
        NodeAvailability::Active => (Availability::Active, "gets instances again"),
        NodeAvailability::Cordoned => (Availability::Cordoned, "gets no more instances"),
        NodeAvailability::Drained => (Availability::Drained, "is drained: its instances move to other nodes"),
    };
    let change = Change::SetAvailability(SetAvailability { node: node.id, availability });
    context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(MemberAnswer { message: words.to_owned(), node: name }))
}
