//! `resources` of components, and `limits` of a Namespace, which stand for them: ranges, whether the sums fit, and defaults. Owns
//! the order of lookup: the component, `defaults` of its app, its namespace, the built-in default. Must never fetch a namespace.

use serde::Serialize;
use serde_json::{Map, Value as Json, json};

use super::{
    build::parse,
    field_path::{component_path, join},
    finding::{Check, Finding, Mark},
    job::task_resources,
    places::Places,
    upstream,
    wording::object,
};
use crate::{
    Code,
    app::{App, Resources},
    limits::{COUNT_MAX, CPU_MAX, INSTANCE_MEMORY_MAX, SANDBOX_MEMORY_MAX, SANDBOX_MEMORY_MIN, TIMEOUT_MAX},
    object::Limits,
    problem::{Problem, Problems},
    quantity::{Bytes, CpuMillis, Millis},
};

/// Gives the components of `app` what its manifest leaves to its namespace, whose `limits` these are; `places` are of that manifest. Until then they have the
/// built-in defaults, and sums that depend on them are not checked.
///
/// # Errors
/// Each component whose sandbox would have more memory than its instance, with where the number comes from that the manifest does not say.
pub fn complete(app: &mut App, places: &Places, limits: &Limits) -> Result<(), Problems> {
    let (for_guests, for_upstreams) = (limits.resources(), upstream::limits(limits).resources());
    let namespace = &app.metadata.namespace;
    let from = |limit: Option<Bytes>| match limit {
        Some(_) => format!("by `limits` of the Namespace `{namespace}`"),
        None => "by default".to_owned(),
    };
    let mut problems = Problems::default();
    for (name, component) in &mut app.spec.components {
        let path = component_path(name.as_str(), "resources");
        let is_set = |field: &str| places.is_written(&join(&path, field));
        let given = if component.upstream.is_some() { &for_upstreams } else { &for_guests };
        component.resources = choose(&component.resources, given, is_set);
        if app.spec.job.is_some() {
            component.resources = task_resources(&component.resources);
        }
        let memory = (!is_set("memory")).then(|| from(limits.memory));
        let instance_memory = (!is_set("instanceMemory")).then(|| from(limits.instance_memory));
        problems.extend(memory_conflict(&path, &component.resources, memory, instance_memory));
    }
    problems.into_result(())
}

/// `own` where the manifest sets it, and `given` where it does not.
fn choose(own: &Resources, given: &Resources, is_set: impl Fn(&str) -> bool) -> Resources {
    let path = |name: &str| match name {
        "queueLength" => "queue.length".to_owned(),
        "queueWait" => "queue.wait".to_owned(),
        other => other.to_owned(),
    };
    let own = fields(own).into_iter().filter(|(name, _)| is_set(&path(name)));
    parse(fields(given).into_iter().chain(own).collect())
}

impl Limits {
    /// The resources of a component that sets none itself.
    pub fn resources(&self) -> Resources {
        parse(fields(&Resources::default()).into_iter().chain(fields(self)).collect())
    }
}

/// The members of `resources` by their names in the canonical form.
pub(super) fn fields(resources: &impl Serialize) -> Map<String, Json> {
    match json!(resources) {
        Json::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// The misfits of `app` that hang on nothing but its own manifest.
pub(super) fn explicit_conflicts(app: &App, places: &Places) -> Vec<Finding> {
    let of = |name: &str, resources: &Resources| {
        let path = component_path(name, "resources");
        let are_set = ["memory", "instanceMemory"].iter().all(|field| places.is_written(&join(&path, field)));
        are_set.then(|| memory_conflict(&path, resources, None, None)).flatten()
    };
    let found = app.spec.components.iter().filter_map(|(name, component)| of(name.as_str(), &component.resources));
    found.map(|problem| Finding { problem, mark: Mark::Value }).collect()
}

/// What is wrong when one sandbox may have more memory than all of an instance together. For a number that does not stand at `path`, words say where it comes
/// from.
pub(super) fn memory_conflict(
    path: &str,
    resources: &Resources,
    memory_from: Option<String>,
    instance_memory_from: Option<String>,
) -> Option<Problem> {
    let Resources { memory, instance_memory, .. } = *resources;
    if let Some(reserve) = resources.reserve.filter(|reserve| *reserve > instance_memory) {
        let problem = Problem::new(Code::E0106, format!("`reserve` is {reserve}, and an instance may use only {instance_memory}"));
        return Some(problem.at(join(path, "reserve")).help(format!("lower it, or write   instanceMemory: {reserve}")));
    }
    // A value that is out of range by itself is reported as such.
    let is_out_of_range = instance_memory < SANDBOX_MEMORY_MIN || memory > SANDBOX_MEMORY_MAX;
    if (SANDBOX_MEMORY_MIN..=instance_memory).contains(&memory) || is_out_of_range {
        return None;
    }
    let wrong = |field: &str, value: Bytes| {
        let path = join(path, field);
        Problem::new(Code::E0106, format!("{} is {value}", object(&path))).at(path)
    };
    Some(match (memory_from, instance_memory_from) {
        (Some(from), None) => {
            let help = format!("one sandbox has {memory} {from}: set at least that amount, or also lower `memory`");
            wrong("instanceMemory", instance_memory).help(help)
        }
        (_, from) => {
            let from = from.filter(|_| memory > instance_memory);
            let mended = from.map_or_else(String::new, |from| format!(" {from}: also raise `instanceMemory`"));
            let range = format!("one sandbox may have {SANDBOX_MEMORY_MIN} to {instance_memory}");
            wrong("memory", memory).help(format!("{range}, which is the memory limit of its instance{mended}"))
        }
    })
}

impl Check {
    /// Whether each of the `resources` at `path` is in its range.
    pub(super) fn resources(&mut self, path: &str, resources: &Resources) {
        let mut outside = |field: &str, value: String, is_inside: bool, range: String| {
            self.outside(join(path, field), value, is_inside, range);
        };
        let (least, most) = (SANDBOX_MEMORY_MIN, INSTANCE_MEMORY_MAX);
        let memory = resources.instance_memory;
        outside("instanceMemory", memory.to_string(), (least..=most).contains(&memory), format!("{least} to {most}"));
        let most = format!("at most {SANDBOX_MEMORY_MAX}, the address space of a guest");
        outside("memory", resources.memory.to_string(), resources.memory <= SANDBOX_MEMORY_MAX, most);
        outside("cpu", resources.cpu.to_string(), (CpuMillis(1)..=CPU_MAX).contains(&resources.cpu), format!("1m to {CPU_MAX}"));
        for (field, time) in [("timeout", resources.timeout), ("cpuTime", resources.cpu_time)] {
            outside(field, time.to_string(), (Millis(1)..=TIMEOUT_MAX).contains(&time), format!("1ms to {TIMEOUT_MAX}"));
        }
        let wait = resources.queue_wait;
        outside("queue.wait", wait.to_string(), wait <= TIMEOUT_MAX, format!("at most {TIMEOUT_MAX}"));
        let (in_flight, length) = (resources.max_in_flight, resources.queue_length);
        outside("maxInFlight", in_flight.to_string(), (1..=COUNT_MAX).contains(&in_flight), format!("1 to {COUNT_MAX}"));
        outside("queue.length", length.to_string(), length <= COUNT_MAX, format!("at most {COUNT_MAX}"));
    }
}
