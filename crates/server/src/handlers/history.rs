//! Checks that a worker and this server share one history. `control::views::history` decides.

use std::{sync::Arc, time::Duration};

use api::node::HISTORY_LOST;
use axum::extract::State;
use control::views::history::{self, Resumption};
use model::{Code, history::LogPosition, id::NodeId, problem::chain};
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

/// Decides how the worker of `node` resumes from the position `held`.
pub(crate) async fn decide(context: &ServerContext, node: NodeId, held: Option<LogPosition>) -> Resumption {
    if let Some(held) = held {
        let mut applied = context.replica.consensus.applied_index();
        let _ = timeout(LAG_WAIT_MAX, applied.wait_for(|applied| *applied >= held.index.0)).await;
    }
    let ask = |position| async move { timeout(LEADER_WAIT_MAX, ask_leader(context, position)).await.ok()?.ok() };
    history::decide(&context.state(), held, node == context.replica.node, ask).await
}

/// Returns `resumption` if this server serves the worker, and otherwise the error that tells the worker what to do.
pub(crate) fn admit(node: NodeId, resumption: Resumption) -> Result<Resumption, ApiError> {
    match resumption {
        Resumption::Resume | Resumption::Full => Ok(resumption),
        Resumption::TryAnother => Err(ApiError::no_leader("the server that was asked is not known to be up to date")),
        Resumption::Reset => {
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
