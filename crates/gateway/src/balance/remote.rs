//! Ready instances on other nodes, an input of the gateway.

use std::time::Duration;

use model::id::{ComponentId, NodeId, RevisionNumber};

/// The other nodes on which one component is ready at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteEndpoints {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// Concurrent requests per instance. Zero removes the component from the list.
    pub max_in_flight: u32,
    /// Maximum length of the queue. Zero after a larger value: the component is scaled to 0.
    pub queue_length: u32,
    /// Maximum time in the queue.
    pub queue_wait: Duration,
    /// The nodes, without this one.
    pub nodes: Vec<RemoteNode>,
}

/// One node with ready instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteNode {
    /// The node.
    pub node: NodeId,
    /// The number of ready instances.
    pub instances: u32,
    /// It has not reported for too long, so it is tried last.
    pub silent: bool,
    /// Its region, unless that is the one of this node.
    pub far_region: Option<String>,
}
