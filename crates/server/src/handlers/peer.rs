//! The protocol between nodes: certificates, consensus messages, the cluster key, artifacts. Server certificates open all paths, worker
//! certificates those of workers, and anonymous callers may only join.

use std::sync::Arc;

use api::{
    load::LoadReport,
    node::{Report, UnchangedReport},
    peer::{
        AttestRequest, Certified, FORM_PATH, JOIN_PATH, MEMBER_PATH, MemberRequest, RENEW_PATH, RenewRequest, STANDING_PATH,
        StandingAnswer, StandingRequest, StorageStanding,
    },
    v1::{ApiRole, Principal},
};
use axum::{Extension, body::Bytes, extract::State, http::StatusCode};
use bootstrap::founding::{discovery::PeerAddresses, membership_check::redact_for_unauthenticated, node_facts};
use consensus::Leadership;
use control::admission::caller::Caller;
use control::views::liveness::Via;
use model::{Code, id::NodeId, problem::chain};
use state::command::ExternalAction;
use transport::{Caller as Peer, NodeIdentity, Role};

use crate::{
    api_error::ApiError,
    audit, authority, certificates, clock,
    context::ServerContext,
    extract::{Json, JsonResponse},
    limits::ANONYMOUS_JSON_BYTES_MAX,
    raft::{clones, divergence, replica::Replica, watermark_updates},
    renewal,
};

/// The caller on the peer port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerCaller(pub(crate) Peer);

impl PeerCaller {
    pub(crate) fn server(self) -> Result<NodeIdentity, ApiError> {
        match self.0 {
            Peer::Node(peer) if peer.identity.role == Role::Server => Ok(peer.identity),
            _ => Err(ApiError::new(Code::E0421, "only servers may ask for this", "").status(StatusCode::FORBIDDEN)),
        }
    }

    /// Whether the caller sent no certificate.
    pub(crate) fn is_anonymous(self) -> bool {
        matches!(self.0, Peer::Anonymous)
    }

    /// Whether the role of the caller allows `path`. Handlers check the rest.
    pub(crate) fn may_call(self, path: &str) -> Result<(), ApiError> {
        const JOIN_PATHS: [&str; 2] = [JOIN_PATH, STANDING_PATH];
        match self.0 {
            _ if JOIN_PATHS.contains(&path) => Ok(()),
            // Reveals to a server that forms a cluster only that one exists.
            _ if path == FORM_PATH => {
                Err(ApiError::new(Code::E0621, "this server belongs to a cluster already", "").status(StatusCode::CONFLICT))
            }
            Peer::Anonymous => self.node().map(drop),
            Peer::Node(_) if path.starts_with("/node/") => self.worker().map(drop),
            Peer::Node(_) if path == RENEW_PATH => Ok(()),
            Peer::Node(_) => self.server().map(drop),
        }
    }

