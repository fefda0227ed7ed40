//! Writes the ledger of stored data, and gives out the ids of buckets and topics.

use std::sync::Arc;

use model::id::Timestamp;

use crate::{
    applied::Applied,
    command::{AdoptPart, DataEvent, DataEventKind, DiscardData, UpdateLedger, UserCommand},
    event::EventKind,
    limits::{PREDECESSORS_MAX, truncated},
    record::{BucketRecord, Ledger},
    refused::Refused,
    replay::Rule,
    state::State,
};

/// A clock beyond the year 2500 counts as this, so that ids stay far from an overflow.
pub(super) const SERIAL_TIME_MAX: u64 = 1 << 44;

impl State {
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The ids of all buckets and topics, including the buckets of Volumes.
    pub fn part_ids(&self) -> impl Iterator<Item = u64> {
        let buckets = self.stores().flat_map(|store| store.buckets.values()).map(|bucket| bucket.id);
        let buckets = buckets.chain(self.volumes().map(|volume| volume.bucket));
        buckets.chain(self.queues().flat_map(|queue| queue.topics.values()).map(|topic| topic.id))
    }

    /// An older copy of the data directory repeats its indexes, and would give a new bucket the rows of another. The time does not repeat.
    pub(super) fn next_part_serial(&self, at: Timestamp) -> u64 {
        if !self.follows(Rule::Ledger) {
            return self.index.0;
        }
        at.0.min(SERIAL_TIME_MAX).max(self.index.0).max(self.ledger.last_serial + 1)
    }

    pub(super) fn use_part_serial(&mut self, serial: u64) {
        if self.follows(Rule::Ledger) && serial > self.ledger.last_serial {
            Arc::make_mut(&mut self.ledger).last_serial = serial;
        }
    }

    /// Before a restore gives the cluster another id.
    pub(super) fn record_predecessor(&mut self) {
        let Some(id) = self.cluster().map(|cluster| cluster.id).filter(|_| self.follows(Rule::Ledger)) else { return };
        let predecessors = &mut Arc::make_mut(&mut self.ledger).predecessors;
        predecessors.push(id);
        predecessors.drain(..predecessors.len().saturating_sub(PREDECESSORS_MAX));
    }

    pub(super) fn update_ledger(&mut self, UpdateLedger { version, entered, dropped }: &UpdateLedger) -> Applied {
        let changed = *version == self.ledger.version;
        if changed {
            let claims = &mut self.next_ledger().claims;
            claims.extend(entered.iter().cloned());
            for claim in dropped {
                claims.remove(claim);
            }
        }
        Applied::LedgerUpdated { changed }
    }

    pub(super) fn discard_data(&mut self, discard: &DiscardData) -> Applied {
        self.next_ledger().claims.insert(discard.claim.clone(), discard.place.clone());
        Applied::LedgerUpdated { changed: true }
    }

    pub(super) fn adopt_part(
        &mut self,
        user: &UserCommand,
        AdoptPart { object, name, replaced, id }: &AdoptPart,
    ) -> Result<Applied, Refused> {
        let invalid = |rule| Refused::Invalid { what: format!("adopting data for `{object}/{name}`"), rule };
        let provided = self.provided().find(|provided| provided.parts.iter().any(|(_, part)| part == replaced));
        let own = provided.map(|provided| provided.provider.url.clone());
        if self.part_ids().any(|known| known == *id) || self.ledger.claims.iter().any(|(claim, place)| claim.part() == *id && *place == own)
        {
            return Err(invalid("the data is neither in use nor being deleted"));
        }
        let store = self.stores.get(object).filter(|store| store.buckets.get(name).is_some_and(|bucket| bucket.id == *replaced)).cloned();
        let queue = self.queues.get(object).filter(|queue| queue.topics.get(name).is_some_and(|topic| topic.id == *replaced)).cloned();
        let kind = if let Some(mut store) = store {
            store.buckets.entry(name.clone()).and_modify(|bucket| bucket.id = *id);
            (store.version, store.changed_at) = (self.index, user.at);
            self.stores.insert(store);
            EventKind::StoreChanged
        } else if let Some(mut queue) = queue {
            queue.topics.entry(name.clone()).and_modify(|topic| topic.id = *id);
            (queue.version, queue.changed_at) = (self.index, user.at);
            self.queues.insert(queue);
            EventKind::QueueChanged
        } else if let Some(mut volume) = self.volumes.get(object).filter(|volume| volume.bucket == *replaced).cloned() {
            self.refuse_attached(&volume, "replace the data of")?;
            // The adopted data may be empty. The next holder records that it is not.
            (volume.bucket, volume.bucket_since, volume.is_initialized, volume.placement) = (*id, self.index, false, None);
            (volume.version, volume.changed_at) = (self.index, user.at);
            self.volumes.insert(volume);
            EventKind::VolumeChanged
        } else {
            return Err(invalid("the bucket or topic has not changed meanwhile"));
        };
        self.use_part_serial(BucketRecord::serial_of(*id));
        self.next_ledger().claims.retain(|claim, _| ![*replaced, *id].contains(&claim.part()));
        self.record_event(user.at, kind, None, object.to_string(), format!("`{name}` adopted stored data, by {}", truncated(&user.by)));
        Ok(Applied::LedgerUpdated { changed: true })
    }

    pub(super) fn record_data_event(&mut self, event: &DataEvent) -> Applied {
        let kind = match event.kind {
            DataEventKind::DatabaseDown => EventKind::DatabaseDown,
            DataEventKind::DatabaseUp => EventKind::DatabaseUp,
            DataEventKind::UnknownData => EventKind::UnknownData,
            DataEventKind::FailedMessages => EventKind::FailedMessages,
        };
        self.record_event(event.at, kind, None, truncated(&event.object), truncated(&event.message));
        Applied::EventsRecorded { events: 1 }
    }

    fn next_ledger(&mut self) -> &mut Ledger {
        let ledger = Arc::make_mut(&mut self.ledger);
        ledger.version = self.index;
        ledger
    }
}
