//! Records of Stores and Queues. Their data is in the storage group, or in a database.

use std::collections::BTreeMap;

use model::{
    data_parts::DataKind,
    id::{Index, Name, NodeId, ObjectId, Timestamp},
    provider::Provider,
    quantity::{Bytes, Millis},
    queue::{QueueSpec, Topic},
    store::{Bucket, StoreSpec},
};
use serde::{Deserialize, Serialize};

use crate::{
    command::{BucketLimits, Claim, ObjectMetadata, Place, TopicLimits},
    table::Row,
    watch_cache::ObjectKey,
};

/// Bits of a bucket id for its position in the Store. Part of the format.
const POSITION_BITS: u32 = 8;

const _: () = assert!(model::limits::BUCKETS_MAX <= 1 << POSITION_BITS);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRecord {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub buckets: BTreeMap<Name, BucketRecord>,
    pub created_at: Timestamp,
    pub changed_at: Timestamp,
    /// Index of the last change, for compare-and-set.
    pub version: Index,
    /// A record of its own in snapshots.
    #[serde(skip)]
    pub provider: Option<ProviderRecord>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRecord {
    /// Names its data. A bucket that is created again under the same name has another id, and starts empty.
    pub id: u64,
    pub limits: BucketLimits,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRecord {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub topics: BTreeMap<Name, TopicRecord>,
    pub created_at: Timestamp,
    pub changed_at: Timestamp,
    /// Index of the last change, for compare-and-set.
    pub version: Index,
    /// A record of its own in snapshots.
    #[serde(skip)]
    pub provider: Option<ProviderRecord>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRecord {
    /// Made like the id of a bucket, and never the same as one.
    pub id: u64,
    pub limits: TopicLimits,
}

/// The database of a Store or a Queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderRecord {
    pub url: String,
    pub secret: Name,
    /// The cluster that added the provider. With the id of a bucket or topic it names the data, also after a restore as a new cluster.
    pub origin: [u8; 16],
}

/// A Store or a Queue with a provider.
#[derive(Debug, Clone)]
pub struct Provided<'a> {
    pub kind: DataKind,
    pub id: &'a ObjectId,
    pub provider: &'a ProviderRecord,
    /// Its buckets or topics with their ids.
    pub parts: Vec<(&'a Name, u64)>,
}

/// The Raft group that holds the data of Stores and Queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageGroup {
    /// The entry that named the founder.
    pub generation: Index,
    pub founder: NodeId,
    /// Until then it holds no data, and another generation may replace it.
    pub is_established: bool,
}

/// What this cluster knows of stored data. A state that went back in time lacks the later entries, so it cannot delete their data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The last change of `claims`.
    pub version: Index,
    /// All that has been declared, until its data is gone.
    pub claims: BTreeMap<Claim, Place>,
    /// The clusters that this one was restored from, the oldest first.
    pub predecessors: Vec<[u8; 16]>,
    /// What the newest ids of buckets and topics were made from.
    pub(crate) last_serial: u64,
}

impl ProviderRecord {
    /// As a manifest contains it.
    pub fn spec(&self) -> Provider {
        Provider { url: self.url.clone(), secret: self.secret.clone() }
    }
}

impl Provided<'_> {
    pub fn secret(&self) -> ObjectId {
        ObjectId { namespace: self.id.namespace.clone(), name: self.provider.secret.clone() }
    }
}

impl BucketRecord {
    pub(crate) fn new_id(serial: u64, position: usize) -> u64 {
        serial << POSITION_BITS | position as u64
    }

    pub(crate) fn serial_of(id: u64) -> u64 {
        id >> POSITION_BITS
    }
}

impl StoreRecord {
    pub fn provided(&self) -> Option<Provided<'_>> {
        let provider = self.provider.as_ref()?;
        Some(Provided {
            kind: DataKind::Store,
            id: &self.id,
            provider,
            parts: self.buckets.iter().map(|(name, one)| (name, one.id)).collect(),
        })
    }

    /// The buckets as a manifest contains them.
    pub fn spec(&self) -> StoreSpec {
        let bucket = |BucketLimits { ttl_ms, max_bytes }| Bucket { ttl: ttl_ms.map(Millis), max_bytes: Bytes(max_bytes) };
        StoreSpec {
            buckets: self.buckets.iter().map(|(name, record)| (name.clone(), bucket(record.limits))).collect(),
            provider: self.provider.as_ref().map(ProviderRecord::spec),
        }
    }

    /// The memory that each part takes on the servers.
    pub fn booked(&self) -> impl Iterator<Item = u64> {
        self.buckets.values().map(|bucket| if self.provider.is_some() { 0 } else { bucket.limits.max_bytes })
    }
}

impl QueueRecord {
    pub fn provided(&self) -> Option<Provided<'_>> {
        let provider = self.provider.as_ref()?;
        Some(Provided {
            kind: DataKind::Queue,
            id: &self.id,
            provider,
            parts: self.topics.iter().map(|(name, one)| (name, one.id)).collect(),
        })
    }

    /// The topics as a manifest contains them.
    pub fn spec(&self) -> QueueSpec {
        let topic = |TopicLimits { retention_ms, max_bytes }| Topic { retention: retention_ms.map(Millis), max_bytes: Bytes(max_bytes) };
        QueueSpec {
            topics: self.topics.iter().map(|(name, record)| (name.clone(), topic(record.limits))).collect(),
            provider: self.provider.as_ref().map(ProviderRecord::spec),
        }
    }

    /// The memory that each part takes on the servers.
    pub fn booked(&self) -> impl Iterator<Item = u64> {
        self.topics.values().map(|topic| if self.provider.is_some() { 0 } else { topic.limits.max_bytes })
    }
}

impl Row for QueueRecord {
    type Key = ObjectId;

    fn key(&self) -> ObjectId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Queue(self.id.clone())
    }
}

impl Row for StoreRecord {
    type Key = ObjectId;

    fn key(&self) -> ObjectId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Store(self.id.clone())
    }
}
