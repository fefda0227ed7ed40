//! The result of a rollout, evaluated from the cluster state. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::{
    node::Wanted,
    v1::{AppView, ComponentStatus, Condition, InstancePhase, InstanceView, ReleaseStage, RolloutPhase, WaitCause, Waiting},
};
use model::{
    id::{AppId, InstanceId, Name, RevisionNumber},
    scale::Scale,
};

use crate::{
    failure::Exit,
    output::{
        age,
        pending::{self, unplaced, wait_text},
        release, views,
    },
};

/// Around the node name in the reason of a server that reports no cause.
const SILENT_NODE_WAITS: (&str, &str) = ("waits for ", ", which does not report");

/// The reason of a deletion that waits for a silent node.
const NODE_SILENT: &str = "NodeSilent";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All desired instances are ready and receive the traffic.
    Done {
        ready: u32,
        /// Silent nodes. They get the revision when they report again.
        silent: Vec<String>,
        /// What the instances on nodes with a fault wait for.
        blocked: Vec<Waiting>,
        /// Components that are scaled to 0.
        stopped: Vec<Name>,
    },
    /// The watch has ended, as the server says it.
    Stable { message: String },
    /// The release stands before the switch: it waits for a person, or is at the step that the command waited for.
    Held { position: String },
    /// The gate or an abort ended the release.
    RolledBack { reason: String, serving: Option<RevisionNumber> },
    /// The revision cannot run; the previous one, if any, still serves.
    Failed {
        /// An error code such as `E0301`.
        code: Option<String>,
        reason: String,
        /// The revision that serves instead.
        serving: Option<RevisionNumber>,
    },
    /// Instances wait for capacity and nothing else is in progress.
    CannotPlace { waits: Vec<Waiting> },
    /// Another revision was requested in the meantime.
    Replaced {
        /// The new revision.
        by: RevisionNumber,
    },
    /// The app was deleted in the meantime.
    Deleted,
    /// The timeout expired; the cluster continues the rollout.
    TimedOut { missing: String },
}

/// Evaluates the rollout of `revision` without the stages of its release; none while it is in progress.
pub fn evaluate(app: &AppView, revision: RevisionNumber) -> Option<Verdict> {
    let status = &app.status;
    if status.deleting {
        return Some(Verdict::Deleted);
    }
    if status.wanted != revision {
        return Some(Verdict::Replaced { by: status.wanted });
    }
    let desired = || status.instances.iter().filter(|instance| instance.revision == revision && instance.wanted == Wanted::Run);
    let failed = desired().find(|instance| instance.phase == InstancePhase::Failed);
    let blocking = || unplaced(app).filter(|wait| !has_enough_instances(app, &wait.instance.component.component));
    let serving = status.serving.filter(|serving| *serving == revision || !is_down(app, *serving));
    match status.rollout.phase {
        RolloutPhase::Failed => {
            Some(Verdict::Failed { code: status.rollout.code.clone(), reason: status.rollout.message.clone(), serving })
        }
        RolloutPhase::Done if failed.is_some() => failed.map(|instance| instance_failure(instance, serving)),
        _ if status.instances.iter().any(is_in_progress) && blocking().next().is_some() => None,
        // A failure takes precedence over instances that wait for capacity. The server reports it shortly, unless it
        // retries.
        RolloutPhase::Progressing if failed.is_some() => failed.map(|instance| instance_failure(instance, serving)),
        _ if blocking().next().is_some() => Some(Verdict::CannotPlace { waits: blocking().collect() }),
        RolloutPhase::Progressing => None,
        RolloutPhase::Done => {
            let silences = instances_on_silent_nodes(app);
            let excused =
                |component: &ComponentStatus| silences.keys().filter(|instance| instance.component.component == component.name).count();
            let lacking = |component: &ComponentStatus| component.wanted.saturating_sub(component.ready) as usize;
            let has_no_room = |name: &Name| unplaced(app).any(|wait| wait.instance.component.component == *name);
            let is_complete = |component: &ComponentStatus| lacking(component) <= excused(component) || has_no_room(&component.name);
            let complete = status.components.iter().all(is_complete);
            let wanted = status.components.iter().any(|component| component.wanted > 0);
            let ready: u32 = status.components.iter().map(|component| component.ready).sum();
            // Every gateway must route to the new revision before it is reported as done. Without a ready instance this
            // cannot be confirmed.
            (complete && status.routed && (ready > 0 || !wanted)).then(|| {
                let is_blocked = |wait: &&Waiting| wait.is_on_faulty_node();
                let blocked: Vec<Waiting> = status.waits.iter().filter(is_blocked).cloned().collect();
                let silent = silences.into_values().filter(|node| blocked.iter().all(|wait| wait.node.as_deref() != Some(node)));
                let silent: BTreeSet<_> = silent.map(str::to_owned).collect();
                let stopped = status.components.iter().filter(|component| component.wanted == 0);
                let stopped = stopped.map(|component| component.name.clone()).collect();
                Verdict::Done { ready, silent: silent.into_iter().collect(), blocked, stopped }
            })
        }
    }
}

