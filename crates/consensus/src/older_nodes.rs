//! Which messages the members of older releases do not know. See docs/design/mixed-versions.md.

use crate::message::{Message, decode};

/// Whether a healthy member of release 0.4 rejects `message`.
pub fn is_optional(message: &[u8]) -> bool {
    decode(message).is_ok_and(|envelope| matches!(envelope.message, Message::LogReportV1(_)))
}
