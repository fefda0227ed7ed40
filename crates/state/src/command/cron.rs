//! Commands for cron triggers. The leader computes all times: `apply` knows no schedule and no zone.

use model::{
    cron::TimerId,
    id::{Index, NodeId, Timestamp},
};
use serde::{Deserialize, Serialize};

/// One step of one timer. A step that no longer fits changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceTimer {
    pub timer: TimerId,
    pub at: Timestamp,
    pub step: TimerStep,
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerStep {
    /// Times of `schedules` count from now on; empty for a trigger that is gone.
    Arm { schedules: String },
    /// Opens a run for `time`, unless that time or a later one has passed, or a run is open.
    Fire { time: Timestamp },
    /// Lets the times up to `until` pass without a run.
    Skip { until: Timestamp, reason: String },
    /// Only the leader that wrote this may start the call.
    Begin { run: Index, attempt: u32, node: NodeId },
    /// Without `retry_at` the run has ended.
    End { run: Index, attempt: u32, failure: Option<String>, retry_at: Option<Timestamp> },
    /// Removes a timer without schedules and without an open run.
    Forget,
}
