//! Free capacity of the nodes while one plan is made.
//!
//! Memory is counted as booked from the decision until the placement is removed.

use std::collections::BTreeMap;

use model::id::NodeId;
use state::{NodeRecord, Placement, State, limits::PLACEMENTS_PER_NODE_MAX};

use crate::{observed_state::ObservedState, pending::PendingReason};

/// Free capacity of the workers that report.
#[derive(Debug)]
pub struct FreeCapacity(BTreeMap<NodeId, NodeCapacity>);

#[derive(Debug)]
struct NodeCapacity {
    memory: u64,
    booked: u64,
    placements: usize,
    /// Placements that do not stop.
    running: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CapacityError {
    NotReporting,
    /// The node has less unbooked memory.
    Memory {
        /// Unbooked bytes.
        free: u64,
    },
    /// The node has the maximum number of instances.
    InstanceLimit {
        limit: usize,
    },
}

impl CapacityError {
    /// Why an instance of `need` bytes is pending that can only run on `node`.
    pub(crate) fn reason(self, node: &NodeRecord, need: u64) -> PendingReason {
        let node = node.name.clone();
        match self {
            Self::NotReporting => PendingReason::SilentNode { node },
            Self::Memory { free } => PendingReason::Memory { need, node, free },
            Self::InstanceLimit { limit } => PendingReason::InstanceLimit { node, limit },
        }
    }
}

impl FreeCapacity {
    /// The capacity of all workers that are not silent.
    pub fn of(state: &State, observed: &ObservedState) -> Self {
        let reporting = state.nodes().filter(|node| node.is_worker() && !observed.silent.contains(&node.id));
        let capacity = |node: &NodeRecord| NodeCapacity {
            memory: offered_memory(state, node),
            booked: state.booked_memory(node.id),
            placements: state.placement_count(node.id),
            running: state.running_count(node.id),
        };
        Self(reporting.map(|node| (node.id, capacity(node))).collect())
    }

    /// Returns the memory of a placement that this plan removes.
    pub fn release(&mut self, placement: &Placement) {
        if let Some(node) = self.0.get_mut(&placement.node) {
            node.placements -= 1;
            node.booked = node.booked.saturating_sub(placement.memory_bytes);
        }
    }

    /// Returns `bytes` of an instance that stays on `node`.
    pub(crate) fn release_memory(&mut self, node: NodeId, bytes: u64) {
        self.0.entry(node).and_modify(|node| node.booked = node.booked.saturating_sub(bytes));
    }

    /// Books `need` bytes for a new instance on `node`.
    ///
    /// # Errors
    /// The node has too little capacity.
    pub fn reserve(&mut self, node: NodeId, need: u64) -> Result<(), CapacityError> {
        let capacity = self.0.get_mut(&node).ok_or(CapacityError::NotReporting)?;
        let free = capacity.memory.saturating_sub(capacity.booked);
        if free < need {
            return Err(CapacityError::Memory { free });
        }
        if capacity.placements >= PLACEMENTS_PER_NODE_MAX {
            return Err(CapacityError::InstanceLimit { limit: PLACEMENTS_PER_NODE_MAX });
        }
        capacity.placements += 1;
        capacity.running += 1;
        capacity.booked += need;
        Ok(())
    }

    /// Books `need` bytes for an instance that already runs on `node`. Returns whether the node has them.
    pub(crate) fn reserve_memory(&mut self, node: NodeId, need: u64) -> bool {
        let Some(capacity) = self.0.get_mut(&node) else { return false };
        let fits = capacity.memory.saturating_sub(capacity.booked) >= need;
        capacity.booked += if fits { need } else { 0 };
        fits
    }

    pub(crate) fn free_memory(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |capacity| capacity.memory.saturating_sub(capacity.booked))
    }

    /// Whether `need` more bytes would leave less than a quarter of the memory of `node` for growth and rollouts.
    pub(crate) fn is_tight(&self, node: NodeId, need: u64) -> bool {
        self.0.get(&node).is_none_or(|capacity| self.free_memory(node) < need.saturating_add(capacity.memory / 4))
    }

    /// Instances on `node` that do not stop, with those of this plan.
    pub(crate) fn instances(&self, node: NodeId) -> usize {
        self.0.get(&node).map_or(0, |capacity| capacity.running)
    }

    /// Booked memory of `node`, in sixteenths of its total.
    pub(crate) fn booked_sixteenths(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(16, |capacity| capacity.booked.saturating_mul(16) / capacity.memory.max(1))
    }
}

/// Bytes that `node` offers to instances. Every server holds all Stores and Queues in memory.
pub fn offered_memory(state: &State, node: &NodeRecord) -> u64 {
    match (node.is_worker(), node.is_server()) {
        (false, _) => 0,
        (true, false) => node.memory_bytes,
        (true, true) => node.memory_bytes.saturating_sub(storage_memory(state)),
    }
}

/// The `maxBytes` of all buckets and topics.
pub fn storage_memory(state: &State) -> u64 {
    let buckets = state.stores().flat_map(|store| store.buckets.values()).map(|bucket| bucket.limits.max_bytes);
    let topics = state.queues().flat_map(|queue| queue.topics.values()).map(|topic| topic.limits.max_bytes);
    buckets.chain(topics).fold(0, u64::saturating_add)
}
