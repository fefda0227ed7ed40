//! Commands: everything that can change the state. Encoded in the log: only append, and use no model type that may
//! change. Tests compare golden bytes.
//!
//! User requests are a [`UserCommand`] with caller, address and idempotency key. Nodes and the leader write the other
//! commands.

mod apps;
mod authority;
mod clock;
mod cluster;
mod cron;
mod intent;
mod jobs;
mod ledger;
mod named;
mod nodes;
mod pending_kind;
mod plan;
mod release;
mod state_hash;
mod stop_cause;
mod stores;
mod tokens;
mod values;
mod volumes;

use std::collections::BTreeSet;

use model::{
    cron::TimerId,
    history::TimelineId,
    id::{AppId, ObjectId, Timestamp, TokenId},
};
use serde::{Deserialize, Serialize};

pub use self::{
    apps::{DeleteApp, Deploy, DeployScaled, SetScale, Undo, UndoScaled},
    authority::{ConfirmAuthority, RotateAuthority, RotationPhase},
    clock::ClockStep,
    cluster::{AcmeAccount, AcmeFailureCause, AcmeStep, PutCluster},
    cron::{AdvanceTimer, TimerStep},
    intent::{ExternalAction, RecordIntent},
    jobs::{AdvanceJobs, CancelRun, JobStep, RunOutcome, RunShape, StartRun},
    ledger::{AdoptPart, Claim, DataEvent, DataEventKind, DiscardData, Place, UpdateLedger},
    named::{NAMED_SCHEMA, NamedCommand, Revocation},
    nodes::{
        Availability, FoundCluster, Join, JoinTokenProof, Locality, NodeAddresses, NodeFacts, NodeKeys, NodeRole, Recover, RemoveNode,
        Restore, SealedBytes, SetAvailability, UpdateNode,
    },
    pending_kind::PendingKind,
    plan::{NodeEvent, NodeEventKind, PlacementPhase, Plan, PlanStep, RecordEvents, UpdateStatus},
    release::{ComponentResult, FailedRequestV1, ReleaseResult, ReleaseStep, Stage, SteerAction, SteerRollout},
    state_hash::ReportStateHash,
    stop_cause::StopCause,
    stores::{BucketLimits, ProviderV1, PutQueue, PutStore, StorageGroupStep, TopicLimits},
    tokens::{ApiRole, CreateApiToken, CreateJoinToken, CreateLoginToken, RevokeApiToken, RevokeJoinToken},
    values::{DeleteNamespace, DeleteObject, NamespacePolicy, ObjectMetadata, PutConfig, PutLimits, PutNamespace, PutSecret, SecretKind},
    volumes::{PutVolume, TransferAction, VolumeStep},
};
use crate::named::Named;

/// The newest schema that this program reads. Nodes report it when they join; the cluster writes the lowest one of all
/// servers.
pub const SCHEMA: u32 = 19;

/// The schema of release 0.5, the oldest program that may be a node of this cluster.
pub const OLDEST_PEER_SCHEMA: u32 = 18;

/// The first schema in which gateways keep private what a revision has not made public. Earlier revisions are exempt.
pub const PRIVATE_BY_DEFAULT_SCHEMA: u32 = 19;

/// The first schema whose nodes roll back a program that keeps running, without sending requests to two revisions.
pub const LONE_ROLLBACK_SCHEMA: u32 = 19;

/// The first schema whose nodes run a program with `listen`.
pub const LISTEN_SCHEMA: u32 = 19;

/// The first schema in which a run can wait for a retry without an instance.
pub const POSTPONE_SCHEMA: u32 = 19;

/// The first schema in which a component that the serving revision lacks can run without booked memory, like the standby.
pub const PARK_REMOVED_SCHEMA: u32 = 19;

/// A command with its format version. Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    V1(CommandV1),
}

