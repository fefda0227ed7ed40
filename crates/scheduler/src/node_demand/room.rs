//! What instances need and what nodes have left, for packing them without a plan.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    frozen::ScaleV1,
    id::{ComponentId, NodeId, RevisionNumber},
};
use state::{AppRecord, NodeRecord, Placement, Revision, State, limits::PLACEMENTS_PER_NODE_MAX};

use crate::{
    capacity,
    observed_state::ObservedState,
    regions::{RegionMode, RegionShares},
    rules,
    workload::{Amount, Workload},
};

/// One instance of a component.
#[derive(Debug, Clone)]
pub(super) struct Need<'a> {
    pub(super) id: ComponentId,
    pub(super) revision: &'a Revision,
    app: &'a AppRecord,
    state: &'a State,
    pub(super) workload: Workload<'a>,
    /// Nothing while the component is idle.
    pub(super) size: Amount,
}

impl<'a> Need<'a> {
    pub(super) fn of(state: &'a State, id: &ComponentId, revision: RevisionNumber) -> Option<Self> {
        let (app, revision) = (state.app(&id.app)?, state.revision(&id.app, revision)?);
        let workload = Workload::new(revision, revision.component(id.component.as_str())?);
        Some(Self {
            id: id.clone(),
            revision,
            app,
            state,
            workload,
            size: if app.is_idle(&id.component) { Amount::ZERO } else { workload.need },
        })
    }

    /// As it is with load. A move needs that room also while the component is idle.
    pub(super) fn booked(&self) -> Self {
        Self { size: self.workload.need, ..self.clone() }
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

    /// Its running instances by region; none where regions do not count.
    pub(super) fn regions<'b>(&self, observed: &'b ObservedState) -> Option<RegionShares<'b>>
    where
        'a: 'b,
    {
        let is_own = |one: &&Placement| one.should_run() && one.revision == self.revision.number && one.instance.component == self.id;
        let running = self.state.placements_of(&self.id.app).filter(is_own);
        let size = self.app.scaled_replicas(self.id.component.as_str())?;
        RegionShares::of(self.state, observed, self.workload, size, running)
    }

    /// By what the node is, whatever runs on it.
    pub(super) fn is_allowed_on(&self, node: &NodeRecord) -> bool {
        rules::is_eligible(node, self.workload.rules())
    }
}

/// A node with what is booked on it, and what was packed onto it.
#[derive(Debug, Clone)]
pub(super) struct Room<'a> {
    pub(super) node: &'a NodeRecord,
    pub(super) offered: Amount,
    pub(super) booked: Amount,
    pub(super) instances: usize,
    /// Empty while no component has `antiAffinity`.
    residents: Vec<Workload<'a>>,
}

impl<'a> Room<'a> {
    pub(super) fn of(state: &'a State, node: &'a NodeRecord) -> Self {
        let running = state.placements_on(node.id).take_while(|_| state.has_anti_affinity()).filter(|placement| placement.should_run());
        let residents = running.filter_map(|placement| Workload::of(state, placement)).collect();
        let (offered, booked) = (capacity::offered(state, node), capacity::booked(state, node.id));
        Self { node, offered, booked, instances: state.placement_count(node.id), residents }
    }

    /// Whether `antiAffinity` keeps `need` away from an instance here.
    fn has_opponent(&self, need: &Need<'_>) -> bool {
        rules::opponent(&need.workload, &self.residents).is_some()
    }

    /// Whether `need`, which runs on every node, may be here: its own instance is no obstacle.
    pub(super) fn would_keep(&self, need: &Need<'_>) -> bool {
        let others: Vec<Workload<'_>> = self.residents.iter().copied().filter(|other| !other.is(&need.id)).collect();
        rules::opponent(&need.workload, &others).is_none()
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
        let fit = |amount: fn(Amount) -> u64| {
            amount(self.offered).saturating_sub(amount(self.booked)).checked_div(amount(need.size)).unwrap_or(u64::MAX)
        };
        let slots = PLACEMENTS_PER_NODE_MAX.saturating_sub(self.instances) as u64;
        let count = fit(|resources| resources.memory_bytes).min(fit(|resources| resources.cpu_millis)).min(slots);
        let count = if need.workload.avoids(&need.id) { count.min(1) } else { count };
        if count > 0 && need.is_allowed_on(self.node) && !self.has_opponent(need) { count as u32 } else { 0 }
    }

    /// Books up to `count` instances, and returns how many fit.
    pub(super) fn take(&mut self, need: &Need<'a>, count: u32) -> u32 {
        let taken = self.fits(need).min(count);
        self.booked += std::iter::repeat_n(need.size, taken as usize).sum();
        self.residents.extend((taken > 0 && need.state.has_anti_affinity()).then_some(need.workload));
        self.instances += taken as usize;
        taken
    }
}

/// The nodes on which some components with requests may run. Idle nodes that are set aside for others do not help them, nor do
/// those of another region.
#[derive(Debug)]
pub(super) struct Pool<'a> {
    /// Each with its busy share.
    pub(super) nodes: Vec<(&'a NodeRecord, f64)>,
    pub(super) components: Vec<Need<'a>>,
    /// None where regions do not count.
    pub(super) region: Option<&'a str>,
}

impl<'a> Pool<'a> {
    /// None while no node is busy.
    pub(super) fn all(state: &'a State, observed: &ObservedState, rooms: &[Room<'a>], busy: &BTreeMap<NodeId, f64>) -> Vec<Self> {
        if busy.values().all(|share| *share <= 0.0) {
            return Vec::new();
        }
        let mut pools: BTreeMap<(Vec<NodeId>, Option<&str>), Vec<Need<'a>>> = BTreeMap::new();
        for need in observed.releases.busy.iter().filter_map(|id| Need::of(state, id, state.app(&id.app)?.serving?)) {
            let is_regional = state.has_regions() && RegionMode::of(need.app, &need.workload) != RegionMode::Any;
            let running = state.placements_of(&need.id.app).filter(|one| one.should_run() && one.instance.component == need.id);
            let regions: BTreeSet<Option<&str>> = match is_regional {
                true => running.filter_map(|one| state.node(one.node)).map(|node| Some(node.locality.region.as_str())).collect(),
                false => [None].into(),
            };
            for region in regions {
                let near = rooms.iter().filter(|room| region.is_none_or(|region| room.node.locality.region == region));
                let nodes = near.filter(|room| need.is_allowed_on(room.node)).map(|room| room.node.id).collect();
                pools.entry((nodes, region)).or_default().push(need.clone());
            }
        }
        let node = |id: NodeId| Some((state.node(id)?, busy.get(&id).copied().unwrap_or_default()));
        let pools = pools.into_iter().filter(|((nodes, _), _)| !nodes.is_empty());
        pools
            .map(|((nodes, region), components)| Self { nodes: nodes.into_iter().filter_map(node).collect(), components, region })
            .collect()
    }

    /// The busy share of the other nodes with the work of `node`, if it is one of them.
    pub(super) fn busy_without(&self, node: &NodeRecord) -> Option<f64> {
        self.nodes.iter().find(|(one, _)| one.id == node.id)?;
        let used: f64 = self.nodes.iter().map(|(one, share)| f64::from(one.cpu_millis) * share).sum();
        let left: f64 = self.nodes.iter().filter(|(one, _)| one.id != node.id).map(|(one, _)| f64::from(one.cpu_millis)).sum();
        Some(used / left.max(1.0))
    }
}
