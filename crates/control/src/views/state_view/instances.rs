//! Instances as the API shows them.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    node::{Phase, Wanted},
    v1::{AppStatus, CompilingView, InstancePhase, InstanceView, NodeState, UnknownCause},
};
use model::id::{ComponentId, NodeId, RevisionNumber};
use scheduler::placement;
use state::{
    Placement,
    command::{PlacementPhase, StopCause},
};

use super::StateView;

const SILENT_NODE_MESSAGE: &str = "its node is silent, but it may still serve requests";

const REPLACED_MESSAGE: &str = "its node is silent; other instances replaced it";

const QUIET_NODE_MESSAGE: &str = "its node is quiet: it has not reported for a second and may be lost";

const NO_REPORT_MESSAGE: &str = "its node has not reported to this server yet";

impl StateView {
    pub fn instance(&self, placement: &Placement) -> InstanceView {
        let here = self.state.placements_on(placement.node).filter(|other| other.should_run() && group(other) == group(placement));
        self.instance_among(placement, u32::try_from(here.count()).unwrap_or(u32::MAX))
    }

    /// As [`Self::instance`] without reading any node's placements. With each placement, `placements` must have the others of its
    /// component, revision and node.
    pub fn instances<'a>(&self, placements: impl Iterator<Item = &'a Placement>) -> Vec<InstanceView> {
        let placements: Vec<_> = placements.collect();
        let mut running: BTreeMap<_, u32> = BTreeMap::new();
        for placement in placements.iter().filter(|placement| placement.should_run()) {
            *running.entry(group(placement)).or_default() += 1;
        }
        placements.iter().map(|placement| self.instance_among(placement, running.get(&group(placement)).copied().unwrap_or(0))).collect()
    }

    /// `here` instances of the same component and revision run on its node.
    fn instance_among(&self, placement: &Placement, here: u32) -> InstanceView {
        let node = self.state.node(placement.node);
        let state = self.reports.node_state(placement.node, self.now);
        let silent = state == NodeState::Silent;
        let live = self.live_phase(placement);
        let (mut phase, code, mut message) = phase(placement, live, state);
        let mut cause = (phase == InstancePhase::Unknown).then_some(if silent { UnknownCause::SilentNode } else { UnknownCause::NoReport });
        if phase == InstancePhase::Ready && self.is_quiet(placement.node) {
            (phase, cause, message) = (InstancePhase::Unknown, Some(UnknownCause::QuietNode), QUIET_NODE_MESSAGE.to_owned());
        }
        if live == Some(&Phase::AwaitingGrant)
            && !silent
            && let Some(wait) = scheduler::volumes::wait_of(&self.state, &self.observed, placement)
        {
            // Only a person can end this wait, so clients must stop waiting for the release.
            if matches!(wait.cause, scheduler::pending::VolumeWaitCause::FailedJob(_)) {
                phase = InstancePhase::Failed;
            }
            message = wait.to_string();
        }
        if let Some(wait) = self.wait_for_faulty_node(placement) {
            (phase, message) = (InstancePhase::Starting, wait.reason);
        }
        let compiling = match live {
            Some(Phase::Compiling { since: Some(since), bytes }) if !silent => Some(CompilingView { since: *since, bytes: *bytes }),
            _ => None,
        };
        InstanceView {
            instance: placement.instance.clone(),
            revision: placement.revision,
            placement: placement.id,
            node: node.map(|node| node.name.clone()).unwrap_or_default(),
            wanted: if placement.should_run() { Wanted::Run } else { Wanted::Stop },
            phase,
            since: placement.at.into(),
            code,
            message: if message.is_empty() { placement.stopping.clone().unwrap_or_default() } else { message },
            placed: self.placement_reason(placement, here),
            compiling,
            cause,
        }
    }

    /// Why the scheduler chose this node.
    fn placement_reason(&self, placement: &Placement, here: u32) -> String {
        let component = &placement.instance.component;
        let Some(revision) = self.state.revision(&component.app, placement.revision).filter(|_| placement.should_run()) else {
            return String::new();
        };
        let size = self.state.app(&component.app).and_then(|app| app.scaled_replicas(component.component.as_str()));
        placement::reason(revision.frozen.placement(&component.component), size, self.state.worker_count(), size.map_or(1, |_| here))
    }
}

fn group(placement: &Placement) -> (NodeId, RevisionNumber, &ComponentId) {
    (placement.node, placement.revision, &placement.instance.component)
}

/// Leaves out the instances that say no more than the counts of the components. While another revision serves, its instances are the
/// only count of it.
pub fn summarize(status: &mut AppStatus) {
    let waiting: BTreeSet<_> = status.waits.iter().map(|wait| &wait.instance).collect();
    let (settled, all) = (status.serving.filter(|serving| *serving == status.wanted), status.instances.len());
    status.instances.retain(|one| {
        Some(one.revision) != settled || one.phase != InstancePhase::Ready || one.wanted != Wanted::Run || waiting.contains(&one.instance)
    });
    status.omitted_instances = Some(all - status.instances.len());
}

