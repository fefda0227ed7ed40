//! Checks the invariants: compares what clients were promised with what the members show.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use consensus::Checkpoint;

use crate::{
    Subject,
    scenario::ObjectVersion,
    watch_history::{WatchHistory, WatchReport},
};

/// The result of a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// In order of detection. Empty if all invariants hold.
    pub violations: Vec<String>,
    pub acknowledged: usize,
    /// Writes with an unknown outcome.
    pub unknown: usize,
    /// Linearizable reads.
    pub reads: usize,
    pub messages: u64,
    /// Terms with a leader.
    pub terms: usize,
    /// State hashes compared by the oracle.
    pub compared: usize,
    /// State hashes compared by the members, through the log.
    pub compared_through_log: usize,
    /// Lists that a watcher reconstructed from changes alone.
    pub watched: usize,
    /// Changes that several watchers received identically.
    pub matching_changes: usize,
    /// Lists that a watcher had to read again, because the changes were no longer available.
    pub listed_again: usize,
    /// Snapshots, or parts of them, that a member has accepted.
    pub snapshot_messages: usize,
    /// Members added after the first ones.
    pub newcomers: usize,
    /// In virtual time.
    pub took: Duration,
    /// From each crash of a leader to the next acknowledged write.
    pub failovers: Vec<Duration>,
}

/// Clones share the facts.
#[derive(Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<Facts>>);

#[derive(Default)]
struct Facts {
    outcome: Outcome,
    acknowledged: BTreeSet<u64>,
    /// The write acknowledged at each index.
    indexes: BTreeMap<u64, u64>,
    /// Writes that were rejected for certain.
    refused: BTreeSet<u64>,
    leaders: BTreeMap<u64, u64>,
    hashes: BTreeMap<u64, ([u8; 32], u64)>,
    /// The highest index in any response.
    shown_index: u64,
    history: WatchHistory,
    /// Responses that must be identical, by name.
    responses: BTreeMap<String, String>,
    /// The last acknowledged version of each object.
    objects: BTreeMap<String, ObjectVersion>,
    /// Objects that a client tried to delete.
    deleted_objects: BTreeSet<String>,
}

/// What a read must contain.
pub(crate) struct AcknowledgedState {
    acknowledged: BTreeSet<u64>,
    objects: BTreeMap<String, ObjectVersion>,
}

impl Oracle {
    pub(crate) fn violation(&self, what: String) {
        self.facts().violation(what);
    }

    /// The highest index in any response before a request starts. Its response must have a higher one. Since all
    /// members apply one log and have equal states, this makes the history linearizable.
    pub(crate) fn shown_index(&self) -> u64 {
        self.facts().shown_index
    }

    /// `shown_before` is the result of [`Self::shown_index`] before the write.
    pub(crate) fn acknowledged(&self, unique: u64, shown_before: u64, index: u64) {
        let mut facts = self.facts();
        facts.acknowledged.insert(unique);
        if let Some(other) = facts.indexes.insert(index, unique).filter(|other| *other != unique) {
            facts.violation(format!("writes {other} and {unique} were both acknowledged at entry {index}"));
        }
        if index <= shown_before {
            facts.violation(format!("write {unique} stands at entry {index}, though entry {shown_before} was visible before it began"));
        }
        facts.shown_index = facts.shown_index.max(index);
    }

    /// Records a response that must be the same for every client.
    pub(crate) fn check_consistent_response(&self, what: String, response: String) {
        let mut facts = self.facts();
        let before = facts.responses.entry(what.clone()).or_insert_with(|| response.clone()).clone();
        if before != response {
            facts.violation(format!("{what}: conflicting responses {before} and {response}"));
        }
    }

    pub(crate) fn refused(&self, unique: u64) {
        self.facts().refused.insert(unique);
    }

    pub(crate) fn unknown(&self) {
        self.facts().outcome.unknown += 1;
    }

    pub(crate) fn message(&self) {
        self.facts().outcome.messages += 1;
    }

    pub(crate) fn failover(&self, took: Duration) {
        self.facts().outcome.failovers.push(took);
    }

    pub(crate) fn acknowledged_state(&self) -> AcknowledgedState {
        let facts = self.facts();
        AcknowledgedState { acknowledged: facts.acknowledged.clone(), objects: facts.objects.clone() }
    }

