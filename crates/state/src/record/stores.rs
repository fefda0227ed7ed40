//! Records of Stores. Their data is in the storage group.

use std::collections::BTreeMap;

use model::{
    id::{Index, Name, NodeId, ObjectId, Timestamp},
    quantity::{Bytes, Millis},
    store::{Bucket, StoreSpec},
};
use serde::{Deserialize, Serialize};

use crate::{
    command::{BucketLimits, ObjectMetadata},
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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRecord {
    /// Names its data. A bucket that is created again under the same name has another id, and starts empty.
    pub id: u64,
    pub limits: BucketLimits,
}

/// The Raft group that holds the data of Stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageGroup {
    /// The entry that named the founder.
    pub generation: Index,
    pub founder: NodeId,
    /// Until then it holds no data, and another generation may replace it.
    pub is_established: bool,
}

impl BucketRecord {
    pub(crate) fn new_id(created: Index, position: usize) -> u64 {
        created.0 << POSITION_BITS | position as u64
    }

    /// The entry that created the bucket `id`.
    pub fn created_by(id: u64) -> Index {
        Index(id >> POSITION_BITS)
    }
}

impl StoreRecord {
    /// The buckets as a manifest contains them.
    pub fn spec(&self) -> StoreSpec {
        let bucket = |BucketLimits { ttl_ms, max_bytes }| Bucket { ttl: ttl_ms.map(Millis), max_bytes: Bytes(max_bytes) };
        StoreSpec { buckets: self.buckets.iter().map(|(name, record)| (name.clone(), bucket(record.limits))).collect() }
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
