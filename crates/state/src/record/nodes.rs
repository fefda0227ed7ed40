//! Records of the cluster and its nodes.

use std::collections::BTreeMap;

use model::{
    id::{Index, NodeId, Timestamp},
    placement::Constraints,
};
use serde::{Deserialize, Serialize};

use crate::{
    command::{Availability, Locality, NodeAddresses, NodeFacts, NodeKeys, SealedBytes},
    table::Row,
    watch_cache::ObjectKey,
};

/// Id of the node that founds a cluster. Consensus needs a number before there is a log, so it cannot be a log index.
/// No other node gets it: a join is never the first entry, and indexes only grow.
pub const FOUNDER: NodeId = NodeId(1);

/// There is one, from the first entry on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// A random id.
    pub id: [u8; 16],
    pub created_at: Timestamp,
    /// The certificate of the authority that signs: DER.
    pub ca_certificate: Vec<u8>,
    /// The key of the authority.
    pub ca_key: SealedBytes,
    /// The schema that the cluster writes: the lowest one of all servers. It never falls, because older entries must
    /// stay readable.
    pub schema: u32,
    /// Index of the last change of any field.
    pub version: Index,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The log index of its first join, or [`crate::FOUNDER`]. Never reused.
    pub id: NodeId,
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
    /// The ordinal of its instances: the lowest free one when the worker joined. 0 for a node without a worker.
    pub ordinal: u32,
    pub joined_at: Timestamp,
    /// The lost node that it replaced.
    pub replaces: Option<NodeId>,
    /// Index of the last change of any field.
    pub version: Index,
    /// A separate record in snapshots.
    #[serde(skip)]
    pub availability: Availability,
}

impl NodeRecord {
    /// Whether its program may be part of this cluster. An older program would ignore `auth` or a Volume.
    pub fn is_supported(&self) -> bool {
        self.schema >= crate::command::OLDEST_PEER_SCHEMA
    }

    /// The value of a label. Every node has the labels `node`, `zone` and `region`, which its own labels override.
    pub fn label(&self, key: &str) -> Option<&String> {
        let built_in = || match key {
            "node" => Some(&self.name),
            "zone" => Some(&self.locality.zone),
            "region" => Some(&self.locality.region),
            _ => None,
        };
        self.labels.get(key).or_else(built_in)
    }

    /// Whether the node has every label that `constraints` select.
    pub fn matches_constraints(&self, constraints: &Constraints) -> bool {
        constraints.node_selector.iter().all(|(key, value)| self.label(key) == Some(value))
    }

    /// The facts as a command contains them.
    pub fn facts(&self) -> NodeFacts {
        NodeFacts {
            name: self.name.clone(),
            keys: self.keys,
            addresses: self.addresses.clone(),
            locality: self.locality.clone(),
            labels: self.labels.clone(),
            memory_bytes: self.memory_bytes,
            cpu_millis: self.cpu_millis,
            release: self.release.clone(),
            schema: self.schema,
        }
    }

    /// Whether the node has a control plane.
    pub fn is_server(&self) -> bool {
        self.keys.server.is_some()
    }

    /// Whether the node runs instances.
    pub fn is_worker(&self) -> bool {
        self.keys.worker.is_some()
    }
}

impl Row for ClusterRecord {
    type Key = ();

    fn key(&self) {}

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Cluster
    }
}

impl Row for NodeRecord {
    type Key = NodeId;

    fn key(&self) -> NodeId {
        self.id
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Node(self.id, self.name.clone())
    }
}
