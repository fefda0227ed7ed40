//! Corrects the durations that are running when the clock of the leader is set. Times that only record history, and calendar
//! times such as schedules and expirations, stay as they are.

use model::id::Timestamp;

use crate::{
    applied::Applied,
    command::{ClockStep, PlacementPhase},
    record::RunPhase,
    state::State,
};

impl State {
    pub(super) fn follow_clock(&mut self, step: &ClockStep) -> Applied {
        let corrected = self.correct_releases(step) + self.correct_placements(step) + self.correct_cron_retries(step);
        Applied::ClockFollowed { changed: corrected > 0 }
    }

    /// The hold of a canary step, the trial and the watch.
    fn correct_releases(&mut self, step: &ClockStep) -> usize {
        let affected = self
            .apps()
            .filter(|app| app.release.as_ref().is_some_and(|release| release.is_gated() && step.correct(release.since) != release.since));
        let apps: Vec<_> = affected.map(|app| app.id.clone()).collect();
        for app in &apps {
            self.update_app(app, |record| record.release.iter_mut().for_each(|release| release.since = step.correct(release.since)));
        }
        apps.len()
    }

    /// The retry of a failed instance, the time that an instance is not ready, and the grace period of a preempted task.
    fn correct_placements(&mut self, step: &ClockStep) -> usize {
        let timed = self.placements().filter(|placement| placement.phase != PlacementPhase::Ready || !placement.should_run());
        let affected = timed.filter(|placement| step.correct(placement.since) != placement.since);
        let placements: Vec<_> = affected.map(|placement| (placement.id, placement.instance.component.app.clone())).collect();
        for (id, app) in &placements {
            if let Some(placement) = self.placements.get_mut(id) {
                placement.since = step.correct(placement.since);
            }
            self.update_app(app, |_| {});
        }
        placements.len()
    }

    fn correct_cron_retries(&mut self, step: &ClockStep) -> usize {
        let mut corrected = 0;
        for (id, timer) in &self.timers.clone() {
            let mut timer = timer.clone();
            let Some(run) = timer.run.as_mut().filter(|run| run.attempt > 0) else { continue };
            let RunPhase::Due(due) = run.phase else { continue };
            // After a step forward, a retry that is still in the future may have been set by the new clock.
            if step.millis < 0 || step.millis > 0 && due < step.at {
                run.phase = RunPhase::Due(Timestamp(due.0.saturating_add_signed(step.millis)));
                self.timers.insert_mut(id.clone(), timer);
                corrected += 1;
            }
        }
        corrected
    }
}
