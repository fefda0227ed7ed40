//! Books the memory of instances, and with it their processor time.
//!
//! A parked instance runs without booked memory, for one of two reasons:
//!
//! - Its component is idle. It books memory again when there is load.
//! - It belongs to a new revision, on a node without memory for both. It has no traffic yet, and takes over the memory of
//!   an old instance there at the switch.
//!
//! An instance that needs memory, or more than it has booked, and gets none is replaced on another node, and serves until then.
//! So is an instance whose node has shrunk (see [`crate::overbooking`]).

use model::id::{InstanceId, NodeId, PlacementId, RevisionNumber};
use state::{
    Placement, Rollout,
    command::{PlacementPhase, PlanStep},
};

use super::AppPlanner;
use crate::{
    capacity::{CapacityError, FreeCapacity},
    workload::{Amount, Workload},
};

impl<'a> AppPlanner<'a> {
    /// Places `instance` on `node`, parked if it needs no memory yet and the node has none.
    ///
    /// # Errors
    /// What the node lacks.
    pub(super) fn place(
        &mut self,
        instance: &InstanceId,
        workload: &Workload<'a>,
        node: NodeId,
        capacity: &mut FreeCapacity,
    ) -> Result<(), CapacityError> {
        let (revision, component, need) = (workload.revision.number, workload.spec, workload.need);
        let is_idle = self.is_idle(&component.name);
        let lacks_room = !capacity.free_for(node, workload).covers(need);
        let inherited =
            if revision == self.app.wanted { self.handover.available(node, &component.name).at_most(need) } else { Amount::ZERO };
        let instance = instance.clone();
        if is_idle && (lacks_room || self.app.rollout != Rollout::Progressing) {
            capacity.reserve(node, workload, Amount::ZERO)?;
            self.steps.push(PlanStep::PlaceParked { instance, revision, node });
        } else if lacks_room && inherited != Amount::ZERO {
            capacity.reserve(node, workload, need - inherited)?;
            self.handover.claim(node, &component.name, need, need - inherited);
            self.steps.push(PlanStep::PlaceParked { instance, revision, node });
        } else {
            capacity.reserve(node, workload, need)?;
            self.steps.push(PlanStep::Place { instance, revision, node });
        }
        Ok(())
    }

    /// Finds memory for the parked instances of `targets` that are not idle.
    pub(super) fn book_parked(&mut self, targets: &[RevisionNumber], capacity: &mut FreeCapacity) {
        if let [serving, _] = targets {
            let wanted = self.state.revision(&self.app.id, self.app.wanted);
            for placement in self.running.values().filter(|placement| placement.revision == *serving) {
                let name = &placement.instance.component.component;
                let successor = wanted.and_then(|wanted| wanted.component(name.as_str())).map(|_| name);
                self.handover.offer(placement.node, successor, Amount::booked_by(self.state, placement));
            }
        }
        self.book(targets, capacity);
        self.top_up(capacity);
    }

    /// Raises the bookings that their component has outgrown. A rollout goes first, as the revision that it replaces gives its memory back.
    fn top_up(&mut self, capacity: &mut FreeCapacity) {
        for placement in self.running.values().filter(|placement| Some(placement.revision) == self.app.settled_revision()) {
            if self.sizes.get(&placement.instance.component.component) == Some(&0) {
                continue;
            }
            if capacity.excess.contains(&placement.id) {
                self.unbooked.insert(placement.id);
                continue;
            }
            let Some((memory_bytes, workload)) = self.state.missing_booking(placement).zip(Workload::of(self.state, placement)) else {
                continue;
            };
            if capacity.book(placement.node, &workload, Amount { memory_bytes, cpu_millis: 0 }) {
                self.steps.push(PlanStep::TopUp { placement: placement.id });
            } else {
                self.unbooked.insert(placement.id);
            }
        }
    }

    /// Books the memory of the wanted revision, after the serving one was stopped.
    pub(super) fn take_over_memory(&mut self, capacity: &mut FreeCapacity) {
        std::mem::take(&mut self.handover).into_held().into_iter().for_each(|(node, amount)| capacity.unbook(node, amount));
        self.unbooked.clear();
        self.book(&[self.app.wanted], capacity);
    }

    fn book(&mut self, targets: &[RevisionNumber], capacity: &mut FreeCapacity) {
        let parked = self.running.values().copied().filter(|placement| placement.is_parked() && targets.contains(&placement.revision));
        for placement in parked.collect::<Vec<&'a Placement>>() {
            let (node, name) = (placement.node, &placement.instance.component.component);
            let Some(workload) = Workload::named(self.state, &placement.instance.component, placement.revision) else { continue };
            let need = workload.need;
            // The size is 0 for an idle component, and for one that stops.
            if self.sizes.get(name) == Some(&0) || self.has_step(placement.id) {
                continue;
            }
            let inherited =
                if placement.revision == self.app.wanted { self.handover.available(node, name).at_most(need) } else { Amount::ZERO };
            if inherited != Amount::ZERO && capacity.book(node, &workload, need - inherited) {
                self.handover.claim(node, name, need, need - inherited);
            } else if self.unbook_stopping(node, &workload, capacity) && capacity.book(node, &workload, need) {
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

    /// Frees room for `workload` on `node` by releasing the memory of the app's instances that stop there. Returns false, and
    /// releases nothing, if they have too little.
    fn unbook_stopping(&mut self, node: NodeId, workload: &Workload<'_>, capacity: &mut FreeCapacity) -> bool {
        let fits = |capacity: &FreeCapacity, freed: Amount| (capacity.free_for(node, workload) + freed).covers(workload.need);
        if fits(capacity, Amount::ZERO) {
            return fits(capacity, Amount::ZERO);
        }
        let runs = |placement: &Placement| {
            self.running.get(&(placement.revision, placement.instance.clone())).is_some_and(|one| one.id == placement.id)
        };
        let booked = self.state.placements_of(&self.app.id).filter(|placement| placement.node == node && !placement.is_parked());
        let stopping: Vec<&Placement> = booked.filter(|placement| !runs(placement) && !self.has_step(placement.id)).collect();
        if !fits(capacity, stopping.iter().map(|placement| Amount::booked_by(self.state, placement)).sum()) {
            return false;
        }
        for placement in stopping {
            if !fits(capacity, Amount::ZERO) {
                capacity.unbook(node, Amount::booked_by(self.state, placement));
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