/// The phase of a placement. The worker's report wins. Without one, a recorded phase may be outdated, except a failure.
fn phase(placement: &Placement, live: Option<&Phase>, node: NodeState) -> (InstancePhase, Option<String>, String) {
    let plain = |phase| (phase, None, String::new());
    let unknown = |why: &str| (InstancePhase::Unknown, None, why.to_owned());
    match (live, &placement.phase) {
        _ if node == NodeState::Silent && placement.stop_cause() == Some(StopCause::Replaced) => unknown(REPLACED_MESSAGE),
        _ if node == NodeState::Silent => unknown(SILENT_NODE_MESSAGE),
        (None, PlacementPhase::Preparing | PlacementPhase::AwaitingGrant | PlacementPhase::Ready | PlacementPhase::Draining)
            if node == NodeState::Unknown =>
        {
            unknown(NO_REPORT_MESSAGE)
        }
        (Some(Phase::Failed { code, message }), _) | (None, PlacementPhase::Failed { code, message }) => {
            (InstancePhase::Failed, Some(code.clone()), message.clone())
        }
        // The worker reports, but not this placement: it has restarted.
        (Some(Phase::Assigned), _) | (None, PlacementPhase::Preparing | PlacementPhase::AwaitingGrant | PlacementPhase::Ready) => {
            plain(InstancePhase::Assigned)
        }
        (Some(Phase::Fetching), _) => plain(InstancePhase::Fetching),
        (Some(Phase::Compiling { .. }), _) => plain(InstancePhase::Compiling),
        (Some(Phase::Starting | Phase::AwaitingGrant), _) => plain(InstancePhase::Starting),
        (Some(Phase::Waiting { message }), _) => (InstancePhase::Starting, None, message.clone()),
        (Some(Phase::Ready), _) => plain(InstancePhase::Ready),
        (Some(Phase::Draining), _) | (None, PlacementPhase::Draining) => plain(InstancePhase::Draining),
        (Some(Phase::Stopped), _) | (None, PlacementPhase::Stopped) => plain(InstancePhase::Stopped),
    }
}

#[cfg(test)]
mod tests {
    use model::id::{Index, PlacementId, Timestamp};

    use super::*;
    use crate::views::fixture;

    fn placed(recorded: PlacementPhase) -> Placement {
        Placement {
            id: PlacementId(1),
            instance: "hello/web.1".parse().expect("an instance"),
            revision: RevisionNumber(1),
            node: NodeId(1),
            decided_at_index: Index(1),
            memory_bytes: 0,
            at: Timestamp(1),
            stopping: None,
            recorded_cause: None,
            grant: None,
            phase: recorded,
            since: Timestamp(1),
        }
    }

    #[test]
    fn list_of_instances_equals_single_ones() {
        let view = fixture::state_view(&[fixture::deploy("hello", "env: {}")]);
        let single: Vec<_> = view.state.placements().map(|placement| view.instance(placement)).collect();
        assert_eq!(view.instances(view.state.placements()), single);
    }

    #[test]
    fn summary_keeps_instances_that_need_attention() {
        let view = fixture::state_view(&[fixture::deploy("hello", "env: {}")]);
        let check = |serving: Option<u64>, phase: InstancePhase, waits: bool, omitted: usize| {
            let mut status = view.app(&"hello".parse().expect("an id")).expect("an app").status;
            (status.serving, status.instances[0].phase) = (serving.map(RevisionNumber), phase);
            let wait = super::super::waiting(status.instances[0].instance.clone(), &scheduler::pending::PendingReason::Node);
            status.waits = waits.then_some(wait).into_iter().collect();
            summarize(&mut status);
            assert_eq!((status.omitted_instances, status.instances.len()), (Some(omitted), 1 - omitted), "{serving:?} {phase:?} {waits}");
        };
        check(Some(1), InstancePhase::Ready, false, 1);
        check(Some(1), InstancePhase::Ready, true, 0);
        check(Some(1), InstancePhase::Failed, false, 0);
        check(None, InstancePhase::Ready, false, 0);
    }

    #[test]
    fn says_that_an_instance_on_a_silent_node_was_replaced() {
        let message = |stopping: Option<&str>| {
            phase(&Placement { stopping: stopping.map(str::to_owned), ..placed(PlacementPhase::Ready) }, None, NodeState::Silent).2
        };
        assert_eq!(message(Some("its node does not report, and other instances replaced it")), REPLACED_MESSAGE);
        assert_eq!(message(Some("`web` is scaled to 0")), SILENT_NODE_MESSAGE);
        assert_eq!(message(None), SILENT_NODE_MESSAGE);
    }

    /// A recorded `Ready` is shown only if the node still reports it.
    #[test]
    fn instance_phase_follows_latest_report() {
        let failed = || PlacementPhase::Failed { code: "E0303".into(), message: "no".into() };
        let check = |node: NodeState, live: Option<Phase>, recorded: PlacementPhase, expected: InstancePhase| {
            let (found, ..) = phase(&placed(recorded.clone()), live.as_ref(), node);
            assert_eq!(found, expected, "{node:?} {live:?} {recorded:?}");
        };
        check(NodeState::Ready, Some(Phase::Ready), PlacementPhase::Preparing, InstancePhase::Ready);
        check(NodeState::Ready, Some(Phase::Fetching), PlacementPhase::Ready, InstancePhase::Fetching);
        check(NodeState::Ready, None, PlacementPhase::Ready, InstancePhase::Assigned);
        check(NodeState::Ready, None, PlacementPhase::Stopped, InstancePhase::Stopped);
        check(NodeState::Unknown, None, PlacementPhase::Ready, InstancePhase::Unknown);
        check(NodeState::Unknown, None, PlacementPhase::Preparing, InstancePhase::Unknown);
        check(NodeState::Unknown, None, failed(), InstancePhase::Failed);
        check(NodeState::Silent, Some(Phase::Ready), PlacementPhase::Ready, InstancePhase::Unknown);
        check(NodeState::Silent, None, failed(), InstancePhase::Unknown);
    }
}
