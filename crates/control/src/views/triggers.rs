//! The cron triggers of an app as the API and `why` show them, and which one a request means.

use api::{
    time::Time,
    v1::{CronRunState, CronRunView, ErrorDetail, TriggerRequest, TriggerView, WhyAnswer, WhyState, WhyStep},
};
use model::{
    Code,
    cron::TimerId,
    id::{AppId, Name, Timestamp},
};
use state::{
    AppRecord, State,
    record::{CronRun, RunPhase},
};

use super::why::WhySubject;
use crate::cron;

pub fn list(state: &State, app: &AppRecord, now: Timestamp) -> Vec<TriggerView> {
    let view = |(id, triggers): (TimerId, Vec<_>)| {
        let timer = state.timer(&id);
        let next = cron::next_time(&triggers, timer.map_or(now, |timer| timer.passed.max(now))).filter(|_| !state.is_drill());
        TriggerView {
            component: id.component.component,
            path: id.path,
            schedules: triggers.iter().map(ToString::to_string).collect(),
            next: next.map(Time::from),
            runs: timer.iter().flat_map(|timer| timer.run.iter().chain(&timer.previous)).map(run_view).collect(),
        }
    };
    cron::triggers(state, app).into_iter().map(view).collect()
}

fn run_view(run: &CronRun) -> CronRunView {
    let state = match (run.phase, &run.failure) {
        (RunPhase::Due(_), _) => CronRunState::Waiting,
        (RunPhase::Running(_), _) => CronRunState::Running,
        (RunPhase::Ended(_), None) => CronRunState::Succeeded,
        (RunPhase::Ended(_), Some(_)) => CronRunState::Failed,
    };
    CronRunView { id: run.id, time: run.time.into(), by: run.by.clone(), state, attempts: run.attempt, failure: run.failure.clone() }
}

/// The one timer of `app` that fits `request`.
///
/// # Errors
/// E0402 for none, E0408 for several.
pub fn choose(state: &State, app: &AppRecord, request: &TriggerRequest) -> Result<TimerId, ErrorDetail> {
    let all: Vec<TimerId> = cron::triggers(state, app).into_keys().collect();
    let fits = |id: &&TimerId| {
        request.component.as_ref().is_none_or(|name| *name == id.component.component)
            && request.path.as_ref().is_none_or(|path| *path == id.path)
    };
    let commands: Vec<String> = all.iter().map(|id| command(&app.id, &id.component.component, &id.path)).collect();
    let help = format!("name one:   {}", commands.join("   or   "));
    match all.iter().filter(fits).collect::<Vec<_>>()[..] {
        [id] => Ok(id.clone()),
        [] if all.is_empty() => {
            let message = format!("app `{}` has no serving revision with a cron trigger", app.id);
            Err(ErrorDetail::new(Code::E0402, message, "add   triggers: {cron: {schedule: \"0 3 * * *\"}}   to a component"))
        }
        [] => Err(ErrorDetail::new(Code::E0402, format!("app `{}` has no such cron trigger", app.id), help)),
        _ => Err(ErrorDetail::new(Code::E0408, format!("app `{}` has several cron triggers", app.id), help)),
    }
}

fn command(app: &AppId, component: &Name, path: &str) -> String {
    format!("shoal trigger {}/{component} --path '{}'{}", app.name, path.replace('\'', "'\\''"), app.namespace.within())
}

/// Adds a step for each trigger of the subject.
pub fn explain(answer: &mut WhyAnswer, state: &State, WhySubject { app, component, .. }: &WhySubject, now: Timestamp) {
    let triggers = state.app(app).map(|record| list(state, record, now)).unwrap_or_default();
    for trigger in triggers.iter().filter(|trigger| component.as_ref().is_none_or(|name| *name == trigger.component)) {
        let next = trigger.next.map_or_else(|| "schedules do not run in a restore drill".to_owned(), |time| format!("next at {time}"));
        let runs = trigger.runs.iter().take(1 + usize::from(trigger.runs.first().is_some_and(is_open)));
        let is_failing = runs.clone().any(|run| run.failure.is_some());
        let said = runs.map(describe).chain([next]).collect::<Vec<_>>().join("; ");
        let called = format!("POST {} of {}", trigger.path, trigger.component);
        if is_failing && answer.works {
            answer.verdict = format!("{}; the cron trigger {called} fails", answer.verdict);
        }
        answer.steps.push(WhyStep {
            name: "cron".to_owned(),
            state: if is_failing { WhyState::Warns } else { WhyState::Passes },
            text: format!("{called} at {}: {said}", trigger.schedules.join(" and ")),
            code: None,
            help: is_failing
                .then(|| format!("fix the cause and run the trigger again:   {}", command(app, &trigger.component, &trigger.path))),
        });
    }
}

fn is_open(run: &CronRunView) -> bool {
    matches!(run.state, CronRunState::Waiting | CronRunState::Running)
}

fn describe(run: &CronRunView) -> String {
    let state = match run.state {
        CronRunState::Waiting => format!("waits for attempt {}", run.attempts + 1),
        CronRunState::Running => format!("is at attempt {}", run.attempts),
        CronRunState::Succeeded => "succeeded".to_owned(),
        CronRunState::Failed => format!("failed at attempt {}", run.attempts),
    };
    let failure = run.failure.as_ref().map(|failure| format!(" ({failure})")).unwrap_or_default();
    format!("the run of {} {state}{failure}", run.time)
}
