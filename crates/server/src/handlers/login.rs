//! Exchanges an ID token for an API token. Anyone can call this endpoint, so the receiving server verifies the ID token before it
//! uses the write queue or its connection to the leader. The leader verifies a forwarded request again.

use std::{collections::BTreeMap, sync::Arc};

use api::v1::{ApiRole, ErrorDetail, LOGIN_PATH, List, LoginAnswer, LoginProvider, LoginRequest, Principal};
use axum::{
    body::Body,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use control::{
    admission::{caller::Caller, endpoint_policy::Consistency, proposal::ChangeRequest},
    login::{self, Identity, LoginRefusal},
};
use model::{Code, login::LoginRule};
use outbound::issuer::{UserInfoError, fetch_user_info};
use state::command::Change;
use tokio::time::{Instant, timeout};
use transport::ApiToken;
use web_token::Unverified;

use crate::{
    api_error::ApiError,
    authentication, clock,
    context::ServerContext,
    extract::{JsonResponse, parse_json, read_json_body},
    forward::{self, LeaderRoute},
    limits::{
        FALLBACK_LOGIN_TTL_MS_MAX, HANDLER_MAX, LOGIN_BODY_BYTES_MAX, LOGINS_PER_CONNECTION_MAX, RETRY_SECRET_BYTES_MIN,
        USER_INFO_FETCH_MAX,
    },
    listener::{connection_slots::ConnectionOwner, request_source::RequestSource},
    raft::quorum_contact,
};

pub(crate) async fn providers(State(context): State<Arc<ServerContext>>) -> JsonResponse<List<LoginProvider>> {
    let state = context.state();
    let items = state.cluster_spec().logins.into_iter().filter_map(|LoginRule { name, issuer, audience, device_flow, .. }| {
        let flow = device_flow?;
        Some(LoginProvider { rule: name, issuer, client_id: audience, client_secret: flow.public_client_secret, scopes: flow.scopes })
    });
    let resource_version = state.settings().map(|settings| settings.version).unwrap_or_default();
    JsonResponse(List { resource_version, items: items.collect(), next: None })
}

pub(crate) async fn exchange(State(context): State<Arc<ServerContext>>, request: Request) -> Result<Response, ApiError> {
    if request.extensions().get::<ConnectionOwner>().is_some_and(|owner| owner.pending_requests() > LOGINS_PER_CONNECTION_MAX) {
        context.metrics.logins_failed.inc();
        return Err(ApiError::new(Code::E0407, "the connection has too many concurrent requests for a login", "send one login at a time"));
    }
    let source = request.extensions().get::<RequestSource>().copied().unwrap_or(RequestSource::OtherUser(None));
    let address = match source {
        RequestSource::Server => authentication::authenticate(source, request.headers(), &context.state(), clock::now())?.source_address,
        RequestSource::Tls(address) => address.ip().to_string(),
        _ => String::new(),
    };
    let request: LoginRequest = parse_json(&read_json_body(request, LOGIN_BODY_BYTES_MAX).await?)?;
    let is_forwarded = source == RequestSource::Server;
    let result = log_in(&context, &request, &address, is_forwarded).await;
    if let Err(error) = &result
        && let Some(count) = context.logins.rejected.count(Instant::now())
    {
        tracing::warn!(count, from = address, error = error.message(), "logins were refused; showing the most recent");
    }
    let response = result.into_response();
    match response.status() {
        _ if is_forwarded => 0,
        StatusCode::OK => context.metrics.logins_accepted.inc(),
        StatusCode::UNAUTHORIZED | StatusCode::BAD_REQUEST => context.metrics.logins_refused.inc(),
        _ => context.metrics.logins_failed.inc(),
    };
    Ok(response)
}

async fn log_in(context: &Arc<ServerContext>, request: &LoginRequest, address: &str, is_forwarded: bool) -> Result<Response, ApiError> {
    let id_token = Unverified::parse(request.id_token.trim().as_bytes()).map_err(|error| refused(error.into()))?;
    let token = api_token(context, request, &id_token)?;
    // Repeats only if the Cluster changes during the login.
    loop {
        // A refusal is final for the client. A server without contact may lack the rule, and a new server has no rules at all.
        let contact = quorum_contact::require_contact(context);
        let (rules, version) = context.state().settings().map(|known| (known.spec().logins, known.version)).unwrap_or_default();
        let (rule, identity) = verified_rule(context, &rules, request, &id_token).await.map_err(|error| contact.err().unwrap_or(error))?;
        if let Some(result) = recorded_result(context, &id_token, &token) {
            return result;
        }
        login::check_recovery(&id_token.claims, context.state().recovered_at(), clock::now()).map_err(refused)?;
        let _slot = context.logins.write_slots.acquire().await.expect("the semaphore is never closed");
        let now = clock::now();
        let grant = login::grant(&rule, version, &id_token, &identity, &token, now);
        let principal = Principal { name: grant.token.name.clone(), role: ApiRole::Viewer, namespace: None };
        let caller = Caller { principal, by_token: true, token: None, source_address: address.to_owned(), idempotency_key: None };
        let route = forward::leader_route(&context.replica.consensus.leadership().borrow(), is_forwarded);
        match route {
            LeaderRoute::Local => {}
            LeaderRoute::Forward(leader) => return forward_login(context, leader, caller, request).await,
            LeaderRoute::Unavailable(reason) => return Err(ApiError::no_leader(reason)),
        }
        let written = context.write_queue.write(ChangeRequest::change(&caller, "", now, Change::CreateLoginToken(grant))).await;
        if let Some(result) = recorded_result(context, &id_token, &token) {
            return result;
        }
        match written {
            Err(error) if error.code() == Code::E0403 && context.state().settings().is_some_and(|known| known.version != version) => {}
            Err(error) if error.code() == Code::E0405 => {
                return Err(ApiError::new(Code::E0405, error.message(), "wait until earlier logins expire, and reuse each API token"));
            }
            Err(error) => return Err(error),
            Ok(_) => return Err(ApiError::in_doubt("this server has not applied the login yet")),
        }
    }
}

/// With a retry secret, every server derives the same API token. A client can then recover from a lost response, while the ID token
/// alone remains useless.
fn api_token(context: &ServerContext, request: &LoginRequest, id_token: &Unverified<'_>) -> Result<ApiToken, ApiError> {
    let Some(secret) = &request.retry_secret else { return Ok(ApiToken::create()) };
    if secret.len() < RETRY_SECRET_BYTES_MIN {
        let help = format!("send at least {RETRY_SECRET_BYTES_MIN} random characters, or omit the field");
        return Err(ApiError::new(Code::E0408, "`retrySecret` is too short", help));
    }
    let input = [b"shoal login".as_slice(), id_token.digest().as_slice(), secret.as_bytes()].concat();
    Ok(ApiToken::from_seed(context.cluster_key.fingerprint(&input)))
}

/// The first rule that matches `id_token`, and whose issuer has signed it, with the `ttl` that applies to this login.
async fn verified_rule(
    context: &ServerContext,
    rules: &[LoginRule],
    request: &LoginRequest,
    id_token: &Unverified<'_>,
) -> Result<(LoginRule, Identity), ApiError> {
    let mut candidates = login::candidate_rules(rules, request.rule.as_ref(), &id_token.claims, clock::now()).map_err(refused)?;
    let mut signed_by: BTreeMap<_, _> = candidates.iter().map(|rule| (rule.key_source(), false)).collect();
    for (source, is_signed) in &mut signed_by {
        *is_signed = context.logins.issuer_keys.verify(rules, source, id_token).await.map_err(|error| {
            let message = format!("cannot fetch the keys of {}: {error}", source.issuer);
            ApiError::new(Code::E0407, message, "try again, and check that the servers can reach the issuer")
        })?;
    }
    candidates.retain(|rule| signed_by[&rule.key_source()]);
    if candidates.is_empty() {
        return Err(refused(LoginRefusal::Signature));
    }
    let claims = id_token.claims.to_json();
    login::check_token_type(id_token.media_type(), &claims).map_err(refused)?;
    let mut identity = Identity::new(claims);
    let fetched = match (login::rule_needing_user_info(&candidates, &identity), &request.access_token) {
        (Some(rule), Some(access_token)) => add_user_info(context, rule, access_token, &mut identity).await,
        (Some(_), None) => Err(UserInfoError::Refused("the request has no access token; the CLI sends it since 0.5".to_owned())),
        (None, _) => Ok(()),
    };
    match (login::matching_rule(&candidates, &identity), fetched) {
        // A rule cannot deny access, so a rule that needs no UserInfo still applies.
        (Ok(rule), Err(UserInfoError::Unavailable(error))) => {
            if !context.state().has_login(&id_token.digest()) {
                tracing::warn!(rule = %rule.name, error, "UserInfo is unavailable; a later login rule applies for a short time");
            }
            let mut rule = rule.clone();
            rule.ttl.0 = rule.ttl.0.min(FALLBACK_LOGIN_TTL_MS_MAX);
            Ok((rule, identity))
        }
        (Ok(rule), _) => Ok((rule.clone(), identity)),
        (Err(refusal), Ok(())) => Err(refused(refusal)),
        (Err(refusal), Err(error)) => {
            let ErrorDetail { message, help, .. } = refusal.into();
            let message = format!("{message}; cannot use UserInfo: {error}");
            Err(match error {
                UserInfoError::Unavailable(_) => ApiError::new(Code::E0407, message, format!("try again, or {help}")),
                UserInfoError::Refused(_) => ApiError::new(Code::E0423, message, help),
            })
        }
    }
}

async fn add_user_info(
    context: &ServerContext,
    rule: &LoginRule,
    access_token: &str,
    identity: &mut Identity,
) -> Result<(), UserInfoError> {
    identity.check_access_token(access_token, &rule.audience).map_err(UserInfoError::Refused)?;
    let fetch = async {
        let _slot = context.logins.user_info_slots.acquire().await.expect("the semaphore is never closed");
        fetch_user_info(&rule.issuer, access_token).await
    };
    let late = |_| UserInfoError::Unavailable(format!("no response within {USER_INFO_FETCH_MAX:?}"));
    identity.add_user_info(timeout(USER_INFO_FETCH_MAX, fetch).await.map_err(late)??).map_err(UserInfoError::Refused)
}

/// If `id_token` was exchanged: the answer if it was exchanged for `token`, and otherwise a refusal.
fn recorded_result(context: &ServerContext, id_token: &Unverified<'_>, token: &ApiToken) -> Option<Result<Response, ApiError>> {
    let state = context.state();
    state.has_login(&id_token.digest()).then(|| {
        let record = authentication::token_record(token, &state);
        let (record, expires_at) =
            record.and_then(|record| Some((record, record.expires_at?))).ok_or_else(|| refused(LoginRefusal::Replayed))?;
        let principal =
            Principal { name: record.name.clone(), role: authentication::api_role(record.role), namespace: record.namespace.clone() };
        let answer = LoginAnswer { token: token.to_string(), expires_at: expires_at.into(), principal };
        Ok(([(header::CACHE_CONTROL, "no-store")], JsonResponse(answer)).into_response())
    })
}

async fn forward_login(context: &Arc<ServerContext>, leader: u64, caller: Caller, request: &LoginRequest) -> Result<Response, ApiError> {
    let body = Body::from(serde_json::to_vec(request).expect("wire types have string keys only"));
    let request = Request::post(LOGIN_PATH).header(header::CONTENT_TYPE, "application/json").extension(caller).body(body);
    let request = request.expect("path and header are constants");
    forward::forward_to_leader(context, leader, Consistency::Write, request, Instant::now() + HANDLER_MAX).await
}

fn refused(refusal: LoginRefusal) -> ApiError {
    ErrorDetail::from(refusal).into()
}
