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
}
