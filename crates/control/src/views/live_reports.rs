//! Receives reports of workers and notifies watchers. Reports are never replicated; [`liveness`](super::liveness) derives
//! which nodes are alive.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use antidote::{Mutex, MutexGuard};
use api::{
    load::{LoadReport, ProcessId},
    node::{Report, ReportedEvent, UnchangedReport},
    pace::Pace,
    v1::NodeState,
};
use model::id::{NodeId, Timestamp};
use scheduler::ObservedState;
use state::{
    EventKind, State,
    command::{ClockStep, NodeEvent, NodeEventKind, RecordEvents},
};
use tokio::sync::watch;

use crate::{
    views::node_faults::{NodeFaults, SUSPECT_MESSAGE},
    views::{
        limits::{PENDING_EVENT_AGE_MAX, PENDING_EVENTS_MAX, SLOW_CHECK_EVERY},
        liveness::{Liveness, NodeStates, Role, Via, pace_of},
        reports::{LastReport, WorkerReports, event_for_log, is_silent, phase_for_log},
    },
};

/// Worker events that are not in the log yet.
#[derive(Debug, Default)]
struct PendingEvents {
    /// In order of arrival. The oldest is dropped when full.
    pending: VecDeque<(Timestamp, NodeId, NodeEvent)>,
    /// By worker: its process and the last event number, to skip repeated events.
    last_sequences: BTreeMap<NodeId, (u32, u64)>,
}

#[derive(Debug)]
pub struct LiveReports {
    liveness: Mutex<Liveness>,
    faults: Mutex<NodeFaults>,
    /// Nodes whose fault has an event in the log, each with the word for it.
    recorded_faults: Mutex<BTreeMap<NodeId, String>>,
    reports: Mutex<WorkerReports>,
    events: Mutex<PendingEvents>,
    /// The liveness at the last check, and the nodes that were shown as silent. `None` stands for all that never reported.
    checked: Mutex<(NodeStates, BTreeSet<Option<NodeId>>)>,
    checked_at: Mutex<Timestamp>,
    /// Silent nodes with an event in the log.
    recorded_silent: Mutex<BTreeSet<NodeId>>,
    changes: watch::Sender<u64>,
}

impl LiveReports {
    /// For the server `node`, which starts to listen at `since`.
    pub fn new(node: NodeId, since: Timestamp) -> Self {
        Self {
            liveness: Mutex::new(Liveness::new(node, since)),
            reports: Mutex::new(WorkerReports { listening_since: since, ..WorkerReports::default() }),
            faults: Mutex::default(),
            recorded_faults: Mutex::default(),
            events: Mutex::default(),
            checked: Mutex::default(),
            checked_at: Mutex::default(),
            recorded_silent: Mutex::default(),
            changes: watch::Sender::new(0),
        }
    }

