//! Commands for the runs of Jobs. Whoever writes one has read the manifest: `apply` knows no field of a Job and no schedule.

use model::{
    id::{AppId, Index, NodeId, PlacementId, RevisionNumber, Timestamp},
    job::TaskFailure,
};
use serde::{Deserialize, Serialize};

/// A run that a user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRun {
    pub job: AppId,
    pub shape: RunShape,
    /// In place of those of the revision.
    pub args: Option<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRun {
    pub job: AppId,
    pub run: u64,
}

/// What a new run takes from its revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunShape {
    pub revision: RevisionNumber,
    pub completions: u32,
    pub parallelism: u32,
}

/// The decisions of the leader about all Jobs. A step that no longer fits changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceJobs {
    pub at: Timestamp,
    pub steps: Vec<(AppId, JobStep)>,
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobStep {
    /// Times of `schedule` count from now on; empty for none.
    Arm { schedule: String },
    /// Opens a run for `time`, unless that time or a later one has passed.
    Fire { time: Timestamp, shape: RunShape },
    /// Lets the times up to `until` pass without a run.
    Skip { until: Timestamp, reason: String },
    /// Opens the one run of a new revision.
    RunRevision { shape: RunShape },
    /// Gives a free slot to an instance that has no other.
    Bind { run: u64, slot: u32, node: NodeId, placement: PlacementId, process: u64 },
    /// What the instance of `binding` has done.
    Progress { run: u64, slot: u32, binding: Index, done: u32, failures: u32, failure: Option<TaskFailure> },
    /// Frees a slot; `lost` says why if its task may have been cut. The run ends with the last one.
    Release { run: u64, slot: u32, binding: Index, lost: Option<String> },
    /// Decides that the run does not succeed. It ends when no slot is bound.
    Stop { run: u64, outcome: RunOutcome, failure: Option<TaskFailure> },
    /// Lets a revision pass without a run, because its work is done or under way.
    PassRevision { revision: RevisionNumber, is_done: bool },
    /// Keeps the last lines of the task that fails the run.
    KeepLines { run: u64, lines: String },
    /// The reader of the run lacks some output, and with `detaches` all that follows.
    LoseOutput { run: u64, what: String, detaches: bool },
    /// The run needs no instance until this time; `None` ends that wait. Written from schema 19 on.
    Postpone { run: u64, until: Option<Timestamp> },
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunOutcome {
    Succeeded,
    Failed(String),
    Cancelled(String),
}
