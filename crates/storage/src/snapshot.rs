//! Snapshots: the state as a sequence of records. They are on disk and in backups: variants are only appended, and tests compare golden bytes.

use std::{borrow::Cow, io};

use bytes::Bytes;
use model::id::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    bucket::Bucket,
    keyvalue::Entry,
    machine::Storage,
    queue::{
        Message,
        topic::{BulkCounters, Pending, Topic, TopicHead},
    },
    sessions::LastBatch,
};

/// The header, each bucket followed by its entries and tombstones, each topic followed by its messages, idempotency keys and consumers, the dropped ids, the sessions, the end.
#[derive(Serialize, Deserialize)]
enum Record<'a> {
    Header {
        revision: u64,
        recovered_at: u64,
    },
    Bucket {
        id: u64,
        compacted: u64,
    },
    Entry {
        key: Cow<'a, str>,
        value: Bytes,
        version: u64,
        expires_at: Option<Timestamp>,
    },
    Tombstone {
        key: Cow<'a, str>,
        version: u64,
    },
    Session(Cow<'a, LastBatch>),
    End {
        hash: [u8; 32],
    },
    Dropped {
        id: u64,
        revision: u64,
    },
    Topic {
        id: u64,
        head: TopicHead,
    },
    Message {
        id: u64,
        message: Cow<'a, Message>,
    },
    IdempotencyKey {
        id: u64,
        key: [u8; 16],
        until: Timestamp,
    },
    /// Followed by what it has pending.
    Consumer {
        name: Cow<'a, str>,
    },
    Pending {
        id: u64,
        delay: Option<(Timestamp, u32)>,
    },
    /// After its topic, unless all are 0.
    BulkCounters(BulkCounters),
    /// After its topic. Written from schema 19 on.
    FailedMessage {
        id: u64,
        message: Cow<'a, Message>,
    },
    /// After the failed messages of its topic.
    FailedWarning(Timestamp),
}

/// Why records are not a valid state.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("reading a record of the stores")]
    Read(#[from] io::Error),
    #[error("a record of the stores is not one this version of shoal reads")]
    Unknown(#[from] bincode::error::DecodeError),
    #[error("the records of the stores are damaged: {0}")]
    Damaged(&'static str),
}

impl Storage {
    /// The state as encoded records in a fixed order.
    pub fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        let header = Record::Header { revision: self.revision, recovered_at: self.recovered_at };
        let buckets = self.buckets.iter().flat_map(|(id, bucket)| bucket_records(*id, bucket));
        let topics = self.topics.iter().flat_map(|(id, topic)| topic_records(*id, topic));
        let dropped = self.dropped.iter().map(|(id, revision)| Record::Dropped { id: *id, revision: *revision });
        let sessions = self.sessions.iter().map(|batch| Record::Session(Cow::Borrowed(batch)));
        let records =
            std::iter::once(header).chain(buckets).chain(topics).chain(dropped).chain(sessions).chain([Record::End { hash: self.hash() }]);
        Box::new(records.map(|record| bincode::serde::encode_to_vec(record, bincode::config::standard()).expect("memory takes any record")))
    }

    /// Restores the state from its [`records`](Self::records).
    ///
    /// # Errors
    /// A record is unknown, missing or out of place.
    pub fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        let mut storage = Self::default();
        let mut current = None;
        while let Some(bytes) = records.next() {
            match decode(&bytes?)? {
                Record::Header { revision, recovered_at } => storage = Self { revision, recovered_at, ..storage },
                Record::Bucket { id, compacted } => {
                    storage.buckets.insert_mut(id, Bucket::empty_since(compacted));
                    current = Some(id);
                }
                Record::Entry { key, value, version, expires_at } => {
                    storage.restored_bucket(current)?.insert(&key, Entry { value, version, expires_at });
                }
                Record::Tombstone { key, version } => storage.restored_bucket(current)?.add_tombstone(key.into(), version),
                Record::Dropped { id, revision } => storage.dropped.insert_mut(id, revision),
                Record::Topic { id, head } => {
                    storage.topics.insert_mut(id, Topic::with_head(head));
                    current = Some(id);
                }
                Record::Message { id, message } => storage.restored_topic(current)?.insert(id, message.into_owned()),
                Record::FailedMessage { id, message } => storage.restored_topic(current)?.failed.insert(id, message.into_owned()),
                Record::FailedWarning(at) => storage.restored_topic(current)?.failed.warned_at = Some(at),
                Record::IdempotencyKey { id, key, until } => storage.restored_topic(current)?.keys.insert(id, key, until),
                Record::Consumer { name } => storage.restored_topic(current)?.add_consumer(name.into_owned(), Pending::default()),
                Record::BulkCounters(counters) => storage.restored_topic(current)?.bulk_counters = counters,
                Record::Pending { id, delay } => {
                    // Consumers come in the order of their names.
                    let consumer = storage.restored_topic(current)?.consumers.values_mut().next_back();
                    consumer.ok_or(RestoreError::Damaged("a pending message comes before its consumer"))?.insert(id, delay);
                }
                Record::Session(batch) => storage.sessions.insert(batch.into_owned()),
                Record::End { hash } if hash != storage.hash() => return Err(RestoreError::Damaged("their hash does not match")),
                Record::End { .. } => {
                    return match records.next().transpose()? {
                        None => Ok(storage),
                        Some(_) => Err(RestoreError::Damaged("a record comes after the end")),
                    };
                }
            }
        }
        Err(RestoreError::Damaged("the last record is missing"))
    }

    fn restored_bucket(&mut self, id: Option<u64>) -> Result<&mut Bucket, RestoreError> {
        id.and_then(|id| self.buckets.get_mut(&id)).ok_or(RestoreError::Damaged("a key comes before its bucket"))
    }

    fn restored_topic(&mut self, id: Option<u64>) -> Result<&mut Topic, RestoreError> {
        id.and_then(|id| self.topics.get_mut(&id)).ok_or(RestoreError::Damaged("a message comes before its topic"))
    }
}

