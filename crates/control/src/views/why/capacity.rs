//! The limit behind requests that wait: how many instances a component may have, and how many requests each one takes.

use std::collections::BTreeMap;

use api::v1::{WhyAnswer, WhyState, WhyStep};
use model::{frozen::ScaleV1, id::ComponentId};
use scheduler::autoscaler::LoadTotals;

use super::{WhySubject, step};
use crate::views::state_view::StateView;

/// Adds a step for each component of `subject` whose requests wait now.
pub fn add_waiting_requests(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject, loads: &BTreeMap<ComponentId, LoadTotals>) {
    let Some(record) = view.state.app(&subject.app) else { return };
    let Some(app) = record.serving.and_then(|serving| view.apps.get(view.state.revision(&record.id, serving)?)) else { return };
    for (name, component) in app.spec.components.iter().filter(|(name, _)| subject.component.as_ref().is_none_or(|asked| asked == *name)) {
        let id = record.id.component(name.clone());
        // Without a request in flight they wait for a first instance, which other steps explain.
        if let Some(load) = loads.get(&id).filter(|load| load.waiting > 0.0 && load.in_flight_1s > 0.0) {
            let scale = record.scale.get(name).map(|scale| (scale, record.replicas.get(name).copied().unwrap_or_default()));
            let limit = component.resources.max_in_flight;
            answer.steps.push(if component.volume.is_some() { volume_step(&id, load) } else { waiting_step(&id, scale, limit, load) });
        }
    }
}

/// Adds a step for each component of `subject` whose instances have used memory lately.
pub fn add_memory(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject, peaks: &BTreeMap<ComponentId, u64>) {
    let Some(revision) = view.state.app(&subject.app).and_then(|app| view.state.revision(&app.id, app.serving?)) else { return };
    for (id, peak) in peaks.iter().filter(|(id, _)| subject.component.as_ref().is_none_or(|asked| *asked == id.component)) {
        let running = view.state.placements_of(&id.app).filter(|one| one.should_run() && one.revision == revision.number);
        let booked = running.filter(|one| one.instance.component == *id).map(|one| one.memory_bytes).min();
        let Some((spec, booked)) = revision.component(id.component.as_str()).zip(booked) else { continue };
        let [used, booked, limit] = [*peak, booked, spec.instance_memory_bytes].map(|bytes| format!("{}Mi", bytes.div_ceil(1 << 20)));
        answer.steps.push(step(
            "memory",
            WhyState::Passes,
            format!("an instance of {id} uses up to {used}, reserves {booked} and may use {limit}"),
        ));
    }
}

/// The usual remedies are refused for a component with a Volume.
fn volume_step(id: &ComponentId, load: &LoadTotals) -> WhyStep {
    let requests = if load.waiting > 1.0 { "requests wait" } else { "request waits" };
    let text = format!("{} {requests} for {id}, which has one sandbox because of its Volume", load.waiting);
    let help = "move long requests to a Job or another component; for more instances, move the data to PostgreSQL or a Store".to_owned();
    WhyStep { help: Some(help), ..step("capacity", WhyState::Warns, text) }
}

fn waiting_step(id: &ComponentId, scale: Option<(&ScaleV1, u32)>, max_in_flight: u32, load: &LoadTotals) -> WhyStep {
    let requests = if load.waiting > 1.0 { "requests wait" } else { "request waits" };
    if load.is_cpu_bound {
        let text = format!("{} {requests} for {id}: its nodes have no CPU left, so more instances on them would not help", load.waiting);
        let help = format!("add a worker, and let `scale` and `placement` of component `{}` allow an instance there", id.component);
        return WhyStep { help: Some(help), ..step("capacity", WhyState::Warns, text) };
    }
    let (limit, larger) = match load.capacity {
        Some(capacity) => {
            (format!("the sandboxes or the memory of an instance allow {capacity}"), "`reuse.sandboxes` or `resources.instanceMemory`")
        }
        None => (format!("`resources.maxInFlight` allows an instance {max_in_flight}"), "`resources.maxInFlight`"),
    };
    let (size, more) = match scale {
        Some((ScaleV1::Auto { max, .. }, size)) if size < *max => ("the autoscaler adds instances where there is capacity", String::new()),
        Some((ScaleV1::Auto { .. }, _)) => ("`scale.max` allows no more instances", "raise `scale.max`, or ".to_owned()),
        Some((ScaleV1::Fixed { .. }, _)) => ("the number of instances is fixed", "raise `scale.replicas`, or ".to_owned()),
        Some((ScaleV1::PerNode, _)) | None => {
            ("it has one instance on every node", "give it a `scale` with `min` and `max`, or ".to_owned())
        }
    };
    let text = format!("{} {requests} for {id}: {limit} at once, and {size}", load.waiting);
    WhyStep { help: Some(format!("{more}raise {larger} of component `{}`", id.component)), ..step("capacity", WhyState::Warns, text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_cpus_when_they_are_the_limit() {
        let load = LoadTotals { waiting: 8.0, is_cpu_bound: true, ..LoadTotals::default() };
        let step = waiting_step(&"shop/web".parse().expect("an id"), None, 100, &load);
        assert_eq!(step.text, "8 requests wait for shop/web: its nodes have no CPU left, so more instances on them would not help");
    }

    #[test]
    fn names_the_limit_of_an_instance_and_that_of_the_scale() {
        let check = |scale: Option<(&ScaleV1, u32)>, capacity: Option<u32>, text: &str, help: &str| {
            let load = LoadTotals { waiting: 8.0, capacity, ..LoadTotals::default() };
            let step = waiting_step(&"shop/web".parse().expect("an id"), scale, 100, &load);
            assert_eq!(
                (step.text, step.help),
                (format!("8 requests wait for shop/web: {text}"), Some(format!("{help} of component `web`")))
            );
        };
        let auto = ScaleV1::Auto { min: 1, max: 4, slots: 70, down_millis: 1, idle_millis: 1 };
        check(
            Some((&auto, 4)),
            Some(2),
            "the sandboxes or the memory of an instance allow 2 at once, and `scale.max` allows no more instances",
            "raise `scale.max`, or raise `reuse.sandboxes` or `resources.instanceMemory`",
        );
        check(
            Some((&ScaleV1::Fixed { instances: 2 }, 2)),
            None,
            "`resources.maxInFlight` allows an instance 100 at once, and the number of instances is fixed",
            "raise `scale.replicas`, or raise `resources.maxInFlight`",
        );
    }
}
