//! The runs of a Job as the API and `why` show them.

use api::{
    time::Time,
    v1::{AppView, JobStatus, RolloutPhase, RunState, RunView, TaskFailureView, WaitCause, Waiting, WhyAnswer, WhyState, WhyStep},
};
use model::{
    id::{AppId, Timestamp},
    job::{TASK_COMPONENT, TaskFailure},
};
use scheduler::job_work::{Work, is_undecided};
use state::{
    AppRecord, State,
    command::RunOutcome,
    record::{JobRecord, Run, RunCause},
};

use crate::{cron, jobs};

/// `None` for an App. `waits` are those of its instances.
pub fn status(state: &State, app: &AppRecord, waits: &[Waiting], now: Timestamp) -> Option<JobStatus> {
    let (_, spec) = jobs::current(state, app)?;
    let (job, trigger) = (state.job(&app.id), spec.schedule.as_ref().map(|schedule| schedule.trigger()));
    let suspended = spec.suspend || state.is_drill();
    let after = job.map_or(now, |job| job.passed.max(now));
    let work = Work::of(state, app);
    let deciding = match work {
        Work::Done(run) => run,
        Work::UnderWay(run) => Some(run),
        Work::Open(run) => run.filter(|_| !is_undecided(state, app)),
    };
    Some(JobStatus {
        is_done: matches!(work, Work::Done(_)),
        deciding_run: deciding.map(|run| run.number),
        schedule: trigger.as_ref().map(ToString::to_string),
        next: trigger.filter(|_| !suspended).and_then(|trigger| cron::next_time(&[&trigger], after)).map(Time::from),
        suspended,
        runs: job.iter().flat_map(|job| job.runs.iter().rev().map(|run| run_view(state, app, job, run, waits))).collect(),
    })
}

fn run_view(state: &State, app: &AppRecord, job: &JobRecord, run: &Run, waits: &[Waiting]) -> RunView {
    let running = u32::try_from(run.bindings().count()).unwrap_or(u32::MAX);
    let open = if running == 0 { RunState::Waiting } else { RunState::Running };
    let (run_state, (message, waits_for)) = match (&run.outcome, run.ended_at) {
        (Some(RunOutcome::Succeeded), _) => (RunState::Succeeded, (String::new(), None)),
        (Some(RunOutcome::Failed(why)), Some(_)) => (RunState::Failed, (why.clone(), None)),
        (Some(RunOutcome::Cancelled(why)), Some(_)) => (RunState::Cancelled, (why.clone(), None)),
        (Some(RunOutcome::Failed(why)), None) => (open, (format!("the run fails when the running tasks have ended: {why}"), None)),
        (Some(RunOutcome::Cancelled(why)), None) => (open, (format!("it is being cancelled {why}"), None)),
        (None, _) => (open, wait(state, app, job, run, waits)),
    };
    let failure = run.failure.clone().map(|TaskFailure { index, attempt, exit_code, message }| TaskFailureView {
        task: index,
        attempt,
        exit_code,
        message,
    });
    RunView {
        number: run.number,
        index: run.index,
        revision: run.revision,
        state: run_state,
        started_by: match &run.cause {
            RunCause::Revision => "apply".to_owned(),
            RunCause::Schedule(_) => "schedule".to_owned(),
            RunCause::User(by) => by.clone(),
        },
        args: run.args.clone(),
        started_at: run.started_at.into(),
        ended_at: run.ended_at.map(Time::from),
        completions: run.completions,
        succeeded: run.succeeded,
        running,
        message,
        waits_for,
        failure,
        last_lines: run.output.last_lines.lines().map(str::to_owned).collect(),
        is_attached: run.output.is_attached,
        missing_output: run.output.missing.clone(),
    }
}

