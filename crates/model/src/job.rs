//! `kind: Job`: its fields, and how the tasks of a run are divided. A Job is stored as an app with one component and a [`JobSpec`].

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    cron::CronTrigger,
    id::Name,
    kinds::{
        app::{BUILD, DEPENDENCY, VAR},
        grants::{EGRESS, FILE, SECRET_REFERENCE},
        shape::{Shape, record, record_of},
    },
    limits::{COMPLETIONS_MAX, MESSAGE_RETRIES_MAX, REPLICAS_MAX},
    links::LINKS,
    placement::PLACEMENT,
    quantity::Millis,
    scale::{AutoScale, Scale},
    volume::VOLUME_MOUNT,
};

/// The name of the only component of a Job.
pub const TASK_COMPONENT: &str = "task";

record! {
    /// A component that runs to completion. A run consists of `completions` tasks; a task is one call of `wasi:cli/run` in a fresh sandbox.
    pub JOB "JobSpec" {
        /// Variables for `${var.NAME}`, set with `--var NAME=VALUE` or `--var-file FILE`.
        "vars": Shape::Map(&Shape::Record(&VAR)),
        /// The source of the component, which must export `wasi:cli/run`.
        "source": Shape::Source; required(),
        /// How the component is built on the developer's machine.
        "build": record_of!(BUILD),
        /// Libraries that satisfy its WIT imports, by package, interface or the label of an import.
        "uses": Shape::Map(&Shape::SourceOr(&DEPENDENCY)),
        /// Environment variables of the guest.
        "env": Shape::Map(&Shape::Raw),
        /// Values for `wasi:config/store`, or only `{config: NAME}` to refer to a Config.
        "config": Shape::Settings,
        /// Secret values for `wasi:config/store` and the environment.
        "secrets": Shape::Map(&Shape::Record(&SECRET_REFERENCE)),
        /// Arguments of the guest.
        "args": Shape::List(&Shape::Raw),
        /// Read-only files for the guest.
        "files": Shape::List(&Shape::Record(&FILE)),
        /// Persistent files for the guest. A run borrows the Volume, and the component that uses it is stopped while the run has it.
        "volume": record_of!(VOLUME_MOUNT),
        /// Resource limits of one task.
        "resources": record_of!(TASK_RESOURCES),
        /// What the guest may reach inside the cluster.
        "links": record_of!(LINKS),
        /// Destinations outside the cluster that the guest may reach.
        "egress": record_of!(EGRESS),
        /// Where its tasks may run.
        "placement": record_of!(PLACEMENT),
        /// The number of tasks in a run. Each task gets its zero-based index in `SHOAL_JOB_INDEX`.
        "completions": Shape::Integer { min: 1, max: COMPLETIONS_MAX as u64 }; default("1"),
        /// The maximum number of parallel tasks in a run.
        "parallelism": Shape::Integer { min: 1, max: REPLICAS_MAX as u64 }; default("1"),
        /// How many times a failed task is retried. The delay starts at 1 s and doubles up to 5 minutes. With 0, no task starts twice.
        "retries": Shape::Integer { min: 0, max: MESSAGE_RETRIES_MAX as u64 }; default("3"),
        /// How long one attempt of a task may take; at most 7d.
        "timeout": Shape::Duration; default("1h"),
        /// When the Job runs. Without a schedule it runs once, and again when its program or inputs change.
        "schedule": record_of!(SCHEDULE),
        /// Disables automatic runs. `shoal job run` still starts a run.
        "suspend": Shape::Boolean; default("false"),
    }
}

record! {
    /// Resource limits of one task.
    pub TASK_RESOURCES "TaskResources" {
        /// The memory limit of the task's sandbox, which the scheduler also reserves: 1Mi to 4Gi.
        "memory": Shape::Size; default("64Mi"),
        /// The task's CPU share on a busy node. The scheduler reserves a value above the default.
        "cpu": Shape::Cpu; default("100m"),
        /// The CPU time limit of one attempt. If omitted, only `timeout` applies.
        "cpuTime": Shape::Duration,
    }
}

