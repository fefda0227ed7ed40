//! A watcher reads one list, then follows changes at varying members, and checks them for consistency. Sometimes it
//! disconnects between two changes, possibly of the same entry.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use api::v1::Position;

use crate::{
    Random, Subject,
    network::SimulatedNetwork,
    oracle::Oracle,
    scenario::{ChangeKind, WatchedChange},
    virtual_time::SimRuntime,
    watch_history::WatchReport,
};

/// Probability of a disconnect, in thousandths.
const CUT_OFF_PERMILLE: u64 = 200;

pub(crate) struct Watcher<S: Subject> {
    network: SimulatedNetwork<S>,
    oracle: Oracle,
    random: Random,
    /// The position up to which it has all changes; `None` before the first list.
    at: Option<Position>,
    /// The last entry of the most recent member so far. Changes contain the current object, which an older member
    /// cannot confirm.
    newest: u64,
    known: BTreeMap<String, String>,
}

impl<S: Subject> Watcher<S> {
    pub(crate) fn new(network: SimulatedNetwork<S>, oracle: Oracle, random: Random) -> Self {
        Self { network, oracle, random, at: None, newest: 0, known: BTreeMap::new() }
    }

    /// Follows changes until the round ends, then compares the result with a list.
    pub(crate) async fn work(mut self, over: Arc<AtomicBool>) -> Self {
        while !over.load(Ordering::Relaxed) {
            if let Some((_, member)) = self.random.pick(&self.network.running()) {
                let cut_off = self.random.chance(CUT_OFF_PERMILLE);
                self.follow(member.state().as_ref(), cut_off);
            }
            SimRuntime::sleep(Duration::from_millis(self.random.between(20, 400))).await;
        }
        if let Some((id, member)) = self.random.pick(&self.network.running()) {
            self.compare(id, member.state().as_ref());
        }
        self
    }

    /// Reads new changes, or only the first ones.
    fn follow(&mut self, state: &S, cut_off: bool) {
        self.newest = self.newest.max(state.applied_index());
        let Some(at) = self.at else {
            let list = state.list();
            (self.at, self.known) = (Some(Position::after(list.index)), list.objects);
            return;
        };
        match state.changes(at) {
            Ok((mut changes, mut behind)) => {
                if cut_off {
                    changes.truncate(self.random.below(changes.len() as u64 + 1) as usize);
                    behind = changes.last().map_or(at, |last| last.at);
                }
                let mut report = WatchReport { after: at, upto: at, changes: Vec::new() };
                for changed in changes {
                    self.apply_change(&mut report, changed);
                }
                self.at = Some(behind);
                self.oracle.watch_report(WatchReport { upto: behind, ..report });
            }
            Err(oldest) => {
                if Position::after(oldest) <= at {
                    self.oracle.violation(format!("a watcher at {at} had to list again, though everything after {oldest} is available"));
                }
                let list = state.list();
                if Position::after(list.index) < at {
                    self.oracle.violation(format!("a member at {} has nothing older than {oldest}", list.index));
                }
                self.oracle.listed_again();
                (self.at, self.known) = (Some(Position::after(list.index)), list.objects);
            }
        }
    }

    fn apply_change(&mut self, report: &mut WatchReport, changed: WatchedChange) {
        let WatchedChange { at, object, kind, now } = changed;
        let WatchReport { after, upto, changes } = report;
        if at <= *after || at < *upto {
            self.oracle.violation(format!("a watcher at {after} received {object} at {at} after {upto}"));
        }
        if changes.iter().rev().take_while(|(position, ..)| position.index == at.index).any(|(_, other, _)| *other == object) {
            self.oracle.violation(format!("a watcher received twice: {object} at {at}"));
        }
        *upto = at;
        changes.push((at, object.clone(), kind));
        let known = self.known.contains_key(&object);
        let fits = match kind {
            ChangeKind::Added => !known,
            ChangeKind::Modified | ChangeKind::Deleted => known,
        };
        if !fits {
            self.oracle.violation(format!("a watcher at {at} received that {object} was {kind:?}, which contradicts earlier changes"));
        }
        match kind {
            ChangeKind::Deleted => drop(self.known.remove(&object)),
            // Deleted by now; a later change reports that.
            ChangeKind::Added | ChangeKind::Modified => drop(self.known.insert(object, now.unwrap_or_default())),
        }
    }

    /// Compares the reconstructed objects with those of `state`, unless the member lags.
    pub(crate) fn compare(&mut self, member: u64, state: &S) {
        let list = state.list();
        let whole = Position::after(list.index);
        while self.at.is_none_or(|at| at < whole) {
            let before = self.at;
            self.follow(state, false);
            if self.at == before {
                self.oracle.violation(format!("a watcher does not reach {whole}"));
                return;
            }
        }
        if self.newest > state.applied_index() || self.at.is_some_and(|at| at > whole) {
            return;
        }
        self.oracle.watched();
        let differs = |(object, text): (&String, &String)| self.known.get(object) != Some(text);
        let missing = list.objects.iter().find(|pair| differs(*pair)).map(|(object, _)| object.clone());
        let surplus = self.known.keys().find(|object| !list.objects.contains_key(*object)).cloned();
        if let Some(object) = missing.or(surplus) {
            let index = list.index;
            self.oracle.violation(format!("a watcher that followed up to {index} at member {member} is wrong about {object}"));
        }
    }
}
