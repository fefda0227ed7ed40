//! How much buckets and topics hold, wherever their data is kept.

use std::collections::{BTreeMap, BTreeSet};

use model::id::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    bucket::BucketUsage,
    command::TopicSettings,
    machine::Storage,
    queue::{BulkCounters, FailedStats, TopicStats},
};

/// By the id of a bucket or topic. One that is not known is empty.
pub trait Contents {
    fn usage(&self, bucket: u64) -> BucketUsage;

    fn topic_stats(&self, topic: u64, now: Timestamp) -> TopicStats;

    fn bulk_counters(&self, topic: u64) -> BulkCounters;

    fn failed_stats(&self, topic: u64) -> FailedStats;
}

/// The numbers of some buckets and topics at one moment, by id.
#[derive(Debug, Clone, Default)]
pub struct Summary(pub BTreeMap<u64, PartSummary>);

#[derive(Debug, Clone, Default)]
pub struct PartSummary {
    pub usage: BucketUsage,
    pub stats: TopicStats,
    pub bulk_counters: BulkCounters,
    pub failed: FailedStats,
}

/// A bucket or a topic as it is stored, whether or not a cluster declares it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holding {
    /// With `id` it names the data in a database. Zero on the servers.
    pub origin: [u8; 16],
    pub id: u64,
    /// The cluster that may use it. None on the servers, and for data that has disappeared from its database.
    pub owner: Option<[u8; 16]>,
    /// `[NAMESPACE/]OBJECT/PART`. The servers keep none.
    pub name: Option<String>,
    pub is_topic: bool,
    /// Keys, or messages including the failed ones.
    pub items: u64,
    pub bytes: u64,
    pub last_write: Option<Timestamp>,
    pub retention_ms: Option<u64>,
    /// The messages that each consumer has not handled.
    pub backlogs: BTreeMap<String, u64>,
    pub declared_at: DeclaredAt,
}

/// When the retention and the consumers of a topic in a database were declared. Stored as JSON: part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredAt {
    pub retention: Timestamp,
    pub consumers: BTreeMap<String, Timestamp>,
}

impl DeclaredAt {
    /// Zero where no time is stored.
    pub fn of(&self, consumer: &str) -> Timestamp {
        self.consumers.get(consumer).copied().unwrap_or_default()
    }
}

/// The limits and the consumers that a topic should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfiguration {
    pub settings: TopicSettings,
    pub consumers: BTreeSet<String>,
    pub declared_at: DeclaredAt,
}

impl TopicConfiguration {
    /// Without times.
    pub fn new(settings: TopicSettings, consumers: BTreeSet<String>) -> Self {
        Self { settings, consumers, declared_at: DeclaredAt::default() }
    }
}

impl Storage {
    /// Takes time for each bucket and topic, not for their data.
    pub fn holdings(&self) -> Vec<Holding> {
        let buckets = self.buckets.iter().map(|(id, bucket)| Holding {
            id: *id,
            items: bucket.usage().keys,
            bytes: bucket.usage().bytes,
            ..Holding::default()
        });
        let topics = self.topics.iter().map(|(id, topic)| Holding {
            id: *id,
            is_topic: true,
            items: topic.count(),
            bytes: topic.bytes(),
            last_write: topic.messages.last().map(|(_, message)| message.at),
            retention_ms: topic.head.retention_ms,
            backlogs: topic.consumers.iter().map(|(name, pending)| (name.clone(), pending.count())).collect(),
            ..Holding::default()
        });
        buckets.chain(topics).collect()
    }
}

impl Summary {
    /// Adds what `contents` know of the bucket or topic `id`.
    pub fn add(&mut self, contents: &dyn Contents, id: u64, now: Timestamp) {
        let part = PartSummary {
            usage: contents.usage(id),
            stats: contents.topic_stats(id, now),
            bulk_counters: contents.bulk_counters(id),
            failed: contents.failed_stats(id),
        };
        self.0.insert(id, part);
    }
}

impl Contents for Summary {
    fn usage(&self, bucket: u64) -> BucketUsage {
        self.0.get(&bucket).map(|part| part.usage).unwrap_or_default()
    }

    fn topic_stats(&self, topic: u64, _: Timestamp) -> TopicStats {
        self.0.get(&topic).map(|part| part.stats.clone()).unwrap_or_default()
    }

    fn bulk_counters(&self, topic: u64) -> BulkCounters {
        self.0.get(&topic).map(|part| part.bulk_counters).unwrap_or_default()
    }

    fn failed_stats(&self, topic: u64) -> FailedStats {
        self.0.get(&topic).map(|part| part.failed).unwrap_or_default()
    }
}

impl Contents for Storage {
    fn usage(&self, bucket: u64) -> BucketUsage {
        Storage::usage(self, bucket)
    }

    fn topic_stats(&self, topic: u64, now: Timestamp) -> TopicStats {
        Storage::topic_stats(self, topic, now)
    }

    fn bulk_counters(&self, topic: u64) -> BulkCounters {
        Storage::bulk_counters(self, topic)
    }

    fn failed_stats(&self, topic: u64) -> FailedStats {
        Storage::failed_stats(self, topic)
    }
}
