//! Instances, nodes, version.

use std::{iter::once, num::NonZeroUsize, sync::Arc};

use api::{
    limits::ARTIFACT_BYTES_MAX,
    v1::{InstanceQuery, InstanceView, NodeQuery, NodeView, Page, VersionView},
};
use axum::{Extension, extract::State};
use control::admission::{caller::Caller, principal};
use model::id::AppId;
use state::Placement;

use crate::{
    api_error::ApiError,
    context::ServerContext,
    extract::{JsonResponse, Query},
};

pub(crate) async fn instances(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<InstanceQuery>,
) -> Result<JsonResponse<Page<InstanceView>>, ApiError> {
    let only = principal::listed_namespace(&caller.principal, query.namespace)?;
    let state_view = context.state_view();
    let state = &state_view.state;
    let is_within = |app: &AppId| only.as_ref().is_none_or(|wanted| *wanted == app.namespace);
    let first = query.after.as_ref().map(|after| &after.component.app);
    // In order of app, so that a page reads its own apps only.
    let groups = || -> Box<dyn Iterator<Item = Vec<&Placement>>> {
        if let Some(name) = &query.node {
            let placements = state.node_named(name).into_iter().flat_map(|node| state.placements_on(node.id));
            return Box::new(once(placements.filter(|one| is_within(&one.instance.component.app) && !state.is_standby(one)).collect()));
        }
        let apps = first.and_then(|app| state.app(app)).into_iter().chain(state.apps_after(first.cloned()));
        Box::new(apps.filter(|app| is_within(&app.id)).map(|app| state.placements_of(&app.id).filter(|one| !app.is_standby(one)).collect()))
    };
    let instances = groups().flat_map(|placements| {
        let mut instances = state_view.instances(placements.into_iter());
        instances.sort_by(|left, right| (&left.instance, left.revision).cmp(&(&right.instance, right.revision)));
        instances
    });
    let instances = instances.filter(|view| query.after.as_ref().is_none_or(|after| view.instance > *after));
    let (items, next) = first_page(instances, query.limit, |view| &view.instance);
    let total = (next.is_some() && query.after.is_none()).then(|| groups().map(|placements| placements.len()).sum());
    Ok(JsonResponse(Page { resource_version: state.index(), items, next, total }))
}

pub(crate) async fn nodes(State(context): State<Arc<ServerContext>>, Query(query): Query<NodeQuery>) -> JsonResponse<Page<NodeView>> {
    let state_view = context.state_view();
    let nodes = state_view.state.nodes().filter(|node| query.after.is_none_or(|after| node.id.0 > after));
    let (items, next) = first_page(nodes.map(state_view.node_viewer()), query.limit, |view| &view.id.0);
    let total = (next.is_some() && query.after.is_none()).then(|| state_view.state.nodes().count());
    JsonResponse(Page { resource_version: state_view.state.index(), items, next, total })
}

/// The first `limit` of `sorted` with all that share the last key, and that key if more follow.
fn first_page<T, K: PartialEq + ToString>(
    sorted: impl Iterator<Item = T>,
    limit: Option<NonZeroUsize>,
    key: impl Fn(&T) -> &K,
) -> (Vec<T>, Option<String>) {
    let mut items = Vec::new();
    for item in sorted {
        let is_full = limit.is_some_and(|limit| items.len() >= limit.get());
        if let Some(next) = items.last().map(&key).filter(|last| is_full && *last != key(&item)).map(ToString::to_string) {
            return (items, Some(next));
        }
        items.push(item);
    }
    (items, None)
}

pub(crate) async fn version(State(context): State<Arc<ServerContext>>) -> JsonResponse<VersionView> {
    JsonResponse(VersionView {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        api: vec!["v1".to_owned()],
        node: context.settings.node.clone(),
        artifact_bytes_max: ARTIFACT_BYTES_MAX,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_ends_between_two_keys() {
        let check = |limit: usize, expected: &[u32], next: Option<&str>| {
            let page = first_page([1, 2, 2, 3].into_iter(), NonZeroUsize::new(limit), |item| item);
            assert_eq!((page.0.as_slice(), page.1.as_deref()), (expected, next));
        };
        check(0, &[1, 2, 2, 3], None);
        check(1, &[1], Some("1"));
        check(2, &[1, 2, 2], Some("2"));
        check(4, &[1, 2, 2, 3], None);
    }
}
