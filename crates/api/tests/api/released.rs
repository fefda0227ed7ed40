//! Messages of released versions from tests/wire. Do not change them: these versions are still in use.

use std::{fs, path::Path};

use api::{
    endpoints::EndpointUpdate,
    load::LoadReport,
    mesh::{CronProgress, WorkerFigures},
    node::{AssignmentPart, Report, ReportAnswer, UnchangedReport},
    tasks::{TaskOrder, TaskReport},
    v1::{
        self, AppView, ApplyAnswer, ApplyRequest, EventView, InstanceView, List, NodeView, PlanAnswer, PlanRequest, RevisionView,
        VersionView, WatchEvent,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use storage::{StoreError, wire};

/// Reads each released message with the current types and serializes it again. All its fields must be unchanged. New
/// fields are allowed, because readers ignore unknown ones.
#[track_caller]
fn check<T: Serialize + DeserializeOwned>(name: &str) {
    for (file, line) in samples(name) {
        let mut old: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{file} has a line that is no JSON: {error}"));
        // A worker of 0.5 only logs this field.
        old.as_object_mut().and_then(|fields| fields.remove("wished"));
        let read: T = serde_json::from_value(old.clone()).unwrap_or_else(|error| panic!("{file} is not read any more: {error}\n{line}"));
        let new = serde_json::to_value(&read).expect("it has string keys");
        if let Some(place) = difference(&old, &new) {
            panic!("{file}: `{place}` is missing or another one:\n{line}\n{new}");
        }
    }
}

/// The same for binary messages, which must keep every byte.
#[track_caller]
fn check_bytes<T: Serialize + DeserializeOwned>(name: &str) {
    for (file, line) in samples(name) {
        let old: Vec<u8> = (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).expect("hex")).collect();
        let read: T = wire::decode(&old).unwrap_or_else(|error| panic!("{file} is not read any more: {error}\n{line}"));
        assert_eq!(format!("{:x}", wire::encode(&read)), line, "{file}");
    }
}

/// The lines of the file `name` of every release that has one, each with its path.
#[track_caller]
fn samples(name: &str) -> Vec<(String, String)> {
    let releases = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/wire")).expect("the samples");
    let mut samples = Vec::new();
    for path in releases.map(|release| release.expect("an entry").path().join(name)).filter(|path| path.is_file()) {
        let file = path.display().to_string();
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("reading {file}: {error}"));
        assert!(!text.is_empty(), "{file} is empty");
        samples.extend(text.lines().map(|line| (file.clone(), line.to_owned())));
    }
    assert!(!samples.is_empty(), "no release has {name}");
    samples
}

/// The path of the first difference, if `new` lacks something of `old`.
fn difference(old: &Value, new: &Value) -> Option<String> {
    let below = |name: &str, place: String| if place.is_empty() { name.to_owned() } else { format!("{name}.{place}") };
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old.iter().find_map(|(key, old)| {
            // Readers treat a missing field as null.
            let place = difference(old, new.get(key).unwrap_or(&Value::Null))?;
            Some(below(key, place))
        }),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).enumerate().find_map(|(index, (old, new))| Some(below(&index.to_string(), difference(old, new)?)))
        }
        _ => (old != new).then(String::new),
    }
}

#[test]
fn reads_released_node_messages() {
    check::<Report>("reports.ndjson");
    check::<UnchangedReport>("unchanged-reports.ndjson");
    check::<ReportAnswer>("report-answers.ndjson");
    check::<EndpointUpdate>("endpoints.ndjson");
    check::<LoadReport>("load-reports.ndjson");
    check::<TaskOrder>("task-orders.ndjson");
    check::<TaskReport>("task-reports.ndjson");
    check::<CronProgress>("cron-progress.ndjson");
    check::<WorkerFigures>("worker-figures.ndjson");
}

#[test]
fn reads_released_api_messages() {
    check::<ApplyRequest>("apply-requests.ndjson");
    check::<ApplyAnswer>("apply-answers.ndjson");
    check::<PlanRequest>("plan-requests.ndjson");
    check::<PlanAnswer>("plan-answers.ndjson");
    check::<List<AppView>>("apps.ndjson");
    check::<List<InstanceView>>("instances.ndjson");
    check::<List<RevisionView>>("revisions.ndjson");
    check::<List<NodeView>>("nodes.ndjson");
    check::<List<EventView>>("events.ndjson");
    check::<WatchEvent>("watch-events.ndjson");
    check::<VersionView>("version.ndjson");
    check::<v1::ScaleRequest>("scale-requests.ndjson");
    check::<List<v1::ConfigView>>("configs.ndjson");
    check::<List<v1::SecretView>>("secrets.ndjson");
    check::<v1::SecretPatch>("secret-patches.ndjson");
    check::<v1::ClusterView>("cluster.ndjson");
    check::<v1::CapacityView>("capacity.ndjson");
    check::<v1::TopView>("top.ndjson");
    check::<v1::TrafficView>("traffic.ndjson");
    check::<v1::WhyAnswer>("why.ndjson");
    check::<v1::LogEntry>("logs.ndjson");
}

