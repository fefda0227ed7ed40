//! Views and requests for Volumes.

use std::collections::BTreeMap;

use model::{
    id::{Index, InstanceId, Name},
    quantity::{Bytes, Millis},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    objects::About,
    store::{ProviderView, StorageStatus},
};
use crate::{node::VolumeGrant, time::Time};

/// Replicated files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    /// Its namespace.
    #[schema(value_type = String)]
    pub namespace: Name,
    /// Its name.
    #[schema(value_type = String)]
    pub name: Name,
    /// Its metadata.
    #[serde(flatten)]
    pub about: About,
    /// The size limit in bytes.
    #[schema(value_type = u64)]
    pub max_bytes: Bytes,
    /// Its bytes, as counted against `maxBytes`. Missing while the storage is unavailable, and in watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Whether an instance has started with it, or data was imported.
    pub initialized: bool,
    /// Who has the newest grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderOfVolume>,
    /// The component and the Jobs that mount it, as `APP/COMPONENT`.
    pub mounted_by: Vec<String>,
    /// The top-level directories that they mount, each with its path in a guest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paths: BTreeMap<String, String>,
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
    /// When its manifest last changed.
    #[schema(value_type = String, format = DateTime)]
    pub changed_at: Time,
}

/// Who has the newest grant of a Volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum HolderOfVolume {
    /// An instance of a component or of a Job.
    Instance {
        /// The instance.
        #[schema(value_type = String)]
        instance: InstanceId,
        /// The name of its node.
        node: String,
    },
    /// A user who has borrowed it.
    Transfer {
        /// The user.
        by: String,
    },
    /// A holder that this version does not know.
    #[serde(other)]
    Unknown,
}

/// A user's loan of a Volume. The component that uses the Volume is stopped until the loan ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TransferView {
    /// Names the transfer when it is renewed or returned.
    #[schema(value_type = u64)]
    pub transfer: Index,
    /// The transfer ends this many milliseconds after its last renewal.
    #[schema(value_type = u64)]
    pub lease: Millis,
    /// Present once the previous holder has stopped. Until then, renew the transfer to ask again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<VolumeGrant>,
    /// What the grant waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// Extends the lease of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RenewVolumeRequest {
    /// From the response to the borrow request.
    #[schema(value_type = u64)]
    pub transfer: Index,
}

/// Ends a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReturnVolumeRequest {
    /// From the response to the borrow request.
    #[schema(value_type = u64)]
    pub transfer: Index,
    /// Data was imported, so the Volume is recorded as initialized.
    #[serde(default)]
    pub initialized: bool,
}

/// Asks for a page of the keys that store a Volume, or of their changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeReadQuery {
    /// Only keys that begin with this.
    pub prefix: String,
    /// The cursor of the previous page.
    pub cursor: Option<String>,
    /// List the changes after this revision instead.
    pub since: Option<u64>,
    /// Keys per page, at most 1,000.
    pub limit: Option<u32>,
    /// Include the values.
    pub values: bool,
}

/// Names the transfer that writes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeWriteQuery {
    /// From the response to the borrow request.
    #[schema(value_type = u64)]
    pub transfer: Index,
}
