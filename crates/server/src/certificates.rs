//! Issues certificates for the nodes of the cluster. The leader issues them; other servers pass the request on.

use api::peer::{CertificateRequest, Certified, Introduction, NodeRole as WireRole, RENEW_PATH, RenewRequest};
use axum::http::StatusCode;
use bootstrap::founding::{
    cluster::{names_for_role, open_authority},
    node_facts,
};
use model::{
    Code,
    id::{NodeId, Timestamp},
    problem::chain,
};
use transport::{IssueParams, NODE_LIFETIME, NodeIdentity, PublicKey, Role};

use crate::{api_error::ApiError, clock, context::ServerContext};

/// Issues a certificate for the node in `request`, on the leader.
pub(crate) async fn renew_certificate(context: &ServerContext, request: RenewRequest) -> Result<Certified, ApiError> {
    let role = transport_role(request.request.role);
    let key = public_key(&request.request.request)?;
    let node = request.node.unwrap_or(context.replica.node);
    if let Some(leader) = context.replica.other_leader()? {
        return context.peers.post_json(leader, RENEW_PATH, &request).await;
    }
    let state = context.state();
    let record = state.node(node).ok_or_else(|| ApiError::not_found(&format!("{node}")))?;
    let listed = match role {
        Role::Server => record.keys.server,
        Role::Worker => record.keys.worker,
    };
    if listed != Some(key.digest().to_bytes()) {
        let message = format!("{node} requested a certificate for a key that is not its own");
        return Err(ApiError::new(Code::E0421, message, "").status(StatusCode::FORBIDDEN));
    }
    let node_introduction = node_facts::introduction_of(&state, node).unwrap_or_else(|| context.settings.introduction.clone());
    issue_certificate(context, node, role, &key, &node_introduction, clock::now())
}

/// Issues a certificate for this server, which leads.
pub(crate) fn renew_own(context: &ServerContext, request: &CertificateRequest) -> Result<Certified, ApiError> {
    let known =
        node_facts::introduction_of(&context.state(), context.replica.node).unwrap_or_else(|| context.settings.introduction.clone());
    issue_certificate(context, context.replica.node, transport_role(request.role), &public_key(&request.request)?, &known, clock::now())
}

pub(crate) fn public_key(request: &[u8]) -> Result<PublicKey, ApiError> {
    PublicKey::from_request(request)
        .map_err(|error| ApiError::new(Code::E0408, format!("the certificate request cannot be used: {}", chain(&error)), ""))
}

pub(crate) fn transport_role(role: WireRole) -> Role {
    match role {
        WireRole::Server => Role::Server,
        WireRole::Worker => Role::Worker,
    }
}

pub(crate) fn issue_certificate(
    context: &ServerContext,
    node: NodeId,
    role: Role,
    key: &PublicKey,
    introduction: &Introduction,
    now: Timestamp,
) -> Result<Certified, ApiError> {
    let failed = |why: String| ApiError::new(Code::E0407, format!("cannot issue a certificate for {node}: {why}"), "try again in a moment");
    let state = context.state();
    let cluster = state.cluster().ok_or_else(|| failed("the cluster is not initialized yet".into()))?;
    let authority =
        open_authority(&cluster.ca_certificate, &cluster.ca_key.0, &context.cluster_key).map_err(|error| failed(chain(&error)))?;
    let identity = NodeIdentity { cluster: authority.cluster(), node, role };
    let issue = IssueParams { identity, key, names: &names_for_role(role, introduction), now, lifetime: NODE_LIFETIME };
    let certificate = authority.issue(&issue).map_err(|error| failed(chain(&error)))?;
    let role = match role {
        Role::Server => WireRole::Server,
        Role::Worker => WireRole::Worker,
    };
    let authorities = control::rotation::authority_set::list(&state).map_err(|error| failed(chain(&error)))?;
    Ok(Certified { role, certificate, authorities })
}
