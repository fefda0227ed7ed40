//! Records of cron triggers.

use model::id::{Index, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

/// The schedules of one path of a component. It outlives its app for a while, so that a time does not run again in a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    /// As the leader has armed it; `apply` only compares the text.
    pub schedules: String,
    /// No time up to this one runs any more. It never decreases.
    pub passed: Timestamp,
    /// The newest run.
    pub run: Option<CronRun>,
    /// The one before it.
    pub previous: Option<CronRun>,
}

/// The calls for one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronRun {
    /// The entry that opened it.
    pub id: Index,
    /// The scheduled time, or when `by` asked.
    pub time: Timestamp,
    /// Who has asked for it outside the schedule.
    pub by: Option<String>,
    /// The attempts that have begun.
    pub attempt: u32,
    pub phase: RunPhase,
    /// Of the last attempt that has ended.
    pub failure: Option<String>,
}

/// Variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunPhase {
    /// The next attempt may begin then.
    Due(Timestamp),
    Running(NodeId),
    Ended(Timestamp),
}

impl Timer {
    /// The run that has not ended.
    pub fn open_run(&self) -> Option<&CronRun> {
        self.run.as_ref().filter(|run| !matches!(run.phase, RunPhase::Ended(_)))
    }
}
