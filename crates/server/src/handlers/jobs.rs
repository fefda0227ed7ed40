//! Jobs: read one, start a run, cancel one. They are listed, watched and deleted as apps are.

use std::sync::Arc;

use api::v1::{AppView, CancelRequest, RunRequest, RunView};
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, jobs, proposal::ChangeRequest};
use model::id::AppId;
use state::{
    Applied,
    command::{CancelRun, Change},
};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{AppPath, Json, JsonResponse},
};

pub(crate) async fn read(State(context): State<Arc<ServerContext>>, AppPath(job): AppPath) -> Result<JsonResponse<AppView>, ApiError> {
    view(&context, &job).map(JsonResponse)
}

pub(crate) async fn run(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(job): AppPath,
    Json(request): Json<RunRequest>,
) -> Result<JsonResponse<RunView>, ApiError> {
    let by = request.by.clone();
    let change = Change::StartRun(jobs::start_run(&context.state(), &job, request)?);
    write(&context, &job, ChangeRequest::change(&caller, &by, clock::now(), change)).await
}

pub(crate) async fn cancel(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(job): AppPath,
    Json(CancelRequest { run, by }): Json<CancelRequest>,
) -> Result<JsonResponse<RunView>, ApiError> {
    // Without a Job an older server may be among the others, and could not read the command.
    view(&context, &job)?;
    let change = Change::CancelRun(CancelRun { job: job.clone(), run });
    write(&context, &job, ChangeRequest::change(&caller, &by, clock::now(), change)).await
}

async fn write(context: &ServerContext, job: &AppId, request: ChangeRequest) -> Result<JsonResponse<RunView>, ApiError> {
    let written = context.write_queue.write(request).await?;
    let mut runs = view(context, job)?.status.job.into_iter().flat_map(|status| status.runs);
    let run = runs.find(|run| written.applied.first() == Some(&Applied::RunChanged { run: run.number }));
    run.map(JsonResponse).ok_or_else(|| ApiError::not_found(&format!("the run of job `{job}`")))
}

fn view(context: &ServerContext, job: &AppId) -> Result<AppView, ApiError> {
    let state_view = context.state_view();
    state_view.app(job).filter(|app| app.status.job.is_some()).ok_or_else(|| jobs::unknown_job(&state_view.state, job).into())
}
