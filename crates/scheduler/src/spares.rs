//! Spare nodes: those that compile the code of a component without running it, so that a replacement or a further
//! instance starts there at once.
//!
//! In a small cluster every node that could run the component is one. In a large one a few are, chosen by rendezvous
//! hashing: every server finds the same ones in the state, and a node that joins or leaves changes few of them.

use std::collections::{BTreeSet, BinaryHeap};

use model::{
    frozen::ComponentSpecV1,
    id::{Digest, NodeId},
    placement::Constraints,
};
use state::{AppRecord, NodeRecord, Revision, Rollout, State, command::Availability};

use crate::{
    limits::{INSTANCES_PER_SPARE, PRECOMPILE_EVERYWHERE_MAX, SPARES_MIN},
    rules,
};

/// The spare nodes of one component of a revision.
#[derive(Debug)]
pub struct Spares<'a> {
    state: &'a State,
    digest: Digest,
    rules: &'a Constraints,
    /// `None` stands for all.
    count: Option<usize>,
    /// Nodes with an instance.
    running: BTreeSet<NodeId>,
}

/// The rank of the last spare node of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cutoff {
    digest: Digest,
    rank: u64,
}

impl Cutoff {
    /// Whether a change of `node` can change the spares.
    #[inline]
    pub fn admits(&self, node: NodeId) -> bool {
        rank(self.digest, node) <= self.rank
    }
}

impl<'a> Spares<'a> {
    pub fn of(state: &'a State, app: &AppRecord, revision: &'a Revision, component: &ComponentSpecV1) -> Self {
        let has_failed = matches!(app.rollout, Rollout::Failed { .. }) && app.serving != Some(revision.number);
        let is_active = !app.is_deleting && !has_failed && app.active_revisions().any(|number| number == revision.number);
        let count = match app.scaled_replicas(component.name.as_str()).filter(|_| is_active && !component.is_upstream()) {
            // There may be thousands of idle components, and the code of each takes disk space.
            Some(0) if app.is_idle(&component.name) => Some(1),
            None | Some(0) => Some(0),
            Some(_) if state.worker_count() <= PRECOMPILE_EVERYWHERE_MAX => None,
            Some(size) => Some((size as usize / INSTANCES_PER_SPARE).max(SPARES_MIN)),
        };
        let placements = state.placements_of(&app.id).take_while(|_| count != Some(0));
        let running = placements
            .filter(|one| one.should_run() && one.revision == revision.number && one.instance.component.component == component.name);
        let rules = revision.frozen.placement(&component.name);
        Self { state, digest: component.digest, rules, count, running: running.map(|placement| placement.node).collect() }
    }

    /// Whether `node` is one. For most nodes this looks at a few others only.
    pub fn contains(&self, node: NodeId) -> bool {
        if self.count == Some(0) || !self.state.node(node).is_some_and(|node| self.is_eligible(node)) {
            return false;
        }
        let rank = rank(self.digest, node);
        self.count.is_none_or(|count| self.eligible().filter(|other| self::rank(self.digest, *other) < rank).nth(count - 1).is_none())
    }

    /// The spare nodes among `workers`, which are all of the state, and which other nodes could replace one of them.
    pub fn among(&self, workers: &[NodeId]) -> (Vec<NodeId>, Option<Cutoff>) {
        let count = self.count.unwrap_or(usize::MAX);
        if count == 0 {
            return (Vec::new(), None);
        }
        let mut best: BinaryHeap<(u64, NodeId)> = BinaryHeap::new();
        let mut cutoff = Cutoff { digest: self.digest, rank: u64::MAX };
        // The rank is far cheaper than the rules, and excludes nearly all nodes.
        for node in workers.iter().copied() {
            if cutoff.admits(node) && self.state.node(node).is_some_and(|node| self.is_eligible(node)) {
                best.push((rank(self.digest, node), node));
                if best.len() > count {
                    best.pop();
                }
                cutoff.rank = best.peek().filter(|_| best.len() == count).map_or(u64::MAX, |(rank, _)| *rank);
            }
        }
        (best.into_iter().map(|(_, node)| node).collect(), Some(cutoff))
    }

    fn eligible(&self) -> impl Iterator<Item = NodeId> {
        self.state.nodes().filter(|node| self.is_eligible(node)).map(|node| node.id)
    }

    fn is_eligible(&self, node: &NodeRecord) -> bool {
        // Among a few spares, one that takes no instances would be missed.
        node.is_worker()
            && (self.count.is_none() || node.availability == Availability::Active)
            && !self.running.contains(&node.id)
            && rules::is_eligible(node, self.rules)
    }
}

/// By the artifact, so that components that share it share their spares. The mixer of SplitMix64, which gives every
/// node another rank and is the same in every release.
#[inline]
fn rank(digest: Digest, node: NodeId) -> u64 {
    let mut mixed = u64::from_le_bytes(std::array::from_fn(|at| digest.0[at])) ^ node.0;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
