//! Texts about a release: its stage, its counts, the plan of its stages and the command that continues it. Pure.

use std::time::Duration;

use api::v1::{AppStatus, AppView, EventView, FailedRequestView, ReleaseCounts, ReleaseStage, ReleaseView, RolloutPhase};
use model::{
    Code,
    id::{AppId, RevisionNumber, Timestamp},
    rollout::{RolloutSpec, Step},
};

use super::age;

/// Whether the gate or an abort ended the release.
pub fn is_rolled_back(status: &AppStatus) -> bool {
    status.rollout.phase == RolloutPhase::Failed && matches!(failure_code(status), Some(Code::E0435 | Code::E0436))
}

pub fn is_aborted(status: &AppStatus) -> bool {
    failure_code(status) == Some(Code::E0436)
}

fn failure_code(status: &AppStatus) -> Option<Code> {
    Code::parse(status.rollout.code.as_deref()?)
}

/// The release, if it is in `stage`.
pub fn in_stage(status: &AppStatus, stage: ReleaseStage) -> Option<&ReleaseView> {
    status.release.as_ref().filter(|release| release.stage == stage)
}

/// The hold of a step, or the length of the watch.
pub fn stage_length(release: &ReleaseView) -> Option<Duration> {
    release.ends_at.map(|end| Duration::from_millis(end.0.millis_since(release.since.0)))
}

/// The role of a revision whose release stands before the switch on purpose.
fn waiting_role(status: &AppStatus) -> Option<&'static str> {
    let release = status.release.as_ref().filter(|release| status.serving != Some(release.revision))?;
    match release.weight {
        _ if release.paused => Some("paused"),
        Some(0) => Some("preview"),
        Some(_) => Some("canary"),
        None => None,
    }
}

/// The stage in one word, for a table.
pub fn stage_word(status: &AppStatus) -> String {
    let word = match status.release.as_ref().map(|release| (release.stage, release.weight)) {
        _ if is_aborted(status) => "aborted",
        Some((_, Some(weight))) => return format!("{weight}%"),
        Some((ReleaseStage::Preparing, _)) => "preparing",
        Some((ReleaseStage::Trial, _)) => "trial",
        Some((ReleaseStage::Watch, _)) => "watched",
        Some((ReleaseStage::Stable, _)) => "stable",
        Some((ReleaseStage::RolledBack, _)) => "rolled-back",
        Some((ReleaseStage::Step | ReleaseStage::Other, _)) | None => "",
    };
    word.to_owned()
}

/// The part of `revision` in the release, for the history.
pub fn revision_role(status: &AppStatus, revision: RevisionNumber) -> Option<&'static str> {
    if revision != status.wanted {
        return in_stage(status, ReleaseStage::Watch).filter(|release| release.previous == revision).map(|_| "standby");
    }
    if is_rolled_back(status) { Some("rolled back") } else { waiting_role(status) }
}

/// Where a release stands before the switch: `waits at 0%: URL`.
pub fn position(release: &ReleaseView) -> String {
    let place = match (release.weight, release.stage) {
        (Some(weight), _) => format!("at {weight}%"),
        (None, ReleaseStage::Trial) => "in its trial".to_owned(),
        (None, _) => "before its first request".to_owned(),
    };
    let state = match stage_length(release) {
        _ if release.paused && release.gate_failed => format!("failed its gate and is paused {place}"),
        _ if release.paused => format!("is paused {place}"),
        Some(hold) => format!("is {place} for {}", age::millis(hold)),
        None => format!("waits {place}"),
    };
    release.preview_url.as_ref().map_or_else(|| state.clone(), |url| format!("{state}: {url}"))
}

/// The warning of the release, unless `before` had one.
pub fn new_warning(before: Option<&AppView>, now: &AppView) -> Option<String> {
    let warning = |app: &AppView| app.status.release.as_ref()?.warning.clone();
    warning(now).filter(|_| before.and_then(warning).is_none())
}

/// The release, if it entered a stage with requests since `before`, or was paused or resumed in one.
pub fn new_stage<'a>(before: Option<&AppView>, now: &'a AppView) -> Option<&'a ReleaseView> {
    let key = |release: &ReleaseView| (release.revision, release.stage, release.step, release.paused, release.gate_failed);
    let release = now.status.release.as_ref()?;
    let has_requests = matches!(release.stage, ReleaseStage::Trial | ReleaseStage::Step | ReleaseStage::Watch);
    (has_requests && before.and_then(|app| app.status.release.as_ref()).map(key) != Some(key(release))).then_some(release)
}

/// The sentence of the server, with the number of the step and the time that is left of a stage that began a while ago.
pub fn summary(release: &ReleaseView, now: Timestamp) -> String {
    let step = release.step.filter(|_| release.steps > 1).map(|step| format!("; step {step} of {}", release.steps));
    let has_begun = now.millis_since(release.since.0) >= 2_000;
    let left = release.ends_at.filter(|_| has_begun).map(|end| format!("; {} left", age::age(now, end.0)));
    format!("{}{}{}", release.message, step.unwrap_or_default(), left.unwrap_or_default())
}

