//! Decides which programs must show that they start before their instances are ready. See docs/design/lifecycle.md.

use std::sync::Arc;

use model::{app::App, id::Name};
use state::{Revision, State};

/// A component is checked until it has started, in `revision` or unchanged in an earlier revision. An outage of its database then blocks
/// neither a restart, nor a rollback, nor a change of another component.
pub(super) fn is_required(state: &State, revision: &Revision, name: &Name, parse: impl Fn(&Revision) -> Option<Arc<App>>) -> bool {
    let digest = |revision: &Revision| revision.component(name.as_str()).map(|component| component.digest);
    let is_unchanged = |other: &Revision| {
        parse(revision).zip(parse(other)).is_some_and(|(own, other)| own.spec.components.get(name) == other.spec.components.get(name))
    };
    let candidates =
        state.revisions(&revision.app).rev().filter(|other| other.number <= revision.number && digest(other) == digest(revision));
    !candidates.filter(|other| state.has_started(other, name)).any(|other| other.number == revision.number || is_unchanged(other))
}
