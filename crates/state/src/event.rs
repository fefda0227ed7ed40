//! Events for users, in a bounded buffer. `apply` must not depend on them.

use model::id::{AppId, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Counts from 1 without a gap.
    pub sequence: u64,
    pub at: Timestamp,
    pub kind: EventKind,
    pub app: Option<AppId>,
    /// Like `hello`, `hello/web.1`, or the name of a node.
    pub object: String,
    /// One sentence.
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    /// A node joined for the first time.
    NodeJoined,
    /// The resources or the availability of a node changed.
    NodeChanged,
    /// An app has a new revision.
    AppDeployed,
    /// The scale of an app changed.
    AppScaled,
    /// A failed revision is retried.
    AppRetried,
    /// An earlier revision was restored.
    AppUndone,
    /// An app is being deleted.
    AppDeleting,
    /// An app was removed.
    AppDeleted,
    /// A revision got the traffic.
    RevisionServing,
    /// A revision serves, and all its instances were ready.
    RolloutDone,
    RolloutFailed,
    InstancePlaced,
    InstanceReady,
    InstanceFailed,
    /// An instance is pending.
    InstanceWaiting,
    /// An instance drains.
    InstanceStopping,
    InstanceStopped,
    WorkerStarted,
    /// A component was compiled for the first time.
    CodeCompiled,
    /// Guests of a component began to trap.
    GuestsTrapped,
    ClusterFounded,
    /// All servers read a newer schema, and the cluster writes it from now on.
    ClusterUpgraded,
    NodeReplaced,
    NodeRemoved,
    /// An instance was removed together with its node.
    InstanceLost,
    ConfigChanged,
    ConfigDeleted,
    SecretChanged,
    SecretDeleted,
    NamespaceChanged,
    NamespaceDeleted,
    /// The servers were recovered, from a snapshot or from the data of one server.
    ClusterRecovered,
    /// A new authority is distributed to the nodes.
    AuthorityRotating,
    /// The new authority signs, and nodes renew their certificates.
    AuthoritySigning,
    /// The old authority is no longer trusted.
    AuthorityRotated,
    NodeSilent,
    NodeBack,
    StoreChanged,
    StoreDeleted,
    QueueChanged,
    QueueDeleted,
    /// A release entered a stage, or was promoted, paused or resumed.
    ReleaseAdvanced,
    /// The gate of a release failed, and it was not rolled back.
    GateFailed,
    /// The watch of a release ended.
    ReleaseEnded,
    /// The standby has the traffic again.
    RolledBack,
    /// The Cluster object was applied.
    ClusterChanged,
    /// The issuer gave no certificate for a host.
    CertificateFailed,
    /// A run of a cron trigger has failed for good.
    CronFailed,
    /// A scheduled time has passed without a run.
    CronSkipped,
    /// A run of a Job has failed.
    RunFailed,
    RunCancelled,
    /// A task was lost with its instance, and runs again.
    TaskInterrupted,
    /// The database of a Store or a Queue cannot be used.
    DatabaseDown,
    DatabaseUp,
    /// Stored data was found that the state does not know. It is kept.
    UnknownData,
    /// A node reports and cannot serve.
    NodeFault,
    NodeRecovered,
    VolumeChanged,
    VolumeDeleted,
    /// An instance or a transfer got a Volume.
    VolumeGranted,
    /// A transfer was returned or has expired.
    VolumeReturned,
    /// A topic keeps failed messages, or will soon delete some.
    FailedMessages,
}

impl EventKind {
    /// The kind as users read and filter it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NodeJoined => "NodeJoined",
            Self::NodeChanged => "NodeChanged",
            Self::AppDeployed => "AppDeployed",
            Self::AppScaled => "AppScaled",
            Self::AppRetried => "AppRetried",
            Self::AppUndone => "AppUndone",
            Self::AppDeleting => "AppDeleting",
            Self::AppDeleted => "AppDeleted",
            Self::RevisionServing => "RevisionServing",
            Self::RolloutDone => "RolloutDone",
            Self::RolloutFailed => "RolloutFailed",
            Self::InstancePlaced => "InstancePlaced",
            Self::InstanceReady => "InstanceReady",
            Self::InstanceFailed => "InstanceFailed",
            Self::InstanceWaiting => "InstanceWaiting",
            Self::InstanceStopping => "InstanceStopping",
            Self::InstanceStopped => "InstanceStopped",
            Self::WorkerStarted => "WorkerStarted",
            Self::CodeCompiled => "CodeCompiled",
            Self::GuestsTrapped => "GuestsTrapped",
            Self::ClusterFounded => "ClusterFounded",
            Self::ClusterUpgraded => "ClusterUpgraded",
            Self::NodeReplaced => "NodeReplaced",
            Self::NodeRemoved => "NodeRemoved",
            Self::InstanceLost => "InstanceLost",
            Self::ConfigChanged => "ConfigChanged",
            Self::ConfigDeleted => "ConfigDeleted",
            Self::SecretChanged => "SecretChanged",
            Self::SecretDeleted => "SecretDeleted",
            Self::NamespaceChanged => "NamespaceChanged",
            Self::NamespaceDeleted => "NamespaceDeleted",
            Self::ClusterRecovered => "ClusterRecovered",
            Self::AuthorityRotating => "AuthorityRotating",
            Self::AuthoritySigning => "AuthoritySigning",
            Self::AuthorityRotated => "AuthorityRotated",
            Self::NodeSilent => "NodeSilent",
            Self::NodeFault => "NodeFault",
            Self::NodeRecovered => "NodeRecovered",
            Self::NodeBack => "NodeBack",
            Self::StoreChanged => "StoreChanged",
            Self::StoreDeleted => "StoreDeleted",
            Self::QueueChanged => "QueueChanged",
            Self::QueueDeleted => "QueueDeleted",
            Self::ReleaseAdvanced => "ReleaseAdvanced",
            Self::GateFailed => "GateFailed",
            Self::ReleaseEnded => "ReleaseEnded",
            Self::RolledBack => "RolledBack",
            Self::ClusterChanged => "ClusterChanged",
            Self::CertificateFailed => "CertificateFailed",
            Self::CronFailed => "CronFailed",
            Self::CronSkipped => "CronSkipped",
            Self::RunFailed => "RunFailed",
            Self::RunCancelled => "RunCancelled",
            Self::TaskInterrupted => "TaskInterrupted",
            Self::DatabaseDown => "DatabaseDown",
            Self::DatabaseUp => "DatabaseUp",
            Self::UnknownData => "UnknownData",
            Self::VolumeChanged => "VolumeChanged",
            Self::VolumeDeleted => "VolumeDeleted",
            Self::VolumeGranted => "VolumeGranted",
            Self::VolumeReturned => "VolumeReturned",
            Self::FailedMessages => "FailedMessages",
        }
    }
}
