//! Decides whether a request leaves a node whose own instances have room. It does so only if this node is busy, and another
//! node of the region is clearly less busy and does not fail more often.

use std::sync::Arc;

use super::{EndpointSet, EndpointState, Preference, choice::near_and_far};
use crate::{
    balance::{load::NodeLoad, streams::RequestKind},
    limits::{LOAD_FORGOTTEN_AFTER, LOAD_REFRESH_ONE_IN, LOCAL_FIRST_PER_PROCESSOR},
    random,
};

impl EndpointSet {
    /// The load of this node. Its own gateway and all other gateways decide by this figure.
    pub(crate) fn local_load(&self) -> NodeLoad {
        // The instances of a revision have the same limits.
        let cores_of = |local: &Arc<EndpointState>| local.room.load().as_ref().map_or(u32::MAX, |room| room.cores()).min(local.capacity());
        let cores = self.locals.first().map_or(0, cores_of).saturating_mul(self.locals.len() as u32);
        NodeLoad { requests: self.locals.iter().map(|local| local.in_flight()).sum(), cores: cores.min(self.cores) }
    }

    /// The load of this node, if its requests may be delaying each other.
    fn load_if_busy(&self, is_cpu_heavy: bool) -> Option<NodeLoad> {
        let per_core = if is_cpu_heavy { 1 } else { LOCAL_FIRST_PER_PROCESSOR };
        Some(self.local_load()).filter(|load| load.requests >= load.cores.saturating_mul(per_core))
    }

    /// Admits the request at one of two random nodes, if that helps or the node's load needs a refresh.
    pub(super) fn pick_less_busy_node(&self, kind: RequestKind, now: u64) -> Option<Arc<EndpointState>> {
        let is_cpu_heavy = self.locals.first()?.room.load().as_ref().is_some_and(|room| room.is_cpu_heavy());
        let here = self.load_if_busy(is_cpu_heavy)?;
        let remotes = self.remotes.load();
        let (near, _) = near_and_far(&remotes.endpoints);
        if near.is_empty() {
            return None;
        }
        let age_max = LOAD_FORGOTTEN_AFTER * near.len() as u32;
        let reported = |node: &EndpointState| node.load.estimate(node.in_flight(), age_max, now);
        let [first, second] = random::two_below(near.len()).map(|at| &near[at]);
        // If other gateways have traffic too, each probably sends as much as this gateway to a node whose load is unknown.
        let has_foreign_requests = |node: &EndpointState| reported(node).is_some_and(|load| load.requests > node.in_flight());
        let senders = || if has_foreign_requests(first) || has_foreign_requests(second) { near.len() as u32 } else { 1 };
        let failing_here = self.locals.iter().map(|local| local.load.failure_permille()).sum::<u32>() / self.locals.len() as u32;
        let helps = |node: &EndpointState| {
            let there = reported(node).unwrap_or_else(|| NodeLoad { requests: node.in_flight().saturating_mul(senders()), ..here });
            let is_less_busy = here.is_clearly_above(there) || is_cpu_heavy && here.has_backlog_over(there);
            is_less_busy && !node.load.fails_more_than(failing_here, age_max, now)
        };
        let enter =
            |node: &Arc<EndpointState>| (node.preference(now) == Preference::Normal && node.try_enter(kind, now)).then(|| node.clone());
        let takes_first = helps(first) || (random::below(LOAD_REFRESH_ONE_IN) == 0 && first.load.claim_refresh(now));
        if takes_first && let Some(node) = enter(first) {
            return Some(node);
        }
        // A node without a recent report looks idle next to nodes that have one, and would get twice its share.
        let is_comparable = reported(second).is_some() || reported(first).is_none();
        if is_comparable && helps(second) { enter(second) } else { None }
    }
}
