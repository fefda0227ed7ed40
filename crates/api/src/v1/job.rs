//! Jobs and their runs. A Job is shown as an app of the kind `Job`, with `status.job`.

use model::id::{Index, RevisionNumber};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::wait::WaitCause;
use crate::time::Time;

/// The schedule and the runs of a Job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobStatus {
    /// With its zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The next scheduled time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub next: Option<Time>,
    /// No run starts by itself: it has `suspend`, or the cluster is a restore drill.
    pub suspended: bool,
    /// Whether the newest revision needs no further run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_done: bool,
    /// The run whose result counts for the newest revision. It may be of an earlier one with the same work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deciding_run: Option<u64>,
    /// The retained runs, newest first.
    pub runs: Vec<RunView>,
}

/// One run of a Job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunView {
    /// The run number, starting at 1. Tasks get it as `SHOAL_JOB_RUN`.
    pub number: u64,
    /// The log entry that started it.
    #[schema(value_type = u64)]
    pub index: Index,
    /// The revision that it runs.
    #[schema(value_type = u64)]
    pub revision: RevisionNumber,
    /// `waiting`, `running`, `succeeded`, `failed` or `cancelled`.
    pub state: RunState,
    /// `schedule`, `apply`, or a user.
    pub started_by: String,
    /// The arguments of `shoal job run`, in place of `args` of the Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args: Option<Vec<String>>,
    /// When it was started.
    #[schema(value_type = String)]
    pub started_at: Time,
    /// When its last task ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ended_at: Option<Time>,
    /// Its tasks.
    pub completions: u32,
    /// The number of succeeded tasks, up to one second out of date.
    pub succeeded: u32,
    /// The number of tasks that currently have an instance.
    pub running: u32,
    /// Why it failed or was cancelled, or what tasks wait for; else empty.
    pub message: String,
    /// What tasks wait for, if the scheduler knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<WaitCause>,
    /// The latest failed attempt. For a failed run, the attempt that caused the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<TaskFailureView>,
    /// The last log lines of the task that caused the failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub last_lines: Vec<String>,
    /// Whether its tasks wait for the reader that has started it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_attached: bool,
    /// The output that the reader did not receive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_output: Option<String>,
}

/// The state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum RunState {
    /// No task has an instance.
    Waiting,
    /// At least one task has an instance.
    Running,
    /// All tasks have.
    Succeeded,
    /// A task has used up its retries, or the revision cannot run.
    Failed,
    /// Cancelled by a user, a later run or a later revision.
    Cancelled,
}

/// A failed attempt of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskFailureView {
    /// The index of the task.
    pub task: u32,
    /// From 1.
    pub attempt: u32,
    /// The exit code, if the guest exited by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
    /// Follows `task 7`.
    pub message: String,
}

/// The body of `POST …/jobs/NAME/runs`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RunRequest {
    /// Arguments that replace `args` of the Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args: Option<Vec<String>>,
    /// The name of the user in the list of runs.
    #[serde(default)]
    pub by: String,
}

/// The body of `POST …/jobs/NAME/cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CancelRequest {
    /// The number of the run.
    pub run: u64,
    /// The name of the user in its message.
    #[serde(default)]
    pub by: String,
}

impl RunState {
    /// As in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

impl RunView {
    /// Whether it has its result.
    pub fn has_ended(&self) -> bool {
        self.ended_at.is_some()
    }

    /// `run 12 failed: task 7 exited with 2 after 4 attempts`
    pub fn sentence(&self) -> String {
        let Self { number, succeeded, completions, running, message, .. } = self;
        let tasks = format!("{succeeded} of {completions} tasks");
        match self.state {
            RunState::Succeeded if *completions == 1 => format!("run {number} succeeded"),
            RunState::Succeeded => format!("run {number} succeeded: {tasks}"),
            RunState::Failed => format!("run {number} failed: {message}"),
            RunState::Cancelled => format!("run {number} was cancelled {message}"),
            RunState::Waiting | RunState::Running => {
                let message = if message.is_empty() { String::new() } else { format!("; {message}") };
                format!("run {number}: {tasks} done, {running} running{message}")
            }
        }
    }
}
