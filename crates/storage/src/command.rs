//! Commands of the storage log and their outcomes. Both are stored for ever: variants are only appended, fields never change, and tests compare golden bytes.

use std::{collections::BTreeSet, fmt};

use bytes::Bytes;
use model::id::Timestamp;
use serde::{Deserialize, Serialize};

use crate::queue::message::{NewMessage, Settlement};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Applies the requests of a client once. `at` is the time of the leader.
    Batch { at: Timestamp, batch: Batch },
    /// Removes keys and messages whose time has ended at `at`.
    Expire { at: Timestamp },
    /// Removes a bucket that its Store no longer has.
    DropBucket { bucket: u64 },
    /// Removes a topic that its Queue no longer has.
    DropTopic { topic: u64 },
    /// Sets the limits and the consumers of a topic, unless it has those of a later state of the control plane than `as_of`.
    ConfigureTopic { topic: TopicSettings, consumers: BTreeSet<String>, as_of: u64 },
    /// As `Batch`. Also, a dead letter has a trail, with which it keeps its id and ends in a ring, and purged and redriven messages are counted.
    BatchV2 { at: Timestamp, batch: Batch },
    /// As `ConfigureTopic`. Also counts the messages that a removed consumer leaves, and those that a further one starts with.
    ConfigureTopicV2 { topic: TopicSettings, consumers: BTreeSet<String>, as_of: u64 },
}

/// Which form of a command is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandVersion {
    V1,
    V2,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub session: Session,
    /// Each with its position in the client's batch. Requests that a server refused are missing.
    pub operations: Vec<(u32, Operation)>,
}

/// Identifies a batch, so that a client can send it again. A session has one batch in flight at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: [u8; 16],
    /// Grows with each batch.
    pub sequence: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Applies all writes or none.
    Write {
        bucket: BucketSettings,
        writes: Vec<Write>,
    },
    Publish {
        topic: TopicSettings,
        message: NewMessage,
    },
    /// Ends one delivery of the message `id` to `consumer`. A second result counts the message if a ring of dead-letter topics ended it.
    Settle {
        topic: u64,
        consumer: String,
        id: u64,
        settlement: Settlement,
        dead_letter: Option<TopicSettings>,
    },
    /// Gives dead letters or failed messages back to the consumers that failed on them.
    Redrive {
        topic: u64,
        ids: Vec<u64>,
    },
    /// Deletes every message, including the failed ones.
    Purge {
        topic: u64,
    },
    /// As `Settle`, but a message that it would drop is added to the failed messages of its topic. The result then has its id among them.
    /// While they have no room, the message stays for a retry, and a second result counts 0.
    SettleOrKeep {
        topic: u64,
        consumer: String,
        id: u64,
        settlement: Settlement,
        dead_letter: Option<TopicSettings>,
    },
    /// Deletes the failed messages of a topic.
    PurgeFailed {
        topic: u64,
    },
    /// As `Redrive`, but gives the messages to `consumer`.
    RedriveTo {
        topic: u64,
        ids: Vec<u64>,
        consumer: String,
    },
    /// Records that an event has announced the deletion of failed messages. None is deleted before.
    WarnFailed {
        topic: u64,
    },
}

/// The first schema of the cluster in which all servers read [`Operation::SettleOrKeep`] and the operations after it.
pub const FAILED_MESSAGES_SCHEMA: u32 = 19;

/// A topic as its Queue declared it when the operation was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    /// Never used for another topic or bucket.
    pub id: u64,
    pub retention_ms: Option<u64>,
    pub max_bytes: u64,
}

/// A bucket as its Store declared it when the write was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// Never used for another bucket, also not for one of the same name.
    pub id: u64,
    pub ttl_ms: Option<u64>,
    pub max_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// The entry lives for the shorter of `ttl_ms` and the time to live of its bucket.
    Set {
        key: String,
        value: Bytes,
        ttl_ms: Option<u64>,
        condition: Condition,
    },
    Delete {
        key: String,
        condition: Condition,
    },
    /// Adds to a decimal number; a missing key counts as 0. An existing entry keeps its expiry.
    Add {
        key: String,
        delta: i64,
        ttl_ms: Option<u64>,
        condition: Condition,
    },
    /// Deletes every key.
    Clear,
}

