//! The timer of a member: advances the failure detector, starts campaigns, and starts exchanges of the acknowledgment record.

use std::{sync::Arc, time::Duration};

use openraft::{AsyncRuntime, ServerState, async_runtime::watch::WatchReceiver};

use crate::{
    group::Timing,
    raft::{LogChecker, campaign},
};

/// Runs until the member stops.
pub(crate) async fn run<R: AsyncRuntime>(checker: Arc<LogChecker<R>>, timing: Timing) {
    let LogChecker { raft, observations, status, .. } = &*checker;
    let mut metrics = raft.server_metrics();
    let mut election_timeout = random_election_timeout::<R>(timing);
    observations.detector().resume_ticks();
    while !status.has_ended() {
        let (leads, is_alone) = {
            let metrics = metrics.borrow_and_update();
            (metrics.state == ServerState::Leader, metrics.membership_config.nodes().all(|(id, _)| *id == metrics.id))
        };
        // openraft starts only the election after a failed leadership transfer.
        if raft.runtime_config().is_elect_enabled() != leads {
            raft.runtime_config().elect(leads);
        }
        if leads && is_alone {
            // Timers would wake an idle node for nothing.
            raft.runtime_config().tick(false);
            if metrics.changed().await.is_err() {
                return;
            }
            raft.runtime_config().tick(true);
            observations.detector().resume_ticks();
            continue;
        }
        if leads {
            observations.detector().stop_campaign();
        } else if observations.detector().time_until_campaign(election_timeout).is_zero() {
            election_timeout = random_election_timeout::<R>(timing);
            // The leader may be silent because a copy of this member has taken its place.
            observations.guard().repeat_exchanges();
            if campaign(raft, observations).await.is_err() {
                return;
            }
        }
        checker.start_exchanges();
        let pause = observations.detector().time_until_campaign(election_timeout);
        R::sleep(pause.min(timing.heartbeat())).await;
        observations.detector().tick();
    }
}

/// Uses the random source of the runtime, which a simulation seeds.
fn random_election_timeout<R: AsyncRuntime>(timing: Timing) -> Duration {
    let range = openraft::Config {
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        ..openraft::Config::default()
    };
    Duration::from_millis(range.new_rand_election_timeout::<R>())
}
