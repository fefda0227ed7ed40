//! Keeps a clone of a server from taking the place of the original. The member is the process that answers at the
//! server's current address: no other process changes that address or gets a vote.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::peer::ServerAddress;
use bootstrap::founding::membership_check::MembershipProblem;
use control::membership::address_change::{AddressChange, Responder, judge};
use futures_util::future::join_all;
use model::{Code, id::NodeId};
use tokio::sync::watch;

use crate::{api_error::ApiError, peers::Peers, raft::consensus_network::CLONE_STATUS};

/// The last process that has sent a consensus message in the name of each server.
#[derive(Default)]
pub(crate) struct SenderChecks(Mutex<BTreeMap<NodeId, Sender>>);

struct Sender {
    process: u64,
    /// `None` during the check.
    is_clone: watch::Receiver<Option<bool>>,
}

impl SenderChecks {
    /// Refuses the `message` of a clone of `node`. The first message of a process starts its check, and only vote requests wait for the result.
    pub(crate) async fn check(&self, peers: &Arc<Peers>, node: NodeId, process: u64, message: &[u8]) -> Result<(), ApiError> {
        let mut is_clone = self.result_for(peers, node, process);
        if is_clone.borrow().is_none() && consensus::is_vote_request(message) {
            // Fails only while the process stops.
            let _ = is_clone.wait_for(Option::is_some).await;
        }
        if *is_clone.borrow() != Some(true) {
            return Ok(());
        }
        // The next message is checked again, because the address may change or the original may stop.
        self.0.lock().remove(&node);
        Err(ApiError::new(Code::E0611, format!("another process answers at the address of {node}"), "").status(CLONE_STATUS))
    }

    fn result_for(&self, peers: &Arc<Peers>, node: NodeId, process: u64) -> watch::Receiver<Option<bool>> {
        let mut senders = self.0.lock();
        if let Some(sender) = senders.get(&node).filter(|sender| sender.process == process) {
            return sender.is_clone.clone();
        }
        let (result, is_clone) = watch::channel(None);
        senders.insert(node, Sender { process, is_clone: is_clone.clone() });
        let peers = peers.clone();
        tokio::spawn(async move {
            let address = peers.server_address(node).unwrap_or_default();
            result.send_replace(Some(answers_instead(&peers, node, &address, process).await));
        });
        is_clone
    }
}

/// Whether another process than `process` answers as `node` at `address`.
pub(crate) async fn answers_instead(peers: &Peers, node: NodeId, address: &str, process: u64) -> bool {
    judge(peers.responder(node, address).await, Responder::Process(process)) == AddressChange::Clone
}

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
