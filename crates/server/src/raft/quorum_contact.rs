//! Whether this server is in contact with a quorum. If not, workers are sent to another server. `control::membership::quorum_contact`
//! decides.

use std::{sync::Arc, time::Duration};

use control::membership::quorum_contact::{self, ContactStatus};

use crate::{api_error::ApiError, context::ServerContext};

/// How long this server still counts as connected; `None` once it lost contact.
fn remaining_contact(context: &ServerContext) -> Option<Duration> {
    let health = context.replica.consensus.health().borrow().clone();
    let status = ContactStatus {
        is_listed: context.replica.consensus.state().0.node(context.replica.node).is_some(),
        is_leader: context.replica.consensus.leadership().borrow().is_leading(),
        health: &health,
        silence: context.replica.consensus.last_quorum_contact().unwrap_or_else(|| Duration::from_millis(context.started.uptime().0)),
    };
    quorum_contact::remaining(&status, quorum_contact::contact_timeout(context.settings.profile.into()))
}

/// Rejects a request if this server lost contact with the cluster.
///
/// # Errors
/// `E0422`: nothing was done; another server may accept the request.
pub(crate) fn require_contact(context: &ServerContext) -> Result<(), ApiError> {
    match remaining_contact(context) {
        Some(_) => Ok(()),
        None => Err(ApiError::no_leader("the server that was asked is not in contact with the cluster")),
    }
}

/// Returns once this server has lost contact with the cluster.
pub(crate) async fn contact_lost(context: Arc<ServerContext>) {
    while let Some(remaining) = remaining_contact(&context) {
        // 1 ms more, so that the next check sees the expired time.
        tokio::time::sleep(remaining + Duration::from_millis(1)).await;
    }
    tracing::info!("lost contact with the cluster; a worker is redirected to another server");
}
