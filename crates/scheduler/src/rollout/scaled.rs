//! Components with a scale: reaches the size on any nodes with capacity. The size comes from the autoscaler or the
//! user.
//!
//! - Instances on quiet, silent, faulty, drained or tainted nodes are replaced first, and stopped when enough others are ready (see
//!   `surplus`). A node that returns in time loses nothing.
//! - With `min: 0` a component without load is idle: one instance stays ready and books no memory until there is load.
//! - A failed instance keeps its node until its retry, because it would fail on the next node too.

use std::{cmp::Reverse, collections::BTreeSet};

use model::{
    frozen::{ComponentSpecV1, ScaleV1},
    id::{InstanceId, Name, RevisionNumber},
};
use state::{
    Placement, Rollout,
    command::{PlacementPhase, PlanStep},
};

use super::{AppPlanner, Pending, volumes};
use crate::{
    capacity::FreeCapacity,
    cutover,
    faults::Usable,
    limits::STEPS_PER_PLAN_MAX,
    pending::PendingReason,
    placement::{Candidates, Request},
    workload::Workload,
};

impl<'a> AppPlanner<'a> {
    /// Applies sizes of the autoscaler, to both revisions of a rollout. Returns what a quota forbids.
    pub(super) fn apply_resizes(&mut self) -> Pending {
        let app = self.app;
        let mut pending = Pending::new();
        for (name, resize) in self.observed.sizes.get(&app.id).into_iter().flatten() {
            let Some((name, ScaleV1::Auto { min, max, .. })) = app.scale.get_key_value(name) else { continue };
            let size = self.sizes.get(name).copied().unwrap_or_default();
            // The scale may have changed since the decision.
            let wanted = resize.instances.clamp(*min, *max);
            if wanted == size {
                continue;
            }
            let component = app.id.component(name.clone());
            if wanted > size && !self.state.may_grow(&component, wanted) {
                pending.insert(InstanceId { component, ordinal: size + 1 }, PendingReason::Quota { size, wanted });
                continue;
            }
            self.sizes.insert(name, wanted);
            self.steps.push(PlanStep::Resize { component, instances: wanted, why: resize.reason.to_string() });
        }
        pending
    }

    /// Components of `revision` with a scale, and their instances. An idle service keeps one.
    pub(super) fn scaled_components(&self, revision: RevisionNumber) -> impl Iterator<Item = (&'a ComponentSpecV1, u32)> + use<'a> {
        let frozen = self.state.revision(&self.app.id, revision).map(|revision| &revision.frozen);
        let components = frozen.into_iter().flat_map(|frozen| &frozen.spec.components);
        let size = |component: &ComponentSpecV1| {
            let size = *self.sizes.get(&component.name)?;
            // Both revisions of a rollout have one scale, and only one of them may have a Volume.
            let size = if frozen?.volume(&component.name).is_some() { size.min(1) } else { size };
            Some(size.max(u32::from(self.keeps_idle_instance(revision, &component.name))))
        };
        let sized: Vec<_> = components.filter_map(|component| Some((component, size(component)?))).collect();
        sized.into_iter()
    }

    /// The earlier revision of a Job has nothing to show.
    fn keeps_idle_instance(&self, revision: RevisionNumber, component: &Name) -> bool {
        self.state.keeps_idle_instance(self.app, component) && (revision == self.app.wanted || self.state.job(&self.app.id).is_none())
    }

    /// Whether `component` has no load, after the steps so far.
    pub(super) fn is_idle(&self, component: &Name) -> bool {
        matches!(self.app.scale.get(component), Some(ScaleV1::Auto { min: 0, .. })) && self.sizes.get(component) == Some(&0)
    }

    /// Whether every component has enough ready instances to take the traffic.
    pub(super) fn scaled_components_ready(&self, revision: RevisionNumber) -> bool {
        self.scaled_components(revision).all(|(component, size)| {
            self.ready_count(revision, &component.name) >= size as usize || self.is_ready_without_room(revision, &component.name)
        })
    }

    /// Whether the autoscaler asks for more instances than fit, and `revision` has its minimum and as many as the
    /// serving one. A rollout must not wait for the end of a peak.
    fn is_ready_without_room(&self, revision: RevisionNumber, component: &Name) -> bool {
        let Some(ScaleV1::Auto { min, .. }) = self.app.scale.get(component) else { return false };
        let mut placed = self.running_placements(revision, component);
        placed.retain(|placement| self.observed.keeps_scaled(placement.node));
        let serving = self.app.serving.map_or(0, |serving| self.ready_count(serving, component));
        self.app.pending.keys().any(|instance| instance.component.component == *component)
            && placed.len() >= (*min).max(1) as usize
            && placed.iter().all(|placement| *self.observed.phase(placement) == PlacementPhase::Ready)
            && self.ready_count(revision, component) >= serving
    }

    pub(super) fn ready_count(&self, revision: RevisionNumber, component: &Name) -> usize {
        let running = self.running_placements(revision, component).into_iter();
        let is_ready = |placement: &Placement| match self.observed.phase(placement) {
            // A Job gets its Volume only for a run, and the run waits for the revision.
            PlacementPhase::AwaitingGrant => self.state.is_job(self.app) && self.app.rollout == Rollout::Progressing,
            phase => *phase == PlacementPhase::Ready,
        };
        running.filter(|placement| self.stays(placement) && is_ready(placement)).count()
    }

    /// Whether `placement` needs no replacement.
    pub(super) fn stays(&self, placement: &Placement) -> bool {
        self.suits_node(placement) && !self.unbooked.contains(&placement.id)
    }

    /// The same without regard to its memory.
    pub(super) fn suits_node(&self, placement: &Placement) -> bool {
        self.observed.keeps_scaled(placement.node)
            && !self.displaced.contains_key(&placement.id)
            && !self.evicted.contains_key(&placement.id)
    }

    pub(super) fn running_placements(&self, revision: RevisionNumber, component: &Name) -> Vec<&'a Placement> {
        self.placements_with_arriving(revision, component).filter(|placement| !self.arriving.contains(&placement.id)).collect()
    }

