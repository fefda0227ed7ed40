//! Selects the node for the next instance of a component.
//!
//! Every node that reports and that the rules allow gets a [`Score`], and the lowest with capacity wins: instances go to
//! their best region, follow `spread`, then `affinity`, then prefer nodes that have the compiled code, then those with the fewest instances. In a
//! large cluster the nodes with code or neighbors and a sample of the others are scored first, and all if none of them fits.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    hash::{DefaultHasher, Hash, Hasher},
};

use model::{id::NodeId, placement::Constraints};
use state::{AppRecord, NodeRecord, Placement, Revision, State, command::Availability};

use crate::{
    capacity::{CapacityError, FreeCapacity},
    faults::Usable,
    limits::{SAMPLED_NODES_MIN, SAMPLED_PER_REGION, SCORE_ALL_NODES_MAX},
    moves::tolerance,
    observed_state::ObservedState,
    pending::{Exclusion, PendingCause, PendingReason, PriorityWait},
    regions::{RegionFit, RegionShares},
    rules::NodeFilter,
    sample::scattered,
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
    has_fault: bool,
    /// Other nodes cannot send requests to it.
    unreachable: bool,
    /// Requests wait, and could not be answered there before a compilation. Rebalancing spreads the instances later.
    too_late: bool,
    region: Reverse<RegionFit>,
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
    pub(crate) missing: u32,
    pub(crate) size: u32,
    /// The revision has no instance of it yet.
    pub(crate) is_first: bool,
    /// Its requests wait.
    pub(crate) is_overloaded: bool,
}

