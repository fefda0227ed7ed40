//! The preferences of a component: how its instances are spread, and near which others they are.

use std::collections::{BTreeMap, BTreeSet};

use model::{id::NodeId, placement::Domain};
use state::{NodeRecord, State};

use crate::{
    rules::meets,
    workload::{Planned, Workload},
};

/// The instances of one component, counted by the domains of its `spread`.
#[derive(Debug)]
pub(crate) struct Spread<'a> {
    domains: &'a [Domain],
    counts: BTreeMap<(Domain, &'a str), u32>,
}

/// The counts of a node's domains, in the order of `spread`.
pub(crate) type Crowding = [u32; 3];

/// The first domain whose evenness a move changes, with its instances before the move.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Difference {
    pub(crate) domain: Domain,
    pub(crate) here: u32,
    pub(crate) there: u32,
}

impl Difference {
    pub(crate) fn is_gain(self) -> bool {
        self.here > self.there
    }
}

impl<'a> Spread<'a> {
    pub(crate) fn new(workload: &Workload<'a>, nodes: impl IntoIterator<Item = &'a NodeRecord>) -> Self {
        let mut spread = Self { domains: workload.rules().domains(), counts: BTreeMap::new() };
        nodes.into_iter().for_each(|node| spread.add(node, 1));
        spread
    }

    pub(crate) fn add(&mut self, node: &'a NodeRecord, change: i32) {
        for domain in self.domains {
            let count = self.counts.entry((*domain, name(*domain, node))).or_default();
            *count = count.saturating_add_signed(change);
        }
    }

    pub(crate) fn crowding(&self, node: &NodeRecord) -> Crowding {
        std::array::from_fn(|at| self.domains.get(at).map_or(0, |domain| self.count(*domain, node)))
    }

    /// Whether the instance on `node` is the only one of its zone or region.
    pub(crate) fn is_last(&self, node: &NodeRecord) -> bool {
        self.domains.iter().any(|domain| *domain != Domain::Node && self.count(*domain, node) == 1)
    }

    /// The domains whose evenness a move changes, most important first.
    pub(crate) fn differences(&self, from: &NodeRecord, to: &NodeRecord) -> impl Iterator<Item = Difference> {
        let crossed = self.domains.iter().copied().filter(move |domain| name(*domain, from) != name(*domain, to));
        let differences = crossed.map(move |domain| Difference { domain, here: self.count(domain, from), there: self.count(domain, to) });
        differences.filter(|difference| difference.here != difference.there + 1)
    }

    /// Whether a move from `from` can spread the instances better, given one node of each zone in `zones`.
    pub(crate) fn may_gain(&self, from: &NodeRecord, zones: &[&NodeRecord]) -> bool {
        let is_wider_gain = |difference: Difference| difference.domain != Domain::Node && difference.is_gain();
        self.count(Domain::Node, from) > 1 || zones.iter().any(|to| self.differences(from, to).any(is_wider_gain))
    }

    fn count(&self, domain: Domain, node: &NodeRecord) -> u32 {
        self.counts.get(&(domain, name(domain, node))).copied().unwrap_or_default()
    }
}

fn name(domain: Domain, node: &NodeRecord) -> &str {
    match domain {
        Domain::Node => &node.name,
        Domain::Zone => &node.locality.zone,
        Domain::Region => &node.locality.region,
    }
}

/// How many of the components in the `affinity` of one component run on each node.
#[derive(Debug, Default)]
pub(crate) struct Neighbors(BTreeMap<NodeId, u32>);

impl Neighbors {
    pub(crate) fn new(state: &State, workload: &Workload<'_>, planned: &Planned) -> Self {
        let mut neighbors = Self::default();
        for other in workload.rules().affinity.iter().map(|target| target.of(&workload.revision.app)) {
            let counted = planned.instances(state, &other).filter(|(revision, _)| meets(workload, &other.app, *revision));
            let nodes: BTreeSet<NodeId> = counted.map(|(_, node)| node).collect();
            nodes.into_iter().for_each(|node| *neighbors.0.entry(node).or_default() += 1);
        }
        neighbors
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub(crate) fn on(&self, node: NodeId) -> u32 {
        self.0.get(&node).copied().unwrap_or_default()
    }
}
