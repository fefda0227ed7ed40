//! Events and running compilations of this worker, kept until a report has delivered them to the control plane. The
//! buffer is bounded and drops the oldest events first.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use api::{
    node::{FailedTarget, Phase, RecentFailures, Report, ReportedEvent, ReportedEventKind, RequestReport},
    time::Time,
};
use model::id::{ComponentId, Digest};
use tokio::sync::watch;

use crate::{
    assignment::state::{AssignmentState, ProgramKey},
    clock::now,
    limits::{EVENTS_KEPT_MAX, NOT_PRELOADED_REPORTED_MAX},
};

/// Running compilations and recent events.
#[derive(Debug)]
pub struct EventBuffer {
    inner: Mutex<Inner>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Start time and size of each running compilation.
    compiling: BTreeMap<Digest, (Time, Option<u64>)>,
    /// Finished compilations that have no event yet.
    compiled: Vec<(Digest, Duration)>,
    events: VecDeque<ReportedEvent>,
    last_sequence: u64,
    /// Components whose requests all fail.
    failing: BTreeSet<ComponentId>,
    requests: RequestReport,
    failed_targets: Vec<FailedTarget>,
    not_preloaded: BTreeMap<ProgramKey, String>,
}

/// A running compilation; it ends when this is dropped.
#[derive(Debug)]
pub struct Compilation<'a> {
    buffer: &'a EventBuffer,
    digest: Digest,
}

impl Default for EventBuffer {
    fn default() -> Self {
        // Sequence numbers start at the clock: above those of earlier workers, which may have had the same process id.
        let requests = RequestReport { since: Some(Time(now())), failures: Vec::new() };
        let inner = Inner { last_sequence: now().0, requests, ..Inner::default() };
        Self { inner: Mutex::new(inner), changed: watch::Sender::new(0) }
    }
}

