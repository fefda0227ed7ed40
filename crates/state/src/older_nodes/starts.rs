//! Infers whether a component has started, while an older server keeps the cluster from recording that.
//!
//! The step to [`STARTS_SCHEMA`] records these results, so this inference is part of the format and must not change.

use model::id::{AppId, Name, RevisionNumber};

use crate::{
    AppRecord, Placement, Revision, Rollout, State,
    command::{PlacementPhase, STARTS_SCHEMA},
};

impl State {
    /// Records everything that counted as started before [`STARTS_SCHEMA`], also in idle components and retained revisions.
    pub(crate) fn record_inferred_starts(&mut self) {
        let inferred = |revision: &Revision| {
            let names = revision.frozen.spec.components.iter().map(|component| &component.name);
            ((revision.app.clone(), revision.number), names.filter(|name| has_started(self, revision, name)).cloned().collect::<Vec<_>>())
        };
        let starts: Vec<_> = self.revisions.values().map(inferred).filter(|(_, names)| !names.is_empty()).collect();
        for (key, names) in starts {
            self.revisions.get_mut(&key).expect("it was just read").started.extend(names);
        }
    }
}

/// The results of the inference that change with the phase of an instance, and not with its app or revision.
pub fn proven_by_phase(state: &State, record: &AppRecord) -> Vec<Name> {
    let first = first_served(state, &record.id).filter(|first| first.number != record.wanted && !state.has_schema(STARTS_SCHEMA));
    let Some(first) = first else { return Vec::new() };
    let names = first.frozen.spec.components.iter().map(|component| &component.name);
    names.filter(|name| has_started(state, first, name)).cloned().collect()
}

pub(crate) fn has_started(state: &State, revision: &Revision, component: &Name) -> bool {
    let Some(record) = state.app(&revision.app) else { return false };
    let own = || state.placements_of(&record.id).filter(|one| one.instance.component.component == *component);
    if record.wanted == revision.number {
        let is_first = || state.revisions(&record.id).all(|other| other.number == revision.number || other.unserved.is_some());
        // Scaling is also a rollout, but keeps instances from before it.
        let has_older_instance = || own().any(|one| one.should_run() && one.decided_at_index <= record.version);
        return record.rollout == Rollout::Done || (record.serving == Some(revision.number) && (!is_first() || has_older_instance()));
    }
    // The first revision of an app counts as served once any of its components is ready, so there only a ready instance is proof.
    let is_first = first_served(state, &revision.app).is_some_and(|first| first.number == revision.number);
    revision.unserved.is_none() && (!is_first || own().any(|one| is_ready_in(one, revision.number)))
}

fn is_ready_in(placement: &Placement, revision: RevisionNumber) -> bool {
    placement.revision == revision && placement.phase == PlacementPhase::Ready
}

fn first_served<'a>(state: &'a State, app: &'a AppId) -> Option<&'a Revision> {
    state.revisions(app).find(|revision| revision.unserved.is_none())
}
