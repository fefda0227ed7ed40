//! The rules that keep a component off a node: `nodeSelector`, taints and `antiAffinity`.
//!
//! `antiAffinity` holds in both directions, between instances that do not stop. Within an app it holds only between
//! instances of one revision, or a new revision could not start beside the old one.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    id::{AppId, ComponentId, NodeId, PlacementId, RevisionNumber},
    placement::{Constraints, Taint},
};
use state::{NodeRecord, Placement, State, command::Availability, limits::PLACEMENTS_PER_NODE_MAX};

use crate::{
    capacity::{CapacityError, offered},
    pending::{Exclusion, PendingCause},
    workload::{Planned, Workload},
};

/// Whether `node` would take an instance of `workload` if exactly `others` ran there: by its availability, all hard rules,
/// and capacity. The placements in `state` and whether the node reports do not count, and the node need not be in `state`.
///
/// # Errors
/// The first obstacle.
pub fn admits(state: &State, node: &NodeRecord, workload: &Workload<'_>, others: &[Workload<'_>]) -> Result<(), PendingCause> {
    let (id, need) = (workload.id(), workload.need);
    if !node.is_worker() || node.availability != Availability::Active {
        return Err(PendingCause::Node);
    }
    if !node.matches_constraints(workload.rules()) {
        return Err(PendingCause::Labels { constraints: Box::new(workload.rules().clone()) });
    }
    if let Some(taint) = untolerated_taint(node, workload.rules()) {
        return Err(PendingCause::Rule(Exclusion::Taint(taint.to_string())));
    }
    if let Some(other) = opponent(workload, others) {
        return Err(PendingCause::Rule(if other.is(&id) { Exclusion::OnePerNode } else { Exclusion::AntiAffinity(other.id()) }));
    }
    match CapacityError::of(offered(state, node) - others.iter().map(|other| other.need).sum(), need) {
        Some(CapacityError::Cpu { .. }) => Err(PendingCause::Cpu { need_millis: need.cpu_millis, memory: None }),
        Some(_) => Err(PendingCause::Memory { need: need.memory_bytes }),
        None if others.len() >= PLACEMENTS_PER_NODE_MAX => Err(PendingCause::InstanceLimit { limit: PLACEMENTS_PER_NODE_MAX }),
        None => Ok(()),
    }
}

/// The first of `others` that `workload` must not share a node with.
pub(crate) fn opponent<'a, 'b>(workload: &Workload<'_>, others: &'a [Workload<'b>]) -> Option<&'a Workload<'b>> {
    let mut counted = others.iter().filter(|other| meets(workload, &other.revision.app, other.revision.number));
    counted.find(|other| other.avoids(&workload.id()) || workload.avoids(&other.id()))
}

/// Whether `nodeSelector` and the taints let a component with `rules` run on `node`.
pub fn is_eligible(node: &NodeRecord, rules: &Constraints) -> bool {
    node.matches_constraints(rules) && untolerated_taint(node, rules).is_none()
}

fn untolerated_taint<'a>(node: &'a NodeRecord, rules: &Constraints) -> Option<Taint<'a>> {
    Taint::among(&node.labels).find(|taint| !rules.tolerates(*taint))
}

/// Whether rules between components count the instances of this revision for `workload`.
pub(crate) fn meets(workload: &Workload<'_>, app: &AppId, revision: RevisionNumber) -> bool {
    revision == workload.revision.number || *app != workload.revision.app
}

/// Which nodes the rules allow for one component of a revision.
#[derive(Debug)]
pub(crate) struct NodeFilter<'a> {
    rules: &'a Constraints,
    /// Nodes with an instance of another component that it must not meet.
    conflicts: BTreeMap<NodeId, ComponentId>,
    /// The same for instances of Jobs that give way to it.
    runs: BTreeMap<NodeId, ComponentId>,
    /// Nodes with its own instances, if it avoids itself.
    occupied: Option<BTreeSet<NodeId>>,
}

