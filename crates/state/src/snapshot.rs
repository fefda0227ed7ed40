//! Snapshots: the state as a sequence of records.
//!
//! The format is on disk and is read by other versions: variants are only appended, the order is fixed, and tests
//! compare golden bytes. The state hash covers the same records without their message texts, and the set hashes of
//! events, audit log and idempotent answers.

use std::{borrow::Cow, collections::BTreeMap, io, sync::Arc};

use model::{
    cron::TimerId,
    frozen::ScaleV1,
    id::{AppId, Index, Name, NodeId, ObjectId, PlacementId, RevisionNumber},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    command::{AcmeAccount, Availability, StopCause},
    event::Event,
    limits::{AUDIT_MAX, EVENTS_MAX},
    record::{
        AcmeFailure, ApiTokenRecord, AppRecord, AuditEntry, AuditOutcome, Authorities, ClusterRecord, ClusterSettings, ConfigRecord,
        IdempotencyRecord, JobRecord, JoinTokenRecord, NamespaceRecord, NodeRecord, Placement, ProviderRecord, QueueRecord, Release,
        Revision, SecretRecord, StorageGroup, StoreRecord, Timer, Unserved,
    },
    ring_buffer::RingBuffer,
    set_hash::SetMember,
    state::State,
    table::{Row, Table},
    watch_cache::WatchCache,
};

/// Why records are not a valid state.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("reading record {record} of a snapshot")]
    Read {
        /// Counts from 1.
        record: u64,
        source: io::Error,
    },
    /// This version does not know the record.
    #[error("record {record} of a snapshot is not one this version of shoal reads")]
    Unknown {
        /// Counts from 1.
        record: u64,
        source: bincode::error::DecodeError,
    },
    /// The record is out of order, duplicate or too long.
    #[error("record {record} of a snapshot {what}")]
    Misplaced {
        /// Counts from 1.
        record: u64,
        what: &'static str,
    },
    /// The last record is missing.
    #[error("a snapshot ends after {records} records, before its last one")]
    Truncated { records: u64 },
    /// The records break an invariant.
    #[error("a snapshot of index {index} breaks an invariant: {rule}")]
    InvariantViolated { index: Index, rule: String },
}

/// Initial capacity of a buffer, enough for most records.
const RECORD_BYTES_COMMON: usize = 256;

/// A record with its format version. Variants are only appended.
#[derive(Debug, Serialize, Deserialize)]
enum Record<'a> {
    V1(RecordV1<'a>),
}

/// The first format. Records are ordered by [`rank`].
#[derive(Debug, Serialize, Deserialize)]
enum RecordV1<'a> {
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
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Header {
    index: Index,
    next_placement: PlacementId,
    newest_event: u64,
    newest_audit: u64,
}

