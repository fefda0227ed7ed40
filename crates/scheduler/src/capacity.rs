//! Free capacity of the nodes while one plan is made.
//!
//! Memory and processor time are counted as booked from the decision until the placement is removed.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{ComponentId, NodeId, PlacementId, RevisionNumber};
use state::{NodeRecord, Placement, State, limits::PLACEMENTS_PER_NODE_MAX};

use crate::{
    observed_state::ObservedState,
    overbooking,
    pending::{PendingReason, PriorityWait},
    workload::{Amount, Planned, Workload},
};

/// Free capacity of the workers that report.
#[derive(Debug, Default)]
pub struct FreeCapacity {
    nodes: BTreeMap<NodeId, NodeCapacity>,
    /// Also those that do not report.
    pub(crate) workers: Vec<NodeId>,
    pub(crate) planned: Planned,
    /// What has found no room in this plan.
    pub(crate) shortages: Vec<Shortage>,
    /// Free room that this plan keeps for the switch of a rollout. No step books it.
    pub(crate) pledged: Vec<(NodeId, Amount)>,
    /// Placements that no longer fit on their node.
    pub(crate) excess: BTreeSet<PlacementId>,
    /// Components with room that is held for them and not free yet.
    awaiting: BTreeSet<ComponentId>,
}

/// Instances of one component that lack memory or processor time.
#[derive(Debug)]
pub(crate) struct Shortage {
    pub(crate) component: ComponentId,
    pub(crate) revision: RevisionNumber,
    /// With those that this plan has booked room for.
    pub(crate) instances: u32,
    /// The only node that will do.
    pub(crate) node: Option<NodeId>,
}

#[derive(Debug)]
struct NodeCapacity {
    total: Amount,
    booked: Amount,
    holds: Vec<Hold>,
    placements: usize,
    /// Placements that do not stop.
    running: usize,
}

/// Room for one instance, which only its component and those of a higher priority can book.
#[derive(Debug)]
struct Hold {
    component: ComponentId,
    priority: u32,
    amount: Amount,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CapacityError {
    NotReporting,
    /// The node has less unbooked memory.
    Memory {
        /// Unbooked bytes.
        free: u64,
    },
    /// The node has the memory, and less unbooked processor time.
    Cpu {
        free_millis: u64,
    },
    /// The room is held for another instance.
    Held,
    /// The node has the maximum number of instances.
    InstanceLimit {
        limit: usize,
    },
}

impl CapacityError {
    /// Why an instance with `need` is pending that can only run on `node`.
    pub(crate) fn reason(self, node: &NodeRecord, need: Amount) -> PendingReason {
        let node = node.name.clone();
        match self {
            Self::NotReporting => PendingReason::SilentNode { node },
            Self::Memory { free } => PendingReason::Memory { need: need.memory_bytes, node, free },
            Self::Cpu { free_millis } => PendingReason::Cpu { need_millis: need.cpu_millis, node, free_millis },
            Self::Held => PendingReason::Priority(PriorityWait::Held),
            Self::InstanceLimit { limit } => PendingReason::InstanceLimit { node, limit },
        }
    }

    /// What `free` lacks of `need`.
    pub(crate) fn of(free: Amount, need: Amount) -> Option<Self> {
        match () {
            () if free.memory_bytes < need.memory_bytes => Some(Self::Memory { free: free.memory_bytes }),
            () if free.cpu_millis < need.cpu_millis => Some(Self::Cpu { free_millis: free.cpu_millis }),
            () => None,
        }
    }
}

impl NodeCapacity {
    fn free_for(&self, workload: &Workload<'_>) -> Amount {
        let binds = |hold: &&Hold| !workload.is(&hold.component) && hold.priority >= workload.rules().priority;
        self.total - (self.booked + self.holds.iter().filter(binds).map(|hold| hold.amount).sum())
    }
}

impl FreeCapacity {
    /// The capacity of all workers that are not silent.
    pub fn of(state: &State, observed: &ObservedState) -> Self {
        let reporting = state.nodes().filter(|node| node.is_worker() && !observed.silent.contains(&node.id));
        let capacity = |node: &NodeRecord| NodeCapacity {
            total: offered(state, node),
            booked: booked(state, node.id),
            holds: Vec::new(),
            placements: state.placement_count(node.id),
            running: state.running_count(node.id),
        };
        let workers = state.nodes().filter(|node| node.is_worker()).map(|node| node.id).collect();
        let nodes: BTreeMap<NodeId, NodeCapacity> = reporting.map(|node| (node.id, capacity(node))).collect();
        let full = nodes.iter().filter(|(_, node)| !node.total.covers(node.booked)).filter_map(|(id, _)| state.node(*id));
        let excess = full.flat_map(|node| overbooking::excess(state, node)).collect();
        Self { nodes, workers, excess, ..Self::default() }
    }

    /// Returns what a placement has booked that this plan removes.
    pub fn release(&mut self, state: &State, placement: &Placement) {
        if let Some(node) = self.nodes.get_mut(&placement.node) {
            node.placements -= 1;
            node.booked -= Amount::booked_by(state, placement);
        }
    }

    /// Returns `amount` of an instance that stays on `node`.
    pub(crate) fn unbook(&mut self, node: NodeId, amount: Amount) {
        self.nodes.entry(node).and_modify(|node| node.booked -= amount);
    }

