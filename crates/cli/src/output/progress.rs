//! The changes between two states of an app, one line each. Pure.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    node::Wanted,
    v1::{AppView, InstancePhase, InstanceView, ReleaseStage},
};
use inspect::estimate;
use model::id::{Name, RevisionNumber, Timestamp};

use super::{
    pending, release,
    style::Style,
    views::{bytes, phase_word},
};

/// More changed instances are summarized by phase.
const INSTANCES_SHOWN_MAX: usize = 12;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressLine {
    pub style: Style,
    pub text: String,
}

/// The changes from `before`, or from nothing, to `now` during the rollout of `revision`.
pub fn lines(before: Option<&AppView>, now: &AppView, revision: RevisionNumber) -> Vec<ProgressLine> {
    let mut lines = Vec::new();
    // New instances first, then the switch of the traffic, then the old instances.
    let (new, old): (Vec<_>, Vec<_>) = now.status.instances.iter().partition(|instance| instance.revision == revision);
    let moved = before.filter(|before| before.status.serving != now.status.serving).and(now.status.serving);
    let style = if moved == Some(revision) { Style::Success } else { Style::Warning };
    let traffic = moved.map(|serving| ProgressLine { style, text: format!("{} traffic goes to {serving}", now.id()) });
    let news = |instance: &InstanceView| {
        let earlier = before.and_then(|app| app.status.instances.iter().find(|other| other.placement == instance.placement));
        let has_begun = instance.compiling.is_some() && earlier.is_some_and(|earlier| earlier.compiling.is_none());
        let is_news = has_begun || earlier.map(|earlier| (earlier.phase, &earlier.message)) != Some((instance.phase, &instance.message));
        is_news && (instance.revision == revision || earlier.is_some())
    };
    lines.extend(instance_lines(new.into_iter().filter(|instance| news(instance)).collect()));
    lines.extend(traffic);
    lines.extend(instance_lines(old.into_iter().filter(|instance| news(instance)).collect()));
    let placed: BTreeSet<_> = now.status.instances.iter().map(|instance| instance.placement).collect();
    // The standby leaves the list without stopping.
    let standby = release::in_stage(&now.status, ReleaseStage::Watch).map(|release| release.previous);
    let earlier = before.iter().flat_map(|app| &app.status.instances).filter(|one| Some(one.revision) != standby);
    let gone: Vec<_> = earlier.filter(|one| one.phase != InstancePhase::Stopped && !placed.contains(&one.placement)).collect();
    if gone.len() > INSTANCES_SHOWN_MAX {
        lines.push(ProgressLine { style: Style::Dim, text: format!("{} instances stopped", gone.len()) });
    } else {
        let line = |gone: &&InstanceView| ProgressLine { style: Style::Dim, text: format!("{} {} stopped", gone.instance, gone.revision) };
        lines.extend(gone.iter().map(line));
    }
    let earlier: Vec<_> = before.into_iter().flat_map(pending::unplaced).collect();
    let waits = pending::unplaced(now).filter(|wait| !earlier.contains(wait));
    lines.extend(waits.map(|wait| ProgressLine { style: Style::Warning, text: pending::wait_text(wait) }));
    lines
}

pub fn phase_style(phase: InstancePhase) -> Style {
    match phase {
        InstancePhase::Ready => Style::Success,
        InstancePhase::Failed | InstancePhase::Unknown => Style::Error,
        InstancePhase::Stopped | InstancePhase::Draining => Style::Dim,
        InstancePhase::Assigned | InstancePhase::Fetching | InstancePhase::Compiling | InstancePhase::Starting => Style::Warning,
    }
}

/// A compilation that takes this many times the estimate lacks processor time.
const SLOW_COMPILE_FACTOR: u128 = 8;

/// One part per component for the live line: `compiling web: 6 s (13.4Mi)`.
pub fn compiling(app: &AppView, now: Timestamp) -> Vec<String> {
    let mut parts: BTreeMap<&Name, String> = BTreeMap::new();
    for instance in &app.status.instances {
        if let Some(compiling) = &instance.compiling {
            let name = &instance.instance.component.component;
            let millis = now.millis_since(compiling.since.0);
            let size = compiling.bytes.map(|size| format!(" ({})", bytes(size))).unwrap_or_default();
            let is_late =
                compiling.bytes.is_some_and(|size| u128::from(millis) > SLOW_COMPILE_FACTOR * estimate::compile_time(size).as_millis());
            let why = if is_late { ", waiting for CPU time" } else { "" };
            parts.entry(name).or_insert_with(|| format!("compiling {name}: {} s{size}{why}", millis / 1_000));
        }
    }
    parts.into_values().collect()
}

/// One line per instance, or the number of instances per phase.
fn instance_lines(changed: Vec<&InstanceView>) -> Vec<ProgressLine> {
    if changed.len() <= INSTANCES_SHOWN_MAX {
        return changed.into_iter().map(instance_line).collect();
    }
    let mut phases: BTreeMap<(RevisionNumber, &str), (Style, usize)> = BTreeMap::new();
    for instance in changed {
        phases.entry((instance.revision, phase_word(instance.phase))).or_insert((phase_style(instance.phase), 0)).1 += 1;
    }
    let line = |((revision, phase), (style, count))| ProgressLine { style, text: format!("{count} instances of {revision} are {phase}") };
    phases.into_iter().map(line).collect()
}

