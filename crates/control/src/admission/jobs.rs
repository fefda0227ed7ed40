//! Admits Jobs and the runs that users ask for.

use api::v1::{ErrorDetail, RunRequest};
use model::{Code, app::App, id::AppId, limits::RUN_ARGS_BYTES_MAX, problem::Problem};
use state::{State, command::StartRun};

use crate::jobs;

/// E0443 if `app` would turn an App into a Job, or a Job into an App.
pub fn other_kind(state: &State, app: &App) -> Option<Problem> {
    let id = app.id();
    let is_job = state.is_job(state.app(&id)?);
    let (known, word) = if is_job { ("a Job", "job") } else { ("an App", "app") };
    (is_job != app.spec.job.is_some()).then(|| {
        let help = format!("choose another name, or first:   shoal delete {word} {}{}", id.name, id.namespace.within());
        Problem::new(Code::E0443, format!("`{id}` is {known}, and Apps and Jobs cannot have the same name")).at("metadata.name").help(help)
    })
}

/// E0402 for what is no Job.
pub fn unknown_job(state: &State, job: &AppId) -> ErrorDetail {
    match state.app(job) {
        Some(_) => {
            let help =
                format!("`shoal trigger {0}{1}` runs its cron trigger; `shoal job ls{1}` lists Jobs", job.name, job.namespace.within());
            ErrorDetail::new(Code::E0402, format!("`{job}` is an App, not a Job"), help)
        }
        None => ErrorDetail::not_found(&format!("job `{job}`")),
    }
}

/// The command for `request`. A Job exists only where every server reads it.
///
/// # Errors
/// E0402 for an unknown Job, E0408 for arguments that no guest can get.
pub fn start_run(state: &State, job: &AppId, request: RunRequest) -> Result<StartRun, ErrorDetail> {
    let (shape, _) = state.app(job).and_then(|app| jobs::current(state, app)).ok_or_else(|| unknown_job(state, job))?;
    let args = || request.args.iter().flatten();
    let bytes: usize = args().map(|argument| argument.len() + 1).sum();
    if bytes > RUN_ARGS_BYTES_MAX {
        let message = format!("the arguments for job `{job}` have {bytes} bytes, and the limit is {RUN_ARGS_BYTES_MAX}");
        return Err(ErrorDetail::new(Code::E0408, message, "put the data into a Store, and name its key"));
    }
    if args().any(|argument| argument.contains('\0')) {
        return Err(ErrorDetail::new(Code::E0408, format!("an argument for job `{job}` contains a NUL byte"), "remove it"));
    }
    Ok(StartRun { job: job.clone(), shape, args: request.args })
}