    /// Rejects a removed node whose connection is still open.
    pub(crate) fn check_membership(self, context: &ServerContext) -> Result<(), ApiError> {
        match self.0 {
            Peer::Node(peer) if !context.peers.admits(&peer) => {
                let message = format!("{} was removed from the cluster", peer.identity.node);
                Err(ApiError::new(Code::E0421, message, "join again with a token and an empty data directory")
                    .status(StatusCode::FORBIDDEN))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn worker(self) -> Result<NodeIdentity, ApiError> {
        match self.0 {
            Peer::Node(peer) if peer.identity.role == Role::Worker => Ok(peer.identity),
            _ => Err(ApiError::new(Code::E0421, "only workers may ask for this", "").status(StatusCode::FORBIDDEN)),
        }
    }

    pub(crate) fn node(self) -> Result<NodeIdentity, ApiError> {
        match self.0 {
            Peer::Node(peer) => Ok(peer.identity),
            Peer::Anonymous => Err(ApiError::new(Code::E0421, "only nodes may ask for this", "").status(StatusCode::FORBIDDEN)),
        }
    }
}

/// What this server knows of a node that asks whether it was removed. A removed node has no valid certificate.
pub(crate) async fn standing(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(request): Json<StandingRequest, ANONYMOUS_JSON_BYTES_MAX>,
) -> JsonResponse<StandingAnswer> {
    let state = context.state();
    let listed = state.node(request.node).is_some_and(|node| node.keys.roles().any(|(_, key)| key == request.key.0));
    let watermark = watermark_updates::refresh(&context);
    let answer = StandingAnswer {
        group: context.settings.group.to_string(),
        index: state.index().0,
        listed,
        acknowledged: watermark.acknowledgments.of(request.node.0).map(|entry| entry.index),
        storage: watermark.storage.and_then(|storage| {
            Some(StorageStanding { generation: storage.generation, acknowledged: storage.acknowledgments.of(request.node.0)?.index })
        }),
        process: Some(context.peers.process_id),
    };
    JsonResponse(if from.is_anonymous() { redact_for_unauthenticated(answer, request.node) } else { answer })
}

pub(crate) async fn renew(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(request): Json<RenewRequest>,
) -> Result<JsonResponse<Certified>, ApiError> {
    let caller = from.node()?;
    let role = certificates::transport_role(request.request.role);
    // A server may forward the request of a worker; a worker may only ask for itself.
    let node = request.node.unwrap_or(caller.node);
    if caller.role != Role::Server && (node != caller.node || role != caller.role) {
        return Err(ApiError::new(Code::E0421, "a worker renews its own certificate only", "").status(StatusCode::FORBIDDEN));
    }
    certificates::renew_certificate(&context, RenewRequest { node: Some(node), ..request }).await.map(JsonResponse)
}

pub(crate) async fn cluster_key(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
) -> Result<Bytes, ApiError> {
    let caller = from.server()?;
    tracing::info!(node.id = caller.node.0, "the cluster key is sent to a server");
    Ok(Bytes::copy_from_slice(&*context.cluster_key.to_bytes()))
}

/// A forwarded worker report: every server that may lead needs it.
pub(crate) async fn report(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(report): Json<Report>,
) -> Result<StatusCode, ApiError> {
    let via = Via::Server(from.server()?.node);
    introduce_worker(&context.replica, &report);
    context.live.report(via, report, clock::now());
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn reports(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(reports): Json<Vec<Report>>,
) -> Result<StatusCode, ApiError> {
    let via = Via::Server(from.server()?.node);
    for report in reports {
        introduce_worker(&context.replica, &report);
        context.live.report(via, report, clock::now());
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn unchanged(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(reports): Json<Vec<UnchangedReport>>,
) -> Result<JsonResponse<Vec<NodeId>>, ApiError> {
    let (via, now) = (Via::Server(from.server()?.node), clock::now());
    let unknown = reports.into_iter().filter(|report| !context.live.repeat_report(via, *report, now));
    Ok(JsonResponse(unknown.map(|report| report.node).collect()))
}

/// Forwarded load reports.
pub(crate) async fn loads(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(reports): Json<Vec<LoadReport>>,
) -> Result<StatusCode, ApiError> {
    context.loads.receive(Via::Server(from.server()?.node), reports);
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn member(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(request): Json<MemberRequest>,
) -> Result<StatusCode, ApiError> {
    let caller = from.server()?;
    let (node, introduction) = match &request {
        MemberRequest::Introduce { node, introduction } => (node, introduction),
        // Only for itself, and only on the leader. The server repeats it until the state shows it.
        MemberRequest::Confirm { node, rotation, phase } => {
            if *node != caller.node || context.replica.other_leader()?.is_some() {
                return Err(ApiError::no_leader("a server confirms only for itself, to the leader"));
            }
            return authority::confirm_server(&context.replica, *node, *rotation, *phase).await.map(|()| StatusCode::OK);
        }
        MemberRequest::GiveKey => {
            return match context.replica.other_leader()? {
                Some(_) => Err(ApiError::no_leader("the server that was asked is not the leader")),
                None => record_key_intent(&context, caller.node).await.map(|()| StatusCode::OK),
            };
        }
    };
    if let Some(leader) = context.replica.other_leader()? {
        let _: serde_json::Value = context.peers.post_json(leader, MEMBER_PATH, &request).await?;
        return Ok(StatusCode::OK);
    }
    tracing::debug!(by = caller.node.0, node.id = node.0, "a node sends changed facts");
    renewal::introduce_other(&context, *node, introduction).await.map(|()| StatusCode::OK)
}

/// Records in the audit log that the local owner exports the cluster key. The key is not sent to the leader.
pub(super) async fn record_key_export(context: &ServerContext) -> Result<(), ApiError> {
    match context.replica.other_leader()? {
        Some(leader) => context.peers.post_json::<serde_json::Value>(leader, MEMBER_PATH, &MemberRequest::GiveKey).await.map(drop),
        None => record_key_intent(context, context.replica.node).await,
    }
}

async fn record_key_intent(context: &ServerContext, node: NodeId) -> Result<(), ApiError> {
    let name = context.state().node(node).map_or_else(|| node.to_string(), |node| node.name.clone());
    let principal = Principal { name: format!("owner of {name}"), role: ApiRole::Admin, namespace: None };
    let caller = Caller { principal, by_token: false, token: None, source_address: String::new(), idempotency_key: None };
    audit::record_intent_or_log(&context.write_queue, &caller, ExternalAction::GiveKey, "cluster/key".to_owned()).await
}

pub(crate) async fn report_state_hash(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(request): Json<AttestRequest>,
) -> Result<StatusCode, ApiError> {
    // Only for itself, and only on the leader. The next checkpoint repeats it.
    let node = from.server()?.node;
    if context.replica.other_leader()?.is_some() {
        return Err(ApiError::no_leader("the server that was asked is not the leader"));
    }
    let report =
        divergence::parse_hash(node, &request).ok_or_else(|| ApiError::new(Code::E0408, "the hash of a state is not 32 bytes", ""))?;
    context.divergence.propose_hash(report).await.map(|()| StatusCode::NO_CONTENT)
}

/// Updates the facts of a worker node in the state if this server leads and they changed. The report does not wait for the write; the next
/// one repeats the facts.
pub(super) fn introduce_worker(replica: &Replica, report: &Report) {
    let Some(introduction) = &report.introduction else { return };
    if !matches!(replica.other_leader(), Ok(None)) {
        return;
    }
    let Some(update) = node_facts::update_from_worker(&replica.state(), clock::now(), report.node, introduction) else { return };
    let replica = replica.clone();
    let node = report.node;
    tokio::spawn(async move {
        match replica.consensus.propose(update).await {
            Ok(_) => tracing::info!(node.id = node.0, "updated the attributes of a worker node"),
            Err(error) => tracing::debug!(node.id = node.0, error = chain(&error), "cannot update the attributes of a worker node yet"),
        }
    });
}

/// The addresses of the servers, for one without a leader. It sends the addresses that it discovered.
pub(crate) async fn addresses(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(request): Json<PeerAddresses>,
) -> Result<JsonResponse<PeerAddresses>, ApiError> {
    from.server()?;
    // The check of an outdated address can take longer than the caller waits.
    tokio::spawn(clones::add_discovered(context.peers.clone(), request.servers));
    let hears_leader = !matches!(context.membership.contacted_leadership(), Leadership::Unknown);
    Ok(JsonResponse(PeerAddresses { node: context.replica.node, hears_leader, servers: context.peers.servers() }))
}
