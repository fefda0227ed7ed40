//! Views of nodes, events, version and readiness.

use std::collections::BTreeMap;

use model::{
    id::{AppId, Index, NodeId},
    quantity::{Bytes, CpuMillis, Millis},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// A list with its log index. A watch from this index misses no change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct List<T> {
    /// The log index of the list.
    pub resource_version: Index,
    /// In order of name.
    pub items: Vec<T>,
    /// There are more items. Continue with this value as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<AppId>,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeView {
    /// Its id.
    #[schema(value_type = u64)]
    pub id: NodeId,
    /// Its name, unique in the cluster.
    pub name: String,
    /// The state of its worker.
    pub state: NodeState,
    /// The last report of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_report_at: Option<Time>,
    /// The process id of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_pid: Option<u32>,
    /// Total allocatable memory in bytes.
    #[schema(value_type = u64)]
    pub memory: Bytes,
    /// Reserved memory in bytes.
    #[schema(value_type = u64)]
    pub memory_booked: Bytes,
    /// The memory that the sandboxes currently use, if the node reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory_used: Option<Bytes>,
    /// The sum of their `instanceMemory`, which may be more than the node has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory_limits: Option<Bytes>,
    /// Total allocatable CPU in millicores.
    #[schema(value_type = u32)]
    pub cpu: CpuMillis,
    /// Reserved CPU in millicores.
    #[schema(value_type = u32)]
    pub cpu_booked: CpuMillis,
    /// The number of its instances.
    pub instances: usize,
    /// Whether the scheduler may use it.
    #[serde(default)]
    pub availability: NodeAvailability,
    /// It is stopping. Its instances are started on other nodes first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
    /// The version of its program.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Labels for `placement.nodeSelector`, including zone and region.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// It has not reported for a second and is not silent yet. Its instances are started on other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quiet: bool,
    /// So many nodes are silent at once that the network may be the cause. Instances are then only replaced if none is
    /// left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silent_together: bool,
    /// Why it cannot serve although it reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<NodeFaultView>,
}

/// Why a node cannot serve although it reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeFaultView {
    /// `unreachable`, `crashing`, `disk-full`, `duplicated`, `isolated` or `stale`. Later releases may add more.
    pub kind: String,
    /// What was found.
    pub message: String,
    /// The remedy.
    pub help: String,
}

impl NodeFaultView {
    /// With the remedy for `kind`.
    pub fn new(kind: model::node_fault::FaultKind, message: String) -> Self {
        Self { kind: kind.word().to_owned(), message, help: kind.remedy().to_owned() }
    }
}

/// Whether the scheduler may use a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum NodeAvailability {
    /// It gets new instances.
    #[default]
    Active,
    /// It keeps its instances and gets no new ones.
    Cordoned,
    /// Its instances move to other nodes, and it gets no new ones.
    Drained,
}

/// `PUT /v1/nodes/NAME/availability`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AvailabilityRequest {
    /// The new availability.
    pub availability: NodeAvailability,
}

/// The state of a node's worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum NodeState {
    /// It reported within the last 10 s.
    Ready,
    /// No report within the last 10 s. Its instances may still serve.
    Silent,
    /// No report to this server yet, which may have just started.
    Unknown,
    /// The node has no worker.
    Absent,
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventView {
    /// Increases with every event.
    pub sequence: u64,
    /// The time of the event.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// One word: `Deployed`, `Placed`, `Ready`.
    pub kind: String,
    /// The object: `hello`, `hello/web.1`, or the name of a node.
    pub object: String,
    /// One sentence.
    pub message: String,
}

/// The query of `GET /v1/events`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventQuery {
    /// Only events after this sequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Only events of this app, its components and instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Continue with new events, one JSON object per line.
    #[serde(default)]
    pub watch: bool,
}

/// `GET /v1/version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionView {
    /// The release of its program.
    pub version: String,
    /// Versions of the API it speaks.
    pub api: Vec<String>,
    /// The node that answered.
    pub node: String,
    /// Largest artifact it takes, in bytes.
    pub artifact_bytes_max: u64,
}

/// `GET /readyz`: 200 when ready, 503 when not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadyView {
    /// The server handles reads and writes.
    pub ready: bool,
    /// What the server waits for.
    pub waits_for: Vec<String>,
    /// Problems that do not affect readiness.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trouble: Vec<String>,
    /// The state of this node's worker: `unknown` until the gateway of a new node accepts clients. Does not affect
    /// `ready`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<NodeState>,
    /// How long this process has been running, in milliseconds.
    #[schema(value_type = u64)]
    pub uptime: Millis,
}
