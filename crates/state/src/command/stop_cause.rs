//! Why an instance stops, for decisions. People get a sentence beside it.

use serde::{Deserialize, Serialize};

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StopCause {
    /// It is surplus, outdated or failed, or may not stay on its node.
    Unwanted,
    /// Its node cannot keep it, and other instances are ready in its place.
    Replaced,
    /// It runs on another node now. Nothing waits for its room, so its streams are not cut.
    Moved,
    /// A higher priority needs its room. Its task is cut after a grace period.
    Preempted,
}
