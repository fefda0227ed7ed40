//! Formats a plan: changes per app and field, placements, compilations and permissions. Pure.

use std::collections::BTreeMap;

use api::v1::{
    Change, CompileNeed, ConnectionBound, Direction, Effect, Outcome, PermissionChange, PlanAnswer, PlannedFile, PlannedObject,
    PlannedPlacement, PlannedValue,
};
use inspect::estimate;
use model::{app::FileMount, id::AppId, problem::Problem, rollout::RolloutSpec};

use super::{
    release,
    sanitize::{sanitize, sanitize_line},
    style::{Style, paint},
    table::shorten,
    views::{bytes, short_path},
};

/// In characters; `-o json` has the whole value.
const VALUE_CHARS_MAX: usize = 80;
/// Further placements are only counted.
const PLACEMENTS_SHOWN_MAX: usize = 12;

#[derive(Debug, Clone, Copy, Default)]
pub struct PlanFormat {
    pub color: bool,
    /// Adds the versions that `apply --check-index` takes.
    pub wide: bool,
    /// How many Apps and Jobs `--prune` deletes.
    pub pruned: usize,
}

/// `rollouts` has the apps whose manifest sets `rollout`.
pub fn plan(answer: &PlanAnswer, rollouts: &BTreeMap<AppId, RolloutSpec>, shape: PlanFormat) -> String {
    let PlanFormat { color, .. } = shape;
    let mut lines = Vec::new();
    for value in &answer.values {
        lines.push(value_head(value, shape));
        lines.extend(value.changes.iter().filter(|_| value.outcome != Outcome::Created).flat_map(|one| change(one, color)).map(indent));
    }
    for object in &answer.objects {
        lines.push(app_head(object, shape));
        lines.extend(object.changes.iter().filter(|_| object.outcome != Outcome::Created).flat_map(|one| change(one, color)).map(indent));
        lines.extend(permissions(object, color).into_iter().map(indent));
        lines.extend(object.connections.iter().map(|bound| connections(bound, object.is_job)).map(indent));
        lines.extend(object.compile.iter().map(compile).map(indent));
        lines.extend(files(object).into_iter().map(indent));
        lines.extend(placements(object, rollouts.get(&object.app)).into_iter().map(indent));
    }
    for wait in &answer.waits {
        let wait = if wait.missing.is_some() { wait.sentence() } else { format!("{} would wait: {}", wait.instance, wait.reason) };
        lines.push(format!("{} {}", paint(color, Style::Error, "!"), sanitize(&wait)));
    }
    lines.extend(answer.effects.iter().map(|one| effect(one, color)));
    lines.push(summary(answer, shape));
    lines.join("\n")
}

/// Only the changed fields; empty when nothing would change.
pub fn diff(answer: &PlanAnswer, color: bool) -> String {
    let shape = PlanFormat { color, wide: false, pruned: 0 };
    let values = answer.values.iter().filter(|value| value.outcome != Outcome::Unchanged);
    let values = values.map(|value| (value_head(value, shape), &value.changes));
    let apps = answer.objects.iter().filter(|object| object.outcome != Outcome::Unchanged);
    let changed = values.chain(apps.map(|object| (app_head(object, shape), &object.changes)));
    let lines =
        changed.flat_map(|(head, changes)| std::iter::once(head).chain(changes.iter().flat_map(|one| change(one, color)).map(indent)));
    lines.collect::<Vec<_>>().join("\n")
}

pub fn effect(effect: &Effect, color: bool) -> String {
    format!("{} {}", paint(color, Style::Warning, "!"), sanitize_line(&effect.to_string()))
}

pub fn warning(app: &AppId, warning: &Problem, color: bool) -> String {
    bare_warning(&Problem { message: format!("{app}: {}", warning.message), ..warning.clone() }, color)
}

/// For a warning that names its object.
pub fn bare_warning(warning: &Problem, color: bool) -> String {
    let help = if warning.help.is_empty() { String::new() } else { format!("\n  = help: {}", sanitize(&warning.help)) };
    format!("{}: {}{help}", paint(color, Style::Warning, &format!("warning[{}]", warning.code)), sanitize(&warning.message))
}

/// One line for an added or removed field, two for a replaced value.
pub fn change(change: &Change, color: bool) -> Vec<String> {
    let path = sanitize_line(short_path(&change.path));
    let line = |style, sign: &str, value: &str| {
        paint(color, style, &format!("{sign} {path}: {}", shorten(&sanitize_line(value), VALUE_CHARS_MAX)))
    };
    match (&change.before, &change.after) {
        (None, None) => Vec::new(),
        (None, Some(after)) => vec![line(Style::Success, "+", after)],
        (Some(before), None) => vec![line(Style::Error, "-", before)],
        (Some(before), Some(after)) => vec![line(Style::Error, "-", before), line(Style::Success, "+", after)],
    }
}

