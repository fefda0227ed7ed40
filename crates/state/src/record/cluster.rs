//! Records of the Cluster object, of timelines and of failed orders of certificates.

use model::{
    cluster::ClusterSpec,
    history::TimelineId,
    id::{Index, Timestamp},
};
use serde::{Deserialize, Serialize};

use crate::command::{AcmeFailureCause, ObjectMetadata};

/// The Cluster object. Without a record everything has its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    pub metadata: ObjectMetadata,
    /// As in [`PutCluster`](crate::command::PutCluster).
    pub spec: String,
    pub changed_at: Timestamp,
    /// Index of the last change, for compare-and-set.
    pub version: Index,
}

/// The failed orders for one host since its last certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeFailure {
    /// Of the last one.
    pub at: Timestamp,
    pub count: u32,
    /// What the issuer said.
    pub message: String,
    /// Absent if the failure was written below schema 17. A separate record in snapshots.
    #[serde(skip)]
    pub recorded_cause: Option<AcmeFailureCause>,
}

/// Consecutive log entries that one server process has written. They end where the next timeline begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    pub id: TimelineId,
    /// The index of the last command before this timeline.
    pub after: Index,
}

impl ClusterSettings {
    pub fn spec(&self) -> ClusterSpec {
        ClusterSpec::of_text(&self.spec)
    }
}