/// Evaluates the fixed sizes of `serving`, beside a revision that has failed.
pub fn evaluate_size(app: &AppView, serving: RevisionNumber) -> Option<Verdict> {
    let own = || app.status.instances.iter().filter(|one| one.revision == serving && one.wanted == Wanted::Run && !one.is_on_silent_node());
    if let Some(failed) = own().find(|one| one.phase == InstancePhase::Failed) {
        return Some(instance_failure(failed, Some(serving)));
    }
    // The write of a scale has the first plan with it, so each instance is placed or waits.
    own().all(|one| one.phase == InstancePhase::Ready).then(|| match unplaced(app).collect::<Vec<_>>() {
        waits if waits.is_empty() => {
            Verdict::Done { ready: own().count() as u32, silent: Vec::new(), blocked: Vec::new(), stopped: Vec::new() }
        }
        waits => Verdict::CannotPlace { waits },
    })
}

/// Whether an autoscaled component has its minimum, and as many ready instances as the serving revision. The rollout
/// does not wait for further ones that its load asks for and that have no room.
fn has_enough_instances(app: &AppView, component: &Name) -> bool {
    let Some(Scale::Auto(scale)) = app.scale.get(component) else { return false };
    let ready = |revision: Option<RevisionNumber>| {
        let of_it =
            app.status.instances.iter().filter(|one| Some(one.revision) == revision && one.instance.component.component == *component);
        of_it.filter(|one| one.wanted == Wanted::Run && one.phase == InstancePhase::Ready).count()
    };
    ready(Some(app.status.wanted)) >= ready(app.status.serving).max(scale.min.max(1) as usize)
}

/// Instances on silent nodes, with the node. The rollout does not wait for them, but it waits for nodes that have not
/// reported yet.
fn instances_on_silent_nodes(app: &AppView) -> BTreeMap<&InstanceId, &str> {
    let (before, behind) = SILENT_NODE_WAITS;
    let waits = app.status.waits.iter();
    let waits = waits.filter_map(move |wait| match (wait.cause, &wait.node) {
        (Some(WaitCause::SilentNode), Some(node)) => Some((&wait.instance, node.as_str())),
        (Some(_), _) => None,
        (None, _) => Some((&wait.instance, wait.reason.strip_prefix(before)?.strip_suffix(behind)?)),
    });
    let of_silent = |instance: &&InstanceView| {
        let is_desired = instance.wanted == Wanted::Run && instance.revision == app.status.wanted;
        is_desired && instance.is_on_silent_node()
    };
    let instances = app.status.instances.iter().filter(of_silent).map(|instance| (&instance.instance, instance.node.as_str()));
    waits.chain(instances).collect()
}

/// Whether `revision` needs instances and none of them works. A first revision has the routes even if it never starts.
fn is_down(app: &AppView, revision: RevisionNumber) -> bool {
    let mut own = app.status.instances.iter().filter(|instance| instance.revision == revision && instance.wanted == Wanted::Run).peekable();
    own.peek().is_some() && own.all(|instance| !matches!(instance.phase, InstancePhase::Ready | InstancePhase::Unknown))
}