/// Nodes that can run instances of one component, updated while a plan is made.
pub(crate) struct Candidates<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    workload: Workload<'a>,
    /// An instance only raises the scores of other nodes than its own, so the first entry whose score is unchanged is the best.
    heap: BinaryHeap<Reverse<(Score, usize)>>,
    /// The nodes of the heap, by their number there.
    nodes: Vec<&'a NodeRecord>,
    filter: NodeFilter<'a>,
    usable: Usable,
    regions: Option<RegionShares<'a>>,
    spread: Spread<'a>,
    neighbors: Neighbors,
    /// Instances of the app that this revision replaces.
    replaced: BTreeMap<NodeId, usize>,
    spares: BTreeMap<NodeId, Code>,
    /// Not all nodes are in the heap.
    is_sampled: bool,
    is_first: bool,
    is_urgent: bool,
    /// For the first instances of a revision: the number of instances from which a node is crowded.
    crowded_from: Option<usize>,
    /// The reason when no node takes an instance.
    missing: PendingCause,
    /// A rule that has excluded a node.
    excluded: Option<Exclusion>,
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(state: &'a State, observed: &'a ObservedState, capacity: &FreeCapacity, request: &Request<'a, '_>) -> Self {
        let workload = request.workload;
        let mut candidates = Self {
            state,
            observed,
            workload,
            heap: BinaryHeap::new(),
            nodes: Vec::new(),
            filter: NodeFilter::new(state, &workload, &capacity.planned),
            usable: Usable::of(state, observed, &workload),
            regions: RegionShares::of(state, observed, workload, request.size, request.staying.iter().copied()),
            spread: Spread::new(&workload, request.staying.iter().filter_map(|placement| state.node(placement.node))),
            neighbors: Neighbors::new(state, &workload, &capacity.planned),
            replaced: BTreeMap::new(),
            spares: spare_nodes(state, observed, &capacity.workers, request),
            is_sampled: false,
            is_first: request.is_first,
            is_urgent: request.is_overloaded && !request.is_first,
            crowded_from: None,
            missing: PendingCause::Node,
            excluded: None,
        };
        for placement in state.placements_of(&request.app.id).filter(|one| one.should_run() && one.revision != workload.revision.number) {
            *candidates.replaced.entry(placement.node).or_default() += 1;
        }
        let sample = candidates.sample(capacity, request.missing);
        candidates.is_sampled = sample.is_some();
        let nodes = sample.unwrap_or_else(|| candidates.open_nodes());
        candidates.score_all(nodes, capacity);
        candidates
    }

    /// Some of the nodes of a large cluster, for `missing` instances. `None` if all have to be scored.
    fn sample(&self, capacity: &FreeCapacity, missing: u32) -> Option<Vec<&'a NodeRecord>> {
        let (state, workload) = (self.state, &self.workload);
        // The fullest nodes are few.
        if capacity.workers.len() <= SCORE_ALL_NODES_MAX || workload.rules().packs() {
            return None;
        }
        let fitting = |node: NodeId| {
            // The record of a node is the slowest to find.
            let is_open = self.observed.takes_scaled(state, node) && !self.observed.faults.contains_key(&node);
            let has_room = is_open && capacity.check(node, workload, workload.need).is_ok();
            has_room.then(|| state.node(node))?.filter(|node| node.availability == Availability::Active && self.filter.allows(node))
        };
        let mut seed = DefaultHasher::new();
        (workload.id(), state.index()).hash(&mut seed);
        let size = SAMPLED_NODES_MIN.max(2 * missing as usize);
        let mut nodes: Vec<_> = scattered(&capacity.workers, seed.finish()).filter_map(fitting).take(size).collect();
        if nodes.len() < size {
            return None;
        }
        let with_code = state.nodes_running(workload.spec.digest).take(SAMPLED_NODES_MIN / 2).chain(self.replaced.keys().copied());
        nodes.extend(with_code.chain(self.spares.keys().copied()).chain(self.neighbors.nodes()).filter_map(fitting));
        for region in state.regions().take_while(|_| self.regions.is_some()) {
            let workers: Vec<NodeId> = state.workers_in(region).map(|node| node.id).collect();
            nodes.extend(scattered(&workers, seed.finish()).filter_map(fitting).take(SAMPLED_PER_REGION.max(missing as usize)));
        }
        nodes.sort_unstable_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        Some(nodes)
    }

    /// All nodes that match `nodeSelector` and take instances. Notes why there may be none.
    fn open_nodes(&mut self) -> Vec<&'a NodeRecord> {
        let (state, observed) = (self.state, self.observed);
        let constraints = self.workload.revision.frozen.node_selector(&self.workload.spec.name);
        let active = || state.nodes().filter(|node| node.is_worker() && node.availability == Availability::Active);
        let matching = active().filter(|node| constraints.is_none_or(|constraints| node.matches_constraints(constraints)));
        let (open, closed): (Vec<&NodeRecord>, Vec<&NodeRecord>) = matching.partition(|node| observed.takes_scaled(state, node.id));
        let may_return =
            |node: &&&NodeRecord| !observed.silent.contains(&node.id) && !observed.leaving.contains(&node.id) && self.filter.allows(node);
        self.missing = match (closed.iter().find(may_return), constraints) {
            _ if state.worker_count() == 0 => PendingCause::Node,
            _ if active().next().is_none() => PendingCause::AllCordoned,
            (Some(node), _) => PendingCause::Report { node: node.name.clone() },
            (None, Some(constraints)) if open.is_empty() => PendingCause::Labels { constraints: Box::new(constraints.clone()) },
            (None, _) => PendingCause::Node,
        };
        open
    }

    fn score_all(&mut self, nodes: Vec<&'a NodeRecord>, capacity: &FreeCapacity) {
        if self.is_first {
            let roomy =
                nodes.iter().filter(|node| self.filter.allows(node) && !capacity.is_tight(node.id, self.workload.need.memory_bytes));
            let best = roomy.clone().map(|node| self.region_fit(node)).min();
            let in_best = roomy.filter(|node| Some(self.region_fit(node)) == best);
            let counts: Vec<usize> = in_best.map(|node| self.instances(node.id, capacity)).collect();
            self.crowded_from = Some(counts.iter().min().copied().unwrap_or_default() + tolerance(&counts));
        }
        self.heap = nodes.iter().enumerate().map(|(number, node)| Reverse((self.score(node, capacity), number))).collect();
        self.nodes = nodes;
    }

    /// The best node, with its score when it was last looked at.
    fn pop(&mut self, capacity: &FreeCapacity) -> Option<(Score, usize)> {
        if self.heap.is_empty() && std::mem::take(&mut self.is_sampled) {
            let nodes = self.open_nodes();
            self.score_all(nodes, capacity);
        }
        self.heap.pop().map(|Reverse(score)| score)
    }

    fn instances(&self, node: NodeId, capacity: &FreeCapacity) -> usize {
        capacity.instances(node).saturating_sub(self.replaced.get(&node).copied().unwrap_or_default())
    }

    fn region_fit(&self, node: &NodeRecord) -> Reverse<RegionFit> {
        Reverse(self.regions.as_ref().map(|regions| regions.fit(&node.locality.region)).unwrap_or_default())
    }

    fn score(&self, node: &NodeRecord, capacity: &FreeCapacity) -> Score {
        let has_run = self.state.runs_artifact(node.id, self.workload.spec.digest);
        let code = if has_run { Code::Compiled } else { self.spares.get(&node.id).copied().unwrap_or(Code::Missing) };
        let is_tight = capacity.is_tight(node.id, self.workload.need.memory_bytes);
        let instances = self.instances(node.id, capacity);
        Score {
            has_fault: self.observed.faults.contains_key(&node.id),
            unreachable: self.state.worker_count() > 1 && node.addresses.mesh.is_empty(),
            too_late: self.is_urgent && code == Code::Missing,
            region: self.region_fit(node),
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
        while let Some((score, number)) = self.pop(capacity) {
            let node = self.nodes[number];
            // Nothing else changes with an instance on another node.
            let (region, crowding) = (self.region_fit(node), self.spread.crowding(node));
            if (region, crowding) > (score.region, score.crowding) {
                self.heap.push(Reverse((Score { region, crowding, ..score }, number)));
                continue;
            }
            // A node that is excluded or without capacity now is so for the rest of this plan, so it leaves the heap.
            if let Some(rule) = self.filter.exclusion(node) {
                // A taint says least: most nodes with one were never meant for the component.
                self.excluded = self.excluded.take().filter(|known| !matches!(known, Exclusion::Taint(_))).or(Some(rule));
                continue;
            }
            if let Some(fault) = self.usable.exclusion(self.state, self.observed, &self.workload, node) {
                self.excluded = Some(fault);
                continue;
            }
            match place(node.id, capacity) {
                Ok(()) => {
                    self.spread.add(node, 1);
                    self.regions.iter_mut().for_each(|regions| regions.add(node, 1));
                    self.filter.add(node.id);
                    self.heap.push(Reverse((self.score(node, capacity), number)));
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
        let may_preempt = cause.is_lack_of_room() || matches!(cause, PendingCause::Rule(_)) && self.filter.runs().next().is_some();
        let preempts = may_preempt && capacity.note_shortage(&self.workload, missing + booked, None);
        let cause = if preempts { PendingCause::Priority(PriorityWait::Preempts) } else { cause };
        let excluded = self.excluded.filter(|_| matches!(cause, PendingCause::Memory { .. } | PendingCause::Cpu { .. }));
        PendingReason::Instances { missing, size, cause, excluded }
    }
}

/// The spare nodes of the revisions that have run the artifact for this component.
fn spare_nodes(state: &State, observed: &ObservedState, workers: &[NodeId], request: &Request<'_, '_>) -> BTreeMap<NodeId, Code> {
    let Request { app, workload: Workload { revision: own, spec: component, .. }, .. } = *request;
    let has_run = |revision: &&Revision| !request.is_first || revision.number != own.number;
    let revisions = app.active_revisions().filter_map(|number| state.revision(&app.id, number)).filter(has_run);
    let same_code = revisions.filter_map(|revision| Some((revision, revision.component(component.name.as_str())?)));
    let same_code = same_code.filter(|(_, other)| other.digest == component.digest);
    let spares = same_code.flat_map(|(revision, component)| Spares::of(state, app, revision, component).among(workers).0);
    spares.map(|node| (node, if observed.precompiling.contains(&node) { Code::Due } else { Code::Compiled })).collect()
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
