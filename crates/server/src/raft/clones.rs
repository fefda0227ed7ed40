//! Keeps a clone of a server from taking the place of the original. Every change of a peer address passes [`check_address_change`].

use std::sync::Arc;

use api::peer::ServerAddress;
use bootstrap::founding::{log_watermark::BarReason, membership_check::MembershipProblem};
use consensus::Leadership;
use control::membership::address_change::{AddressChange, Responder, judge};
use futures_util::future::join_all;
use model::{Code, id::NodeId};
use tokio::time::sleep;

use crate::{api_error::ApiError, context::ServerContext, limits::CLONE_CHECK_EVERY, peers::Peers};

/// # Errors
/// `E0611` if a clone of `node` asks for the address `new`, and `E0609` if that cannot be excluded.
pub(crate) async fn check_address_change(peers: &Peers, node: NodeId, new: &str) -> Result<(), ApiError> {
    let Some(current) = peers.server_address(node).filter(|current| current != new) else { return Ok(()) };
    let (at_current, at_new) = tokio::join!(peers.responder(node, &current), peers.responder(node, new));
    match judge(at_current, at_new) {
        AddressChange::Allowed => Ok(()),
        AddressChange::Unconfirmed => {
            let message = format!("{} keeps the address {current}: it answers there, and is not recognized at {new}", peers.name(node.0));
            Err(ApiError::new(Code::E0609, message, "check --advertise and the firewall; if this machine is a clone, stop it"))
        }
        AddressChange::Clone => {
            tracing::warn!(node.name = peers.name(node.0), original = current, clone = new, "refused a clone of a server");
            Err(ApiError::new(Code::E0611, MembershipProblem::Clone { original: current }.to_string(), ""))
        }
    }
}

/// Uses the addresses that a server without a leader has found.
pub(crate) async fn add_discovered(peers: Arc<Peers>, servers: Vec<ServerAddress>) {
    let peers = &peers;
    let checks = servers.into_iter().map(|server| async move {
        if check_address_change(peers, server.node, &server.peer).await.is_ok() {
            peers.add_discovered(server);
        }
    });
    join_all(checks).await;
}

/// Stops this server if another process answers at the address that it advertises. This finds a clone with the `--advertise` of its
/// original, which asks for no change and never hears from a leader. Never returns.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let Some(address) = &context.settings.introduction.peer else { return std::future::pending().await };
    loop {
        let at_address = context.peers.responder(context.replica.node, address).await;
        if judge(at_address, Responder::Process(context.process_id)) == AddressChange::Clone {
            context.watermark.bar(&context.replica, BarReason::Clone { original: address.clone() });
        }
        loop {
            sleep(CLONE_CHECK_EVERY).await;
            if context.membership.contacted_leadership() == Leadership::Unknown {
                break;
            }
        }
    }
}
