//! Why an instance or a run waits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a pending instance waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum WaitCause {
    /// A node: none has joined, reports, or is allowed by the placement rules.
    Node,
    /// Free memory.
    Memory,
    /// A node below its limit of instances.
    Places,
    /// Its node, which does not report.
    SilentNode,
    /// The preparation on its node.
    Preparation,
    /// A retry after a failure.
    Failure,
    /// The quota of its namespace.
    Quota,
    /// Unreserved CPU.
    Cpu,
    /// Instances that stop, because `placement.priority` gives their capacity to this or another instance.
    Priority,
    /// A cause that this version does not know.
    #[serde(other)]
    Unknown,
}