fn instance_failure(instance: &InstanceView, serving: Option<RevisionNumber>) -> Verdict {
    Verdict::Failed { code: instance.code.clone(), reason: format!("{}: {}", instance.instance, instance.message), serving }
}

/// The number of instances of `component`, for the end of `shoal scale`.
pub fn scaled_size(app: &AppView, component: &Name) -> String {
    let id = app.id().component(component.clone());
    let found = app.status.components.iter().find(|status| status.name == *component);
    match found.filter(|component| component.wanted > 0) {
        // Only the serving revision has it.
        None if found.is_none() => {
            let own = app.status.instances.iter().filter(|one| one.instance.component == id && one.wanted == Wanted::Run);
            format!("{id} has instances ready: {}", own.filter(|one| one.phase == InstancePhase::Ready).count())
        }
        None => format!("{id} is scaled to 0"),
        // The counts of a component are those of the desired revision only.
        Some(status) if app.status.serving.is_some_and(|serving| serving != app.status.wanted) => {
            format!("{id} has instances ready: {}", views::component_ready_count(app, status))
        }
        Some(ComponentStatus { ready: 1, wanted: 1, .. }) => format!("{id} has 1 instance ready"),
        Some(ComponentStatus { ready, wanted, .. }) if ready >= wanted => format!("{id} has {ready} instances ready"),
        Some(ComponentStatus { ready, wanted, .. }) => format!("{id} has {ready} of {wanted} instances ready"),
    }
}

/// What is missing when the timeout expires.
pub fn pending_summary(app: &AppView) -> String {
    let status = &app.status;
    let short = status.components.iter().filter(|component| component.ready < component.wanted);
    let mut parts: Vec<String> =
        short.map(|component| format!("{} has {} of {} instances ready", component.name, component.ready, component.wanted)).collect();
    parts.extend(unplaced(app).map(wait_text));
    let unknown = status.instances.iter().filter(|instance| instance.phase == InstancePhase::Unknown);
    parts.extend(unknown.map(|instance| format!("{} on {}: {}", instance.instance, instance.node, instance.message)));
    if parts.is_empty() && status.rollout.phase == RolloutPhase::Done && !status.routed {
        parts.push("a gateway or a topic does not route to the new revision yet".to_owned());
    }
    if parts.is_empty() {
        parts.extend(release::in_stage(status, ReleaseStage::Watch).map(|release| release.message.clone()));
    }
    if parts.is_empty() {
        parts.push(if status.rollout.message.is_empty() { "the rollout has not ended".to_owned() } else { status.rollout.message.clone() });
    }
    parts.join("; ")
}

/// Why the app still exists.
pub fn deletion_message(app: &AppView) -> String {
    deletion_condition(&app.status.conditions).map_or_else(|| "no deletion was requested".to_owned(), |deletion| deletion.message.clone())
}

/// The message of a deletion that waits for a silent node.
pub fn stuck_deletion(conditions: &[Condition]) -> Option<&str> {
    deletion_condition(conditions).filter(|deletion| deletion.reason == NODE_SILENT).map(|deletion| deletion.message.as_str())
}

fn deletion_condition(conditions: &[Condition]) -> Option<&Condition> {
    conditions.iter().find(|condition| condition.kind == "Deleting")
}

impl Verdict {
    pub fn exit(&self) -> Exit {
        match self {
            Self::Done { .. } | Self::Stable { .. } | Self::Held { .. } => Exit::Done,
            Self::RolledBack { .. } => Exit::RolledBack,
            Self::Failed { .. } => Exit::Failed,
            Self::CannotPlace { .. } => Exit::CannotPlace,
            Self::Replaced { .. } | Self::Deleted => Exit::Conflict,
            Self::TimedOut { .. } => Exit::TimedOut,
        }
    }