/// What keeps tasks of an open run from an instance.
fn wait(state: &State, app: &AppRecord, job: &JobRecord, run: &Run, waits: &[Waiting]) -> (String, Option<WaitCause>) {
    let earlier = job.open_runs().find(|other| app.serving == Some(other.revision) && other.revision != run.revision);
    let is_preparing = |wait: &&Waiting| wait.cause == Some(WaitCause::Preparation);
    let size = app.scaled_replicas(TASK_COMPONENT).unwrap_or_default();
    match (earlier, waits.iter().min_by_key(is_preparing)) {
        _ if run.waiting_slots().next().is_none() => (String::new(), None),
        _ if let Some(until) = run.postponed_until => {
            (format!("the next attempt starts at {}; the app has its Volume until then", api::time::Time::from(until)), None)
        }
        (Some(earlier), _) => (format!("{} takes over when run {} of {} has ended", run.revision, earlier.number, earlier.revision), None),
        (_, Some(wait)) => (wait.sentence(), wait.cause),
        _ if size < jobs::wanted_size(state, app) && !state.may_resize(&app.id.component(model::job::task_component()), size + 1) => {
            (format!("the quota of namespace `{}` limits parallel tasks to {size}", app.id.namespace), Some(WaitCause::Quota))
        }
        _ => ("tasks start when the leader has reached the worker of an instance".to_owned(), Some(WaitCause::Preparation)),
    }
}

/// Why a Job does or does not do its work; `None` for an App.
pub fn explain(subject: &str, app: &AppView) -> Option<WhyAnswer> {
    let (job, id, rollout) = (app.status.job.as_ref()?, app.id(), &app.status.rollout);
    let mut steps = Vec::new();
    if rollout.phase == RolloutPhase::Failed {
        let text = format!("{} cannot run: {}", app.status.wanted, rollout.message);
        let help = Some("fix the Job and apply it again".to_owned());
        steps.push(WhyStep { code: rollout.code.clone(), help, ..step("revision", WhyState::Blocks, text) });
    }
    let last = job.runs.iter().find(|run| run.has_ended());
    steps.extend(job.runs.iter().filter(|run| !run.has_ended()).chain(last).map(|run| run_step(&id, run)));
    let text = match (&job.schedule, job.next) {
        (Some(schedule), Some(next)) => format!("it runs at {schedule}; next at {next}"),
        _ if job.suspended => "it is suspended: only `shoal job run` starts a run".to_owned(),
        _ => "it runs once when its program or its inputs change, and `shoal job run` starts another run".to_owned(),
    };
    steps.push(step("schedule", WhyState::Passes, text));
    let blocking = steps.iter().find(|step| step.state == WhyState::Blocks);
    let verdict = format!("job {id}: {}", blocking.unwrap_or(&steps[0]).text);
    Some(WhyAnswer { subject: subject.to_owned(), verdict, works: blocking.is_none(), steps, component: None })
}

fn run_step(job: &AppId, run: &RunView) -> WhyStep {
    let lacks = run.waits_for.is_some_and(|cause| cause != WaitCause::Preparation);
    let state = match run.state {
        RunState::Failed => WhyState::Blocks,
        RunState::Waiting if lacks => WhyState::Blocks,
        RunState::Cancelled => WhyState::Warns,
        RunState::Waiting | RunState::Running if lacks || run.failure.is_some() => WhyState::Warns,
        RunState::Waiting | RunState::Running | RunState::Succeeded => WhyState::Passes,
    };
    let failure = run.failure.as_ref().filter(|_| run.state != RunState::Succeeded);
    let help = failure.map(|failure| {
        let command = format!("shoal job logs {} --run {} --task {}{}", job.name, run.number, failure.task, job.namespace.within());
        format!("attempt {} of task {} {}:   {command}", failure.attempt, failure.task, failure.message)
    });
    WhyStep { help, ..step("run", state, run.sentence()) }
}

fn step(name: &str, state: WhyState, text: String) -> WhyStep {
    WhyStep { name: name.to_owned(), state, text, code: None, help: None }
}
