//! Decides which server answers a request. The leader handles writes; a read waits until this server has applied everything that was
//! acknowledged before it.

use std::{sync::Arc, time::Duration};

use api::{
    peer::{DEADLINE_HEADER, FORWARD_PATH, IDEMPOTENCY_HEADER, PRINCIPAL_HEADER},
    v1::{SILENCE_HEADER, STALE_HEADER},
};
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use consensus::Leadership;
use control::admission::{
    caller::Caller,
    endpoint_policy::{Consistency, ReadMode, RequestTarget, strip_consistency},
};
use model::{Code, problem::chain};
use tokio::time::{Instant, timeout_at};
use transport::Delivery;

use crate::{
    api_error::{ApiError, NO_LEADER},
    audit, authentication,
    context::ServerContext,
    current_state,
    deadline::{Handler, remaining_time},
    limits::{KNOWN_MAX, NEW_LEADER_ANSWER_MAX, OWN_UPGRADE_WAIT_MAX},
    listener::request_source::RequestSource,
    raft::{quorum_contact, replica::Replica},
};

/// Runs `next` here or forwards the request to the leader.
pub(crate) async fn route(context: &Arc<ServerContext>, consistency: Consistency, mut request: Request, next: Handler) -> Response {
    let forwarded = request.extensions().get::<RequestSource>() == Some(&RequestSource::Server);
    let query = request.uri().query().unwrap_or_default();
    let target = consistency.target(query);
    let mode = ReadMode::from_query(query);
    if let Some(uri) = strip_consistency(request.uri()) {
        *request.uri_mut() = uri;
    }
    if request.method() != Method::GET {
        await_own_upgrade(&context.replica).await;
    }
    let answer = match target {
        RequestTarget::Local if mode == ReadMode::Stale => Ok(serve_stale(context, request, next).await),
        RequestTarget::Local => Ok(next.run(request).await),
        _ if mode == ReadMode::Known && request.method() == Method::GET && !forwarded => {
            Ok(serve_known(context, target, request, next).await)
        }
        RequestTarget::LocalLinearizable => match current_state::wait(&context.replica, request.extensions().get()).await {
            Ok(()) => Ok(next.run(request).await),
            Err(error) => Err(error),
        },
        RequestTarget::Leader | RequestTarget::LeaderLinearizable => {
            let hop = leader_route(&context.replica.consensus.leadership().borrow(), forwarded);
            let until = Instant::now() + remaining_time(&request);
            match hop {
                LeaderRoute::Local => serve_as_leader(context, target, request, next).await,
                LeaderRoute::Forward(leader) => forward_to_leader(context, leader, consistency, request, until).await,
                LeaderRoute::Unavailable(why) => Err(ApiError::no_leader(why)),
            }
        }
    };
    answer.into_response()
}

/// A server that starts on old data pauses the cluster until it has recorded its own release, which takes a moment.
async fn await_own_upgrade(replica: &Replica) {
    let is_recorded = |_: &u64| replica.consensus.state().0.node(replica.node).is_none_or(|own| own.is_supported());
    let _ = tokio::time::timeout(OWN_UPGRADE_WAIT_MAX, replica.consensus.applied_index().wait_for(is_recorded)).await;
}

/// How a request reaches the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaderRoute {
    /// This server leads.
    Local,
    /// The id of the leader.
    Forward(u64),
    /// With the reason.
    Unavailable(&'static str),
}

pub(crate) fn leader_route(leadership: &Leadership, forwarded: bool) -> LeaderRoute {
    match leadership {
        Leadership::Leading { .. } => LeaderRoute::Local,
        // A second hop would only follow a leader that changes.
        _ if forwarded => LeaderRoute::Unavailable("the server that received the forwarded request is not the leader"),
        Leadership::Following { leader, .. } => LeaderRoute::Forward(leader.id),
        Leadership::Unknown => LeaderRoute::Unavailable("there is currently no leader"),
    }
}

/// Handles a request as the leader. Counts rejected writes here, because the forwarding server only returns the response.
async fn serve_as_leader(context: &ServerContext, target: RequestTarget, request: Request, next: Handler) -> Result<Response, ApiError> {
    let caller = request.extensions().get::<Caller>().expect("the middleware has authenticated the request").clone();
    if target == RequestTarget::LeaderLinearizable {
        current_state::wait(&context.replica, Some(&caller)).await?;
    }
    let answer = if next.is_write { write_unless_stalled(&context.replica, request, next).await } else { next.run(request).await };
    audit::count_rejected_write(&context.metrics, &context.rejected_writes, &caller, &answer);
    Ok(answer)
}

/// Ends a write when the disk stalls, so that the client learns the cause and can retry at the next leader.
async fn write_unless_stalled(replica: &Replica, request: Request, next: Handler) -> Response {
    if let Err(cause) = replica.consensus.check_stall() {
        return replica.retry_after_fault(cause).into_response();
    }
    tokio::select! {
        biased;
        response = next.run(request) => response,
        cause = replica.consensus.wait_stalled() => ApiError::in_doubt(&replica.disk_fault(cause)).into_response(),
    }
}