    pub(super) fn placements_with_arriving(&self, revision: RevisionNumber, component: &Name) -> impl Iterator<Item = &'a Placement> {
        let instance = |ordinal| (revision, InstanceId { component: self.app.id.component(component.clone()), ordinal });
        self.running.range(instance(0)..=instance(u32::MAX)).map(|(_, placement)| *placement)
    }

    /// The instances of `component` that neither run nor are placed by this plan, lowest ordinals first.
    pub(super) fn unused_instances(&self, revision: RevisionNumber, component: &Name) -> impl Iterator<Item = InstanceId> + use<> {
        let id = self.app.id.component(component.clone());
        let placed =
            self.steps.iter().filter_map(PlanStep::placed).filter(|(instance, number, _)| *number == revision && instance.component == id);
        let running = self.placements_with_arriving(revision, component).map(|placement| placement.instance.ordinal);
        let used: BTreeSet<u32> = running.chain(placed.map(|(instance, ..)| instance.ordinal)).collect();
        (1..).filter(move |ordinal| !used.contains(ordinal)).map(move |ordinal| InstanceId { component: id.clone(), ordinal })
    }

    /// Places the missing instances of `revision`. Returns the pending ones.
    pub(super) fn place_scaled(&mut self, revision: RevisionNumber, capacity: &mut FreeCapacity) -> Pending {
        let mut pending = Pending::new();
        let Some(record) = self.state.revision(&self.app.id, revision) else { return pending };
        let mut components: Vec<_> = self.scaled_components(revision).map(|(spec, size)| (Workload::new(record, spec), size)).collect();
        components.retain(|(workload, _)| !cutover::stays_stopped(self.state, self.app, revision, &workload.spec.name));
        components.retain(|(workload, _)| !volumes::is_handed_over(self.state, self.observed, self.app, revision, &workload.spec.name));
        // A component can only follow one that has its nodes.
        components.sort_by_key(|(workload, _)| (!workload.rules().affinity.is_empty(), Reverse(workload.rules().priority)));
        for (workload, size) in components {
            let component = workload.spec;
            let running = self.running_placements(revision, &component.name);
            let staying: Vec<&Placement> = running.iter().copied().filter(|placement| self.stays(placement)).collect();
            let is_overloaded = self.observed.overloaded.contains(&self.app.id.component(component.name.clone()));
            let is_suspect = matches!(Usable::of(self.state, self.observed, &workload), Usable::Only(_));
            let waits_for_nodes = is_suspect || self.observed.mass_silence && !staying.is_empty() && !is_overloaded;
            let is_unheard = |placement: &&&Placement| {
                let seems_lost = !self.observed.keeps_scaled(placement.node) || self.evicted.contains_key(&placement.id);
                seems_lost && !self.observed.leaving.contains(&placement.node)
            };
            let present = staying.len() + if waits_for_nodes { running.iter().filter(is_unheard).count() } else { 0 };
            let missing = size.saturating_sub(u32::try_from(present).unwrap_or(u32::MAX));
            if missing == 0 {
                continue;
            }
            let request =
                Request { app: self.app, workload, staying: &staying, missing, size, is_first: running.is_empty(), is_overloaded };
            let mut candidates = Candidates::new(self.state, self.observed, capacity, &request);
            let mut booked = 0;
            for (placed, instance) in (0..missing).zip(self.unused_instances(revision, &component.name)) {
                if self.steps.len() >= STEPS_PER_PLAN_MAX {
                    return pending;
                }
                if let Err(cause) = candidates.place_on_best(capacity, |node, capacity| self.place(&instance, &workload, node, capacity)) {
                    pending.insert(instance, candidates.give_up(capacity, cause, (missing - placed, booked), size));
                    break;
                }
                booked += u32::from(matches!(self.steps.last(), Some(PlanStep::Place { .. })));
            }
        }
        pending
    }
}
