//! Finds the other servers when the addresses in the log are outdated, for example after a new router or a power
//! failure. Without a leader the log cannot be corrected. Found addresses are kept in memory until there is one.
//!
//! A server queries all known addresses and sends its own. The TLS certificate proves the identity of the answering
//! server, now and on every later connection, so a wrong address does no harm except for a connection attempt. Only
//! servers may send or query addresses.

use std::collections::{BTreeMap, BTreeSet};

use api::peer::ServerAddress;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Limited};
use model::{id::NodeId, problem::chain};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use transport::{Channel, ChannelConfig, ExpectedPeer};

use crate::founding::{
    limits::{DISCOVERY_ADDRESSES_MAX, DISCOVERY_BYTES_MAX, SERVER_QUERY_MAX},
    membership_check::Requester,
};

/// The route on the peer port.
pub const PATH: &str = "/peer/v1/addresses";

/// Request and response of a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerAddresses {
    pub node: NodeId,
    /// Whether the sender has a leader, which then corrects the addresses in the log.
    pub hears_leader: bool,
    /// Known peer addresses of servers.
    pub servers: Vec<ServerAddress>,
}

/// Queries all `addresses`, and those in the answers, and sends `own` and all found ones along. Returns the address of
/// every other server that answered.
pub async fn search(own: &ServerAddress, mut addresses: BTreeSet<String>, requester: &Requester<'_>) -> BTreeMap<NodeId, String> {
    let mut found = BTreeMap::new();
    let mut asked = BTreeSet::new();
    loop {
        let left = DISCOVERY_ADDRESSES_MAX - asked.len();
        let next: Vec<String> = addresses.difference(&asked).filter(|address| !address.is_empty()).take(left).cloned().collect();
        if next.is_empty() {
            return found;
        }
        let query = PeerAddresses { node: own.node, hears_leader: false, servers: with_own(own, &found) };
        let answers = join_all(next.iter().map(|address| exchange(address, requester, &query))).await;
        for (address, answer) in next.iter().zip(answers) {
            let Some(answer) = answer else { continue };
            if answer.node != own.node {
                found.insert(answer.node, address.clone());
            }
            addresses.extend(answer.servers.into_iter().map(|server| server.peer));
        }
        asked.extend(next);
    }
}

/// `found`, and `own` if its address is known.
pub fn with_own(own: &ServerAddress, found: &BTreeMap<NodeId, String>) -> Vec<ServerAddress> {
    let others = found.iter().map(|(node, peer)| ServerAddress { node: *node, peer: peer.clone() });
    std::iter::once(own.clone()).filter(|own| !own.peer.is_empty()).chain(others).collect()
}

/// Queries the server at `address`. `None` without an answer in time.
pub async fn exchange(address: &str, requester: &Requester<'_>, query: &PeerAddresses) -> Option<PeerAddresses> {
    match timeout(SERVER_QUERY_MAX, ask(address, requester, query)).await {
        Ok(Ok(answer)) => Some(answer),
        Ok(Err(error)) => {
            tracing::debug!(address, error, "no server of the cluster answers at this address");
            None
        }
        Err(_) => None,
    }
}

async fn ask(address: &str, requester: &Requester<'_>, query: &PeerAddresses) -> Result<PeerAddresses, String> {
    let channel = Channel::new(ChannelConfig::new(requester.dialer(), address, ExpectedPeer::AnyServer));
    let body = transport::body(serde_json::to_vec(query).expect("addresses and numbers are JSON"));
    let request = http::Request::post(PATH).header(http::header::CONTENT_TYPE, "application/json").body(body);
    let request = request.expect("a constant path is one");
    let (head, body) = channel.request(request, SERVER_QUERY_MAX).await.map_err(|error| chain(&error))?.into_parts();
    if !head.status.is_success() {
        return Err(format!("status {}", head.status));
    }
    let answer = Limited::new(body, DISCOVERY_BYTES_MAX).collect().await.map_err(|error| error.to_string())?.to_bytes();
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}

/// Found addresses, each with the one in the log at that time. If the log has changed since, its address is newer.
#[derive(Debug, Clone, Default)]
pub struct Discovered(BTreeMap<NodeId, Replaced>);

#[derive(Debug, Clone)]
struct Replaced {
    logged: String,
    by: String,
}

impl Discovered {
    /// Records that `node` listens at `address` while the log has `logged`.
    pub fn note(&mut self, node: NodeId, logged: &str, address: String) {
        self.0.insert(node, Replaced { logged: logged.to_owned(), by: address });
    }

    pub fn address<'a>(&'a self, node: NodeId, logged: &'a str) -> &'a str {
        self.0.get(&node).filter(|replaced| replaced.logged == logged).map_or(logged, |replaced| &replaced.by)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovered_address_holds_until_log_changes() {
        let mut found = Discovered::default();
        assert_eq!(found.address(NodeId(1), "old:1"), "old:1");
        found.note(NodeId(1), "old:1", "new:1".to_owned());
        assert_eq!(found.address(NodeId(1), "old:1"), "new:1");
        assert_eq!(found.address(NodeId(2), "old:1"), "old:1", "another server has that address now");
        assert_eq!(found.address(NodeId(1), "newer:1"), "newer:1");
    }

    #[test]
    fn sends_other_addresses_when_own_is_unknown() {
        let own = |peer: &str| ServerAddress { node: NodeId(1), peer: peer.to_owned() };
        let other = ServerAddress { node: NodeId(2), peer: "b:1".to_owned() };
        let found = BTreeMap::from([(other.node, other.peer.clone())]);
        assert_eq!(with_own(&own("a:1"), &found), [own("a:1"), other.clone()]);
        assert_eq!(with_own(&own(""), &found), [other]);
    }
}
