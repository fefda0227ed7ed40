//! Selects the node for the next instance of a component.
//!
//! Every node that reports and has capacity gets a [`Score`], and the lowest wins: instances spread over nodes, then
//! over zones, then prefer nodes that have the compiled code, then those with the fewest instances.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use model::{frozen::ComponentSpecV1, id::NodeId};
use state::{AppRecord, NodeRecord, Placement, Revision, State, command::Availability};

use crate::{
    capacity::{CapacityError, FreeCapacity},
    moves::tolerance,
    observed_state::ObservedState,
    pending::PendingCause,
    spares::Spares,
};

/// Why an instance is on its node, as `shoal get instances` and `shoal plan` show it: the node has `here` of the `size`
/// instances.
pub fn reason(size: Option<u32>, workers: usize, here: u32) -> String {
    match size {
        None => "one on every node".to_owned(),
        Some(_) if workers <= 1 => "the only node".to_owned(),
        // An idle component has the size 0 and one instance, and surplus instances run until they are replaced.
        Some(size) => format!("spread: {here} of {} here", size.max(here)),
    }
}

/// Lower is better; fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Other nodes cannot send requests to it.
    unreachable: bool,
    /// Requests wait, and could not be answered there before a compilation. Rebalancing spreads the instances later.
    too_late: bool,
    same_on_node: u32,
    same_in_zone: u32,
    /// Only for the first instances of a revision, for which no request waits: the node is short of memory, and it has
    /// so many instances that one would move away. Otherwise apps with one artifact would gather where it first ran.
    busy: (bool, bool),
    code: Code,
    is_tight: bool,
    instances: usize,
    booked_sixteenths: u64,
    node: NodeId,
}

/// Whether a node has the compiled code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Code {
    Compiled,
    /// It is a spare node that is not done with precompiling.
    Due,
    Missing,
}

/// The component that needs more instances.
pub(crate) struct Request<'a, 'b> {
    pub(crate) app: &'a AppRecord,
    pub(crate) revision: &'a Revision,
    pub(crate) component: &'a ComponentSpecV1,
    /// Its instances that need no replacement.
    pub(crate) staying: &'b [&'a Placement],
    /// The revision has no instance of it yet.
    pub(crate) is_first: bool,
    /// Its requests wait.
    pub(crate) is_overloaded: bool,
}

