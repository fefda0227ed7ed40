//! What the cluster lacks and what it could do without.

use model::{
    id::{ComponentId, RevisionNumber},
    quantity::Bytes,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster::NodeAvailability;

/// `GET /v1/capacity`: the demand for nodes at this moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapacityView {
    /// Allocatable memory of the schedulable nodes, in bytes.
    #[schema(value_type = u64)]
    pub memory: Bytes,
    /// Reserved memory on those nodes, in bytes.
    #[schema(value_type = u64)]
    pub memory_booked: Bytes,
    /// Allocatable CPU of those nodes, in millicores.
    pub cpu: u64,
    /// Reserved CPU on those nodes, in millicores.
    pub cpu_booked: u64,
    /// New nodes that would end the shortages, each like the newest autoscaled node. At most 1 while no autoscaled node exists.
    pub nodes_wanted: u32,
    /// Up to 1,000 shortages. Shortages that a new node may resolve come first.
    pub shortages: Vec<ShortageView>,
    /// All nodes with a worker.
    pub nodes: Vec<CapacityNode>,
    /// So many nodes are silent at once that the network may be the cause. Do not scale on these figures.
    pub mass_silence: bool,
    /// `HOST:PORT` at which a new node can join; empty if this server has no peer port.
    pub join: String,
}

/// A component that lacks capacity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShortageView {
    /// The component.
    #[schema(value_type = String)]
    pub component: ComponentId,
    /// Its revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// Its pending instances; 0 if it lacks only CPU.
    pub instances: u32,
    /// What it waits for, as a sentence without a subject.
    pub reason: String,
    /// Whether a new node would end the wait.
    pub cure: Cure,
    /// What a new node lacks, with `unfit`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub lack: String,
    /// The region in which a new node would end the wait, if not every region would do. With `unfit` the newest autoscaled node is in another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// Whether a new node would end a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum Cure {
    /// It would.
    Yes,
    /// Unknown: no autoscaled node exists as a template for a new node.
    Unknown,
    /// Only a different kind of node would end the wait.
    Unfit,
    /// The wait is not for one more node, but for a quota or a particular node, for example.
    No,
}

/// A node, and whether the cluster needs it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapacityNode {
    /// Its name.
    pub name: String,
    /// Whether the scheduler may use it.
    pub availability: NodeAvailability,
    /// It has not reported for 10 s.
    pub silent: bool,
    /// It is not silent, but is shutting down or has not reported in the last second.
    pub unsure: bool,
    /// Its instances that should run.
    pub running: u32,
    /// Its draining instances.
    pub stopping: u32,
    /// It is a worker without a control plane that `shoal node autoscale` has added.
    pub autoscaled: bool,
    /// Why an autoscaled node must stay. Absent if the cluster could do without it, given that the others stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed: Option<String>,
}
