//! Pauses the heartbeat timer of a leader without other members, which would wake an idle node for nothing.

use openraft::{AsyncRuntime, ServerState, async_runtime::watch::WatchReceiver};

use crate::raft::RaftOf;

/// Runs until openraft stops.
pub(crate) async fn pause_ticks_while_alone<R: AsyncRuntime>(raft: RaftOf<R>) {
    let mut metrics = raft.server_metrics();
    loop {
        let needed = {
            let metrics = metrics.borrow_and_update();
            needs_ticks(metrics.state, metrics.membership_config.nodes().any(|(id, _)| *id != metrics.id))
        };
        raft.runtime_config().tick(needed);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Ticks start heartbeats. Learners need them too.
fn needs_ticks(state: ServerState, has_other_members: bool) -> bool {
    state != ServerState::Leader || has_other_members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_without_other_members_needs_no_ticks() {
        assert!(!needs_ticks(ServerState::Leader, false));
        assert!(needs_ticks(ServerState::Leader, true));
        assert!(needs_ticks(ServerState::Follower, false) && needs_ticks(ServerState::Candidate, false));
    }
}
