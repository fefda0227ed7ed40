//! Cron triggers and their runs.

use model::id::{Index, Name};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// The schedules of one path of a component, in the revision that serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TriggerView {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// The path of the request.
    pub path: String,
    /// The schedules, each with its time zone.
    pub schedules: Vec<String>,
    /// The next scheduled time; absent in a restore drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub next: Option<Time>,
    /// The last two runs, newest first.
    pub runs: Vec<CronRunView>,
}

/// One run of a cron trigger, with all its attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CronRunView {
    /// What the component gets as `ce-id`.
    #[schema(value_type = u64)]
    pub id: Index,
    /// The scheduled time, or when `by` asked.
    #[schema(value_type = String)]
    pub time: Time,
    /// Who has asked for it outside the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// `waiting`, `running`, `succeeded` or `failed`.
    pub state: CronRunState,
    /// The attempts that have begun.
    pub attempts: u32,
    /// Why the last attempt that has ended failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// The state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum CronRunState {
    /// The run waits for its next attempt.
    Waiting,
    /// An attempt is under way.
    Running,
    /// The component has answered with a 2xx status.
    Succeeded,
    /// No attempt follows.
    Failed,
}

/// The body of `POST …/apps/NAME/triggers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TriggerRequest {
    /// Required if several components have a cron trigger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub component: Option<Name>,
    /// Required if the component has cron triggers for several paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// The answer to a [`TriggerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Triggered {
    /// The component.
    #[schema(value_type = String)]
    pub component: Name,
    /// The path of the request.
    pub path: String,
    /// The id of the new run.
    #[schema(value_type = u64)]
    pub run: Index,
}
