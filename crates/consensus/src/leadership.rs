//! Publishes openraft's metrics as [`Leadership`], [`Membership`] and health.

use std::sync::Arc;

use openraft::{AsyncRuntime, RaftMetrics, ServerState, alias::WatchReceiverOf, async_runtime::watch::WatchReceiver};
use tokio::sync::watch;

use crate::{
    group::{Leadership, Membership, MembershipState, Peer},
    health::HealthStatus,
    observations::Observations,
    raft::{AppliedState, RaftStoredMembership, Types},
};

pub(crate) struct MetricsPublisher {
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
    pub(crate) membership: watch::Sender<Membership>,
}

/// Runs until openraft stops, then reports the reason.
pub(crate) async fn publish_metrics<R: AsyncRuntime>(
    mut metrics: WatchReceiverOf<Types<R>, RaftMetrics<Types<R>>>,
    shared: Arc<AppliedState>,
    published: MetricsPublisher,
    status: HealthStatus,
    observations: Arc<Observations<R>>,
) {
    loop {
        // The initial metrics are empty: openraft has not read its log yet.
        if metrics.changed().await.is_err() {
            status.fail("consensus stopped without an error".to_owned());
            break;
        }
        let (leadership, membership, ended) = {
            let metrics = metrics.borrow_and_update();
            let term = *shared.term.lock();
            let ended = metrics.running_state.as_ref().err().map(ToString::to_string);
            let membership = membership_of(&metrics.membership_config);
            if *published.membership.borrow() != membership {
                observations.set_membership(&metrics.membership_config);
            }
            observations.observe(&metrics);
            (leadership_of(&metrics, term), membership, ended)
        };
        if let Some(reason) = ended {
            status.fail(format!("consensus stopped: {reason}"));
            break;
        }
        published.membership.send_if_modified(|before| replace(before, membership));
        published.leadership.send_if_modified(|before| replace(before, leadership));
    }
    published.leadership.send_replace(Leadership::Unknown);
    shared.close();
}

/// `applied` is the term of the last applied entry and the first entry of that term. If it is the leader's own term,
/// all earlier entries are applied too.
fn leadership_of<R: AsyncRuntime>(metrics: &RaftMetrics<Types<R>>, applied: (u64, u64)) -> Leadership {
    let term = metrics.current_term;
    if metrics.state == ServerState::Leader {
        return if applied.0 == term { Leadership::Leading { term, since: applied.1 } } else { Leadership::Unknown };
    }
    let others = metrics.current_leader.filter(|leader| *leader != metrics.id);
    match others.and_then(|leader| metrics.membership_config.get_node(&leader).map(|address| address.peer(leader))) {
        Some(leader) => Leadership::Following { leader, term },
        None => Leadership::Unknown,
    }
}

pub(crate) fn membership_of(stored: &RaftStoredMembership) -> Membership {
    let membership = stored.membership();
    let peers = |ids: &mut dyn Iterator<Item = u64>| -> Vec<Peer> {
        ids.filter_map(|id| membership.get_node(&id).map(|address| address.peer(id))).collect()
    };
    Membership {
        index: stored.log_id().as_ref().map(|id| id.index),
        voters: peers(&mut membership.voter_ids()),
        learners: peers(&mut membership.non_write_voter_ids()),
        state: if membership.get_joint_config().len() > 1 { MembershipState::Joint } else { MembershipState::Uniform },
    }
}

fn replace<T: PartialEq>(before: &mut T, now: T) -> bool {
    let changes = *before != now;
    if changes {
        *before = now;
    }
    changes
}