impl State {
    /// The state as encoded records in a fixed order.
    pub fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        Box::new(self.all_records().map(encode))
    }

    fn all_records(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        let records = self.object_records().chain(self.history_records()).chain(self.supplementary_records());
        let mut count = 0;
        let counted = records.map(Some).chain(std::iter::once(None));
        counted.map(move |record| {
            let end = RecordV1::End(count);
            count += 1;
            record.unwrap_or(end)
        })
    }

    fn object_records(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        let head = Header {
            index: self.index,
            next_placement: self.next_placement,
            newest_event: self.newest_event(),
            newest_audit: self.newest_audit(),
        };
        std::iter::once(RecordV1::Header(head))
            .chain(self.cluster.values().map(|row| RecordV1::Cluster(Cow::Borrowed(row))))
            .chain(self.nodes.values().map(|row| RecordV1::Node(Cow::Borrowed(row))))
            .chain(self.join_tokens.values().map(|row| RecordV1::JoinToken(Cow::Borrowed(row))))
            .chain(self.api_tokens.values().map(|row| RecordV1::ApiToken(Cow::Borrowed(row))))
            .chain(self.apps.values().map(|row| RecordV1::App(Cow::Borrowed(row))))
            .chain(self.revisions.values().map(|row| RecordV1::Revision(Cow::Borrowed(row))))
            .chain(self.placements.values().map(|row| RecordV1::Placement(Cow::Borrowed(row))))
            .chain(self.configs.values().map(|row| RecordV1::Config(Cow::Borrowed(row))))
            .chain(self.secrets.values().map(|row| RecordV1::Secret(Cow::Borrowed(row))))
            .chain(self.namespaces.values().map(|row| RecordV1::Namespace(Cow::Borrowed(row))))
    }

    fn history_records(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        let events = self.events.after(0).map(|event| RecordV1::Event(Cow::Borrowed(event)));
        let audit = self.audit.after(0).map(|entry| RecordV1::Audit(Cow::Borrowed(entry)));
        events.chain(audit).chain(self.idempotency.values().map(|answer| RecordV1::Idempotency(Cow::Borrowed(answer))))
    }

    /// Records that were added to the format later, and optional parts of objects.
    fn supplementary_records(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        let attestations = self.reported_hashes.iter().map(|(at, node, hash)| RecordV1::ReportedHash(at, node, hash));
        let authorities = self.rotated_authorities().map(|authorities| RecordV1::Authorities(Cow::Borrowed(authorities)));
        let limiting = self.namespaces.values().filter(|row| !row.limits.is_empty());
        let limits = limiting.map(|row| RecordV1::Limits(row.name.clone(), row.limits.clone()));
        let unserved = self.revisions.values().filter_map(|row| Some(RecordV1::Unserved(row.app.clone(), row.number, row.unserved?)));
        let scaled = self.apps.values().filter(|row| !row.scale.is_empty());
        let scales = scaled.map(|row| RecordV1::Scale(row.id.clone(), row.scale.clone()));
        let unavailable = self.nodes.values().filter(|row| row.availability != Availability::Active);
        let availability = unavailable.map(|row| RecordV1::Availability(row.id, row.availability));
        let stores =
            self.stores.values().map(|row| RecordV1::Store(Cow::Borrowed(row))).chain(self.storage_group.map(RecordV1::StorageGroup));
        let queues = self.queues.values().map(|row| RecordV1::Queue(Cow::Borrowed(row)));
        let drill = self.is_drill.then_some(RecordV1::Drill);
        let releases = self.apps.values().filter_map(|row| Some(RecordV1::Release(row.id.clone(), Cow::Borrowed(row.release.as_deref()?))));
        attestations
            .chain(authorities)
            .chain(limits)
            .chain(unserved)
            .chain(scales)
            .chain(availability)
            .chain(stores)
            .chain(queues)
            .chain(drill)
            .chain(releases)
            .chain(self.settings.as_deref().map(Cow::Borrowed).map(RecordV1::Settings))
            .chain(self.acme_account.as_deref().map(Cow::Borrowed).map(RecordV1::AcmeAccount))
            .chain(self.acme_failures.iter().map(|(host, failure)| RecordV1::AcmeFailure(host.clone(), Cow::Borrowed(failure))))
            .chain(self.timers.iter().map(|(id, timer)| RecordV1::Timer(id.clone(), Cow::Borrowed(timer))))
            .chain(self.jobs.iter().map(|(id, job)| RecordV1::Job(id.clone(), Cow::Borrowed(job))))
            .chain(self.stores.values().filter_map(|row| Some(RecordV1::StoreProvider(row.id.clone(), row.provider.clone()?))))
            .chain(self.queues.values().filter_map(|row| Some(RecordV1::QueueProvider(row.id.clone(), row.provider.clone()?))))
            .chain(self.placements.values().filter_map(|row| Some(RecordV1::StopCause(row.id, row.recorded_cause?))))
    }

    fn rotated_authorities(&self) -> impl Iterator<Item = &Authorities> {
        Some(&*self.authorities).filter(|authorities| **authorities != Authorities::default()).into_iter()
    }

    /// Restores the state from its [`records`](Self::records).
    ///
    /// # Errors
    /// The first invalid record, or the invariant that the records break.
    pub fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        let mut restoring = SnapshotRestore { state: Self::empty(), records: 0, rank: 0, ended: false };
        for bytes in records {
            restoring.records += 1;
            let record = restoring.records;
            let bytes = bytes.map_err(|source| RestoreError::Read { record, source })?;
            let (Record::V1(read), used) = bincode::serde::decode_from_slice(&bytes, bincode::config::standard())
                .map_err(|source| RestoreError::Unknown { record, source })?;
            if used != bytes.len() {
                return Err(RestoreError::Misplaced { record, what: "is longer than what it holds" });
            }
            restoring.add_record(read)?;
        }
        restoring.finish()
    }

    /// The sha256 over all records without message texts, and over the set hashes of the history. It is equal on all
    /// servers that applied the same log, even if their versions word messages differently.
    pub fn hash(&self) -> [u8; 32] {
        let mut out = Sha256::new();
        let mut bytes = Vec::new();
        for record in self.object_records().chain(self.supplementary_records()).map(RecordV1::without_messages) {
            bytes.clear();
            encode_into(record, &mut bytes);
            // The encoding is self-delimiting; the length is a second safeguard.
            out.update((bytes.len() as u64).to_le_bytes());
            out.update(&bytes);
        }
        for tally in [self.events.set_hash(), self.audit.set_hash(), self.idempotency.set_hash()] {
            out.update(tally.bytes());
        }
        out.finalize().into()
    }
}

