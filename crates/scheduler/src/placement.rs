//! Selects the node for the next instance of a component.
//!
//! Every node that reports and that the rules allow gets a [`Score`], and the lowest with capacity wins: instances follow
//! `spread`, then `affinity`, then prefer nodes that have the compiled code, then those with the fewest instances.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use model::{id::NodeId, placement::Constraints};
use state::{AppRecord, NodeRecord, Placement, Revision, State, command::Availability};

use crate::{
    capacity::{CapacityError, FreeCapacity},
    moves::tolerance,
    observed_state::ObservedState,
    pending::{Exclusion, PendingCause, PendingReason, PriorityWait},
    rules::NodeFilter,
    spares::Spares,
    spread::{Crowding, Neighbors, Spread},
    workload::Workload,
};

/// Why an instance is on its node, as `shoal get instances` and `shoal plan` show it: the node has `here` of the `size`
/// instances.
pub fn reason(rules: &Constraints, size: Option<u32>, workers: usize, here: u32) -> String {
    match size {
        None => "one on every node".to_owned(),
        Some(_) if workers <= 1 => "the only node".to_owned(),
        // An idle component has the size 0 and one instance, and surplus instances run until they are replaced.
        Some(size) => format!("{}: {here} of {} here", if rules.packs() { "packed" } else { "spread" }, size.max(here)),
    }
}

