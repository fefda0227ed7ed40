//! Runs work of the leader for as long as this server leads.

use consensus::Leadership;
use control::version_gate;

use crate::raft::replica::Replica;

/// Starts `lead` anew in every term of this server, and drops it when the term ends. Runs until the process stops.
pub(crate) async fn while_leading<F: Future<Output = ()>>(replica: &Replica, lead: impl Fn() -> F) {
    let mut leadership = replica.consensus.leadership();
    loop {
        let is_leading = matches!(*leadership.borrow_and_update(), Leadership::Leading { .. });
        tokio::select! {
            () = replica.stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = lead(), if is_leading => {}
        }
    }
}

/// As [`while_leading`], for work that writes to the log. It starts only when the cluster is not [paused](version_gate::is_paused).
pub(crate) async fn while_deciding<F: Future<Output = ()>>(replica: &Replica, lead: impl Fn() -> F) {
    while_leading(replica, || async {
        let mut applied = replica.consensus.applied_index();
        let _ = applied.wait_for(|_| !version_gate::is_paused(&replica.state())).await;
        lead().await;
    })
    .await;
}
