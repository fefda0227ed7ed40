//! The demand for nodes.

use std::sync::Arc;

use api::v1::CapacityView;
use axum::{Extension, extract::State};
use control::{
    admission::{caller::Caller, principal},
    views::capacity::capacity_view,
};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
};

/// Who asks.
#[derive(Debug, serde::Deserialize, utoipa::ToSchema)]
pub(crate) struct Reader {
    /// The caller adds the machines that are missing, so commands wait for them.
    #[serde(default)]
    autoscaler: bool,
}

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(reader): Query<Reader>,
) -> Result<JsonResponse<CapacityView>, ApiError> {
    if caller.principal.namespace.is_some() {
        return Err(principal::cluster_scope_denied(&caller.principal, "pending instances", "use a token without a namespace").into());
    }
    if reader.autoscaler {
        context.node_autoscaler_seen.store(Some(Arc::new(std::time::Instant::now())));
    }
    Ok(JsonResponse(CapacityView { join: context.settings.introduction.peer.clone().unwrap_or_default(), ..current(&context) }))
}

pub(crate) fn current(context: &ServerContext) -> CapacityView {
    let state = context.state();
    capacity_view(&state, context.live.observed(&state), &context.loads.reports.current(clock::now()))
}
