//! The members of the group, and the removal of members and nodes.

use std::sync::Arc;

use api::{
    client::escape,
    v1::{ClusterView, MemberAnswer, SurvivalView},
};
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use consensus::MembershipError;
use control::{
    admission::{caller::Caller, proposal::ChangeRequest},
    membership::vote_spread,
};
use model::{Code, id::NodeId, problem::chain};
use serde::Deserialize;
use state::{
    NodeRecord, State as ClusterState,
    command::{Change, ExternalAction, RemoveNode},
};
use utoipa::ToSchema;

use crate::{
    api_error::ApiError,
    audit, authority, clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    forward,
    limits::HANDLER_MAX,
    raft::tolerance::{ClusterStatus, cluster_status},
    stores,
};

/// How a node is removed.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Removal {
    /// The node is lost and will not come back: the removal does not wait for it.
    #[serde(default)]
    lost: bool,
}

pub(crate) async fn cluster(State(context): State<Arc<ServerContext>>) -> Result<JsonResponse<ClusterView>, ApiError> {
    let state = context.state();
    let record = state.cluster().ok_or_else(|| ApiError::no_leader("the cluster is not initialized yet"))?;
    let ClusterStatus { group, stores_lack_leader } = cluster_status(&context).await;
    Ok(JsonResponse(ClusterView {
        id: transport::ClusterId::from_bytes(record.id).to_string(),
        authority: authority::pinned_digest(&context).to_string(),
        leader: group.leader.map(|id| state.node(id).map_or_else(|| id.to_string(), |node| node.name.clone())),
        term: group.term,
        index: state.index(),
        members: group.members,
        tolerates: group.tolerance.losses,
        unavailable: group.tolerance.unavailable.iter().map(|id| context.peers.name(id.0)).collect(),
        stores_lack_leader,
        survival: group.survival.map(|view| with_stores(&context, &state, view)),
        has_node_autoscaler: context
            .node_autoscaler_seen
            .load()
            .as_ref()
            .is_some_and(|at| at.elapsed() < crate::limits::NODE_AUTOSCALER_SEEN_FOR),
    }))
}

fn with_stores(context: &ServerContext, state: &ClusterState, view: SurvivalView) -> SurvivalView {
    let Ok(stores) = context.stores.member.consensus() else { return view };
    vote_spread::with_stores(view, &context.membership.seats(state), &stores.committed_voters().into_iter().map(NodeId).collect())
}

pub(crate) async fn remove(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(removal): Query<Removal>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let node = find_server(&context.state(), &name)?;
    if let Some(answer) = remove_from_cluster(&context, &caller, &node, removal.lost, &removal_path("members", &name)).await? {
        return Ok(JsonResponse(answer));
    }
    Ok(JsonResponse(MemberAnswer { message: format!("{name} is no longer a member; {}", removal_effect(removal.lost)), node: name }))
}

pub(crate) async fn remove_node(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(removal): Query<Removal>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let state = context.state();
    let node = state.node_named(&name).cloned().ok_or_else(|| ApiError::not_found(&format!("node `{name}`")))?;
    if let Some(answer) = remove_from_cluster(&context, &caller, &node, removal.lost, &removal_path("nodes", &name)).await? {
        return Ok(JsonResponse(answer));
    }
    Ok(JsonResponse(MemberAnswer { message: format!("{name} was removed from the cluster; {}", removal_effect(removal.lost)), node: name }))
}

/// The path for another server; escapes `name`.
fn removal_path(list: &str, name: &str) -> String {
    format!("/v1/{list}/{}", escape(name))
}

fn removal_effect(lost: bool) -> &'static str {
    if lost { "if it returns, it stops" } else { "it stops within seconds, unless it cannot reach a server" }
}

