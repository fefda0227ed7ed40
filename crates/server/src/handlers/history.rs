//! Checks that a worker and this server share one history. `control::views::history` decides.

use std::{sync::Arc, time::Duration};

use api::{
    load::StaleWorker,
    node::{HISTORY_LOST, Report, WorkerQuery},
};
use axum::extract::State;
use control::views::history::{Verdict, is_same_process, question_for_leader, verdict};
use model::{
    Code,
    history::LogPosition,
    id::{Index, NodeId},
    problem::chain,
};
use tokio::time::timeout;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{Json, JsonResponse},
    raft::replica::Replica,
};

/// `POST` [`LogPosition`] to the leader, by a server; answers whether the history of the cluster contains it.
pub(crate) const PATH: &str = "/peer/v1/history";

/// How long a server waits for entries that a worker has received from another server: a round trip between regions.
const LAG_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long it then waits for the leader. The sum is below the 5 s after which a worker gives up a request.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(3);

/// Checks that this server may serve the worker of `node`, which is at the position `held`.
pub(super) async fn check(context: &ServerContext, node: NodeId, held: Option<LogPosition>) -> Result<(), ApiError> {
    to_result(node, judge(context, node, held).await)
}

/// As [`check`] for a stream of a worker of release 0.3, which holds the index `held`. Returns that index if its history is lost.
pub(super) async fn check_older(context: &ServerContext, node: NodeId, held: Option<Index>) -> Result<Option<Index>, ApiError> {
    match judge(context, node, held.map(|index| LogPosition { timeline: None, index })).await {
        // The worker will accept whatever this server sends, like a new worker.
        Verdict::Lost => check(context, node, None).await.map(|()| held),
        verdict => to_result(node, verdict).map(|()| None),
    }
}

/// As [`check`] for a report. Also refuses a worker that cannot discard a lost history, until it restarts.
pub(super) async fn check_report(context: &ServerContext, worker: WorkerQuery, report: &Report, held: LogPosition) -> Result<(), ApiError> {
    let node = report.node;
    let sender = StaleWorker { pid: report.pid, sequence: report.sequence, generation: report.generation.0 };
    let is_known_stale = context.live.stale_worker(node).is_some_and(|known| is_same_process(known, sender));
    let verdict = if is_known_stale { Verdict::Lost } else { judge(context, node, Some(held)).await };
    if verdict != Verdict::Refuse && context.state().node(node).is_some() {
        context.live.set_stale_worker(node, (verdict == Verdict::Lost && worker.process.is_none()).then_some(sender));
    }
    to_result(node, verdict)
}

async fn judge(context: &ServerContext, node: NodeId, held: Option<LogPosition>) -> Verdict {
    match held {
        Some(held) => {
            let mut applied = context.replica.consensus.applied_index();
            let _ = timeout(LAG_WAIT_MAX, applied.wait_for(|applied| *applied >= held.index.0)).await;
        }
        // A new local worker knows no other server, and must start without a majority too.
        None if node == context.replica.node => return Verdict::Serve,
        None => {}
    }
    let Some(asked) = question_for_leader(&context.state(), held) else { return Verdict::Serve };
    let answer = timeout(LEADER_WAIT_MAX, ask_leader(context, asked)).await;
    verdict(held, answer.ok().and_then(Result::ok))
}

fn to_result(node: NodeId, verdict: Verdict) -> Result<(), ApiError> {
    match verdict {
        Verdict::Serve => Ok(()),
        Verdict::Refuse => Err(ApiError::no_leader("the server that was asked is not known to be up to date")),
        Verdict::Lost => {
            let message = format!("{node} has followed log entries that the cluster has lost");
            Err(ApiError::new(Code::E0403, message, "").status(HISTORY_LOST))
        }
    }
}

pub(crate) async fn contains(
    State(context): State<Arc<ServerContext>>,
    Json(position): Json<LogPosition>,
) -> Result<JsonResponse<bool>, ApiError> {
    answer_as_leader(&context.replica, position).await.map(JsonResponse)
}

/// A read barrier on a follower would not be enough: a follower with a lost history has passed the leader's index too.
async fn ask_leader(context: &ServerContext, position: LogPosition) -> Result<bool, ApiError> {
    match context.replica.other_leader()? {
        Some(leader) => context.peers.post_json(leader, PATH, &position).await,
        None => answer_as_leader(&context.replica, position).await,
    }
}

async fn answer_as_leader(replica: &Replica, position: LogPosition) -> Result<bool, ApiError> {
    replica.consensus.read_barrier(LEADER_WAIT_MAX).await.map_err(|error| ApiError::no_leader(&chain(&error)))?;
    match replica.other_leader()? {
        Some(_) => Err(ApiError::no_leader("the server that was asked is not the leader")),
        None => Ok(replica.state().contains(position)),
    }
}
