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

impl FreeCapacity {
    /// The capacity of all workers that are not silent.
    pub fn of(state: &State, observed: &ObservedState) -> Self {
        let reporting = state.nodes().filter(|node| node.is_worker() && !observed.silent.contains(&node.id));
        let capacity = |node: &NodeRecord| NodeCapacity {
            memory: offered_memory(state, node),
            booked: state.booked_memory(node.id),
            placements: state.placement_count(node.id),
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

    /// Books `need` bytes for an instance that can only run on `node`.
    ///
    /// # Errors
    /// The reason why the instance is pending.
    pub fn reserve_on(&mut self, node: &NodeRecord, need: u64) -> Result<NodeId, PendingReason> {
        let name = || node.name.clone();
        self.reserve(node.id, need).map(|()| node.id).map_err(|lacking| match lacking {
            CapacityError::NotReporting => PendingReason::SilentNode { node: name() },
            CapacityError::Memory { free } => PendingReason::Memory { need, node: name(), free },
            CapacityError::InstanceLimit { limit } => PendingReason::InstanceLimit { node: name(), limit },
        })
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
