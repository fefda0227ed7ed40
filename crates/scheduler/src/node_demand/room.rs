//! What instances need and what nodes have left, for packing them without a plan.

use std::{collections::BTreeMap, iter::Sum};

use model::{
    frozen::ScaleV1,
    id::{ComponentId, NodeId, RevisionNumber},
};
use state::{AppRecord, NodeRecord, Revision, State, limits::PLACEMENTS_PER_NODE_MAX};

use crate::{capacity::offered_memory, observed_state::ObservedState};

/// What is booked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resources {
    pub memory_bytes: u64,
    pub cpu_millis: u64,
}

impl Resources {
    fn plus(self, other: Self, times: u64) -> Self {
        Self {
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes.saturating_mul(times)),
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis.saturating_mul(times)),
        }
    }
}

impl Sum for Resources {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| sum.plus(one, 1))
    }
}

/// One instance of a component.
#[derive(Debug, Clone)]
pub(super) struct Need<'a> {
    pub(super) id: ComponentId,
    pub(super) revision: &'a Revision,
    app: &'a AppRecord,
    /// Nothing while the component is idle.
    pub(super) size: Resources,
}

impl<'a> Need<'a> {
    pub(super) fn of(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> Option<Self> {
        let (app, revision) = (state.app(&id.app)?, state.revision(&id.app, revision)?);
        let spec = revision.component(id.component.as_str())?;
        let size = Resources { memory_bytes: spec.instance_memory_bytes, cpu_millis: 0 };
        Some(Self { id: id.clone(), revision, app, size: if app.is_idle(&id.component) { Resources::default() } else { size } })
    }

    pub(super) fn is_per_node(&self) -> bool {
        !self.app.scale.contains_key(&self.id.component)
    }

    pub(super) fn is_pinned(&self) -> bool {
        !self.is_per_node() && !self.revision.frozen.rebalances(&self.id.component)
    }

    /// Whether a further node would get a further instance.
    pub(super) fn can_grow(&self) -> bool {
        match self.app.scale.get(&self.id.component) {
            Some(ScaleV1::Auto { max, .. }) => self.app.replicas.get(&self.id.component).is_some_and(|size| size < max),
            Some(ScaleV1::Fixed { .. }) => false,
            Some(ScaleV1::PerNode) | None => true,
        }
    }

    /// By what the node is, whatever runs on it.
    pub(super) fn is_allowed_on(&self, node: &NodeRecord) -> bool {
        self.revision.frozen.node_selector(&self.id.component).is_none_or(|constraints| node.matches_constraints(constraints))
    }
}

/// A node with what is booked on it, and what was packed onto it.
#[derive(Debug, Clone)]
pub(super) struct Room<'a> {
    pub(super) node: &'a NodeRecord,
    pub(super) offered: Resources,
    pub(super) booked: Resources,
    pub(super) instances: usize,
}

impl<'a> Room<'a> {
    pub(super) fn of(state: &'a State, node: &'a NodeRecord) -> Self {
        let offered = Resources { memory_bytes: offered_memory(state, node), cpu_millis: u64::from(node.cpu_millis) };
        let booked = Resources { memory_bytes: state.booked_memory(node.id), cpu_millis: 0 };
        Self { node, offered, booked, instances: state.placement_count(node.id) }
    }

    /// A node that has just joined, with the instances that every node gets.
    pub(super) fn new_node(state: &'a State, node: &'a NodeRecord) -> Self {
        let mut room = Self::of(state, node);
        for app in state.apps().filter(|app| !app.is_deleting && app.desired_per_node() > 0) {
            let per_node = app.replicas.keys().filter(|name| !app.scale.contains_key(*name));
            // One that does not serve yet waits for a node, and is packed as such.
            for need in per_node.filter_map(|name| Need::of(state, &app.id.component(name.clone()), app.serving?)) {
                room.take(&need, 1);
            }
        }
        room
    }

    /// How many instances of `need` fit.
    pub(super) fn fits(&self, need: &Need<'_>) -> u32 {
        let fit = |amount: fn(Resources) -> u64| {
            amount(self.offered).saturating_sub(amount(self.booked)).checked_div(amount(need.size)).unwrap_or(u64::MAX)
        };
        let slots = PLACEMENTS_PER_NODE_MAX.saturating_sub(self.instances) as u64;
        let count = fit(|resources| resources.memory_bytes).min(fit(|resources| resources.cpu_millis)).min(slots);
        if count > 0 && need.is_allowed_on(self.node) { count as u32 } else { 0 }
    }

    /// Books up to `count` instances, and returns how many fit.
    pub(super) fn take(&mut self, need: &Need<'_>, count: u32) -> u32 {
        let taken = self.fits(need).min(count);
        self.booked = self.booked.plus(need.size, u64::from(taken));
        self.instances += taken as usize;
        taken
    }
}

/// The nodes on which some components with requests may run. Idle nodes that are set aside for others do not help them.
#[derive(Debug)]
pub(super) struct Pool<'a> {
    /// Each with its busy share.
    pub(super) nodes: Vec<(&'a NodeRecord, f64)>,
    pub(super) components: Vec<Need<'a>>,
}

impl<'a> Pool<'a> {
    /// None while no node is busy.
    pub(super) fn all(state: &'a State, observed: &ObservedState, rooms: &[Room<'a>], busy: &BTreeMap<NodeId, f64>) -> Vec<Self> {
        if busy.values().all(|share| *share <= 0.0) {
            return Vec::new();
        }
        let mut pools: BTreeMap<Vec<NodeId>, Vec<Need<'a>>> = BTreeMap::new();
        for need in observed.releases.busy.iter().filter_map(|id| Need::of(state, id, state.app(&id.app)?.serving?)) {
            let nodes = rooms.iter().filter(|room| need.is_allowed_on(room.node)).map(|room| room.node.id).collect();
            pools.entry(nodes).or_default().push(need);
        }
        let node = |id: NodeId| Some((state.node(id)?, busy.get(&id).copied().unwrap_or_default()));
        let pools = pools.into_iter().filter(|(nodes, _)| !nodes.is_empty());
        pools.map(|(nodes, components)| Self { nodes: nodes.into_iter().filter_map(node).collect(), components }).collect()
    }

    /// The busy share of the other nodes with the work of `node`, if it is one of them.
    pub(super) fn busy_without(&self, node: &NodeRecord) -> Option<f64> {
        self.nodes.iter().find(|(one, _)| one.id == node.id)?;
        let used: f64 = self.nodes.iter().map(|(one, share)| f64::from(one.cpu_millis) * share).sum();
        let left: f64 = self.nodes.iter().filter(|(one, _)| one.id != node.id).map(|(one, _)| f64::from(one.cpu_millis)).sum();
        Some(used / left.max(1.0))
    }
}
