//! Instances that wait for capacity or a node, as the server reports them. Pure.

use std::borrow::Borrow;

use api::v1::{AppView, InstanceView, WaitCause, Waiting};

use super::sanitize::sanitize;

/// Prefixes of the reasons from a server that reports no cause. The colon distinguishes them from the name of a node.
const CAPACITY_WAIT_PREFIXES: [&str; 3] = ["waits for a node:", "waits for memory:", "waits for a place:"];

/// Instances that wait for capacity. Those of a component that runs once per node are merged, as the server does for
/// the others.
pub fn unplaced(app: &AppView) -> impl Iterator<Item = Waiting> {
    let mut alike: Vec<(&Waiting, u32)> = Vec::new();
    for wait in without_instance(app).filter(|wait| is_capacity_wait(wait)) {
        let key = |wait: &Waiting| (wait.cause, wait.instance.component.clone());
        let is_alike = |(first, _): &&mut (&Waiting, u32)| first.missing.is_none() && key(first) == key(wait);
        let may_join = wait.missing.is_none() && wait.cause.is_some();
        match alike.iter_mut().find(is_alike).filter(|_| may_join) {
            Some((_, count)) => *count += 1,
            None => alike.push((wait, 1)),
        }
    }
    alike.into_iter().map(move |(first, count)| if count == 1 { first.clone() } else { merge_waits(app, first, count) })
}

/// `first` for `count` instances of its component, each on its own node.
fn merge_waits(app: &AppView, first: &Waiting, count: u32) -> Waiting {
    let component = app.status.components.iter().find(|component| component.name == first.instance.component.component);
    let size = component.map_or(count, |component| component.wanted.max(count));
    let nodes = if count == 2 { "node" } else { "nodes" };
    let reason = format!("{}; the same on {} more {nodes}", first.reason, count - 1);
    Waiting { reason, node: None, missing: Some(count), size: Some(size), ..first.clone() }
}

pub fn instance_count(wait: &Waiting) -> u32 {
    wait.missing.unwrap_or(1)
}

/// Waits of instances that do not exist yet. An existing instance shows its own phase.
pub fn without_instance(app: &AppView) -> impl Iterator<Item = &Waiting> {
    let placed = |wait: &Waiting| {
        let same = |instance: &InstanceView| instance.instance == wait.instance && instance.revision == app.status.wanted;
        app.status.instances.iter().any(same)
    };
    app.status.waits.iter().filter(move |wait| !placed(wait))
}

/// Whether it waits for a node, memory, processor time or a slot. A failed or starting instance has its capacity.
fn is_capacity_wait(wait: &Waiting) -> bool {
    if let Some(cause) = wait.cause {
        return matches!(cause, WaitCause::Node | WaitCause::Memory | WaitCause::Cpu | WaitCause::Places);
    }
    CAPACITY_WAIT_PREFIXES.iter().any(|words| wait.reason.starts_with(words))
}

pub fn wait_text(wait: impl Borrow<Waiting>) -> String {
    sanitize(&wait.borrow().sentence()).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn lists_waits_without_instance() {
        let waits = json!([{"instance": "hello/web.1", "reason": "waits for one to prepare it"},
                           {"instance": "hello/web.3", "reason": "waits for node-c, which does not report"}]);
        let app = samples::app("hello", json!({"waits": waits}));
        let found: Vec<String> = without_instance(&app).map(|wait| wait.instance.to_string()).collect();
        assert_eq!(found, ["hello/web.3"]);
    }

    #[test]
    fn merges_waits_with_the_same_cause() {
        let wait = |component: &str, ordinal: u32, cause: &str| {
            let reason = format!("waits for {cause}: node-{ordinal} has too little");
            json!({"instance": format!("hello/{component}.{ordinal}"), "reason": reason, "cause": cause, "node": format!("node-{ordinal}")})
        };
        let mut some = wait("api", 8, "memory");
        some["reason"] = json!("waits for memory: no node has 1Gi");
        (some["missing"], some["size"]) = (json!(3), json!(10));
        let waits = [wait("web", 3, "memory"), wait("web", 4, "memory"), wait("web", 5, "places"), wait("web", 6, "memory"), some];
        let app = samples::app("hello", json!({"components": [samples::component("web", 6, 2)], "waits": waits}));
        let found: Vec<_> = unplaced(&app).map(|wait| (instance_count(&wait), wait_text(wait))).collect();
        let expected = [
            (3, "3 of 6 instances of hello/web wait for memory: node-3 has too little; the same on 2 more nodes"),
            (1, "hello/web.5 waits for places: node-5 has too little"),
            (3, "3 of 10 instances of hello/api wait for memory: no node has 1Gi"),
        ];
        assert_eq!(found, expected.map(|(count, words)| (count, words.to_owned())));
    }
}
