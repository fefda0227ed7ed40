//! The release of the wanted revision: the stages between "ready" and "stable".

use model::id::{Index, Timestamp};
use serde::{Deserialize, Serialize};

use crate::command::Stage;

/// The progress of a release. Every new revision and every retry starts without one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Index of the entry that created it. Gateways count anew when it changes.
    pub id: Index,
    /// Index of its last change, for compare-and-set.
    pub version: Index,
    pub stage: Stage,
    /// The start of the stage, or its last resumption.
    pub since: Timestamp,
    /// The stage does not end by itself.
    pub is_paused: bool,
    /// A user has ended the stage, and the scheduler has not entered the next one yet.
    pub is_promoted: bool,
    /// The gate failed while `autoRollback` is off. That is reported once.
    pub has_failed_gate: bool,
    /// The token that selects the new revision during steps.
    pub preview: String,
}

impl Release {
    pub(crate) fn new(index: Index, at: Timestamp, stage: Stage) -> Self {
        let preview = String::new();
        Self { id: index, version: index, stage, since: at, is_paused: false, is_promoted: false, has_failed_gate: false, preview }
    }

    /// Whether gateways use two revisions.
    pub fn is_gated(&self) -> bool {
        matches!(self.stage, Stage::Step(_) | Stage::Trial | Stage::Watch { .. })
    }
}