impl<'a> NodeFilter<'a> {
    pub(crate) fn new(state: &'a State, workload: &Workload<'a>, planned: &Planned) -> Self {
        let mut filter = Self { rules: workload.rules(), conflicts: BTreeMap::new(), runs: BTreeMap::new(), occupied: None };
        if !state.has_anti_affinity() {
            return filter;
        }
        let id = workload.id();
        let nodes = |other: &ComponentId, only: Option<RevisionNumber>| -> Vec<(RevisionNumber, NodeId)> {
            let counts = |revision| only.is_none_or(|only| only == revision) && meets(workload, &other.app, revision);
            // A run must not return to the node that it has left for a service.
            let held = planned.held.get(other).filter(|_| workload.is_task() && *other != id).into_iter().flatten().copied();
            planned.instances(state, other).chain(held).filter(|(revision, _)| counts(*revision)).collect()
        };
        let named = filter.rules.anti_affinity.iter().map(|target| (target.of(&id.app), None));
        let naming = state.revisions_avoiding(&id).flat_map(Workload::all).filter(|other| other.avoids(&id));
        for (other, only) in named.chain(naming.map(|other| (other.id(), Some(other.revision.number)))).filter(|(other, _)| *other != id) {
            for (revision, node) in nodes(&other, only) {
                let gives_way = Workload::named(state, &other, revision).is_some_and(|other| other.gives_way_to(workload));
                let found = if gives_way { &mut filter.runs } else { &mut filter.conflicts };
                found.insert(node, other.clone());
            }
        }
        filter.occupied = workload.avoids(&id).then(|| nodes(&id, None).into_iter().map(|(_, node)| node).collect());
        filter
    }

    /// As it is once the runs have given way.
    pub(crate) fn without_runs(self) -> Self {
        Self { runs: BTreeMap::new(), ..self }
    }

    /// The nodes that only runs keep it from, each with one of them.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (&NodeId, &ComponentId)> {
        self.runs.iter().filter(|(node, _)| !self.conflicts.contains_key(node))
    }

    /// Whether `node` may get one more instance.
    pub(crate) fn allows(&self, node: &NodeRecord) -> bool {
        self.allows_one(node) && !self.is_occupied(node.id)
    }

    /// Whether `node` may have an instance, apart from those of the component itself.
    pub(crate) fn allows_one(&self, node: &NodeRecord) -> bool {
        is_eligible(node, self.rules) && !self.conflicts.contains_key(&node.id) && !self.runs.contains_key(&node.id)
    }

    /// The rule beside `nodeSelector` that keeps a further instance off `node`.
    pub(crate) fn exclusion(&self, node: &NodeRecord) -> Option<Exclusion> {
        self.objection(node).or_else(|| self.is_occupied(node.id).then_some(Exclusion::OnePerNode))
    }

    /// The rule that an instance on `node` breaks.
    fn objection(&self, node: &NodeRecord) -> Option<Exclusion> {
        let taint = untolerated_taint(node, self.rules).map(|taint| Exclusion::Taint(taint.to_string()));
        taint.or_else(|| self.conflicts.get(&node.id).or(self.runs.get(&node.id)).cloned().map(Exclusion::AntiAffinity))
    }

    fn is_occupied(&self, node: NodeId) -> bool {
        self.occupied.as_ref().is_some_and(|occupied| occupied.contains(&node))
    }

    /// Counts a new instance on `node`.
    pub(crate) fn add(&mut self, node: NodeId) {
        if let Some(occupied) = &mut self.occupied {
            occupied.insert(node);
        }
    }
}

/// Whether [`displaced`] can find anything in `state`.
pub(crate) fn can_displace(state: &State) -> bool {
    state.has_anti_affinity() || state.nodes().any(|node| Taint::among(&node.labels).next().is_some())
}

/// The running instances of `app` that break a rule, and have to leave their node: it has got a taint, or two plans that did
/// not know of each other have put components together that avoid each other.
pub(crate) fn displaced(state: &State, app: &AppId) -> BTreeMap<PlacementId, Exclusion> {
    let mut filters = BTreeMap::new();
    let objection = |placement: &Placement| {
        let filter = filters.entry((placement.revision, placement.instance.component.component.clone())).or_insert_with(|| {
            Workload::of(state, placement).map(|workload| NodeFilter::new(state, &workload, &Planned::default()).without_runs())
        });
        Some((placement.id, filter.as_ref()?.objection(state.node(placement.node)?)?))
    };
    state.placements_of(app).filter(|placement| placement.should_run()).filter_map(objection).collect()
}