/// What must hold for the key before a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Always,
    Absent,
    Present,
    Version(u64),
}

/// The results of a batch by position.
pub type Outcomes = Vec<(u32, Outcome)>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// One result per write.
    Written(Vec<Written>),
    /// Nothing was changed.
    Refused(Refusal),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    Set {
        version: u64,
        created: bool,
    },
    Deleted {
        existed: bool,
    },
    Added {
        version: u64,
        sum: i64,
    },
    Cleared {
        keys: u64,
    },
    Published {
        id: u64,
        duplicate: bool,
    },
    /// Settled, given back or deleted.
    Messages {
        count: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// `found` is the version of the key, if it exists.
    ConditionFailed {
        found: Option<u64>,
    },
    BucketFull {
        needed_bytes: u64,
        max_bytes: u64,
    },
    NotANumber,
    Overflow,
    /// The bucket or topic was dropped after a server had looked it up.
    Deleted,
    TopicFull {
        needed_bytes: u64,
        max_bytes: u64,
    },
}

impl Command {
    /// The time of the leader that proposed it.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Self::Batch { at, .. } | Self::BatchV2 { at, .. } | Self::Expire { at } => Some(*at),
            Self::DropBucket { .. } | Self::DropTopic { .. } | Self::ConfigureTopic { .. } | Self::ConfigureTopicV2 { .. } => None,
        }
    }

    pub(crate) fn version(&self) -> CommandVersion {
        if matches!(self, Self::BatchV2 { .. } | Self::ConfigureTopicV2 { .. }) { CommandVersion::V2 } else { CommandVersion::V1 }
    }
}

impl Operation {
    /// The id of its bucket or topic.
    pub fn part(&self) -> u64 {
        match self {
            Self::Write { bucket, .. } => bucket.id,
            Self::Publish { topic, .. } => topic.id,
            Self::Settle { topic, .. }
            | Self::SettleOrKeep { topic, .. }
            | Self::Redrive { topic, .. }
            | Self::RedriveTo { topic, .. }
            | Self::Purge { topic }
            | Self::PurgeFailed { topic }
            | Self::WarnFailed { topic } => *topic,
        }
    }
}

impl Condition {
    /// `found` is the version of the key, if it exists.
    ///
    /// # Errors
    /// The condition does not hold.
    pub fn check(self, found: Option<u64>) -> Result<(), Refusal> {
        let holds = match self {
            Self::Always => true,
            Self::Absent => found.is_none(),
            Self::Present => found.is_some(),
            Self::Version(version) => found == Some(version),
        };
        if holds { Ok(()) } else { Err(Refusal::ConditionFailed { found }) }
    }
}

/// The sum of a [`Write::Add`] to `value`.
///
/// # Errors
/// The value is no number, or the sum is too large.
pub fn add_to(value: Option<&[u8]>, delta: i64) -> Result<i64, Refusal> {
    let number = value.map_or(Some(0), |value| str::from_utf8(value.trim_ascii()).ok()?.parse::<i64>().ok());
    number.ok_or(Refusal::NotANumber)?.checked_add(delta).ok_or(Refusal::Overflow)
}

impl Write {
    /// Sets `key` without a condition and without a time to live of its own.
    pub fn set(key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self::Set { key: key.into(), value: value.into(), ttl_ms: None, condition: Condition::Always }
    }

    /// Deletes `key` without a condition.
    pub fn delete(key: impl Into<String>) -> Self {
        Self::Delete { key: key.into(), condition: Condition::Always }
    }

    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Set { key, .. } | Self::Delete { key, .. } | Self::Add { key, .. } => Some(key),
            Self::Clear => None,
        }
    }

    pub fn value_bytes(&self) -> usize {
        if let Self::Set { value, .. } = self { value.len() } else { 0 }
    }

    /// Bytes of key and value.
    pub fn bytes(&self) -> usize {
        self.key().map_or(0, str::len) + self.value_bytes()
    }
}

/// Omits keys and values, which may be secret.
impl fmt::Debug for Write {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self {
            Self::Set { .. } => "Set",
            Self::Delete { .. } => "Delete",
            Self::Add { .. } => "Add",
            Self::Clear => "Clear",
        };
        write!(out, "{verb}({} bytes)", self.bytes())
    }
}
