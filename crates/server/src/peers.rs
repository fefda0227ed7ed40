//! Connections to other nodes: one per node and lane. The state contains their addresses.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use antidote::Mutex;
use api::{
    peer::{ServerAddress, StandingRequest},
    v1::ErrorBody,
};
use arc_swap::ArcSwap;
use axum::body::Body;
use bootstrap::founding::discovery::Discovered;
use control::membership::address_change::Responder;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, Response, body::Incoming};
use model::{
    Code,
    id::{Digest, NodeId},
    problem::chain,
};
use serde::{Serialize, de::DeserializeOwned};
use state::{NodeRecord, State};
use tokio::time::timeout;
use transport::{
    Channel, ChannelConfig, ChannelError, ClusterId, Delivery, Dialer, ExpectedPeer, KeyDigest, MemberList, NodeIdentity, Protocol, Role,
    SharedMemberList, VerifiedPeer,
};

use crate::{
    api_error::ApiError,
    limits::{ANSWER_GRACE, HANDLER_MAX, MESH_IDLE_MAX, PEER_ANSWER_BYTES_MAX, RESPONDER_QUERY_MAX, WORKERS_ASKED_MAX},
};

/// Traffic classes with separate connections, so that none delays another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats, votes and read barriers.
    Urgent,
    Entries,
    Snapshots,
    /// Forwarded requests and reports.
    Calls,
    Bytes,
    /// Queries to workers.
    Mesh,
    /// The consensus messages of the storage group.
    Storage(consensus::TrafficClass),
    /// Writes for the leader of the storage group.
    StoreWrites,
    /// Pulls of messages, which wait at that leader.
    Pulls,
}

#[derive(Debug)]
pub(crate) struct Peers {
    /// Random. Distinguishes this process from a clone of its server.
    pub(crate) process_id: u64,
    /// Another server has refused a message of this process, because it takes this process for a clone.
    pub(crate) is_refused_as_clone: AtomicBool,
    dialer: Dialer,
    cluster: ClusterId,
    known: SharedMemberList,
    /// The addresses in the state.
    addresses: ArcSwap<BTreeMap<NodeId, Addresses>>,
    /// Addresses where servers were found while the state had others.
    discovered: Mutex<Discovered>,
    channels: Mutex<BTreeMap<(NodeId, Lane), Channel>>,
}

#[derive(Debug, Clone, Default)]
struct Addresses {
    /// The name of the node.
    name: String,
    peer: String,
    mesh: String,
}

impl Peers {
    pub(crate) fn new(dialer: Dialer) -> Self {
        let cluster = dialer.credentials.current().identity().cluster;
        let known = dialer.members.clone();
        Self {
            process_id: u64::from_le_bytes(transport::random()),
            is_refused_as_clone: AtomicBool::default(),
            dialer,
            cluster,
            known,
            addresses: ArcSwap::default(),
            discovered: Mutex::default(),
            channels: Mutex::default(),
        }
    }

    /// Takes over the nodes and addresses of `state`, and closes connections to removed nodes.
    pub(crate) fn update_members(&self, state: &State) {
        let of =
            |node: &NodeRecord| Addresses { name: node.name.clone(), peer: node.addresses.peer.clone(), mesh: node.addresses.mesh.clone() };
        let addresses: BTreeMap<_, _> = state.nodes().map(|node| (node.id, of(node))).collect();
        let mut channels = self.channels.lock();
        channels.retain(|(node, _), _| addresses.contains_key(node));
        drop(channels);
        self.addresses.store(Arc::new(addresses));
        self.known.publish(member_keys(state, self.cluster));
    }

    /// Adds an address from discovery, after `raft::clones` has allowed the change.
    pub(crate) fn add_discovered(&self, ServerAddress { node, peer }: ServerAddress) {
        if let Some(logged) = self.addresses.load().get(&node).filter(|logged| !logged.peer.is_empty()) {
            self.discovered.lock().note(node, &logged.peer, peer);
        }
    }

    /// The peer address that this server uses for `node`.
    pub(crate) fn server_address(&self, node: NodeId) -> Option<String> {
        self.servers().into_iter().find(|server| server.node == node).map(|server| server.peer)
    }

    /// Who answers with the certificate of the server `node` at `address`, on a new connection.
    pub(crate) async fn responder(&self, node: NodeId, address: &str) -> Responder {
        let expected = ExpectedPeer::Node(NodeIdentity { cluster: self.cluster, node, role: Role::Server });
        let mut responder = Responder::Nobody;
        let query = async {
            let (stream, peer) = self.dialer.dial(address, expected, Protocol::Http1).await.ok()?;
            responder = Responder::Unidentified;
            api::client::query_standing(stream, address, &StandingRequest { node, key: Digest(peer.key.to_bytes()) }).await.ok()?.process
        };
        let process = timeout(RESPONDER_QUERY_MAX, query).await.ok().flatten();
        process.map_or(responder, Responder::Process)
    }

    /// The peer addresses of all servers.
    pub(crate) fn servers(&self) -> Vec<ServerAddress> {
        let addresses = self.addresses.load();
        let discovered = self.discovered.lock();
        let servers = addresses.iter().filter(|(_, logged)| !logged.peer.is_empty());
        servers.map(|(node, logged)| ServerAddress { node: *node, peer: discovered.address(*node, &logged.peer).to_owned() }).collect()
    }

    /// The known members of the cluster.
    pub(crate) fn known(&self) -> Arc<MemberList> {
        self.known.current()
    }

