//! What this gateway has counted during the release of one app. It survives table changes. `model::gate` judges.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use model::{
    gate::{Answer, Evidence, FailedRequest, Tally, Verdict},
    id::{AppId, ComponentId, Index, Name, RevisionNumber},
    release::{ReleaseReport, ReleaseRule},
    rollout::Gate,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use crate::{
    limits::{ABANDONED_AFTER, TIMEOUT_CONTROLS_MAX, TRIAL_SAFE_ANSWERS, TRIAL_SAFE_ONLY},
    policy::issuer_keys::IssuerKeys,
    random,
    release::{
        comparison::Comparison,
        overload::Overload,
        stall::{Drawn, PROBE_ONE_IN, PathKeys, Stalls},
        track_record::TrackRecord,
    },
};

/// Each with its URL.
pub(crate) type NewIssuers = Vec<(String, Arc<IssuerKeys>)>;

/// The recent crashes of a program with `reuse.keepRunning` on this node.
pub(crate) type CrashesOf<'a> = &'a dyn Fn(&ComponentId, RevisionNumber) -> u32;

/// The counters of all components.
#[derive(Debug)]
pub(crate) struct ReleaseCounts {
    pub(crate) id: Index,
    new: RevisionNumber,
    old: RevisionNumber,
    serves_alone: bool,
    shared: Arc<Shared>,
    components: BTreeMap<Name, Arc<Counter>>,
}

#[derive(Debug)]
struct Shared {
    gate: Gate,
    /// Components that are bad, or suspect beyond one path.
    tripped: AtomicU32,
    /// Tells the worker to report at once.
    news: watch::Sender<()>,
}

/// The counter of one component.
#[derive(Debug)]
pub(crate) struct Counter {
    shared: Arc<Shared>,
    counted: Mutex<Counted>,
    /// For requests that the old revision gets after a timeout, and for those that outlive their client.
    pub(crate) controls: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Counted {
    evidence: Evidence,
    /// The first request of the trial.
    trial_since: Option<Instant>,
    /// Requests to leave to the old revision before the next one is tried.
    trial_gap: usize,
    stalls: Stalls,
    /// Set if the new revision serves alone.
    comparison: Option<Comparison>,
    overload: Option<Overload>,
    /// The issuers that only the new revision has.
    issuers: NewIssuers,
}

/// Where a request goes while the new revision seems to hang.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Detour {
    /// To the old revision: the requests under way will tell.
    Old,
    Drawn(Drawn),
}

/// A request that the new revision has not answered yet.
#[derive(Debug)]
pub(crate) struct Outstanding {
    counter: Arc<Counter>,
    is_trial: bool,
    path: u64,
    begun: Instant,
    has_hung: bool,
}

/// The recent answers of a component, outside of releases too: the measure for the next one. Concurrent requests may
/// overwrite each other's count, which leaves the share as it is.
#[derive(Debug, Default)]
pub(crate) struct Baseline(AtomicU64);

impl ReleaseCounts {
    pub(crate) fn new(rule: &ReleaseRule, news: watch::Sender<()>) -> Self {
        let &ReleaseRule { id, new, old, gate, serves_alone, .. } = rule;
        Self {
            id,
            new,
            old,
            serves_alone,
            shared: Arc::new(Shared { gate, tripped: AtomicU32::new(0), news }),
            components: BTreeMap::new(),
        }
    }

    /// `baseline` and `record` are read if the component has no counter yet.
    pub(crate) fn counter(&mut self, component: &Name, baseline: &Baseline, record: &TrackRecord) -> Arc<Counter> {
        let counted = || {
            let comparison = self.serves_alone.then(|| Comparison::new(record.of(self.old)));
            Mutex::new(Counted { evidence: Evidence::new(baseline.of(self.old)), comparison, ..Counted::default() })
        };
        let new = || {
            Arc::new(Counter { shared: self.shared.clone(), counted: counted(), controls: Arc::new(Semaphore::new(TIMEOUT_CONTROLS_MAX)) })
        };
        self.components.entry(component.clone()).or_insert_with(new).clone()
    }

