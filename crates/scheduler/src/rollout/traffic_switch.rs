//! Switches traffic to the wanted revision. When a route moves between apps, the old app serves it until the instances
//! of both are ready, and both switch in one step. If one rollout fails, the other fails too, and the old revisions
//! keep serving.

use model::id::Index;
use state::{
    AppRecord, Rollout,
    command::{PlanStep, ReleaseStep, Stage},
};

use super::AppPlanner;
use crate::{
    capacity::FreeCapacity,
    release::{Action, ReleasePlanner, is_ungated},
};

impl<'a> AppPlanner<'a> {
    /// The next step of the release, which may be the one that switches traffic to the wanted revision.
    pub(super) fn release_step(&self) -> Option<PlanStep> {
        let app = self.app;
        if self.state.is_job(app) {
            // A Job has no requests to try a revision with.
            let is_due = app.is_switching() && (app.serving.is_none() || !self.waits_for_runs() && self.all_ready(app.wanted));
            return is_due.then(|| PlanStep::Serve { app: app.id.clone(), revision: app.wanted });
        }
        let together: Vec<&'a AppRecord> = if app.is_switching() { self.coupled_apps().collect() } else { Vec::new() };
        let is_coupled = together.len() > 1;
        if is_coupled && is_ungated(self.state, app) {
            let is_ready =
                |app: &&'a AppRecord| app.is_switching() && is_ungated(self.state, app) && self.planner_for(app).all_ready(app.wanted);
            let revisions = together.iter().map(|app| (app.id.clone(), app.wanted)).collect();
            return together.iter().all(is_ready).then_some(PlanStep::ServeTogether { revisions });
        }
        // Without a serving revision there is nothing to protect, and requests wait for the first one.
        let is_ready = || app.serving.is_none() || self.all_ready(app.wanted);
        let step = match ReleasePlanner::new(self.state, self.observed, app, self.now).next(is_ready)? {
            // No watch follows: the other app has the route by then.
            Action::Serve | Action::Step(ReleaseStep::Watch) if is_coupled => {
                let message = format!("{} switches together with the apps that it exchanges a route with", app.wanted);
                ReleaseStep::Enter { stage: Stage::Ungated, preview: String::new(), message }
            }
            Action::Serve => return Some(PlanStep::Serve { app: app.id.clone(), revision: app.wanted }),
            Action::Step(step) => step,
        };
        let expected = app.release.as_ref().map_or(Index(0), |release| release.version);
        Some(PlanStep::Release { app: app.id.clone(), revision: app.wanted, expected, step })
    }

    /// The failure of an app that would have to switch in the same step.
    pub(super) fn coupled_failure(&self) -> Option<(String, String)> {
        if !self.app.is_switching() {
            return None;
        }
        self.coupled_apps().filter(|other| other.id != self.app.id).find_map(|other| match &other.rollout {
            Rollout::Failed { code, message } => {
                Some((code.clone(), format!("a route moves between it and `{}`, whose rollout failed: {message}", other.id)))
            }
            Rollout::Progressing | Rollout::Done => None,
        })
    }

    fn coupled_apps(&self) -> impl Iterator<Item = &'a AppRecord> + use<'a> {
        let state = self.state;
        state.apps_switching_with(&self.app.id).into_iter().filter_map(|id| state.app(&id))
    }

    /// The view of `app` before any step for it, so that all apps of a common switch come to the same result.
    pub(super) fn planner_for(&self, app: &'a AppRecord) -> AppPlanner<'a> {
        let mut planner = AppPlanner::new(self.state, self.observed, self.now, app);
        let running = self.state.placements_of(&app.id).filter(|placement| placement.should_run());
        planner.running = running.map(|placement| ((placement.revision, placement.instance.clone()), placement)).collect();
        planner.apply_resizes();
        planner.book_parked(&planner.targets(), &mut FreeCapacity::of(self.state, self.observed));
        planner
    }
}