/// Removes the vote first, then the node with its instances. After an interruption the removal can be repeated. A leader that removes
/// itself transfers leadership and forwards the request as `path`; returns that response.
async fn remove_from_cluster(
    context: &ServerContext,
    caller: &Caller,
    node: &NodeRecord,
    lost: bool,
    path: &str,
) -> Result<Option<MemberAnswer>, ApiError> {
    if !lost {
        reject_silent_node(context, node)?;
    }
    // Without this mark the membership loop would add the server again between the two steps.
    let _removal = context.membership.pending_removals.begin(node.id);
    let membership = context.replica.consensus.membership().borrow().clone();
    if node.is_server() && context.state().servers().count() == 1 {
        let message = format!("{} is the last server: removing it would destroy the cluster", node.name);
        return Err(ApiError::new(Code::E0413, message, "join another server first, or stop this one and delete its data directory"));
    }
    if membership.member(node.id.0).is_some() {
        let leads = node.id == context.replica.node;
        if !leads {
            // The entry that removes the node is written after the vote is gone, and may never be.
            audit::record_intent(&context.write_queue, caller, ExternalAction::RemoveMember, format!("node/{}", node.name)).await?;
        }
        // A leader transfers leadership below, and its successor does this. The last voter is refused below.
        if !leads {
            stores::maintenance::remove_server(&context.stores.member, node.id).await?;
        }
        match context.replica.consensus.remove(node.id.0).await {
            Err(MembershipError::NotLeader { leader: Some(next) }) if leads => {
                let request = forward::request_on_behalf_of(caller, Method::DELETE, &format!("{path}?lost={lost}"))?;
                return context.peers.request_change(next.id, request, HANDLER_MAX).await.map(Some);
            }
            removed => removed.map_err(|error| membership_error(&node.name, "removed", &error))?,
        }
    }
    let change = Change::RemoveNode(RemoveNode { node: node.id, lost });
    context.write_queue.write(ChangeRequest::change(caller, "", clock::now(), change)).await.map(|_| None)
}

/// A silent node can only be removed as lost.
fn reject_silent_node(context: &ServerContext, node: &NodeRecord) -> Result<(), ApiError> {
    // A server without a worker whose removal was interrupted is no member, so that no server hears from it.
    let may_be_heard = node.is_worker() || context.replica.consensus.membership().borrow().member(node.id.0).is_some();
    if !may_be_heard || !context.membership.last_seen(node).is_silent(node) {
        return Ok(());
    }
    let message = format!("{} is silent: it is unknown whether it still runs its instances", node.name);
    Err(ApiError::new(Code::E0404, message, "start it again or, if it is permanently lost, remove it with --lost"))
}

pub(super) fn find_server(state: &ClusterState, name: &str) -> Result<NodeRecord, ApiError> {
    let node = state.node_named(name).filter(|node| node.is_server());
    node.cloned().ok_or_else(|| ApiError::not_found(&format!("server `{name}`")))
}

pub(super) fn membership_error(name: &str, what: &str, error: &MembershipError) -> ApiError {
    let message = format!("{name} cannot be {what}: {}", chain(error));
    match error {
        MembershipError::NotLeader { .. } => ApiError::no_leader(&chain(error)),
        MembershipError::LastVoter { .. } => {
            ApiError::new(Code::E0413, message, "join another server first and wait until it votes: `shoal member list`")
        }
        MembershipError::WouldLoseQuorum { .. } => {
            ApiError::new(Code::E0407, message, "start the other members first, or free their disks; `shoal member list` shows them")
        }
        MembershipError::StillLeader { .. } => {
            ApiError::new(Code::E0407, message, "nothing was changed; `shoal member list` shows which servers can become the leader")
        }
        MembershipError::UnknownMember { .. } => ApiError::new(Code::E0402, message, ""),
        MembershipError::Unknown | MembershipError::Failed { .. } => ApiError::in_doubt(&message),
        _ => ApiError::new(Code::E0407, message, "try again in a moment"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_node_name_in_path() {
        assert_eq!(removal_path("members", "node-a"), "/v1/members/node-a");
        assert_eq!(removal_path("nodes", "north 1/a?"), "/v1/nodes/north%201%2Fa%3F");
    }
}
