//! Records of the runs of Jobs.

use model::{
    id::{Index, NodeId, PlacementId, RevisionNumber, Timestamp},
    job::{SlotTasks, TaskFailure},
};
use serde::{Deserialize, Serialize};

use crate::command::RunOutcome;

/// What a Job has beside its app.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobRecord {
    /// As the leader has armed it; `apply` only compares the text.
    pub schedule: String,
    /// No time up to this one runs any more. It never decreases.
    pub passed: Timestamp,
    /// No revision up to this one starts a run by itself any more.
    pub passed_revision: RevisionNumber,
    /// The highest number of a run; they count from 1.
    pub newest: u64,
    /// Those that are kept, the oldest first.
    pub runs: Vec<Run>,
    /// The newest revision whose work needs no run any more. A separate record in snapshots.
    #[serde(skip)]
    pub done_revision: Option<RevisionNumber>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub number: u64,
    /// The entry that opened it.
    pub index: Index,
    pub revision: RevisionNumber,
    pub cause: RunCause,
    /// In place of those of the revision.
    pub args: Option<Vec<String>>,
    pub started_at: Timestamp,
    pub completions: u32,
    /// Tasks that have succeeded.
    pub succeeded: u32,
    /// Empty once it has ended.
    pub slots: Vec<Slot>,
    /// The newest failed attempt; once the run fails, the one that failed it.
    pub failure: Option<TaskFailure>,
    /// Decided before the end, while tasks may still run.
    pub outcome: Option<RunOutcome>,
    pub ended_at: Option<Timestamp>,
    /// A separate record in snapshots.
    #[serde(skip)]
    pub output: OutputRecord,
    /// It waits for a retry without an instance, so that an app can use its Volume. A separate record in snapshots.
    #[serde(skip)]
    pub postponed_until: Option<Timestamp>,
}

/// What became of the output of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OutputRecord {
    /// Its tasks wait for a reader.
    pub is_attached: bool,
    /// What that reader has not got.
    pub missing: Option<String>,
    /// Of the task that has failed the run.
    pub last_lines: String,
}

/// Variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunCause {
    /// Its revision was deployed.
    Revision,
    Schedule(Timestamp),
    User(String),
}

/// Tasks of a run that follow each other; see [`SlotTasks`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Slot {
    /// Its tasks that have succeeded.
    pub done: u32,
    /// Failed attempts of the next one.
    pub failures: u32,
    pub binding: Option<Binding>,
}

/// The instance that runs the tasks of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The entry that made it.
    pub id: Index,
    pub node: NodeId,
    pub placement: PlacementId,
    /// The random id of the worker process. Its successor does not know which tasks have begun.
    pub process: u64,
}

impl JobRecord {
    pub fn run(&self, number: u64) -> Option<&Run> {
        self.runs.iter().find(|run| run.number == number)
    }

    /// The runs that have not ended, the oldest first.
    pub fn open_runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.ended_at.is_none())
    }

    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        self.open_runs().flat_map(Run::bindings)
    }
}

impl Run {
    /// Each slot with its tasks.
    pub fn slots(&self) -> impl Iterator<Item = (SlotTasks, &Slot)> {
        let step = u32::try_from(self.slots.len()).unwrap_or(u32::MAX);
        (0..).zip(&self.slots).map(move |(first, slot)| (SlotTasks { first, step, end: self.completions }, slot))
    }

    /// Whether a task has run or runs.
    pub fn has_begun(&self) -> bool {
        self.succeeded > 0 || self.failure.is_some() || self.bindings().next().is_some()
    }

    /// The slots that need an instance and have none.
    pub fn waiting_slots(&self) -> impl Iterator<Item = SlotTasks> {
        let waits = |(tasks, slot): &(SlotTasks, &Slot)| self.outcome.is_none() && slot.binding.is_none() && slot.done < tasks.count();
        self.slots().filter(waits).map(|(tasks, _)| tasks)
    }

    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        self.slots.iter().filter_map(|slot| slot.binding.as_ref())
    }
}
