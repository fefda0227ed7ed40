//! Components with a scale: reaches the size on any nodes with capacity. The size comes from the autoscaler or the
//! user.
//!
//! - Instances on quiet, silent or drained nodes are replaced first, and stopped when enough others are ready. A node that
//!   returns in time loses nothing. On a drained node an instance that is not ready stops at once: it serves nothing.
//! - With `min: 0` a component without load is idle: one instance stays ready and books no memory until there is load.
//! - A failed instance keeps its node until its retry, because it would fail on the next node too.
//! - Surplus instances stop in this order: unready ones, those on the node with the most instances, the youngest.

use std::{cmp::Reverse, collections::BTreeSet};

use model::{
    frozen::{ComponentSpecV1, ScaleV1},
    id::{InstanceId, Name, PlacementId, RevisionNumber},
};
use state::{
    Placement, Rollout,
    command::{PlacementPhase, PlanStep},
};

use super::{AppPlanner, Pending, REPLACED};
use crate::{capacity::FreeCapacity, limits::STEPS_PER_PLAN_MAX, pending::PendingReason, placement::Candidates};

impl<'a> AppPlanner<'a> {
    /// Applies sizes of the autoscaler. During a rollout sizes only grow, because both revisions share the load.
    /// Returns what a quota forbids.
    pub(super) fn apply_resizes(&mut self) -> Pending {
        let app = self.app;
        let mut pending = Pending::new();
        for (name, resize) in self.observed.sizes.get(&app.id).into_iter().flatten() {
            let Some((name, ScaleV1::Auto { min, max, .. })) = app.scale.get_key_value(name) else { continue };
            let size = self.sizes.get(name).copied().unwrap_or_default();
            // The scale may have changed since the decision.
            let wanted = resize.instances.clamp(*min, *max);
            if wanted == size || (wanted < size && app.rollout == Rollout::Progressing) {
                continue;
            }
            let component = app.id.component(name.clone());
            if wanted > size && !self.state.may_resize(&component, wanted) {
                pending.insert(InstanceId { component, ordinal: size + 1 }, PendingReason::Quota { size, wanted });
                continue;
            }
            self.sizes.insert(name, wanted);
            self.steps.push(PlanStep::Resize { component, instances: wanted, why: resize.reason.to_string() });
        }
        pending
    }

