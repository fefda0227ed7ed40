//! Commands for Volumes and their grants.

use model::id::{Index, ObjectId, PlacementId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{stores::ProviderV1, values::ObjectMetadata};

/// Adding or removing the provider deletes the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutVolume {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub max_bytes: u64,
    pub provider: Option<ProviderV1>,
    /// Refuses unless the object has this version; 0 means that it must not exist.
    pub expected_version: Option<Index>,
}

/// What a user does with a borrowed Volume. Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferAction {
    /// Starts a transfer. The scheduler grants it once the holder has stopped.
    Borrow,
    Renew {
        transfer: Index,
    },
    /// With `is_initialized`, data was imported.
    Return {
        transfer: Index,
        is_initialized: bool,
    },
}

/// A decision of the scheduler about a Volume. Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeStep {
    /// Gives the next grant to a placement, if the last grant is still `after`.
    Grant { placement: PlacementId, after: u64 },
    /// The same for a transfer.
    GrantTransfer { transfer: Index, after: u64 },
    /// Ends a transfer, unless it was renewed after `renewed_at`.
    ExpireTransfer { transfer: Index, renewed_at: Timestamp },
}

impl TransferAction {
    /// The verb in the audit log.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Borrow => "borrow",
            Self::Renew { .. } => "renew",
            Self::Return { .. } => "return",
        }
    }
}