fn encode(record: RecordV1<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RECORD_BYTES_COMMON);
    encode_into(record, &mut bytes);
    bytes
}

fn encode_into(record: RecordV1<'_>, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(Record::V1(record), bytes, bincode::config::standard())
        .expect("every record can be encoded into memory");
}

impl SetMember for Event {
    fn digest(&self) -> [u8; 32] {
        digest(RecordV1::Event(Cow::Borrowed(self)))
    }
}

impl SetMember for AuditEntry {
    fn digest(&self) -> [u8; 32] {
        digest(RecordV1::Audit(Cow::Borrowed(self)))
    }
}

impl SetMember for IdempotencyRecord {
    fn digest(&self) -> [u8; 32] {
        digest(RecordV1::Idempotency(Cow::Borrowed(self)))
    }
}

fn digest(record: RecordV1<'_>) -> [u8; 32] {
    Sha256::digest(encode(record.without_messages())).into()
}

impl RecordV1<'_> {
    /// Removes the texts that `apply` writes for people. They may differ between versions.
    fn without_messages(mut self) -> Self {
        match &mut self {
            Self::Event(event) => event.to_mut().message.clear(),
            Self::Revision(revision) if !revision.note.is_empty() => revision.to_mut().note.clear(),
            Self::Placement(placement) if placement.stopping.is_some() => placement.to_mut().stopping = Some(String::new()),
            Self::Audit(entry) if matches!(entry.outcome, AuditOutcome::Refused { .. }) => {
                if let AuditOutcome::Refused { message, .. } = &mut entry.to_mut().outcome {
                    message.clear();
                }
            }
            _ => {}
        }
        self
    }
}

struct SnapshotRestore {
    state: State,
    records: u64,
    /// The rank of the last record.
    rank: u8,
    ended: bool,
}

