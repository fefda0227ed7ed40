//! Cron triggers: list them, and run one now.

use std::sync::Arc;

use api::v1::{List, TriggerRequest, TriggerView, Triggered};
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, proposal::ChangeRequest},
    views::triggers,
};
use state::{Applied, command::Change};

use super::apps::unknown_app;
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{AppPath, Json, JsonResponse},
};

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    AppPath(app): AppPath,
) -> Result<JsonResponse<List<TriggerView>>, ApiError> {
    let state = context.state();
    let items = triggers::list(&state, state.app(&app).ok_or_else(|| unknown_app(&app))?, clock::now());
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

/// An app has a cron trigger only where every server reads this command.
pub(crate) async fn run(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(app): AppPath,
    Json(request): Json<TriggerRequest>,
) -> Result<JsonResponse<Triggered>, ApiError> {
    let state = context.state();
    let timer = triggers::choose(&state, state.app(&app).ok_or_else(|| unknown_app(&app))?, &request)?;
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), Change::Trigger(timer.clone()))).await?;
    let Some(&Applied::Triggered { run }) = written.applied.first() else { return Err(unknown_app(&app)) };
    Ok(JsonResponse(Triggered { component: timer.component.component, path: timer.path, run }))
}