    /// `None` without a request or a crash.
    pub(crate) fn report(&self, app: &AppId, crashes_of: CrashesOf<'_>) -> Option<ReleaseReport> {
        let all = self.components.iter().map(|(name, counter)| {
            let crashes = [self.new, self.old].map(|revision| crashes_of(&app.component(name.clone()), revision));
            let counted = counter.lock();
            let mut evidence = counted.evidence.clone();
            [evidence.crashes, evidence.old_crashes] = crashes;
            evidence.is_stalled = counted.stalls.is_undecided(Instant::now())
                || counted.comparison.as_ref().is_some_and(|comparison| comparison.is_undecided(&self.shared.gate));
            evidence.is_untested |= evidence.verdict == Verdict::Passing && counted.stalls.relies_on_old();
            let overload = counted.overload.filter(|overload| overload.is_recent(Instant::now()));
            evidence.is_overloaded = overload.is_some();
            evidence.stays_overloaded = overload.is_some_and(|one| one.is_lasting(&self.shared.gate, evidence.new_total.answered));
            for (issuer, keys) in counted.issuers.iter().filter(|(_, keys)| keys.is_empty()) {
                evidence.is_stalled = true;
                evidence.fault =
                    evidence.fault.or(keys.lasting_error().map(|error| format!("cannot check the tokens of {issuer}: {error}")));
            }
            (name.clone(), evidence)
        });
        let used = all.filter(|(_, one)| {
            one.is_stalled
                || one.is_untested
                || one.is_overloaded
                || [one.new_total.answered, one.old_total.answered, one.refused.answered, one.outstanding] != [0; 4]
                || [one.inherited, one.crashes, one.old_crashes] != [0; 3]
        });
        let components: BTreeMap<_, _> = used.collect();
        (!components.is_empty()).then(|| ReleaseReport { app: app.clone(), id: self.id, components })
    }
}

impl Counter {
    /// Whether any component of the app is bad, or suspect beyond one path. They call each other, so all leave the new revision together.
    pub(crate) fn is_tripped(&self) -> bool {
        self.shared.tripped.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn avoids(&self, path: PathKeys) -> bool {
        self.is_tripped() || self.lock().evidence.suspect_path() == Some(path.own)
    }

    pub(crate) fn set_issuers(&self, issuers: NewIssuers) {
        self.lock().issuers = issuers;
    }

    /// Whether the new revision would answer tokens with 503.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.lock().issuers.iter().any(|(_, keys)| keys.is_empty())
    }

    pub(crate) fn count_refusal(&self, is_new: bool, is_refused: bool) {
        let evidence = &mut self.lock().evidence;
        let tally = if is_new { &mut evidence.refused } else { &mut evidence.old_refused };
        *tally = tally.with(is_refused);
    }

    pub(crate) fn note_overload(&self) {
        let mut counted = self.lock();
        counted.overload = Some(Overload::with_request(counted.overload, counted.evidence.new_total.answered, Instant::now()));
    }

    /// `None` unless requests for `path` hang.
    pub(crate) fn detour(&self, path: PathKeys, now: Instant) -> Option<Detour> {
        let stalls = &mut self.lock().stalls;
        let path = stalls.key(path);
        stalls.affecting(path, now).map(|stall| match stall.waiting {
            0 => Detour::Drawn(stall.draw(path, random::below(PROBE_ONE_IN) == 0)),
            _ => Detour::Old,
        })
    }

    pub(crate) fn note_answered_detour(&self, path: PathKeys) {
        let stalls = &mut self.lock().stalls;
        let path = stalls.key(path);
        stalls.affecting(path, Instant::now()).into_iter().for_each(|stall| stall.is_bypassed = true);
    }

