//! The health of an app, as the server has decided it.

use model::id::Name;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The health of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// One word: `ready`, `idle`, `stopped`, `progressing`, `preview`, `canary`, `paused`, `waiting`, `stalled`, `degraded`, `failing`,
    /// `failed` or `deleting`.
    pub status: String,
    /// How urgent it is.
    pub level: HealthLevel,
    /// What is wrong. A cause comes before its consequences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<HealthReason>,
}

/// How urgent the health of an app is, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum HealthLevel {
    /// It is stopped, or is being deleted.
    Inactive,
    /// It serves.
    Healthy,
    /// A rollout or a release is under way.
    Changing,
    /// It serves, with problems.
    Warning,
    /// It needs attention. Also a level that this version does not know.
    #[serde(other)]
    Critical,
}

/// One problem of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthReason {
    /// What the problem is about.
    pub subject: HealthSubject,
    /// How urgent it is.
    pub level: HealthLevel,
    /// Absent for a problem of the whole app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub component: Option<Name>,
    /// The error code, such as `E0304`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// One sentence.
    pub message: String,
}

/// What a problem of an app is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum HealthSubject {
    /// The rollout or the release.
    Rollout,
    /// An instance that has failed, is not ready, or has no node.
    Instance,
    /// A target of an upstream.
    Target,
    /// The requests of the last minute.
    Requests,
    /// Messages of a Queue that have failed.
    Messages,
    /// A subject that this version does not know.
    #[serde(other)]
    Other,
}
