//! The memory that placements book. A revision has one amount for each component; an instance has that, less while its node lacks it, or nothing
//! while it is parked.

use std::collections::BTreeMap;

use model::{
    frozen::ComponentSpecV1,
    id::{ComponentId, Name, NodeId, PlacementId, RevisionNumber},
};

use crate::{
    command::PARK_REMOVED_SCHEMA,
    record::{Placement, Revision},
    state::State,
};

impl State {
    /// The bytes by which the booking of its component has outgrown that of `placement`. None for one that is parked or stops.
    pub fn missing_booking(&self, placement: &Placement) -> Option<u64> {
        let (revision, spec) = self.component_of(placement).filter(|_| placement.should_run() && !placement.is_parked())?;
        Some(revision.booking(spec).saturating_sub(placement.memory_bytes)).filter(|bytes| *bytes > 0)
    }

    /// A new revision begins with what the instances of the serving one have, so that it can take their place on a full node.
    pub(super) fn first_bookings(&self, new: &Revision) -> BTreeMap<Name, u64> {
        let serving = self.app(&new.app).and_then(|app| self.revision(&new.app, app.serving?));
        let inherited = |name: &Name| {
            let (serving, spec) = serving.and_then(|serving| Some((serving, serving.component(name.as_str())?)))?;
            let is_booked =
                |one: &&Placement| one.revision == serving.number && one.instance.component.component == *name && !one.is_parked();
            let booked = self.placements_of(&new.app).filter(is_booked).filter(|one| one.should_run()).map(|one| one.memory_bytes).min();
            // Its minimum says nothing about its use, and the new revision may be meant to lower it.
            booked.filter(|bytes| *bytes > serving.frozen.booking_range(spec).min_bytes)
        };
        let first = |spec: &ComponentSpecV1| {
            let bytes = new.frozen.booking_range(spec).fit(inherited(&spec.name).unwrap_or(0));
            (bytes < spec.instance_memory_bytes).then(|| (spec.name.clone(), bytes))
        };
        if self.books_by_use() { new.frozen.spec.components.iter().filter_map(first).collect() } else { BTreeMap::new() }
    }

    pub(super) fn rebook(&mut self, component: &ComponentId, number: RevisionNumber, bytes: u64) -> bool {
        let ComponentId { app, component: name } = component;
        let Some(revision) = self.revision(app, number) else { return false };
        let is_new = |spec: &&ComponentSpecV1| (1..=spec.instance_memory_bytes).contains(&bytes) && revision.booking(spec) != bytes;
        if revision.component(name.as_str()).filter(is_new).is_none() {
            return false;
        }
        if let Some(revision) = self.revisions.get_mut(&(app.clone(), number)) {
            revision.bookings.insert(name.clone(), bytes);
        }
        let has_more = |one: &&Placement| one.revision == number && one.instance.component == *component && one.memory_bytes > bytes;
        for id in self.placements_of(app).filter(has_more).map(|one| one.id).collect::<Vec<_>>() {
            self.set_booked(id, bytes);
        }
        self.update_app(app, |_| {});
        true
    }

    pub(super) fn top_up(&mut self, id: PlacementId) -> bool {
        let Some(placement) = self.placements.get(&id) else { return false };
        let Some(more) = self.missing_booking(placement).filter(|more| self.has_free_memory(placement.node, *more)) else { return false };
        self.set_booked(id, placement.memory_bytes + more)
    }

    /// Releases the memory of an instance whose component is idle.
    pub(super) fn park(&mut self, id: PlacementId) -> bool {
        let Some(placement) = self.placements.get(&id).filter(|placement| placement.should_run() && !placement.is_parked()) else {
            return false;
        };
        let component = &placement.instance.component;
        let is_idle = self.apps.get(&component.app).is_some_and(|app| app.is_idle(&component.component));
        is_idle && self.set_booked(id, 0)
    }

    pub(super) fn park_standby(&mut self, id: PlacementId) -> bool {
        let Some(placement) = self.placements.get(&id).filter(|placement| placement.should_run() && !placement.is_parked()) else {
            return false;
        };
        let ComponentId { app, component } = &placement.instance.component;
        let is_removed = self.apps.get(app).is_some_and(|app| self.is_removed(app, placement.revision, component));
        (self.is_standby(placement) || is_removed && self.has_schema(PARK_REMOVED_SCHEMA)) && self.set_booked(id, 0)
    }

    /// Books memory for a parked instance if the node has enough.
    pub(super) fn book(&mut self, id: PlacementId) -> bool {
        let Some(placement) = self.placements.get(&id).filter(|placement| placement.should_run() && placement.is_parked()) else {
            return false;
        };
        let Some((revision, spec)) = self.component_of(placement) else { return false };
        let need = revision.booking(spec);
        self.has_free_cpu(placement.node, spec.booked_cpu_millis())
            && self.has_free_memory(placement.node, need)
            && self.set_booked(id, need)
    }

    pub(super) fn unbook(&mut self, id: PlacementId) -> bool {
        self.placements.get(&id).is_some_and(|placement| !placement.should_run() && !placement.is_parked()) && self.set_booked(id, 0)
    }

    fn set_booked(&mut self, id: PlacementId, memory_bytes: u64) -> bool {
        let Some(before) = self.placements.get(&id).cloned() else { return false };
        let after = Placement { memory_bytes, ..before.clone() };
        self.indexes.remove_placement(&before, self.footprint_of(&before));
        self.indexes.add_placement(&after, self.footprint_of(&after));
        self.placements.insert(after);
        self.update_app(&before.instance.component.app, |_| {});
        true
    }

    fn has_free_memory(&self, node: NodeId, bytes: u64) -> bool {
        self.node(node).zip(self.booked_memory(node).checked_add(bytes)).is_some_and(|(node, after)| after <= node.memory_bytes)
    }

    fn component_of(&self, placement: &Placement) -> Option<(&Revision, &ComponentSpecV1)> {
        let ComponentId { app, component } = &placement.instance.component;
        let revision = self.revision(app, placement.revision)?;
        Some((revision, revision.component(component.as_str())?))
    }
}
