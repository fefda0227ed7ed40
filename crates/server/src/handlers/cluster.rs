//! Instances, nodes, version.

use std::sync::Arc;

use api::{
    limits::ARTIFACT_BYTES_MAX,
    v1::{InstanceView, List, NodeView, VersionView},
};
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, principal};
use state::Placement;

use super::apps::Selection;
use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{JsonResponse, Query},
};

pub(crate) async fn instances(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<InstanceView>>, ApiError> {
    let only = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state_view = context.state_view();
    let of = |placement: &&Placement| {
        let namespace = &placement.instance.component.app.namespace;
        only.as_ref().is_none_or(|wanted| wanted == namespace)
    };
    let mut items: Vec<_> = state_view
        .state
        .placements()
        .filter(of)
        .filter(|one| !state_view.state.is_standby(one))
        .map(|placement| state_view.instance(placement))
        .collect();
    items.sort_by(|left, right| (&left.instance, left.revision).cmp(&(&right.instance, right.revision)));
    Ok(JsonResponse(List { resource_version: state_view.state.index(), items, next: None }))
}

pub(crate) async fn nodes(State(context): State<Arc<ServerContext>>) -> JsonResponse<List<NodeView>> {
    let state_view = context.state_view();
    JsonResponse(List {
        resource_version: state_view.state.index(),
        items: state_view.state.nodes().map(|node| state_view.node(node)).collect(),
        next: None,
    })
}

pub(crate) async fn version(State(context): State<Arc<ServerContext>>) -> JsonResponse<VersionView> {
    JsonResponse(VersionView {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        api: vec!["v1".to_owned()],
        node: context.settings.node.clone(),
        artifact_bytes_max: ARTIFACT_BYTES_MAX,
    })
}
