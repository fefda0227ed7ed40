//! Commands for Stores and Queues, and for the Raft group that holds their data.

use std::collections::BTreeMap;

use model::id::{Index, Name, NodeId, ObjectId};
use serde::{Deserialize, Serialize};

use super::values::ObjectMetadata;

/// The data of buckets that the Store had before and that are missing here is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutStore {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub buckets: BTreeMap<Name, BucketLimits>,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLimits {
    pub ttl_ms: Option<u64>,
    pub max_bytes: u64,
}

/// The messages of topics that the Queue had before and that are missing here are deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutQueue {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub topics: BTreeMap<Name, TopicLimits>,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLimits {
    pub retention_ms: Option<u64>,
    pub max_bytes: u64,
}

/// A database. Adding or removing one deletes the data: all buckets or topics get new ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderV1 {
    pub url: String,
    /// In the namespace of the Store or the Queue.
    pub secret: Name,
}

/// A step in the creation of the storage group. Ignored once the group is established.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageGroupStep {
    /// Names the server that initializes a new group, in place of the generation `replaces`.
    Found { founder: NodeId, replaces: Option<Index> },
    /// The group has its voters, and accepts writes from now on.
    Establish { generation: Index },
}
