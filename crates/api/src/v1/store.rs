//! Views and queries for Stores and their keys.

use model::{
    id::{Index, Name},
    quantity::{Bytes, Millis},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::objects::About;
use crate::time::Time;

/// Key-value buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreView {
    /// Its namespace.
    #[schema(value_type = String)]
    pub namespace: Name,
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// Its buckets, in order of name.
    pub buckets: Vec<BucketView>,
    /// The servers that hold the data. Missing while no majority of them answers, with a `provider`, and in watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// The database that holds the data in place of the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderView>,
    /// Its version, for conditional writes.
    #[schema(value_type = u64)]
    pub version: Index,
    /// When it was first written.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When it last changed.
    #[schema(value_type = String, format = DateTime)]
    pub changed_at: Time,
}

/// A bucket of a Store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// The time to live of its keys in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub ttl: Option<Millis>,
    /// The size limit in bytes.
    #[schema(value_type = u64)]
    pub max_bytes: Bytes,
    /// The number of keys. Absent while the storage is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// Its bytes, as counted against `maxBytes`. Missing when `keys` is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The Raft group that holds the data of all Stores and Queues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageStatus {
    /// The server that leads it.
    pub leader: Option<String>,
    /// A write is acknowledged when a majority of these servers has it on disk.
    pub voters: Vec<String>,
    /// Servers that keep a copy without a vote.
    pub learners: Vec<String>,
}

/// The database of a Store or a Queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderView {
    /// Its URL.
    pub url: String,
    /// The Secret with the credentials.
    #[schema(value_type = String)]
    pub secret: Name,
    /// Why the server that answers cannot use it. Missing while it can, and in watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ProviderError>,
}

/// Why a database cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderError {
    /// The error code.
    pub code: String,
    /// What is wrong.
    pub message: String,
}

/// How a Store, a Queue or a Volume is deleted.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeleteStoreQuery {
    /// Refuse unless it still has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub expect: Option<Index>,
    /// Delete it although it holds keys or messages. A Volume always needs this.
    #[serde(default)]
    pub with_data: bool,
}

/// Which keys of a bucket are listed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyQuery {
    /// Only keys that begin with this.
    pub prefix: Option<String>,
    /// The `cursor` of the previous page.
    pub cursor: Option<String>,
    /// Keys per page, at most 1,000.
    pub limit: Option<u32>,
    /// Include the values.
    pub values: Option<bool>,
    /// List the changes after this `revision` instead.
    pub since: Option<u64>,
    /// With `since`: wait this long for a change, like `10s`.
    pub wait: Option<String>,
}

/// A page of keys or of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyList {
    /// The `since` for later changes.
    pub revision: u64,
    /// Keys in order, or changes with the oldest first.
    pub items: Vec<KeyView>,
    /// Present while there are more keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A key of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyView {
    /// The key.
    pub key: String,
    /// Its ETag without the quotes.
    pub version: u64,
    /// Bytes of the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// True for a change that deleted the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    /// When it expires, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// With `values`: a value that is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// With `values`: any other value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
}
