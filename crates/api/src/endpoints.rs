//! The endpoint stream: which nodes have ready instances of which component. Gateways balance over it.

use model::{
    id::{ComponentId, Digest, Index, NodeId, RevisionNumber},
    quantity::Millis,
};
use serde::{Deserialize, Serialize};

/// `GET`, NDJSON of [`EndpointUpdate`]: the whole table first, then each change. Workers of one [`Scope`](crate::node::Scope) get the same nodes.
pub const ENDPOINTS_PATH: &str = "/node/v1/endpoints";

/// The path for a worker that has the table of `index`. The first line then is the whole table, or a change with a `checksum`.
pub fn resume_path(index: Index) -> String {
    format!("{ENDPOINTS_PATH}?since={}", index.0)
}

/// The query of [`resume_path`].
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub struct EndpointsQuery {
    /// The index of the worker's table.
    pub since: Option<Index>,
}

/// The sum of the hashes of all entries of a table. Servers hear reports at different times, so only this proves that the changes of one
/// server fit the table of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TableChecksum(u64);

impl TableChecksum {
    /// Counts a [`MeshNode`] or a [`ComponentEndpoints`].
    pub fn add(&mut self, entry: &impl Serialize) {
        self.0 = self.0.wrapping_add(Self::hash(entry));
    }

    /// Reverses [`Self::add`].
    pub fn remove(&mut self, entry: &impl Serialize) {
        self.0 = self.0.wrapping_sub(Self::hash(entry));
    }

    fn hash(entry: &impl Serialize) -> u64 {
        let digest = Digest::of(&serde_json::to_vec(entry).expect("wire types have string keys only"));
        u64::from_le_bytes(std::array::from_fn(|at| digest.0[at]))
    }
}

/// One line of the endpoint stream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointUpdate {
    /// Log index of the state it was derived from. A worker refuses a lower one than its own and starts the stream over.
    pub index: Index,
    /// Replaces the complete table: entries that are not included are removed.
    #[serde(default)]
    pub whole: bool,
    /// Replaces one half of the table. Only workers that have asked for their own apps get this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TableHalf>,
    /// Of the table after this change, in the first line of a resumed stream. A worker that has another one asks for the whole table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<TableChecksum>,
    /// New or changed nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<MeshNode>,
    /// Nodes that left the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_nodes: Vec<NodeId>,
    /// New or changed components.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<ComponentEndpoints>,
    /// Components that no gateway needs any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_components: Vec<(ComponentId, RevisionNumber)>,
}

/// The nodes are the same for all workers, and the components are not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TableHalf {
    /// [`EndpointUpdate::nodes`].
    Nodes,
    /// [`EndpointUpdate::components`].
    Components,
}

impl EndpointUpdate {
    /// Whether the entries of `half` that it does not include are removed.
    pub fn is_complete(&self, half: TableHalf) -> bool {
        self.whole || self.replaces == Some(half)
    }
}

/// A node as other nodes reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MeshNode {
    /// Its id.
    pub node: NodeId,
    /// `HOST:PORT` of its mesh port; empty if it has none or its version does not support it.
    #[serde(default)]
    pub mesh: String,
    /// Empty if it has none.
    #[serde(default)]
    pub zone: String,
    /// Empty if it has none, if the cluster has one region, or while it has a node that would drop this field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// SHA-256 of the public key of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_key: Option<Digest>,
    /// SHA-256 of the public key of its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_key: Option<Digest>,
    /// It has not reported recently, or cannot serve: gateways try it last.
    #[serde(default)]
    pub silent: bool,
}

/// The endpoints of a component in one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentEndpoints {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// Concurrent requests per instance.
    pub max_in_flight: u32,
    /// Requests that may wait at a gateway.
    pub queue_length: u32,
    /// The longest wait in the queue.
    pub queue_wait: Millis,
    /// Nodes with their number of ready instances, in order of id.
    pub ready: Vec<(NodeId, u32)>,
}
