//! Commands for the ledger of stored data, which is the only record by which data is deleted.

use model::id::{Index, Name, ObjectId, Timestamp};
use serde::{Deserialize, Serialize};

/// Something that keeps stored data alive. Variants are only appended.
///
/// Names and limits repeat, so `declared_at` tells which declaration is meant. It is zero on the servers, whose data goes back in time with the state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Claim {
    /// A bucket or a topic. `origin` is that of its provider, and zero on the servers.
    Part { origin: [u8; 16], id: u64 },
    /// The messages that a consumer has not handled.
    Backlog { topic: u64, consumer: String, declared_at: Timestamp },
    /// How long a topic keeps messages; none is for ever.
    Retention { topic: u64, ms: Option<u64>, declared_at: Timestamp },
}

/// Where data is: the URL of its database, or none for the servers.
pub type Place = Option<String>;

/// Enters what the state declares, and drops what has been deleted. Ignored unless the ledger has `version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateLedger {
    pub version: Index,
    pub entered: Vec<(Claim, Place)>,
    pub dropped: Vec<Claim>,
}

/// Enters data that nothing declares, so that it is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardData {
    pub claim: Claim,
    pub place: Place,
    /// For the audit log.
    pub name: String,
}

/// Gives a bucket or a topic the data that is stored under `id`. What it held before is kept, as unknown data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptPart {
    pub object: ObjectId,
    pub name: Name,
    /// Its id until now.
    pub replaced: u64,
    pub id: u64,
}

/// An event about stored data. No decision depends on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataEvent {
    pub at: Timestamp,
    pub kind: DataEventKind,
    pub object: String,
    pub message: String,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataEventKind {
    DatabaseDown,
    DatabaseUp,
    UnknownData,
    /// Written from schema 19 on.
    FailedMessages,
}

impl Claim {
    /// The id of its bucket or topic.
    pub fn part(&self) -> u64 {
        match self {
            Self::Part { id, .. } => *id,
            Self::Backlog { topic, .. } | Self::Retention { topic, .. } => *topic,
        }
    }
}
