//! Stops instances that are no longer needed.
//!
//! - An instance on a silent, drained or stopping node stops when enough others are ready. On a drained node one that is
//!   not ready stops at once: it serves nothing.
//! - Surplus instances stop in the order of [`StopRank`].

use std::{cmp::Reverse, collections::BTreeMap};

use model::id::{NodeId, PlacementId, RevisionNumber};
use state::{
    Placement,
    command::{PlacementPhase, PlanStep},
};

use super::{AppPlanner, REPLACED};

/// The lowest stops first; fields are compared in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StopRank {
    is_ready: bool,
    is_last_in_zone: bool,
    /// A stream would be cut.
    has_requests: bool,
    is_booked: bool,
    same_on_node: Reverse<usize>,
    same_in_zone: Reverse<usize>,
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
            for placement in outgoing {
                if let Some(why) = self.reason_to_stop(placement, is_replaced) {
                    self.stop(placement, why);
                }
            }
            for placement in self.surplus(staying, size) {
                self.stop(placement, format!("`{}` is scaled to {size}", component.name));
            }
        }
    }

    /// Why an instance that needs a replacement stops now, if it does.
    fn reason_to_stop(&self, placement: &Placement, is_replaced: bool) -> Option<String> {
        let (observed, node) = (self.observed, &placement.node);
        let why = match () {
            () if observed.quiet.contains(node) && !observed.silent.contains(node) => return None,
            () if is_replaced && observed.drained.contains(node) => "is drained",
            () if is_replaced && observed.leaving.contains(node) => "stops",
            () if is_replaced && observed.silent.contains(node) => "does not report",
            () if is_replaced => "has no memory for it",
            () if self.all_drained() => "is drained, like every other",
            () if self.is_unready_on_drained_node(placement) => "is drained, and it is not ready",
            () => return None,
        };
        Some(format!("its node {why}{}", if is_replaced { REPLACED } else { "" }))
    }

    /// The instances of `staying` beyond `size`.
    fn surplus(&self, mut staying: Vec<&'a Placement>, size: usize) -> Vec<&'a Placement> {
        let mut surplus = Vec::new();
        if staying.len() <= size {
            return surplus;
        }
        let zone = |node: NodeId| self.state.node(node).map_or("", |node| node.locality.zone.as_str());
        let zones: BTreeMap<NodeId, &str> = staying.iter().map(|placement| (placement.node, zone(placement.node))).collect();
        let (mut on_node, mut in_zone): (BTreeMap<NodeId, usize>, BTreeMap<&str, usize>) = Default::default();
        for placement in &staying {
            *on_node.entry(placement.node).or_default() += 1;
            *in_zone.entry(zones[&placement.node]).or_default() += 1;
        }
        while staying.len() > size {
            let rank = |placement: &Placement| {
                let open_requests = self.observed.open_requests.get(&placement.id).copied().unwrap_or_default();
                let same_in_zone = in_zone[zones[&placement.node]];
                StopRank {
                    is_ready: *self.observed.phase(placement) == PlacementPhase::Ready,
                    is_last_in_zone: same_in_zone == 1,
                    has_requests: open_requests > 0,
                    is_booked: !placement.is_parked(),
                    same_on_node: Reverse(on_node[&placement.node]),
                    same_in_zone: Reverse(same_in_zone),
                    all_on_node: Reverse(self.state.running_count(placement.node)),
                    open_requests,
                    youngest: Reverse(placement.id),
                }
            };
            let Some(first) = (0..staying.len()).min_by_key(|at| rank(staying[*at])) else { break };
            let placement = staying.swap_remove(first);
            on_node.entry(placement.node).and_modify(|count| *count -= 1);
            in_zone.entry(zones[&placement.node]).and_modify(|count| *count -= 1);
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

    pub(super) fn stop(&mut self, placement: &Placement, why: String) {
        self.running.remove(&(placement.revision, placement.instance.clone()));
        self.steps.push(PlanStep::Stop { placement: placement.id, why });
    }
}
