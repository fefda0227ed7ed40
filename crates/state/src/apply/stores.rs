//! Writes and deletes Stores, and records the creation of the storage group.

use model::limits::{BUCKETS_MAX, STORAGE_BYTES_MAX};

use super::{
    apps::refuse_above,
    objects::{refuse_long_metadata, refuse_version_conflict},
};
use crate::{
    applied::{Applied, PutOutcome},
    command::{DeleteObject, PutStore, StorageGroupStep, UserCommand},
    event::EventKind,
    limits::truncated,
    record::{BucketRecord, StorageGroup, StoreRecord},
    refused::Refused,
    state::State,
};

impl State {
    pub(super) fn put_store(&mut self, user: &UserCommand, put: &PutStore) -> Result<Applied, Refused> {
        let object = format!("Store `{}`", put.id);
        let known = self.stores.get(&put.id);
        refuse_version_conflict(&object, put.expected_version, known.map(|known| known.version))?;
        refuse_long_metadata(&object, &put.metadata)?;
        self.refuse_overbooking(&object, put)?;
        let buckets = put.buckets.iter().enumerate().map(|(position, (name, limits))| {
            let id = known.and_then(|known| known.buckets.get(name)).map_or(BucketRecord::new_id(self.index, position), |known| known.id);
            (name.clone(), BucketRecord { id, limits: *limits })
        });
        let record = StoreRecord {
            id: put.id.clone(),
            metadata: put.metadata.clone(),
            buckets: buckets.collect(),
            created_at: known.map_or(user.at, |known| known.created_at),
            changed_at: user.at,
            version: self.index,
        };
        let outcome = match known {
            Some(known) if (&known.buckets, &known.metadata) == (&record.buckets, &record.metadata) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.stores.insert(record);
        self.record_event(user.at, EventKind::StoreChanged, None, put.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    fn refuse_overbooking(&self, object: &str, put: &PutStore) -> Result<(), Refused> {
        let others = self.stores.values().filter(|store| store.id != put.id).flat_map(|store| store.buckets.values());
        let sizes: Vec<u64> = others.map(|bucket| &bucket.limits).chain(put.buckets.values()).map(|limits| limits.max_bytes).collect();
        if put.buckets.is_empty() {
            return Err(Refused::Invalid { what: format!("putting {object}"), rule: "it has at least one bucket" });
        }
        refuse_above(object, "buckets in all Stores", sizes.len() as u64, BUCKETS_MAX as u64)?;
        refuse_above(object, "bytes in `maxBytes` of all buckets", sizes.into_iter().fold(0, u64::saturating_add), STORAGE_BYTES_MAX.0)
    }

    pub(super) fn delete_store(&mut self, user: &UserCommand, delete: &DeleteObject) -> Result<Applied, Refused> {
        let object = format!("Store `{}`", delete.id);
        let known = self.stores.get(&delete.id).ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        refuse_version_conflict(&object, delete.expected_version, Some(known.version))?;
        if known.metadata.protected {
            return Err(Refused::ObjectProtected { object });
        }
        self.stores.remove(&delete.id);
        self.record_event(user.at, EventKind::StoreDeleted, None, delete.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    pub(super) fn advance_storage_group(&mut self, step: StorageGroupStep) -> Applied {
        let current = self.storage_group;
        let generation = current.map(|group| group.generation);
        let next = match step {
            _ if current.is_some_and(|group| group.is_established) => None,
            StorageGroupStep::Found { founder, replaces } if replaces == generation => {
                Some(StorageGroup { generation: self.index, founder, is_established: false })
            }
            StorageGroupStep::Establish { generation: established } if Some(established) == generation => {
                current.map(|group| StorageGroup { is_established: true, ..group })
            }
            _ => None,
        };
        self.storage_group = next.or(current);
        Applied::StorageGroupAdvanced { changed: next.is_some() }
    }
}
