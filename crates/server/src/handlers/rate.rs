//! The reports of gateways about rate limits. The leader keeps the ledger; other servers pass them on.

use std::sync::Arc;

use api::{
    limits::RATE_KEYS_MAX,
    rate::{PEER_RATE_PATH, RateLevels, RateReport},
};
use axum::extract::State;
use model::Code;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{Json, JsonResponse},
};

/// From a worker.
pub(crate) async fn report(
    State(context): State<Arc<ServerContext>>,
    Json(report): Json<RateReport>,
) -> Result<JsonResponse<RateLevels>, ApiError> {
    match context.replica.other_leader()? {
        Some(leader) => context.peers.post_json(leader, PEER_RATE_PATH, &report).await.map(JsonResponse),
        None => charge(State(context), Json(report)).await,
    }
}

/// From another server, which takes this one for the leader.
pub(crate) async fn charge(
    State(context): State<Arc<ServerContext>>,
    Json(report): Json<RateReport>,
) -> Result<JsonResponse<RateLevels>, ApiError> {
    if report.spent.len() > RATE_KEYS_MAX {
        return Err(ApiError::new(Code::E0405, format!("a report about rate limits has more than {RATE_KEYS_MAX} keys"), ""));
    }
    let now = context.started.uptime().0 * 1_000_000;
    Ok(JsonResponse(context.rates.lock().charge(&report, now)))
}
