//! What `apply` does about the Jobs that it has written.

use std::time::Duration;

use api::v1::{AppView, ApplyAnswer, Effect, ObjectAnswer, Outcome as Written, RunRequest};
use tokio::time::Instant;

use crate::{
    failure::{Exit, Failure, Outcome},
    rollout_report,
    rollout_watch::{self, Deadline, ExpectedRollout, Goal},
    run_watch::{self, RunChoice},
    session::Session,
    verdict::Verdict,
};

/// Names the runs of an apply, and starts those that repeat a failed one, as an apply retries a failed rollout.
pub(crate) async fn start_runs(answer: &ApplyAnswer, session: &Session) -> Result<(), Failure> {
    for effect in answer.effects.iter().filter(|effect| effect.run_of().is_some()) {
        session.terminal.eprint(effect);
        if let Effect::RunRepeats { job } = effect {
            session.client().await?.start_run(job, &RunRequest { args: None, by: session.by() }).await?;
        }
    }
    Ok(())
}

/// Whether the Job runs on an apply, and no run of its work has succeeded yet.
pub(crate) fn is_unfinished(app: &AppView) -> bool {
    runs_on_apply(app) && app.status.job.as_ref().is_some_and(|job| !job.is_done)
}

fn runs_on_apply(app: &AppView) -> bool {
    app.status.job.as_ref().is_some_and(|job| job.schedule.is_none() && !job.suspended)
}

/// Waits for the run of the new revision, or until a Job that does not run now is known to start. Prints the result.
pub(crate) async fn wait(object: &ObjectAnswer, answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Outcome {
    let (job, revision, terminal) = (&object.app, object.revision, &session.terminal);
    let app = session.client().await?.job(job).await?;
    let Some(status) = &app.status.job else { return Ok(Exit::Done) };
    let deciding = status.deciding_run.filter(|_| app.status.wanted == revision);
    if runs_on_apply(&app) && (deciding.is_some() || !status.is_done) {
        let end =
            run_watch::until_ended(job, deciding.map_or(RunChoice::OfRevision(revision), RunChoice::Number), timeout, session).await?;
        end.print_failed_task(job, session).await;
        let is_old = object.outcome == Written::Unchanged || end.run.as_ref().is_some_and(|run| run.revision != revision);
        let is_earlier = end.exit == Exit::Done && is_old;
        terminal.print(end.line(job, terminal.out_color) + if is_earlier { "; `shoal job run` starts another run" } else { "" });
        end.next_command(job, session).iter().for_each(|command| terminal.hint(format!("next: {command}")));
        // The run of an earlier revision does not show that this one starts.
        if end.exit != Exit::Done || app.status.serving == Some(revision) || end.run.is_none_or(|run| run.revision == revision) {
            return Ok(end.exit);
        }
    }
    let resting = if status.suspended { "suspended" } else { "nothing to do" };
    let next = status.next.map_or_else(|| format!("{resting}: only `shoal job run` starts a run"), |next| format!("next run at {next}"));
    if let Some(open) = status.runs.iter().find(|run| !run.has_ended() && app.status.serving == Some(run.revision)) {
        let turn = if open.revision == revision { String::new() } else { format!("; it takes over when run {} has ended", open.number) };
        terminal.print(format!("{job} {revision}: {next}{turn}"));
        return Ok(Exit::Done);
    }
    let expected = ExpectedRollout { app: job.clone(), revision, min_index: answer.index, since: Instant::now(), goal: Goal::Switch };
    let ended = rollout_watch::until_verdict(session, &expected, &Deadline::after(timeout)).await?;
    let sentence = match &ended.verdict {
        Verdict::Done { .. } => format!("{job} {revision}: {next}"),
        verdict => verdict.sentence(job, revision, ended.took),
    };
    rollout_report::print(&ended, &sentence, session).await;
    Ok(ended.verdict.exit())
}