    /// The name of `node`; its id if the state does not list it.
    pub(crate) fn name(&self, node: u64) -> String {
        let node = NodeId(node);
        self.addresses.load().get(&node).map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// Whether `peer` is a member of the cluster.
    pub(crate) fn admits(&self, peer: &VerifiedPeer) -> bool {
        self.known.admits(peer)
    }

    /// Sends a request and returns the response with its body as a stream.
    pub(crate) async fn request(
        &self,
        node: u64,
        lane: Lane,
        request: Request<Body>,
        within: Duration,
    ) -> Result<Response<Incoming>, ChannelError> {
        let channel = self.channel(NodeId(node), lane, None);
        channel.request(request.map(channel_body), within).await
    }

    /// As [`Self::request`] on the lane for calls, but gives up once `cancel` completes; a request that was sent by then gets a short
    /// grace period.
    pub(crate) async fn request_unless(
        &self,
        node: u64,
        request: Request<Body>,
        within: Duration,
        cancel: impl Future<Output = ()>,
    ) -> Result<Response<Incoming>, ChannelError> {
        let channel = self.channel(NodeId(node), Lane::Calls, None);
        channel.request_with_cancel(request.map(channel_body), within, cancel, ANSWER_GRACE).await
    }

    /// Sends a request and parses the JSON response.
    pub(crate) async fn request_json<A: DeserializeOwned>(
        &self,
        node: u64,
        lane: Lane,
        request: Request<Body>,
        within: Duration,
    ) -> Result<A, ApiError> {
        let unavailable = |_, why: String| ApiError::new(Code::E0407, why, "try again in a moment");
        self.exchange(node, lane, request, within, unavailable).await
    }

    /// Sends `message` as JSON to `path` and parses the JSON response.
    pub(crate) async fn post_json<A: DeserializeOwned>(&self, node: u64, path: &str, message: &impl Serialize) -> Result<A, ApiError> {
        let body = serde_json::to_vec(message).expect("wire types have string keys only");
        let request = Request::post(path).header("content-type", "application/json").body(Body::from(body));
        self.request_json(node, Lane::Calls, request.expect("a constant path is one"), HANDLER_MAX).await
    }

    /// As [`Self::request_json`] for a change: without a response it is in doubt.
    pub(crate) async fn request_change<A: DeserializeOwned>(
        &self,
        node: u64,
        request: Request<Body>,
        within: Duration,
    ) -> Result<A, ApiError> {
        let unavailable = |sent, why: String| match sent {
            Delivery::NotSent => ApiError::no_leader(&why),
            Delivery::Unknown => ApiError::in_doubt(&why),
        };
        self.exchange(node, Lane::Calls, request, within, unavailable).await
    }

    async fn exchange<A: DeserializeOwned>(
        &self,
        node: u64,
        lane: Lane,
        request: Request<Body>,
        within: Duration,
        unavailable: impl Fn(Delivery, String) -> ApiError,
    ) -> Result<A, ApiError> {
        let unavailable = |sent, why: String| unavailable(sent, format!("{} does not answer: {why}", self.name(node)));
        let answer = self.request(node, lane, request, within).await.map_err(|error| unavailable(error.delivery(), chain(&error)))?;
        let unavailable = |why| unavailable(Delivery::Unknown, why);
        let (head, body) = answer.into_parts();
        let whole =
            timeout(within, Limited::new(body, PEER_ANSWER_BYTES_MAX).collect()).await.map_err(|_| unavailable("in time".into()))?;
        let bytes = whole.map_err(|error| unavailable(error.to_string()))?.to_bytes();
        if head.status.is_success() {
            let bytes: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
            return serde_json::from_slice(bytes).map_err(|error| unavailable(error.to_string()));
        }
        Err(match serde_json::from_slice::<ErrorBody>(&bytes) {
            Ok(ErrorBody { error }) => ApiError::from(error).status(head.status),
            Err(_) => unavailable(format!("status {}", head.status)),
        })
    }

    /// The connection for `lane` to `node`. `fallback` is the address for nodes that the state does not list.
    pub(crate) fn channel(&self, node: NodeId, lane: Lane, fallback: Option<&str>) -> Channel {
        let addresses = self.addresses.load();
        let discovered = self.discovered.lock();
        let known = addresses.get(&node).map(|logged| match lane {
            Lane::Mesh => logged.mesh.as_str(),
            _ => discovered.address(node, &logged.peer),
        });
        let address = known.filter(|address| !address.is_empty()).or(fallback).unwrap_or_default();
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&(node, lane)).filter(|channel| channel.to() == address) {
            return channel.clone();
        }
        let role = if lane == Lane::Mesh { Role::Worker } else { Role::Server };
        let expected = ExpectedPeer::Node(NodeIdentity { cluster: self.cluster, node, role });
        let idle_max = (lane == Lane::Mesh && addresses.len() > WORKERS_ASKED_MAX).then_some(MESH_IDLE_MAX);
        let channel = Channel::new(ChannelConfig { idle_max, ..ChannelConfig::new(self.dialer.clone(), address, expected) });
        channels.insert((node, lane), channel.clone());
        channel
    }
}

fn channel_body(body: Body) -> transport::Body {
    body.map_err(Into::into).boxed_unsync()
}

/// The keys of all nodes in `state`.
fn member_keys(state: &State, cluster: ClusterId) -> MemberList {
    let role = |role| match role {
        state::command::NodeRole::Server => Role::Server,
        state::command::NodeRole::Worker => Role::Worker,
    };
    let keys = state.nodes().flat_map(|node| {
        let identity = move |of| NodeIdentity { cluster, node: node.id, role: role(of) };
        node.keys.roles().map(move |(of, key)| (KeyDigest::from_bytes(key), identity(of)))
    });
    MemberList { complete_to: NodeId(state.index().0), keys: keys.collect() }
}
