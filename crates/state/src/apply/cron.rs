//! Writes and reads timers. Owns the rule that no time runs twice: `passed` only grows, and an attempt begins once.

use model::{
    cron::TimerId,
    id::{Index, Timestamp},
};

use crate::{
    applied::Applied,
    command::{AdvanceTimer, TimerStep, UserCommand},
    event::EventKind,
    limits::truncated,
    record::{CronRun, RunPhase, Timer},
    refused::Refused,
    state::State,
};

impl State {
    pub fn timer(&self, id: &TimerId) -> Option<&Timer> {
        self.timers.get(id)
    }

    pub fn timers(&self) -> impl Iterator<Item = (&TimerId, &Timer)> {
        self.timers.iter()
    }

    pub(super) fn advance_timer(&mut self, AdvanceTimer { timer: id, at, step }: &AdvanceTimer) -> Applied {
        let known = self.timer(id).cloned().or_else(|| matches!(step, TimerStep::Arm { .. }).then(|| unarmed(*at)));
        let Some(timer) = known.and_then(|timer| advanced(timer, step, *at, self.index)) else {
            return Applied::TimerAdvanced { is_done: false };
        };
        let event = match step {
            TimerStep::Skip { reason, .. } => Some((EventKind::CronSkipped, format!("POST {} was skipped: {reason}", id.path))),
            TimerStep::End { attempt, failure: Some(failure), retry_at: None, .. } => {
                Some((EventKind::CronFailed, format!("POST {} failed at attempt {attempt}: {failure}", id.path)))
            }
            _ => None,
        };
        if let Some((kind, message)) = event {
            self.record_event(*at, kind, Some(&id.component.app), format!("component/{}", id.component), truncated(&message));
        }
        match step {
            TimerStep::Forget => drop(self.timers.remove_mut(id)),
            _ => self.timers.insert_mut(id.clone(), timer),
        }
        Applied::TimerAdvanced { is_done: true }
    }

    /// Opens a run outside the schedule. The timer of a new revision may not be armed yet.
    pub(super) fn trigger(&mut self, user: &UserCommand, id: &TimerId) -> Result<Applied, Refused> {
        let app = &id.component.app;
        self.app(app).ok_or_else(|| Refused::UnknownApp { app: app.clone() })?;
        let mut timer = self.timer(id).cloned().unwrap_or_else(|| unarmed(user.at));
        if timer.open_run().is_some() {
            return Err(Refused::RunOpen { timer: id.clone() });
        }
        open_run(&mut timer, self.index, user.at, Some(truncated(&user.by)));
        self.timers.insert_mut(id.clone(), timer);
        Ok(Applied::Triggered { run: self.index })
    }

    /// After entries were lost, what has run since is unknown. So open runs end, and no missed time is caught up.
    pub(super) fn disarm_timers(&mut self, at: Timestamp) {
        for (id, timer) in &self.timers.clone() {
            let failure = Some("the cluster was recovered or restored; it may have run".to_owned());
            let ended = timer.open_run().map(|run| CronRun { phase: RunPhase::Ended(at), failure, ..run.clone() });
            self.timers.insert_mut(id.clone(), Timer { schedules: String::new(), run: ended.or(timer.run.clone()), ..timer.clone() });
        }
    }
}

fn unarmed(passed: Timestamp) -> Timer {
    Timer { schedules: String::new(), passed, run: None, previous: None }
}

fn open_run(timer: &mut Timer, id: Index, time: Timestamp, by: Option<String>) {
    // Due on every clock.
    timer.previous = timer.run.replace(CronRun { id, time, by, attempt: 0, phase: RunPhase::Due(Timestamp(0)), failure: None });
}

/// `None` if `step` does not fit.
fn advanced(mut timer: Timer, step: &TimerStep, at: Timestamp, index: Index) -> Option<Timer> {
    let open = timer.open_run().map(|run| (run.id, run.attempt, matches!(run.phase, RunPhase::Due(_))));
    match step {
        TimerStep::Arm { schedules } if *schedules != timer.schedules => {
            (timer.schedules, timer.passed) = (schedules.clone(), timer.passed.max(at));
        }
        TimerStep::Fire { time } if *time > timer.passed && open.is_none() => {
            timer.passed = *time;
            open_run(&mut timer, index, *time, None);
        }
        TimerStep::Skip { until, .. } if *until > timer.passed => timer.passed = *until,
        TimerStep::Begin { run, attempt, node } if open == Some((*run, attempt.checked_sub(1)?, true)) => {
            let run = timer.run.as_mut()?;
            (run.attempt, run.phase) = (*attempt, RunPhase::Running(*node));
        }
        // A run that waits can be given up, and an attempt has one result.
        TimerStep::End { run, attempt, failure, retry_at }
            if open == Some((*run, *attempt, false)) || open == Some((*run, *attempt, true)) && retry_at.is_none() =>
        {
            let run = timer.run.as_mut()?;
            (run.failure, run.phase) = (failure.as_deref().map(truncated), retry_at.map_or(RunPhase::Ended(at), RunPhase::Due));
        }
        TimerStep::Forget if timer.schedules.is_empty() && open.is_none() => {}
        _ => return None,
    }
    Some(timer)
}
