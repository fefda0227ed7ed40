//! Writes and reads the runs of Jobs. Owns the rules that no time and no revision runs twice, that a slot has one instance, and that
//! progress only grows.

use model::{
    frozen::ScaleV1,
    id::{AppId, Index, Name, Timestamp},
    job::TaskFailure,
};

use crate::{
    applied::Applied,
    command::{AdvanceJobs, CancelRun, JobStep, RunOutcome, RunShape, StartRun, UserCommand},
    event::EventKind,
    limits::{FAILED_RUNS_KEPT, OPEN_RUNS_MAX, RECENT_RUN_MILLIS, RECENT_RUNS_KEPT, SUCCEEDED_RUNS_KEPT, truncated},
    record::{AppRecord, Binding, JobRecord, Rollout, Run, RunCause, Slot},
    refused::Refused,
    state::State,
};

impl State {
    /// `None` for an App, and for a Job that the leader has not seen yet.
    pub fn job(&self, id: &AppId) -> Option<&JobRecord> {
        self.jobs.get(id)
    }

    /// Reads the manifest, so `apply` must not call it.
    pub fn is_job(&self, app: &AppRecord) -> bool {
        self.revision(&app.id, app.wanted).is_some_and(|revision| revision.frozen.job().is_some())
    }

    /// Whether `component` has one instance although its size is 0. An idle service keeps one for the next request. A Job has one only to show that
    /// a new revision starts: without a run it holds nothing.
    pub fn keeps_idle_instance(&self, app: &AppRecord, component: &Name) -> bool {
        matches!(app.scale.get(component), Some(ScaleV1::Auto { min: 0, .. }))
            && (app.rollout == Rollout::Progressing || self.job(&app.id).is_none())
    }

    pub fn jobs(&self) -> impl Iterator<Item = (&AppId, &JobRecord)> {
        self.jobs.iter()
    }

    pub(super) fn start_run(
        &mut self,
        user: &UserCommand,
        StartRun { job: id, shape, args }: &StartRun,
        is_attached: bool,
    ) -> Result<Applied, Refused> {
        self.app(id).ok_or_else(|| Refused::UnknownApp { app: id.clone() })?;
        self.refuse_deleting(id)?;
        let mut job = self.job(id).cloned().unwrap_or_default();
        let run = open_run(&mut job, *shape, RunCause::User(truncated(&user.by)), user.at, self.index);
        let run = run.ok_or_else(|| Refused::TooManyRuns { job: id.clone(), open: OPEN_RUNS_MAX })?;
        run.args.clone_from(args);
        run.output.is_attached = is_attached;
        let run = run.number;
        self.jobs.insert_mut(id.clone(), job);
        Ok(Applied::RunChanged { run })
    }

    /// A run that has ended stays as it is.
    pub(super) fn cancel_run(&mut self, user: &UserCommand, CancelRun { job, run }: &CancelRun) -> Result<Applied, Refused> {
        self.job(job).and_then(|record| record.run(*run)).ok_or_else(|| Refused::UnknownRun { job: job.clone(), run: *run })?;
        let outcome = RunOutcome::Cancelled(format!("by {}", user.by));
        self.advance_job(user.at, job, &JobStep::Stop { run: *run, outcome, failure: None });
        Ok(Applied::RunChanged { run: *run })
    }

    pub(super) fn detach_run(&mut self, CancelRun { job, run }: &CancelRun) -> Result<Applied, Refused> {
        let record = self.jobs.get_mut(job).and_then(|record| record.runs.iter_mut().find(|known| known.number == *run));
        record.ok_or_else(|| Refused::UnknownRun { job: job.clone(), run: *run })?.output.is_attached = false;
        Ok(Applied::RunChanged { run: *run })
    }

    pub(super) fn advance_jobs(&mut self, AdvanceJobs { at, steps }: &AdvanceJobs) -> Applied {
        Applied::JobsAdvanced { done: steps.iter().map(|(job, step)| u32::from(self.advance_job(*at, job, step))).sum() }
    }