    /// The final line of a command.
    pub fn sentence(&self, app: &AppId, revision: RevisionNumber, took: Duration) -> String {
        let took = age::brief(took);
        match self {
            Self::Done { ready: 0, .. } => format!("{app} {revision} is done: all its components are scaled to 0"),
            Self::Done { ready, silent, blocked, stopped } => {
                let plural = if *ready == 1 { "instance" } else { "instances" };
                let without: String = stopped.iter().map(|component| format!("; {component} is scaled to 0")).collect();
                let later = match silent.as_slice() {
                    [] => String::new(),
                    [one] => format!("; {one} does not report and gets the revision when it reconnects"),
                    several => format!("; {} do not report and get the revision when they reconnect", several.join(", ")),
                };
                let blocked = blocked.first().map(|wait| format!("; {}", wait.sentence())).unwrap_or_default();
                format!("{app} {revision} is done: {ready} {plural} ready in {took}{without}{later}{blocked}")
            }
            Self::Stable { message } => format!("{app} {message}"),
            Self::Held { position } => format!("{app} {revision} {position}"),
            Self::RolledBack { reason, serving } => {
                let instead = serving.map(|old| format!("; {old} serves")).unwrap_or_default();
                format!("{app} {revision} was rolled back: {}{instead}", reason.lines().next().unwrap_or_default())
            }
            Self::Failed { code, reason, serving } => {
                let code = code.as_ref().map(|code| format!(" [{code}]")).unwrap_or_default();
                let instead = match serving {
                    Some(old) if *old != revision => format!("; {old} keeps serving"),
                    Some(_) => String::new(),
                    None => "; no revision is serving".to_owned(),
                };
                format!("{app} {revision} failed{code}: {}{instead}", reason.lines().next().unwrap_or_default())
            }
            Self::CannotPlace { waits } => {
                let first = waits.first().map(Waiting::sentence).unwrap_or_default();
                let others: u32 = waits.iter().skip(1).map(pending::instance_count).sum();
                let more = if others > 0 { format!(" (and {others} more)") } else { String::new() };
                format!("{app} {revision} cannot be placed: {first}{more}")
            }
            Self::Replaced { by } => format!("{app} {revision} was replaced by {by} before it was done"),
            Self::Deleted => format!("{app} was deleted before {revision} was done"),
            Self::TimedOut { missing } => format!("{app} {revision} is not done after {took}: {missing}; the cluster keeps working on it"),
        }
    }
}