/// Lower is better; fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Other nodes cannot send requests to it.
    unreachable: bool,
    /// Requests wait, and could not be answered there before a compilation. Rebalancing spreads the instances later.
    too_late: bool,
    crowding: Crowding,
    neighbors: Reverse<u32>,
    /// Only with `spread: []`: the booked share, and the instances.
    fullness: Reverse<(u64, usize)>,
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
    pub(crate) workload: Workload<'a>,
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
    workload: Workload<'a>,
    /// An instance only raises the scores of other nodes than its own, so the first entry whose score is unchanged is the best.
    heap: BinaryHeap<Reverse<Score>>,
    filter: NodeFilter<'a>,
    spread: Spread<'a>,
    neighbors: Neighbors,
    /// Instances of the app that this revision replaces.
    replaced: BTreeMap<NodeId, usize>,
    code: BTreeMap<NodeId, Code>,
    is_urgent: bool,
    /// For the first instances of a revision: the number of instances from which a node is crowded.
    crowded_from: Option<usize>,
    /// The reason when no node takes an instance.
    missing: PendingCause,
    /// A rule that has excluded a node.
    excluded: Option<Exclusion>,
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(state: &'a State, observed: &ObservedState, capacity: &FreeCapacity, request: &Request<'a, '_>) -> Self {
        let workload = request.workload;
        let constraints = workload.revision.frozen.node_selector(&workload.spec.name);
        let filter = NodeFilter::new(state, &workload, &capacity.planned);
        let active = || state.nodes().filter(|node| node.is_worker() && node.availability == Availability::Active);
        let matching = active().filter(|node| constraints.is_none_or(|constraints| node.matches_constraints(constraints)));
        let (open, closed): (Vec<&NodeRecord>, Vec<&NodeRecord>) = matching.partition(|node| observed.takes_scaled(state, node.id));
        let may_return =
            |node: &&&NodeRecord| !observed.silent.contains(&node.id) && !observed.leaving.contains(&node.id) && filter.allows(node);
        let missing = match (closed.iter().find(may_return), constraints) {
            _ if state.worker_count() == 0 => PendingCause::Node,
            _ if active().next().is_none() => PendingCause::AllCordoned,
            (Some(node), _) => PendingCause::Report { node: node.name.clone() },
            (None, Some(constraints)) if open.is_empty() => PendingCause::Labels { constraints: Box::new(constraints.clone()) },
            (None, _) => PendingCause::Node,
        };
        let mut candidates = Self {
            state,
            workload,
            heap: BinaryHeap::new(),
            filter,
            spread: Spread::new(&workload, request.staying.iter().filter_map(|placement| state.node(placement.node))),
            neighbors: Neighbors::new(state, &workload, &capacity.planned),
            replaced: BTreeMap::new(),
            code: nodes_with_code(state, observed, request),
            is_urgent: request.is_overloaded && !request.is_first,
            crowded_from: None,
            missing,
            excluded: None,
        };
        for placement in state.placements_of(&request.app.id).filter(|one| one.should_run() && one.revision != workload.revision.number) {
            *candidates.replaced.entry(placement.node).or_default() += 1;
        }
        if request.is_first {
            let roomy =
                open.iter().filter(|node| candidates.filter.allows(node) && !capacity.is_tight(node.id, workload.need.memory_bytes));
            let counts: Vec<usize> = roomy.map(|node| candidates.instances(node.id, capacity)).collect();
            candidates.crowded_from = Some(counts.iter().min().copied().unwrap_or_default() + tolerance(&counts));
        }
        candidates.heap = open.into_iter().map(|node| Reverse(candidates.score(node, capacity))).collect();
        candidates
    }

    fn instances(&self, node: NodeId, capacity: &FreeCapacity) -> usize {
        capacity.instances(node).saturating_sub(self.replaced.get(&node).copied().unwrap_or_default())
    }

    fn score(&self, node: &NodeRecord, capacity: &FreeCapacity) -> Score {
        let code = self.code.get(&node.id).copied().unwrap_or(Code::Missing);
        let is_tight = capacity.is_tight(node.id, self.workload.need.memory_bytes);
        let instances = self.instances(node.id, capacity);
        Score {
            unreachable: self.state.worker_count() > 1 && node.addresses.mesh.is_empty(),
            too_late: self.is_urgent && code == Code::Missing,
            crowding: self.spread.crowding(node),
            neighbors: Reverse(self.neighbors.on(node.id)),
            fullness: Reverse(if self.workload.rules().packs() { (capacity.booked_share(node.id, 10_000), instances) } else { (0, 0) }),
            busy: self.crowded_from.map_or((false, false), |crowded_from| (is_tight, instances >= crowded_from)),
            code,
            is_tight,
            instances,
            booked_sixteenths: capacity.booked_share(node.id, 16),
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
            // A node that is excluded or without capacity now is so for the rest of this plan, so it leaves the heap.
            if let Some(rule) = self.filter.exclusion(node) {
                // A taint says least: most nodes with one were never meant for the component.
                self.excluded = self.excluded.take().filter(|known| !matches!(known, Exclusion::Taint(_))).or(Some(rule));
                continue;
            }
            match place(node.id, capacity) {
                Ok(()) => {
                    self.spread.add(node, 1);
                    self.filter.add(node.id);
                    self.heap.push(Reverse(self.score(node, capacity)));
                    return Ok(());
                }
                Err(error) => self.note(error),
            }
        }
        match (&self.missing, &self.excluded) {
            (PendingCause::Node, Some(rule)) => Err(PendingCause::Rule(rule.clone())),
            (missing, _) => Err(missing.clone()),
        }
    }

    /// Keeps the cause that says most.
    fn note(&mut self, error: CapacityError) {
        let (need, need_millis) = (self.workload.need.memory_bytes, self.workload.need.cpu_millis);
        self.missing = match (error, &self.missing) {
            // The node that does not report may have room, which a moment will show.
            (_, PendingCause::Report { .. } | PendingCause::Priority(_)) | (CapacityError::NotReporting, _) => return,
            (CapacityError::Held, _) => PendingCause::Priority(PriorityWait::Held),
            (CapacityError::Cpu { .. }, PendingCause::Cpu { .. }) => return,
            (CapacityError::Memory { .. }, PendingCause::Cpu { .. }) | (CapacityError::Cpu { .. }, PendingCause::Memory { .. }) => {
                PendingCause::Cpu { need_millis, memory: Some(need) }
            }
            (CapacityError::Cpu { .. }, _) => PendingCause::Cpu { need_millis, memory: None },
            (CapacityError::Memory { .. }, _) => PendingCause::Memory { need },
            (CapacityError::InstanceLimit { limit }, PendingCause::Node) => PendingCause::InstanceLimit { limit },
            (CapacityError::InstanceLimit { .. }, _) => return,
        };
    }

    /// Why `missing` of `size` instances are pending, after [`Self::place_on_best`] has failed with `cause`. Claims room for
    /// them, and for the `booked` ones that this plan has found some for.
    pub(crate) fn give_up(
        self,
        capacity: &mut FreeCapacity,
        cause: PendingCause,
        (missing, booked): (u32, u32),
        size: u32,
    ) -> PendingReason {
        let preempts = cause.is_lack_of_room() && capacity.note_shortage(&self.workload, missing + booked, None);
        let cause = if preempts { PendingCause::Priority(PriorityWait::Preempts) } else { cause };
        let excluded = self.excluded.filter(|_| matches!(cause, PendingCause::Memory { .. } | PendingCause::Cpu { .. }));
        PendingReason::Instances { missing, size, cause, excluded }
    }
}

/// Nodes that run the artifact for any component, and the spare nodes of the revisions that have run it for this one.
fn nodes_with_code(state: &State, observed: &ObservedState, request: &Request<'_, '_>) -> BTreeMap<NodeId, Code> {
    let Request { app, workload: Workload { revision: own, spec: component, .. }, .. } = *request;
    let has_run = |revision: &&Revision| !request.is_first || revision.number != own.number;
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
    use super::{Constraints, reason};

    #[test]
    fn reason_never_counts_more_instances_than_there_are() {
        assert_eq!(reason(Constraints::none(), Some(3), 2, 1), "spread: 1 of 3 here");
        assert_eq!(reason(Constraints::none(), Some(0), 2, 1), "spread: 1 of 1 here", "an idle component");
    }
}