/// The fields of `describe`.
pub fn fields(release: &ReleaseView, now: Timestamp) -> Vec<(&'static str, String)> {
    let mut fields = vec![("Release:", summary(release, now))];
    fields.extend(release.preview_url.clone().map(|url| ("Preview:", url)));
    if release.standby > 0 {
        let plural = if release.standby == 1 { "" } else { "s" };
        fields.push(("Standby:", format!("{} instance{plural} of {}", release.standby, release.previous)));
    }
    fields.extend(counts(release).into_iter().map(|line| ("Requests:", line)));
    fields.extend(release.warning.clone().map(|warning| ("Warning:", warning)));
    fields.extend(release.failure.as_ref().map(|failure| ("Failure:", failed_request(failure))));
    fields
}

/// One line for each component that had requests.
pub fn counts(release: &ReleaseView) -> Vec<String> {
    let line = |one: &ReleaseCounts| {
        let ReleaseCounts { name, requests, failed, previous_requests, previous_failed, excused } = one;
        let both = if *excused > 0 { format!("; {excused} more failed on both") } else { String::new() };
        let (new, old) = (release.revision, release.previous);
        format!("{name}: {new} failed {failed} of {requests}, {old} failed {previous_failed} of {previous_requests}{both}")
    };
    release.components.iter().filter(|one| one.requests > 0 || one.previous_requests > 0 || one.excused > 0).map(line).collect()
}

pub fn failed_request(failure: &FailedRequestView) -> String {
    format!("{} failed {} ({}), request {}", failure.component, failure.request, failure.result, failure.request_id)
}

/// The command that continues the release of `app` or explains its end, without the namespace.
pub fn next_command(app: &AppView) -> Option<String> {
    let name = &app.metadata.name;
    if is_aborted(&app.status) {
        return Some(format!("shoal rollout history app/{name}"));
    }
    let release = app.status.release.as_ref()?;
    let verb = match (release.stage, &release.failure) {
        // Clients choose request ids, and this line gets pasted into a shell.
        (ReleaseStage::RolledBack, Some(failure)) if is_plain(&failure.request_id) => {
            return Some(format!("shoal logs {name} --request {}", failure.request_id));
        }
        (ReleaseStage::RolledBack | ReleaseStage::Stable | ReleaseStage::Other, _) => return None,
        _ if release.gate_failed && (release.paused || release.stage == ReleaseStage::Watch) => "abort",
        _ if release.paused => "resume",
        _ if release.awaits_promotion => "promote",
        (ReleaseStage::Watch, _) => return Some(format!("shoal wait app/{name} --for stable")),
        _ => "status",
    };
    Some(format!("shoal rollout {verb} app/{name}"))
}

fn is_plain(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The event in which the deploy of `revision` ended the watch of its predecessor. `events` are oldest first.
pub fn ended_watch<'a>(events: &'a [EventView], app: &AppId, revision: RevisionNumber) -> Option<&'a EventView> {
    let (object, cause) = (app.to_string(), format!("because {revision} was deployed"));
    let of_app = events.iter().rev().filter(|event| event.object == object);
    // Earlier events are of another attempt with this revision, or of another app with this name.
    let mut recent = of_app.take_while(|event| !["RolloutFailed", "AppDeleting"].contains(&event.kind.as_str()));
    recent.find(|event| event.kind == "ReleaseEnded" && event.message.ends_with(&cause))
}

/// What a new revision does to the release that is under way.
pub fn interruption(status: &AppStatus) -> Option<String> {
    let release = status.release.as_ref()?;
    match release.stage {
        ReleaseStage::Watch => Some(format!("{} is still watched; a new revision ends that watch", release.revision)),
        ReleaseStage::Step | ReleaseStage::Trial => {
            Some(format!("{} is still being released; a new revision replaces it", release.revision))
        }
        _ => None,
    }
}