    pub(crate) fn object_written(&self, written: ObjectVersion) {
        let mut facts = self.facts();
        let last = facts.objects.entry(written.object.clone()).or_insert_with(|| written.clone());
        if last.version < written.version {
            *last = written;
        }
    }

    pub(crate) fn object_deleted(&self, object: String) {
        self.facts().deleted_objects.insert(object);
    }

    /// Checks a read against everything acknowledged before it began.
    pub(crate) fn read<S: Subject>(&self, member: u64, shown_before: u64, promised: &AcknowledgedState, state: &S) {
        let lost = promised.acknowledged.iter().filter(|unique| !state.has_applied(**unique)).count();
        let mut facts = self.facts();
        facts.outcome.reads += 1;
        if lost > 0 {
            facts.violation(format!("a read of member {member} misses {lost} acknowledged writes"));
        }
        let index = state.applied_index();
        if index < shown_before {
            facts.violation(format!(
                "a read of member {member} shows entry {index}, though entry {shown_before} was visible before it began"
            ));
        }
        facts.shown_index = facts.shown_index.max(index);
        facts.compare(member, &promised.objects, state);
    }

    pub(crate) fn compared_through_log(&self) {
        self.facts().outcome.compared_through_log += 1;
    }

    pub(crate) fn watched(&self) {
        self.facts().outcome.watched += 1;
    }

    pub(crate) fn listed_again(&self) {
        self.facts().outcome.listed_again += 1;
    }

    pub(crate) fn snapshot_message(&self) {
        self.facts().outcome.snapshot_messages += 1;
    }

    pub(crate) fn newcomer(&self) {
        self.facts().outcome.newcomers += 1;
    }

    /// All watchers must receive the same changes.
    pub(crate) fn watch_report(&self, report: WatchReport) {
        let mut facts = self.facts();
        match facts.history.add(report) {
            Ok(alike) => facts.outcome.matching_changes += alike,
            Err(differs) => facts.violation(format!("watchers received different changes: {differs}")),
        }
    }

    /// `member` leads in `term`, according to itself or to a message it sent.
    pub(crate) fn leads(&self, member: u64, term: u64) {
        let mut facts = self.facts();
        let before = *facts.leaders.entry(term).or_insert(member);
        if before != member {
            facts.violation(format!("members {before} and {member} both lead in term {term}"));
        }
    }

    pub(crate) fn hashed(&self, member: u64, checkpoint: Checkpoint) {
        let mut facts = self.facts();
        let (hash, other) = *facts.hashes.entry(checkpoint.index).or_insert((checkpoint.hash, member));
        facts.outcome.compared += usize::from(other != member);
        if hash != checkpoint.hash {
            facts.violation(format!("the states of members {other} and {member} differ at entry {}", checkpoint.index));
        }
    }

    /// Checks a member after all faults are repaired and it has caught up.
    pub(crate) fn check_final_state<S: Subject>(&self, member: u64, state: &S) {
        let mut facts = self.facts();
        let lost = facts.acknowledged.iter().filter(|unique| !state.has_applied(**unique)).count();
        let back = facts.refused.iter().filter(|unique| state.has_applied(**unique)).count();
        let objects = facts.objects.clone();
        facts.compare(member, &objects, state);
        if lost > 0 {
            facts.violation(format!("member {member} lost {lost} acknowledged writes"));
        }
        if back > 0 {
            facts.violation(format!("member {member} holds {back} writes that were refused"));
        }
    }

    pub(crate) fn outcome(&self, took: Duration) -> Outcome {
        let mut facts = self.facts();
        let acknowledged = facts.acknowledged.len();
        let terms = facts.leaders.len();
        let outcome = std::mem::take(&mut facts.outcome);
        Outcome { acknowledged, terms, took, ..outcome }
    }

    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Facts {
    /// Checks that `state` has every acknowledged object in that version or a later one.
    fn compare<S: Subject>(&mut self, member: u64, objects: &BTreeMap<String, ObjectVersion>, state: &S) {
        for (object, written) in objects {
            let found = state.object(object);
            let fits = match &found {
                Some(found) => found.version > written.version || found == written,
                None => self.deleted_objects.contains(object),
            };
            if !fits {
                self.violation(format!("member {member} shows {found:?}, though {written:?} was acknowledged"));
            }
        }
    }

    fn violation(&mut self, what: String) {
        self.outcome.violations.push(what);
    }
}
