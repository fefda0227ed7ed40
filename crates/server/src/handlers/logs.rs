//! Logs: merges the streams of the workers.

use std::{collections::BTreeSet, sync::Arc};

use api::v1::LogQuery;
use axum::{Extension, extract::State, response::Response};
use control::admission::{caller::Caller, principal};
use model::{
    Code,
    id::{AppId, NodeId, Timestamp},
};
use state::{Event, EventKind, State as ClusterState};

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::Query,
    limits::{FOLLOWED_NODES_CHECK_EVERY, WORKERS_ASKED_MAX},
    workers::{
        log_merge,
        worker_selection::{Scope, SelectedWorkers},
    },
};

pub(crate) async fn logs(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(mut parameters): Query<LogQuery>,
) -> Result<Response, ApiError> {
    if caller.principal.namespace.is_some() {
        let app = parameters
            .app
            .as_ref()
            .ok_or_else(|| principal::cluster_scope_denied(&caller.principal, "logs of every app", "name an app"))?;
        principal::check_namespace(&caller.principal, &app.namespace)?;
    }
    if let Some(begin) = parameters.app.as_ref().and_then(|app| logs_begin_at(&context.state(), app)) {
        parameters.since = parameters.since.max(Some(begin.into()));
    }
    let state = context.state();
    let selected = select_workers(&context, &state, &parameters)?;
    let followed = parameters.app.clone().filter(|_| parameters.follow && selected.is_large());
    let (stop, moved) =
        (context.replica.stop.clone(), placed_elsewhere(context.clone(), followed.map(|app| (nodes_of(&state, &app), app))));
    let end = async move {
        stop.run_until_cancelled(moved).await;
    };
    log_merge::merge_logs(&context.worker_client, &selected, &parameters, end).await
}

/// # Errors
/// The node does not exist, or the query would follow all nodes of a large cluster.
fn select_workers(context: &ServerContext, state: &ClusterState, query: &LogQuery) -> Result<SelectedWorkers, ApiError> {
    if let Some(node) = &query.node {
        return SelectedWorkers::named(context, state, node);
    }
    // Nothing records where finished tasks and removed instances ran.
    let is_located = |app: &&AppId| state.placements_of(app).next().is_some() && state.app(app).is_some_and(|app| !state.is_job(app));
    let app = query.app.as_ref().filter(|app| !query.all_nodes && (query.follow || is_located(app)));
    let selected = SelectedWorkers::new(context, state, app.map_or(Scope::All, Scope::App));
    if query.follow && app.is_none() && selected.is_large() {
        let message = format!("cannot follow the logs of all nodes in a cluster of more than {WORKERS_ASKED_MAX} workers");
        return Err(ApiError::new(Code::E0408, message, "name an app or a node, or do not follow"));
    }
    Ok(selected)
}

fn nodes_of(state: &ClusterState, app: &AppId) -> BTreeSet<NodeId> {
    state.placements_of(app).map(|placement| placement.node).collect()
}

/// Completes when the followed app has an instance on another node. The stream then ends, and its client opens it again.
async fn placed_elsewhere(context: Arc<ServerContext>, followed: Option<(BTreeSet<NodeId>, AppId)>) {
    let Some((nodes, app)) = followed else { return std::future::pending().await };
    while nodes_of(&context.state(), &app).is_subset(&nodes) {
        tokio::time::sleep(FOLLOWED_NODES_CHECK_EVERY).await;
    }
}

/// Where the log of `app` begins if an earlier app had the same name. Not always the creation time: with clock differences between nodes,
/// that would hide the first lines of new apps.
fn logs_begin_at(state: &ClusterState, app: &AppId) -> Option<Timestamp> {
    let record = state.app(app).filter(|record| !record.is_deleting)?;
    let is_end = |event: &&Event| event.kind == EventKind::AppDeleted && event.app.as_ref() == Some(app);
    let deleted = state.events_after(0).filter(is_end).last().map(|event| event.at);
    // Old events are dropped. For an app older than all of them, the creation time is exact enough.
    let is_forgotten = state.events_after(0).next().is_none_or(|oldest| oldest.at > record.created_at);
    deleted.or(is_forgotten.then_some(record.created_at))
}
