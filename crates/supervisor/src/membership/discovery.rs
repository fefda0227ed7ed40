//! Searches for the other servers while this one has no leader. Owns when the search runs and which addresses it tries
//! first; `bootstrap::founding::discovery` has the protocol.

use std::{collections::BTreeSet, sync::Arc};

use api::peer::ServerAddress;
use bootstrap::founding::{
    cluster::identity_dir,
    discovery::{PeerAddresses, exchange, search},
    membership_check::{self, Requester},
};
use tokio::time::{Instant, sleep};
use transport::{Credentials, Role};

use crate::{
    addresses,
    limits::{DISCOVERY_AFTER, DISCOVERY_EVERY, DISCOVERY_LOGGED_EVERY},
    membership::removal_watch,
    node::Node,
};

/// Searches whenever this node's control plane has no leader, and sends it the addresses. Never returns.
pub async fn run(node: Arc<Node>) {
    let Some(control_plane) =
        node.sockets.peer_address().filter(|_| node.options.kind.has_control_plane()).map(removal_watch::local_address)
    else {
        return;
    };
    let control_plane = control_plane.to_string();
    let mut logged = None;
    let mut leaderless = 0;
    loop {
        sleep(DISCOVERY_EVERY).await;
        // The node may have been removed together with its directory.
        let Ok(credentials) = Credentials::read(&identity_dir(&node.directory.path, Role::Server)) else { continue };
        let known = membership_check::known_members(&node.directory.path, Role::Server);
        let asking = Requester { node: node.enrollment().node, credentials: &credentials, known };
        let missing = search_when_leaderless(&node, &control_plane, &asking, &mut leaderless).await;
        if missing.is_empty() {
            logged = None;
        } else if logged.is_none_or(|at: Instant| at.elapsed() >= DISCOVERY_LOGGED_EVERY) {
            logged = Some(Instant::now());
            tracing::warn!(
                addresses = missing.join(", "),
                help = "start the servers that are down; if they have new addresses, start this server with   --join HOST   and the new address of one of them",
                "there is no leader, and other servers do not answer at their addresses"
            );
        }
    }
}

/// Runs one search after several checks without a leader, which `leaderless` counts. Returns the addresses of the
/// servers that were not found.
async fn search_when_leaderless(node: &Node, control_plane: &str, asking: &Requester<'_>, leaderless: &mut u32) -> Vec<String> {
    let question = |servers| PeerAddresses { node: asking.node, hears_leader: false, servers };
    let Some(own) = exchange(control_plane, asking, &question(Vec::new())).await else { return Vec::new() };
    *leaderless = if own.hears_leader { 0 } else { *leaderless + 1 };
    if *leaderless < DISCOVERY_AFTER {
        return Vec::new();
    }
    let enrollment = node.enrollment();
    let peer = addresses::introduction(node, &addresses::of_member(enrollment)).peer.unwrap_or_default();
    let others: Vec<ServerAddress> = own.servers.into_iter().filter(|server| server.node != asking.node).collect();
    let join = node.options.join.as_ref().map(|join| join.address.as_str());
    let mut start: BTreeSet<String> = removal_watch::known_servers(&node.directory.path, enrollment, join).into_iter().collect();
    start.extend(others.iter().map(|server| server.peer.clone()));
    start.extend(node.options.form.iter().flat_map(|form| form.peers.all().iter().cloned()));
    let found = search(&ServerAddress { node: asking.node, peer }, start, asking).await;
    let missing = others.into_iter().filter(|server| !found.contains_key(&server.node)).map(|server| server.peer).collect();
    let servers = found.into_iter().map(|(node, peer)| ServerAddress { node, peer }).collect();
    exchange(control_plane, asking, &question(servers)).await;
    missing
}