/// Answers with current data if a leader responds in time, else with local data.
async fn serve_known(context: &Arc<ServerContext>, target: RequestTarget, request: Request, next: Handler) -> Response {
    let mut leadership = context.replica.consensus.leadership();
    let begin = Instant::now();
    let mut until = begin + KNOWN_MAX;
    let (parts, _) = request.into_parts();
    let copy = || Request::from_parts(parts.clone(), Body::empty());
    let mut failed_leader = None;
    loop {
        // An unreachable leader stays known until another one is elected.
        let is_other =
            |now: &Leadership| failed_leader.map_or(*now != Leadership::Unknown, |failed_leader| has_other_leader(now, failed_leader));
        let found = timeout_at(until, leadership.wait_for(is_other)).await.map(|found| found.map(|leadership| leadership.clone()));
        if failed_leader.is_some() && found.is_ok() {
            until = new_leader_deadline(begin, Instant::now());
        }
        let leader = match found {
            Ok(Ok(Leadership::Following { leader, .. })) if target != RequestTarget::LocalLinearizable => leader.id,
            Ok(Ok(_)) => {
                let left = until.saturating_duration_since(Instant::now());
                return match current_state::wait_within(&context.replica, parts.extensions.get(), left).await {
                    Ok(()) => next.run(copy()).await,
                    Err(error) if error.code() == NO_LEADER => serve_stale(context, copy(), next).await,
                    // For example a revoked token.
                    Err(error) => error.into_response(),
                };
            }
            Ok(Err(_)) | Err(_) => return serve_stale(context, copy(), next).await,
        };
        match timeout_at(until, forward_to_leader(context, leader, Consistency::LeaderRead, copy(), until)).await {
            Ok(Ok(answer)) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => return answer,
            _ => failed_leader = Some(leader),
        }
    }
}

/// The deadline for a leader that was elected at `now`; the request arrived at `begin`.
fn new_leader_deadline(begin: Instant, now: Instant) -> Instant {
    (now + NEW_LEADER_ANSWER_MAX).clamp(begin + KNOWN_MAX, begin + KNOWN_MAX + NEW_LEADER_ANSWER_MAX)
}

/// Answers with local data and marks the response as stale.
async fn serve_stale(context: &ServerContext, request: Request, next: Handler) -> Response {
    let mut response = next.run(request).await;
    let silence = quorum_contact::silence(context);
    if let Ok(node) = HeaderValue::from_bytes(context.settings.node.as_bytes()) {
        response.headers_mut().insert(STALE_HEADER, node);
    }
    let millis = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
    response.headers_mut().insert(SILENCE_HEADER, HeaderValue::from(millis));
    response
}

/// A request without a body that this server sends to the leader for `caller`.
pub(crate) fn request_on_behalf_of(caller: &Caller, method: Method, path: &str) -> Result<Request, ApiError> {
    let wrong = |_| ApiError::new(Code::E0408, "cannot forward the request", "");
    let passed = HeaderValue::from_bytes(&authentication::encode_caller(caller)).map_err(|_| wrong(()))?;
    let mut request = Request::builder().method(method).uri(format!("{FORWARD_PATH}{path}")).header(PRINCIPAL_HEADER, passed);
    if let Some(key) = &caller.idempotency_key {
        request = request.header(IDEMPOTENCY_HEADER, key);
    }
    request.body(Body::empty()).map_err(|_| wrong(()))
}

/// The request for another server, with `left` as its remaining time.
pub(crate) fn forwarded_request(request: Request, left: Duration) -> Result<Request, ApiError> {
    let (mut parts, body) = request.into_parts();
    let target = format!("{FORWARD_PATH}{}", parts.uri.path_and_query().map_or("/", |text| text.as_str()));
    parts.uri = Uri::try_from(target).map_err(|error| ApiError::new(Code::E0408, format!("cannot forward the request: {error}"), ""))?;
    let caller = parts.extensions.get::<Caller>().expect("the middleware has authenticated the request");
    let caller = HeaderValue::from_bytes(&authentication::encode_caller(caller));
    let caller = caller.map_err(|_| ApiError::new(Code::E0408, "the name of the caller cannot be forwarded", ""))?;
    parts.headers.insert(PRINCIPAL_HEADER, caller);
    parts.headers.insert(DEADLINE_HEADER, HeaderValue::from(u64::try_from(left.as_millis()).unwrap_or(u64::MAX)));
    parts.headers.remove(header::AUTHORIZATION);
    parts.headers.remove(header::HOST);
    parts.headers.remove(header::CONNECTION);
    parts.extensions.clear();
    Ok(Request::from_parts(parts, body))
}

pub(crate) async fn forward_to_leader(
    context: &Arc<ServerContext>,
    leader: u64,
    consistency: Consistency,
    request: Request,
    until: Instant,
) -> Result<Response, ApiError> {
    let left = until.saturating_duration_since(Instant::now());
    let request = forwarded_request(request, left)?;
    let mut leadership = context.replica.consensus.leadership();
    // An old leader may hang: the request gives up soon after another server leads.
    let moved = async move {
        let is_closed = leadership.wait_for(|now| has_other_leader(now, leader)).await.is_err();
        if is_closed {
            std::future::pending::<()>().await;
        }
    };
    let answer = context.peers.request_unless(leader, request, left, moved).await;
    let mut answer = answer.map_err(|error| {
        let why = format!("{} does not answer: {}", context.peers.name(leader), chain(&error));
        if consistency.is_write() { forward_error(error.delivery(), &why) } else { ApiError::no_leader(&why) }
    })?;
    answer.headers_mut().remove(header::CONNECTION);
    Ok(answer.map(Body::new))
}

/// The error for a change that the leader did not answer.
fn forward_error(delivery: Delivery, why: &str) -> ApiError {
    match delivery {
        Delivery::NotSent => ApiError::no_leader(why),
        Delivery::Unknown => ApiError::in_doubt(&format!("the leader did not respond: {why}")),
    }
}

/// Whether a server other than `leader` leads now.
fn has_other_leader(leadership: &Leadership, leader: u64) -> bool {
    match leadership {
        Leadership::Leading { .. } => true,
        Leadership::Following { leader: now, .. } => now.id != leader,
        Leadership::Unknown => false,
    }
}

#[cfg(test)]
mod tests;
