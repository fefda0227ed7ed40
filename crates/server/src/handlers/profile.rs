//! Samples a component on the nodes of its instances.

use std::{collections::BTreeSet, sync::Arc};

use api::{
    client,
    mesh::{PROFILE_PATH, SamplingQuery},
    v1::{ProfileQuery, ProfileStack, ProfileView},
};
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, principal};
use futures_util::future::join_all;
use model::{Code, id::NodeId};

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{JsonResponse, Query},
    limits::{PROFILE_BYTES_MAX, WORKERS_ASKED_MAX},
    workers::worker_client::WorkerNode,
};

pub(crate) async fn profile(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(ProfileQuery { component, duration_ms }): Query<ProfileQuery>,
) -> Result<JsonResponse<ProfileView>, ApiError> {
    principal::check_namespace(&caller.principal, &component.app.namespace)?;
    if duration_ms > ProfileQuery::DURATION_MS_MAX {
        let message = format!("`durationMs` is at most {}", ProfileQuery::DURATION_MS_MAX);
        return Err(ApiError::new(Code::E0408, message, "for a longer profile, repeat the request and add the samples"));
    }
    let mut workers = {
        let state = context.state();
        state.app(&component.app).ok_or_else(|| ApiError::not_found(&format!("app `{}`", component.app)))?;
        let placements = state.placements_of(&component.app).filter(|placement| placement.instance.component == component);
        let nodes: BTreeSet<NodeId> = placements.map(|placement| placement.node).collect();
        context.worker_client.workers(&state).into_iter().filter(|worker| nodes.contains(&worker.id)).collect::<Vec<_>>()
    };
    let mut view = ProfileView::default();
    let beyond_limit = workers.split_off(workers.len().min(WORKERS_ASKED_MAX));
    view.gaps.extend(beyond_limit.iter().map(|worker| format!("{}: a profile covers {WORKERS_ASKED_MAX} nodes", worker.name)));
    let query = client::append("", &SamplingQuery { component, duration_ms, bytes_max: PROFILE_BYTES_MAX / workers.len().max(1) });
    let answers = join_all(workers.iter().map(|worker| sample(&context, worker, query.trim_start_matches('?')))).await;
    for (worker, answer) in workers.into_iter().zip(answers) {
        match answer {
            Ok(stacks) => {
                view.stacks.extend(stacks);
                view.nodes.push(worker.name);
            }
            Err(error) => view.gaps.push(format!("{}: {}", worker.name, error.message())),
        }
    }
    Ok(JsonResponse(view))
}

async fn sample(context: &ServerContext, worker: &WorkerNode, query: &str) -> Result<Vec<ProfileStack>, ApiError> {
    let stacks = context.worker_client.read(worker, PROFILE_PATH, query).await?;
    serde_json::from_slice(&stacks).map_err(|error| ApiError::new(Code::E0407, format!("cannot parse the profile: {error}"), ""))
}
