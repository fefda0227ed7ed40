//! Commands for the cluster and its nodes. Private keys are sealed.

use std::{collections::BTreeMap, fmt};

use model::id::{NodeId, Timestamp, TokenId};
use serde::{Deserialize, Serialize};

/// Founds a cluster. Refused if there is one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundCluster {
    pub at: Timestamp,
    /// A random id that every certificate contains as text.
    pub cluster: [u8; 16],
    /// The certificate of the cluster's authority: DER.
    pub ca_certificate: Vec<u8>,
    /// The key of the authority.
    pub ca_key: SealedBytes,
    /// The first node. It is a server with the id [`crate::FOUNDER`].
    pub node: NodeFacts,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    pub at: Timestamp,
    /// Not needed by a node that rejoins with its keys, and then not consumed.
    pub join_token: Option<JoinTokenProof>,
    pub node: NodeFacts,
}

/// The id of a join token and the hash of its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenProof {
    pub token: TokenId,
    /// The sha256 of the secret.
    pub secret_hash: [u8; 32],
}

/// What a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Unique in the cluster.
    pub name: String,
    /// They identify the node and determine its roles.
    pub keys: NodeKeys,
    pub addresses: NodeAddresses,
    pub locality: Locality,
    pub labels: BTreeMap<String, String>,
    /// Memory for instances.
    pub memory_bytes: u64,
    /// CPU for instances, in thousandths of a core.
    pub cpu_millis: u32,
    /// The version of its program.
    pub release: String,
    /// The newest command schema that its program reads.
    pub schema: u32,
}

/// The sha256 of the public keys of a node, one for each of its roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeKeys {
    pub server: Option<[u8; 32]>,
    pub worker: Option<[u8; 32]>,
}

impl NodeKeys {
    /// The key of each role.
    pub fn roles(&self) -> impl Iterator<Item = (NodeRole, [u8; 32])> + use<> {
        let server = self.server.map(|key| (NodeRole::Server, key));
        server.into_iter().chain(self.worker.map(|key| (NodeRole::Worker, key)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeRole {
    /// Runs a control plane and can vote.
    Server,
    /// Runs instances and takes traffic.
    Worker,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(match self {
            Self::Server => "server",
            Self::Worker => "worker",
        })
    }
}

/// Addresses of a node as `host:port`; empty if there is none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// The control plane, for other nodes.
    pub peer: String,
    /// The worker, for other nodes.
    pub mesh: String,
    /// The API, for users.
    pub api: String,
}

/// The failure domain of a node; empty if unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Locality {
    /// A rack or a data center.
    pub zone: String,
    pub region: String,
}

/// Recovers the group with one server. The first entry afterwards; the other servers lose their role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recover {
    pub at: Timestamp,
    /// The id that the server had, or an unused one.
    pub node: NodeId,
    pub facts: NodeFacts,
}

/// The first entry after a snapshot was restored. The cluster of the snapshot may still run, so this one gets another id and
/// authority, and keeps none of its nodes and join tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The only server.
    pub recover: Recover,
    /// The new id.
    pub cluster: [u8; 16],
    /// The certificate of the new authority: DER.
    pub ca_certificate: Vec<u8>,
    /// The key of the new authority.
    pub ca_key: SealedBytes,
    /// See [`crate::State::is_drill`].
    pub is_drill: bool,
}

/// Updates the facts of a node. Name and keys cannot change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateNode {
    pub at: Timestamp,
    pub node: NodeId,
    /// All facts, with the current name and keys.
    pub facts: NodeFacts,
}

/// Removes a node and its placements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveNode {
    pub node: NodeId,
    /// Whether the node is lost, so that it cannot be stopped first.
    pub lost: bool,
}

/// Whether the scheduler places instances on a node. Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Availability {
    #[default]
    Active,
    /// Keeps its instances and gets no new ones.
    Cordoned,
    /// Its instances move to other nodes.
    Drained,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAvailability {
    pub node: NodeId,
    pub availability: Availability,
}

/// Bytes encrypted with the cluster's key. This crate never decrypts them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedBytes(pub Vec<u8>);

impl fmt::Debug for SealedBytes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Sealed({} bytes)", self.0.len())
    }
}

impl fmt::Debug for JoinTokenProof {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Admission").field("token", &self.token).finish_non_exhaustive()
    }
}