    /// Returns false if `step` does not fit.
    fn advance_job(&mut self, at: Timestamp, id: &AppId, step: &JobStep) -> bool {
        if matches!(step, JobStep::Arm { .. }) && self.app(id).is_some() && self.job(id).is_none() {
            self.jobs.insert_mut(id.clone(), JobRecord { passed: at, ..JobRecord::default() });
        }
        let Some(job) = self.jobs.get_mut(id) else { return false };
        if advance(job, step, at, self.index).is_none() {
            return false;
        }
        let mut events = match step {
            JobStep::Skip { reason, .. } => vec![(EventKind::CronSkipped, format!("a run was skipped: {reason}"))],
            JobStep::Release { run, lost: Some(why), .. } => vec![(EventKind::TaskInterrupted, format!("run {run}: {why}"))],
            _ => Vec::new(),
        };
        if matches!(step, JobStep::Release { .. } | JobStep::Stop { .. }) {
            events.extend(job.runs.iter_mut().filter_map(|run| end_if_over(run, at)));
            prune(job, at);
        }
        for (kind, message) in events {
            self.record_event(at, kind, Some(id), format!("job/{id}"), truncated(&message));
        }
        true
    }

    /// After entries were lost, what has run since is unknown. So open runs fail, and nothing is caught up.
    pub(super) fn interrupt_jobs(&mut self, at: Timestamp) {
        for (id, job) in &self.jobs.clone() {
            let passed_revision = self.app(id).map_or(job.passed_revision, |app| app.newest);
            let mut job = JobRecord { schedule: String::new(), passed_revision, ..job.clone() };
            for run in job.runs.iter_mut().filter(|run| run.ended_at.is_none()) {
                run.slots.clear();
                run.outcome = Some(RunOutcome::Failed("the cluster was recovered or restored; more of its tasks may have run".to_owned()));
                (run.ended_at, run.postponed_until) = (Some(at), None);
            }
            self.jobs.insert_mut(id.clone(), job);
        }
    }
}

/// `None`, with `job` unchanged, if `step` does not fit.
fn advance(job: &mut JobRecord, step: &JobStep, at: Timestamp, index: Index) -> Option<()> {
    match step {
        JobStep::Arm { schedule } if *schedule == job.schedule => {}
        JobStep::Arm { schedule } => (job.schedule, job.passed) = (schedule.clone(), job.passed.max(at)),
        JobStep::Fire { time, shape } if *time > job.passed => {
            open_run(job, *shape, RunCause::Schedule(*time), at, index)?;
            job.passed = *time;
        }
        JobStep::Skip { until, .. } if *until > job.passed => job.passed = *until,
        JobStep::RunRevision { shape } if shape.revision > job.passed_revision => {
            open_run(job, *shape, RunCause::Revision, at, index)?;
            job.passed_revision = shape.revision;
        }
        &JobStep::Bind { run, slot, node, placement, process } if job.bindings().all(|other| other.placement != placement) => {
            let run = find_open(job, run).filter(|run| run.waiting_slots().any(|tasks| tasks.first == slot))?;
            run.slots[slot as usize].binding = Some(Binding { id: index, node, placement, process });
        }
        JobStep::Progress { run, slot, binding, done, failures, failure } => {
            let run = find_open(job, *run)?;
            let count = run.slots().nth(*slot as usize)?.0.count();
            let slot = find_bound(run, *slot, *binding).filter(|slot| (*done, *failures) > (slot.done, slot.failures) && *done <= count)?;
            let more = done - slot.done;
            (slot.done, slot.failures) = (*done, *failures);
            run.succeeded += more;
            if run.outcome.is_none() && failure.is_some() {
                run.failure = failure.as_ref().map(shortened);
            }
        }
        JobStep::Release { run, slot, binding, .. } => find_bound(find_open(job, *run)?, *slot, *binding)?.binding = None,
        JobStep::Stop { run, outcome, failure } => {
            let run = find_open(job, *run)?;
            run.outcome = Some(match (&run.outcome, outcome) {
                (None, RunOutcome::Failed(why)) => RunOutcome::Failed(truncated(why)),
                // A failed run lets its tasks finish, unless it is cancelled.
                (None | Some(RunOutcome::Failed(_)), RunOutcome::Cancelled(why)) => RunOutcome::Cancelled(truncated(why)),
                _ => return None,
            });
            run.failure = failure.as_ref().map(shortened).or(run.failure.take());
        }
        &JobStep::PassRevision { revision, is_done } => {
            job.passed_revision = job.passed_revision.max(revision);
            job.done_revision = job.done_revision.max(is_done.then_some(revision));
        }
        JobStep::KeepLines { run, lines } => find_open(job, *run).filter(|run| run.outcome.is_none())?.output.last_lines = truncated(lines),
        JobStep::LoseOutput { run, what, detaches } => {
            let output = &mut find_open(job, *run)?.output;
            output.is_attached &= !detaches;
            output.missing = Some(truncated(&output.missing.iter().chain([what]).cloned().collect::<Vec<_>>().join("; ")));
        }
        JobStep::Postpone { run, until } => find_open(job, *run)?.postponed_until = *until,
        JobStep::Fire { .. } | JobStep::Skip { .. } | JobStep::RunRevision { .. } | JobStep::Bind { .. } => return None,
    }
    Some(())
}

