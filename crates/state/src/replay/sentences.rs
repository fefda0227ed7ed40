//! The causes of entries that recorded only a sentence, in exactly these words.

use crate::command::{PendingKind, StopCause};

impl StopCause {
    /// For a stop below schema 16.
    pub(crate) fn from_sentence(why: &str) -> Self {
        match why {
            _ if why.starts_with("moved to ") => Self::Moved,
            _ if why.starts_with("preempted ") => Self::Preempted,
            _ if why.ends_with(", and other instances replaced it") => Self::Replaced,
            _ => Self::Unwanted,
        }
    }
}

impl PendingKind {
    /// For a pending instance below schema 17.
    pub(crate) fn from_sentence(reason: &str) -> Self {
        match reason {
            "waits for instances that stop to make room for it, by `placement.priority`" => Self::Preempts,
            "waits for room: what is free is kept for an instance that comes first by `placement.priority`" => Self::Held,
            _ if reason.starts_with("waits for memory") => Self::Memory,
            _ => Self::Other,
        }
    }
}