/// Nodes that can run instances of one component, updated while a plan is made.
pub(crate) struct Candidates<'a> {
    state: &'a State,
    need: u64,
    /// A score only grows while instances are placed, so the first entry whose score is unchanged is the best.
    heap: BinaryHeap<Reverse<Score>>,
    on_node: BTreeMap<NodeId, u32>,
    in_zone: BTreeMap<&'a str, u32>,
    /// Instances of the app that this revision replaces.
    replaced: BTreeMap<NodeId, usize>,
    code: BTreeMap<NodeId, Code>,
    is_urgent: bool,
    /// For the first instances of a revision: the number of instances from which a node is crowded.
    crowded_from: Option<usize>,
    /// The reason when no node takes an instance.
    missing: PendingCause,
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(state: &'a State, observed: &ObservedState, capacity: &FreeCapacity, request: &Request<'a, '_>) -> Self {
        let constraints = request.revision.frozen.node_selector(&request.component.name);
        let active = || state.nodes().filter(|node| node.is_worker() && node.availability == Availability::Active);
        let matching = active().filter(|node| constraints.is_none_or(|constraints| node.matches_constraints(constraints)));
        let (open, closed): (Vec<&NodeRecord>, Vec<&NodeRecord>) = matching.partition(|node| observed.takes_scaled(state, node.id));
        let may_return = |node: &&&NodeRecord| !observed.silent.contains(&node.id) && !observed.leaving.contains(&node.id);
        let missing = match (closed.iter().find(may_return), constraints) {
            _ if state.worker_count() == 0 => PendingCause::Node,
            _ if active().next().is_none() => PendingCause::AllCordoned,
            (Some(node), _) => PendingCause::Report { node: node.name.clone() },
            (None, Some(constraints)) if open.is_empty() => PendingCause::Labels { constraints: constraints.clone() },
            (None, _) => PendingCause::Node,
        };
        let mut candidates = Self {
            state,
            need: request.component.instance_memory_bytes,
            heap: BinaryHeap::new(),
            on_node: BTreeMap::new(),
            in_zone: BTreeMap::new(),
            replaced: BTreeMap::new(),
            code: nodes_with_code(state, observed, request),
            is_urgent: request.is_overloaded && !request.is_first,
            crowded_from: None,
            missing,
        };
        request.staying.iter().filter_map(|placement| state.node(placement.node)).for_each(|node| candidates.count(node));
        for placement in state.placements_of(&request.app.id).filter(|one| one.should_run() && one.revision != request.revision.number) {
            *candidates.replaced.entry(placement.node).or_default() += 1;
        }
        if request.is_first {
            let roomy = open.iter().filter(|node| !capacity.is_tight(node.id, candidates.need));
            let counts: Vec<usize> = roomy.map(|node| candidates.instances(node.id, capacity)).collect();
            candidates.crowded_from = Some(counts.iter().min().copied().unwrap_or_default() + tolerance(&counts));
        }
        candidates.heap = open.into_iter().map(|node| Reverse(candidates.score(node, capacity))).collect();
        candidates
    }

    fn count(&mut self, node: &'a NodeRecord) {
        *self.on_node.entry(node.id).or_default() += 1;
        *self.in_zone.entry(node.locality.zone.as_str()).or_default() += 1;
    }

    fn instances(&self, node: NodeId, capacity: &FreeCapacity) -> usize {
        capacity.instances(node).saturating_sub(self.replaced.get(&node).copied().unwrap_or_default())
    }

    fn score(&self, node: &NodeRecord, capacity: &FreeCapacity) -> Score {
        let code = self.code.get(&node.id).copied().unwrap_or(Code::Missing);
        let is_tight = capacity.is_tight(node.id, self.need);
        let instances = self.instances(node.id, capacity);
        Score {
            unreachable: self.state.worker_count() > 1 && node.addresses.mesh.is_empty(),
            too_late: self.is_urgent && code == Code::Missing,
            same_on_node: self.on_node.get(&node.id).copied().unwrap_or_default(),
            same_in_zone: self.in_zone.get(node.locality.zone.as_str()).copied().unwrap_or_default(),
            busy: self.crowded_from.map_or((false, false), |crowded_from| (is_tight, instances >= crowded_from)),
            code,
            is_tight,
            instances,
            booked_sixteenths: capacity.booked_sixteenths(node.id),
            node: node.id,
        }
    }

    /// Calls `place` for the nodes from the best one on, until it succeeds.
    ///
    /// # Errors
    /// What every node lacks.
    pub(crate) fn place_on_best(
        &mut self,
        capacity: &mut FreeCapacity,
        mut place: impl FnMut(NodeId, &mut FreeCapacity) -> Result<(), CapacityError>,
    ) -> Result<(), PendingCause> {
        while let Some(Reverse(score)) = self.heap.pop() {
            let Some(node) = self.state.node(score.node) else { continue };
            let now = self.score(node, capacity);
            if now > score {
                self.heap.push(Reverse(now));
                continue;
            }
            // A node without capacity now has none later in this plan, so it leaves the heap.
            match (place(node.id, capacity), &self.missing) {
                (Ok(()), _) => {
                    self.count(node);
                    self.heap.push(Reverse(self.score(node, capacity)));
                    return Ok(());
                }
                // The node that does not report may have room, which a moment will show.
                (Err(_), PendingCause::Report { .. }) | (Err(CapacityError::NotReporting), _) => {}
                (Err(CapacityError::Memory { .. }), _) => self.missing = PendingCause::Memory { need: self.need },
                (Err(CapacityError::InstanceLimit { limit }), PendingCause::Node) => self.missing = PendingCause::InstanceLimit { limit },
                (Err(CapacityError::InstanceLimit { .. }), _) => {}
            }
        }
        Err(self.missing.clone())
    }
}

/// Nodes that run the artifact for any component, and the spare nodes of the revisions that have run it for this one.
fn nodes_with_code(state: &State, observed: &ObservedState, request: &Request<'_, '_>) -> BTreeMap<NodeId, Code> {
    let Request { app, component, .. } = *request;
    let has_run = |revision: &&Revision| !request.is_first || revision.number != request.revision.number;
    let revisions = app.active_revisions().filter_map(|number| state.revision(&app.id, number)).filter(has_run);
    let same_code = revisions.filter_map(|revision| Some((revision, revision.component(component.name.as_str())?)));
    let same_code = same_code.filter(|(_, other)| other.digest == component.digest);
    let spares: BTreeSet<NodeId> =
        same_code.flat_map(|(revision, component)| Spares::of(state, app, revision, component).nodes()).collect();
    let spares = spares.into_iter().map(|node| (node, if observed.precompiling.contains(&node) { Code::Due } else { Code::Compiled }));
    spares.chain(state.nodes_running(component.digest).map(|node| (node, Code::Compiled))).collect()
}

#[cfg(test)]
mod tests {
    use super::reason;

    #[test]
    fn reason_never_counts_more_instances_than_there_are() {
        assert_eq!(reason(Some(3), 2, 1), "spread: 1 of 3 here");
        assert_eq!(reason(Some(0), 2, 1), "spread: 1 of 1 here", "an idle component");
    }
}
