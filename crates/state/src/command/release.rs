//! Commands for releases. Encoded in the log: only append, and use no model type that may change.

use model::id::{AppId, Name, RevisionNumber};
use serde::{Deserialize, Serialize};

/// A decision of the scheduler. Variants are only appended. Each `message` is for users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseStep {
    /// Enters a stage before the switch.
    Enter {
        stage: Stage,
        /// Used if the release has none yet.
        preview: String,
        message: String,
    },
    /// Switches the traffic, and keeps the serving revision as the standby.
    Watch,
    /// Reports a failed gate without a rollback, and pauses a step.
    Alarm { message: String },
    /// Ends the watch.
    End { result: ReleaseResult, message: String },
    /// Fails the rollout, and gives the traffic back to the standby if there is one.
    RollBack { result: ReleaseResult, code: String, message: String },
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The instances are not ready yet. Recorded only to be paused.
    Preparing,
    /// The revision gets the traffic as soon as it is ready.
    Ungated,
    /// A step of the strategy, counted from 0.
    Step(u32),
    /// The revision gets single requests.
    Trial,
    /// The revision serves, and `standby` can take the traffic back.
    Watch { standby: RevisionNumber },
    /// It became stable or was rolled back.
    Ended(ReleaseResult),
}

/// What the gateways had counted when a release ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseResult {
    /// The revision that served before.
    pub previous: RevisionNumber,
    /// The components that had requests.
    pub components: Vec<ComponentResult>,
    /// A request that led to the rollback.
    pub failure: Option<FailedRequestV1>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentResult {
    pub name: Name,
    pub answered: u32,
    pub failed: u32,
    pub old_answered: u32,
    pub old_failed: u32,
    /// Failures of both revisions.
    pub shared: u32,
}

/// See [`model::gate::FailedRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRequestV1 {
    pub component: Name,
    pub id: String,
    pub request: String,
    pub result: String,
}

/// Changes the course of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerRollout {
    pub app: AppId,
    /// Refuses unless this is the wanted revision.
    pub revision: Option<RevisionNumber>,
    pub action: SteerAction,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SteerAction {
    /// Ends the current stage.
    Promote,
    /// Skips all further stages, also of a revision that was rolled back. Changes nothing where there are none.
    PromoteFully,
    Pause,
    /// Starts the time of the stage anew.
    Resume,
    /// Rolls back.
    Abort,
}

impl SteerAction {
    /// The verb in the audit log and in errors.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Promote | Self::PromoteFully => "promote",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Abort => "abort",
        }
    }
}
