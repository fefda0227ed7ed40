//! Stored data that the cluster does not know or does not own, and the requests that adopt or discard it.

use std::fmt;

use model::data_parts::counted;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// Data as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoredData {
    /// Names it in `adopt` and `discard`.
    pub id: String,
    /// What it is.
    pub kind: StoredKind,
    /// Its bucket or topic as `[NAMESPACE/]OBJECT/NAME`. Unknown data on the servers has none.
    pub name: Option<String>,
    /// The consumer of a backlog, or the length of a limited retention.
    pub detail: Option<String>,
    /// The database that holds the data. Absent for data on the servers.
    pub database: Option<String>,
    /// Who may use it.
    pub owner: DataOwner,
    /// The id of that cluster, for data in a database.
    pub cluster: Option<String>,
    /// Its keys or messages.
    pub items: u64,
    /// The last write to its bucket or topic, if that is known.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_write: Option<Time>,
}

/// The kinds of stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum StoredKind {
    /// A bucket with its keys.
    Bucket,
    /// A topic with its messages.
    Topic,
    /// The messages that wait for one consumer.
    Backlog,
    /// A longer retention than the topic declares.
    Retention,
}

/// The cluster that may use stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum DataOwner {
    /// This cluster.
    This,
    /// A cluster that this cluster was restored from.
    Predecessor,
    /// Any other.
    Other,
    /// The data has disappeared from its database.
    Nobody,
}

/// Stored data that no manifest declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnknownData {
    /// All that was found.
    pub items: Vec<StoredData>,
    /// Why some places could not be searched.
    pub errors: Vec<String>,
}

/// What to adopt. Without a field: the data that this cluster or its predecessors stored under the names that it declares.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptQuery {
    /// Also adopt data from this cluster.
    pub from: Option<String>,
    /// Only the unknown data with this id.
    pub id: Option<String>,
    /// With `id`: the bucket or topic that gets it, as `[NAMESPACE/]OBJECT/NAME`.
    pub to: Option<String>,
    /// With `id`: adopt even if the destination holds data, which is then kept as unknown.
    #[serde(default)]
    pub replace: bool,
}

/// What a cluster takes over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdoptAnswer {
    /// How many buckets and topics.
    pub adopted: u64,
    /// Their data, as it was before.
    #[serde(default)]
    pub items: Vec<StoredData>,
    /// What is left alone, each with the reason and the remedy.
    #[serde(default)]
    pub skipped: Vec<String>,
}

/// Which unknown data to delete.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiscardQuery {
    /// Its id.
    pub id: String,
    /// The cluster that owns the data, if it is another cluster.
    pub from: Option<String>,
}

impl StoredData {
    /// What it is, without its numbers.
    pub fn title(&self) -> String {
        let name = self.name.as_ref().map_or_else(|| "without a name".to_owned(), |name| format!("`{name}`"));
        match (self.kind, &self.detail) {
            (StoredKind::Bucket, _) => format!("bucket {name}"),
            (StoredKind::Topic, _) => format!("topic {name}"),
            (StoredKind::Backlog, consumer) => format!("backlog of `{}` in {name}", consumer.as_deref().unwrap_or_default()),
            (StoredKind::Retention, Some(length)) => format!("retention of {length} in {name}"),
            (StoredKind::Retention, None) => format!("unlimited retention in {name}"),
        }
    }

    /// Like `3 keys`.
    pub fn content(&self) -> String {
        counted(Some(self.items), if self.kind == StoredKind::Bucket { "key" } else { "message" })
    }
}

impl fmt::Display for StoredData {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.owner == DataOwner::Nobody {
            return write!(out, "{} (empty: its data has disappeared)", self.title());
        }
        write!(out, "{} ({}", self.title(), self.content())?;
        if let Some(time) = self.last_write {
            write!(out, ", last write {time}")?;
        }
        out.write_str(")")
    }
}