impl Command {
    /// A request of `by` at `at` without address and idempotency key.
    pub fn user(at: Timestamp, by: impl Into<String>, change: Change) -> Self {
        Self::V1(CommandV1::User(UserCommand { at, by: by.into(), token: None, from: String::new(), key: None, change }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandV1 {
    FoundCluster(FoundCluster),
    /// Adds a node, or updates it when it rejoins.
    Join(Join),
    /// Adds a node in place of a lost one with the same name.
    Replace(Join),
    /// Updates the facts of a node.
    UpdateNode(UpdateNode),
    /// A request of a user.
    User(UserCommand),
    ApplyPlan(Plan),
    /// Phases of placements, reported by a worker.
    UpdateStatus(UpdateStatus),
    /// Events, reported by a worker.
    RecordEvents(RecordEvents),
    ReportStateHash(ReportStateHash),
    /// Recovers the group with one server.
    Recover(Recover),
    /// Confirms a phase of an authority rotation.
    ConfirmAuthority(ConfirmAuthority),
    StorageGroup(StorageGroupStep),
    /// Makes a restored snapshot a new cluster. Written by its only server, which raises the schema to 10 or more with it.
    Restore(Restore),
    Acme(AcmeStep),
    AdvanceTimer(AdvanceTimer),
    AdvanceJobs(AdvanceJobs),
    /// As one `UpdateStatus` after the other.
    UpdateStatuses(Vec<UpdateStatus>),
    UpdateLedger(UpdateLedger),
    DataEvent(DataEvent),
    /// The first command of a leader, which begins its timeline.
    OnTimeline(TimelineId, Box<CommandV1>),
    ClockStep(ClockStep),
    /// Every command that is new since schema 19.
    Named(Named<NamedCommand>),
}

/// A request of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserCommand {
    pub at: Timestamp,
    /// The principal of the token or socket.
    pub by: String,
    /// The token that was used, as names need not be unique.
    pub token: Option<TokenId>,
    /// The address of the client; empty for a local request.
    pub from: String,
    /// Idempotency key: repeated by the same user within a day, the request returns the first answer and changes
    /// nothing.
    pub key: Option<String>,
    pub change: Change,
}

/// Requests of users. Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a revision if anything but scale and protection changed.
    Deploy(Deploy),
    Undo(Undo),
    DeleteApp(DeleteApp),
    CreateJoinToken(CreateJoinToken),
    RevokeJoinToken(RevokeJoinToken),
    CreateApiToken(CreateApiToken),
    RevokeApiToken(RevokeApiToken),
    RemoveNode(RemoveNode),
    PutConfig(PutConfig),
    DeleteConfig(DeleteObject),
    PutSecret(PutSecret),
    /// Deletes all versions.
    DeleteSecret(DeleteObject),
    PutNamespace(PutNamespace),
    DeleteNamespace(DeleteNamespace),
    /// Records an action outside of the state in the audit log.
    RecordIntent(RecordIntent),
    RotateAuthority(RotateAuthority),
    /// Like `PutNamespace`, with limits for components.
    PutLimits(PutLimits),
    DeployScaled(DeployScaled),
    SetScale(SetScale),
    SetAvailability(SetAvailability),
    PutStore(PutStore),
    /// Deletes the data too.
    DeleteStore(DeleteObject),
    PutQueue(PutQueue),
    /// Deletes the messages too.
    DeleteQueue(DeleteObject),
    SteerRollout(SteerRollout),
    UndoScaled(UndoScaled),
    PutCluster(PutCluster),
    /// Runs a cron trigger now.
    Trigger(TimerId),
    StartRun(StartRun),
    CancelRun(CancelRun),
    /// As `PutStore`, with the data in a database.
    PutProvidedStore(PutStore, ProviderV1),
    /// As `PutQueue`, with the messages in a database.
    PutProvidedQueue(PutQueue, ProviderV1),
    DiscardData(DiscardData),
    AdoptPart(AdoptPart),
    /// As `StartRun`, for a reader of its output.
    StartAttachedRun(StartRun),
    /// That reader has left.
    DetachRun(CancelRun),
    /// As `PutCluster`, with the digests of its login rules.
    PutClusterWithLogins(PutCluster, BTreeSet<[u8; 32]>),
    CreateLoginToken(CreateLoginToken),
    PutVolume(PutVolume),
    /// Deletes the data too.
    DeleteVolume(DeleteObject),
    TransferVolume(ObjectId, TransferAction),
}

impl Change {
    /// The verb in the audit log.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Deploy(_) | Self::DeployScaled(_) => "deploy",
            Self::SetScale(_) => "scale",
            Self::DiscardData(_) => "discard",
            Self::AdoptPart(_) => "adopt",
            Self::Trigger(_) => "trigger",
            Self::StartRun(_) | Self::StartAttachedRun(_) => "run",
            Self::DetachRun(_) => "detach",
            Self::CancelRun(_) => "cancel",
            Self::Undo(_) | Self::UndoScaled(_) => "undo",
            Self::SteerRollout(steer) => steer.action.verb(),
            Self::DeleteApp(_) => "delete",
            Self::CreateJoinToken(_) | Self::CreateApiToken(_) | Self::CreateLoginToken(_) => "create",
            Self::RevokeJoinToken(_) | Self::RevokeApiToken(_) => "revoke",
            Self::RemoveNode(_) => "remove",
            Self::PutConfig(_)
            | Self::PutSecret(_)
            | Self::PutNamespace(_)
            | Self::PutLimits(_)
            | Self::PutCluster(_)
            | Self::PutClusterWithLogins(..)
            | Self::PutStore(_)
            | Self::PutQueue(_)
            | Self::PutVolume(_)
            | Self::PutProvidedStore(..)
            | Self::PutProvidedQueue(..) => "put",
            Self::DeleteConfig(_)
            | Self::DeleteSecret(_)
            | Self::DeleteNamespace(_)
            | Self::DeleteStore(_)
            | Self::DeleteQueue(_)
            | Self::DeleteVolume(_) => "delete",
            Self::RecordIntent(witness) => witness.action.verb(),
            Self::RotateAuthority(_) => "rotate",
            Self::TransferVolume(_, action) => action.verb(),
            Self::SetAvailability(set) => match set.availability {
                Availability::Active => "uncordon",
                Availability::Cordoned => "cordon",
                Availability::Drained => "drain",
            },
        }
    }