    pub(crate) fn faults(&self) -> MutexGuard<'_, NodeFaults> {
        self.faults.lock()
    }

    /// Reads which nodes an earlier leader has recorded as silent or faulty.
    pub fn start_leading(&self, state: &State) {
        let (mut recorded, mut faulty) = (BTreeSet::new(), BTreeMap::new());
        for (event, node) in state.events_after(0).filter_map(|event| Some((event, state.node_named(&event.object)?.id))) {
            match event.kind {
                EventKind::NodeFault => drop(faulty.insert(node, event.message.split(':').next().unwrap_or_default().to_owned())),
                EventKind::NodeRecovered => drop(faulty.remove(&node)),
                EventKind::NodeSilent => drop(recorded.insert(node)),
                EventKind::NodeBack => drop(recorded.remove(&node)),
                _ => {}
            }
        }
        *self.recorded_silent.lock() = recorded;
        *self.recorded_faults.lock() = faulty;
    }

    /// Records events for the faults that have begun or ended since the last call. Leader only.
    pub fn record_fault_events(&self, state: &State, now: Timestamp) {
        let ObservedState { faults, steady, .. } = self.observed(state);
        let mut recorded = self.recorded_faults.lock();
        let pending = &mut self.events.lock().pending;
        let mut add = |node, kind, component, message| pending.push_back((now, node, NodeEvent { at: now, kind, component, message }));
        for (node, word) in recorded.extract_if(.., |node, _| steady.contains(node) || state.node(*node).is_none()) {
            add(node, NodeEventKind::NodeRecovered, None, format!("is no longer {word}, and gets its share of instances again"));
        }
        for (node, fault) in faults {
            let word = fault.kind.word();
            if recorded.insert(node, word.to_owned()).is_none_or(|known| known != word) {
                add(node, NodeEventKind::NodeFault, None, format!("{word}: {}", fault.message));
                for (component, revision) in fault.suspects.into_iter().take(PENDING_EVENTS_MAX / 4) {
                    add(node, NodeEventKind::NodeFault, Some(component), format!("{revision} {SUSPECT_MESSAGE}"));
                }
            }
        }
    }

    /// Records events for workers that became silent or returned since the last call. Leader only.
    pub fn record_silence_events(&self, state: &State, now: Timestamp) {
        let mut silent = self.observed(state).silent;
        let mut recorded = self.recorded_silent.lock();
        // A server that has just started has not missed them for long enough.
        silent.extend(recorded.iter().filter(|node| !self.reports().last.contains_key(node) && state.node(**node).is_some()));
        let gone = silent.difference(&recorded).map(|node| (*node, NodeEventKind::NodeSilent, "does not report any more"));
        let back = recorded.difference(&silent).map(|node| (*node, NodeEventKind::NodeBack, "reports again"));
        let new: Vec<_> = gone.chain(back).collect();
        *recorded = silent;
        drop(recorded);
        if new.is_empty() {
            return;
        }
        let event = |(node, kind, words): (NodeId, NodeEventKind, &str)| {
            (now, node, NodeEvent { at: now, kind, component: None, message: words.to_owned() })
        };
        self.events.lock().pending.extend(new.into_iter().map(event));
        self.changes.send_modify(|version| *version += 1);
    }

    /// Takes a report. Drops one that a newer report has overtaken on another path.
    pub fn report(&self, via: Via, report: Report, now: Timestamp) {
        let Report {
            node,
            pid,
            generation,
            sequence,
            authorities,
            leaving,
            precompiling,
            failing,
            requests,
            failed_targets,
            not_preloaded,
            pace,
            ..
        } = report;
        let mut liveness = self.liveness.lock();
        liveness.record_report(via, node);
        liveness.set_pace(node, pace);
        drop(liveness);
        let phases: BTreeMap<_, _> = report.placements.into_iter().map(|placement| (placement.placement, placement.phase)).collect();
        let has_events = self.take_events((node, pid), report.events, now);
        // The last report may be of a copy of the machine, with the same process id and higher numbers.
        let is_ordered = self.faults().original(node).is_none();
        let mut reports = self.reports.lock();
        let known = reports.last.get(&node);
        // After a clock step backwards the sequence restarts lower. If no newer report arrives, the lower one is the latest.
        let is_overtaken =
            is_ordered && known.is_some_and(|known| known.pid == pid && known.sequence > sequence && !is_silent(known.at, known.pace, now));
        // Readers find what has not changed by its address.
        let (phases, recorded) = match known.filter(|known| *known.phases == phases) {
            Some(known) => (known.phases.clone(), known.recorded.clone()),
            None => {
                let recorded = phases.iter().map(|(placement, phase)| (*placement, phase_for_log(phase))).collect();
                (Arc::new(phases), Arc::new(recorded))
            }
        };
        let seen = LastReport {
            at: now,
            pid,
            generation,
            sequence,
            phases,
            recorded,
            authorities,
            leaving,
            precompiling,
            failing,
            requests,
            failed_targets,
            not_preloaded,
            pace,
        };
        let before = if is_overtaken { Some(seen.clone()) } else { Arc::make_mut(&mut reports.last).insert(node, seen.clone()) };
        drop(reports);
        let news = before.is_none_or(|before| LastReport { at: now, sequence, ..before } != seen);
        if news || has_events {
            self.changes.send_modify(|version| *version += 1);
        }
    }

    /// Takes a report again. Returns false if it is not the last report of its node at this server.
    pub fn repeat_report(&self, via: Via, UnchangedReport { node, pid, sequence }: UnchangedReport, now: Timestamp) -> bool {
        let mut reports = self.reports.lock();
        if reports.last.get(&node).is_none_or(|known| (known.pid, known.sequence) != (pid, sequence)) {
            return false;
        }
        Arc::make_mut(&mut reports.last).entry(node).and_modify(|known| known.at = now);
        drop(reports);
        self.liveness.lock().record_report(via, node);
        true
    }

    /// Takes the load reports of `nodes` as signs of life.
    pub fn record_heartbeats(&self, via: Via, nodes: impl IntoIterator<Item = NodeId>, now: Timestamp) {
        self.liveness.lock().record_heartbeats(via, nodes, now);
    }

    /// As [`Self::record_heartbeats`], with the pace and the health of each node.
    pub fn record_load_reports(&self, via: Via, reports: &[LoadReport], now: Timestamp) {
        let mut liveness = self.liveness.lock();
        liveness.record_heartbeats(via, reports.iter().map(|report| report.node), now);
        reports.iter().for_each(|report| liveness.set_pace(report.node, report.pace));
        drop(liveness);
        let mut faults = self.faults();
        reports.iter().for_each(|report| faults.record(report.node, &report.health, now));
    }

    /// Whether several processes report for `node`, and `process` is not the one that counts.
    pub fn is_duplicate(&self, node: NodeId, process: Option<ProcessId>) -> bool {
        self.faults().original(node).is_some_and(|original| Some(original) != process)
    }

    /// Keeps all ages across a step of the clock.
    pub fn follow_clock(&self, step: &ClockStep) {
        self.faults().follow_clock(step);
        self.events.lock().pending.iter_mut().for_each(|(at, ..)| *at = step.correct(*at));
        let mut reports = self.reports.lock();
        reports.listening_since = step.correct(reports.listening_since);
        Arc::make_mut(&mut reports.last).values_mut().for_each(|seen| seen.at = step.correct(seen.at));
    }

    /// Drops nodes that `state` no longer has.
    pub fn retain_nodes(&self, state: &State) {
        let is_gone = |node: &NodeId| node.0 <= state.index().0 && state.node(*node).is_none();
        self.liveness.lock().forget(is_gone);
        self.faults().forget(is_gone);
        Arc::make_mut(&mut self.reports.lock().last).retain(|node, _| !is_gone(node));
        self.events.lock().last_sequences.retain(|node, _| !is_gone(node));
    }

    /// Keeps new events. Returns whether there were any.
    fn take_events(&self, (node, pid): (NodeId, u32), reported: Vec<ReportedEvent>, now: Timestamp) -> bool {
        let mut events = self.events.lock();
        let last = events.last_sequences.get(&node).filter(|(known, _)| *known == pid).map_or(0, |(_, sequence)| *sequence);
        let new: Vec<_> = reported.into_iter().filter(|event| event.sequence > last).collect();
        let Some(newest) = new.iter().map(|event| event.sequence).max() else { return false };
        events.last_sequences.insert(node, (pid, newest));
        events.pending.extend(new.into_iter().map(|event| (now, node, event_for_log(event))));
        let surplus = events.pending.len().saturating_sub(PENDING_EVENTS_MAX);
        events.pending.drain(..surplus);
        true
    }

    /// Takes the events to record, by node. An event that is not written is lost. Old events were recorded by the
    /// previous leader, and `state` skips those it has.
    pub fn take_unrecorded_events(&self, now: Timestamp) -> Vec<RecordEvents> {
        let waiting = std::mem::take(&mut self.events.lock().pending);
        let mut notes: BTreeMap<NodeId, Vec<NodeEvent>> = BTreeMap::new();
        let fresh = |at: &Timestamp| u128::from(now.millis_since(*at)) <= PENDING_EVENT_AGE_MAX.as_millis();
        for (_, node, event) in waiting.into_iter().filter(|(at, ..)| fresh(at)) {
            notes.entry(node).or_default().push(event);
        }
        notes.into_iter().map(|(node, events)| RecordEvents { node, events }).collect()
    }

    pub fn has_unrecorded_events(&self) -> bool {
        !self.events.lock().pending.is_empty()
    }

    /// Lets time pass for the liveness of nodes, and notifies watchers when it has changed. No report announces that.
    pub fn check_liveness(&self, state: &State, role: Role, now: Timestamp) {
        let mut checked_at = self.checked_at.lock();
        if pace_of(state) == Pace::Slow && u128::from(now.0.abs_diff(checked_at.0)) < SLOW_CHECK_EVERY.as_millis() {
            return self.liveness.lock().advance(role, now);
        }
        *checked_at = now;
        let checked = (self.liveness.lock().check(state, role, now), self.reports().silent_nodes(now));
        self.reports.lock().pace = pace_of(state);
        let last = self.reports().last;
        let has_news = self.faults().check(state, &checked.0, |node| last.get(node).is_some_and(|seen| seen.leaving), now);
        let mut known = self.checked.lock();
        if *known != checked || has_news {
            self.reports.lock().lost = Arc::new(checked.0.silent.clone());
            *known = checked;
            self.changes.send_modify(|version| *version += 1);
        }
    }

    /// The quiet nodes at the last check.
    pub fn quiet_nodes(&self) -> BTreeSet<NodeId> {
        self.checked.lock().0.quiet.clone()
    }

    /// The nodes that a call should avoid: the quiet ones, and those with a fault.
    pub fn unfit_nodes(&self) -> BTreeSet<NodeId> {
        let mut observed = ObservedState::default();
        self.faults().add_to(&mut observed);
        self.quiet_nodes().into_iter().chain(observed.faults.into_keys()).collect()
    }

    /// The nodes that were quiet, silent or not known to follow a server at the last check.
    pub fn absent_nodes(&self) -> BTreeSet<NodeId> {
        let checked = self.checked.lock();
        checked.0.quiet.iter().chain(&checked.0.silent).chain(&checked.0.unheard).copied().collect()
    }

    /// Increases with every report that has changes, and when the liveness of a node changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub fn reports(&self) -> WorkerReports {
        self.reports.lock().clone()
    }

    /// The scheduler's input.
    pub fn observed(&self, state: &State) -> ObservedState {
        let nodes = match pace_of(state) {
            Pace::Normal => self.liveness.lock().states(state),
            Pace::Slow => self.checked.lock().0.clone(),
        };
        let mut observed = self.reports().observed(state, nodes);
        self.faults().add_to(&mut observed);
        observed
    }

    pub fn node_state(&self, node: NodeId, now: Timestamp) -> NodeState {
        self.reports().node_state(node, now)
    }
}

