//! Jobs and their runs as lists.

use api::v1::{AppView, JobStatus, RolloutPhase, RunView};
use model::id::AppId;

use crate::{
    failure::{Exit, Failure},
    output::{
        age,
        format::{Listing, values},
        objects::app_object,
        table::{Table, indented},
        views::TableShape,
    },
    run_watch,
    session::Session,
};

pub(crate) fn jobs(jobs: &[AppView], single: bool, shape: TableShape) -> Listing {
    let header = ["NAMESPACE", "NAME", "REVISION", "SCHEDULE", "NEXT", "LAST RUN", "TASKS", "AGE"];
    let skipped = usize::from(!shape.namespaces);
    let mut table = Table::new(header.into_iter().skip(skipped));
    for (app, job) in jobs.iter().filter_map(|app| Some((app, app.status.job.as_ref()?))) {
        let last = job.runs.first();
        let result = match last {
            _ if app.status.deleting => "deleting".to_owned(),
            _ if app.status.rollout.phase == RolloutPhase::Failed => format!("{} cannot run", app.status.wanted),
            Some(run) => format!("{} {}", run.number, run.state.word()),
            None => "-".to_owned(),
        };
        let cells = [
            app.metadata.namespace.to_string(),
            app.metadata.name.to_string(),
            app.status.wanted.to_string(),
            job.schedule.clone().unwrap_or_else(|| "-".to_owned()),
            next(job, shape),
            result,
            last.map_or_else(|| "-".to_owned(), tasks),
            age::age(app.status.created_at.0, shape.now),
        ];
        table.row(cells.into_iter().skip(skipped));
    }
    let names = jobs.iter().map(|app| format!("job/{}", app.metadata.name)).collect();
    Listing { table, objects: jobs.iter().map(app_object).collect(), names, single }
}

fn next(job: &JobStatus, shape: TableShape) -> String {
    match job.next {
        Some(next) => format!("in {}", age::age(shape.now, next.0)),
        None if job.suspended => "suspended".to_owned(),
        None => "-".to_owned(),
    }
}

fn tasks(run: &RunView) -> String {
    format!("{}/{}", run.succeeded, run.completions)
}

pub(super) fn runs(runs: &[RunView], shape: TableShape) -> Listing {
    let mut table = Table::new(["RUN", "REVISION", "STATE", "TASKS", "RUNNING", "AGE", "TOOK", "STARTED BY", "MESSAGE"]);
    for run in runs {
        table.row([
            run.number.to_string(),
            run.revision.to_string(),
            run.state.word().to_owned(),
            tasks(run),
            run.running.to_string(),
            age::age(run.started_at.0, shape.now),
            age::brief(run_watch::took(run, shape.now)),
            run.args.as_ref().map_or_else(|| run.started_by.clone(), |_| format!("{} (with arguments)", run.started_by)),
            run.message.clone(),
        ]);
    }
    Listing { table, objects: values(runs), names: runs.iter().map(|run| run.number.to_string()).collect(), single: false }
}

/// What `describe` shows of a Job beyond its app.
pub(crate) fn details(job: &JobStatus, shape: TableShape) -> String {
    let schedule = job.schedule.as_deref().unwrap_or("none");
    let next =
        job.next.map_or_else(|| if job.suspended { "; suspended".to_owned() } else { String::new() }, |next| format!("; next at {next}"));
    let runs = if job.runs.is_empty() { "  none".to_owned() } else { indented(&runs(&job.runs, shape).table.render(None)) };
    format!("Schedule: {schedule}{next}\n\nRuns:\n{runs}")
}

/// The run `number`, or the newest.
///
/// # Errors
/// It is not kept.
pub(super) async fn find_run(job: &AppId, number: Option<u64>, session: &Session) -> Result<RunView, Failure> {
    let mut runs = session.client().await?.job(job).await?.status.job.into_iter().flat_map(|status| status.runs);
    runs.find(|run| number.is_none_or(|number| run.number == number)).ok_or_else(|| {
        let (name, within) = (&job.name, session.namespace_flag(&job.namespace));
        match number {
            Some(number) => {
                let help = format!("`shoal job ls {name}{within}` lists its runs, and `shoal logs {name}{within}` has older lines");
                Failure::new(Exit::NotFound, format!("job {job} has no record of run {number}"), help)
            }
            None => Failure::new(Exit::NotFound, format!("job {job} has not run yet"), format!("shoal job run {name}{within}")),
        }
    })
}
