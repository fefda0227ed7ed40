//! A component avoids a node with a fault, and leaves it, only if its rules allow a healthy node. A full disk moves only what cannot start.
//! What may have crashed the workers of two nodes stays on the second.

use std::collections::BTreeSet;

use model::{id::NodeId, node_fault::FaultKind};
use state::{NodeRecord, Placement, State, command::PlacementPhase};

use crate::{observed_state::ObservedState, pending::Exclusion, rules::is_eligible, workload::Workload};

/// The nodes that faults leave to one component.
#[derive(Debug)]
pub(crate) enum Usable {
    All,
    Healthy,
    /// It is a suspect, and has these already: the healthy ones, if any.
    Only(BTreeSet<NodeId>),
}

impl Usable {
    pub(crate) fn of(state: &State, observed: &ObservedState, workload: &Workload<'_>) -> Self {
        if observed.faults.is_empty() {
            return Self::All;
        }
        let key = (workload.id(), workload.revision.number);
        let holding = observed.faults.iter().filter(|(node, fault)| fault.suspects.contains(&key) && !observed.leaving.contains(node));
        let holding: BTreeSet<NodeId> = holding.map(|(node, _)| *node).collect();
        // Also one that is drained or stalls: its instances must not give way to some that cannot serve.
        let is_refuge = |node: &NodeRecord| {
            let is_healthy = !observed.faults.contains_key(&node.id) && !observed.silent.contains(&node.id);
            is_healthy && node.is_worker() && is_eligible(node, workload.rules())
        };
        match () {
            () if !holding.is_empty() => {
                let own = state.placements_of(&key.0.app).filter(|one| one.should_run() && workload.is(&one.instance.component));
                let is_healthy = |node: &NodeId| !observed.faults.contains_key(node) && !observed.silent.contains(node);
                let healthy: BTreeSet<NodeId> = own.map(|one| one.node).filter(is_healthy).collect();
                Self::Only(if healthy.is_empty() { holding } else { healthy })
            }
            () if state.nodes().any(is_refuge) => Self::Healthy,
            () => Self::All,
        }
    }

    /// Why `node` gets no instance of `workload`. A full disk may have its code, until an instance there shows otherwise.
    pub(crate) fn exclusion(
        &self,
        state: &State,
        observed: &ObservedState,
        workload: &Workload<'_>,
        node: &NodeRecord,
    ) -> Option<Exclusion> {
        let fault = match self {
            Self::All => return None,
            Self::Only(nodes) => return (!nodes.contains(&node.id)).then_some(Exclusion::Suspect),
            Self::Healthy => observed.faults.get(&node.id)?,
        };
        let mut blocked = fault.blocked.iter().filter_map(|id| state.placement(*id));
        let is_useless = fault.kind.disables_instances() || blocked.any(|one| workload.is(&one.instance.component));
        is_useless.then(|| Exclusion::Fault(node.name.clone(), fault.kind))
    }
}

/// The fault that keeps `placement` from serving.
pub fn affecting(observed: &ObservedState, placement: &Placement) -> Option<FaultKind> {
    let fault = observed.faults.get(&placement.node).filter(|fault| !fault.is_ending)?;
    Some(fault.kind).filter(|kind| kind.disables_instances() || fault.blocked.contains(&placement.id))
}

/// The fault for which `placement` is replaced, unless its component runs on every node.
pub(crate) fn evicting(state: &State, observed: &ObservedState, placement: &Placement) -> Option<FaultKind> {
    let kind = affecting(observed, placement)?;
    matches!(Usable::of(state, observed, &Workload::of(state, placement)?), Usable::Healthy).then_some(kind)
}

/// Whether a fault of its node keeps `placement` from getting ready, and other nodes can do its work. No rollout waits for it.
pub fn is_blocked(state: &State, observed: &ObservedState, placement: &Placement) -> bool {
    matches!(evicting(state, observed, placement), Some(FaultKind::DiskFull | FaultKind::Crashing))
        && *observed.phase(placement) != PlacementPhase::Ready
}
