//! Whether this server is in contact with a quorum. If not, workers are sent to another server. `control::membership::quorum_contact`
//! decides.

use std::{sync::Arc, time::Duration};

use api::mesh::CONTACT_PATH;
use consensus::Health;
use control::{
    admission::endpoint_policy::Freshness,
    membership::quorum_contact::{self, ContactStatus},
};
use futures_util::{StreamExt, future, stream::FuturesUnordered};
use model::quantity::Millis;
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    limits::{CONTACT_PROBE_MAX, CONTACT_PROBES},
    workers::worker_client::WorkerNode,
};

/// The time since this server was last in contact with a majority, or since its start.
pub(crate) fn silence(context: &ServerContext) -> Duration {
    context.replica.consensus.last_quorum_contact().unwrap_or_else(|| Duration::from_millis(context.started.uptime().0))
}

/// How long this server still counts as connected; `None` once it lost contact.
fn remaining_contact(context: &ServerContext) -> Option<Duration> {
    let health = context.replica.consensus.health().borrow().clone();
    let status = ContactStatus {
        is_listed: context.replica.consensus.state().0.node(context.replica.node).is_some(),
        is_leader: context.replica.consensus.leadership().borrow().is_leading(),
        health: &health,
        silence: silence(context),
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

/// Whether this server is at least as fresh as `least`. It is evaluated on demand, because a published value would be outdated after a
/// pause of the process.
pub(crate) async fn is_at_least(context: &ServerContext, least: Freshness) -> bool {
    match least {
        Freshness::Current => remaining_contact(context).is_some(),
        Freshness::NoMajority => !is_stuck_follower(context) && !is_left_behind(context).await,
        Freshness::Behind => true,
    }
}

/// A follower that cannot write its log falls behind for as long as the fault lasts, while it still reaches the other nodes.
fn is_stuck_follower(context: &ServerContext) -> bool {
    let is_refusing = matches!(*context.replica.consensus.health().borrow(), Health::Refusing { .. });
    is_refusing && !context.replica.consensus.leadership().borrow().is_leading()
}

/// Whether a worker shows that a majority has continued without this server. The server alone cannot tell that from an outage of the others.
async fn is_left_behind(context: &ServerContext) -> bool {
    let (silence, contact_timeout) = (silence(context), quorum_contact::contact_timeout(context.settings.profile.into()));
    let proves_majority = |age: Duration| quorum_contact::proves_majority(silence, age, contact_timeout);
    if !proves_majority(Duration::ZERO) {
        return false;
    }
    let workers = context.worker_client.workers(&context.state());
    let sample = workers.iter().step_by(workers.len().div_ceil(CONTACT_PROBES).max(1));
    let ages: FuturesUnordered<_> = sample.map(|worker| heartbeat_age(context, worker)).collect();
    timeout(CONTACT_PROBE_MAX, ages.any(|age| future::ready(age.is_some_and(proves_majority)))).await.unwrap_or(false)
}

async fn heartbeat_age(context: &ServerContext, worker: &WorkerNode) -> Option<Duration> {
    let answer = context.worker_client.read(worker, CONTACT_PATH, "").await.ok()?;
    Some(serde_json::from_slice::<Option<Millis>>(&answer).ok()??.duration())
}

/// Returns once this server has lost contact with the cluster.
pub(crate) async fn contact_lost(context: Arc<ServerContext>) {
    while let Some(remaining) = remaining_contact(&context) {
        // 1 ms more, so that the next check sees the expired time.
        tokio::time::sleep(remaining + Duration::from_millis(1)).await;
    }
    tracing::info!("lost contact with the cluster; a worker is redirected to another server");
}