    /// The app that is changed, if any.
    pub fn app(&self) -> Option<&AppId> {
        match self {
            Self::Deploy(Deploy { app, .. })
            | Self::DeployScaled(DeployScaled { deploy: Deploy { app, .. }, .. })
            | Self::SetScale(SetScale { app, .. })
            | Self::Undo(Undo { app, .. })
            | Self::UndoScaled(UndoScaled { undo: Undo { app, .. }, .. })
            | Self::SteerRollout(SteerRollout { app, .. })
            | Self::DeleteApp(DeleteApp { app }) => Some(app),
            Self::StartRun(StartRun { job, .. })
            | Self::StartAttachedRun(StartRun { job, .. })
            | Self::DetachRun(CancelRun { job, .. })
            | Self::CancelRun(CancelRun { job, .. }) => Some(job),
            Self::Trigger(timer) => Some(&timer.component.app),
            _ => None,
        }
    }

    /// The object in the audit log.
    pub fn object(&self) -> String {
        match self {
            Self::Deploy(Deploy { app, .. })
            | Self::DeployScaled(DeployScaled { deploy: Deploy { app, .. }, .. })
            | Self::SetScale(SetScale { app, .. })
            | Self::Undo(Undo { app, .. })
            | Self::UndoScaled(UndoScaled { undo: Undo { app, .. }, .. })
            | Self::SteerRollout(SteerRollout { app, .. })
            | Self::DeleteApp(DeleteApp { app }) => format!("app/{app}"),
            Self::CreateJoinToken(CreateJoinToken { id, .. }) | Self::RevokeJoinToken(RevokeJoinToken { id }) => format!("join-token/{id}"),
            Self::CreateApiToken(CreateApiToken { id, .. }) | Self::RevokeApiToken(RevokeApiToken { id }) => format!("token/{id}"),
            Self::RemoveNode(RemoveNode { node, .. }) | Self::SetAvailability(SetAvailability { node, .. }) => format!("node/{node}"),
            Self::PutConfig(PutConfig { id, .. }) | Self::DeleteConfig(DeleteObject { id, .. }) => format!("config/{id}"),
            Self::PutSecret(PutSecret { id, .. }) | Self::DeleteSecret(DeleteObject { id, .. }) => format!("secret/{id}"),
            Self::PutStore(PutStore { id, .. })
            | Self::PutProvidedStore(PutStore { id, .. }, _)
            | Self::DeleteStore(DeleteObject { id, .. }) => format!("store/{id}"),
            Self::PutQueue(PutQueue { id, .. })
            | Self::PutProvidedQueue(PutQueue { id, .. }, _)
            | Self::DeleteQueue(DeleteObject { id, .. }) => format!("queue/{id}"),
            Self::PutVolume(PutVolume { id, .. }) | Self::DeleteVolume(DeleteObject { id, .. }) | Self::TransferVolume(id, _) => {
                format!("volume/{id}")
            }
            Self::RecordIntent(RecordIntent { object, .. }) => object.clone(),
            Self::PutNamespace(PutNamespace { name, .. })
            | Self::PutLimits(PutLimits { put: PutNamespace { name, .. }, .. })
            | Self::DeleteNamespace(DeleteNamespace { name, .. }) => format!("namespace/{name}"),
            Self::Trigger(timer) => format!("component/{}", timer.component),
            Self::StartRun(StartRun { job, .. })
            | Self::StartAttachedRun(StartRun { job, .. })
            | Self::DetachRun(CancelRun { job, .. })
            | Self::CancelRun(CancelRun { job, .. }) => format!("job/{job}"),
            Self::DiscardData(DiscardData { name, .. }) => format!("data/{name}"),
            Self::AdoptPart(AdoptPart { object, name, .. }) => format!("data/{object}/{name}"),
            Self::CreateLoginToken(login) => format!("token/{}", login.token.id),
            Self::PutCluster(_) | Self::PutClusterWithLogins(..) => "cluster".to_owned(),
            Self::RotateAuthority(_) => "authority".to_owned(),
        }
    }
}
