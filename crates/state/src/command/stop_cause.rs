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

impl StopCause {
    /// Below schema 16 the log has only the sentence, in these words.
    pub(crate) fn from_sentence(why: &str) -> Self {
        match why {
            _ if why.starts_with("moved to ") => Self::Moved,
            _ if why.starts_with("preempted ") => Self::Preempted,
            _ if why.ends_with(", and other instances replaced it") => Self::Replaced,
            _ => Self::Unwanted,
        }
    }
}
