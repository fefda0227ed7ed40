//! The Volume of a program, and the grant that allows one of its placements to attach it.

use std::collections::BTreeMap;

use model::id::Name;
use serde::{Deserialize, Serialize};

/// The Volume that a program mounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignedVolume {
    /// The Volume, in the namespace of the app.
    pub name: Name,
    /// Maps each top-level directory of the Volume to its absolute, normalized path in the guest.
    pub paths: BTreeMap<Name, String>,
    /// Whether the data is in a database.
    pub is_provided: bool,
    /// Always empty after deserialization, which moves its content to the placements of the program.
    #[serde(default, skip_serializing)]
    pub placements: Vec<super::AssignedPlacement>,
}

/// The permission to attach a Volume. The holder of a higher number fences all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeGrant {
    /// Increases with every grant of the Volume.
    pub number: u64,
    /// The current size limit of the Volume.
    pub max_bytes: u64,
    /// Whether the Volume has been used, so that missing data is an error and not an empty Volume.
    pub is_initialized: bool,
}