fn topic_records(id: u64, topic: &Topic) -> impl Iterator<Item = Record<'_>> {
    let messages = topic.messages.iter().map(|(id, message)| Record::Message { id: *id, message: Cow::Borrowed(message) });
    let failed = topic.failed.messages.iter().map(|(id, message)| Record::FailedMessage { id: *id, message: Cow::Borrowed(message) });
    let failed = failed.chain(topic.failed.warned_at.map(Record::FailedWarning));
    let keys = topic.keys.iter().map(|(id, key, until)| Record::IdempotencyKey { id, key, until });
    let consumers = topic.consumers.iter().flat_map(|(name, pending)| {
        let ready = pending.ready.iter().map(|id| Record::Pending { id: *id, delay: None });
        let delayed = pending.delayed.iter().map(|(id, delay)| Record::Pending { id: *id, delay: Some(*delay) });
        std::iter::once(Record::Consumer { name: Cow::Borrowed(name) }).chain(ready).chain(delayed)
    });
    let counters = topic.bulk_counters.if_used().map(Record::BulkCounters);
    std::iter::once(Record::Topic { id, head: topic.head }).chain(counters).chain(messages).chain(failed).chain(keys).chain(consumers)
}

fn bucket_records(id: u64, bucket: &Bucket) -> impl Iterator<Item = Record<'_>> {
    let entries = bucket.entries.iter().map(|(key, Entry { value, version, expires_at })| Record::Entry {
        key: Cow::Borrowed(key),
        value: value.clone(),
        version: *version,
        expires_at: *expires_at,
    });
    let tombstones = bucket.tombstones().map(|(key, version)| Record::Tombstone { key: Cow::Borrowed(key), version });
    std::iter::once(Record::Bucket { id, compacted: bucket.compacted }).chain(entries).chain(tombstones)
}

fn decode(bytes: &[u8]) -> Result<Record<'static>, RestoreError> {
    // A damaged length must not exhaust memory. The largest record is an entry of 1 MiB.
    let (record, used) = bincode::serde::decode_from_slice(bytes, bincode::config::standard().with_limit::<{ 16 << 20 }>())?;
    if used == bytes.len() { Ok(record) } else { Err(RestoreError::Damaged("a record is longer than what it holds")) }
}
