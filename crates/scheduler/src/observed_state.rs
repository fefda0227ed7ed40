//! What the leader observes beside the replicated state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    gate::Evidence,
    id::{AppId, ComponentId, Digest, Name, NodeId, PlacementId},
};
use state::{Placement, State, command::PlacementPhase};

use crate::{autoscaler::Resize, moves::Move};

/// The regions that ask for one component, each with its requests a second. With 0 it had an instance, and nothing is known.
pub type RegionDemand = BTreeMap<String, u32>;

/// Shared, so that cloning is cheap.
pub type RegionDemands = Arc<BTreeMap<ComponentId, RegionDemand>>;

/// Phases that one worker reported, by placement. Shared, so that cloning is cheap.
pub type ReportedPhases = Arc<BTreeMap<PlacementId, PlacementPhase>>;

/// Observations beside the replicated state. They are newer than the recorded phases and are lost when the leader
/// changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedState {
    /// Phases reported by the worker of each node. Reports about placements of other nodes are ignored.
    pub phases: BTreeMap<NodeId, ReportedPhases>,
    /// Nodes whose last report is too old. Their instances count as lost.
    pub silent: BTreeSet<NodeId>,
    /// Nodes that missed reports for about a second. Replacements start elsewhere; the old instances are stopped only
    /// when the node becomes silent.
    pub quiet: BTreeSet<NodeId>,
    /// Quiet nodes that have sent nothing for 3 s. Their Volumes are granted to other placements.
    pub lapsed: BTreeSet<NodeId>,
    /// Nodes that may be alive, and get no new instances: this server has not heard them yet, or they have lost their
    /// server.
    pub unheard: BTreeSet<NodeId>,
    /// Nodes that have been live for some seconds without a gap. Instances move only between them.
    pub steady: BTreeSet<NodeId>,
    /// Nodes that have not compiled all the code that they were asked to precompile.
    pub precompiling: BTreeSet<NodeId>,
    /// Too many nodes stopped reporting at once, so the fault may be in the network: instances are replaced only
    /// if their component has no other one, or its requests wait.
    pub mass_silence: bool,
    /// Drained nodes. When every node is drained, their instances become pending.
    pub drained: BTreeSet<NodeId>,
    /// Drained nodes and nodes that are about to stop: instances of components with a scale move to other nodes.
    pub leaving: BTreeSet<NodeId>,
    /// Nodes that report and cannot serve; see [`crate::faults`].
    pub faults: BTreeMap<NodeId, NodeFault>,
    /// Sizes from the autoscaler that are not in the state yet.
    pub sizes: BTreeMap<AppId, BTreeMap<Name, Resize>>,
    /// Components with requests that wait.
    pub overloaded: BTreeSet<ComponentId>,
    /// Components whose instances have been pending long enough to preempt others.
    pub overdue: BTreeSet<ComponentId>,
    /// Open requests, streams and messages of the instances that have any.
    pub open_requests: BTreeMap<PlacementId, u32>,
    /// Where the requests of components enter. Empty in a cluster with one region.
    pub regions: RegionDemands,
    /// The last plan was full. Moves can wait until the rest is placed.
    pub has_backlog: bool,
    /// Moves of the rebalancer that are under way.
    pub moves: BTreeMap<AppId, Vec<Move>>,
    pub releases: ObservedReleases,
}

/// Why a node that reports cannot serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFault {
    pub kind: model::node_fault::FaultKind,
    pub message: String,
    /// It is reached again: nothing leaves it any more, and nothing goes there yet.
    pub is_ending: bool,
    /// Instances that cannot start for lack of disk space.
    pub blocked: BTreeSet<PlacementId>,
    /// What came here from another node whose worker kept dying, before this one began to.
    pub suspects: BTreeSet<(ComponentId, model::id::RevisionNumber)>,
}

/// What the load reports say about releases. With the default no stage ends and no step begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedReleases {
    /// The sum over all gateways, by app and component.
    pub evidence: BTreeMap<AppId, BTreeMap<Name, Evidence>>,
    /// Components with requests in the last ten seconds.
    pub busy: BTreeSet<ComponentId>,
    /// Every node that may be alive has reported.
    pub is_complete: bool,
    /// Random; preview tokens are derived from it.
    pub preview_secret: Option<Digest>,
}

impl ObservedState {
    /// Whether `node` reports and keeps its instances of components with a scale.
    pub fn keeps_scaled(&self, node: NodeId) -> bool {
        !self.silent.contains(&node) && !self.quiet.contains(&node) && !self.leaving.contains(&node)
    }

    /// Whether `node` gets new instances of components with a scale, unless it is cordoned.
    pub fn takes_scaled(&self, state: &State, node: NodeId) -> bool {
        self.keeps_scaled(node) && !self.may_be_lost(state, node)
    }

    /// Whether `node` has sent nothing lately. The only node gets its instances before its first report, because no other
    /// could.
    pub fn may_be_lost(&self, state: &State, node: NodeId) -> bool {
        self.quiet.contains(&node) || self.unheard.contains(&node) && state.worker_count() > 1
    }

    /// Whether `node` keeps its instances of components that run on every node.
    pub fn keeps_per_node(&self, node: NodeId) -> bool {
        !self.silent.contains(&node) && !self.drained.contains(&node)
    }

    /// A copy of the phases and of the nodes that do not keep their instances.
    pub fn of_nodes(&self) -> Self {
        let [silent, quiet, drained, leaving] = [&self.silent, &self.quiet, &self.drained, &self.leaving].map(BTreeSet::clone);
        Self {
            phases: self.phases.clone(),
            faults: self.faults.clone(),
            silent,
            quiet,
            drained,
            leaving,
            mass_silence: self.mass_silence,
            ..Self::default()
        }
    }

    /// The placements with another reported phase than in `before`.
    pub fn changed_phases<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = PlacementId> {
        // Both are in the order of nodes, and most reports are the same allocation as the last one.
        let (mut now, mut earlier) = (self.phases.iter().peekable(), before.phases.iter().peekable());
        let pairs = std::iter::from_fn(move || {
            let node = now.peek().into_iter().chain(earlier.peek()).map(|(node, _)| **node).min()?;
            Some([&mut now, &mut earlier].map(|side| side.next_if(|(other, _)| **other == node).map(|(_, phases)| phases)))
        });
        let differing = |one: Option<&'a ReportedPhases>, other: Option<&'a ReportedPhases>| {
            let phases = one.into_iter().flat_map(|phases| phases.iter());
            phases.filter(move |(id, phase)| other.and_then(|other| other.get(id)) != Some(phase)).map(|(id, _)| *id)
        };
        pairs.filter(|[now, earlier]| now != earlier).flat_map(move |[now, earlier]| differing(now, earlier).chain(differing(earlier, now)))
    }

    /// The reported phase, or the recorded one if there is no report.
    pub fn phase<'a>(&'a self, placement: &'a Placement) -> &'a PlacementPhase {
        self.phases.get(&placement.node).and_then(|seen| seen.get(&placement.id)).unwrap_or(&placement.phase)
    }
}

pub(crate) fn is_failed(phase: &PlacementPhase) -> bool {
    matches!(phase, PlacementPhase::Failed { .. })
}
