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

/// The first command schema with [`PutLimits`].
pub const LIMITS_SCHEMA: u32 = 2;

/// The first schema with a scale. Older nodes have no mesh listener for requests, so while one is in the cluster, every
/// component runs on every node.
pub const SCALE_SCHEMA: u32 = 5;

/// The first schema in which an app can take a route that another app releases but still serves.
pub const ROUTE_MOVE_SCHEMA: u32 = 6;

/// The first schema with links of components and the availability of nodes.
pub const LINKS_SCHEMA: u32 = 7;

/// The first schema with `health` and `placement` of components.
pub const PLACEMENT_SCHEMA: u32 = 8;

/// The first schema with Stores, Queues, links to them, triggers and `tcp` rules.
pub const STORE_SCHEMA: u32 = 9;

/// The first schema in which a restored snapshot becomes a cluster of its own.
pub const RESTORE_SCHEMA: u32 = 10;

/// The first schema with rebalancing, with rollouts that need no spare memory, and with servers that forward load
/// reports to all others.
pub const REBALANCE_SCHEMA: u32 = 11;

/// The first schema with releases. While an older node is in the cluster, a revision gets the traffic when it is ready.
pub const RELEASE_SCHEMA: u32 = 12;

/// The first schema with the Cluster object, certificates by ACME, route policies, WebSockets and sites.
pub const EDGE_SCHEMA: u32 = 13;

/// The first schema with cron triggers.
pub const CRON_SCHEMA: u32 = 14;

/// The first schema with booked processor time, spread, affinity, taints and priorities.
pub const SCHEDULING_SCHEMA: u32 = 14;

/// The first schema with Jobs.
pub const JOB_SCHEMA: u32 = 14;

/// From this schema on a node knows `spin` of a component, and `signatures` of the Cluster.
pub const SOURCES_SCHEMA: u32 = 14;

/// The first schema with more than 5,000 nodes and 100,000 instances, and with servers that know a slower pace of workers.
pub const LARGE_CLUSTER_SCHEMA: u32 = 14;

/// The first schema with the phases of many workers in one entry.
pub const GROUPED_STATUS_SCHEMA: u32 = 15;

/// The first schema with Stores and Queues in PostgreSQL.
pub const PROVIDER_SCHEMA: u32 = 15;

/// The first schema in which the stop of an instance has a cause.
pub const STOP_CAUSE_SCHEMA: u32 = 16;

/// The first schema with the ledger of stored data, with ids of buckets and topics from the clock, and with the longer URLs of databases.
pub const LEDGER_SCHEMA: u32 = 16;

/// The first schema in which runs give way in a quota, and in which a Job records its finished work and what became of its output.
pub const RUN_NOTES_SCHEMA: u32 = 16;

/// The first schema whose nodes read `parameters` of a route, and `cookie`, `jwksUri` and `otherAudiences` of `auth.jwt`.
pub const ROUTE_OPTIONS_SCHEMA: u32 = 16;

/// The first schema whose workers keep all sandboxes within the memory of their node, so that instances may book less than their limit.
pub const BOOKING_SCHEMA: u32 = 16;

/// The first schema with events for the faults of nodes.
pub const NODE_FAULT_SCHEMA: u32 = 16;

/// The first schema whose gateways know regions, and whose servers answer local reads and give up votes.
pub const REGIONS_SCHEMA: u32 = 16;

/// A key of a Secret stays while a standby reads it.
pub const STANDBY_KEYS_SCHEMA: u32 = 16;

/// Workers append changes to their files. Below it they write them whole, as release 0.2 reads them.
pub const JOURNAL_SCHEMA: u32 = 16;

/// From this schema on, pending instances and failed certificate orders have a typed cause beside their message.
pub const TYPED_CAUSES_SCHEMA: u32 = 17;

/// The first schema whose workers run upstreams.
pub const UPSTREAM_SCHEMA: u32 = 17;

/// The first schema whose workers keep sandboxes running between requests.
pub const KEEP_RUNNING_SCHEMA: u32 = 17;

/// The first schema whose workers serve the `files` of a packed site.
pub const SITE_FILES_SCHEMA: u32 = 17;

/// The first schema with `logins` of the Cluster.
pub const LOGIN_SCHEMA: u32 = 17;

/// The first schema in which leaders record their timelines.
pub const TIMELINE_SCHEMA: u32 = 17;

/// The first schema in which the leader corrects running durations after a step of its clock.
pub const CLOCK_STEP_SCHEMA: u32 = 17;

