//! Events: the list, and a stream that continues it.

use std::sync::Arc;

use api::v1::{EventQuery, EventView, List};
use axum::{
    Extension,
    extract::State,
    response::{IntoResponse, Response},
};
use control::admission::{caller::Caller, principal};
use model::{
    Code,
    id::{AppId, Name},
};

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{JsonResponse, Query},
    streams::{self, NextLines},
};

pub(crate) async fn events(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<EventQuery>,
) -> Result<Response, ApiError> {
    let app: Option<AppId> =
        query.app.map(|app| app.parse()).transpose().map_err(|error: model::id::InvalidId| {
            ApiError::new(Code::E0408, error.to_string(), "write `app` as NAME or NAMESPACE/NAME")
        })?;
    if let Some(app) = &app {
        principal::check_namespace(&caller.principal, &app.namespace)?;
    }
    let only = caller.principal.namespace.clone();
    let mut after = query.after.unwrap_or(0);
    if query.watch {
        return Ok(streams::lines(context.replica.clone(), None, move || {
            let state = context.state();
            let lines = select(&state, after, app.as_ref(), only.as_ref());
            after = after.max(state.newest_event());
            NextLines::Lines(lines)
        }));
    }
    let state = context.state();
    let items = select(&state, after, app.as_ref(), only.as_ref());
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }).into_response())
}

/// Events after `after`, filtered by app and namespace. Events without an app are only for callers without a namespace.
fn select(state: &state::State, after: u64, app: Option<&AppId>, only: Option<&Name>) -> Vec<EventView> {
    let of_app = |event: &&state::Event| app.is_none_or(|app| event.app.as_ref() == Some(app));
    let within = |event: &&state::Event| only.is_none_or(|only| event.app.as_ref().is_some_and(|app| app.namespace == *only));
    state.events_after(after).filter(of_app).filter(within).map(control::views::state_view::event).collect()
}
