//! Which nodes cannot serve although they report, from what the workers have found. Every server keeps this, like the liveness.

use std::collections::{BTreeMap, BTreeSet};

use api::load::{NodeHealth, ProcessId};
use model::{
    id::{ComponentId, NodeId, RevisionNumber, Timestamp},
    node_fault::FaultKind,
};
use scheduler::{NodeFault, ObservedState};
use state::{Placement, State, command::ClockStep, limits::truncated};

use crate::views::{
    limits::{CURED_AFTER_MILLIS, MASS_SILENCE_MAX, PROBE_GRACE_MILLIS, SUSPICION_MILLIS, UNREACHABLE_HOLD_MILLIS},
    liveness::{NodeStates, is_mass_silence},
    worker_processes::{Rank, WorkerProcesses},
};

pub(super) const SUSPECT_MESSAGE: &str = "may be what crashes workers: they kept dying on two nodes that ran it, so it is not moved again";

type Work = (ComponentId, RevisionNumber);

#[derive(Debug, Default)]
pub(crate) struct NodeFaults {
    nodes: BTreeMap<NodeId, Watched>,
    /// What has run on a node whose worker kept dying: the first such node, and when that began.
    suspects: BTreeMap<Work, (NodeId, Timestamp)>,
    verdict: Verdict,
    /// No node has a fault or a sign of one, so a check has nothing to read.
    is_calm: bool,
}

#[derive(Debug, Default)]
struct Watched {
    health: NodeHealth,
    /// When it was last not heard.
    absent_at: Option<Timestamp>,
    /// When no probe reached it last, and what one said.
    unreached: Option<(Timestamp, String)>,
    /// When its own probes all failed last, and what one said.
    isolated: Option<(Timestamp, String)>,
    processes: WorkerProcesses,
    /// The begin and the last moment of its last fault.
    faulty: Option<(Timestamp, Timestamp)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    faults: BTreeMap<NodeId, NodeFault>,
    /// Those with a fault now or lately.
    unsteady: BTreeSet<NodeId>,
    is_mass_loss: bool,
}

impl NodeFaults {
    pub(super) fn record(&mut self, node: NodeId, health: &NodeHealth, now: Timestamp) {
        let watched = self.nodes.entry(node).or_default();
        if let Some(process) = health.process {
            let rank = Rank { first_process: health.first_process.unwrap_or(process), process };
            watched.processes.record(rank, health.address.as_deref(), now);
        }
        if watched.processes.original().is_none_or(|original| Some(original) == health.process) {
            watched.health.clone_from(health);
        }
        self.is_calm &= watched.is_calm();
    }

    /// The process that counts, while several report for `node`.
    pub(super) fn original(&self, node: NodeId) -> Option<ProcessId> {
        self.nodes.get(&node)?.processes.original()
    }

    pub(super) fn follow_clock(&mut self, step: &ClockStep) {
        let correct = |at: &mut Timestamp| *at = step.correct(*at);
        self.suspects.values_mut().map(|(_, at)| at).for_each(correct);
        for watched in self.nodes.values_mut() {
            watched.unreached.iter_mut().chain(&mut watched.isolated).map(|(at, _)| at).for_each(correct);
            watched.faulty.iter_mut().flat_map(|(since, last)| [since, last]).for_each(correct);
            watched.absent_at.iter_mut().chain(watched.processes.times()).for_each(correct);
        }
    }

    pub(super) fn forget(&mut self, is_gone: impl Fn(&NodeId) -> bool) {
        self.nodes.retain(|node, _| !is_gone(node));
    }

    pub(super) fn add_to(&self, observed: &mut ObservedState) {
        observed.faults.clone_from(&self.verdict.faults);
        self.verdict.unsteady.iter().for_each(|node| _ = observed.steady.remove(node));
        observed.mass_silence |= self.verdict.is_mass_loss;
    }

