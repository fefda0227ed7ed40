//! A Job as the app that stores it, and back, with its rules. Problems are found in the app, and worded for the Job.

use serde_json::{Map, Value as Json, json};

use super::{
    field_path::component_path,
    finding::Check,
    schedules::{ScheduleFault, schedule_fault},
};
use crate::{
    Code,
    app::{App, Component, Resources},
    job::{JobSpec, TASK_COMPONENT},
    limits::{COMPLETIONS_MAX, MESSAGE_RETRIES_MAX, REPLICAS_MAX, TASK_TIMEOUT_MAX},
    problem::Problem,
    quantity::Millis,
    scale::Scale,
};

/// Where the fields of a Job stand in its app.
pub(super) const TASK_PATH: &str = "spec.components.task";

/// A task has its instance for itself, and the limits of requests do not apply.
pub(super) fn task_resources(resources: &Resources) -> Resources {
    Resources { memory: resources.memory, instance_memory: resources.memory, cpu: resources.cpu, ..Resources::default() }
}

/// The `spec` of a manifest from the printed fields of its component and of the Job itself.
pub(super) fn printed_spec(mut spec: Map<String, Json>, own: Map<String, Json>, job: &JobSpec) -> Json {
    spec.remove("scale");
    let mut resources = spec.remove("resources").and_then(|fields| fields.as_object().cloned()).unwrap_or_default();
    resources.retain(|field, _| field == "memory" || field == "cpu");
    resources.extend(job.cpu_time.map(|time| ("cpuTime".to_owned(), json!(time.to_string()))));
    spec.extend((!resources.is_empty()).then(|| ("resources".to_owned(), Json::Object(resources))));
    spec.extend(own);
    Json::Object(spec)
}

/// `problem` of the app of a Job in the words and paths of the Job.
#[must_use]
pub fn for_job(problem: Problem) -> Problem {
    let path = problem.path.strip_prefix(TASK_PATH).map_or_else(|| problem.path.clone(), |rest| format!("spec{rest}"));
    Problem { message: problem.message.replace("component `task`", "the Job"), path, ..problem }
}

impl Check {
    pub(super) fn job(&mut self, app: &App, job: &JobSpec) {
        let mut count = |field: &str, value: u32, least: u32, most: u32| {
            self.outside(format!("spec.{field}"), value.to_string(), (least..=most).contains(&value), format!("{least} to {most}"));
        };
        count("completions", job.completions, 1, COMPLETIONS_MAX);
        count("parallelism", job.parallelism, 1, REPLICAS_MAX);
        count("retries", job.retries, 0, MESSAGE_RETRIES_MAX);
        for (field, time) in [("timeout", job.timeout), ("resources.cpuTime", job.cpu_time.unwrap_or(Millis(1)))] {
            let is_inside = (Millis(1)..=TASK_TIMEOUT_MAX).contains(&time);
            self.outside(format!("spec.{field}"), time.to_string(), is_inside, format!("1ms to {TASK_TIMEOUT_MAX}"));
        }
        if job.parallelism > job.completions && job.completions > 0 {
            let message = format!("`parallelism` of the Job is {}, above its `completions` of {}", job.parallelism, job.completions);
            let help = format!("a run has `completions` tasks: write   completions: {}   or more", job.parallelism);
            self.add(Problem::new(Code::E0106, message).help(help), "spec.parallelism".to_owned());
        }
        if let Some(ScheduleFault { is_of_zone, fault, help }) = job.schedule.as_ref().and_then(|one| schedule_fault(&one.trigger())) {
            let field = if is_of_zone { "schedule.timeZone" } else { "schedule.cron" };
            let problem = Problem::new(Code::E0106, format!("`{field}` of the Job {fault}"));
            self.add(problem.label("invalid").help(help), format!("spec.{field}"));
        }
        match app.spec.components.get(TASK_COMPONENT).filter(|_| app.spec.components.len() == 1 && app.spec.rollout.is_usual()) {
            Some(task) => self.task(app, task),
            None => {
                let problem = Problem::new(Code::E0106, "a Job has one component, `task`, and no `rollout`");
                self.add(problem.help("send what `shoal apply` sends"), "spec.components".to_owned());
            }
        }
    }

    fn task(&mut self, app: &App, task: &Component) {
        let foreign = [
            ("upstream", task.upstream.is_some()),
            ("listen", task.listen.is_some()),
            ("next", task.next.is_some()),
            ("routes", !task.routes.is_empty()),
            ("reuse", task.reuse.is_some()),
            ("health", task.health.is_some()),
            ("triggers", task.triggers.is_some()),
            ("scale", task.scale != Scale::Unset && task.scale != JobSpec::scale()),
            ("placement.rebalance", task.placement.rebalance == Some(true)),
        ];
        for (field, _) in foreign.into_iter().filter(|(_, is_set)| *is_set) {
            let problem = Problem::new(Code::E0106, format!("`{}` is a Job, which has no `{field}`", app.metadata.name));
            let help = "its instances exist for the tasks of a run, and `parallelism` says how many";
            self.add(problem.help(help), component_path(TASK_COMPONENT, field));
        }
        if task.resources != task_resources(&task.resources) {
            let problem = Problem::new(Code::E0106, "`resources` of a Job has only `memory`, `cpu` and `cpuTime`");
            self.add(problem.help("send what `shoal apply` sends"), component_path(TASK_COMPONENT, "resources"));
        }
        let inward = task.links.http.iter().filter(|(_, link)| link.to.app.as_ref().is_none_or(|other| *other == app.metadata.name));
        for (name, link) in inward {
            let problem =
                Problem::new(Code::E0106, format!("the link `{name}` of the Job leads to `{}`, which names no other app", link.to));
            self.add(problem.help("write APP/COMPONENT"), component_path(TASK_COMPONENT, &format!("links.http.{name}.to")));
        }
    }
}