fn instance_line(instance: &InstanceView) -> ProgressLine {
    let code = instance.code.as_ref().map(|code| format!(" [{code}]")).unwrap_or_default();
    let size = instance.compiling.and_then(|compiling| compiling.bytes);
    let message = match size {
        Some(size) if instance.message.is_empty() => format!(": {}, {}", bytes(size), estimate::compile_time_text(size)),
        _ if instance.message.is_empty() => String::new(),
        _ => format!(": {}", instance.message),
    };
    let leaving = instance.wanted == Wanted::Stop && instance.phase == InstancePhase::Ready;
    let phase = if leaving { "stopping" } else { phase_word(instance.phase) };
    let text = format!("{} {} {phase} on {}{code}{message}", instance.instance, instance.revision, instance.node);
    ProgressLine { style: phase_style(instance.phase), text }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;
    use crate::output::samples;

    fn check(before: Option<Value>, now: Value, expected: Expect) {
        let before = before.map(|status| samples::app("hello", status));
        let now = samples::app("hello", now);
        let text: String = lines(before.as_ref(), &now, RevisionNumber(2)).into_iter().map(|line| line.text + "\n").collect();
        expected.assert_eq(&text);
    }

    fn placed(id: &str, revision: u64, placement: u64, phase: &str) -> Value {
        let mut instance = samples::instance(id, revision, phase);
        instance["placement"] = json!(placement);
        instance
    }

    #[test]
    fn first_view_shows_only_the_desired_revision() {
        check(
            None,
            json!({"instances": [placed("hello/web.1", 1, 5, "ready"), placed("hello/web.1", 2, 6, "compiling")],
                   "waits": [{"instance": "hello/web.2", "reason": "waits for memory: needs 256Mi"}]}),
            expect![[r#"
                hello/web.1 r2 compiling on one
                hello/web.2 waits for memory: needs 256Mi
            "#]],
        );
    }

    #[test]
    fn reports_changed_number_of_pending_instances() {
        let waiting = |missing: u32| {
            let reason = "waits for memory: no node has 256Mi";
            json!({"waits": [{"instance": "hello/web.8", "reason": reason, "cause": "memory", "missing": missing, "size": 10}]})
        };
        check(Some(waiting(3)), waiting(3), expect![""]);
        check(
            Some(waiting(3)),
            waiting(2),
            expect![[r#"
                2 of 10 instances of hello/web wait for memory: no node has 256Mi
            "#]],
        );
    }

    #[test]
    fn summarizes_many_instances_by_phase() {
        let instance = |number: u64| {
            let phase = if number <= 20 { "ready" } else { "compiling" };
            placed(&format!("hello/web.{number}"), 2, number, phase)
        };
        let many: Vec<Value> = (1..=25).map(instance).collect();
        check(
            None,
            json!({"instances": many}),
            expect![[r#"
                5 instances of r2 are compiling
                20 instances of r2 are ready
            "#]],
        );
    }

    #[test]
    fn shows_compile_size_and_duration() {
        let mut instance = placed("hello/web.1", 2, 6, "compiling");
        instance["compiling"] = json!({"since": "2026-01-01T00:00:10.000Z", "bytes": 14_000_000});
        let status = json!({"instances": [instance]});
        check(
            None,
            status.clone(),
            expect![[r#"
            hello/web.1 r2 compiling on one: 13.4Mi, about 6 s
        "#]],
        );
        let app = samples::app("hello", status);
        let since: api::time::Time = "2026-01-01T00:00:10.000Z".parse().expect("a time");
        assert_eq!(compiling(&app, Timestamp(since.millis() + 6_900)), ["compiling web: 6 s (13.4Mi)"]);
        let late = compiling(&app, Timestamp(since.millis() + 60_000));
        assert_eq!(late, ["compiling web: 60 s (13.4Mi), waiting for CPU time"]);
        assert_eq!(compiling(&samples::app("hello", json!({})), Timestamp(0)), Vec::<String>::new());
    }

    #[test]
    fn standby_is_not_reported_as_stopped() {
        let before = samples::app("hello", json!({"serving": 1, "instances": [placed("hello/web.1", 1, 5, "ready")]}));
        let mut now = samples::releasing(json!({"stage": "watch"}));
        now.status.instances.clear();
        let texts: Vec<_> = lines(Some(&before), &now, RevisionNumber(2)).into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["hello traffic goes to r2"]);
    }

    #[test]
    fn reports_only_changes() {
        let before = json!({"serving": 1, "instances": [placed("hello/web.1", 1, 5, "ready"), placed("hello/web.1", 2, 6, "compiling")]});
        check(Some(before.clone()), before.clone(), expect![""]);
        check(
            Some(before),
            json!({"serving": 2, "instances": [placed("hello/web.1", 2, 6, "ready")]}),
            expect![[r#"
                hello/web.1 r2 ready on one
                hello traffic goes to r2
                hello/web.1 r1 stopped
            "#]],
        );
    }
}
