//! The load of components, from workers to the leader. The autoscaler sizes components by it.

use model::{
    id::{ComponentId, NodeId, PlacementId, RevisionNumber, Timestamp},
    release::ReleaseReport,
};
use serde::{Deserialize, Serialize};

use crate::pace::Pace;

/// `POST`, JSON of [`LoadReport`]; answers 204. The server passes it on to the other servers.
pub const LOAD_PATH: &str = "/node/v1/load";

/// The load on one node. Sent every [`Pace::heartbeat_every`], also when idle, and at once when a queue forms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadReport {
    /// The node.
    pub node: NodeId,
    /// Increases with every report, also across restarts. Late reports with a lower number are dropped.
    pub sequence: u64,
    /// Busy components only.
    pub components: Vec<ComponentLoad>,
    /// The requests that began at the gateway of this node. Only in a cluster with several regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entered: Vec<EnteredLoad>,
    /// The releases in which the gateway of this node had requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<ReleaseReport>,
    /// As [`ComponentLoad::pressure`], for all components together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pressure: Option<f64>,
    /// The bytes that its sandboxes hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// As [`ComponentLoad::memory`], for components without requests whose sandboxes are kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<(ComponentId, u64)>,
    /// What may keep this node or its neighbors from serving.
    #[serde(default)]
    pub health: NodeHealth,
    /// The pace that it keeps.
    #[serde(default, skip_serializing_if = "Pace::is_normal")]
    pub pace: Pace,
}

/// The requests of clients and links for one component that began at one gateway within ten seconds, wherever they were served.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnteredLoad {
    /// The component.
    pub component: ComponentId,
    /// Requests that ended in the last second.
    pub per_second: f64,
    /// Open requests, if there has been one for seconds without a gap.
    pub open: u32,
}

/// What a worker has found out about its node, and about those that it probes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeHealth {
    /// Nodes whose mesh port answers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reached: Vec<NodeId>,
    /// Those whose mesh port does not, each with the error.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<(NodeId, String)>,
    /// Free bytes in the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free: Option<u64>,
    /// Why the disk takes no more code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_fault: Option<String>,
    /// The instances that cannot start because of that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked: Vec<PlacementId>,
    /// How the last workers have ended, if they keep dying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash_loop: Option<String>,
    /// The process that reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessId>,
    /// The mesh address of that process, on a node without a control plane.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The first process that ran with this data directory at that address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_process: Option<ProcessId>,
}

/// Distinguishes the worker processes of one node, also on different machines. Ordered by their start times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProcessId(pub u64);

impl ProcessId {
    /// `random` separates processes that start in the same millisecond.
    pub fn new(started_at: Timestamp, random: u16) -> Self {
        Self((started_at.0 << u16::BITS) | u64::from(random))
    }
}

/// The load of one component on one node, over all revisions. The figures can be summed over nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentLoad {
    /// The component.
    pub component: ComponentId,
    /// Requests in flight at instances on this node, averaged over the last second.
    pub in_flight_1s: f64,
    /// The same over ten seconds.
    pub in_flight_10s: f64,
    /// Requests that wait on this node: for an instance, a sandbox or instance memory.
    pub waiting: u32,
    /// Requests that instances on this node finished, per second.
    pub finished: f64,
    /// CPU pressure from 0 to 1: the CPU time of the component divided by that time plus the idle time of the node. 0
    /// below a tenth of the node.
    pub pressure: f64,
    /// Cores in use, averaged over the last second.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cpu: f64,
    /// Requests that one instance can work on at once, where its sandboxes or its memory allow fewer than
    /// `maxInFlight`. Not summed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u32>,
    /// Cores that one instance can use, where it has fewer sandboxes than the node has cores. Not summed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_cores: Option<u32>,
    /// The most bytes that it has needed in the last seconds, for each of its instances on this node. Not summed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// The instances on this node that have open requests now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceLoad>,
}

fn is_zero(figure: &f64) -> bool {
    *figure == 0.0
}

/// An instance with open requests. Streams and messages count as requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceLoad {
    /// Its revision.
    pub revision: RevisionNumber,
    /// The number of the instance.
    pub ordinal: u32,
    /// Its open requests.
    pub open: u32,
}
