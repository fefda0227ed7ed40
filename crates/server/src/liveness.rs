//! Lets time pass for the liveness of nodes, in a task of its own: a long plan or a slow commit is no stall.
//! `control::views::liveness` decides.

use std::sync::Arc;

use consensus::Leadership;
use control::views::{live_reports::LiveReports, liveness::Role};
use tokio::time::sleep;

use crate::{
    clock::ClockWatch,
    limits::{LEADER_HEARD_MAX, LIVENESS_CHECK_EVERY},
    raft::replica::Replica,
};

/// Runs until the process stops.
pub(crate) async fn run(replica: Replica, live: Arc<LiveReports>) {
    let mut clock = ClockWatch::start();
    while replica.stop.run_until_cancelled(sleep(LIVENESS_CHECK_EVERY)).await.is_some() {
        if let Some(step) = clock.check() {
            tracing::warn!(step.ms = step.millis, "the system clock was changed");
            live.follow_clock(&step);
        }
        live.check_liveness(&replica.state(), role(&replica), clock.checked_at);
    }
}

/// A server that is cut off keeps its last known leader, and a leader its place, so the last contact decides.
pub(crate) fn role(replica: &Replica) -> Role {
    let has_contact = replica.consensus.last_quorum_contact().is_some_and(|ago| ago <= LEADER_HEARD_MAX);
    match *replica.consensus.leadership().borrow() {
        Leadership::Leading { .. } if has_contact => Role::Leader,
        Leadership::Following { .. } if has_contact => Role::Follower,
        _ => Role::Leaderless,
    }
}
