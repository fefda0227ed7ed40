//! Whether a Job still has to do the work of its wanted revision. The leader and `plan` ask it which runs a change
//! starts, and a release asks it whether its migration has succeeded.

use state::{AppRecord, State, command::RunOutcome, record::Run};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work<'a> {
    /// A run has succeeded, which may no longer be kept; or the Job has only lost its schedule.
    Done(Option<&'a Run>),
    UnderWay(&'a Run),
    /// With the last run that was meant to do it.
    Open(Option<&'a Run>),
}

impl<'a> Work<'a> {
    /// Goes back through the revisions, up to one that has done other work.
    pub fn of(state: &'a State, app: &AppRecord) -> Self {
        let (job, wanted) = (state.job(&app.id), state.revision(&app.id, app.wanted));
        let (mut runs, mut is_done, mut follows_same_work) = (Vec::new(), false, false);
        // A Volume that was created again under its name, or whose data was replaced, has not had the work of earlier runs.
        let volumes = wanted.into_iter().flat_map(|wanted| wanted.frozen.volumes().values());
        let data_since = volumes.filter_map(|name| state.volume_in(&app.id.namespace, name)).map(|volume| volume.bucket_since).max();
        let has_same_data = |run: &Run| data_since.is_none_or(|since| run.index > since);
        let last_success = job.and_then(|job| job.runs.iter().rfind(|run| run.outcome == Some(RunOutcome::Succeeded)));
        let is_record_void = last_success.is_some_and(|run| !has_same_data(run));
        for revision in state.revisions(&app.id).rev() {
            let Some(spec) = revision.frozen.job() else { break };
            if spec.schedule.is_some() {
                is_done |= follows_same_work && runs.is_empty();
                break;
            }
            // A run with other arguments does other work.
            let counts = |run: &&Run| run.revision == revision.number && run.args.is_none() && has_same_data(run);
            let mut own = job.into_iter().flat_map(|job| job.runs.iter().rev()).filter(counts);
            let is_recorded = !is_record_void && job.is_some_and(|job| job.done_revision == Some(revision.number));
            follows_same_work = wanted.is_some_and(|wanted| wanted.frozen.has_work_of(&revision.frozen));
            if follows_same_work {
                runs.extend(own);
                is_done |= is_recorded;
            } else if !spec.suspend || is_recorded || own.next().is_some() {
                break;
            }
        }
        // One that has not begun may be waiting for what the new revision corrects.
        let goes_on = |run: &&Run| run.outcome.is_none() && (run.has_begun() || run.revision == app.wanted);
        match runs.iter().copied().find(|run| run.outcome == Some(RunOutcome::Succeeded)) {
            None if !is_done => runs.iter().copied().find(goes_on).map_or(Self::Open(runs.first().copied()), Self::UnderWay),
            succeeded => Self::Done(succeeded),
        }
    }
}

/// Whether the leader has yet to start a run for the wanted revision, or to let it pass.
pub fn is_undecided(state: &State, app: &AppRecord) -> bool {
    state.job(&app.id).is_none_or(|job| app.wanted > job.passed_revision)
}
