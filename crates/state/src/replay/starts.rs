//! Infers whether a component had started before [`Rule::RecordedStarts`](super::Rule).
//!
//! The step to that schema records the results, so this inference is part of the format and must not change.

use model::id::{AppId, Name, RevisionNumber};

use crate::{Placement, Revision, Rollout, State, command::PlacementPhase};

impl State {
    /// The same as a record of starts would say. Until the schema is raised, workers get their assignments from this.
    pub(crate) fn has_inferred_start(&self, revision: &Revision, component: &Name) -> bool {
        has_started(self, revision, component)
    }

    /// Records everything that counted as started until now, also in idle components and retained revisions.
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

fn has_started(state: &State, revision: &Revision, component: &Name) -> bool {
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
