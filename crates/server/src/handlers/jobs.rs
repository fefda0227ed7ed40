//! Jobs: read one, start a run, read its output, cancel it. They are listed, watched and deleted as apps are.

use std::{collections::BTreeSet, sync::Arc};

use api::{
    tasks::OutputOrder,
    v1::{AppView, CancelRequest, OutputRequest, RunOutput, RunQuery, RunRequest, RunView},
};
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, jobs, proposal::ChangeRequest};
use futures_util::future::join_all;
use model::id::{AppId, NodeId};
use state::{
    Applied,
    command::{CancelRun, Change},
};
use tokio::time::{Instant, sleep};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{AppPath, Json, JsonResponse, Query},
    limits::{RUN_OUTPUT_BYTES, RUN_OUTPUT_PAUSE, RUN_OUTPUT_WAIT},
    workers::worker_client::WorkerNode,
};

pub(crate) async fn read(State(context): State<Arc<ServerContext>>, AppPath(job): AppPath) -> Result<JsonResponse<AppView>, ApiError> {
    view(&context, &job).map(JsonResponse)
}

pub(crate) async fn run(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(job): AppPath,
    Query(RunQuery { attach }): Query<RunQuery>,
    Json(request): Json<RunRequest>,
) -> Result<JsonResponse<RunView>, ApiError> {
    let by = request.by.clone();
    let state = context.state();
    let start = jobs::start_run(&state, &job, request)?;
    let change = if attach { Change::StartAttachedRun(start) } else { Change::StartRun(start) };
    write(&context, &job, ChangeRequest::change(&caller, &by, clock::now(), change)).await
}

pub(crate) async fn cancel(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(job): AppPath,
    Json(CancelRequest { run, by }): Json<CancelRequest>,
) -> Result<JsonResponse<RunView>, ApiError> {
    view(&context, &job)?;
    let change = Change::CancelRun(CancelRun { job: job.clone(), run });
    write(&context, &job, ChangeRequest::change(&caller, &by, clock::now(), change)).await
}

pub(crate) async fn detach(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(job): AppPath,
    Json(CancelRequest { run, by }): Json<CancelRequest>,
) -> Result<JsonResponse<RunView>, ApiError> {
    let known = view(&context, &job)?.status.job.into_iter().flat_map(|status| status.runs).find(|known| known.number == run);
    let known = known.ok_or_else(|| ApiError::not_found(&format!("run {run} of job `{job}`")))?;
    if !known.is_attached || known.has_ended() {
        return Ok(JsonResponse(known));
    }
    write(&context, &job, ChangeRequest::change(&caller, &by, clock::now(), Change::DetachRun(CancelRun { job: job.clone(), run }))).await
}

/// Asks the nodes that have slots of the run. A slot ends only when its output is acknowledged, so none is missed; the leader records a lost one.
pub(crate) async fn output(
    State(context): State<Arc<ServerContext>>,
    AppPath(job): AppPath,
    Json(request): Json<OutputRequest>,
) -> Result<JsonResponse<RunOutput>, ApiError> {
    let (begin, mut order) = (Instant::now(), OutputOrder { job, request, bytes: 0 });
    loop {
        let state = context.state();
        let run = state.job(&order.job).and_then(|job| job.run(order.request.run));
        let nodes: BTreeSet<NodeId> = run.into_iter().flat_map(|run| run.bindings()).map(|binding| binding.node).collect();
        let workers: Vec<_> = nodes.into_iter().map(|id| WorkerNode { id, name: context.peers.name(id.0) }).collect();
        order.bytes = RUN_OUTPUT_BYTES / workers.len().max(1);
        let answers = join_all(workers.iter().map(|worker| context.worker_client.read_output(worker, &order))).await;
        let mut chunks = in_turns(answers.into_iter().flatten().map(|answer| answer.chunks));
        // Each node sends at least one chunk. What does not fit comes again.
        let mut bytes = 0;
        chunks.retain(|chunk| {
            bytes += chunk.data_base64.len();
            bytes <= 2 * RUN_OUTPUT_BYTES
        });
        if !chunks.is_empty() || begin.elapsed() >= RUN_OUTPUT_WAIT {
            // Only now: this server may not have had the run yet.
            run.ok_or_else(|| ApiError::not_found(&format!("run {} of job `{}`", order.request.run, order.job)))?;
            return Ok(JsonResponse(RunOutput { chunks }));
        }
        sleep(RUN_OUTPUT_PAUSE.max(begin.elapsed() / 4)).await;
    }
}

/// The chunks of each node keep their order, and the nodes take turns: a slow reader takes only the first chunks.
fn in_turns<T>(nodes: impl Iterator<Item = Vec<T>>) -> Vec<T> {
    let mut turns: Vec<_> = nodes.flat_map(|chunks| chunks.into_iter().enumerate()).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, chunk)| chunk).collect()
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

#[cfg(test)]
mod tests {
    #[test]
    fn the_output_of_one_node_does_not_starve_another() {
        assert_eq!(super::in_turns([vec!["a1", "a2", "a3"], vec![], vec!["c1", "c2"]].into_iter()), ["a1", "c1", "a2", "c2", "a3"]);
    }
}
