//! Records which components have started. See docs/design/lifecycle.md.

use std::collections::BTreeSet;

use model::id::{AppId, ComponentId, Name, RevisionNumber};

use crate::{
    command::PlacementPhase,
    record::{AppRecord, Revision, Rollout},
    replay::Rule,
    state::State,
};

/// How far the rollouts of an app have come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RolloutPoint {
    serving: Option<RevisionNumber>,
    wanted: RevisionNumber,
    is_done: bool,
}

impl RolloutPoint {
    pub(super) fn of(record: &AppRecord) -> Self {
        Self { serving: record.serving, wanted: record.wanted, is_done: record.rollout == Rollout::Done }
    }
}

impl State {
    /// Whether `component` has ever started in `revision`, while that revision had the traffic.
    pub fn has_started(&self, revision: &Revision, component: &Name) -> bool {
        if self.follows(Rule::RecordedStarts) { revision.started.contains(component) } else { self.has_inferred_start(revision, component) }
    }

    /// Records the ready components when the traffic switches, a rollout ends, or another revision is deployed. A rollback withdraws the
    /// record of its revision, so that a retry is checked again.
    pub(super) fn follow_rollout(&mut self, app: &AppId, before: RolloutPoint) {
        let Some(now) = self.apps.get(app).map(RolloutPoint::of).filter(|now| *now != before && self.follows(Rule::RecordedStarts)) else {
            return;
        };
        let rolled_back = before.serving.filter(|_| now.serving < before.serving);
        if let Some(revision) = rolled_back.and_then(|number| self.revisions.get_mut(&(app.clone(), number))) {
            revision.started.clear();
        }
        let ready = self.placements_of(app).filter(|one| Some(one.revision) == now.serving && one.phase == PlacementPhase::Ready);
        let ready: BTreeSet<_> = ready.map(|one| (one.revision, one.instance.component.component.clone())).collect();
        ready.into_iter().for_each(|(revision, component)| self.record_start(app, revision, component));
    }

    /// Records an instance that has become ready, unless the rollout of its revision is in progress: every instance of a rollout is checked.
    pub(super) fn follow_ready_instance(&mut self, component: &ComponentId, revision: RevisionNumber) {
        let Some(now) = self.apps.get(&component.app).map(RolloutPoint::of).filter(|_| self.follows(Rule::RecordedStarts)) else { return };
        if now.serving == Some(revision) && (now.is_done || now.wanted != revision) {
            self.record_start(&component.app, revision, component.component.clone());
        }
    }

    fn record_start(&mut self, app: &AppId, number: RevisionNumber, component: Name) {
        // A write would send the app to its workers again.
        if self.revision(app, number).is_some_and(|revision| !revision.started.contains(&component)) {
            self.revisions.get_mut(&(app.clone(), number)).expect("it was just read").started.insert(component);
        }
    }
}
