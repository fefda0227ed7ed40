//! Volumes, and the settings that a component with a Volume cannot have.

use super::*;
use crate::frozen::{ScaleV1, default_scale, scales};

const MOUNT: &str = "volume: {to: notes, paths: {data: /app/data}}";

fn mounted(fields: &str) -> String {
    hello(&format!("{{source: ./a.wasm, {MOUNT}, {fields}}}"))
}

fn document(kind: &str, spec: &str) -> String {
    format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: notes}}, spec: {{{spec}}}}}")
}

/// The codes and paths of all problems of `text`, each of which must have a remedy.
fn refusals(text: &str) -> String {
    let problems = parse(text, "app.yaml", &vars(&[])).err().map(|problems| problems.0).unwrap_or_default();
    assert!(problems.iter().all(|problem| !problem.help.is_empty()), "{problems:?}");
    let shown = problems.iter().map(|problem| format!("{} {}", problem.code, problem.path.replace("spec.components.web.", "")));
    shown.collect::<Vec<_>>().join(", ")
}

fn app_of(text: &str) -> App {
    let Some(Document::App(app)) = parse(text, "app.yaml", &vars(&[])).expect(text).pop() else { panic!("an App") };
    app
}

#[test]
fn the_short_manifest_has_one_instance_and_no_automatic_rollback() {
    let app = app_of(&mounted(""));
    assert!(!app.spec.rollout.auto_rollback);
    assert_eq!(default_scale(&app.spec.components["web"]), ScaleV1::Fixed { instances: 1 });
    assert_eq!(app.spec.components["web"].effective_queue_wait(), limits::VOLUME_QUEUE_WAIT_DEFAULT);
    assert_eq!(app_of(&to_yaml(&app)), app);
    assert!(matches!(scales(&app_of(&mounted("scale: {min: 0}")))["web"], ScaleV1::Auto { min: 0, max: 1, .. }));
}

#[test]
fn settings_that_need_two_instances_are_refused() {
    for (fields, expected) in [
        ("scale: {replicas: 0}", ""),
        ("scale: {min: 0, max: 1}, reuse: {mode: serial, sandboxes: 1}", ""),
        ("scale: {replicas: 2}", "E0112 scale.replicas"),
        ("scale: {min: 2}", "E0112 scale.min"),
        ("scale: {max: 2}", "E0112 scale.max"),
        ("scale: {perNode: true}", "E0112 scale.perNode"),
        ("placement: {regions: all}", "E0112 placement.regions"),
        ("placement: {regions: load}", "E0112 placement.regions"),
        ("reuse: {mode: serial, sandboxes: 2}", "E0112 reuse.sandboxes"),
        ("files: [{from: ./a, to: /app/data/a}]", ""),
        (&format!("files: [{{from: 'sha256:{}', to: /app/data}}]", "0".repeat(64)), "E0112 files[0].to"),
        ("files: [{from: ./a, to: /app/database}, {from: ./b, to: /app}]", ""),
    ] {
        assert_eq!(refusals(&mounted(fields)), expected, "{fields}");
    }
    let twice = document("App", &format!("defaults: {{{MOUNT}}}, components: {{api: {{source: ./a.wasm}}, web: {{source: ./a.wasm}}}}"));
    assert_eq!(refusals(&twice), "E0112 volume.to");
    assert_eq!(refusals(&hello(&format!("{{upstream: {{targets: ['http://a.test']}}, {MOUNT}}}"))), "E0112 volume");
    let job = |fields: &str| refusals(&document("Job", &format!("source: ./a.wasm, {MOUNT}, completions: 2, {fields}")));
    assert_eq!([job(""), job("parallelism: 2")], ["", "E0112 spec.parallelism"]);
}

#[test]
fn releases_that_need_two_revisions_are_refused() {
    for (rollout, field) in [
        ("{strategy: canary}", "strategy"),
        ("{strategy: blueGreen}", "strategy"),
        ("{steps: [{weight: 0}]}", "steps"),
        ("{autoRollback: true}", "autoRollback"),
        ("{watch: 5m}", "watch"),
        ("{gate: {errors: 1%}}", "gate"),
    ] {
        assert_eq!(refusals(&format!("{}  rollout: {rollout}\n", mounted(""))), format!("E0112 spec.rollout.{field}"));
    }
}

#[test]
fn mounts_are_separate_directories() {
    for (paths, expected) in [
        ("a: /data, b: /data2, c: /tmpl", ""),
        ("", "E0106 volume.paths"),
        ("a: /", "E0106 volume.paths.a"),
        ("a: /tmp", "E0106 volume.paths.a"),
        ("a: /tmp/db", "E0106 volume.paths.a"),
        ("a: data", "E0106 volume.paths.a"),
        ("a: /data/", "E0106 volume.paths.a"),
        ("a: /data/../etc", "E0106 volume.paths.a"),
        ("a: /data, b: /data", "E0106 volume.paths.b"),
        ("a: /data/db, b: /data", "E0106 volume.paths.b"),
    ] {
        assert_eq!(refusals(&hello(&format!("{{source: ./a.wasm, volume: {{to: notes, paths: {{{paths}}}}}}}"))), expected, "{paths}");
    }
}

#[test]
fn sizes_have_limits() {
    for (spec, expected) in [
        ("", ""),
        ("maxBytes: 1Mi", ""),
        ("maxBytes: 512Ki", "E0106 spec.maxBytes"),
        ("maxBytes: 100Gi", "E0106 spec.maxBytes"),
        ("maxBytes: 100Gi, provider: {url: 'postgres://db.test/a', secret: db}", ""),
    ] {
        assert_eq!(refusals(&document("Volume", spec)), expected, "{spec}");
    }
    let cluster = |size: &str| refusals(&document("Cluster", &format!("storage: {{maxBytes: {size}}}")).replace("notes", "cluster"));
    assert_eq!([cluster("4Gi"), cluster("5Gi")], ["", "E0106 spec.storage.maxBytes"]);
}
