//! Starts a watch of objects. `crate::watch` produces its events.

use std::sync::Arc;

use api::{
    limits::KEEP_ALIVE,
    v1::{ObjectQuery, Position},
};
use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response, Sse},
};
use control::admission::{caller::Caller, principal};
use control::views::watch_events::WatchSelection;
use futures_util::StreamExt;
use model::Code;
use state::OBJECT_KINDS;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::Query,
    watch::{self, WatchRequest},
};

pub(crate) async fn watch(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Query(query): Query<ObjectQuery>,
) -> Result<Response, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, query.namespace)?;
    let kinds = parse_kinds(query.kind.as_deref().unwrap_or_default())?;
    let state = context.state();
    let at = match last_event_id(&headers)? {
        Some(seen) => seen,
        None => query.after.unwrap_or(Position::after(state.index())),
    };
    if let Err(compacted) = state.changes_after(at.index) {
        let error = ApiError::new(Code::E0428, compacted.to_string(), "list again, and watch from the `resourceVersion` of that list");
        return Err(error.status(StatusCode::GONE));
    }
    let selection = WatchSelection { kinds, namespace, principal: caller.principal.clone() };
    let watch = WatchRequest { caller, selection, at, bookmark_after: KEEP_ALIVE };
    Ok(Sse::new(watch::events(&context, watch).map(|event| watch::server_sent_event(&event))).into_response())
}

/// The position after which a client of server-sent events reconnects.
fn last_event_id(headers: &HeaderMap) -> Result<Option<Position>, ApiError> {
    let Some(value) = headers.get("last-event-id") else { return Ok(None) };
    let position = value.to_str().unwrap_or_default().parse();
    position.map(Some).map_err(|error: api::v1::InvalidPosition| ApiError::new(Code::E0408, error.to_string(), ""))
}

fn parse_kinds(text: &str) -> Result<Vec<String>, ApiError> {
    let wanted = text.split(',').map(str::trim).filter(|kind| !kind.is_empty());
    let known = |kind: &str| match OBJECT_KINDS.contains(&kind) {
        true => Ok(kind.to_owned()),
        false => Err(ApiError::new(
            Code::E0408,
            format!("`{kind}` is not a kind that can be watched"),
            format!("one of {}", OBJECT_KINDS.join(", ")),
        )),
    };
    wanted.map(known).collect()
}