fn outcome_words(outcome: Outcome) -> (Style, &'static str, &'static str) {
    match outcome {
        Outcome::Created => (Style::Success, "+", "would be created"),
        Outcome::Changed => (Style::Warning, "~", "would change"),
        Outcome::Scaled => (Style::Warning, "~", "would be scaled"),
        Outcome::Unchanged => (Style::Dim, "=", "is unchanged"),
    }
}

fn value_head(value: &PlannedValue, PlanFormat { color, wide, .. }: PlanFormat) -> String {
    let (style, sign, what) = outcome_words(value.outcome);
    let version = if value.version.0 == 0 || !wide { String::new() } else { format!(" (version {})", value.version) };
    paint(color, style, &format!("{sign} {} {} {what}{version}", value.kind.to_lowercase(), value.name))
}

fn app_head(object: &PlannedObject, PlanFormat { color, wide, .. }: PlanFormat) -> String {
    let (style, sign, what) = outcome_words(object.outcome);
    let version = if object.version.0 == 0 || !wide { String::new() } else { format!(", version {}", object.version) };
    paint(
        color,
        style,
        &format!("{sign} {} {} {what} ({}{version})", if object.is_job { "job" } else { "app" }, object.app, object.revision),
    )
}

pub fn permission(change: &PermissionChange, color: bool) -> String {
    match change.direction {
        Direction::Gained => paint(color, Style::Warning, &format!("+ {} may {}", change.component, change.what)),
        Direction::Lost => paint(color, Style::Dim, &format!("- {} may no longer {}", change.component, change.what)),
    }
}

fn permissions(object: &PlannedObject, color: bool) -> Vec<String> {
    let mut lines: Vec<String> = object.permissions.iter().map(|change| permission(change, color)).collect();
    let gains = object.permissions.iter().any(|change| change.direction == Direction::Gained);
    if gains && object.outcome != Outcome::Created {
        lines.push("  new permissions: apply needs --accept-permissions".to_owned());
    }
    lines
}

fn connections(bound: &ConnectionBound, is_job: bool) -> String {
    let scope = match (is_job, bound.per_node) {
        (true, _) => " per run",
        (false, true) => " per node",
        (false, false) => "",
    };
    let pools = bound.sandboxes.map(|sandboxes| format!(", or {sandboxes} × its pool size")).unwrap_or_default();
    let release = if is_job { "" } else { "; during a release both revisions connect" };
    format!("{} can open at most {} TCP connections{scope}{pools}{release}", bound.component, bound.connections)
}

fn compile(need: &CompileNeed) -> String {
    let size = need.size.map(|size| format!(", {}, {}", bytes(size), estimate::compile_time_text(size))).unwrap_or_default();
    let first = if need.stored { "compile" } else { "upload and compile" };
    format!("{first} {} ({}{size})", need.component, need.digest.short())
}

/// One line per component, because it may have hundreds of files. A new app has no changes that name them, so they follow that line.
fn files(object: &PlannedObject) -> Vec<String> {
    let mut components: BTreeMap<&str, Vec<&PlannedFile>> = BTreeMap::new();
    for file in &object.files {
        components.entry(file.component.as_str()).or_default().push(file);
    }
    let line = |(component, files): (&str, Vec<&PlannedFile>)| {
        let size: u64 = files.iter().filter_map(|file| file.size).sum();
        let upload = files.iter().filter(|file| !file.stored).count();
        let first = files.first().map(|file| FileMount::shown_path(&file.to)).unwrap_or_default();
        let names = if files.len() == 1 { first.to_owned() } else { format!("{first} and {} more", files.len() - 1) };
        let upload = if upload == 0 { String::new() } else { format!(", {upload} to upload") };
        let head = format!("files of {component}: {} ({}{upload})", shorten(&sanitize_line(&names), VALUE_CHARS_MAX), bytes(size));
        let is_listed = object.outcome == Outcome::Created && files.len() > 1;
        let listed = files.into_iter().filter(move |_| is_listed);
        std::iter::once(head)
            .chain(listed.map(|file| format!("  + {}", sanitize_line(FileMount::shown_path(&file.to)))))
            .collect::<Vec<_>>()
    };
    components.into_iter().flat_map(line).collect()
}

