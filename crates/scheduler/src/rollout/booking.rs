//! Books the memory of instances.
//!
//! A parked instance runs without booked memory, for one of two reasons:
//!
//! - Its component is idle. It books memory again when there is load.
//! - It belongs to a new revision, on a node without memory for both. It has no traffic yet, and takes over the memory of
//!   an old instance there at the switch.
//!
//! A parked instance that needs memory and gets none is replaced on another node, and serves until then.

use model::{
    frozen::ComponentSpecV1,
    id::{InstanceId, NodeId, PlacementId, RevisionNumber},
};
use state::{
    Placement, Rollout,
    command::{PlacementPhase, PlanStep, REBALANCE_SCHEMA},
};

use super::AppPlanner;
use crate::capacity::{CapacityError, FreeCapacity};

impl<'a> AppPlanner<'a> {
    /// Places `instance` on `node`, parked if it needs no memory yet and the node has none.
    ///
    /// # Errors
    /// What the node lacks.
    pub(super) fn place(
        &mut self,
        instance: &InstanceId,
        revision: RevisionNumber,
        component: &'a ComponentSpecV1,
        node: NodeId,
        capacity: &mut FreeCapacity,
    ) -> Result<(), CapacityError> {
        let need = component.instance_memory_bytes;
        let is_idle = self.may_start_parked() && self.is_idle(&component.name);
        let lacks_memory = capacity.free_memory(node) < need;
        let inherited = if revision == self.app.wanted { self.handover.available(node, &component.name).min(need) } else { 0 };
        let instance = instance.clone();
        if is_idle && (lacks_memory || self.app.rollout != Rollout::Progressing) {
            capacity.reserve(node, 0)?;
            self.steps.push(PlanStep::PlaceParked { instance, revision, node });
        } else if lacks_memory && inherited > 0 {
            capacity.reserve(node, need - inherited)?;
            self.handover.claim(node, &component.name, need, need - inherited);
            self.steps.push(PlanStep::PlaceParked { instance, revision, node });
        } else {
            capacity.reserve(node, need)?;
            self.steps.push(PlanStep::Place { instance, revision, node });
        }
        Ok(())
    }

    fn may_start_parked(&self) -> bool {
        self.state.cluster().is_some_and(|cluster| cluster.schema >= REBALANCE_SCHEMA)
    }

    /// Finds memory for the parked instances of `targets` that are not idle.
    pub(super) fn book_parked(&mut self, targets: &[RevisionNumber], capacity: &mut FreeCapacity) {
        if let ([serving, _], true) = (targets, self.may_start_parked()) {
            let wanted = self.state.revision(&self.app.id, self.app.wanted);
            for placement in self.running.values().filter(|placement| placement.revision == *serving) {
                let name = &placement.instance.component.component;
                let successor = wanted.and_then(|wanted| wanted.component(name.as_str())).map(|_| name);
                self.handover.offer(placement.node, successor, placement.memory_bytes);
            }
        }
        self.book(targets, capacity);
    }

    /// Books the memory of the wanted revision, after the serving one was stopped.
    pub(super) fn take_over_memory(&mut self, capacity: &mut FreeCapacity) {
        std::mem::take(&mut self.handover).into_held().into_iter().for_each(|(node, bytes)| capacity.release_memory(node, bytes));
        self.unbooked.clear();
        self.book(&[self.app.wanted], capacity);
    }

    fn book(&mut self, targets: &[RevisionNumber], capacity: &mut FreeCapacity) {
        let parked = self.running.values().copied().filter(|placement| placement.is_parked() && targets.contains(&placement.revision));
        for placement in parked.collect::<Vec<&'a Placement>>() {
            let (node, name) = (placement.node, &placement.instance.component.component);
            let component = self.state.revision(&self.app.id, placement.revision).and_then(|revision| revision.component(name.as_str()));
            let Some(need) = component.map(|component| component.instance_memory_bytes) else { continue };
            // The size is 0 for an idle component, and for one that stops.
            if self.sizes.get(name) == Some(&0) || self.has_step(placement.id) {
                continue;
            }
            let inherited = if placement.revision == self.app.wanted { self.handover.available(node, name).min(need) } else { 0 };
            if inherited > 0 && capacity.reserve_memory(node, need - inherited) {
                self.handover.claim(node, name, need, need - inherited);
            } else if self.unbook_stopping(node, need, capacity) && capacity.reserve_memory(node, need) {
                self.steps.push(PlanStep::Book { placement: placement.id });
            } else {
                self.unbooked.insert(placement.id);
            }
        }
    }

    /// Whether this plan has changed the memory of the placement.
    fn has_step(&self, id: PlacementId) -> bool {
        use PlanStep::{Book, Forget, ParkStandby, Unbook};
        self.steps.iter().any(|step| {
            matches!(step, Book { placement } | Unbook { placement } | ParkStandby { placement } | Forget { placement } if *placement == id)
        })
    }

    /// Frees `need` bytes on `node` by releasing the memory of the app's instances that stop there. Returns false, and
    /// releases nothing, if they have too little.
    fn unbook_stopping(&mut self, node: NodeId, need: u64, capacity: &mut FreeCapacity) -> bool {
        if capacity.free_memory(node) >= need || !self.may_start_parked() {
            return capacity.free_memory(node) >= need;
        }
        let runs = |placement: &Placement| {
            self.running.get(&(placement.revision, placement.instance.clone())).is_some_and(|one| one.id == placement.id)
        };
        let booked = self.state.placements_of(&self.app.id).filter(|placement| placement.node == node && !placement.is_parked());
        let stopping: Vec<&Placement> = booked.filter(|placement| !runs(placement) && !self.has_step(placement.id)).collect();
        if capacity.free_memory(node) + stopping.iter().map(|placement| placement.memory_bytes).sum::<u64>() < need {
            return false;
        }
        for placement in stopping {
            if capacity.free_memory(node) < need {
                capacity.release_memory(node, placement.memory_bytes);
                self.steps.push(PlanStep::Unbook { placement: placement.id });
            }
        }
        true
    }

    /// Releases the memory of idle components once their rollout has ended.
    pub(super) fn park_idle(&mut self) {
        if self.app.rollout == Rollout::Progressing {
            return;
        }
        let is_ready = |placement: &&&Placement| !placement.is_parked() && *self.observed.phase(placement) == PlacementPhase::Ready;
        let idle = self.running.values().filter(|placement| self.is_idle(&placement.instance.component.component)).filter(is_ready);
        let parked: Vec<_> = idle.map(|placement| PlanStep::Park { placement: placement.id }).collect();
        self.steps.extend(parked);
    }
}
