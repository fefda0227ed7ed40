//! What this gateway has counted during the release of one app. It survives table changes. `model::gate` judges.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use model::{
    gate::{Answer, Evidence, FAILURES_IN_A_ROW, Tally, Verdict},
    id::{AppId, Index, Name, RevisionNumber},
    release::ReleaseReport,
    rollout::Gate,
};
use tokio::{sync::watch, time::Instant};

use crate::{
    limits::{HEDGE_SILENT_AFTER, TRIAL_SAFE_ANSWERS, TRIAL_SAFE_ONLY},
    random,
};

/// The counters of all components.
#[derive(Debug)]
pub(crate) struct ReleaseCounts {
    pub(crate) id: Index,
    shared: Arc<Shared>,
    components: BTreeMap<Name, Arc<Counter>>,
}

#[derive(Debug)]
struct Shared {
    gate: Gate,
    /// Components whose verdict is not `Passing`.
    tripped: AtomicU32,
    /// Tells the worker to report at once.
    news: watch::Sender<()>,
}

/// The counter of one component.
#[derive(Debug)]
pub(crate) struct Counter {
    shared: Arc<Shared>,
    counted: Mutex<Counted>,
}

#[derive(Debug, Default)]
struct Counted {
    evidence: Evidence,
    /// The first request of the trial.
    trial_since: Option<Instant>,
    /// Requests to leave to the old revision before the next one is tried.
    trial_gap: usize,
    /// Since when the new revision has had requests without a break.
    busy_since: Option<Instant>,
    /// Its successes.
    successes: u64,
    /// Its requests that the old revision has answered first, since the last success.
    overtaken: u32,
}

impl Counted {
    /// Timeouts come late, and each further request would be lost until then.
    fn is_stalled(&self, now: Instant) -> bool {
        let has_never_answered =
            self.evidence.new.has_no_success() && self.busy_since.is_some_and(|since| now >= since + HEDGE_SILENT_AFTER);
        self.evidence.outstanding > 0 && (has_never_answered || self.overtaken >= FAILURES_IN_A_ROW)
    }
}

/// A request that the new revision has not answered yet.
#[derive(Debug)]
pub(crate) struct Outstanding {
    counter: Arc<Counter>,
    is_trial: bool,
}

/// The recent answers of a component, outside of releases too: the measure for the next one. Concurrent requests may
/// overwrite each other's count, which leaves the share as it is.
#[derive(Debug, Default)]
pub(crate) struct Baseline(AtomicU64);

impl ReleaseCounts {
    pub(crate) fn new(id: Index, gate: Gate, news: watch::Sender<()>) -> Self {
        Self { id, shared: Arc::new(Shared { gate, tripped: AtomicU32::new(0), news }), components: BTreeMap::new() }
    }

    /// `old` is used if the component has no counter yet.
    pub(crate) fn counter(&mut self, component: &Name, old: Tally) -> Arc<Counter> {
        let counted = || Mutex::new(Counted { evidence: Evidence::new(old), ..Counted::default() });
        let new = || Arc::new(Counter { shared: self.shared.clone(), counted: counted() });
        self.components.entry(component.clone()).or_insert_with(new).clone()
    }

    /// `None` without a request.
    pub(crate) fn report(&self, app: &AppId) -> Option<ReleaseReport> {
        let all = self.components.iter().map(|(name, counter)| {
            let counted = counter.lock();
            let mut evidence = counted.evidence.clone();
            evidence.is_stalled = counted.is_stalled(Instant::now());
            (name.clone(), evidence)
        });
        let used = all.filter(|(_, one)| one.new_total.answered > 0 || one.old_total.answered > 0 || one.outstanding > 0);
        let components: BTreeMap<_, _> = used.collect();
        (!components.is_empty()).then(|| ReleaseReport { app: app.clone(), id: self.id, components })
    }
}

impl Counter {
    /// Whether any component of the app is suspect or bad. They call each other, so all leave the new revision together.
    pub(crate) fn is_tripped(&self) -> bool {
        self.shared.tripped.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn successes(&self) -> u64 {
        self.lock().successes
    }

    /// Whether the new revision has requests, and seems to answer none.
    pub(crate) fn is_stalled(&self, now: Instant) -> bool {
        self.lock().is_stalled(now)
    }

    pub(crate) fn count_overtaken(&self) {
        self.lock().overtaken += 1;
    }

    /// Takes a request for the trial, unless one is under way or it is the turn of the old revision.
    pub(crate) fn try_trial(self: &Arc<Self>, is_safe: bool, now: Instant) -> Option<Outstanding> {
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
        counted.busy_since = Some(now);
        counted.evidence.outstanding += 1;
        Some(Outstanding { counter: self.clone(), is_trial: true })
    }

    pub(crate) fn begin(self: &Arc<Self>, now: Instant) -> Outstanding {
        let mut counted = self.lock();
        if counted.evidence.outstanding == 0 {
            counted.busy_since = Some(now);
        }
        counted.evidence.outstanding += 1;
        Outstanding { counter: self.clone(), is_trial: false }
    }

    pub(crate) fn record(&self, answer: Answer) {
        let mut counted = self.lock();
        if matches!(answer, Answer::New { .. }) {
            (counted.successes, counted.overtaken) = (counted.successes + 1, 0);
        }
        let before = counted.evidence.verdict;
        counted.evidence.record(&self.shared.gate, answer);
        match (before, counted.evidence.verdict) {
            (before, after) if before == after => return,
            (Verdict::Passing, _) => self.shared.tripped.fetch_add(1, Ordering::Relaxed),
            (_, Verdict::Passing) => self.shared.tripped.fetch_sub(1, Ordering::Relaxed),
            _ => 0,
        };
        self.shared.news.send_replace(());
    }

    fn lock(&self) -> MutexGuard<'_, Counted> {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Outstanding {
    fn drop(&mut self) {
        self.counter.lock().evidence.outstanding -= 1;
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
        let mut counts = ReleaseCounts::new(Index(1), RolloutSpec::usual().gate, watch::Sender::new(()));
        let (counter, start) = (counts.counter(&"web".parse().expect("a name"), Tally::default()), Instant::now());
        let taken = |is_safe, now| (0..300).filter(|_| counter.try_trial(is_safe, now).is_some()).count();
        assert_eq!(taken(false, start), 0);
        let held = counter.try_trial(true, start).expect("the first safe request");
        assert_eq!(taken(true, start), 0);
        drop(held);
        assert!((100..=150).contains(&taken(true, start)));
        assert!((99..=150).contains(&taken(false, start + TRIAL_SAFE_ONLY)));
    }
}