    /// Returns whether the new revision is shown to hang.
    pub(crate) fn settle(&self, drawn: Drawn, is_answered: bool, took: Duration) -> bool {
        self.lock().stalls.of(drawn.path).is_some_and(|stall| stall.settle(drawn, is_answered, took))
    }

    pub(crate) fn end_detours(&self, path: PathKeys) {
        self.lock().stalls.exempt(path);
    }

    /// Takes a request for the trial, unless one is under way or it is the turn of the old revision.
    pub(crate) fn try_trial(self: &Arc<Self>, is_safe: bool, path: PathKeys, now: Instant) -> Option<Outstanding> {
        let mut counted = self.lock();
        let since = *counted.trial_since.get_or_insert(now);
        let Tally { answered, failed } = counted.evidence.new;
        let may_risk = now >= since + TRIAL_SAFE_ONLY || failed == 0 && answered >= TRIAL_SAFE_ANSWERS;
        if counted.trial_gap > 0 || counted.evidence.outstanding > 0 || !(is_safe || may_risk) {
            counted.trial_gap = counted.trial_gap.saturating_sub(1);
            return None;
        }
        // A fixed gap would never try the `POST` of a client that alternates two requests.
        counted.trial_gap = 1 + random::below(2);
        self.change(&mut counted.evidence, |evidence| evidence.begin(path.own));
        let path = counted.stalls.begin(path, now);
        Some(Outstanding { counter: self.clone(), is_trial: true, path, begun: now, has_hung: false })
    }

    pub(crate) fn begin(self: &Arc<Self>, path: PathKeys, now: Instant) -> Outstanding {
        let mut counted = self.lock();
        self.change(&mut counted.evidence, |evidence| evidence.begin(path.own));
        let path = counted.stalls.begin(path, now);
        Outstanding { counter: self.clone(), is_trial: false, path, begun: now, has_hung: false }
    }

    pub(crate) fn record(&self, path: PathKeys, answer: Answer) {
        let mut counted = self.lock();
        let is_inherited = counted.comparison.as_mut().is_some_and(|comparison| match answer {
            Answer::New { .. } => {
                comparison.note_success(path);
                false
            }
            Answer::Unconfirmed { .. } => comparison.note_failure(&self.shared.gate, path),
            _ => false,
        });
        let answer = if is_inherited { Answer::Inherited } else { answer };
        self.change(&mut counted.evidence, |evidence| evidence.record(&self.shared.gate, path.own, answer));
    }

    /// The client of a request has left before the new revision answered.
    pub(crate) fn note_lost(&self, path: PathKeys) {
        self.lock().comparison.iter_mut().for_each(|comparison| comparison.note_lost(path));
    }

    /// Returns whether a revision that serves alone is shown to hang.
    pub(crate) fn note_timeout(&self, path: PathKeys) -> bool {
        self.lock().comparison.as_mut().is_some_and(|comparison| comparison.note_timeout(&self.shared.gate, path))
    }

    /// A permit for a request of the new revision to outlive its client, if that can show a hang.
    pub(crate) fn admit_witness(&self, path: PathKeys) -> Option<OwnedSemaphorePermit> {
        let is_needed = self.lock().comparison.as_ref().is_some_and(|comparison| comparison.needs_witness(&self.shared.gate, path));
        is_needed.then(|| self.controls.clone().try_acquire_owned().ok()).flatten()
    }

    /// Records a failure that fails the release regardless of the error rate.
    pub(crate) fn record_fault(&self, path: PathKeys, fault: String, failure: FailedRequest) {
        self.lock().evidence.fault = Some(fault);
        self.record(path, Answer::Confirmed { failure, has_hung: false });
    }

