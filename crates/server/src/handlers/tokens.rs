//! Join tokens and API tokens. The response that creates a token is the only one with its secret; the log contains a hash.

use std::{net::SocketAddr, sync::Arc};

use api::v1::{
    ApiRole, ApiTokenRequest, ApiTokenView, JoinRole, JoinTokenRequest, JoinTokenView, List, NewApiToken, NewJoinToken, Principal,
    WriteAnswer,
};
use axum::{Extension, extract::State};
use bootstrap::founding::latency_check::Profile;
use control::admission::{caller::Caller, proposal::ChangeRequest};
use model::{
    Code,
    id::{Timestamp, TokenId},
    quantity::Millis,
};
use state::command::{self, Change, CreateApiToken, CreateJoinToken, NodeRole, RevokeApiToken, RevokeJoinToken};
use transport::{ApiToken, JoinToken, Role};

use crate::{
    api_error::ApiError,
    authentication, authority, clock,
    context::ServerContext,
    extract::{IdPath, Json, JsonResponse},
    limits::{API_TOKEN_LIFE_MAX, JOIN_TOKEN_LIFE_MAX, TOKEN_NAME_BYTES_MAX},
};

pub(crate) async fn create_join_token(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<JoinTokenRequest>,
) -> Result<JsonResponse<NewJoinToken>, ApiError> {
    let now = clock::now();
    let role = join_role(request.role);
    let expires_at = token_expiry(now, request.ttl.0, JOIN_TOKEN_LIFE_MAX.as_millis())?;
    let token = JoinToken::create(role, authority::pinned_digest(&context));
    let id = token_id(&token.id)?;
    let change = CreateJoinToken {
        id: id.clone(),
        secret_hash: token.hash().to_bytes(),
        role: match role {
            Role::Server => NodeRole::Server,
            Role::Worker => NodeRole::Worker,
        },
        expires_at,
        uses: request.uses,
        note: request.note,
    };
    context.write_queue.write(ChangeRequest::change(&without_idempotency_key(caller), "", now, Change::CreateJoinToken(change))).await?;
    // Without a peer port no node can join, and there is no command to show.
    let peer = context.settings.introduction.peer.as_deref();
    let command = peer.map(|peer| join_command(&token, role, peer, context.settings.profile)).unwrap_or_default();
    Ok(JsonResponse(NewJoinToken { token: token.to_string(), id: id.to_string(), expires_at: expires_at.into(), command }))
}

/// The command that joins a node to the server at `peer`. All servers need the same profile; workers do not vote.
fn join_command(token: &JoinToken, role: Role, peer: &str, profile: Profile) -> String {
    let profile = if role == Role::Server { profile.flag() } else { "" };
    format!("SHOAL_JOIN_TOKEN={token} shoal {role} --data-dir /var/lib/shoal --join {peer}{profile}")
}

pub(crate) async fn join_tokens(State(context): State<Arc<ServerContext>>) -> JsonResponse<List<JoinTokenView>> {
    let state = context.state();
    let now = clock::now();
    let items = state.join_tokens().filter(|token| !token.is_expired(now)).map(|token| JoinTokenView {
        id: token.id.to_string(),
        role: match token.role {
            NodeRole::Server => JoinRole::Server,
            NodeRole::Worker => JoinRole::Worker,
        },
        expires_at: token.expires_at.into(),
        uses_left: token.uses_left,
        by: token.created_by.clone(),
        note: token.note.clone(),
    });
    JsonResponse(List { resource_version: state.index(), items: items.collect(), next: None })
}

