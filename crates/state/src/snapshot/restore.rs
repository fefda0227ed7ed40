//! Builds a state from the records of a snapshot, and refuses records that make none.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use model::id::{AppId, Index, InstanceId, PlacementId, RevisionNumber};

use super::record::{Header, NamedRecord, Record, RecordV1, rank};
use crate::{
    command::{AcmeFailureCause, Availability, PendingKind},
    limits::{AUDIT_MAX, EVENTS_MAX},
    named::Named,
    record::{AppRecord, Authorities, NamespaceRecord, NodeRecord, OutputRecord, Placement, QueueRecord, Revision, StoreRecord},
    ring_buffer::RingBuffer,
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

impl State {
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
            RecordV1::Header(header) => {
                load_header(state, header);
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
            RecordV1::Volume(row) => load(&mut state.volumes, row),
            RecordV1::Grant(placement, number) => self.merge_grant(placement, number)?,
            RecordV1::StorageGroup(group) => state.storage_group.replace(group).is_some(),
            RecordV1::Timelines(timelines) => !std::mem::replace(&mut state.timelines, Arc::new(timelines)).is_empty(),
            RecordV1::Drill => std::mem::replace(&mut state.is_drill, true),
            RecordV1::Settings(settings) => state.settings.replace(Arc::new(settings.into_owned())).is_some(),
            RecordV1::AcmeAccount(account) => state.acme_account.replace(Arc::new(account.into_owned())).is_some(),
            RecordV1::Ledger(ledger) => std::mem::replace(&mut state.ledger, Arc::new(ledger.into_owned())) != Arc::default(),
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
            RecordV1::Authorities(row) => *std::mem::replace(&mut state.authorities, Arc::new(row.into_owned())) != Authorities::default(),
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
            RecordV1::JobNotes(id, done, outputs) => self.merge_job_notes(&id, done, outputs)?,
            RecordV1::Bookings(app, number, bookings) => self.merge_bookings(&(app, number), bookings)?,
            RecordV1::Started(app, number, started) => self.merge_started(&(app, number), started)?,
            RecordV1::PendingKinds(app, kinds) => self.merge_pending_kinds(&app, kinds)?,
            RecordV1::AcmeFailureCause(host, cause) => self.merge_acme_cause(&host, cause)?,
            RecordV1::Login(id_token, login) => state.load_login(id_token, login.into_owned()),
            RecordV1::RecoveredAt(at) => state.recovered_at.replace(at).is_some(),
            RecordV1::Named(Named(record)) => self.merge_named(record)?,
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

    fn merge_pending_kinds(&mut self, app: &AppId, kinds: Vec<(InstanceId, PendingKind)>) -> Result<bool, RestoreError> {
        let mut row = self.state.apps.get(app).cloned().ok_or_else(|| self.misplaced("belongs to an app that does not exist"))?;
        let mut twice = false;
        for (instance, kind) in kinds {
            let pending = row.pending.get_mut(&instance).ok_or_else(|| self.misplaced("belongs to an instance that is not pending"))?;
            twice |= pending.recorded_kind.replace(kind).is_some();
        }
        self.state.apps.load(row);
        Ok(twice)
    }

    fn merge_grant(&mut self, id: PlacementId, number: u64) -> Result<bool, RestoreError> {
        let row = self.state.placements.get(&id).cloned().ok_or_else(|| self.misplaced("belongs to a placement that does not exist"))?;
        let twice = row.grant.is_some();
        self.state.placements.load(Placement { grant: Some(number), ..row });
        Ok(twice)
    }

    fn merge_acme_cause(&mut self, host: &str, cause: AcmeFailureCause) -> Result<bool, RestoreError> {
        let Some(failure) = self.state.acme_failures.get_mut(host) else { return Err(self.misplaced("belongs to no failed order")) };
        Ok(failure.recorded_cause.replace(cause).is_some())
    }

    fn merge_bookings(&mut self, key: &(AppId, RevisionNumber), bookings: BTreeMap<model::id::Name, u64>) -> Result<bool, RestoreError> {
        let row = self.state.revisions.get(key).cloned().ok_or_else(|| self.misplaced("belongs to a revision that does not exist"))?;
        let twice = !row.bookings.is_empty();
        self.state.revisions.load(Revision { bookings, ..row });
        Ok(twice)
    }

    fn merge_named(&mut self, record: NamedRecord) -> Result<bool, RestoreError> {
        match record {
            NamedRecord::ChosenVoters { count } => Ok(self.state.chosen_voters.replace(count).is_some()),
            NamedRecord::PostponedRun { job, run, until } => {
                let run = self.state.jobs.get_mut(&job).and_then(|job| job.runs.iter_mut().find(|one| one.number == run));
                let twice = run.map(|run| run.postponed_until.replace(until).is_some());
                twice.ok_or_else(|| self.misplaced("belongs to a run that does not exist"))
            }
            NamedRecord::ExemptRevision { app, revision } => {
                let row = self.state.revisions.get(&(app, revision)).cloned();
                let row = row.ok_or_else(|| self.misplaced("belongs to a revision that does not exist"))?;
                let twice = row.is_exempt;
                self.state.revisions.load(Revision { is_exempt: true, ..row });
                Ok(twice)
            }
        }
    }

    fn merge_started(&mut self, key: &(AppId, RevisionNumber), started: BTreeSet<model::id::Name>) -> Result<bool, RestoreError> {
        let row = self.state.revisions.get(key).cloned().ok_or_else(|| self.misplaced("belongs to a revision that does not exist"))?;
        let twice = !row.started.is_empty();
        self.state.revisions.load(Revision { started, ..row });
        Ok(twice)
    }

    /// Returns whether they do not fit the runs of their Job, or it had some already.
    fn merge_job_notes(
        &mut self,
        id: &AppId,
        done: Option<RevisionNumber>,
        mut outputs: BTreeMap<u64, OutputRecord>,
    ) -> Result<bool, RestoreError> {
        let Some(job) = self.state.jobs.get_mut(id) else { return Err(self.misplaced("belongs to a Job that does not exist")) };
        job.runs.iter_mut().for_each(|run| run.output = outputs.remove(&run.number).unwrap_or_default());
        Ok(std::mem::replace(&mut job.done_revision, done).is_some() || !outputs.is_empty())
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

fn load_header(state: &mut State, header: Header) {
    state.index = header.index;
    state.next_placement = header.next_placement;
    state.events = RingBuffer::empty(EVENTS_MAX, header.newest_event);
    state.audit = RingBuffer::empty(AUDIT_MAX, header.newest_audit);
    state.watch_cache = WatchCache::since(header.index);
}

/// Returns whether the table had the row already.
fn load<R: Row>(table: &mut Table<R>, row: Cow<'_, R>) -> bool {
    let twice = table.contains(&row.key());
    table.load(row.into_owned());
    twice
}
