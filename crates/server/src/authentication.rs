//! Authentication of API requests: from the connection and its token to a principal. What a principal may do is decided in
//! `control::admission::principal`.
//!
//! The local owner (root, or the user that the server runs as) needs no token over the API socket and over loopback. All other callers do.
//! A forwarded request carries the principal that another server authenticated; only a server certificate allows that.

use std::sync::Arc;

use api::{
    peer::{IDEMPOTENCY_HEADER, PRINCIPAL_HEADER},
    v1::{ApiRole, NAME_HEADER, Principal},
};
use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use control::admission::{
    caller::Caller,
    endpoint_policy::{Data, EndpointPolicy},
    principal,
};
use model::{
    Code,
    id::{Timestamp, TokenId},
    problem::chain,
};
use state::{ApiTokenRecord, State as ClusterState};
use transport::{ApiToken, TokenHash};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    current_state::{NEW_TOKEN_HELP, confirm_token, token_revoked},
    limits::{IDEMPOTENCY_KEY_BYTES_MAX, READ_BARRIER_MAX, TOKEN_CHECK_EVERY},
    listener::{connection_slots::ConnectionOwner, request_source::RequestSource},
};

/// Name in the history for the local owner when the client sends none.
pub(crate) const LOCAL_OWNER: &str = "local owner";

/// Authenticates a request.
///
/// # Errors
/// E0423 if the token is missing, unknown, revoked or expired.
pub(crate) fn authenticate(source: RequestSource, headers: &HeaderMap, state: &ClusterState, now: Timestamp) -> Result<Caller, ApiError> {
    if source == RequestSource::Server {
        let forwarded = headers.get(PRINCIPAL_HEADER).and_then(|value| serde_json::from_slice::<ForwardedCaller>(value.as_bytes()).ok());
        let forwarded = forwarded.ok_or_else(|| ApiError::new(Code::E0408, "a forwarded request has no valid principal", ""))?;
        let ForwardedCaller { principal, by_token, token, from } = forwarded;
        let caller = Caller { principal, by_token, token, source_address: from, idempotency_key: idempotency_key(headers)? };
        // The forwarding server may not have applied the revocation of the token yet.
        return if caller.has_valid_token(state, now) { Ok(caller) } else { Err(token_revoked()) };
    }
    let key = idempotency_key(headers)?;
    let from = match source {
        RequestSource::Tls(address) => address.ip().to_string(),
        RequestSource::Socket | RequestSource::Loopback | RequestSource::OtherUser(_) | RequestSource::Proxy | RequestSource::Server => {
            String::new()
        }
    };
    match bearer_token(headers)? {
        Some(token) => verify_token(&token, state, now).map(|(token, principal)| Caller {
            principal,
            by_token: true,
            token: Some(token),
            source_address: from,
            idempotency_key: key,
        }),
        None if matches!(source, RequestSource::Socket | RequestSource::Loopback) => {
            let principal = Principal { name: LOCAL_OWNER.to_owned(), role: ApiRole::Admin, namespace: None };
            let mut caller = Caller { principal, by_token: false, token: None, source_address: from, idempotency_key: key };
            // The same name in all records, whether or not the request body contains one.
            let claimed = headers.get(NAME_HEADER).and_then(|name| name.to_str().ok()).unwrap_or_default();
            caller.principal.name = caller.audit_name(claimed);
            Ok(caller)
        }
        None if matches!(source, RequestSource::OtherUser(_)) => Err(other_user_error(source)),
        None if source == RequestSource::Proxy => Err(unauthorized(
            "the request came through a proxy, and has no token",
            "send a token; an admin creates it with   shoal token create",
        )),
        None => Err(unauthorized(
            "the request has no token",
            "log in with   shoal login URL   or set SHOAL_TOKEN; in GitHub Actions, grant `id-token: write`",
        )),
    }
}

/// A caller as one server forwards it to another.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct ForwardedCaller {
    principal: Principal,
    by_token: bool,
    token: Option<TokenId>,
    from: String,
}

