//! Plans of the scheduler and reports of workers.

use model::{
    Code,
    id::{AppId, ComponentId, Index, InstanceId, NodeId, ObjectId, PlacementId, RevisionNumber, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{pending_kind::PendingKind, release::ReleaseStep, stop_cause::StopCause, volumes::VolumeStep};

/// The decisions of the scheduler. `apply` checks every step, because a plan may be stale.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Plan {
    pub at: Timestamp,
    /// The index of the state that was planned for.
    pub based_on: Index,
    pub steps: Vec<PlanStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanStep {
    /// Runs `instance` of `revision` on `node`.
    Place {
        instance: InstanceId,
        revision: RevisionNumber,
        node: NodeId,
    },
    /// Drains and stops a placement. Written below schema 16.
    Stop {
        placement: PlacementId,
        /// The reason for users.
        why: String,
    },
    /// Switches traffic to `revision`.
    Serve {
        app: AppId,
        revision: RevisionNumber,
    },
    /// The rollout of `revision` failed. The serving revision keeps the traffic.
    FailRollout {
        app: AppId,
        revision: RevisionNumber,
        /// Like `E0301`.
        code: String,
        message: String,
    },
    /// Removes a placement that has stopped.
    Forget {
        placement: PlacementId,
    },
    /// Records why an instance is pending. Written below schema 17.
    MarkPending {
        instance: InstanceId,
        /// The reason for users.
        reason: String,
    },
    /// The instance is no longer pending.
    ClearPending {
        instance: InstanceId,
    },
    /// The rollout is complete: `revision` serves, and every instance on a reporting node is ready.
    CompleteRollout {
        app: AppId,
        revision: RevisionNumber,
    },
    /// The autoscaler changes the size of a component.
    Resize {
        component: ComponentId,
        /// The new size.
        instances: u32,
        /// The reason for users.
        why: String,
    },
    /// Switches traffic to several revisions in one step, because a route moves between the apps.
    ServeTogether {
        revisions: Vec<(AppId, RevisionNumber)>,
    },
    /// Releases the memory of an idle instance, which stays ready.
    Park {
        placement: PlacementId,
    },
    /// Books memory for a parked instance.
    Book {
        placement: PlacementId,
    },
    /// As `Place`, without booking memory.
    PlaceParked {
        instance: InstanceId,
        revision: RevisionNumber,
        node: NodeId,
    },
    /// Releases the memory of a placement that stops, for the instance that takes over from it.
    Unbook {
        placement: PlacementId,
    },
    /// Advances the release of `revision`.
    Release {
        app: AppId,
        revision: RevisionNumber,
        /// The version of the release that was planned for; 0 without one.
        expected: Index,
        step: ReleaseStep,
    },
    /// Releases the memory of an instance of the standby. From [`super::PARK_REMOVED_SCHEMA`] on, a removed component qualifies too.
    ParkStandby {
        placement: PlacementId,
    },
    /// As `Stop`, with its cause.
    StopFor {
        placement: PlacementId,
        cause: StopCause,
        why: String,
    },
    /// Sets the memory that each instance of a component books. Those with more give the rest back.
    Rebook {
        component: ComponentId,
        revision: RevisionNumber,
        bytes: u64,
    },
    /// Books what an instance lacks of that amount.
    TopUp {
        placement: PlacementId,
    },
    /// As `MarkPending`, with the kind of the reason.
    MarkPendingFor {
        instance: InstanceId,
        kind: PendingKind,
        reason: String,
    },
    Volume {
        volume: ObjectId,
        step: VolumeStep,
    },
}

/// Phases that a worker reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub at: Timestamp,
    pub node: NodeId,
    /// New phases of its placements.
    pub phases: Vec<(PlacementId, PlacementPhase)>,
}

/// Events that a worker reported. No decision depends on them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEvents {
    pub node: NodeId,
    pub events: Vec<NodeEvent>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEvent {
    pub at: Timestamp,
    pub kind: NodeEventKind,
    /// The component, if the event has one.
    pub component: Option<ComponentId>,
    /// One sentence.
    pub message: String,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeEventKind {
    WorkerStarted,
    /// A component was compiled for the first time.
    CodeCompiled,
    /// Guests of a component began to trap.
    GuestsTrapped,
    NodeSilent,
    NodeBack,
    NodeFault,
    NodeRecovered,
}

impl PlanStep {
    /// What the step stops, and why.
    pub fn stopped(&self) -> Option<(PlacementId, StopCause)> {
        match self {
            Self::Stop { placement, why } => Some((*placement, StopCause::from_sentence(why))),
            Self::StopFor { placement, cause, .. } => Some((*placement, *cause)),
            _ => None,
        }
    }

    /// What the step places, and where.
    pub fn placed(&self) -> Option<(&InstanceId, RevisionNumber, NodeId)> {
        match self {
            Self::Place { instance, revision, node } | Self::PlaceParked { instance, revision, node } => Some((instance, *revision, *node)),
            _ => None,
        }
    }
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}

/// The recorded phase of a placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementPhase {
    /// The code may still be missing.
    Preparing,
    Ready,
    Draining,
    Stopped,
    Failed {
        /// Like `E0301`.
        code: String,
        message: String,
    },
    /// The code is compiled, and the instance waits for its Volume.
    AwaitingGrant,
}

impl PlacementPhase {
    /// Whether the instance has lost its Volume, and needs a new grant.
    pub fn has_lost_volume(&self) -> bool {
        matches!(self, Self::Failed { code, .. } if *code == Code::E0444)
    }

    /// Whether the code is on the node, and the program does not start.
    pub fn is_start_failure(&self) -> bool {
        matches!(self, Self::Failed { code, .. } if *code == Code::E0303)
    }
}
