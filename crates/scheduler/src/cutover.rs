//! A revision whose link writes to another Store than that of the serving one. The two share no data, so every write that the old one
//! acknowledges is missing in the new Store: requests must not alternate between them, nor return to the old one.

use model::{
    frozen::MovedLink,
    id::{Name, RevisionNumber},
};
use state::{AppRecord, State};

/// The links that the switch to the wanted revision moves. None for a Job, whose revisions never run together.
pub fn moved_links<'a>(state: &'a State, app: &AppRecord) -> impl Iterator<Item = MovedLink<'a>> + use<'a> {
    let frozen = |number| state.revision(&app.id, number).map(|revision| &revision.frozen);
    let serving = app.serving.filter(|_| app.is_switching() && !state.is_job(app)).and_then(frozen);
    serving.zip(frozen(app.wanted)).into_iter().flat_map(|(serving, wanted)| wanted.links_moved_since(serving))
}

/// Whether `component` has an instance of the serving revision.
pub fn is_running(state: &State, app: &AppRecord, component: &Name) -> bool {
    let mut placements = state.placements_of(&app.id);
    placements.any(|one| one.should_run() && Some(one.revision) == app.serving && one.instance.component.component == *component)
}

/// The components that were stopped for the move of their data.
pub(crate) fn stopped_writers<'a>(state: &'a State, app: &'a AppRecord) -> impl Iterator<Item = &'a Name> {
    // During a step the serving revision has a share of the requests, so a lost instance is replaced.
    let is_gated = app.release.as_ref().is_some_and(|release| release.is_gated());
    moved_links(state, app).map(|link| link.component).filter(move |component| !is_gated && !is_running(state, app, component))
}

/// Whether `revision` of `component` gets no instance. Both revisions have one scale, so the manifest that starts the new one would start it too.
pub(crate) fn stays_stopped(state: &State, app: &AppRecord, revision: RevisionNumber, component: &Name) -> bool {
    app.serving == Some(revision) && stopped_writers(state, app).any(|stopped| stopped == component)
}
