//! The health of an app for each kind of trouble.

use std::sync::Arc;

use api::node::{RecentFailures, RequestCounts};
use model::{id::RevisionNumber, outcome::Cause};
use serde_json::{Value, json};

use super::{HealthLevel::*, requests::ReportedFailures, *};
use crate::views::{fixture, reports::LastReport};

const START: &str = "1970-01-01T00:00:00.000Z";

fn instance(phase: &str, message: &str) -> Value {
    json!({"instance": "hello/web.1", "revision": 1, "placement": 1, "node": "one", "wanted": "run", "phase": phase, "since": START,
        "message": message})
}

/// A ready app, with the fields of `changes`.
fn status(changes: &Value) -> AppStatus {
    let web = json!({"name": "web", "digest": model::id::Digest::of(b"a"), "wanted": 1, "ready": 1});
    let mut status = json!({"createdAt": START, "wanted": 1, "serving": 1, "observedGeneration": 1, "conditions": [], "waits": [],
        "rollout": {"phase": "done", "message": ""}, "components": [web], "instances": [instance("ready", "")], "urls": [], "deleting": false});
    for (key, value) in changes.as_object().unwrap() {
        let target = if ["ready", "idle", "size"].contains(&key.as_str()) { &mut status["components"][0] } else { &mut status };
        target[if key == "size" { "wanted" } else { key }] = value.clone();
    }
    serde_json::from_value(status).unwrap()
}

#[test]
fn the_status_and_the_level_follow_from_the_rollout_and_the_instances() {
    let app = crate::admission::links::tests::app("hello", "web: {source: 'SOURCE'}");
    let (rolling, sick) = (json!({"phase": "progressing", "message": ""}), instance("starting", "waits for the health check"));
    let failed = |code| json!({"phase": "failed", "code": code, "message": "it has failed"});
    let wait = |cause| json!([{"instance": "hello/web.2", "reason": "waits", "cause": cause}]);
    let watch = |stalled| {
        json!({"revision": 1, "previous": 1, "stage": "watch", "steps": 0, "since": START, "awaitsPromotion": false, "paused": false,
            "gateFailed": false, "stalled": stalled, "proven": false, "standby": 1, "components": [], "message": "web does not answer"})
    };
    for (changes, seconds, expected) in [
        (json!({"release": watch(false)}), 99, ("ready", Changing, "")),
        (json!({"release": watch(true)}), 99, ("degraded", Warning, "does not answer")),
        (json!({}), 99, ("ready", Healthy, "")),
        (json!({"idle": true}), 99, ("idle", Healthy, "")),
        (json!({"size": 0, "ready": 0, "instances": []}), 99, ("stopped", Inactive, "")),
        (json!({"deleting": true, "rollout": failed("E0303")}), 99, ("deleting", Inactive, "")),
        (json!({"rollout": rolling, "ready": 0, "instances": [instance("compiling", "")]}), 999, ("progressing", Changing, "")),
        (json!({"rollout": rolling, "ready": 0, "instances": [sick]}), 5, ("progressing", Changing, "health check")),
        (json!({"rollout": rolling, "ready": 0, "instances": [sick]}), 99, ("stalled", Critical, "health check")),
        (json!({"ready": 0, "instances": [sick]}), 5, ("degraded", Critical, "health check")),
        (json!({"size": 2, "instances": [sick, instance("ready", "")]}), 99, ("degraded", Warning, "health check")),
        (json!({"size": 2, "waits": wait("preparation")}), 99, ("degraded", Warning, "")),
        (json!({"size": 2, "waits": wait("cpu")}), 99, ("waiting", Critical, "waits")),
        (json!({"ready": 0, "instances": [instance("failed", "no code")]}), 99, ("degraded", Critical, "failed on one: no code")),
        (json!({"rollout": failed("E0303")}), 99, ("failed", Critical, "it has failed")),
        (json!({"rollout": failed("E0435"), "wanted": 2}), 99, ("failed", Warning, "r1 serves; r2 was rolled back")),
    ] {
        let health = assess(&app, &status(&changes), Vec::new(), Timestamp(seconds * 1_000));
        let first = health.reasons.first().map_or("", |reason| &reason.message);
        assert_eq!((&*health.status, health.level), (expected.0, expected.1), "{changes}");
        assert!(first.contains(expected.2) && first.is_empty() == expected.2.is_empty(), "{changes}: {first}");
    }
}

#[test]
fn failed_requests_count_for_the_revision_and_the_app_that_had_them() {
    let counts = |requests, failed, abandoned| RequestCounts { requests, failed, abandoned };
    let trapped = RecentFailures {
        component: "hello/web".parse().unwrap(),
        serving: Some(RevisionNumber(1)),
        at: Timestamp(20_000).into(),
        minute: counts(9, 8, 0),
        latest: counts(9, 8, 0),
        cause: Some(Cause::Trap),
    };
    let abandoned = RecentFailures { minute: counts(4, 0, 4), latest: counts(4, 0, 4), cause: None, ..trapped.clone() };
    let sentence = "hello/web is failing: 8 of 9 requests through one failed in the last minute, because it trapped or exited";
    for (report, changes, expected) in [
        (&trapped, json!({}), Some((Critical, sentence))),
        (&RecentFailures { latest: counts(9, 0, 0), ..trapped.clone() }, json!({}), Some((Warning, "hello/web has errors: 8 of 9"))),
        (&abandoned, json!({}), Some((Warning, "hello/web answers no client: 4 requests"))),
        (&trapped, json!({"serving": 2, "wanted": 2}), None),
        (&trapped, json!({"createdAt": "1970-01-01T00:00:21.000Z"}), None),
        (&trapped, json!({"size": 0, "ready": 0}), None),
    ] {
        let mut view = fixture::state_view(&[]);
        let mut seen = LastReport { at: view.now, ..LastReport::default() };
        seen.requests.failures.push(report.clone());
        Arc::make_mut(&mut view.reports.last).insert(state::FOUNDER, seen);
        let found = ReportedFailures::of(&view.state, &view.reports, view.now).reasons(&report.component.app, &status(&changes)).pop();
        assert_eq!(found.as_ref().map(|reason| reason.level), expected.map(|(level, _)| level), "{changes}");
        assert!(found.zip(expected).is_none_or(|(reason, (_, start))| reason.message.starts_with(start)), "{changes}");
    }
}
