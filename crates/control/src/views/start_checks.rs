//! Which programs must show that they start before their instances are ready.

use api::node::AssignedProgram;
use model::id::{AppId, Name};
use state::{AppRecord, Placement, Revision, Rollout, State, command::PlacementPhase};

use crate::views::assignment::AssignmentSources;

pub(super) fn is_required(state: &State, record: &AppRecord, program: &AssignedProgram, sources: &impl AssignmentSources) -> bool {
    is_unproven(state, record, program) && !has_served_unchanged(state, program, sources)
}

/// The components of an earlier first revision that have a ready instance. [`is_required`] reads no other phases of instances.
pub(super) fn proven_by_phase(state: &State, record: &AppRecord) -> Vec<Name> {
    let Some(first) = first_served(state, &record.id).filter(|first| first.number != record.wanted) else { return Vec::new() };
    let names = first.frozen.spec.components.iter().map(|component| &component.name);
    names.filter(|name| has_started(state, first, name)).cloned().collect()
}

/// Whether the revision of `program` has yet to show that it starts. The first revision of an app serves before it has.
fn is_unproven(state: &State, record: &AppRecord, program: &AssignedProgram) -> bool {
    if record.wanted != program.revision {
        return state
            .revision(&record.id, program.revision)
            .is_some_and(|revision| !has_started(state, revision, &program.component.component));
    }
    let is_first = || state.revisions(&record.id).all(|other| other.number == program.revision || other.unserved.is_some());
    // Scaling is also a rollout, but keeps instances from before it.
    let has_only_new_instances = || {
        state
            .placements_of(&record.id)
            .filter(|one| one.should_run())
            .all(|one| one.instance.component != program.component || one.decided_at_index > record.version)
    };
    record.rollout != Rollout::Done && (record.serving != Some(program.revision) || (is_first() && has_only_new_instances()))
}

/// Whether the same component has served in an earlier revision. An outage of its database then blocks neither a rollback nor a change of
/// another component.
fn has_served_unchanged(state: &State, program: &AssignedProgram, sources: &impl AssignmentSources) -> bool {
    let (app, name) = (&program.component.app, &program.component.component);
    let Some(own) = state.revision(app, program.revision).and_then(|revision| sources.app(revision)) else { return false };
    let earlier = state.revisions(app).rev().filter(|other| other.number < program.revision);
    let with_same_code = earlier.filter(|other| other.component(name.as_str()).is_some_and(|found| found.digest == program.digest));
    let is_same =
        |other: &&Revision| sources.app(other).is_some_and(|other| other.spec.components.get(name) == own.spec.components.get(name));
    // For the first revision, `has_started` may read all instances of the app, so it comes last.
    with_same_code.filter(is_same).any(|other| has_started(state, other, name))
}

/// Whether `component` is known to have started in `revision`, which is no longer wanted. The first revision of an app counts as served
/// once any of its components is ready, so there only a ready instance of `component` is proof.
fn has_started(state: &State, revision: &Revision, component: &Name) -> bool {
    let is_first = first_served(state, &revision.app).is_some_and(|first| first.number == revision.number);
    let is_proof = |one: &Placement| {
        one.revision == revision.number && one.instance.component.component == *component && one.phase == PlacementPhase::Ready
    };
    revision.unserved.is_none() && (!is_first || state.placements_of(&revision.app).any(is_proof))
}

fn first_served<'a>(state: &'a State, app: &'a AppId) -> Option<&'a Revision> {
    state.revisions(app).find(|revision| revision.unserved.is_none())
}
