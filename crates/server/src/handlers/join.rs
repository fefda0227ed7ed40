//! Joining: a node without a certificate sends a join token. Checks everything before a write, so that invalid tokens cost no log entry,
//! and issues certificates only to nodes that an entry added.

use std::sync::Arc;

use api::peer::{Introduction, JOIN_PATH, JoinAnswer, JoinRequest};
use axum::extract::State;
use bootstrap::founding::{
    advertised_address,
    node_facts::{facts, server_addresses},
};
use control::membership::joining;
use control::version_gate;
use model::{
    Code,
    id::{InvalidId, TokenId},
    problem::chain,
};
use state::{
    Applied, Command,
    command::{CommandV1, Join, JoinTokenProof, NodeKeys},
};
use tokio::time::Instant;
use transport::{JoinToken, PublicKey, Role};

use crate::{
    api_error::ApiError,
    certificates::{issue_certificate, public_key, transport_role},
    clock,
    context::ServerContext,
    extract::{Json, JsonResponse},
    limits::{ANONYMOUS_JSON_BYTES_MAX, READ_BARRIER_MAX},
};

pub(crate) async fn join(
    State(context): State<Arc<ServerContext>>,
    Json(request): Json<JoinRequest, ANONYMOUS_JSON_BYTES_MAX>,
) -> Result<JsonResponse<JoinAnswer>, ApiError> {
    if let Some(leader) = context.replica.other_leader()? {
        return context.peers.post_json(leader, JOIN_PATH, &request).await.map(JsonResponse);
    }
    let join_token = parse_join_token(&context, &request.token)?;
    let keys = requested_keys(&request)?;
    let now = clock::now();
    let join = Join { at: now, join_token: Some(join_token), node: facts(&request.node, node_keys_of(&keys)) };
    // If the replaced node was already removed, this is a normal join.
    let command = Command::V1(match request.replaces.as_ref().filter(|name| context.state().node_named(name).is_some()) {
        Some(_) => CommandV1::Replace(join.clone()),
        None => CommandV1::Join(join.clone()),
    });
    reject_before_writing(&context, &command).await?;
    if let Some(problem) = version_gate::unsupported_node(&context.state(), &join.node.name, &join.node.release, join.node.schema) {
        count_rejected_join(&context, &problem.message);
        return Err(ApiError::of_problem(problem));
    }
    if let Some(name) = &request.replaces {
        reject_replacing_live_node(&context, &request.node, name, join.node.keys)?;
    }
    advertised_address::check(&context.state(), &request.node, request.source)?;
    let node = match context.write_queue.join(command).await? {
        Ok(Applied::Joined { node, .. }) => node,
        Ok(other) => unreachable!("a join is answered by `Joined`, not {other:?}"),
        Err(refused) => return Err(refused.into()),
    };
    let certificates =
        keys.iter().map(|(role, key)| issue_certificate(&context, node, *role, key, &request.node, now)).collect::<Result<_, _>>()?;
    tracing::info!(node.id = node.0, node.name = request.node.name, "a node joined");
    let cluster = context.identity.current().identity().cluster.to_string();
    let group = context.settings.group.to_string();
    let state = context.state();
    let unreadable = |error| ApiError::no_leader(&format!("a CA certificate cannot be read: {}", chain(&error)));
    let authorities = control::rotation::authority_set::list(&state).map_err(unreadable)?;
    Ok(JsonResponse(JoinAnswer { cluster, group, node, certificates, servers: server_addresses(&state), authorities }))
}

fn parse_join_token(context: &ServerContext, text: &str) -> Result<JoinTokenProof, ApiError> {
    let wrong = |why: String| {
        count_rejected_join(context, &why);
        ApiError::new(Code::E0423, why, "create another token with   shoal join-token create server|worker")
    };
    let token: JoinToken = text.parse().map_err(|error| wrong(format!("the join token cannot be read: {error}")))?;
    let id: TokenId = token.id.to_string().parse().map_err(|error: InvalidId| wrong(error.to_string()))?;
    Ok(JoinTokenProof { token: id, secret_hash: token.hash().to_bytes() })
}

/// Rejects a join that the state would refuse, without a log entry. Tries it on the local state first, and after a read barrier once more.
/// The state accepts a known node with the same keys: the first response was lost.
async fn reject_before_writing(context: &ServerContext, command: &Command) -> Result<(), ApiError> {
    if joining::dry_run(&context.state(), command).is_ok() {
        return Ok(());
    }
    context.replica.consensus.read_barrier(READ_BARRIER_MAX).await.map_err(|error| ApiError::no_leader(&chain(&error)))?;
    joining::dry_run(&context.state(), command).map(drop).map_err(|refused| {
        count_rejected_join(context, &refused.to_string());
        refused.into()
    })
}

/// Rejects the replacement of a node that may still be running.
fn reject_replacing_live_node(context: &ServerContext, newcomer: &Introduction, name: &str, keys: NodeKeys) -> Result<(), ApiError> {
    if *name != newcomer.name {
        let message = format!("{} cannot replace {name}: the new server needs the same name", newcomer.name);
        return Err(ApiError::new(Code::E0408, message, "leave --name out, or give the name of the lost server"));
    }
    let state = context.state();
    // A node with these keys is the newcomer itself, whose first response was lost.
    let Some(node) = state.node_named(name).filter(|node| node.keys != keys) else { return Ok(()) };
    match joining::liveness(node, context.membership.last_seen(node)) {
        Some(why) => {
            let message = format!("{name} cannot be replaced: {why}");
            Err(ApiError::new(Code::E0407, message, "stop the node that is replaced; the join is retried automatically"))
        }
        None => Ok(()),
    }
}

/// Counts and logs a rejected join. It gets no audit entry: repeated ones would displace the entries of real changes.
fn count_rejected_join(context: &ServerContext, why: &str) {
    context.metrics.joins_refused.inc();
    if let Some(times) = context.rejected_joins.count(Instant::now()) {
        tracing::warn!(times, reason = why, "joins were rejected; the reason of the last one is shown");
    }
}

fn requested_keys(request: &JoinRequest) -> Result<Vec<(Role, PublicKey)>, ApiError> {
    let read = request.requests.iter().take(3).map(|one| Ok((transport_role(one.role), public_key(&one.request)?)));
    let keys: Vec<_> = read.collect::<Result<_, ApiError>>()?;
    let distinct = keys.len() == 1 || (keys.len() == 2 && keys[0].0 != keys[1].0);
    if distinct { Ok(keys) } else { Err(ApiError::new(Code::E0408, "a node joins with one key for each of its roles", "")) }
}

fn node_keys_of(keys: &[(Role, PublicKey)]) -> NodeKeys {
    let of = |role| keys.iter().find(|(found, _)| *found == role).map(|(_, key)| key.digest().to_bytes());
    NodeKeys { server: of(Role::Server), worker: of(Role::Worker) }
}
