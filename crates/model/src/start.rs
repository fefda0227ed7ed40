//! What a worker does after a failed start check.

use serde::{Deserialize, Serialize};

/// How often a worker repeats a start whose failure may be temporary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StartRetries {
    /// A few times. The rollout then fails, and the serving revision keeps the traffic.
    Limited,
    /// Until the program starts.
    Unlimited,
    /// Not now.
    Paused,
}