pub(crate) async fn revoke_join_token(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    IdPath(id): IdPath<TokenId>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let change = Change::RevokeJoinToken(RevokeJoinToken { id });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn create_api_token(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<ApiTokenRequest>,
) -> Result<JsonResponse<NewApiToken>, ApiError> {
    let now = clock::now();
    let expires_at = token_expiry(now, request.ttl.0, API_TOKEN_LIFE_MAX.as_millis())?;
    check_token_name(&request.name)?;
    let rules = context.state().cluster_spec().logins;
    if let Some(rule) = rules.iter().find(|rule| request.name.starts_with(&format!("{}:", rule.name))) {
        let message = format!("token names that start with `{}:` are reserved for that login rule", rule.name);
        return Err(ApiError::new(Code::E0408, message, "choose another name"));
    }
    let token = ApiToken::create();
    let id = token_id(&token.id)?;
    let change = CreateApiToken {
        id: id.clone(),
        secret_hash: token.hash().to_bytes(),
        name: request.name,
        role: match request.role {
            ApiRole::Viewer => command::ApiRole::Viewer,
            ApiRole::Deployer => command::ApiRole::Deployer,
            ApiRole::Admin => command::ApiRole::Admin,
        },
        namespace: request.namespace,
        expires_at: Some(expires_at),
    };
    context.write_queue.write(ChangeRequest::change(&without_idempotency_key(caller), "", now, Change::CreateApiToken(change))).await?;
    let address = context.settings.introduction.api.clone().unwrap_or_default();
    // On loopback the API uses plain HTTP.
    let command = match address.parse::<SocketAddr>() {
        Ok(socket) if socket.ip().is_loopback() => format!("shoal login http://{address}"),
        _ => format!("shoal login https://{address} --ca-digest {}", authority::pinned_digest(&context)),
    };
    // Without the option, the command would start single sign-on.
    let command = if rules.iter().any(|rule| rule.device_flow.is_some()) { format!("{command} --token-file -") } else { command };
    Ok(JsonResponse(NewApiToken { token: token.to_string(), id: id.to_string(), expires_at: expires_at.into(), command }))
}

pub(crate) async fn api_tokens(State(context): State<Arc<ServerContext>>) -> JsonResponse<List<ApiTokenView>> {
    let state = context.state();
    let now = clock::now();
    let items = state.api_tokens().filter(|token| !token.is_expired(now)).map(|token| ApiTokenView {
        id: token.id.to_string(),
        name: token.name.clone(),
        role: authentication::api_role(token.role),
        namespace: token.namespace.clone(),
        expires_at: token.expires_at.unwrap_or(Timestamp(u64::MAX)).into(),
        by: token.created_by.clone(),
    });
    JsonResponse(List { resource_version: state.index(), items: items.collect(), next: None })
}

pub(crate) async fn revoke_api_token(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    IdPath(id): IdPath<TokenId>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let change = Change::RevokeApiToken(RevokeApiToken { id });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn whoami(Extension(caller): Extension<Caller>) -> JsonResponse<Principal> {
    JsonResponse(caller.principal)
}

/// Creating a token is not idempotent: the secret is not stored, so that a repeated request creates another token.
fn without_idempotency_key(caller: Caller) -> Caller {
    Caller { idempotency_key: None, ..caller }
}

/// The name appears in the history and in the audit log, and must not look like another user.
fn check_token_name(name: &str) -> Result<(), ApiError> {
    let is_fit = !name.trim().is_empty()
        && name.len() <= TOKEN_NAME_BYTES_MAX
        && !name.chars().any(char::is_control)
        && name != authentication::LOCAL_OWNER;
    let wrong = || {
        let message =
            format!("`{}` is not a valid token name: 1 to {TOKEN_NAME_BYTES_MAX} bytes without control characters", name.escape_debug());
        ApiError::new(Code::E0408, message, "use the name of its user, such as ana or ci")
    };
    is_fit.then_some(()).ok_or_else(wrong)
}

fn join_role(role: JoinRole) -> Role {
    match role {
        JoinRole::Server => Role::Server,
        JoinRole::Worker => Role::Worker,
    }
}

fn token_id(id: &transport::TokenId) -> Result<TokenId, ApiError> {
    id.to_string().parse().map_err(|error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), ""))
}

/// The expiry of a token created at `now` for `ttl` milliseconds.
fn token_expiry(now: Timestamp, ttl: u64, longest: u128) -> Result<Timestamp, ApiError> {
    if ttl == 0 || u128::from(ttl) > longest {
        let longest = Millis(u64::try_from(longest).unwrap_or(u64::MAX));
        let message = format!("a lifetime of {} is not valid: it must be {} to {longest}", Millis(ttl), Millis(1));
        return Err(ApiError::new(Code::E0408, message, "set a duration with --ttl, such as 1h or 30d"));
    }
    Ok(Timestamp(now.0.saturating_add(ttl)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_command_contains_server_profile() {
        let token = JoinToken::create(Role::Server, transport::AuthorityDigest::from_bytes([7; 32]));
        let command = |role, profile| join_command(&token, role, "a:7071", profile).replace(&token.to_string(), "…");
        assert_eq!(command(Role::Server, Profile::Lan), "SHOAL_JOIN_TOKEN=… shoal server --data-dir /var/lib/shoal --join a:7071");
        assert!(command(Role::Server, Profile::Cloud).ends_with(" --join a:7071 --profile cloud"));
        assert!(command(Role::Worker, Profile::Cloud).ends_with(" --join a:7071"));
    }

    #[test]
    fn rejects_token_lifetime_above_limit() {
        let day = 24 * 3_600 * 1_000;
        assert_eq!(token_expiry(Timestamp(5), day, u128::from(day)).ok(), Some(Timestamp(5 + day)));
        let error = token_expiry(Timestamp(5), 100_000 * day, 732 * u128::from(day)).expect_err("too long");
        assert_eq!(error.message(), "a lifetime of 100000d is not valid: it must be 1ms to 732d");
    }
}