#[test]
fn reads_released_messages_of_jobs_timers_and_releases() {
    check::<List<AppView>>("jobs.ndjson");
    check::<v1::RunRequest>("run-requests.ndjson");
    check::<v1::CancelRequest>("cancel-requests.ndjson");
    check::<v1::RunView>("runs.ndjson");
    check::<List<v1::TriggerView>>("triggers.ndjson");
    check::<v1::TriggerRequest>("trigger-requests.ndjson");
    check::<v1::Triggered>("trigger-answers.ndjson");
    check::<v1::SteerRequest>("steer-requests.ndjson");
    check::<v1::Steered>("steer-answers.ndjson");
}

#[test]
fn reads_released_messages_of_stores_and_queues() {
    check::<List<v1::StoreView>>("stores.ndjson");
    check::<v1::KeyList>("keys.ndjson");
    check::<List<v1::QueueView>>("queues.ndjson");
    check::<v1::MessageList>("messages.ndjson");
    check::<v1::PublishRequest>("publish-requests.ndjson");
    check::<v1::PublishAnswer>("publish-answers.ndjson");
    check_bytes::<wire::WriteBatch>("writes.hex");
    check_bytes::<wire::WriteAnswer>("write-answers.hex");
    check_bytes::<wire::ReadBatch>("reads.hex");
    check_bytes::<wire::ReadAnswer>("read-answers.hex");
    check_bytes::<wire::PullRequest>("pulls.hex");
    check_bytes::<wire::PullAnswer>("pull-answers.hex");
    check_bytes::<Vec<wire::Watched>>("watches.hex");
    check_bytes::<wire::WatchAnswer>("watch-answers.hex");
}

#[test]
fn reads_released_messages_of_volumes() {
    check::<List<v1::VolumeView>>("volumes.ndjson");
    check::<v1::TransferView>("transfers.ndjson");
    check::<v1::ReturnVolumeRequest>("return-volume-requests.ndjson");
    check_bytes::<Result<storage::Page, StoreError>>("volume-read-answers.hex");
    check_bytes::<Vec<storage::command::Write>>("volume-writes.hex");
    check_bytes::<Result<Vec<storage::command::Written>, StoreError>>("volume-write-answers.hex");
}

/// A restarted worker also reads these forms from its own files.
#[test]
fn reads_the_nested_forms_of_assignments() {
    let lines: Vec<String> = samples("assignments.ndjson").into_iter().map(|(_, line)| line).collect();
    for form in [r#""guarded""#, r#""withUpstream""#, r#""isProvided":false,"placements""#] {
        assert!(lines.iter().any(|line| line.contains(form)), "no sample has {form}");
    }
    for line in lines {
        let mut expected: Value = serde_json::from_str(&line).unwrap();
        unnest(&mut expected);
        let written = serde_json::to_value(serde_json::from_str::<AssignmentPart>(&line).unwrap()).unwrap();
        assert_eq!(difference(&expected, &written), None, "{line}");
    }
}

#[test]
fn the_complete_auth_replaces_the_reduced_auth() {
    let reduced = serde_json::json!({"jwt": {"issuer": "i", "audience": "a"}});
    let complete = serde_json::json!({"jwt": {"issuer": "i", "audience": "a", "cookie": "c"}});
    let policy: model::policy::RoutePolicy = serde_json::from_value(serde_json::json!({"auth": reduced, "wholeAuth": complete})).unwrap();
    assert_eq!(serde_json::to_value(policy).unwrap(), serde_json::json!({"auth": complete}));
}

/// Rewrites the nested forms in `value` as the plain forms.
fn unnest(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(unnest),
        Value::Object(fields) => {
            while let Some(Value::Object(inner)) = fields.remove("guarded").or_else(|| fields.remove("withUpstream")) {
                fields.extend(inner);
            }
            if let Some(Value::Array(running)) = fields.get_mut("volume").and_then(|volume| volume.as_object_mut()?.remove("placements")) {
                let placements = fields["placements"].as_array_mut().unwrap();
                placements.extend(running);
                placements.sort_by_key(|one| one["placement"].as_u64());
            }
            fields.values_mut().for_each(unnest);
        }
        _ => {}
    }
}

#[test]
fn difference_names_the_changed_field() {
    let old = serde_json::json!({"a": [{"b": 1}, {"c": null}], "d": "x"});
    let check = |new: Value, expected: Option<&str>| assert_eq!(difference(&old, &new).as_deref(), expected);
    check(serde_json::json!({"a": [{"b": 1, "e": 2}, {}], "d": "x"}), None);
    check(serde_json::json!({"a": [{"b": 2}, {}], "d": "x"}), Some("a.0.b"));
    check(serde_json::json!({"a": [{"b": 1}], "d": "x"}), Some("a"));
    check(serde_json::json!({"a": [{"b": 1}, {}]}), Some("d"));
}