record! {
    /// When a Job runs.
    pub SCHEDULE "Schedule" as JobSchedule {
        /// Minute, hour, day of the month, month and weekday, as in crontab; or `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`.
        "cron": Shape::Text; required() => cron: String,
        /// An IANA time zone name, such as `Europe/Berlin`.
        "timeZone": Shape::Text; default("UTC") => time_zone: String,
        /// When an earlier run has not ended: `skip` this time, `allow` both runs, or `replace` the earlier one, which is cancelled.
        "overlap": Shape::Word(&["allow", "skip", "replace"]); default("skip") => overlap: Overlap,
    }
}

/// What a scheduled time does while an earlier run has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Overlap {
    /// Both run.
    Allow,
    /// The time passes without a run.
    Skip,
    /// The earlier run is cancelled first.
    Replace,
}

/// What a Job has beyond its component.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JobSpec {
    /// The tasks of a run.
    pub completions: u32,
    /// Tasks of a run at once.
    pub parallelism: u32,
    /// Further attempts of a task.
    pub retries: u32,
    /// Of one attempt.
    pub timeout: Millis,
    /// Of one attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_time: Option<Millis>,
    /// When it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<JobSchedule>,
    /// No run starts by itself.
    pub suspend: bool,
}

impl JobSpec {
    /// The scale of every Job: its runs decide the size.
    pub fn scale() -> Scale {
        Scale::Auto(AutoScale { min: 0, max: REPLICAS_MAX, ..AutoScale::default() })
    }

    /// Whether each new revision runs once.
    pub fn runs_on_apply(&self) -> bool {
        self.schedule.is_none() && !self.suspend
    }
}

impl JobSchedule {
    /// The trigger with the same times.
    pub fn trigger(&self) -> CronTrigger {
        CronTrigger { schedule: self.cron.clone(), time_zone: self.time_zone.clone(), path: "/".to_owned(), retries: 0 }
    }
}

/// [`TASK_COMPONENT`] as a name.
pub fn task_component() -> Name {
    TASK_COMPONENT.parse().expect("it is a name")
}

/// The tasks of one slot of a run: `first`, `first + step`, and so on below `end`. They run in order, so progress is one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotTasks {
    /// The number of the slot.
    pub first: u32,
    /// The slots of the run.
    pub step: u32,
    /// The tasks of the run.
    pub end: u32,
}

impl SlotTasks {
    /// How many there are.
    pub fn count(self) -> u32 {
        self.end.saturating_sub(self.first).div_ceil(self.step.max(1))
    }

    /// The index of the task that follows `done` others.
    pub fn after(self, done: u32) -> Option<u32> {
        (done < self.count()).then(|| self.first + done * self.step)
    }
}

/// A failed attempt. Stored logs have it, so its fields never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskFailure {
    /// Of the task.
    pub index: u32,
    /// From 1.
    pub attempt: u32,
    /// Of a guest that ended by itself.
    pub exit_code: Option<u8>,
    /// Follows `task 7`.
    pub message: String,
}

/// The request id of the log lines of one attempt: `RUN.INDEX.ATTEMPT`.
pub fn attempt_id(run: u64, index: u32, attempt: u32) -> String {
    format!("{run}.{index}.{attempt}")
}

/// The delay before the next attempt of a task: from 1 s, doubling up to 5 minutes.
pub fn retry_pause(failures: u32) -> Duration {
    let backoff = crate::backoff::Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
    if failures == 0 { Duration::ZERO } else { backoff.delay_after(failures) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_have_every_task_once() {
        for (end, step) in [(1, 1), (7, 1), (7, 3), (7, 7), (100, 8)] {
            let of = |first| (0..).map_while(move |done| SlotTasks { first, step, end }.after(done));
            let mut all: Vec<u32> = (0..step).flat_map(of).collect();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..end), "{end} in {step}");
        }
    }
}
