//! The records of a snapshot, and their order.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    cron::TimerId,
    frozen::ScaleV1,
    id::{AppId, Index, InstanceId, Name, NodeId, ObjectId, PlacementId, RevisionNumber, Timestamp},
};
use serde::{Deserialize, Serialize};

use crate::{
    command::{AcmeAccount, AcmeFailureCause, Availability, PendingKind, StopCause},
    event::Event,
    named::Named,
    record::{
        AcmeFailure, ApiTokenRecord, AppRecord, AuditEntry, Authorities, ClusterRecord, ClusterSettings, ConfigRecord, IdempotencyRecord,
        JobRecord, JoinTokenRecord, Ledger, LoginRecord, NamespaceRecord, NodeRecord, OutputRecord, Placement, ProviderRecord, QueueRecord,
        Release, Revision, SecretRecord, StorageGroup, StoreRecord, Timeline, Timer, Unserved, VolumeRecord,
    },
};

/// A record with its format version. Variants are only appended.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    V1(RecordV1<'a>),
}

/// The first format. Records are ordered by [`rank`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RecordV1<'a> {
    Header(Header),
    Cluster(Cow<'a, ClusterRecord>),
    Node(Cow<'a, NodeRecord>),
    JoinToken(Cow<'a, JoinTokenRecord>),
    ApiToken(Cow<'a, ApiTokenRecord>),
    App(Cow<'a, AppRecord>),
    Revision(Cow<'a, Revision>),
    Placement(Cow<'a, Placement>),
    Config(Cow<'a, ConfigRecord>),
    Secret(Cow<'a, SecretRecord>),
    Namespace(Cow<'a, NamespaceRecord>),
    Event(Cow<'a, Event>),
    Audit(Cow<'a, AuditEntry>),
    Idempotency(Cow<'a, IdempotencyRecord>),
    ReportedHash(Index, NodeId, [u8; 32]),
    /// The number of records before this one.
    End(u64),
    /// Only after a rotation of the authority.
    Authorities(Cow<'a, Authorities>),
    /// Only of namespaces with limits for components.
    Limits(Name, String),
    /// Only of revisions that never served.
    Unserved(AppId, RevisionNumber, Unserved),
    /// Only of apps that have a component with a scale.
    Scale(AppId, BTreeMap<Name, ScaleV1>),
    /// Only of cordoned or drained nodes.
    Availability(NodeId, Availability),
    Store(Cow<'a, StoreRecord>),
    /// Only once a Store or a Queue has existed.
    StorageGroup(StorageGroup),
    Queue(Cow<'a, QueueRecord>),
    /// Only in a cluster that was restored as a drill.
    Drill,
    /// Only of apps with a release.
    Release(AppId, Cow<'a, Release>),
    /// Only once the Cluster object was applied.
    Settings(Cow<'a, ClusterSettings>),
    AcmeAccount(Cow<'a, AcmeAccount>),
    AcmeFailure(String, Cow<'a, AcmeFailure>),
    Timer(TimerId, Cow<'a, Timer>),
    Job(AppId, Cow<'a, JobRecord>),
    StoreProvider(ObjectId, ProviderRecord),
    QueueProvider(ObjectId, ProviderRecord),
    StopCause(PlacementId, StopCause),
    /// Only once it has been written.
    Ledger(Cow<'a, Ledger>),
    /// Only of Jobs that have one: the revision whose work is done, and the output by run.
    JobNotes(AppId, Option<RevisionNumber>, BTreeMap<u64, OutputRecord>),
    /// Only of revisions that have some.
    Bookings(AppId, RevisionNumber, BTreeMap<Name, u64>),
    Timelines(Vec<Timeline>),
    /// Keyed by the digest of the ID token.
    Login([u8; 32], Cow<'a, LoginRecord>),
    /// Only from schema 17 on, of apps with pending instances.
    PendingKinds(AppId, Vec<(InstanceId, PendingKind)>),
    AcmeFailureCause(String, AcmeFailureCause),
    /// Only after a recovery or a restore, from schema 17 on.
    RecoveredAt(Timestamp),
    /// Only from schema 18 on, of revisions with started components.
    Started(AppId, RevisionNumber, BTreeSet<Name>),
    Volume(Cow<'a, VolumeRecord>),
    /// Only of placements with a grant.
    Grant(PlacementId, u64),
    /// Every record that is new since schema 19.
    Named(Named<NamedRecord>),
}

/// The records with field names. See [`crate::named`] for their rules.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) enum NamedRecord {
    /// See [`Revision::is_exempt`].
    ExemptRevision { app: AppId, revision: RevisionNumber },
    /// See [`crate::record::Run::postponed_until`].
    PostponedRun { job: AppId, run: u64, until: Timestamp },
    /// See [`crate::State::chosen_voters`].
    ChosenVoters { count: u32 },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) index: Index,
    pub(super) next_placement: PlacementId,
    pub(super) newest_event: u64,
    pub(super) newest_audit: u64,
}

pub(super) fn rank(record: &RecordV1<'_>) -> u8 {
    match record {
        RecordV1::Header(_) => 0,
        RecordV1::Cluster(_) => 1,
        RecordV1::Node(_) => 2,
        RecordV1::JoinToken(_) => 3,
        RecordV1::ApiToken(_) => 4,
        RecordV1::App(_) => 5,
        RecordV1::Revision(_) => 6,
        RecordV1::Placement(_) => 7,
        RecordV1::Config(_) => 8,
        RecordV1::Secret(_) => 9,
        RecordV1::Namespace(_) => 10,
        RecordV1::Event(_) => 11,
        RecordV1::Audit(_) => 12,
        RecordV1::Idempotency(_) => 13,
        RecordV1::ReportedHash(..) => 14,
        RecordV1::Authorities(_) => 15,
        RecordV1::Limits(..) => 16,
        RecordV1::Unserved(..) => 17,
        RecordV1::Scale(..) => 18,
        RecordV1::Availability(..) => 19,
        RecordV1::Store(_) => 20,
        RecordV1::StorageGroup(_) => 21,
        RecordV1::Queue(_) => 22,
        RecordV1::Drill => 23,
        RecordV1::Release(..) => 24,
        RecordV1::Settings(_) => 25,
        RecordV1::AcmeAccount(_) => 26,
        RecordV1::AcmeFailure(..) => 27,
        RecordV1::Timer(..) => 28,
        RecordV1::Job(..) => 29,
        RecordV1::StoreProvider(..) => 30,
        RecordV1::QueueProvider(..) => 31,
        RecordV1::StopCause(..) => 32,
        RecordV1::Ledger(_) => 33,
        RecordV1::JobNotes(..) => 34,
        RecordV1::Bookings(..) => 35,
        RecordV1::Timelines(_) => 36,
        RecordV1::Login(..) => 37,
        RecordV1::PendingKinds(..) => 38,
        RecordV1::AcmeFailureCause(..) => 39,
        RecordV1::RecoveredAt(_) => 40,
        RecordV1::Started(..) => 41,
        RecordV1::Volume(_) => 42,
        RecordV1::Grant(..) => 43,
        RecordV1::Named(_) => 44,
        RecordV1::End(_) => u8::MAX,
    }
}