    /// Books `need` for a new instance of `workload` on `node`: all that it needs, or less if it starts parked.
    ///
    /// # Errors
    /// The node has too little capacity.
    pub fn reserve(&mut self, node: NodeId, workload: &Workload<'_>, need: Amount) -> Result<(), CapacityError> {
        self.check(node, workload, need)?;
        let capacity = self.nodes.get_mut(&node).ok_or(CapacityError::NotReporting)?;
        if capacity.placements >= PLACEMENTS_PER_NODE_MAX {
            return Err(CapacityError::InstanceLimit { limit: PLACEMENTS_PER_NODE_MAX });
        }
        capacity.placements += 1;
        capacity.running += 1;
        self.book(node, workload, need);
        self.planned.placed.entry(workload.id()).or_default().push((workload.revision.number, node));
        Ok(())
    }

    /// Books `need` for an instance of `workload` that already runs on `node`. Returns whether the node has it.
    pub(crate) fn book(&mut self, node: NodeId, workload: &Workload<'_>, need: Amount) -> bool {
        let Some(capacity) = self.nodes.get_mut(&node).filter(|capacity| capacity.free_for(workload).covers(need)) else { return false };
        capacity.booked += need;
        if let Some(own) = capacity.holds.iter().position(|hold| workload.is(&hold.component) && need.covers(hold.amount)) {
            capacity.holds.swap_remove(own);
        }
        true
    }

    /// Whether `workload` can book `need` on `node`.
    ///
    /// # Errors
    /// What the node lacks.
    pub(crate) fn check(&self, node: NodeId, workload: &Workload<'_>, need: Amount) -> Result<(), CapacityError> {
        let capacity = self.nodes.get(&node).ok_or(CapacityError::NotReporting)?;
        if capacity.free_for(workload).covers(need) {
            return Ok(());
        }
        Err(CapacityError::of(capacity.total - capacity.booked, need).unwrap_or(CapacityError::Held))
    }

    /// What `workload` can book on `node`.
    pub fn free_for(&self, node: NodeId, workload: &Workload<'_>) -> Amount {
        self.nodes.get(&node).map_or(Amount::ZERO, |capacity| capacity.free_for(workload))
    }

    /// Keeps room on `node` for one instance of `workload`. Unless it `is_free`, other instances have to stop first.
    pub(crate) fn hold(&mut self, node: NodeId, workload: &Workload<'_>, is_free: bool) {
        let hold = Hold { component: workload.id(), priority: workload.rules().priority, amount: workload.need };
        self.nodes.entry(node).and_modify(|node| node.holds.push(hold));
        self.planned.held.entry(workload.id()).or_default().push((workload.revision.number, node));
        self.awaiting.extend((!is_free).then(|| workload.id()));
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.nodes.values().any(|node| !node.holds.is_empty())
    }

    /// Notes that `instances` of `workload` needed room, on `node` or anywhere, and not all have found some. Returns
    /// whether other instances stop for them.
    pub(crate) fn note_shortage(&mut self, workload: &Workload<'_>, instances: u32, node: Option<NodeId>) -> bool {
        let component = workload.id();
        let is_awaiting = self.awaiting.contains(&component);
        self.shortages.push(Shortage { component, revision: workload.revision.number, instances, node });
        is_awaiting
    }

    /// Whether `need` more bytes would leave less than a quarter of the memory of `node` for growth and rollouts.
    pub(crate) fn is_tight(&self, node: NodeId, need: u64) -> bool {
        self.nodes.get(&node).is_none_or(|node| (node.total - node.booked).memory_bytes < need.saturating_add(node.total.memory_bytes / 4))
    }

    /// Instances on `node` that do not stop, with those of this plan.
    pub(crate) fn instances(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |capacity| capacity.running)
    }

    /// The booked share of `node` in `parts` of its total: of memory or of processor time, whichever is higher.
    pub(crate) fn booked_share(&self, node: NodeId, parts: u64) -> u64 {
        let share = |booked: u64, total: u64| booked.saturating_mul(parts) / total.max(1);
        self.nodes.get(&node).map_or(parts, |NodeCapacity { booked, total, .. }| {
            share(booked.memory_bytes, total.memory_bytes).max(share(booked.cpu_millis, total.cpu_millis))
        })
    }
}

/// What `node` offers to instances.
pub fn offered(state: &State, node: &NodeRecord) -> Amount {
    Amount { memory_bytes: offered_memory(state, node), cpu_millis: node.cpu_millis.into() }
}

/// What the placements on `node` have booked.
pub fn booked(state: &State, node: NodeId) -> Amount {
    Amount { memory_bytes: state.booked_memory(node), cpu_millis: state.booked_cpu_millis(node) }
}

/// Bytes that `node` offers to instances. Every server holds all Stores and Queues in memory.
pub fn offered_memory(state: &State, node: &NodeRecord) -> u64 {
    match (node.is_worker(), node.is_server()) {
        (false, _) => 0,
        (true, false) => node.memory_bytes,
        (true, true) => node.memory_bytes.saturating_sub(declared_memory(state)),
    }
}

/// The most memory that all buckets, topics and Volumes can use on a server, including the failed messages of topics.
pub fn storage_memory(state: &State) -> u64 {
    let topics = state.queues().flat_map(state::QueueRecord::booked).fold(0, u64::saturating_add);
    declared_memory(state).saturating_add(topics.saturating_mul(model::limits::TOPIC_RESERVE_FACTOR - 1))
}

/// The sum of their `maxBytes`. Failed messages are rare, so they take no capacity from instances.
fn declared_memory(state: &State) -> u64 {
    let buckets = state.stores().flat_map(state::StoreRecord::booked);
    let topics = state.queues().flat_map(state::QueueRecord::booked);
    buckets.chain(topics).chain(state.volumes().map(state::VolumeRecord::booked)).fold(0, u64::saturating_add)
}
