//! Renews the certificate of this server and keeps its facts in the state current. `certificates.rs` issues the certificates.

use std::sync::Arc;

use api::peer::{CertificateRequest, Certified, Introduction, MEMBER_PATH, MemberRequest, NodeRole, RENEW_PATH, RenewRequest};
use bootstrap::founding::node_facts::{self, updated_facts};
use consensus::Leadership;
use model::{Code, id::NodeId, problem::chain};
use serde_json::Value;
use state::{
    Command,
    command::{CommandV1, UpdateNode},
};
use tokio::time::{MissedTickBehavior, interval};
use transport::MemberList;

use crate::{
    api_error::ApiError,
    certificates, clock,
    context::ServerContext,
    limits::{INTRODUCTION_RETRY, MEMBERS_FILE, RENEWAL_CHECK_EVERY},
    replica::Replica,
};

/// Runs until the process stops: after a change of leader, and periodically.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let mut leadership = context.replica.consensus.leadership();
    let mut authorities = context.identity.changes();
    let mut ticks = interval(RENEWAL_CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut saved = None;
    loop {
        tokio::select! {
            () = context.replica.stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = authorities.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        match introduce_node(&context).await {
            Ok(()) => {}
            Err(error) => {
                tracing::debug!(error = error.message(), "cannot update the facts of this node yet");
                // The leader cannot reach this server until the state has its address.
                ticks.reset_after(INTRODUCTION_RETRY);
            }
        }
        if let Err(error) = renew_certificate(&context).await {
            tracing::warn!(error = error.message(), "cannot renew the certificate of this server yet");
            if !context.identity.current().is_signed_by_current_authority() {
                // A rotation of the authority waits for this certificate.
                ticks.reset_after(INTRODUCTION_RETRY);
            }
        }
        save_members(&context, &mut saved);
    }
}

/// Sends changed facts of this node to the leader.
async fn introduce_node(context: &ServerContext) -> Result<(), ApiError> {
    let own = &context.settings.introduction;
    if node_facts::is_up_to_date(&context.state(), context.replica.node, own) {
        return Ok(());
    }
    let leadership = context.replica.consensus.leadership().borrow().clone();
    let request = MemberRequest::Introduce { node: context.replica.node, introduction: own.clone() };
    match leadership {
        Leadership::Leading { .. } => introduce(&context.replica, context.replica.node, own).await,
        Leadership::Following { leader, .. } => context.peers.post_json::<Value>(leader.id, MEMBER_PATH, &request).await.map(drop),
        // The leader may not have the new address of this node and cannot contact it: any other server forwards the change.
        Leadership::Unknown => {
            let mut last = ApiError::no_leader("no server leads at the moment");
            for server in node_facts::server_addresses(&context.state()).into_iter().filter(|server| server.node != context.replica.node) {
                match context.peers.post_json::<Value>(server.node.0, MEMBER_PATH, &request).await {
                    Ok(_) => return Ok(()),
                    Err(error) => last = error,
                }
            }
            Err(last)
        }
    }
}

/// Writes the facts of a node if they changed.
pub(crate) async fn introduce(replica: &Replica, node: NodeId, introduction: &Introduction) -> Result<(), ApiError> {
    let state = replica.state();
    let record = state.node(node).ok_or_else(|| ApiError::not_found(&format!("{node}")))?;
    let facts = updated_facts(record, introduction);
    if record.facts() == facts {
        return Ok(());
    }
    let update = UpdateNode { at: clock::now(), node, facts };
    match replica.consensus.propose(Command::V1(CommandV1::UpdateNode(update))).await?.1 {
        Ok(_) => Ok(()),
        Err(refused) => Err(refused.into()),
    }
}

/// Renews the certificate after half of its lifetime, or when another authority signs.
async fn renew_certificate(context: &ServerContext) -> Result<(), ApiError> {
    let current = context.identity.current();
    if !current.needs_renewal(clock::now()) {
        return Ok(());
    }
    let request = CertificateRequest { role: NodeRole::Server, request: current.key().request() };
    let leadership = context.replica.consensus.leadership().borrow().clone();
    let certified = match leadership {
        Leadership::Leading { .. } => certificates::renew_own(context, &request)?,
        Leadership::Following { leader, .. } => {
            context.peers.post_json::<Certified>(leader.id, RENEW_PATH, &RenewRequest { request, node: None }).await?
        }
        Leadership::Unknown => return Err(ApiError::no_leader("no server leads at the moment")),
    };
    let unusable =
        |error: &dyn std::error::Error| ApiError::new(Code::E0407, format!("the new certificate cannot be used: {}", chain(error)), "");
    let renewed = context.identity.renew(&certified.certificate, certified.authorities.as_ref(), &context.settings.identity_directory());
    renewed.map_err(|error| unusable(&error))?;
    tracing::info!("renewed the certificate of this server");
    Ok(())
}

/// Saves the keys of all nodes, for a start after every certificate has expired.
pub(crate) fn save_members(context: &ServerContext, saved: &mut Option<Arc<MemberList>>) {
    let members = context.peers.known();
    if members.keys.is_empty() || saved.as_ref() == Some(&members) {
        return;
    }
    match members.write(&context.settings.identity_directory().join(MEMBERS_FILE)) {
        Ok(()) => *saved = Some(members),
        Err(error) => tracing::warn!(error = %chain(&error), "cannot save the list of members"),
    }
}