impl SnapshotRestore {
    fn add_record(&mut self, record: RecordV1<'_>) -> Result<(), RestoreError> {
        self.refuse_wrong_order(&record)?;
        let state = &mut self.state;
        let twice = match record {
            RecordV1::Header(head) => {
                state.index = head.index;
                state.next_placement = head.next_placement;
                state.events = RingBuffer::empty(EVENTS_MAX, head.newest_event);
                state.audit = RingBuffer::empty(AUDIT_MAX, head.newest_audit);
                state.watch_cache = WatchCache::since(head.index);
                false
            }
            RecordV1::Cluster(row) => load(&mut state.cluster, row),
            RecordV1::Node(row) => load(&mut state.nodes, row),
            RecordV1::JoinToken(row) => load(&mut state.join_tokens, row),
            RecordV1::ApiToken(row) => load(&mut state.api_tokens, row),
            RecordV1::App(row) => load(&mut state.apps, row),
            RecordV1::Revision(row) => load(&mut state.revisions, row),
            RecordV1::Placement(row) => load(&mut state.placements, row),
            RecordV1::Config(row) => load(&mut state.configs, row),
            RecordV1::Secret(row) => load(&mut state.secrets, row),
            RecordV1::Namespace(row) => load(&mut state.namespaces, row),
            RecordV1::Store(row) => load(&mut state.stores, row),
            RecordV1::Queue(row) => load(&mut state.queues, row),
            RecordV1::StorageGroup(group) => state.storage_group.replace(group).is_some(),
            RecordV1::Drill => std::mem::replace(&mut state.is_drill, true),
            RecordV1::Settings(settings) => state.settings.replace(Arc::new(settings.into_owned())).is_some(),
            RecordV1::AcmeAccount(account) => state.acme_account.replace(Arc::new(account.into_owned())).is_some(),
            RecordV1::Event(event) => {
                state.events.load(event.sequence, event.into_owned());
                false
            }
            RecordV1::Audit(entry) => {
                state.audit.load(entry.sequence, entry.into_owned());
                false
            }
            RecordV1::Idempotency(answer) => {
                state.idempotency.insert(answer.into_owned());
                false
            }
            RecordV1::ReportedHash(at, node, hash) => {
                state.reported_hashes.load(at, node, hash);
                false
            }
            RecordV1::Authorities(authorities) => {
                let twice = *state.authorities != Authorities::default();
                state.authorities = Arc::new(authorities.into_owned());
                twice
            }
            RecordV1::Limits(..)
            | RecordV1::Unserved(..)
            | RecordV1::Scale(..)
            | RecordV1::Availability(..)
            | RecordV1::Release(..)
            | RecordV1::Timer(..)
            | RecordV1::Job(..)
            | RecordV1::StopCause(..)
            | RecordV1::AcmeFailure(..) => self.merge_supplement(record)?,
            RecordV1::StoreProvider(..) | RecordV1::QueueProvider(..) => self.merge_provider(record)?,
            RecordV1::End(count) => {
                self.ended = true;
                count != self.records - 1
            }
        };
        if twice { Err(self.misplaced("is a duplicate, or has a wrong count")) } else { Ok(()) }
    }

    /// Merges a supplementary record into its object; returns whether the object had one already.
    fn merge_supplement(&mut self, record: RecordV1<'_>) -> Result<bool, RestoreError> {
        let state = &mut self.state;
        match record {
            RecordV1::Limits(name, limits) => {
                let Some(row) = state.namespaces.get(&name).cloned() else {
                    return Err(self.misplaced("belongs to a namespace that does not exist"));
                };
                let twice = !row.limits.is_empty();
                state.namespaces.load(NamespaceRecord { limits, ..row });
                Ok(twice)
            }
            RecordV1::Unserved(app, number, unserved) => {
                let Some(row) = state.revisions.get(&(app, number)).cloned() else {
                    return Err(self.misplaced("belongs to a revision that does not exist"));
                };
                let twice = row.unserved.is_some();
                state.revisions.load(Revision { unserved: Some(unserved), ..row });
                Ok(twice)
            }
            RecordV1::Scale(app, scale) => {
                let Some(row) = state.apps.get(&app).cloned() else { return Err(self.misplaced("belongs to an app that does not exist")) };
                let twice = !row.scale.is_empty();
                state.apps.load(AppRecord { scale, ..row });
                Ok(twice)
            }
            RecordV1::Release(app, release) => {
                let Some(row) = state.apps.get(&app).cloned() else { return Err(self.misplaced("belongs to an app that does not exist")) };
                let twice = row.release.is_some();
                state.apps.load(AppRecord { release: Some(Box::new(release.into_owned())), ..row });
                Ok(twice)
            }
            RecordV1::Availability(node, availability) => {
                let Some(row) = state.nodes.get(&node).cloned() else {
                    return Err(self.misplaced("belongs to a node that does not exist"));
                };
                let twice = row.availability != Availability::Active;
                state.nodes.load(NodeRecord { availability, ..row });
                Ok(twice)
            }
            RecordV1::AcmeFailure(host, failure) => {
                let twice = state.acme_failures.contains_key(&host);
                state.acme_failures.insert_mut(host, failure.into_owned());
                Ok(twice)
            }
            RecordV1::Timer(id, timer) => {
                let twice = state.timers.contains_key(&id);
                state.timers.insert_mut(id, timer.into_owned());
                Ok(twice)
            }
            RecordV1::Job(id, job) => {
                let twice = state.jobs.contains_key(&id);
                state.jobs.insert_mut(id, job.into_owned());
                Ok(twice)
            }
            RecordV1::StopCause(id, cause) => {
                let Some(row) = state.placements.get(&id).filter(|row| !row.should_run()).cloned() else {
                    return Err(self.misplaced("belongs to no instance that stops"));
                };
                let twice = row.recorded_cause.is_some();
                state.placements.load(Placement { recorded_cause: Some(cause), ..row });
                Ok(twice)
            }
            _ => Ok(false),
        }
    }

