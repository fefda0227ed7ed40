//! Stops instances that are no longer needed.
//!
//! - An instance on a silent, drained or stopping node stops when enough others are ready. On a drained node one that is
//!   not ready stops at once: it serves nothing.
//! - Surplus instances stop in the order of [`StopRank`].

use std::{cmp::Reverse, collections::BTreeSet};

use model::id::{Name, PlacementId, RevisionNumber};
use state::{
    Placement,
    command::{PlacementPhase, PlanStep, StopCause},
};

use super::AppPlanner;
use crate::{
    regions::{RegionShares, Worth, serves_cut_off_region},
    spread::{Crowding, Neighbors, Spread},
    workload::{Planned, Workload},
};

/// The lowest stops first; fields are compared in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StopRank {
    /// It runs the tasks of a Job, or holds a Volume.
    has_slot: bool,
    is_ready: bool,
    /// Only with `reuse.keepRunning`: an instance from before a short outage has more state in memory than its replacement.
    youngest_with_state: Option<Reverse<PlacementId>>,
    /// With whether its region is home.
    worth: Option<(Worth, bool)>,
    /// Of its zone or region.
    is_last: bool,
    /// A stream would be cut.
    has_requests: bool,
    is_booked: bool,
    crowding: Reverse<Crowding>,
    neighbors: u32,
    /// Only with `spread: []`, which empties nodes.
    packed_on_node: usize,
    all_on_node: Reverse<usize>,
    open_requests: u32,
    youngest: Reverse<PlacementId>,
}

impl<'a> AppPlanner<'a> {
    /// Stops the replaced and the surplus instances of `revision`.
    pub(super) fn stop_surplus(&mut self, revision: RevisionNumber) {
        for (component, size) in self.scaled_components(revision) {
            let size = size as usize;
            let is_replaced = self.ready_count(revision, &component.name) >= size;
            let running = self.running_placements(revision, &component.name);
            let (staying, outgoing): (Vec<_>, Vec<_>) = running.into_iter().partition(|placement| self.stays(placement));
            let relieved = self.relieved(revision, &component.name, &outgoing, size);
            for placement in outgoing {
                let is_replaced = is_replaced || relieved.contains(&placement.id);
                if let Some(why) = self.reason_to_stop(placement, is_replaced) {
                    self.stop(placement, if is_replaced { StopCause::Replaced } else { StopCause::Unwanted }, why);
                }
            }
            for placement in self.surplus(staying, size) {
                // Only the quota makes a Job smaller than its tasks under way.
                if self.state.job(&self.app.id).is_some_and(|job| job.bindings().any(|binding| binding.placement == placement.id)) {
                    self.stop(placement, StopCause::Preempted, "preempted because services need the quota of its namespace".to_owned());
                } else {
                    self.stop(placement, StopCause::Unwanted, format!("`{}` is scaled to {size}", component.name));
                }
            }
        }
    }

    /// The instances of `outgoing` that lack memory, and without which `size` instances remain ready. In a full cluster, only some of them
    /// find a replacement.
    fn relieved(&self, revision: RevisionNumber, component: &Name, outgoing: &[&Placement], size: usize) -> Vec<PlacementId> {
        let serves = |placement: &&&Placement| self.suits_node(placement) && *self.observed.phase(placement) == PlacementPhase::Ready;
        let is_settled = self.app.settled_revision() == Some(revision) && !self.state.is_job(self.app);
        let serving: Vec<_> = outgoing.iter().filter(|_| is_settled).filter(serves).map(|placement| placement.id).collect();
        serving.into_iter().skip(size.saturating_sub(self.ready_count(revision, component))).collect()
    }

    /// Why an instance that needs a replacement stops now, if it does.
    fn reason_to_stop(&self, placement: &Placement, is_replaced: bool) -> Option<String> {
        let (observed, node) = (self.observed, &placement.node);
        let books_cpu =
            || Workload::named(self.state, &placement.instance.component, placement.revision).is_some_and(|one| one.need.cpu_millis > 0);
        let broken = self.displaced.get(&placement.id).map(|rule| format!("is ruled out: {rule}"));
        let fault = self.evicted.get(&placement.id).map(|kind| format!("is {}", kind.word()));
        let why = match () {
            () if observed.quiet.contains(node) && !observed.silent.contains(node) => return None,
            () if is_replaced && observed.drained.contains(node) => "is drained",
            () if is_replaced && observed.leaving.contains(node) => "stops",
            () if is_replaced && serves_cut_off_region(self.state, observed, placement) => return None,
            () if is_replaced && observed.silent.contains(node) => "does not report",
            () if is_replaced && let Some(fault) = &fault => fault,
            () if is_replaced && books_cpu() => broken.as_deref().unwrap_or("has no room for it"),
            () if is_replaced => broken.as_deref().unwrap_or("has no memory for it"),
            () if self.all_drained() => "is drained, like every other",
            () if self.is_unready_on_drained_node(placement) => "is drained, and it is not ready",
            () => return None,
        };
        Some(format!("its node {why}{}", if is_replaced { ", and other instances replaced it" } else { "" }))
    }