    /// Returns whether anything has changed. A node that `is_stopping` closes its port before its last report.
    pub(super) fn check(&mut self, state: &State, live: &NodeStates, is_stopping: impl Fn(&NodeId) -> bool, now: Timestamp) -> bool {
        for node in live.quiet.iter().chain(&live.silent).chain(&live.unheard) {
            self.nodes.entry(*node).or_default().absent_at = Some(now);
        }
        self.suspects.retain(|_, (_, at)| now.millis_since(*at) < SUSPICION_MILLIS);
        if self.is_calm {
            return false;
        }
        self.note_unreached(state, live, &is_stopping, now);
        self.note_isolated(state, &is_stopping, now);
        let (mut verdict, mut lately) = (Verdict::default(), BTreeSet::new());
        for (node, watched) in self.nodes.iter_mut().filter(|(node, _)| !live.silent.contains(node)) {
            watched.faulty.take_if(|(_, last)| now.millis_since(*last) >= CURED_AFTER_MILLIS);
            if let Some(mut fault) = watched.fault(now) {
                let since = watched.faulty.map_or(now, |(since, _)| since);
                watched.faulty = Some((since, now));
                let is_new = u128::from(now.millis_since(since)) <= MASS_SILENCE_MAX.as_millis();
                lately.extend((is_new && fault.kind.disables_instances()).then_some(*node));
                if fault.kind == FaultKind::Crashing {
                    let known = self.verdict.faults.get(node).filter(|known| known.kind == FaultKind::Crashing);
                    fault.suspects = known.map_or_else(|| accuse(&mut self.suspects, state, *node, now), |known| known.suspects.clone());
                }
                verdict.faults.insert(*node, fault);
            }
            verdict.unsteady.extend(watched.faulty.map(|_| *node));
        }
        let bad = lately.iter().chain(live.quiet.difference(&live.silent)).collect::<BTreeSet<_>>().len();
        verdict.is_mass_loss = !lately.is_empty() && is_mass_silence(bad, state.worker_count().saturating_sub(live.silent.len()));
        self.is_calm = self.nodes.values().all(Watched::is_calm);
        std::mem::replace(&mut self.verdict, verdict) != self.verdict
    }

    fn note_unreached(&mut self, state: &State, live: &NodeStates, is_stopping: impl Fn(&NodeId) -> bool, now: Timestamp) {
        let witnesses = || self.nodes.iter().filter(|(_, watched)| watched.is_present(now));
        let mut complaints: BTreeMap<NodeId, Vec<(NodeId, String)>> = BTreeMap::new();
        for (by, witness) in witnesses() {
            witness.health.unreached.iter().for_each(|(node, error)| complaints.entry(*node).or_default().push((*by, error.clone())));
        }
        // One complaint is enough only where there is no other witness.
        complaints.retain(|node, all| all.len() > 1 || witnesses().filter(|(other, _)| *other != node).nth(1).is_none());
        witnesses().flat_map(|(_, one)| &one.health.reached).for_each(|node| drop(complaints.remove(node)));
        for (node, watched) in &mut self.nodes {
            watched.unreached.take_if(|(at, _)| now.millis_since(*at) >= UNREACHABLE_HOLD_MILLIS || live.silent.contains(node));
            if let Some((by, error)) =
                complaints.get(node).and_then(|all| all.first()).filter(|_| watched.is_present(now) && !is_stopping(node))
                && let Some((witness, record)) = state.node(*by).zip(state.node(*node))
            {
                watched.unreached =
                    Some((now, format!("no other gateway reaches it at {} ({}: {error})", record.addresses.mesh, witness.name)));
            }
        }
    }

    /// A node is isolated if all its probes fail, although another node reaches one of their targets.
    fn note_isolated(&mut self, state: &State, is_stopping: impl Fn(&NodeId) -> bool, now: Timestamp) {
        let witnesses = || self.nodes.iter().filter(|(node, watched)| watched.is_present(now) && !is_stopping(node));
        let reached = std::cell::LazyCell::new(|| {
            let named: BTreeSet<NodeId> = witnesses().flat_map(|(_, witness)| witness.health.reached.iter().copied()).collect();
            witnesses().map(|(node, _)| *node).filter(|node| named.contains(node)).collect::<BTreeSet<NodeId>>()
        });
        let mut found = BTreeMap::new();
        for (node, watched) in witnesses().filter(|(_, watched)| watched.health.reached.is_empty()) {
            if let Some((target, error)) = watched.health.unreached.iter().find(|(target, _)| reached.contains(target))
                && let Some(target) = state.node(*target)
            {
                found.insert(*node, format!("its gateway reaches no other node ({} at {}: {error})", target.name, target.addresses.mesh));
            }
        }
        drop(reached);
        for (node, watched) in &mut self.nodes {
            let held = watched.isolated.take().filter(|(at, _)| now.millis_since(*at) < UNREACHABLE_HOLD_MILLIS);
            watched.isolated = found.remove(node).map(|message| (now, message)).or(held);
        }
    }
}

impl Watched {
    fn is_calm(&self) -> bool {
        self.faulty.is_none() && self.health.unreached.is_empty() && self.fault(Timestamp(0)).is_none()
    }

    fn is_present(&self, now: Timestamp) -> bool {
        self.absent_at.is_none_or(|at| now.millis_since(at) >= PROBE_GRACE_MILLIS)
    }

    fn fault(&self, now: Timestamp) -> Option<NodeFault> {
        let duplicated = self.processes.describe();
        let all = [
            (FaultKind::Crashing, self.health.crash_loop.as_deref()),
            (FaultKind::Unreachable, self.unreached.as_ref().map(|(_, message)| message.as_str())),
            (FaultKind::DiskFull, self.health.disk_fault.as_deref()),
            (FaultKind::Duplicated, duplicated.as_deref()),
            (FaultKind::Isolated, self.isolated.as_ref().map(|(_, message)| message.as_str())),
        ];
        let (kind, _) = all.iter().find(|(_, message)| message.is_some())?;
        let message = truncated(&all.iter().filter_map(|(_, message)| *message).collect::<Vec<_>>().join("; "));
        let is_ending = *kind == FaultKind::Unreachable && self.unreached.as_ref().is_some_and(|(at, _)| *at != now);
        Some(NodeFault {
            kind: *kind,
            is_ending,
            message,
            blocked: self.health.blocked.iter().copied().collect(),
            suspects: BTreeSet::new(),
        })
    }
}