/// The first schema whose servers report the fault tolerance of the storage group.
pub const GROUP_TOLERANCE_SCHEMA: u32 = 18;

/// The first schema in which a revision records the components that have started.
pub const STARTS_SCHEMA: u32 = 18;

/// The first schema whose nodes accept `content-encoding` in `responseHeaders` of a route.
pub const CONTENT_ENCODING_SCHEMA: u32 = 18;

/// The first schema whose nodes know `allowHeaders` of a route.
pub const ALLOW_HEADERS_SCHEMA: u32 = 18;

/// The first schema with Volumes.
pub const VOLUME_SCHEMA: u32 = 18;

/// The first schema with `storage` of the Cluster. Below it, `apply` enforces the default limit.
pub const STORAGE_LIMIT_SCHEMA: u32 = 18;

/// The schema of the nodes that know `egress.maxInFlight`.
pub const EGRESS_LIMIT_SCHEMA: u32 = 18;

/// The first schema in which gateways keep private what a revision has not made public. Earlier revisions are exempt.
pub const PRIVATE_BY_DEFAULT_SCHEMA: u32 = 19;

/// The first schema whose nodes roll back a program that keeps running, without sending requests to two revisions.
pub const LONE_ROLLBACK_SCHEMA: u32 = 19;

/// The first schema in which a run can wait for a retry without an instance.
pub const POSTPONE_SCHEMA: u32 = 19;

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
    /// Written from schema 9 on.
    StorageGroup(StorageGroupStep),
    /// Makes a restored snapshot a new cluster. Written by its only server, which raises the schema to 10 or more with it.
    Restore(Restore),
    /// Written by the leader from schema 13 on.
    Acme(AcmeStep),
    /// Written by the leader from schema 14 on.
    AdvanceTimer(AdvanceTimer),
    /// Written by the leader from schema 14 on.
    AdvanceJobs(AdvanceJobs),
    /// As one `UpdateStatus` after the other. Written by the leader from schema 15 on.
    UpdateStatuses(Vec<UpdateStatus>),
    /// Written by the leader from schema 16 on.
    UpdateLedger(UpdateLedger),
    /// Written by the leader from schema 16 on.
    DataEvent(DataEvent),
    /// The first command of a leader, which begins its timeline. Written from schema 17 on.
    OnTimeline(TimelineId, Box<CommandV1>),
    /// Written by the leader from schema 17 on.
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
    /// Like `PutNamespace`, with limits for components. Written from schema 2 on.
    PutLimits(PutLimits),
    /// Written from schema 5 on.
    DeployScaled(DeployScaled),
    /// Written from schema 5 on.
    SetScale(SetScale),
    /// Written from schema 7 on.
    SetAvailability(SetAvailability),
    /// Written from schema 9 on.
    PutStore(PutStore),
    /// Deletes the data too. Written from schema 9 on.
    DeleteStore(DeleteObject),
    /// Written from schema 9 on.
    PutQueue(PutQueue),
    /// Deletes the messages too. Written from schema 9 on.
    DeleteQueue(DeleteObject),
    /// Written from schema 12 on.
    SteerRollout(SteerRollout),
    /// Written from schema 12 on.
    UndoScaled(UndoScaled),
    /// Written from schema 13 on.
    PutCluster(PutCluster),
    /// Runs a cron trigger now. Written from schema 14 on.
    Trigger(TimerId),
    /// Written from schema 14 on.
    StartRun(StartRun),
    /// Written from schema 14 on.
    CancelRun(CancelRun),
    /// As `PutStore`, with the data in a database. Written from schema 15 on.
    PutProvidedStore(PutStore, ProviderV1),
    /// As `PutQueue`, with the messages in a database. Written from schema 15 on.
    PutProvidedQueue(PutQueue, ProviderV1),
    /// Written from schema 16 on.
    DiscardData(DiscardData),
    /// Written from schema 16 on.
    AdoptPart(AdoptPart),
    /// As `StartRun`, for a reader of its output. Written from schema 16 on.
    StartAttachedRun(StartRun),
    /// That reader has left. Written from schema 16 on.
    DetachRun(CancelRun),
    /// As `PutCluster`, with the digests of its login rules. Written from schema 17 on.
    PutClusterWithLogins(PutCluster, BTreeSet<[u8; 32]>),
    /// Written from schema 17 on.
    CreateLoginToken(CreateLoginToken),
    /// Written from schema 18 on.
    PutVolume(PutVolume),
    /// Deletes the data too. Written from schema 18 on.
    DeleteVolume(DeleteObject),
    /// Written from schema 18 on.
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