fn placements(object: &PlannedObject, rollout: Option<&RolloutSpec>) -> Vec<String> {
    // Its instances only show that it can start; a run is an effect.
    if object.is_job {
        return Vec::new();
    }
    let start = |place: &PlannedPlacement| {
        let reason = if place.reason.is_empty() { String::new() } else { format!(" ({})", place.reason) };
        format!("start {} on {}{reason}", place.instance, place.node)
    };
    let mut lines: Vec<String> = object.placements.iter().take(PLACEMENTS_SHOWN_MAX).map(start).collect();
    if object.placements.len() > PLACEMENTS_SHOWN_MAX {
        lines.push(format!("start {} more", object.placements.len() - PLACEMENTS_SHOWN_MAX));
    }
    lines.extend(rollout.filter(|_| object.outcome == Outcome::Changed).map(release::planned_stages));
    if !object.stops.is_empty() {
        lines.push(format!("then stop {}", object.stops.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")));
    }
    lines
}

fn summary(answer: &PlanAnswer, PlanFormat { wide, pruned, .. }: PlanFormat) -> String {
    let outcomes = || answer.objects.iter().map(|object| object.outcome).chain(answer.values.iter().map(|value| value.outcome));
    let count = |outcome: Outcome| outcomes().filter(|found| *found == outcome).count();
    if !answer.does_something() && pruned == 0 {
        return "No changes.".to_owned();
    }
    let version = if wide { format!(" (planned on version {})", answer.index) } else { String::new() };
    let deleted = if pruned == 0 { String::new() } else { format!("{pruned} to delete, ") };
    format!(
        "{} to create, {} to change, {} to scale, {deleted}{} unchanged{version}.",
        count(Outcome::Created),
        count(Outcome::Changed),
        count(Outcome::Scaled),
        count(Outcome::Unchanged),
    )
}

fn indent(line: String) -> String {
    format!("    {line}")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn formats_plan_and_diff() {
        let digest = format!("sha256:{}", "0123456789abcdef".repeat(4));
        let answer: PlanAnswer = serde_json::from_value(json!({
            "index": 41,
            "objects": [
                {"app": "hello", "outcome": "changed", "version": 17, "revision": 3, "warnings": [],
                 "changes": [{"path": "spec.components.web.env.COLOR", "before": "blue", "after": "green"},
                             {"path": "spec.components.web.args[0]", "after": "--fast"}],
                 "placements": [{"instance": "hello/web.1", "node": "one"}], "stops": ["hello/web.1"],
                 "compile": [{"component": "web", "digest": digest, "size": 240_000, "stored": false}],
                 "files": [{"component": "web", "to": "/etc/a", "digest": digest, "size": 2048, "stored": true},
                           {"component": "web", "to": "/etc/b", "digest": digest, "size": 1024, "stored": false}],
                 "permissions": [{"component": "web", "direction": "gained", "what": "reach https://api.example:443"},
                                 {"component": "web", "direction": "lost", "what": "call wasi:sockets"}]},
                {"app": "other", "outcome": "unchanged", "version": 9, "revision": 1, "changes": [], "placements": [], "stops": [], "compile": [], "permissions": []},
            ],
            "waits": [{"instance": "hello/web.2", "reason": "needs 256Mi, the freest node has 100Mi"}],
        }))
        .expect("valid API JSON");
        expect![[r#"
            ~ app hello would change (r3)
                - web.env.COLOR: blue
                + web.env.COLOR: green
                + web.args[0]: --fast
                + web may reach https://api.example:443
                - web may no longer call wasi:sockets
                  new permissions: apply needs --accept-permissions
                upload and compile web (0123456789ab, 234.4Ki, less than a second)
                files of web: /etc/a and 1 more (3Ki, 1 to upload)
                start hello/web.1 on one
                then stop hello/web.1
            = app other is unchanged (r1)
            ! hello/web.2 would wait: needs 256Mi, the freest node has 100Mi
            0 to create, 1 to change, 0 to scale, 1 unchanged."#]]
        .assert_eq(&plan(&answer, &BTreeMap::new(), PlanFormat::default()));
        let wide = plan(&answer, &BTreeMap::new(), PlanFormat { wide: true, ..PlanFormat::default() });
        assert!(
            wide.contains("= app other is unchanged (r1, version 9)") && wide.ends_with("1 unchanged (planned on version 41)."),
            "{wide}"
        );
        expect![[r#"
            ~ app hello would change (r3)
                - web.env.COLOR: blue
                + web.env.COLOR: green
                + web.args[0]: --fast"#]]
        .assert_eq(&diff(&answer, false));
    }

    /// Text of a deployer must not hide or forge a part of the plan.
    #[test]
    fn replaces_control_characters_in_changes() {
        let check = |path: &str, after: &str, expected: &str| {
            let change: Change = serde_json::from_value(json!({"path": path, "after": after})).expect("valid API JSON");
            assert_eq!(super::change(&change, false), [expected]);
        };
        check("metadata.annotations.a", "\x1b[2J\x1b[Hx", "+ metadata.annotations.a: \u{fffd}[2J\u{fffd}[Hx");
        check("spec.components.web.env.A\x07", "1\n= app b is unchanged", "+ web.env.A\u{fffd}: 1\\n= app b is unchanged");
    }
}