impl EventBuffer {
    /// Notifies of every change from now on.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub fn record(&self, kind: ReportedEventKind, component: Option<ComponentId>, message: String) {
        let mut inner = self.lock();
        inner.push(kind, component, message);
        drop(inner);
        self.changed.send_modify(|version| *version += 1);
    }

    /// Sets the components whose requests all fail.
    pub fn set_failing(&self, failing: BTreeSet<ComponentId>) {
        let before = std::mem::replace(&mut self.lock().failing, failing.clone());
        if before != failing {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// Sets the components with failed requests. Other counts alone wait for the next periodic report, so that an outage of an app does
    /// not multiply the reports of a large cluster.
    pub fn set_recent_failures(&self, failures: Vec<RecentFailures>) {
        let kinds =
            |all: &[RecentFailures]| Vec::from_iter(all.iter().map(|one| (one.component.clone(), one.cause, one.latest.is_severe())));
        let new = kinds(&failures);
        let before = std::mem::replace(&mut self.lock().requests.failures, failures);
        if kinds(&before) != new {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// Sets the targets of upstreams that fail from this node.
    pub fn set_failed_targets(&self, targets: Vec<FailedTarget>) {
        let before = std::mem::replace(&mut self.lock().failed_targets, targets.clone());
        if before != targets {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// Sets or clears the reason why a program is not preloaded.
    pub fn set_not_preloaded(&self, key: &ProgramKey, reason: Option<String>) {
        let before = match reason.clone() {
            Some(reason) => self.lock().not_preloaded.insert(key.clone(), reason),
            None => self.lock().not_preloaded.remove(key),
        };
        if before != reason {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// Records that the artifact `digest` of `bytes` is being compiled.
    pub fn begin_compilation(&self, digest: Digest, bytes: Option<u64>) -> Compilation<'_> {
        self.lock().compiling.insert(digest, (Time(now()), bytes));
        self.changed.send_modify(|version| *version += 1);
        Compilation { buffer: self, digest }
    }

    /// Adds to `report` the running compilations of the placements in `state`, the events and the failing components.
    pub fn fill_report(&self, report: &mut Report, state: &AssignmentState) {
        let mut inner = self.lock();
        inner.record_compiled(state);
        for placement in &mut report.placements {
            if let Phase::Compiling { since, bytes } = &mut placement.phase
                && let Some(local) = state.placements().get(&placement.placement)
                && let Some((begun, size)) = inner.compiling.get(&local.digest)
            {
                *since = Some(*begun);
                *bytes = *size;
            }
        }
        report.events = inner.events.iter().cloned().collect();
        report.failing.clone_from(&inner.failing);
        report.requests.clone_from(&inner.requests);
        report.failed_targets.clone_from(&inner.failed_targets);
        let reasons = inner
            .not_preloaded
            .iter()
            .filter_map(|(key, reason)| Some((state.placements_of_program(key).into_iter().max()?, reason.clone())));
        report.not_preloaded = reasons.take(NOT_PRELOADED_REPORTED_MAX).collect();
    }

    /// Drops the events that a report has delivered.
    pub fn acknowledge(&self, events: &[ReportedEvent]) {
        let Some(last) = events.last().map(|event| event.sequence) else { return };
        self.lock().events.retain(|event| event.sequence > last);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn push(&mut self, kind: ReportedEventKind, component: Option<ComponentId>, message: String) {
        if self.events.len() == EVENTS_KEPT_MAX {
            self.events.pop_front();
        }
        self.last_sequence += 1;
        self.events.push_back(ReportedEvent { sequence: self.last_sequence, at: Time(now()), kind, component, message });
    }

    /// Records an event for every component whose code was compiled.
    fn record_compiled(&mut self, state: &AssignmentState) {
        for (digest, took) in std::mem::take(&mut self.compiled) {
            let of_it = state.placements_of_digest(digest).into_iter().filter_map(|id| state.placements().get(&id));
            let components: BTreeSet<&ComponentId> = of_it.map(|local| &local.key.component).collect();
            for component in components {
                let message = format!("compiled {} in {:.1} s", component.component, took.as_secs_f64());
                self.push(ReportedEventKind::CodeCompiled, Some(component.clone()), message);
            }
        }
    }
}

impl Compilation<'_> {
    /// The compilation succeeded.
    pub fn finished(self, took: Duration) {
        self.buffer.lock().compiled.push((self.digest, took));
    }
}

impl Drop for Compilation<'_> {
    fn drop(&mut self) {
        self.buffer.lock().compiling.remove(&self.digest);
        self.buffer.changed.send_modify(|version| *version += 1);
    }
}

#[cfg(test)]
mod tests {
    use api::node::Wanted;
    use model::id::PlacementId;

    use super::*;
    use crate::{
        assignment::next_step::PlacementState,
        fixtures::{assignment, place},
    };

    fn report(events: &EventBuffer, state: &AssignmentState) -> Report {
        let mut report = state.report(7).unwrap();
        events.fill_report(&mut report, state);
        report
    }

    fn messages(report: &Report) -> Vec<&str> {
        report.events.iter().map(|event| event.message.as_str()).collect()
    }

    #[test]
    fn report_has_running_compilation_and_event_after_it() {
        let events = EventBuffer::default();
        let mut changes = events.subscribe();
        let mut state = AssignmentState::default();
        state.accept(assignment(1, vec![place("hello/web", 1, 7, Wanted::Run)]).into()).unwrap();
        state.set_state(PlacementId(7), PlacementState::Compiling);
        let digest = Digest::of(b"hello/web");
        let compilation = events.begin_compilation(digest, Some(14_000_000));
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        let reported = report(&events, &state);
        assert!(matches!(reported.placements[0].phase, Phase::Compiling { since: Some(_), bytes: Some(14_000_000) }), "{reported:?}");
        compilation.finished(Duration::from_millis(6_120));
        assert!(changes.has_changed().unwrap());
        let reported = report(&events, &state);
        assert_eq!(reported.placements[0].phase, Phase::Compiling { since: None, bytes: None });
        assert_eq!(messages(&reported), ["compiled web in 6.1 s"]);
        drop(events.begin_compilation(digest, None));
        assert_eq!(messages(&report(&events, &state)), ["compiled web in 6.1 s"], "a failed compilation causes no event");
    }

    #[test]
    fn events_stay_until_acknowledged_and_are_bounded() {
        let events = EventBuffer::default();
        let mut state = AssignmentState::default();
        state.accept(assignment(1, Vec::new()).into()).unwrap();
        let record = |text: &str| events.record(ReportedEventKind::WorkerStarted, None, text.to_owned());
        record("one");
        let first = report(&events, &state);
        record("two");
        assert_eq!(messages(&report(&events, &state)), ["one", "two"]);
        events.acknowledge(&first.events);
        assert_eq!(messages(&report(&events, &state)), ["two"]);
        (0..EVENTS_KEPT_MAX).for_each(|_| record("more"));
        let reported = report(&events, &state);
        assert_eq!(reported.events.len(), EVENTS_KEPT_MAX);
        assert!(messages(&reported).iter().all(|message| *message == "more"));
    }
}