fn is_in_progress(instance: &InstanceView) -> bool {
    let is_final = matches!(instance.phase, InstancePhase::Ready | InstancePhase::Stopped | InstancePhase::Failed);
    let is_leaving = instance.wanted == Wanted::Stop && instance.phase != InstancePhase::Stopped;
    !is_final || is_leaving
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    fn check(status: serde_json::Value, expected: Expect) {
        let app = samples::app("hello", status);
        let text = evaluate(&app, RevisionNumber(2)).map_or_else(
            || format!("on its way: {}\n", pending_summary(&app)),
            |verdict| {
                format!("{} {}\n", verdict.exit() as u8, verdict.sentence(&app.id(), RevisionNumber(2), Duration::from_millis(1_234)))
            },
        );
        expected.assert_eq(&text);
    }

    #[test]
    fn instances_that_only_the_load_asks_for_do_not_hold_a_rollout() {
        let exit = |min: u32, status: serde_json::Value| {
            let mut app = samples::app("hello", status);
            let waits =
                json!([{"instance": "hello/web.3", "reason": "waits for memory: no node has 1Gi", "cause": "memory", "missing": 3}]);
            app.status.waits = serde_json::from_value(waits).expect("waits");
            app.status.components[0].wanted = 5;
            app.scale.insert("web".parse().expect("a name"), Scale::Auto(model::scale::AutoScale { min, ..Default::default() }));
            evaluate(&app, RevisionNumber(2)).map(|verdict| verdict.exit() as u8)
        };
        let before_switch = |old: u32| {
            let old = (1..=old).map(|number| samples::instance(&format!("hello/web.{number}"), 1, "ready"));
            let instances: Vec<_> = old.chain([samples::instance("hello/web.1", 2, "ready")]).collect();
            json!({"serving": 1, "rollout": {"phase": "progressing", "message": ""}, "instances": instances})
        };
        assert_eq!([exit(2, json!({})), exit(3, json!({}))], [Some(0), Some(5)]);
        assert_eq!([exit(1, before_switch(1)), exit(1, before_switch(2))], [None, Some(5)]);
    }

    #[test]
    fn done_when_every_instance_is_ready() {
        check(
            json!({"rollout": {"phase": "done", "message": ""}}),
            expect![[r#"
            0 hello r2 is done: 2 instances ready in 1.2s
        "#]],
        );
        check(
            json!({"components": [samples::component("web", 2, 1)]}),
            expect![[r#"
            on its way: web has 1 of 2 instances ready
        "#]],
        );
        check(
            json!({"components": [samples::component("web", 3, 2)],
                   "waits": [{"instance": "hello/web.3", "reason": "waits for node-c, which does not report"}]}),
            expect![[r#"
            0 hello r2 is done: 2 instances ready in 1.2s; node-c does not report and gets the revision when it reconnects
        "#]],
        );
        let unknown = |message: &str| {
            let mut instance = samples::instance("hello/web.2", 2, "unknown");
            instance["message"] = json!(message);
            instance["cause"] = json!(message.contains("silent").then_some("silentNode"));
            json!({"components": [samples::component("web", 2, 1)], "instances": [samples::instance("hello/web.1", 2, "ready"), instance]})
        };
        check(
            unknown("its node is silent, but it may still serve requests"),
            expect![[r#"
            0 hello r2 is done: 1 instance ready in 1.2s; one does not report and gets the revision when it reconnects
        "#]],
        );
        check(
            unknown("its node has not reported to this server yet"),
            expect![[r#"
            on its way: web has 1 of 2 instances ready; hello/web.2 on one: its node has not reported to this server yet
        "#]],
        );
        let mut silent = unknown("its node is silent, but it may still serve requests");
        silent["components"] = json!([samples::component("web", 1, 0)]);
        silent["instances"].as_array_mut().expect("two").remove(0);
        check(
            silent,
            expect![[r#"
            on its way: web has 0 of 1 instances ready; hello/web.2 on one: its node is silent, but it may still serve requests
        "#]],
        );
        check(
            json!({"routed": false}),
            expect![[r#"
            on its way: a gateway or a topic does not route to the new revision yet
        "#]],
        );
        check(
            json!({"rollout": {"phase": "progressing", "message": "compiling"}}),
            expect![[r#"
            on its way: compiling
        "#]],
        );
    }

    #[test]
    fn names_components_scaled_to_0() {
        check(
            json!({"components": [samples::component("api", 0, 0), samples::component("web", 2, 2)]}),
            expect![[r#"
            0 hello r2 is done: 2 instances ready in 1.2s; api is scaled to 0
        "#]],
        );
        check(
            json!({"components": [samples::component("web", 0, 0)], "instances": []}),
            expect![[r#"
            0 hello r2 is done: all its components are scaled to 0
        "#]],
        );
    }

    #[test]
    fn describes_scaled_component() {
        let line = |serving: u64, wanted: u32, ready: u32| {
            let components = [samples::component("api", 2, 2), samples::component("web", wanted, ready)];
            scaled_size(&samples::app("hello", json!({"serving": serving, "components": components})), &"web".parse().expect("a name"))
        };
        assert_eq!(line(2, 0, 0), "hello/web is scaled to 0");
        assert_eq!(line(2, 1, 1), "hello/web has 1 instance ready");
        assert_eq!(line(2, 5, 5), "hello/web has 5 instances ready");
        assert_eq!(line(2, 5, 3), "hello/web has 3 of 5 instances ready");
        assert_eq!(line(1, 5, 0), "hello/web has instances ready: 0/5 of r2; r1 serves with 0/0");
    }

    #[test]
    fn failure_states_reason_and_serving_revision() {
        let rollout = json!({"phase": "failed", "code": "E0301", "message": "hello/web: compile failed\nmore"});
        check(
            json!({"rollout": rollout, "serving": 1}),
            expect![[r#"
            8 hello r2 failed [E0301]: hello/web: compile failed; r1 keeps serving
        "#]],
        );
        check(
            json!({"rollout": rollout, "serving": 1, "instances": [samples::instance("hello/web.1", 1, "failed")]}),
            expect![[r#"
            8 hello r2 failed [E0301]: hello/web: compile failed; no revision is serving
        "#]],
        );
        check(
            json!({"rollout": rollout, "serving": null}),
            expect![[r#"
            8 hello r2 failed [E0301]: hello/web: compile failed; no revision is serving
        "#]],
        );
    }

    #[test]
    fn failed_added_instance_fails_a_finished_rollout() {
        let mut instance = samples::instance("hello/web.2", 2, "failed");
        instance["code"] = json!("E0303");
        instance["message"] = json!("the probe trapped");
        check(
            json!({"instances": [samples::instance("hello/web.1", 2, "ready"), instance]}),
            expect![[r#"
            8 hello r2 failed [E0303]: hello/web.2: the probe trapped
        "#]],
        );
    }

    #[test]
    fn failed_instance_does_not_wait_for_capacity() {
        let mut failed = samples::instance("hello/web.1", 2, "failed");
        failed["code"] = json!("E0309");
        failed["message"] = json!("the sandbox did not start");
        let waits = json!([{"instance": "hello/web.1", "reason": "failed: E0309 the sandbox did not start"}]);
        let progressing = json!({"phase": "progressing", "message": ""});
        check(
            json!({"rollout": progressing, "serving": 2, "waits": waits, "instances": [failed]}),
            expect![[r#"
            8 hello r2 failed [E0309]: hello/web.1: the sandbox did not start
        "#]],
        );
        check(
            json!({"rollout": progressing, "serving": 1, "waits": waits, "instances": [samples::instance("hello/web.1", 1, "ready"), failed]}),
            expect![[r#"
            8 hello r2 failed [E0309]: hello/web.1: the sandbox did not start; r1 keeps serving
        "#]],
        );
        let waits = json!([{"instance": "hello/web.1", "reason": "failed: E0309 the sandbox did not start"},
                           {"instance": "hello/web.2", "reason": "waits for memory: needs 512Mi"}]);
        check(
            json!({"rollout": progressing, "serving": 2, "waits": waits, "instances": [failed]}),
            expect![[r#"
            8 hello r2 failed [E0309]: hello/web.1: the sandbox did not start
        "#]],
        );
        check(
            json!({"rollout": progressing, "serving": 1, "waits": [waits[0]], "instances": [samples::instance("hello/web.1", 1, "failed")]}),
            expect![[r#"
            on its way: the rollout has not ended
        "#]],
        );
    }

    #[test]
    fn cannot_place_only_when_nothing_progresses() {
        let waits = json!([{"instance": "hello/web.2", "reason": "waits for memory: needs 512Mi, the freest node has 380Mi"}]);
        check(
            json!({"rollout": {"phase": "progressing", "message": ""}, "waits": waits, "instances": [samples::instance("hello/web.1", 2, "compiling")]}),
            expect![[r#"
                on its way: hello/web.2 waits for memory: needs 512Mi, the freest node has 380Mi
            "#]],
        );
        check(
            json!({"rollout": {"phase": "progressing", "message": ""}, "waits": waits, "instances": [samples::instance("hello/web.1", 2, "ready")]}),
            expect![[r#"
                5 hello r2 cannot be placed: hello/web.2 waits for memory: needs 512Mi, the freest node has 380Mi
            "#]],
        );
    }

    #[test]
    fn counts_all_pending_instances() {
        let wait = |instance: &str, missing: u32| {
            let reason = "waits for memory: no node has 1Gi";
            json!({"instance": instance, "reason": reason, "cause": "memory", "missing": missing, "size": 10})
        };
        check(
            json!({"rollout": {"phase": "progressing", "message": ""}, "waits": [wait("hello/api.8", 3), wait("hello/web.6", 5)]}),
            expect![[r#"
                5 hello r2 cannot be placed: 3 of 10 instances of hello/api wait for memory: no node has 1Gi (and 5 more)
            "#]],
        );
    }

    #[test]
    fn reports_replaced_and_deleted_rollouts() {
        check(
            json!({"wanted": 3}),
            expect![[r#"
            9 hello r2 was replaced by r3 before it was done
        "#]],
        );
        check(
            json!({"deleting": true}),
            expect![[r#"
            9 hello was deleted before r2 was done
        "#]],
        );
    }
}
