//! What the state knows for the placement rules: booked processor time, and who avoids whom.

use model::id::{ComponentId, NodeId};

use crate::{
    indexes::Footprint,
    record::{Placement, Revision},
    state::State,
};

impl State {
    /// Thousandths of a core booked on `node` by its placements.
    pub fn booked_cpu_millis(&self, node: NodeId) -> u64 {
        self.indexes.usage_by_node.get(&node).map_or(0, |usage| usage.cpu_millis)
    }

    /// The kept revisions with a component whose `antiAffinity` names `component`.
    pub fn revisions_avoiding(&self, component: &ComponentId) -> impl Iterator<Item = &Revision> + use<'_> {
        let keys = self.indexes.revisions_by_avoided.get(component).into_iter().flat_map(|revisions| revisions.keys());
        keys.filter_map(|(app, number)| self.revision(app, *number))
    }

    /// Whether any kept revision has `antiAffinity`.
    pub fn has_anti_affinity(&self) -> bool {
        !self.indexes.revisions_by_avoided.is_empty()
    }

    /// The sum of `instanceMemory` over the placements on `node`.
    pub fn memory_limits(&self, node: NodeId) -> u64 {
        self.indexes.usage_by_node.get(&node).map_or(0, |usage| usage.limit_bytes)
    }

    /// Whether `node` has `cpu_millis` that are not booked.
    pub(crate) fn has_free_cpu(&self, node: NodeId, cpu_millis: u32) -> bool {
        let total = self.node(node).map_or(0, |node| u64::from(node.cpu_millis));
        total.saturating_sub(self.booked_cpu_millis(node)) >= u64::from(cpu_millis)
    }

    /// A placement books processor time while it books memory.
    pub(crate) fn footprint_of(&self, placement: &Placement) -> Footprint {
        let ComponentId { app, component } = &placement.instance.component;
        let spec = self.revision(app, placement.revision).and_then(|revision| revision.component(component.as_str()));
        let cpu_millis = spec.filter(|_| !placement.is_parked()).map_or(0, |spec| spec.booked_cpu_millis());
        Footprint { artifact: spec.map(|spec| spec.digest), cpu_millis, limit_bytes: spec.map_or(0, |spec| spec.instance_memory_bytes) }
    }
}