    fn change(&self, evidence: &mut Evidence, change: impl FnOnce(&mut Evidence)) {
        let standing = |one: &Evidence| (one.verdict, one.verdict != Verdict::Passing && one.suspect_path().is_none());
        let before = standing(evidence);
        change(evidence);
        match (before, standing(evidence)) {
            (before, after) if before == after => return,
            ((_, false), (_, true)) => self.shared.tripped.fetch_add(1, Ordering::Relaxed),
            ((_, true), (_, false)) => self.shared.tripped.fetch_sub(1, Ordering::Relaxed),
            _ => 0,
        };
        self.shared.news.send_replace(());
    }

    fn lock(&self) -> MutexGuard<'_, Counted> {
        self.counted.lock()
    }
}

impl Outstanding {
    pub(crate) fn note_answer(&self) {
        let stalls = &mut self.counter.lock().stalls;
        stalls.answered_at = Some(Instant::now());
        stalls.of(self.path).into_iter().for_each(|stall| stall.end(self.begun.elapsed()));
    }

    /// The request has ended while it waited for its instance.
    pub(crate) fn note_no_answer(&mut self) {
        self.has_hung = self.begun.elapsed() >= ABANDONED_AFTER;
    }
}

impl Drop for Outstanding {
    fn drop(&mut self) {
        let mut counted = self.counter.lock();
        counted.evidence.outstanding -= 1;
        counted.stalls.of(self.path).into_iter().for_each(|stall| stall.finish(self.begun, self.has_hung));
        drop(counted);
        if self.is_trial {
            self.counter.shared.news.send_replace(());
        }
    }
}

impl Baseline {
    /// Starts anew with every change of the revision.
    pub(crate) fn record(&self, revision: RevisionNumber, failed: bool) {
        let Tally { answered, failed } = self.of(revision).with(failed);
        self.0.store(u64::from(revision.0 as u32) << 32 | u64::from(answered) << 16 | u64::from(failed), Ordering::Relaxed);
    }

    pub(crate) fn of(&self, revision: RevisionNumber) -> Tally {
        let bits = self.0.load(Ordering::Relaxed);
        let is_same = (bits >> 32) as u32 == revision.0 as u32;
        if is_same { Tally { answered: u32::from((bits >> 16) as u16), failed: u32::from(bits as u16) } } else { Tally::default() }
    }
}

#[cfg(test)]
mod tests {
    use model::rollout::RolloutSpec;

    use super::*;

    #[test]
    fn baseline_keeps_the_recent_share_of_one_revision() {
        let (baseline, one, two) = (Baseline::default(), RevisionNumber(1), RevisionNumber(2));
        (0..100_000).for_each(|number| baseline.record(one, number < 50_000 || number % 4 == 0));
        let Tally { answered, failed } = baseline.of(one);
        assert!((1_024..=2_048).contains(&answered) && failed.abs_diff(answered / 4) <= 2, "{failed} of {answered}");
        assert_eq!(baseline.of(two), Tally::default());
        baseline.record(two, false);
        assert_eq!((baseline.of(one), baseline.of(two)), (Tally::default(), Tally { answered: 1, failed: 0 }));
    }

    #[test]
    fn trial_takes_one_request_at_a_time_and_safe_ones_first() {
        let shared = Arc::new(Shared { gate: RolloutSpec::usual().gate, tripped: AtomicU32::new(0), news: watch::Sender::new(()) });
        let (counter, start) =
            (Arc::new(Counter { shared, counted: Mutex::default(), controls: Arc::new(Semaphore::new(0)) }), Instant::now());
        let path = PathKeys::of(&http::Method::GET, "/");
        let taken = |is_safe, now| (0..300).filter(|_| counter.try_trial(is_safe, path, now).is_some()).count();
        assert_eq!(taken(false, start), 0);
        let held = counter.try_trial(true, path, start).expect("the first safe request");
        assert_eq!(taken(true, start), 0);
        drop(held);
        assert!((100..=150).contains(&taken(true, start)));
        assert!((99..=150).contains(&taken(false, start + TRIAL_SAFE_ONLY)));
    }
}