    /// Returns whether its Store or Queue had one already.
    fn merge_provider(&mut self, record: RecordV1<'_>) -> Result<bool, RestoreError> {
        let state = &mut self.state;
        let twice = match record {
            RecordV1::StoreProvider(id, provider) => state.stores.get(&id).cloned().map(|row| {
                state.stores.load(StoreRecord { provider: Some(provider), ..row.clone() });
                row.provider.is_some()
            }),
            RecordV1::QueueProvider(id, provider) => state.queues.get(&id).cloned().map(|row| {
                state.queues.load(QueueRecord { provider: Some(provider), ..row.clone() });
                row.provider.is_some()
            }),
            _ => None,
        };
        twice.ok_or_else(|| self.misplaced("belongs to a Store or a Queue that does not exist"))
    }

    fn refuse_wrong_order(&mut self, record: &RecordV1<'_>) -> Result<(), RestoreError> {
        let rank = rank(record);
        if self.ended {
            return Err(self.misplaced("comes after the end"));
        }
        if (rank == 0) != (self.records == 1) || rank < self.rank {
            return Err(self.misplaced("is out of order"));
        }
        self.rank = rank;
        Ok(())
    }

    fn misplaced(&self, what: &'static str) -> RestoreError {
        RestoreError::Misplaced { record: self.records, what }
    }

    fn finish(self) -> Result<State, RestoreError> {
        if !self.ended {
            return Err(RestoreError::Truncated { records: self.records });
        }
        let mut state = self.state;
        state.indexes = state.build_indexes();
        state.check().map_err(|rule| RestoreError::InvariantViolated { index: state.index, rule })?;
        Ok(state)
    }
}

/// Returns whether the table had the row already.
fn load<R: Row>(table: &mut Table<R>, row: Cow<'_, R>) -> bool {
    let twice = table.contains(&row.key());
    table.load(row.into_owned());
    twice
}

fn rank(record: &RecordV1<'_>) -> u8 {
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
        RecordV1::End(_) => u8::MAX,
    }
}

#[cfg(test)]
mod tests {
    use model::id::Timestamp;

    use super::*;
    use crate::event::EventKind;

    /// A state with one event and one refused request that contain `message`.
    fn state_with_message(message: &str, kind: EventKind, code: &str) -> State {
        let mut state = State::empty();
        let object = "node-1".to_owned();
        state.events.push(|sequence| Event { sequence, at: Timestamp(1), kind, app: None, object, message: message.to_owned() });
        let outcome = AuditOutcome::Refused { code: code.to_owned(), message: message.to_owned() };
        state.audit.push(|sequence| AuditEntry {
            sequence,
            index: Index(0),
            at: Timestamp(1),
            by: "ann".to_owned(),
            token: None,
            from: String::new(),
            verb: "deploy".to_owned(),
            object: "app/hello".to_owned(),
            outcome,
        });
        state
    }

    #[test]
    fn hash_ignores_message_texts() {
        let first = state_with_message("joined as node-1", EventKind::NodeJoined, "E0402");
        let again = state_with_message("is now in the cluster as node-1", EventKind::NodeJoined, "E0402");
        assert_eq!(first.hash(), again.hash());
        assert!(!first.records().eq(again.records()), "a snapshot contains the messages");
        assert_ne!(first.hash(), state_with_message("joined as node-1", EventKind::NodeChanged, "E0402").hash());
        assert_ne!(first.hash(), state_with_message("joined as node-1", EventKind::NodeJoined, "E0403").hash());
        let restored = State::restore(&mut first.records().map(Ok)).expect("the snapshot is complete");
        assert_eq!(restored.hash(), first.hash());
    }
}
