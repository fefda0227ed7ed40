//! Whether a copy of the cluster key exists outside the cluster. These messages never contain the key.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// `GET` returns the [`KeyStatus`], and `POST` records an export.
pub const PATH: &str = "/v1/snapshot/key-export";

/// A server sends its [`KeyStatus`], and receives the status of the other server.
pub const PEER_PATH: &str = "/peer/v1/key-export";

/// The export status of the cluster key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyStatus {
    /// A hash that identifies the key. Not secret.
    pub key_id: String,
    /// Whether a reachable server has recorded an export of this key.
    pub exported: bool,
}
