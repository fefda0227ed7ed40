//! Resolves the links whose target the serving revision lacks, for callers that are stopping or have no traffic yet.

use std::collections::BTreeSet;

use api::node::{AssignedProgram, PinnedLink};
use model::id::{Name, RevisionNumber};
use state::{AppRecord, Revision, State};

/// Depends on revisions only, because a change of another node's placements does not renew an assignment.
pub(super) fn of<'a>(state: &State, app: &AppRecord, callers: impl Iterator<Item = &'a AssignedProgram>) -> Vec<PinnedLink> {
    let Some(serving) = app.serving.and_then(|number| state.revision(&app.id, number)) else { return Vec::new() };
    let links = callers.flat_map(|caller| caller.links.values().map(|to| (caller.revision, to)));
    let lacking = links.filter(|(_, to)| to.app == app.id && serving.component(to.component.as_str()).is_none());
    let pinned = lacking.map(|(from, to)| PinnedLink {
        from,
        to: to.component.clone(),
        revision: last_served(state, serving, from, &to.component).unwrap_or(from),
    });
    pinned.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The last revision that has served `target` since `caller` was deployed. The calls of a retired revision have followed the traffic there.
fn last_served(state: &State, serving: &Revision, caller: RevisionNumber, target: &Name) -> Option<RevisionNumber> {
    let has_served = |one: &&Revision| one.number == serving.number || one.number < serving.number && one.unserved.is_none();
    let mut served = state.revisions(&serving.app).rev().filter(has_served);
    let has_target = |one: &Revision| one.component(target.as_str()).is_some();
    served.find(|one| has_target(one) || one.number <= caller).filter(|one| has_target(one)).map(|one| one.number)
}