/// The value of [`PRINCIPAL_HEADER`].
pub(crate) fn encode_caller(caller: &Caller) -> Vec<u8> {
    let Caller { principal, by_token, token, source_address: from, .. } = caller.clone();
    serde_json::to_vec(&ForwardedCaller { principal, by_token, token, from }).expect("a principal has string keys only")
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(IDEMPOTENCY_HEADER) else { return Ok(None) };
    let text = value.to_str().ok().filter(|text| !text.is_empty() && text.len() <= IDEMPOTENCY_KEY_BYTES_MAX);
    let wrong = || ApiError::new(Code::E0408, "the Idempotency-Key is empty, too long or not text", "send a random key, such as a UUID");
    text.map(|text| Some(text.to_owned())).ok_or_else(wrong)
}

fn bearer_token(headers: &HeaderMap) -> Result<Option<ApiToken>, ApiError> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let text = value.to_str().ok().and_then(|text| text.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (_, token) = text.ok_or_else(|| unauthorized("the Authorization header is not `Bearer TOKEN`", ""))?;
    token
        .trim()
        .parse()
        .map(Some)
        .map_err(|error| unauthorized(&format!("the token cannot be read: {error}"), "copy the complete token again"))
}

/// The record with the ID and the secret of `token`, even if it has expired.
pub(crate) fn token_record<'a>(token: &ApiToken, state: &'a ClusterState) -> Option<&'a ApiTokenRecord> {
    let record = state.api_token(&token.id.to_string().parse().ok()?)?;
    (token.hash() == TokenHash::from_bytes(record.secret_hash)).then_some(record)
}

fn verify_token(token: &ApiToken, state: &ClusterState, now: Timestamp) -> Result<(TokenId, Principal), ApiError> {
    // The same message for an unknown id and a wrong secret, so that guessing reveals nothing.
    let Some(known) = token_record(token, state) else { return Err(unauthorized("this token is not known", NEW_TOKEN_HELP)) };
    if known.is_expired(now) {
        return Err(unauthorized(&format!("the token `{}` has expired", known.id), NEW_TOKEN_HELP));
    }
    Ok((known.id.clone(), Principal { name: known.name.clone(), role: api_role(known.role), namespace: known.namespace.clone() }))
}

/// The error for a local user who is not the owner and sends no token.
fn other_user_error(source: RequestSource) -> ApiError {
    let who = match source {
        RequestSource::OtherUser(Some(user)) => format!("user {user} of this machine is not the user that the server runs as"),
        _ => "the local user of this connection is unknown".to_owned(),
    };
    let help = "log in with   shoal login URL   or set SHOAL_TOKEN; or run the command as the user the server runs as, or as root:   \
                sudo shoal --data-dir DIR …";
    unauthorized(&format!("{who}, and the request has no token"), help)
}

pub(crate) fn api_role(role: state::command::ApiRole) -> ApiRole {
    match role {
        state::command::ApiRole::Viewer => ApiRole::Viewer,
        state::command::ApiRole::Deployer => ApiRole::Deployer,
        state::command::ApiRole::Admin => ApiRole::Admin,
    }
}

fn unauthorized(why: &str, help: &str) -> ApiError {
    ApiError::new(Code::E0423, why, help).status(StatusCode::UNAUTHORIZED)
}

/// Authenticates and authorizes a request, runs `next`, and ends a streamed response together with its token.
pub(crate) async fn authorize<F: Future<Output = Response>>(
    context: &Arc<ServerContext>,
    policy: EndpointPolicy,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let Some(role) = policy.role else { return next(request).await };
    let source = request.extensions().get::<RequestSource>().copied().unwrap_or(RequestSource::OtherUser(None));
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let known = authenticate_current(context, source, request.headers()).await;
    let response = async {
        let caller = known.clone()?;
        principal::authorize(&caller.principal, role, &format!("send `{method} {path}`"))?;
        request.extensions_mut().insert(caller.clone());
        record_connection_owner(&request);
        confirm_token(context, policy.data, &caller).await?;
        Ok::<_, ApiError>(next(request).await)
    };
    let response = response.await.into_response();
    if let Some(error) = response.extensions().get::<ApiError>().filter(|error| is_authorization_error(error)) {
        let who = known.as_ref().map_or("unknown", |caller| &caller.principal.name);
        let code = error.code();
        tracing::warn!(by = who, from = %source, http.method = %method, url.path = path, error.code = code, "rejected an unauthorized caller");
    }
    match known {
        Ok(caller) => context.stream_slots.limit_stream(caller.token.clone(), response, token_ended(context.clone(), policy.data, caller)),
        Err(_) => response,
    }
}

