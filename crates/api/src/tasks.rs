//! How the leader gives the tasks of Jobs to a worker: it repeats one question, with everything that the worker should run.

use model::{
    id::{AppId, Index, PlacementId},
    job::{SlotTasks, TaskFailure},
};
use serde::{Deserialize, Serialize};

use crate::{time::Time, v1::OutputRequest};

/// `POST`, JSON of [`TaskOrder`]; answers a [`TaskReport`] when that has news, or after half a second.
pub const TASKS_PATH: &str = "/mesh/v1/tasks";

/// `POST`, JSON of [`OutputOrder`]; answers at once with the [`RunOutput`](crate::v1::RunOutput) of the node.
pub const OUTPUT_PATH: &str = "/mesh/v1/tasks/output";

/// What the reader of a run has asked a server for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OutputOrder {
    /// The Job.
    pub job: AppId,
    /// The run, and what is acknowledged.
    pub request: OutputRequest,
    /// No further chunk is added to an answer of this size.
    pub bytes: usize,
}

/// All slots of a worker. It cuts the tasks of others, and starts no task when orders stay away.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskOrder {
    /// The state that it follows from. A worker ignores an order from an older one.
    pub index: Index,
    /// [`TaskReport::tag`] of the last answer.
    pub seen: Option<u64>,
    /// The slots that are bound to the node.
    pub slots: Vec<SlotOrder>,
    /// The instances that could take a slot.
    pub instances: Vec<PlacementId>,
}

/// One binding of one slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SlotOrder {
    /// Which it is.
    pub key: SlotKey,
    /// The worker process that it is bound to; another one leaves it alone.
    pub process: u64,
    /// The Job.
    pub job: AppId,
    /// The number of the run.
    pub run: u64,
    /// The scheduled time, or the start of the run.
    pub scheduled_at: Time,
    /// In place of those of the program. Only in the first slot of a run in an order.
    pub args: Option<Vec<String>>,
    /// Its tasks.
    pub tasks: SlotTasks,
    /// Where it begins.
    pub progress: SlotProgress,
    /// Further attempts of a task.
    pub retries: u32,
    /// How long it goes on.
    pub mode: SlotMode,
    /// Its tasks wait for a reader of their output.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_attached: bool,
    /// No attempt starts for this reason: a database that it links to is away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_for: Option<String>,
}

/// An instance has one slot at a time, so this is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotKey {
    /// The instance.
    pub placement: PlacementId,
    /// The entry that bound the slot to it.
    pub binding: Index,
}

/// How far a slot is; it only grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct SlotProgress {
    /// Its tasks that have succeeded.
    pub done: u32,
    /// Failed attempts of the next one.
    pub failures: u32,
}

/// How long a slot goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SlotMode {
    /// To its last task.
    Run,
    /// To the end of the current attempt.
    Finish,
    /// The current attempt is cut.
    Cut,
}

/// What a worker knows of the slots and instances of its last order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskReport {
    /// The random id of the worker process.
    pub process: u64,
    /// Differs when something else than progress has changed.
    pub tag: u64,
    /// The instances that can take a slot now.
    pub ready: Vec<PlacementId>,
    /// Its slots.
    pub slots: Vec<SlotReport>,
}

/// One binding of one slot, according to its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SlotReport {
    /// Which it is.
    pub key: SlotKey,
    /// How far it is.
    pub progress: SlotProgress,
    /// Its newest failed attempt.
    pub failure: Option<TaskFailure>,
    /// No task of it runs here, and none will.
    pub has_ended: bool,
    /// It has ended during an attempt.
    pub was_cut: bool,
    /// Of the attempt that has used up its retries.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_lines: String,
    /// What the reader of its run lacks, since it was dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_output: Option<String>,
}

impl SlotReport {
    /// Of a slot that begins at `progress`.
    pub fn new(key: SlotKey, progress: SlotProgress) -> Self {
        Self { key, progress, failure: None, has_ended: false, was_cut: false, last_lines: String::new(), lost_output: None }
    }
}
