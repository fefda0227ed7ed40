//! Renews the certificate of this server and keeps its facts in the state current. `certificates.rs` issues the certificates.

use std::sync::Arc;

use api::peer::{CertificateRequest, Certified, Introduction, MEMBER_PATH, MemberRequest, NodeRole, RENEW_PATH, RenewRequest};
use bootstrap::founding::{
    log_watermark::BarReason,
    node_facts::{self, updated_facts},
};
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
    api_error::{ApiError, NO_LEADER},
    certificates,
    clock::{self, ClockWatch},
    context::ServerContext,
    limits::{INTRODUCTION_RETRY, MEMBERS_FILE, RENEWAL_CHECK_EVERY, TICK},
    raft::{clones, own_clone, replica::Replica},
    settings::Settings,
};

/// Runs until the process stops: after a change of the leader, of the resources or of the clock, and periodically.
pub(crate) async fn run(context: Arc<ServerContext>) {
    // A clone must not overwrite the facts of its original.
    own_clone::check_own_address(&context).await;
    let mut leadership = context.replica.consensus.leadership();
    let mut authorities = context.identity.changes();
    let mut ticks = interval(RENEWAL_CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut machine = Machine { introduction: context.settings.introduction.clone(), measured: None, clock: ClockWatch::start() };
    let mut machine_checks = interval(TICK);
    machine_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut saved = None;
    let mut last_refusal = None;
    loop {
        let mut may_renew = true;
        tokio::select! {
            () = context.replica.stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = authorities.changed() => match changed {
                // With a wrong clock every new certificate is due at once.
                Ok(()) => may_renew = !context.identity.current().is_signed_by_current_authority(),
                Err(_) => return,
            },
            _ = machine_checks.tick(), if context.settings.watches_machine => if !machine.has_changed() { continue },
            _ = ticks.tick() => {}
        }
        match introduce_node(&context, &machine.introduction).await {
            Ok(()) => last_refusal = None,
            Err(error) if is_clone(&error) => {
                let original = context.peers.server_address(context.replica.node).unwrap_or_default();
                context.watermark.bar(&context.replica, BarReason::Clone { original });
            }
            Err(error) => {
                let is_transient = matches!(Code::parse(error.code()), Some(NO_LEADER | Code::E0407 | Code::E0431));
                if is_transient || last_refusal.replace(error.message().to_owned()).as_deref() == Some(error.message()) {
                    tracing::debug!(error = error.message(), "cannot update the attributes of this node yet");
                } else {
                    tracing::warn!(error.code = error.code(), reason = error.message(), "the update of this node was refused");
                }
                // The leader cannot reach this server until the state has its address.
                ticks.reset_after(INTRODUCTION_RETRY);
            }
        }
        if may_renew && let Err(error) = renew_certificate(&context).await {
            tracing::warn!(error = error.message(), "cannot renew the certificate of this server yet");
            if !context.identity.current().is_signed_by_current_authority() {
                // A rotation of the authority waits for this certificate.
                ticks.reset_after(INTRODUCTION_RETRY);
            }
        }
        save_members(&context, &mut saved);
    }
}

/// What can change under a running control plane. For a new address the supervisor restarts it.
struct Machine {
    introduction: Introduction,
    /// The last measurement of the resources. A new value counts when two measurements in a row show it.
    measured: Option<(u64, u32)>,
    clock: ClockWatch,
}

impl Machine {
    fn has_changed(&mut self) -> bool {
        let own = &mut self.introduction;
        let (memory_bytes, cpu_millis) = Settings::machine_resources();
        // A server without a worker offers no CPU time.
        let resources = (memory_bytes, if own.cpu_millis == 0 { 0 } else { cpu_millis });
        let is_confirmed = self.measured.replace(resources) == Some(resources) && memory_bytes > 0;
        let is_resized = is_confirmed && resources != (own.memory_bytes, own.cpu_millis);
        if is_resized {
            (own.memory_bytes, own.cpu_millis) = resources;
            tracing::info!(memory.bytes = own.memory_bytes, cpu.millis = own.cpu_millis, "the resources of this node have changed");
        }
        self.clock.check().is_some() || is_resized
    }
}

/// Sends changed facts of this node to the leader.
async fn introduce_node(context: &ServerContext, own: &Introduction) -> Result<(), ApiError> {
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
            let mut last = ApiError::no_leader("there is currently no leader");
            for server in node_facts::server_addresses(&context.state()).into_iter().filter(|server| server.node != context.replica.node) {
                match context.peers.post_json::<Value>(server.node.0, MEMBER_PATH, &request).await {
                    Ok(_) => return Ok(()),
                    Err(error) if is_clone(&error) => return Err(error),
                    Err(error) => last = error,
                }
            }
            Err(last)
        }
    }
}

fn is_clone(refusal: &ApiError) -> bool {
    Code::parse(refusal.code()) == Some(Code::E0611)
}

/// Writes the facts that another process has sent for the server `node`.
pub(crate) async fn introduce_other(context: &ServerContext, node: NodeId, introduction: &Introduction) -> Result<(), ApiError> {
    if let Some(address) = &introduction.peer {
        clones::check_address_change(&context.peers, node, address).await?;
    }
    introduce(&context.replica, node, introduction).await
}

/// Writes the facts of a node if they changed.
async fn introduce(replica: &Replica, node: NodeId, introduction: &Introduction) -> Result<(), ApiError> {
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

/// Renews the certificate if it is due.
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
        Leadership::Unknown => return Err(ApiError::no_leader("there is currently no leader")),
    };
    let unusable =
        |error: &dyn std::error::Error| ApiError::new(Code::E0407, format!("the new certificate cannot be used: {}", chain(error)), "");
    let renewed = context.identity.renew(&certified.certificate, certified.authorities.as_ref(), &context.settings.identity_directory());
    renewed.map_err(|error| unusable(&error))?;
    tracing::info!("renewed the certificate of this server");
    let renewed = context.identity.current();
    if renewed.is_signed_by_current_authority() && renewed.needs_renewal(clock::now()) {
        tracing::warn!("the clocks of this machine and of the leader differ by hours");
    }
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
