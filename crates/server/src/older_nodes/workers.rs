//! Adapters for workers of release 0.3. Such a worker sends no timeline, and cannot start over: it rejects every index below its own.
//!
//! After a lost history it would keep revoked keys, so its streams carry the current state under its own index. See
//! docs/design/worker-resumption.md.

use api::node::{Report, StaleWorker};
use control::{older_nodes::workers::is_same_process, views::history::Resumption};
use model::{
    history::LogPosition,
    id::{Generation, Index, NodeId},
};

use crate::{api_error::ApiError, context::ServerContext, handlers::history};

/// As [`admit_stream`] for the assignment, where only its reports name the generation of a restarted worker.
pub(crate) async fn admit_assignments(context: &ServerContext, node: NodeId, since: Option<Generation>) -> Result<Option<Index>, ApiError> {
    let held = since.map(|since| since.0).or(context.live.stale_worker(node).map(|stale| stale.generation));
    admit_stream(context, node, held.map(Index)).await
}

/// Admits a stream that starts with the complete state. Returns the lowest index that the worker accepts, if its history is lost.
pub(crate) async fn admit_stream(context: &ServerContext, node: NodeId, held: Option<Index>) -> Result<Option<Index>, ApiError> {
    match history::decide(context, node, held.map(|index| LogPosition { timeline: None, index })).await {
        // The worker will accept whatever this server sends, like a new worker.
        Resumption::Reset => history::admit(node, history::decide(context, node, None).await).map(|_| held),
        other => history::admit(node, other).map(|_| None),
    }
}

/// Decides about a report. A lost position looks valid once the log has passed it, so the worker stays stale until it restarts.
pub(crate) async fn decide_report(context: &ServerContext, report: &Report, held: LogPosition) -> Resumption {
    let sender = StaleWorker { pid: report.pid, sequence: report.sequence, generation: report.generation.0 };
    let is_known_stale = context.live.stale_worker(report.node).is_some_and(|known| is_same_process(known, sender));
    let resumption = if is_known_stale { Resumption::Reset } else { history::decide(context, report.node, Some(held)).await };
    if resumption != Resumption::TryAnother && context.state().node(report.node).is_some() {
        context.live.set_stale_worker(report.node, (resumption == Resumption::Reset).then_some(sender));
    }
    resumption
}

/// The worker of `node` has been upgraded, and discards a lost history by itself.
pub(crate) fn forget_stale_worker(context: &ServerContext, node: NodeId) {
    if context.live.stale_worker(node).is_some() {
        context.live.set_stale_worker(node, None);
    }
}
