//! Why an instance is pending, as far as later decisions depend on it.

use serde::{Deserialize, Serialize};

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PendingKind {
    /// A reason that no decision reads from the state.
    Other,
    /// Too little memory is unreserved.
    Memory,
    /// Instances of a lower priority are stopping to free capacity for this instance.
    Preempts,
    /// The free capacity is held for an instance of a higher priority.
    Held,
}

impl PendingKind {
    /// Whether lower memory reservations of other instances could end the wait.
    pub fn may_lack_memory(self) -> bool {
        matches!(self, Self::Memory | Self::Preempts | Self::Held)
    }

    /// Below schema 17 the log has only the sentence, in these words.
    pub fn from_sentence(reason: &str) -> Self {
        match reason {
            "waits for instances that stop to make room for it, by `placement.priority`" => Self::Preempts,
            "waits for room: what is free is kept for an instance that comes first by `placement.priority`" => Self::Held,
            _ if reason.starts_with("waits for memory") => Self::Memory,
            _ => Self::Other,
        }
    }
}
