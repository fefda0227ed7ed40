//! The release of a revision, and the requests that steer it.

use model::id::{AppId, Index, Name, RevisionNumber};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// The release of the desired revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseView {
    /// The revision that is released.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// The revision that served before.
    #[schema(value_type = u64)]
    pub previous: RevisionNumber,
    /// The stage.
    pub stage: ReleaseStage,
    /// The step of a canary, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u32>,
    /// The number of steps.
    pub steps: u32,
    /// The percentage of requests that the new revision gets in this step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u8>,
    /// The start of the stage.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// When the hold of the step or the watch ends. Absent if it does not end by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ends_at: Option<Time>,
    /// The step has no hold, and was not promoted yet.
    pub awaits_promotion: bool,
    /// The stage lasts until it is resumed or promoted.
    pub paused: bool,
    /// The gate has failed, and `autoRollback` is off or the old revision cannot return.
    pub gate_failed: bool,
    /// The stage cannot end, because the new revision seems to hang, to fail one path or to lack room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// The new revision has answered `gate.requests` requests.
    pub proven: bool,
    /// An address that leads to the new revision during steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_url: Option<String>,
    /// The value of the header or query parameter `shoal-preview` during steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_token: Option<String>,
    /// Instances of the previous revision that are kept during the watch.
    pub standby: u32,
    /// The components that had requests.
    pub components: Vec<ReleaseCounts>,
    /// A request that the new revision failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailedRequestView>,
    /// A warning that causes no rollback: the new revision rejects nearly all requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// One sentence.
    pub message: String,
}

/// The stage of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum ReleaseStage {
    /// The instances start.
    Preparing,
    /// The new revision gets single requests.
    Trial,
    /// The new revision gets a share of the requests.
    Step,
    /// The new revision serves, and the previous one can take the traffic back.
    Watch,
    /// The watch has ended.
    Stable,
    /// The previous revision serves, because the new one failed its gate.
    RolledBack,
    /// A stage that this version does not know.
    #[serde(other)]
    Other,
}

/// The requests of a component during a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseCounts {
    /// The component.
    #[schema(value_type = String)]
    pub name: Name,
    /// Requests of the new revision.
    pub requests: u32,
    /// The failed ones among them.
    pub failed: u32,
    /// Requests of the previous revision.
    pub previous_requests: u32,
    /// The failed ones among them.
    pub previous_failed: u32,
    /// Failures of the new revision that are not counted, because the previous one failed too.
    pub excused: u32,
}

/// A request that a new revision failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedRequestView {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// The id by which its log lines are found.
    pub request_id: String,
    /// `GET /orders`, without the query.
    pub request: String,
    /// `500`, or an error code with its title.
    pub result: String,
}

/// The body of `POST …/apps/NAME/rollout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SteerRequest {
    /// What to do.
    pub action: RolloutAction,
    /// Refuses unless this is the desired revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub revision: Option<RevisionNumber>,
}

/// A change to the course of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum RolloutAction {
    /// Ends the current stage.
    Promote,
    /// Switches without steps, trial and watch, also to a revision that was rolled back.
    PromoteFull,
    /// Keeps the current stage. The gate stays on.
    Pause,
    /// Restarts the timer of the current stage.
    Resume,
    /// Rolls back.
    Abort,
}

/// The answer to a [`SteerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Steered {
    /// The app.
    #[schema(value_type = String)]
    pub app: AppId,
    /// The desired revision.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// False if the release was like this already.
    pub changed: bool,
    /// The log index of the write.
    #[schema(value_type = u64)]
    pub index: Index,
}
