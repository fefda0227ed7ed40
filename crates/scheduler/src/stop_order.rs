//! The order in which components stop for good: a deleted or removed component runs until the callers that leave with it have stopped.
//!
//! Their open requests and their shutdown code may still call it. Components that link to each other stop together. Callers on silent
//! nodes are not waited for, so that a lost node cannot keep a component running.

use std::collections::{BTreeMap, BTreeSet};

use model::id::{ComponentId, RevisionNumber};
use state::{AppFeature, AppRecord, Placement, Revision, State, command::PlacementPhase};

use crate::observed_state::ObservedState;

/// The direct callers of each target.
struct Links<T>(BTreeMap<T, BTreeSet<T>>);

impl<T: Ord> Links<T> {
    fn new(callers_and_targets: impl IntoIterator<Item = (T, T)>) -> Self {
        let mut links: BTreeMap<T, BTreeSet<T>> = BTreeMap::new();
        for (caller, target) in callers_and_targets {
            links.entry(target).or_default().insert(caller);
        }
        Self(links)
    }

    /// `target`, and all that call it directly or through others.
    fn reaching<'a>(&'a self, target: &'a T) -> BTreeSet<&'a T> {
        let (mut found, mut open) = (BTreeSet::from([target]), vec![target]);
        while let Some(next) = open.pop() {
            open.extend(self.0.get(next).into_iter().flatten().filter(|caller| found.insert(caller)));
        }
        found
    }

    fn has_caller_outside_cycle(&self, target: &T) -> bool {
        self.reaching(target).into_iter().any(|caller| !self.reaching(caller).contains(target))
    }
}

/// The components of the deleted `app` that deleted components may still call.
pub(crate) fn called_by_deleted(state: &State, observed: &ObservedState, app: &AppRecord) -> BTreeSet<ComponentId> {
    let deleted = state.apps_with(AppFeature::Deleting).filter(|other| other.id.namespace == app.id.namespace);
    let mut called = still_called(state, observed, deleted.flat_map(|other| state.placements_of(&other.id)), |_| true);
    called.retain(|target| target.app == app.id);
    called
}

/// The components that `serving` lacks, and that instances of `leaving` or of a revision that has left before may still call.
pub(crate) fn called_by_retired(
    state: &State,
    observed: &ObservedState,
    leaving: RevisionNumber,
    serving: &Revision,
) -> BTreeSet<ComponentId> {
    let has_left = |one: &Placement| state.app(&serving.app).is_some_and(|app| app.is_retired(one.revision) && !app.is_standby(one));
    let callers = state.placements_of(&serving.app).filter(|placement| placement.revision == leaving || has_left(placement));
    still_called(state, observed, callers, |target| target.app == serving.app && serving.component(target.component.as_str()).is_none())
}

fn still_called<'a>(
    state: &'a State,
    observed: &ObservedState,
    callers: impl Iterator<Item = &'a Placement>,
    is_target: impl Fn(&ComponentId) -> bool,
) -> BTreeSet<ComponentId> {
    let live = callers.filter(|placement| {
        !observed.silent.contains(&placement.node)
            && !matches!(observed.phase(placement), PlacementPhase::Stopped | PlacementPhase::Failed { .. })
    });
    let callers: BTreeSet<_> = live.map(|placement| (&placement.instance.component, placement.revision)).collect();
    let links = callers.into_iter().flat_map(|(caller, number)| {
        let links = state.revision(&caller.app, number).into_iter().flat_map(|revision| revision.frozen.http_links());
        links.filter(|(name, _)| *name == caller.component).map(|(_, to)| (caller.clone(), to.of(&caller.app)))
    });
    let links = Links::new(links.filter(|(_, target)| is_target(target)));
    links.0.keys().filter(|target| links.has_caller_outside_cycle(target)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_waits_for_the_callers_that_it_does_not_call() {
        // `ab` is a link from `a` to `b`.
        for (links, waiting) in
            [("", ""), ("aa", ""), ("ab bc", "bc"), ("ab ba", ""), ("ab ba bc", "c"), ("ca ab ba", "ab"), ("ab bb", "b")]
        {
            let parsed = Links::new(links.split_whitespace().map(|link| (&link[..1], &link[1..])));
            let found: String = ["a", "b", "c"].into_iter().filter(|target| parsed.has_caller_outside_cycle(target)).collect();
            assert_eq!(found, waiting, "{links}");
        }
    }
}
