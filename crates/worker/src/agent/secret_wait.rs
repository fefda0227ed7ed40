//! Makes requests wait for their Secrets if the gateway opens before a server has sent them.

use tokio::{sync::watch, time::timeout};

use crate::{assignment::state::AgentStatus, limits::SECRETS_WAIT_MAX, requests::tls::MergeProgress};

/// Waits for `opening`, and for the certificates that are assigned by then. The gateway may accept connections afterwards.
pub async fn after(
    opening: impl Future<Output = ()>,
    gateway: gateway::Handle,
    status: watch::Receiver<AgentStatus>,
    mut certificates: MergeProgress,
) {
    opening.await;
    let AgentStatus { has_secrets, assignment, .. } = status.borrow().clone();
    certificates.wait().await;
    if has_secrets {
        return;
    }
    let routes = assignment.apps().values().flat_map(|app| app.all_routes()).filter(|route| route.certificate.is_some());
    let expected = gateway.expect_secrets(certificates.missing(routes.map(|route| route.host.clone()).collect()));
    tokio::spawn(async move {
        wait_for_secrets(status).await;
        certificates.wait().await;
        drop(expected);
    });
}

async fn wait_for_secrets(mut status: watch::Receiver<AgentStatus>) {
    if timeout(SECRETS_WAIT_MAX, status.wait_for(|status| status.has_secrets)).await.is_err() {
        tracing::warn!("no server has sent the Secrets of this node; requests that need them fail until a server does");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_without_a_server() {
        let (_agent, status) = watch::channel(AgentStatus::default());
        let begin = tokio::time::Instant::now();
        wait_for_secrets(status).await;
        assert_eq!(begin.elapsed(), SECRETS_WAIT_MAX);
    }
}
