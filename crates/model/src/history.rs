//! Positions in the replicated log that stay unique when servers start from older data and use terms and indexes again.

use serde::{Deserialize, Serialize};

use crate::id::Index;

/// Identifies the log entries that one server process has written as the leader. Random, so that a copy of its data cannot repeat it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TimelineId(pub u64);

/// One log entry. Two states that contain the same position have the same history up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Absent if it is unknown. Then only the index can be compared.
    pub timeline: Option<TimelineId>,
    /// The index of the entry.
    pub index: Index,
}