/// A server refuses an unknown token only after it has tried to catch up with the leader: the token may be new, or the server.
async fn authenticate_current(context: &ServerContext, source: RequestSource, headers: &HeaderMap) -> Result<Caller, ApiError> {
    {
        let state = &context.replica.consensus.state().0;
        let result = authenticate(source, headers, state, clock::now());
        if result.is_ok() || !has_unknown_token(headers, state) {
            return result;
        }
    }
    let caught_up = catch_up(context).await;
    let state = context.state();
    match (authenticate(source, headers, &state, clock::now()), caught_up) {
        // The client must try again: a new server knows no tokens, and the ID token of a login cannot be exchanged twice.
        (Err(_), Err(error)) if state.cluster().is_none() || !state.cluster_spec().logins.is_empty() => Err(error),
        (result, _) => result,
    }
}

async fn catch_up(context: &ServerContext) -> Result<(), ApiError> {
    let slot = tokio::time::timeout(READ_BARRIER_MAX, context.logins.unknown_token_slots.acquire()).await;
    let _slot = slot.map_err(|_| ApiError::new(Code::E0407, "too many requests have an unknown token", "try again in a moment"))?;
    context.replica.consensus.read_barrier(READ_BARRIER_MAX).await.map(drop).map_err(|error| ApiError::no_leader(&chain(&error)))
}

fn has_unknown_token(headers: &HeaderMap, state: &ClusterState) -> bool {
    matches!(bearer_token(headers), Ok(Some(token)) if token_record(&token, state).is_none())
}

/// Other refusals, such as a permission that is not accepted yet, are normal operation and not logged.
fn is_authorization_error(error: &ApiError) -> bool {
    matches!(Code::parse(error.code()), Some(Code::E0421 | Code::E0423))
}

/// Assigns the connection to the authenticated caller.
fn record_connection_owner(request: &Request) {
    let extensions = request.extensions();
    if let (Some(owner), Some(caller)) = (extensions.get::<ConnectionOwner>(), extensions.get::<Caller>()) {
        owner.set(caller.token.as_ref().map_or(LOCAL_OWNER, TokenId::as_str));
    }
}

/// Returns when this server would no longer accept the token of `caller` for a new request for `data`.
async fn token_ended(context: Arc<ServerContext>, data: Data, caller: Caller) {
    while confirm_token(&context, data, &caller).await.is_ok() && caller.has_valid_token(&context.state(), clock::now()) {
        tokio::time::sleep(TOKEN_CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn only_authenticated_requests_set_connection_owner() {
        let ask = |caller: Option<Caller>| {
            let owner = ConnectionOwner::default();
            let mut request = Request::get("/").extension(owner.clone());
            if let Some(caller) = caller {
                request = request.extension(caller);
            }
            record_connection_owner(&request.body(Body::empty()).expect("a request"));
            owner.is_known()
        };
        let principal = Principal { name: "ana".into(), role: ApiRole::Viewer, namespace: None };
        assert!(ask(Some(Caller { principal, by_token: true, token: None, source_address: String::new(), idempotency_key: None })));
        assert!(!ask(None), "an endpoint without authentication sets no owner");
    }

    #[test]
    fn only_authorization_errors_are_logged_as_warnings() {
        let warns = |code: Code| is_authorization_error(&ApiError::new(code, "", ""));
        assert!(warns(Code::E0421) && warns(Code::E0423));
        assert!(!warns(Code::E0211) && !warns(Code::E0404), "a missing flag is not an authorization error");
    }

    #[test]
    fn local_owner_may_choose_name_and_other_users_may_not() {
        let named = |source: RequestSource, name: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            name.map(|name| headers.insert(NAME_HEADER, header::HeaderValue::from_static(name)));
            authenticate(source, &headers, &ClusterState::default(), Timestamp(0)).map(|caller| caller.principal.name).ok()
        };
        assert_eq!(named(RequestSource::Socket, Some("root@laptop")).as_deref(), Some("root@laptop"));
        assert_eq!(named(RequestSource::Loopback, None).as_deref(), Some(LOCAL_OWNER));
        assert_eq!(named(RequestSource::OtherUser(Some(7)), Some("root@laptop")), None, "a name is no authentication");
    }
}
