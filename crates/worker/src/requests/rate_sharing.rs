//! Makes rate limits hold for the cluster: reports what the clients of this gateway have spent, and hands it the totals. Without
//! requests under a limit nothing is sent, and without a leader each gateway limits alone.

use api::{
    limits::{RATE_KEYS_MAX, RATE_REPORT_EVERY},
    rate::RateReport,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use crate::{assignment::endpoints::Endpoints, control_plane::ControlPlaneClient, limits::RATE_ANSWER_MAX};

/// Runs until the worker ends.
pub async fn run(gateway: gateway::Handle, control_plane: ControlPlaneClient, endpoints: watch::Receiver<Endpoints>) {
    loop {
        gateway.rate_limits_used().await;
        let next = Instant::now() + RATE_REPORT_EVERY;
        let report = RateReport { spent: gateway.take_rate_spending(RATE_KEYS_MAX) };
        if !report.spent.is_empty() && endpoints.borrow().has_other_nodes() {
            match timeout(RATE_ANSWER_MAX, control_plane.share_rates(&report)).await {
                Ok(Ok(answer)) => gateway.set_rate_levels(report.spent.iter().map(|(key, _)| *key).zip(answer.levels)),
                failed => tracing::debug!(?failed, "cannot share rate limits"),
            }
        }
        sleep_until(next).await;
    }
}