    /// The instances of `staying` beyond `size`.
    fn surplus(&self, mut staying: Vec<&'a Placement>, size: usize) -> Vec<&'a Placement> {
        let mut surplus = Vec::new();
        let first = staying.first().filter(|_| staying.len() > size);
        let Some(workload) = first.and_then(|first| Workload::of(self.state, first)) else { return surplus };
        let node = |placement: &Placement| self.state.node(placement.node).expect("placements leave with their node");
        let mut spread = Spread::new(&workload, staying.iter().map(|placement| node(placement)));
        let mut regions = RegionShares::of(self.state, self.observed, workload, size as u32, staying.iter().copied());
        let neighbors = Neighbors::new(self.state, &workload, &Planned::default());
        let bindings = self.state.job(&self.app.id).into_iter().flat_map(|job| job.bindings());
        let bound: BTreeSet<PlacementId> = bindings.map(|binding| binding.placement).collect();
        let keeps_running = workload.revision.frozen.keeps_running(&workload.spec.name);
        while staying.len() > size {
            let rank = |placement: &Placement| {
                let open_requests = self.observed.open_requests.get(&placement.id).copied().unwrap_or_default();
                let all_on_node = self.state.running_count(placement.node);
                StopRank {
                    has_slot: bound.contains(&placement.id) || placement.grant.is_some(),
                    is_ready: *self.observed.phase(placement) == PlacementPhase::Ready,
                    youngest_with_state: keeps_running.then_some(Reverse(placement.id)),
                    worth: regions.as_ref().map(|regions| regions.loss(&node(placement).locality.region)),
                    is_last: spread.is_last(node(placement)),
                    has_requests: open_requests > 0,
                    is_booked: !placement.is_parked(),
                    crowding: Reverse(spread.crowding(node(placement))),
                    neighbors: neighbors.on(placement.node),
                    packed_on_node: if workload.rules().packs() { all_on_node } else { 0 },
                    all_on_node: Reverse(all_on_node),
                    open_requests,
                    youngest: Reverse(placement.id),
                }
            };
            let Some(first) = (0..staying.len()).min_by_key(|at| rank(staying[*at])) else { break };
            let placement = staying.swap_remove(first);
            spread.add(node(placement), -1);
            regions.iter_mut().for_each(|regions| regions.add(node(placement), -1));
            surplus.push(placement);
        }
        surplus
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
                self.observed.keeps_per_node(placement.node)
                    && !self.evicted.contains_key(&placement.id)
                    && *self.observed.phase(placement) == PlacementPhase::Ready
            };
            if !numbered.iter().any(is_ready) {
                let blocks_all = numbered.is_empty() && !others.is_empty() && others.len() >= self.state.worker_count();
                others.drain(..others.len() - usize::from(blocks_all));
            }
            for placement in others {
                self.stop(placement, StopCause::Unwanted, format!("`{}` runs once on every node", component.name));
            }
        }
    }

    fn is_unready_on_drained_node(&self, placement: &Placement) -> bool {
        self.observed.drained.contains(&placement.node) && *self.observed.phase(placement) != PlacementPhase::Ready
    }

    /// Stops instances on drained or excluded nodes when one is ready on another node, when they are not ready themselves, or when
    /// every node is drained.
    pub(super) fn stop_drained(&mut self, revision: RevisionNumber) {
        if self.observed.drained.is_empty() && self.displaced.is_empty() {
            return;
        }
        let spec = self.state.revision(&self.app.id, revision).map(|revision| &revision.frozen.spec);
        let components = spec.into_iter().flat_map(|spec| &spec.components);
        for component in components.filter(|component| !self.app.scale.contains_key(&component.name)) {
            let running = self.running_placements(revision, &component.name);
            let serves = |placement: &&Placement| {
                self.observed.keeps_per_node(placement.node) && *self.observed.phase(placement) == PlacementPhase::Ready
            };
            let may_stop = running.iter().filter(|one| !self.displaced.contains_key(&one.id)).any(serves) || self.all_drained();
            for placement in running {
                if !self.observed.drained.contains(&placement.node) {
                    if let Some(rule) = self.displaced.get(&placement.id).filter(|_| may_stop) {
                        self.stop(placement, StopCause::Unwanted, format!("its node is ruled out: {rule}"));
                    }
                } else if may_stop {
                    self.stop(placement, StopCause::Unwanted, "its node is drained".to_owned());
                } else if self.is_unready_on_drained_node(placement) {
                    self.stop(placement, StopCause::Unwanted, "its node is drained, and it is not ready".to_owned());
                }
            }
        }
    }

    pub(super) fn stop(&mut self, placement: &Placement, cause: StopCause, why: String) {
        self.running.remove(&(placement.revision, placement.instance.clone()));
        self.steps.push(PlanStep::StopFor { placement: placement.id, cause, why });
    }
}
