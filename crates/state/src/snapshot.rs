//! Snapshots: the state as a sequence of records.
//!
//! The format is on disk and is read by other versions: variants are only appended, the order is fixed, and tests
//! compare golden bytes. The state hash covers the same records without their message texts, and the set hashes of
//! events, audit log and idempotent answers.

mod record;
mod restore;

use std::{borrow::Cow, collections::BTreeMap};

use sha2::{Digest as _, Sha256};

use self::record::{Header, NamedRecord, Record, RecordV1};
pub use self::restore::RestoreError;
use crate::{
    command::Availability,
    event::Event,
    named::Named,
    record::{AuditEntry, AuditOutcome, Authorities, IdempotencyRecord},
    set_hash::SetMember,
    state::State,
};

/// Initial capacity of a buffer, enough for most records.
const RECORD_BYTES_COMMON: usize = 256;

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
        let started = self.revisions.values().filter(|row| !row.started.is_empty());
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
            .chain((self.ledger != Default::default()).then(|| RecordV1::Ledger(Cow::Borrowed(&self.ledger))))
            .chain(self.job_notes())
            .chain(
                self.revisions
                    .values()
                    .filter(|row| !row.bookings.is_empty())
                    .map(|row| RecordV1::Bookings(row.app.clone(), row.number, row.bookings.clone())),
            )
            .chain((!self.timelines.is_empty()).then(|| RecordV1::Timelines(self.timelines.to_vec())))
            .chain(self.logins.iter().map(|(id_token, login)| RecordV1::Login(*id_token, Cow::Borrowed(login))))
            .chain(self.typed_causes())
            .chain(self.recovered_at.map(RecordV1::RecoveredAt))
            .chain(started.map(|row| RecordV1::Started(row.app.clone(), row.number, row.started.clone())))
            .chain(self.volumes.values().map(|row| RecordV1::Volume(Cow::Borrowed(row))))
            .chain(self.placements.values().filter_map(|row| Some(RecordV1::Grant(row.id, row.grant?))))
            .chain(self.named_records().map(|record| RecordV1::Named(Named(record))))
    }

    fn named_records(&self) -> impl Iterator<Item = NamedRecord> + Send {
        let exempt = self.revisions.values().filter(|row| row.is_exempt);
        let runs = self.jobs.iter().flat_map(|(id, job)| job.runs.iter().map(move |run| (id, run)));
        let postponed =
            runs.filter_map(|(id, run)| Some(NamedRecord::PostponedRun { job: id.clone(), run: run.number, until: run.postponed_until? }));
        exempt
            .map(|row| NamedRecord::ExemptRevision { app: row.app.clone(), revision: row.number })
            .chain(self.chosen_voters.map(|count| NamedRecord::ChosenVoters { count }))
            .chain(postponed)
    }

    fn typed_causes(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        let pending = self.apps.values().filter_map(|app| {
            let kinds: Vec<_> = app.pending.iter().filter_map(|(id, pending)| Some((id.clone(), pending.recorded_kind?))).collect();
            (!kinds.is_empty()).then(|| RecordV1::PendingKinds(app.id.clone(), kinds))
        });
        let failures = self.acme_failures.iter();
        pending.chain(failures.filter_map(|(host, failure)| Some(RecordV1::AcmeFailureCause(host.clone(), failure.recorded_cause?))))
    }

    fn job_notes(&self) -> impl Iterator<Item = RecordV1<'_>> + Send {
        self.jobs.iter().filter_map(|(id, job)| {
            let outputs: BTreeMap<_, _> =
                job.runs.iter().filter(|run| run.output != Default::default()).map(|run| (run.number, run.output.clone())).collect();
            (job.done_revision.is_some() || !outputs.is_empty()).then(|| RecordV1::JobNotes(id.clone(), job.done_revision, outputs))
        })
    }

    fn rotated_authorities(&self) -> impl Iterator<Item = &Authorities> {
        Some(&*self.authorities).filter(|authorities| **authorities != Authorities::default()).into_iter()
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

#[cfg(test)]
mod tests {
    use model::id::{Index, Timestamp};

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
