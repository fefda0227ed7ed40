//! What a worker says about itself when it opens its assignment stream or reports.

use http::StatusCode;
use model::{
    history::{LogPosition, TimelineId},
    id::Index,
};
use serde::Deserialize;

use crate::load::ProcessId;

/// The response to a worker whose position is not in the history of the cluster, as the leader has confirmed.
pub const HISTORY_LOST: StatusCode = StatusCode::GONE;

/// The response to a report while another process counts for the same node.
pub const DUPLICATE_WORKER: StatusCode = StatusCode::LOCKED;

/// Query parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct WorkerQuery {
    timeline: Option<TimelineId>,
    index: Option<Index>,
    /// The process that calls.
    pub process: Option<ProcessId>,
}

impl WorkerQuery {
    /// For a worker whose assignment is at `position`.
    pub fn new(process: ProcessId, position: Option<LogPosition>) -> Self {
        Self {
            process: Some(process),
            timeline: position.and_then(|position| position.timeline),
            index: position.map(|position| position.index),
        }
    }

    /// The position of the worker's assignment.
    pub fn position(&self) -> Option<LogPosition> {
        Some(LogPosition { timeline: self.timeline, index: self.index? })
    }

    /// `path` with these parameters added to its query.
    pub fn append_to(&self, path: &str) -> String {
        let parameters = [
            ("timeline", self.timeline.map(|id| id.0)),
            ("index", self.index.map(|index| index.0)),
            ("process", self.process.map(|id| id.0)),
        ];
        parameters.into_iter().fold(path.to_owned(), |path, (name, value)| match value {
            Some(value) => format!("{path}{}{name}={value}", if path.contains('?') { '&' } else { '?' }),
            None => path,
        })
    }
}
