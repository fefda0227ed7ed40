//! Messages between a client of the stores and a server. Nodes of two versions exchange them: variants are only appended.

use std::sync::Arc;

use bytes::Bytes;
use model::{
    id::{ComponentId, Name, RevisionNumber},
    store::BucketId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    command::{Session, Write, Written},
    error::StoreError,
    keyvalue::{Entry, Item, ListQuery, Page},
    limits::MESSAGE_BYTES_MAX,
};

/// How a client names a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// A link of a component. The server looks it up, so that a worker reaches only the buckets of components that are placed on it.
    Link { component: ComponentId, revision: RevisionNumber, name: Name },
    /// For the API, which has authorized its caller.
    Bucket(BucketId),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WriteBatch {
    pub session: Session,
    pub requests: Vec<(Arc<Target>, Vec<Write>)>,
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
}

/// The results of the first requests, at least one; the client sends the rest again. Or why the batch failed.
pub type ReadAnswer = Result<Vec<Result<ReadResult, StoreError>>, StoreError>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ReadResult {
    Entry(Option<Entry>),
    Page(Page),
}

impl ReadResult {
    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Entry(entry) => entry.as_ref().map_or(0, |entry| entry.value.len()),
            Self::Page(page) => page.items.iter().map(Item::bytes).sum(),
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