    /// Components of `revision` with a scale, and their instances. An idle component keeps one.
    pub(super) fn scaled_components(&self, revision: RevisionNumber) -> impl Iterator<Item = (&'a ComponentSpecV1, u32)> + use<'a> {
        let components = self.state.revision(&self.app.id, revision).into_iter().flat_map(|revision| &revision.frozen.spec.components);
        let size = |component: &ComponentSpecV1| {
            let size = *self.sizes.get(&component.name)?;
            Some(size.max(u32::from(self.is_idle(&component.name))))
        };
        let sized: Vec<_> = components.filter_map(|component| Some((component, size(component)?))).collect();
        sized.into_iter()
    }

    /// Whether `component` has no load, after the steps so far.
    fn is_idle(&self, component: &Name) -> bool {
        matches!(self.app.scale.get(component), Some(ScaleV1::Auto { min: 0, .. })) && self.sizes.get(component) == Some(&0)
    }

    /// Books memory for instances that were idle. Returns those whose node has none.
    fn book_parked_memory(
        &mut self,
        component: &ComponentSpecV1,
        running: &[&'a Placement],
        capacity: &mut FreeCapacity,
    ) -> BTreeSet<PlacementId> {
        let mut unbooked = BTreeSet::new();
        if self.is_idle(&component.name) {
            return unbooked;
        }
        for placement in running.iter().filter(|placement| placement.is_parked()) {
            if capacity.reserve_memory(placement.node, component.instance_memory_bytes) {
                self.steps.push(PlanStep::Book { placement: placement.id });
            } else {
                unbooked.insert(placement.id);
            }
        }
        unbooked
    }

    /// Releases the memory of idle components once their rollout is complete.
    pub(super) fn park_idle(&mut self) {
        if self.app.rollout != Rollout::Done {
            return;
        }
        let is_ready = |placement: &&&Placement| !placement.is_parked() && *self.observed.phase(placement) == PlacementPhase::Ready;
        let idle = self.running.values().filter(|placement| self.is_idle(&placement.instance.component.component)).filter(is_ready);
        let parked: Vec<_> = idle.map(|placement| PlanStep::Park { placement: placement.id }).collect();
        self.steps.extend(parked);
    }

    /// Whether every component has as many ready instances as its size, on nodes that keep them.
    pub(super) fn scaled_components_ready(&self, revision: RevisionNumber) -> bool {
        self.scaled_components(revision).all(|(component, size)| self.ready_count(revision, &component.name) >= size as usize)
    }

    fn ready_count(&self, revision: RevisionNumber, component: &Name) -> usize {
        let running = self.running_placements(revision, component).into_iter();
        running.filter(|placement| self.keeps_node(placement) && *self.observed.phase(placement) == PlacementPhase::Ready).count()
    }

    fn keeps_node(&self, placement: &Placement) -> bool {
        self.observed.keeps_scaled(placement.node)
    }

    fn running_placements(&self, revision: RevisionNumber, component: &Name) -> Vec<&'a Placement> {
        let of_it = |(number, instance): &(RevisionNumber, InstanceId)| *number == revision && instance.component.component == *component;
        self.running.iter().filter(|(key, _)| of_it(key)).map(|(_, placement)| *placement).collect()
    }

    /// Places the missing instances of `revision`. Returns the pending ones.
    pub(super) fn place_scaled(&mut self, revision: RevisionNumber, capacity: &mut FreeCapacity) -> Pending {
        let mut pending = Pending::new();
        for (component, size) in self.scaled_components(revision) {
            let running = self.running_placements(revision, &component.name);
            let unbooked = self.book_parked_memory(component, &running, capacity);
            let staying = running.iter().filter(|placement| self.keeps_node(placement) && !unbooked.contains(&placement.id)).count();
            let missing = size.saturating_sub(u32::try_from(staying).unwrap_or(u32::MAX));
            if missing == 0 || self.observed.mass_silence && staying > 0 {
                continue;
            }
            let constraints = self.constraints(revision, &component.name);
            let mut candidates = Candidates::new(self.state, self.observed, capacity, component.digest, &running, constraints);
            let is_free = |ordinal: &u32| running.iter().all(|placement| placement.instance.ordinal != *ordinal);
            let id = self.app.id.component(component.name.clone());
            for (placed, ordinal) in (0..missing).zip((1..).filter(is_free)) {
                if self.steps.len() >= STEPS_PER_PLAN_MAX {
                    return pending;
                }
                let instance = InstanceId { component: id.clone(), ordinal };
                match candidates.reserve_best(capacity, component.instance_memory_bytes) {
                    Ok(node) => self.steps.push(PlanStep::Place { instance, revision, node }),
                    Err(cause) => {
                        pending.insert(instance, PendingReason::Instances { missing: missing - placed, size, cause });
                        break;
                    }
                }
            }
        }
        pending
    }

    /// Stops the surplus instances of `revision`.
    pub(super) fn stop_surplus(&mut self, revision: RevisionNumber) {
        let all_drained = self.all_drained();
        for (component, size) in self.scaled_components(revision) {
            let size = size as usize;
            let is_replaced = self.ready_count(revision, &component.name) >= size;
            let (mut staying, replaced): (Vec<_>, Vec<_>) =
                self.running_placements(revision, &component.name).into_iter().partition(|placement| self.keeps_node(placement));
            let may_stop =
                |placement: &&Placement| !self.observed.quiet.contains(&placement.node) || self.observed.silent.contains(&placement.node);
            for placement in replaced.into_iter().filter(may_stop) {
                if !is_replaced && !all_drained && !self.is_unready_on_drained_node(placement) {
                    continue;
                }
                let why = match () {
                    () if !is_replaced && !all_drained => "is drained, and it is not ready",
                    () if !is_replaced => "is drained, like every other",
                    () if self.observed.drained.contains(&placement.node) => "is drained",
                    () if self.observed.leaving.contains(&placement.node) => "stops",
                    () => "does not report",
                };
                let rest = if is_replaced { REPLACED } else { "" };
                self.stop(placement, format!("its node {why}{rest}"));
            }
            while staying.len() > size {
                let on_node = |placement: &Placement| staying.iter().filter(|other| other.node == placement.node).count();
                let rank = |placement: &Placement| {
                    (
                        *self.observed.phase(placement) == PlacementPhase::Ready,
                        !placement.is_parked(),
                        Reverse(on_node(placement)),
                        Reverse(placement.id),
                    )
                };
                let Some(first) = (0..staying.len()).min_by_key(|at| rank(staying[*at])) else { break };
                let placement = staying.swap_remove(first);
                self.stop(placement, format!("`{}` is scaled to {size}", component.name));
            }
        }
    }

    /// Stops instances of components that had a scale and now run on every node, where the ordinal belongs to another
    /// node. They serve until an instance with the right ordinal is ready; only if they occupy all nodes, one is
    /// stopped first.
    pub(super) fn stop_misplaced(&mut self, revision: RevisionNumber) {
        let spec = self.state.revision(&self.app.id, revision).map(|revision| &revision.frozen.spec);
        for component in
            spec.into_iter().flat_map(|spec| &spec.components).filter(|component| !self.app.scale.contains_key(&component.name))
        {
            let is_numbered =
                |placement: &&Placement| self.state.node(placement.node).is_some_and(|node| node.ordinal == placement.instance.ordinal);
            let (numbered, mut others): (Vec<_>, Vec<_>) =
                self.running_placements(revision, &component.name).into_iter().partition(is_numbered);
            let is_ready = |placement: &&Placement| {
                self.observed.keeps_per_node(placement.node) && *self.observed.phase(placement) == PlacementPhase::Ready
            };
            if !numbered.iter().any(is_ready) {
                let blocks_all = numbered.is_empty() && !others.is_empty() && others.len() >= self.state.worker_count();
                others.drain(..others.len() - usize::from(blocks_all));
            }
            for placement in others {
                self.stop(placement, format!("`{}` runs once on every node", component.name));
            }
        }
    }

    fn is_unready_on_drained_node(&self, placement: &Placement) -> bool {
        self.observed.drained.contains(&placement.node) && *self.observed.phase(placement) != PlacementPhase::Ready
    }

    /// Stops instances on drained nodes when one is ready on another node, when they are not ready themselves, or when
    /// every node is drained.
    pub(super) fn stop_drained(&mut self, revision: RevisionNumber) {
        if self.observed.drained.is_empty() {
            return;
        }
        let spec = self.state.revision(&self.app.id, revision).map(|revision| &revision.frozen.spec);
        let components = spec.into_iter().flat_map(|spec| &spec.components);
        for component in components.filter(|component| !self.app.scale.contains_key(&component.name)) {
            let running = self.running_placements(revision, &component.name);
            let serves = |placement: &&Placement| {
                self.observed.keeps_per_node(placement.node) && *self.observed.phase(placement) == PlacementPhase::Ready
            };
            let may_stop = running.iter().any(serves) || self.all_drained();
            for placement in running.into_iter().filter(|placement| self.observed.drained.contains(&placement.node)) {
                if may_stop {
                    self.stop(placement, "its node is drained".to_owned());
                } else if self.is_unready_on_drained_node(placement) {
                    self.stop(placement, "its node is drained, and it is not ready".to_owned());
                }
            }
        }
    }

    fn stop(&mut self, placement: &Placement, why: String) {
        self.running.remove(&(placement.revision, placement.instance.clone()));
        self.steps.push(PlanStep::Stop { placement: placement.id, why });
    }
}
