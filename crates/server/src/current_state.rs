//! Waits until this server knows everything that the cluster has acknowledged, which includes revocations of tokens.

use std::time::Duration;

use axum::http::StatusCode;
use consensus::Health;
use control::admission::{caller::Caller, endpoint_policy::Data};
use model::{Code, problem::chain};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    limits::READ_BARRIER_MAX,
    raft::{quorum_contact, replica::Replica},
};

pub(crate) const NEW_TOKEN_HELP: &str = "log in again with `shoal login`, or ask an admin for a new token";

/// Checks that this server may serve `data` to `caller`. A server that is not fresh enough for the data must catch up first.
pub(crate) async fn confirm_token(context: &ServerContext, data: Data, caller: &Caller) -> Result<(), ApiError> {
    if caller.token.is_none() || quorum_contact::is_at_least(context, data.least_freshness()).await {
        return Ok(());
    }
    wait(&context.replica, Some(caller)).await
}

/// Fails if there is no leader, or if the token of `caller` turns out to be revoked.
pub(crate) async fn wait(replica: &Replica, caller: Option<&Caller>) -> Result<(), ApiError> {
    wait_within(replica, caller, READ_BARRIER_MAX).await
}

pub(crate) async fn wait_within(replica: &Replica, caller: Option<&Caller>, within: Duration) -> Result<(), ApiError> {
    replica.consensus.read_barrier(within).await.map_err(|error| {
        let health = replica.consensus.health().borrow().clone();
        match health {
            Health::Refusing { message } => replica.retry_after_fault(format!("{message}; {}", chain(&error))),
            _ => ApiError::no_leader(&chain(&error)),
        }
    })?;
    match caller {
        Some(caller) if !caller.has_valid_token(&replica.state(), clock::now()) => Err(token_revoked()),
        _ => Ok(()),
    }
}

/// E0423 for a token that was valid when the request arrived.
pub(crate) fn token_revoked() -> ApiError {
    ApiError::new(Code::E0423, "this token was revoked", NEW_TOKEN_HELP).status(StatusCode::UNAUTHORIZED)
}
