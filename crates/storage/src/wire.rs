//! Messages between a client of the stores and a server. Nodes of two versions exchange them: variants are only appended.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use model::{
    id::{ComponentId, Name, ObjectId, RevisionNumber},
    queue::TopicId,
    store::BucketId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    command::{Session, Write, Written},
    error::StoreError,
    keyvalue::{Entry, Item, ListQuery, Page, check_writes},
    limits::{BODY_BYTES_MAX, DELAY_MAX, HEADER_BYTES_MAX, MESSAGE_BYTES_MAX, REASON_BYTES_MAX, WRITES_MAX},
    queue::{Delivery, NewMessage, Pull, Settlement, TopicStats, WorkerProcess},
};

/// How a client names a bucket or a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// A link of a component. The server looks it up, so that a worker reaches only the buckets of components that are placed on it.
    Link { component: ComponentId, revision: RevisionNumber, name: Name },
    /// For the API, which has authorized its caller.
    Bucket(BucketId),
    /// One topic of a link to a Queue.
    QueueLink { component: ComponentId, revision: RevisionNumber, name: Name, topic: Name },
    /// The topic that a component consumes.
    Trigger { component: ComponentId, revision: RevisionNumber },
    /// For the API.
    Topic(TopicId),
    /// The hidden bucket of the Volume that a component or a Job mounts. It is authorized like a link.
    Volume { component: ComponentId, revision: RevisionNumber },
    /// The hidden bucket of a Volume, for the API.
    VolumeData(ObjectId),
}

/// What a client asks for; the server adds the settings of its target.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Change {
    Keys(Vec<Write>),
    Publish(NewMessage),
    Settle { id: u64, settlement: Settlement },
    Redrive { ids: Vec<u64> },
    Purge,
    PurgeFailed,
    RedriveTo { ids: Vec<u64>, consumer: String },
}

impl Change {
    /// Its operations and bytes, which a batch has limits for.
    pub fn size(&self) -> (usize, usize) {
        match self {
            Self::Keys(writes) => (writes.len().max(1), writes.iter().map(Write::bytes).sum()),
            Self::Publish(message) => (1, message.bytes()),
            Self::Redrive { ids } | Self::RedriveTo { ids, .. } => (ids.len().max(1), 0),
            Self::Settle { .. } | Self::Purge | Self::PurgeFailed => (1, 0),
        }
    }

    /// # Errors
    /// It exceeds a limit of one request.
    pub fn check(&self) -> Result<(), StoreError> {
        match self {
            Self::Keys(writes) => check_writes(writes),
            Self::Publish(message) => check_message(message),
            Self::Settle { settlement: Settlement::Fail { reason, .. }, .. } if reason.len() > REASON_BYTES_MAX => {
                Err(StoreError::TooLarge(format!("a reason has at most {REASON_BYTES_MAX} bytes")))
            }
            Self::Redrive { ids } | Self::RedriveTo { ids, .. } if ids.len() > WRITES_MAX => {
                Err(StoreError::TooLarge(format!("a request names at most {WRITES_MAX} messages")))
            }
            Self::Settle { .. } | Self::Redrive { .. } | Self::RedriveTo { .. } | Self::Purge | Self::PurgeFailed => Ok(()),
        }
    }
}

/// Refuses a message that exceeds a limit, or has a header that cannot be delivered.
fn check_message(message: &NewMessage) -> Result<(), StoreError> {
    if message.body.len() > BODY_BYTES_MAX {
        return Err(StoreError::TooLarge(format!("a message has at most {BODY_BYTES_MAX} bytes, and this one has {}", message.body.len())));
    }
    if message.bytes() - message.body.len() > HEADER_BYTES_MAX {
        return Err(StoreError::TooLarge(format!("the headers of a message have at most {HEADER_BYTES_MAX} bytes")));
    }
    if u128::from(message.delay_ms) > DELAY_MAX.as_millis() {
        return Err(StoreError::Invalid("`delay` is at most 365d".to_owned()));
    }
    let is_valid = |(name, value): &&(String, String)| {
        NewMessage::keeps_header(name)
            && HeaderName::from_lowercase(name.as_bytes()).is_ok()
            && HeaderValue::from_bytes(value.as_bytes()).is_ok()
    };
    match message.headers.iter().find(|header| !is_valid(header)) {
        Some((name, _)) => Err(StoreError::Invalid(format!("a message cannot carry this header `{}`", name.escape_debug()))),
        None => Ok(()),
    }
}

/// A pull of a worker, with its [`Target::Trigger`].
pub type PullRequest = (Arc<Target>, Pull, PullOptions);

/// A pull that a server has authorized, for the leader: the topic, the consumer, the pull, its process and whether it may wait.
pub type LeaderPull = (u64, String, Pull, (WorkerProcess, bool));

pub type PullAnswer = Result<(Vec<Delivery>, PullNotes), StoreError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullOptions {
    /// New at each start of a worker.
    pub process: [u8; 16],
    /// Whether the pull waits for messages. One without options does.
    pub may_wait: bool,
}

/// Reaches a worker only if its server and the leader both answer watches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullNotes {
    /// The id of the topic, for a watch.
    pub topic: u64,
    /// By message: how often a worker crashed while it held it, if ever.
    pub crashes: BTreeMap<u64, u32>,
}

/// A consumer that waits for messages, with the id of its topic. A watch names many, and is answered with those that should pull.
pub type Watched = (u64, ComponentId);

pub type WatchAnswer = Result<Vec<Watched>, StoreError>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WriteBatch {
    pub session: Session,
    pub requests: Vec<(Arc<Target>, Change)>,
}

/// One result per request, or why the batch failed.
pub type WriteAnswer = Result<Vec<Result<Vec<Written>, StoreError>>, StoreError>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadBatch {
    pub requests: Vec<(Arc<Target>, Read)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Read {
    Get {
        key: String,
    },
    /// A read that waits is alone in its batch.
    List {
        query: ListQuery,
        wait_ms: u64,
    },
    Stats,
}

/// The results of the first requests, at least one; the client sends the rest again. Or why the batch failed.
pub type ReadAnswer = Result<Vec<Result<ReadResult, StoreError>>, StoreError>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ReadResult {
    Entry(Option<Entry>),
    Page(Page),
    Stats(TopicStats),
}

impl ReadResult {
    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Entry(entry) => entry.as_ref().map_or(0, |entry| entry.value.len()),
            Self::Page(page) => page.items.iter().map(Item::bytes).sum(),
            Self::Stats(stats) => 128 * (1 + stats.consumers.len()),
        }
    }
}

pub fn encode(message: &impl Serialize) -> Bytes {
    bincode::serde::encode_to_vec(message, bincode::config::standard()).expect("memory takes any message").into()
}

/// # Errors
/// A sentence about a message that this version cannot read.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // A one-byte integer counts as eight.
    let decoded = bincode::serde::decode_from_slice(bytes, bincode::config::standard().with_limit::<{ 8 * MESSAGE_BYTES_MAX }>());
    decoded.map(|(message, _)| message).map_err(|error| format!("a message about stores cannot be read: {error}"))
}