#[cfg(test)]
mod tests {
    use api::node::{Phase, ReportedEventKind, ReportedPlacement};
    use model::{
        frozen::{AppSpecV1, ComponentSpecV1, Frozen},
        id::{AppId, Digest, Generation, Index, PlacementId, RevisionNumber},
    };
    use state::command::{Change, Command, CommandV1, Deploy, PlacementPhase, Plan, PlanStep};

    use super::*;
    use crate::views::fixture::founded;

    /// Reports about placements of other nodes, or about unknown ones, are ignored.
    #[test]
    fn ignores_reports_about_placements_of_other_nodes() {
        let mut state = founded();
        let component = ComponentSpecV1 {
            name: "web".parse().expect("a name"),
            digest: Digest([3; 32]),
            replicas: 1,
            instance_memory_bytes: 1,
            cpu_millis: 1,
            routes: Vec::new(),
            config: None,
            secrets: Vec::new(),
            certificates: Vec::new(),
            egress: Vec::new(),
            imports: Vec::new(),
        };
        let frozen = Frozen::new(String::new(), AppSpecV1 { components: vec![component] });
        let app: AppId = "hello".parse().expect("an app");
        let deploy = Deploy { app, frozen, identity: Digest([4; 32]), protected: false, expected_version: None };
        let instance = "hello/web.1".parse().expect("an instance");
        let place = PlanStep::Place { instance, revision: RevisionNumber(1), node: NodeId(1) };
        let plan = Plan { at: Timestamp(1), based_on: Index(2), steps: vec![place] };
        state.apply(Index(2), &Command::user(Timestamp(1), "ann", Change::Deploy(deploy))).expect("deploys");
        state.apply(Index(3), &Command::V1(CommandV1::ApplyPlan(plan))).expect("places");
        let placed = state.placements().next().expect("it is placed").id;
        let live = LiveReports::new(NodeId(1), Timestamp(1));
        let phase_after_report = |node: u64, placement: PlacementId| {
            let placements = vec![ReportedPlacement { placement, phase: Phase::Ready }];
            let generation = Generation(1);
            let events = Vec::new();
            live.report(
                Via::Direct,
                Report {
                    node: NodeId(node),
                    generation,
                    pid: 7,
                    sequence: 1,
                    placements,
                    events,
                    authorities: None,
                    introduction: None,
                    pace: Default::default(),
                    leaving: false,
                    precompiling: false,
                    failing: Default::default(),
                    requests: Default::default(),
                    failed_targets: Vec::new(),
                    not_preloaded: Default::default(),
                },
                Timestamp(2),
            );
            live.observed(&state).phase(state.placement(placed).expect("it is placed")).clone()
        };
        assert_eq!(phase_after_report(2, placed), PlacementPhase::Preparing, "it is another node's");
        assert_eq!(phase_after_report(1, placed), PlacementPhase::Ready);
        assert_eq!(phase_after_report(2, PlacementId(99)), PlacementPhase::Ready, "the report of its own worker counts");
    }

