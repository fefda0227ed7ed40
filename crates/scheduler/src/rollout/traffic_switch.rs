//! Switches traffic to the wanted revision. When a route moves between apps, the old app serves it until the instances
//! of both are ready, and both switch in one step. If one rollout fails, the other fails too, and the old revisions
//! keep serving.

use state::{AppRecord, Rollout, command::PlanStep};

use super::AppPlanner;
use crate::capacity::FreeCapacity;

impl<'a> AppPlanner<'a> {
    /// The step that switches traffic to the wanted revision, once it is ready.
    pub(super) fn switch(&self) -> Option<PlanStep> {
        let app = self.app;
        if !is_switching(app) {
            return None;
        }
        let together: Vec<&'a AppRecord> = self.coupled_apps().collect();
        if together.len() > 1 {
            let is_ready = |app: &&'a AppRecord| is_switching(app) && self.planner_for(app).all_ready(app.wanted);
            let revisions = together.iter().map(|app| (app.id.clone(), app.wanted)).collect();
            return together.iter().all(is_ready).then_some(PlanStep::ServeTogether { revisions });
        }
        // Without a serving revision there is nothing to protect, and requests wait for the first one.
        let is_first = app.serving.is_none();
        (is_first || self.all_ready(app.wanted)).then(|| PlanStep::Serve { app: app.id.clone(), revision: app.wanted })
    }

    /// The failure of an app that would have to switch in the same step.
    pub(super) fn coupled_failure(&self) -> Option<(String, String)> {
        if !is_switching(self.app) {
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
    fn planner_for(&self, app: &'a AppRecord) -> AppPlanner<'a> {
        let mut planner = AppPlanner::new(self.state, self.observed, self.now, app);
        let running = self.state.placements_of(&app.id).filter(|placement| placement.should_run());
        planner.running = running.map(|placement| ((placement.revision, placement.instance.clone()), placement)).collect();
        planner.apply_resizes();
        planner.book_parked(&planner.targets(), &mut FreeCapacity::of(self.state, self.observed));
        planner
    }
}

fn is_switching(app: &AppRecord) -> bool {
    app.rollout == Rollout::Progressing && app.serving != Some(app.wanted) && !app.is_deleting
}
