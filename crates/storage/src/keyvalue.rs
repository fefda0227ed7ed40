//! The interface of one bucket, which every guest interface and the API are built on.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use model::id::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    command::{Write, Written},
    error::StoreError,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, WRITES_MAX},
};

pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// A bucket. Reads see every acknowledged write, and a write is applied at most once.
pub trait KeyValue: Send + Sync {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>>;

    /// With every acknowledged write, also over a link with `reads: local`.
    fn get_current(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.get(key)
    }

    /// One page of keys, or of changes. Waits up to `wait` while it would be empty.
    fn list(&self, query: ListQuery, wait: Duration) -> StoreFuture<'_, Page>;

    /// Applies all writes or none, and returns one result for each.
    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>>;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub value: Bytes,
    /// Grows with every write in the cluster, so a key never has the same version twice.
    pub version: u64,
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListQuery {
    pub prefix: String,
    /// Continues after this key.
    pub cursor: Option<String>,
    /// Lists the changes after this revision, oldest first, instead of the keys in order.
    pub since: Option<u64>,
    pub limit: Option<u32>,
    pub with_values: bool,
}

impl ListQuery {
    /// Whether its page probably needs the transit time of a mebibyte. Other reads keep their short timeout, and so their quick failover.
    pub fn is_bulk(&self) -> bool {
        self.with_values && self.limit.is_none_or(|limit| limit > crate::limits::SMALL_PAGE_ITEMS_MAX)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Page {
    pub items: Vec<Item>,
    /// The `cursor` of the next page of keys; none on the last one.
    pub cursor: Option<String>,
    /// The `since` for the changes after this page.
    pub revision: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub key: String,
    pub version: u64,
    /// Bytes of the value; none for a deleted key.
    pub size: Option<u64>,
    pub expires_at: Option<Timestamp>,
    /// Only on request.
    pub value: Option<Bytes>,
}

impl Item {
    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        32 + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// # Errors
/// The key is empty or too long.
pub fn check_key(key: &str) -> Result<(), StoreError> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(StoreError::Invalid(format!("a key has 1 to {KEY_BYTES_MAX} bytes, and this one has {bytes}"))),
    }
}

/// # Errors
/// The writes exceed a limit of one request.
pub fn check_writes(writes: &[Write]) -> Result<(), StoreError> {
    if writes.len() > WRITES_MAX {
        return Err(StoreError::TooLarge(format!("a request has at most {WRITES_MAX} writes, and this one has {}", writes.len())));
    }
    writes.iter().filter_map(Write::key).try_for_each(check_key)?;
    match writes.iter().map(Write::value_bytes).sum() {
        0..=VALUE_BYTES_MAX => Ok(()),
        bytes => Err(StoreError::TooLarge(format!("a value has at most {VALUE_BYTES_MAX} bytes, and this one has {bytes}"))),
    }
}
