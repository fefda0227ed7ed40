//! What `shoal doctor` shows about the apps and the nodes of a cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Something that only an administrator can correct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// What it concerns, such as `app shop` or `node a`.
    pub subject: String,
    /// What is wrong.
    pub message: String,
    /// The remedy.
    pub help: String,
}
