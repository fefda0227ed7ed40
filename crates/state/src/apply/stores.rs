//! Writes and deletes Stores and Queues, and records the creation of the storage group.

use model::{
    id::ObjectId,
    limits::{BUCKETS_MAX, STORAGE_BYTES_DEFAULT, STORAGE_BYTES_MAX},
};

use super::{
    apps::refuse_above,
    objects::{refuse_long_metadata, refuse_version_conflict},
};
use crate::{
    applied::{Applied, PutOutcome},
    command::{DeleteObject, ProviderV1, PutQueue, PutStore, StorageGroupStep, UserCommand},
    event::EventKind,
    limits::{TEXT_BYTES_MAX, truncated},
    record::{BucketRecord, ProviderRecord, QueueRecord, StorageGroup, StoreRecord, TopicRecord, VolumeRecord},
    refused::Refused,
    replay::Rule,
    state::State,
};

impl State {
    pub(super) fn put_store(&mut self, user: &UserCommand, put: &PutStore, provider: Option<&ProviderV1>) -> Result<Applied, Refused> {
        let object = format!("Store `{}`", put.id);
        let known = self.stores.get(&put.id);
        refuse_version_conflict(&object, put.expected_version, known.map(|known| known.version))?;
        refuse_long_metadata(&object, &put.metadata)?;
        let provider = self.provider_record(&object, &put.id, provider, known.and_then(|known| known.provider.as_ref()))?;
        let others = self.stores.values().filter(|store| store.id != put.id).flat_map(StoreRecord::booked);
        self.refuse_overbooking(
            &object,
            put.buckets.values().map(|bucket| if provider.is_some() { 0 } else { bucket.max_bytes }),
            others.chain(self.queues.values().flat_map(QueueRecord::booked)).chain(self.volumes().map(VolumeRecord::booked)),
        )?;
        let serial = self.next_part_serial(user.at);
        let kept = known.filter(|known| known.provider.is_some() == provider.is_some());
        let buckets = put.buckets.iter().enumerate().map(|(position, (name, limits))| {
            let id = kept.and_then(|known| known.buckets.get(name)).map_or(BucketRecord::new_id(serial, position), |known| known.id);
            (name.clone(), BucketRecord { id, limits: *limits })
        });
        let record = StoreRecord {
            id: put.id.clone(),
            metadata: put.metadata.clone(),
            buckets: buckets.collect(),
            provider,
            created_at: known.map_or(user.at, |known| known.created_at),
            changed_at: user.at,
            version: self.index,
        };
        let outcome = match known {
            Some(known) if (&known.buckets, &known.metadata, &known.provider) == (&record.buckets, &record.metadata, &record.provider) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.stores.insert(record);
        self.use_part_serial(serial);
        self.record_event(user.at, EventKind::StoreChanged, None, put.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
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

    pub(super) fn put_queue(&mut self, user: &UserCommand, put: &PutQueue, provider: Option<&ProviderV1>) -> Result<Applied, Refused> {
        let object = format!("Queue `{}`", put.id);
        let known = self.queues.get(&put.id);
        refuse_version_conflict(&object, put.expected_version, known.map(|known| known.version))?;
        refuse_long_metadata(&object, &put.metadata)?;
        let provider = self.provider_record(&object, &put.id, provider, known.and_then(|known| known.provider.as_ref()))?;
        let others = self.queues.values().filter(|queue| queue.id != put.id).flat_map(QueueRecord::booked);
        self.refuse_overbooking(
            &object,
            put.topics.values().map(|topic| if provider.is_some() { 0 } else { topic.max_bytes }),
            others.chain(self.stores.values().flat_map(StoreRecord::booked)).chain(self.volumes().map(VolumeRecord::booked)),
        )?;
        let serial = self.next_part_serial(user.at);
        let kept = known.filter(|known| known.provider.is_some() == provider.is_some());
        let topics = put.topics.iter().enumerate().map(|(position, (name, limits))| {
            let id = kept.and_then(|known| known.topics.get(name)).map_or(BucketRecord::new_id(serial, position), |known| known.id);
            (name.clone(), TopicRecord { id, limits: *limits })
        });
        let record = QueueRecord {
            id: put.id.clone(),
            metadata: put.metadata.clone(),
            topics: topics.collect(),
            provider,
            created_at: known.map_or(user.at, |known| known.created_at),
            changed_at: user.at,
            version: self.index,
        };
        let outcome = match known {
            Some(known) if (&known.topics, &known.metadata, &known.provider) == (&record.topics, &record.metadata, &record.provider) => {
                return Ok(Applied::Put { version: known.version, number: None, outcome: PutOutcome::Unchanged });
            }
            Some(_) => PutOutcome::Changed,
            None => PutOutcome::Created,
        };
        self.queues.insert(record);
        self.use_part_serial(serial);
        self.record_event(user.at, EventKind::QueueChanged, None, put.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::Put { version: self.index, number: None, outcome })
    }

    pub(super) fn delete_queue(&mut self, user: &UserCommand, delete: &DeleteObject) -> Result<Applied, Refused> {
        let object = format!("Queue `{}`", delete.id);
        let known = self.queues.get(&delete.id).ok_or_else(|| Refused::UnknownObject { object: object.clone() })?;
        refuse_version_conflict(&object, delete.expected_version, Some(known.version))?;
        if known.metadata.protected {
            return Err(Refused::ObjectProtected { object });
        }
        self.queues.remove(&delete.id);
        self.record_event(user.at, EventKind::QueueDeleted, None, delete.id.to_string(), format!("by {}", truncated(&user.by)));
        Ok(Applied::ObjectDeleted)
    }

    pub(super) fn provider_record(
        &self,
        object: &str,
        id: &ObjectId,
        provider: Option<&ProviderV1>,
        known: Option<&ProviderRecord>,
    ) -> Result<Option<ProviderRecord>, Refused> {
        let Some(ProviderV1 { url, secret }) = provider else { return Ok(None) };
        refuse_above(object, "bytes in a URL", url.len() as u64, TEXT_BYTES_MAX as u64)?;
        let secret = ObjectId { namespace: id.namespace.clone(), name: secret.clone() };
        if self.secret(&secret).is_none() {
            return Err(Refused::UnknownObject { object: format!("Secret `{secret}`") });
        }
        let cluster = self.cluster().ok_or_else(|| Refused::NotFounded { what: format!("putting {object}") })?;
        Ok(Some(ProviderRecord { url: url.clone(), secret: secret.name, origin: known.map_or(cluster.id, |known| known.origin) }))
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

    /// `own` and `others` are the `maxBytes` of buckets, topics and Volumes. Admission enforces the lower limit of the Cluster.
    pub(super) fn refuse_overbooking(
        &self,
        object: &str,
        own: impl ExactSizeIterator<Item = u64>,
        others: impl Iterator<Item = u64>,
    ) -> Result<(), Refused> {
        if own.len() == 0 {
            return Err(Refused::Invalid { what: format!("putting {object}"), rule: "it has at least one bucket or topic" });
        }
        let sizes: Vec<u64> = own.chain(others).collect();
        refuse_above(object, "buckets, topics and Volumes in the cluster", sizes.len() as u64, BUCKETS_MAX as u64)?;
        let limit = if self.follows(Rule::StorageLimit) { STORAGE_BYTES_MAX } else { STORAGE_BYTES_DEFAULT };
        refuse_above(
            object,
            "bytes in `maxBytes` of all buckets, topics and Volumes",
            sizes.into_iter().fold(0, u64::saturating_add),
            limit.0,
        )
    }
}
