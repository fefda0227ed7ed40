//! Stops this server if it turns out to be a clone.

use std::sync::{Arc, atomic::Ordering};

use bootstrap::founding::log_watermark::BarReason;
use consensus::Leadership;
use tokio::time::sleep;

use crate::{context::ServerContext, limits::CLONE_CHECK_EVERY, raft::clones::answers_instead};

/// Stops this server if it is a clone with the `--advertise` of its original, which asks for no change of the address. Returns only if the
/// server may continue.
pub(crate) async fn check_own_address(context: &ServerContext) {
    if let Some(address) = &context.settings.introduction.peer
        && answers_instead(&context.peers, context.replica.node, address, context.peers.process_id).await
    {
        context.watermark.bar(&context.replica, BarReason::Clone { original: address.clone() });
        std::future::pending::<()>().await;
    }
}

/// Stops this server once the other servers refuse it as a clone. Never returns.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let ServerContext { peers, replica, .. } = &*context;
    loop {
        sleep(CLONE_CHECK_EVERY).await;
        // A leader contacts only the original. A lagging server may refuse the original because of an outdated address.
        if peers.is_refused_as_clone.swap(false, Ordering::Relaxed) && context.membership.contacted_leadership() == Leadership::Unknown {
            context.watermark.bar(replica, BarReason::Clone { original: peers.server_address(replica.node).unwrap_or_default() });
        }
    }
}
