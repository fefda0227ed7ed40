//! Records of Volumes. Their data is a hidden bucket in the storage group, or in a database.

use std::sync::LazyLock;

use model::{
    data_parts::DataKind,
    id::{Index, Name, ObjectId, PlacementId, Timestamp},
    quantity::Bytes,
    volume::{VolumeSpec, part_name},
};
use serde::{Deserialize, Serialize};

use super::stores::{Provided, ProviderRecord};
use crate::{command::ObjectMetadata, limits::TRANSFER_LEASE_MILLIS, table::Row, watch_cache::ObjectKey};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRecord {
    pub id: ObjectId,
    pub metadata: ObjectMetadata,
    pub max_bytes: u64,
    pub provider: Option<ProviderRecord>,
    /// The id of its hidden bucket. A Volume that is created again under the same name has another one, and starts empty.
    pub bucket: u64,
    /// The entry that set `bucket`. Earlier runs of a Job have worked on other data.
    pub bucket_since: Index,
    /// Its data has been written, so a missing file system is an error.
    pub is_initialized: bool,
    /// The highest grant number; 0 before the first grant.
    pub last_grant: u64,
    /// The placement that got `last_grant`. It may have been removed since.
    pub placement: Option<PlacementId>,
    pub transfer: Option<Transfer>,
    pub created_at: Timestamp,
    pub changed_at: Timestamp,
    /// Index of the last change of the manifest, for compare-and-set. Grants do not change it.
    pub version: Index,
}

/// A user's loan of a Volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The entry that began it.
    pub id: Index,
    pub by: String,
    pub renewed_at: Timestamp,
    /// `None` until the previous holder has stopped.
    pub grant: Option<u64>,
}

impl Transfer {
    /// A clock that was set back also ends the lease, which would otherwise last for the size of the step.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now.0.abs_diff(self.renewed_at.0) >= TRANSFER_LEASE_MILLIS
    }
}

impl VolumeRecord {
    pub fn provided(&self) -> Option<Provided<'_>> {
        static PART: LazyLock<Name> = LazyLock::new(part_name);
        Some(Provided { kind: DataKind::Volume, id: &self.id, provider: self.provider.as_ref()?, parts: vec![(&*PART, self.bucket)] })
    }

    /// As a manifest contains it.
    pub fn spec(&self) -> VolumeSpec {
        VolumeSpec { max_bytes: Bytes(self.max_bytes), provider: self.provider.as_ref().map(ProviderRecord::spec) }
    }

    /// The memory that it takes on the servers.
    pub fn booked(&self) -> u64 {
        if self.provider.is_some() { 0 } else { self.max_bytes }
    }

    /// The transfer, once it has its grant.
    pub fn granted_transfer(&self) -> Option<&Transfer> {
        self.transfer.as_ref().filter(|transfer| transfer.grant.is_some())
    }
}

impl Row for VolumeRecord {
    type Key = ObjectId;

    fn key(&self) -> ObjectId {
        self.id.clone()
    }

    fn object_key(&self) -> ObjectKey {
        ObjectKey::Volume(self.id.clone())
    }
}