/// The stages that `spec` asks for, in their order.
pub fn planned_stages(spec: &RolloutSpec) -> String {
    let step = |step: &Step| {
        let share = if step.weight == 0 { "preview".to_owned() } else { format!("{}%", step.weight) };
        step.hold.map_or_else(|| format!("{share} until promoted"), |hold| format!("{share} for {hold}"))
    };
    let mut stages: Vec<String> = spec.effective_steps().iter().map(step).collect();
    if spec.auto_rollback {
        stages.insert(spec.effective_steps().iter().take_while(|step| step.weight == 0).count(), "trial".to_owned());
    }
    stages.push("switch".to_owned());
    stages.extend((spec.watch.0 > 0).then(|| format!("watch for {}", spec.watch)));
    format!("release: {}{}", stages.join(", "), if spec.auto_rollback { "" } else { "; no automatic rollback" })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use model::quantity::Millis;
    use serde_json::json;

    use super::*;
    use crate::output::samples;

    #[test]
    fn each_stage_has_its_words_and_next_command() {
        let failure = |id: &str| json!({"component": "web", "requestId": id, "request": "GET /", "result": "500"});
        let releases = [
            json!({"stage": "preparing", "paused": true}),
            json!({"stage": "trial"}),
            json!({"stage": "step", "weight": 0, "awaitsPromotion": true}),
            json!({"stage": "step", "weight": 10}),
            json!({"stage": "step", "weight": 10, "paused": true, "gateFailed": true}),
            json!({"stage": "watch"}),
            json!({"stage": "watch", "paused": true}),
            json!({"stage": "stable"}),
            json!({"stage": "rolledBack", "failure": failure("7f-1")}),
            json!({"stage": "rolledBack", "failure": failure("$(id)")}),
        ];
        let line = |release| {
            let app = samples::releasing(release);
            let roles = [1, 2].map(|number| revision_role(&app.status, RevisionNumber(number)).unwrap_or("-")).join("/");
            let next = next_command(&app).unwrap_or_else(|| "-".to_owned());
            format!("{:<13}{roles:<15}{next}\n", stage_word(&app.status))
        };
        expect![[r#"
            preparing    -/paused       shoal rollout resume app/hello
            trial        -/-            shoal rollout status app/hello
            0%           -/preview      shoal rollout promote app/hello
            10%          -/canary       shoal rollout status app/hello
            10%          -/paused       shoal rollout abort app/hello
            watched      standby/-      shoal wait app/hello --for stable
            watched      standby/-      shoal rollout resume app/hello
            stable       -/-            -
            rolled-back  -/rolled back  shoal logs hello --request 7f-1
            rolled-back  -/rolled back  -
        "#]]
        .assert_eq(&releases.map(line).concat());
    }

    #[test]
    fn fields_show_time_left_counts_and_failure() {
        let counted = json!({"name": "web", "requests": 120, "failed": 1, "previousRequests": 900, "previousFailed": 2, "excused": 2});
        let app = samples::releasing(json!({"stage": "step", "step": 1, "steps": 2, "weight": 10, "endsAt": "2026-01-01T00:01:10.000Z",
            "message": "r2 gets 10% of the requests for 1m: 120 requests, 1 failed", "previewUrl": "http://a/?shoal-preview=9f",
            "components": [counted], "failure": {"component": "web", "requestId": "7f-1", "request": "GET /a", "result": "500"}}));
        let release = app.status.release.expect("a release");
        let lines =
            fields(&release, Timestamp(release.since.millis() + 15_000)).into_iter().map(|(name, value)| format!("{name} {value}\n"));
        expect![[r#"
            Release: r2 gets 10% of the requests for 1m: 120 requests, 1 failed; step 1 of 2; 45s left
            Preview: http://a/?shoal-preview=9f
            Requests: web: r2 failed 1 of 120, r1 failed 2 of 900; 2 more failed on both
            Failure: web failed GET /a (500), request 7f-1
        "#]]
        .assert_eq(&lines.collect::<String>());
    }

    #[test]
    fn a_stage_is_news_once() {
        let [trial, first, second] = [("trial", None), ("step", Some(1)), ("step", Some(2))]
            .map(|(stage, step): (&str, Option<u32>)| samples::releasing(json!({"stage": stage, "step": step})));
        let is_news = |before, now| new_stage(before, now).is_some();
        assert!(is_news(None, &trial) && is_news(Some(&trial), &first) && is_news(Some(&first), &second));
        assert!(!is_news(Some(&first), &first));
    }

    #[test]
    fn only_this_deploy_has_ended_a_watch() {
        let check = |kinds: &[&str], revision: u64, expected: bool| {
            let message = "r1 is no longer watched, because r2 was deployed";
            let event =
                |kind| json!({"sequence": 1, "at": "2026-01-01T00:00:00.000Z", "kind": kind, "object": "hello", "message": message});
            let events: Vec<EventView> = serde_json::from_value(kinds.iter().map(event).collect()).expect("valid API JSON");
            assert_eq!(ended_watch(&events, &"hello".parse().expect("an id"), RevisionNumber(revision)).is_some(), expected, "{kinds:?}");
        };
        check(&["ReleaseEnded", "AppDeployed"], 2, true);
        check(&["ReleaseEnded", "AppDeployed"], 3, false);
        check(&["ReleaseEnded", "RolloutFailed", "AppDeployed"], 2, false);
        check(&["ReleaseEnded", "AppDeleting", "AppDeployed"], 2, false);
    }

    #[test]
    fn plan_lists_the_stages_in_order() {
        use model::rollout::Strategy::{BlueGreen, Canary};
        let with = |strategy| RolloutSpec { strategy, ..RolloutSpec::default() };
        let specs = [with(Canary), with(BlueGreen), RolloutSpec { auto_rollback: false, watch: Millis(0), ..with(BlueGreen) }];
        expect![[r#"
            release: trial, 10% for 1m, 50% for 1m, switch, watch for 1m
            release: preview until promoted, trial, switch, watch for 1m
            release: preview until promoted, switch; no automatic rollback
        "#]]
        .assert_eq(&specs.map(|spec| planned_stages(&spec) + "\n").concat());
    }
}