/// `None` if too many are open.
fn open_run(job: &mut JobRecord, shape: RunShape, cause: RunCause, at: Timestamp, index: Index) -> Option<&mut Run> {
    if job.open_runs().count() >= OPEN_RUNS_MAX {
        return None;
    }
    job.newest += 1;
    let RunShape { revision, completions, parallelism } = shape;
    job.runs.push(Run {
        number: job.newest,
        index,
        revision,
        cause,
        args: None,
        started_at: at,
        completions,
        succeeded: 0,
        slots: vec![Slot::default(); parallelism.min(completions) as usize],
        failure: None,
        outcome: None,
        ended_at: None,
        output: Default::default(),
        postponed_until: None,
    });
    job.runs.last_mut()
}

fn find_open(job: &mut JobRecord, number: u64) -> Option<&mut Run> {
    job.runs.iter_mut().find(|run| run.number == number && run.ended_at.is_none())
}

fn find_bound(run: &mut Run, slot: u32, binding: Index) -> Option<&mut Slot> {
    run.slots.get_mut(slot as usize).filter(|slot| slot.binding.is_some_and(|known| known.id == binding))
}

fn shortened(failure: &TaskFailure) -> TaskFailure {
    TaskFailure { message: truncated(&failure.message), ..failure.clone() }
}

/// Ends a run in which nothing runs or waits. Returns its event.
fn end_if_over(run: &mut Run, at: Timestamp) -> Option<(EventKind, String)> {
    if run.ended_at.is_some() || run.bindings().next().is_some() || run.waiting_slots().next().is_some() {
        return None;
    }
    (run.ended_at, run.slots, run.postponed_until) = (Some(at), Vec::new(), None);
    match run.outcome.get_or_insert(RunOutcome::Succeeded) {
        RunOutcome::Succeeded => None,
        RunOutcome::Failed(why) => Some((EventKind::RunFailed, format!("run {} failed: {why}", run.number))),
        RunOutcome::Cancelled(why) => Some((EventKind::RunCancelled, format!("run {} was cancelled {why}", run.number))),
    }
}

fn prune(job: &mut JobRecord, at: Timestamp) {
    let (mut succeeded, mut failed) = (0, 0);
    // It says whether the revision has done its work; runs with other arguments do not.
    let deciding = job.runs.iter().rfind(|run| run.args.is_none()).map(|run| run.number);
    job.runs.reverse();
    job.runs.retain(|run| {
        let Some(ended_at) = run.ended_at else { return true };
        let is_success = run.outcome == Some(RunOutcome::Succeeded);
        *(if is_success { &mut succeeded } else { &mut failed }) += 1;
        let is_recent = at.millis_since(ended_at) < RECENT_RUN_MILLIS && succeeded + failed <= RECENT_RUNS_KEPT;
        is_recent || deciding == Some(run.number) || if is_success { succeeded <= SUCCEEDED_RUNS_KEPT } else { failed <= FAILED_RUNS_KEPT }
    });
    job.runs.reverse();
}