    #[test]
    fn worker_is_silent_after_timeout_until_next_report() {
        let live = LiveReports::new(NodeId(1), Timestamp(1_000));
        let check = |at: u64, expected: NodeState| assert_eq!(live.node_state(NodeId(1), Timestamp(at)), expected, "at {at}");
        let state = founded();
        check(2_000, NodeState::Unknown);
        check(11_001, NodeState::Silent);
        let mut server = state.node(NodeId(1)).expect("the founder").clone();
        server.keys.worker = None;
        assert_eq!(live.reports().worker_state(&server, Timestamp(11_001)), NodeState::Absent, "a server alone is not silent");
        let report = |generation| Report {
            node: NodeId(1),
            generation: Generation(generation),
            pid: 7,
            sequence: generation,
            placements: Vec::new(),
            events: Vec::new(),
            authorities: None,
            introduction: None,
            pace: Default::default(),
            leaving: false,
            precompiling: false,
            failing: Default::default(),
            requests: Default::default(),
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
        };
        let changes = live.changes();
        live.report(Via::Direct, report(1), Timestamp(12_000));
        check(12_001, NodeState::Ready);
        check(22_001, NodeState::Silent);
        live.report(Via::Direct, report(1), Timestamp(23_000));
        check(23_000, NodeState::Ready);
        assert_eq!(*changes.borrow(), 1, "a heartbeat changes nothing");
        live.report(Via::Direct, report(2), Timestamp(24_000));
        assert_eq!(*changes.borrow(), 2);
        live.report(Via::Direct, report(1), Timestamp(24_100));
        assert_eq!((*changes.borrow(), live.reports().last[&NodeId(1)].generation), (2, Generation(2)), "a newer report arrived first");
        live.check_liveness(&state, Role::Leaderless, Timestamp(24_150));
        live.check_liveness(&state, Role::Leaderless, Timestamp(24_150));
        assert_eq!(*changes.borrow(), 3, "nodes that never reported become silent once");
        live.check_liveness(&state, Role::Leaderless, Timestamp(34_001));
        assert_eq!(*changes.borrow(), 4, "it fell silent");
        live.report(Via::Direct, Report { pid: 8, ..report(1) }, Timestamp(24_200));
        assert_eq!(live.reports().last[&NodeId(1)].generation, Generation(1), "another process begins anew");
    }