/// The worker of `node` has begun to keep dying. Remembers its work, and returns that which has come from another such node.
fn accuse(suspects: &mut BTreeMap<Work, (NodeId, Timestamp)>, state: &State, node: NodeId, now: Timestamp) -> BTreeSet<Work> {
    let has_followed = |placement: &Placement| {
        let work = (placement.instance.component.clone(), placement.revision);
        let (first, at) = *suspects.entry(work.clone()).or_insert((node, now));
        // It may have left while that node was only quiet.
        (first != node && placement.at.0 + PROBE_GRACE_MILLIS >= at.0).then_some(work)
    };
    state.placements_on(node).filter(|placement| placement.should_run()).filter_map(has_followed).collect()
}

#[cfg(test)]
mod tests {
    use state::command::SCHEMA;

    use super::*;
    use crate::views::fixture;

    /// Four workers. Each pair is a node and one that it fails to reach; it reaches the others. Returns the nodes with a fault, and the brake.
    fn judge(rounds: &[(u64, &[(usize, usize)])], quiet_at_first: &[usize]) -> (Vec<usize>, bool) {
        let (mut state, mut faults, mut observed) = (fixture::founded_with(SCHEMA), NodeFaults::default(), ObservedState::default());
        ["two", "three", "four"].into_iter().zip(3..).for_each(|(name, key)| fixture::join(&mut state, fixture::worker(name, key, SCHEMA)));
        let ids: Vec<NodeId> = state.nodes().map(|node| node.id).collect();
        let mut live = NodeStates { quiet: quiet_at_first.iter().map(|number| ids[*number]).collect(), ..NodeStates::default() };
        for (now, cut) in rounds {
            for from in 0..4 {
                let others = |is_cut| (0..4).filter(move |to| *to != from && cut.contains(&(from, *to)) == is_cut).map(|to| ids[to]);
                let (reached, unreached) = (others(false).collect(), others(true).map(|node| (node, "no answer".to_owned())).collect());
                faults.record(ids[from], &NodeHealth { reached, unreached, ..NodeHealth::default() }, Timestamp(*now));
            }
            faults.check(&state, &std::mem::take(&mut live), |_| false, Timestamp(*now));
        }
        faults.add_to(&mut observed);
        ((0..4).filter(|number| observed.faults.contains_key(&ids[*number])).collect(), observed.mass_silence)
    }

    #[test]
    fn a_node_is_isolated_while_all_its_probes_fail_and_those_of_others_succeed() {
        let (one, two) = (&[(0, 1), (0, 2), (0, 3)], &[(0, 1), (0, 2), (0, 3), (1, 0), (1, 2), (1, 3)]);
        assert_eq!(judge(&[(0, one)], &[]), (vec![0], false));
        assert_eq!(judge(&[(0, two)], &[]), (vec![0, 1], false), "no instance is lost");
        assert_eq!(judge(&[(0, &[(0, 1), (0, 2)])], &[]), (vec![], false), "it reaches one node");
        assert_eq!(judge(&[(0, one), (2_000, one)], &[0]), (vec![], false), "it has only stalled");
        assert_eq!(judge(&[(0, one)], &[1, 2, 3]), (vec![], false), "the others are lost");
        assert_eq!(judge(&[(0, one), (4_000, &[])], &[]), (vec![0], false));
        assert_eq!(judge(&[(0, one), (5_000, &[])], &[]), (vec![], false));
    }

    #[test]
    fn a_node_is_unreachable_while_it_reports_and_no_gateway_reaches_it() {
        let (one, two) = (&[(0, 3), (1, 3), (2, 3)], &[(0, 3), (1, 3), (2, 3), (0, 2), (1, 2), (3, 2)]);
        assert_eq!(judge(&[(0, &[(0, 2), (0, 3), (1, 3)])], &[]), (vec![], false));
        assert_eq!(judge(&[(0, one)], &[]), (vec![3], false));
        assert_eq!(judge(&[(0, one), (2_000, one)], &[3]), (vec![], false), "it has only stalled");
        assert_eq!(judge(&[(0, one), (4_000, &[])], &[]), (vec![3], false));
        assert_eq!(judge(&[(0, one), (5_000, &[])], &[]), (vec![], false));
        assert_eq!(judge(&[(0, two)], &[]), (vec![2, 3], true));
        assert_eq!(judge(&[(0, two), (16_000, two), (31_000, two)], &[]), (vec![2, 3], false));
    }
}
