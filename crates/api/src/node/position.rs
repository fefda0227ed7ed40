//! Resuming an assignment stream, at the same server or at another one.

use model::id::{Generation, Index};
use serde::Deserialize;

use super::{ASSIGNMENTS_PATH, AssignmentPart};

/// How far a process has followed its assignment; also the query of the stream. A server that does not know the query, or the changes
/// since then, sends the complete assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct AssignmentPosition {
    /// The generation that the worker has; absent before its first.
    pub since: Option<Generation>,
    /// The assignment is the same up to this index. Only a worker that sends it gets lines with [`AssignmentPart::checked`].
    pub checked: Option<Index>,
}

impl AssignmentPosition {
    /// The path of a stream that goes on from here.
    pub fn path(&self) -> String {
        let since = self.since.map(|since| format!("&since={}", since.0)).unwrap_or_default();
        format!("{ASSIGNMENTS_PATH}?checked={}{since}", self.checked.unwrap_or_default().0)
    }

    /// Notes a line with `more: false` that the worker has accepted. Its apps are not read.
    pub fn advance(&mut self, part: &AssignmentPart) {
        *self = Self { since: Some(part.generation), checked: Some(part.checked.unwrap_or(Index(part.generation.0))) };
    }
}