    #[test]
    fn next_leader_does_not_record_a_silent_node_again() {
        let mut state = founded();
        for expected in [1, 0] {
            let live = LiveReports::new(NodeId(1), Timestamp(0));
            live.start_leading(&state);
            (1..=120).for_each(|check| live.check_liveness(&state, Role::Leader, Timestamp(check * 100)));
            live.record_silence_events(&state, Timestamp(12_000));
            let events = live.take_unrecorded_events(Timestamp(12_000));
            assert_eq!(events.len(), expected);
            events.into_iter().for_each(|events| crate::views::fixture::apply(&mut state, CommandV1::RecordEvents(events)));
        }
    }

    #[test]
    fn records_repeated_event_once() {
        let live = LiveReports::new(NodeId(1), Timestamp(0));
        let report = |pid: u32, sequences: &[u64]| {
            let event = |sequence: &u64| ReportedEvent {
                sequence: *sequence,
                at: Timestamp(5).into(),
                kind: ReportedEventKind::CodeCompiled,
                component: "hello/web".parse().ok(),
                message: format!("{pid}.{sequence}"),
            };
            let events = sequences.iter().map(event).collect();
            live.report(
                Via::Direct,
                Report {
                    node: NodeId(1),
                    generation: Generation(1),
                    pid,
                    sequence: 1,
                    placements: Vec::new(),
                    events,
                    authorities: None,
                    introduction: None,
                    pace: Default::default(),
                    leaving: false,
                    precompiling: false,
                    failing: Default::default(),
                    requests: Default::default(),
                    failed_targets: Vec::new(),
                    not_preloaded: Default::default(),
                },
                Timestamp(10),
            );
        };
        let taken_at = |now| {
            let notes = live.take_unrecorded_events(Timestamp(now)).into_iter();
            notes.flat_map(|note| note.events).map(|event| event.message).collect::<Vec<_>>()
        };
        let taken = || taken_at(10);
        let changes = live.changes();
        report(7, &[1, 2]);
        report(7, &[1, 2, 3]);
        assert_eq!(*changes.borrow(), 2);
        assert!(live.has_unrecorded_events());
        assert_eq!(taken(), ["7.1", "7.2", "7.3"]);
        report(8, &[1]);
        assert_eq!(taken(), ["8.1"], "another process counts anew");
        assert!(!live.has_unrecorded_events());
        report(8, &(2..1_000).collect::<Vec<_>>());
        assert_eq!(taken().len(), PENDING_EVENTS_MAX);
        report(9, &[1]);
        assert!(taken_at(10 + 30_001).is_empty(), "the previous leader has recorded it");
    }
}
