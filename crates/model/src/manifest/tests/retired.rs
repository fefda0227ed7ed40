//! Retired fields: their defaults are accepted and change nothing, other values are refused, and nothing advertises them.

use std::collections::BTreeSet;

use super::*;
use crate::kinds::{self, Field, Record};

/// Each retired field as `Record.field`, with values that are accepted and one that is refused.
const RETIRED: &[(&str, &[&str], &str)] = &[
    ("Rollout.maxSurge", &["25%"], "1"),
    ("Rollout.maxUnavailable", &["0"], "1"),
    ("Rollout.healthyAfter", &["1s", "1000ms"], "5s"),
    ("Rollout.deadline", &["5m", "300s"], "soon"),
    ("Scale.tolerance", &["10%"], "20%"),
    ("Scale.idleAfter", &["60s"], "5m"),
    ("Target.rps", &[], "50"),
    ("Target.cpu", &[], "70%"),
    ("Target.queueLag", &[], "0"),
    ("Target.p95Latency", &[], "1s"),
    ("Stabilize.up", &["0s"], "10s"),
    ("Route.retry", &["{}", "{attempts: 2}", "{attempts: 2, on: [connect, refused], budget: 20%}"], "{attempts: 50}"),
    ("Route.sticky", &[], "cookie"),
    ("Route.priority", &["0"], "5000"),
    ("Tls.acme", &[], "le"),
    ("Links.wasi:keyvalue", &["{}"], "{a: {to: b, bucket: c}}"),
    ("Links.shoal:messaging", &["{}"], "{a: {to: b, topics: [c]}}"),
    ("Messages.group", &[], "workers"),
    ("StoreSpec.onDelete", &["retain"], "delete"),
    ("StoreSpec.allowFrom", &["[]"], "[shop/api]"),
    ("QueueSpec.onDelete", &["retain"], "delete"),
    ("QueueSpec.allowFrom", &["[]"], "[shop/api]"),
    ("NamespaceSpec.registries", &["[]"], "[ghcr.io]"),
    ("ClusterSpec.registries", &[], "{ghcr.io: {secret: a}}"),
    ("ClusterSpec.drains", &[], "{logs: [{url: a}]}"),
    ("ClusterSpec.defaults", &[], "{env: {A: b}}"),
];

/// A manifest with `fields` in its `record`.
fn manifest(record: &str, fields: &str) -> String {
    let component = |section: String| hello(&format!("{{source: ./a.wasm, {section}}}"));
    let object =
        |kind: &str, spec: &str| format!("apiVersion: shoal.dev/v1\nkind: {kind}\nmetadata: {{name: a}}\nspec: {{{spec}{fields}}}\n");
    match record {
        "Rollout" => rolled_out(&format!("{{{fields}}}")),
        "Scale" => component(format!("scale: {{{fields}}}")),
        "Target" => component(format!("scale: {{target: {{{fields}}}}}")),
        "Stabilize" => component(format!("scale: {{stabilize: {{{fields}}}}}")),
        "Placement" => component(format!("placement: {{{fields}}}")),
        "Resources" => component(format!("resources: {{{fields}}}")),
        "Links" => component(format!("links: {{{fields}}}")),
        "Messages" => component(format!("triggers: {{messages: {{from: a, topic: b, {fields}}}}}")),
        "Route" => routed(&format!("[{{host: a.com}}, {{host: b.com, {fields}}}]")),
        "Tls" => routed(&format!("[{{host: a.com, tls: {{{fields}}}}}]")),
        "StoreSpec" => object("Store", "buckets: {a: {}}, "),
        "QueueSpec" => object("Queue", "topics: {a: {}}, "),
        "NamespaceSpec" => object("Namespace", ""),
        "ClusterSpec" => object("Cluster", ""),
        other => panic!("no manifest has a {other}"),
    }
}

/// Every field of the format by `Record.field`.
fn all_fields() -> BTreeMap<String, &'static Field> {
    let mut fields = BTreeMap::new();
    let mut records: Vec<&Record> = kinds::writable().map(|(_, spec)| spec).collect();
    while let Some(record) = records.pop() {
        for field in record.fields {
            fields.insert(format!("{}.{}", record.name, field.name), field);
            records.extend(field.shape.record());
        }
    }
    fields
}

fn split(name: &str) -> (&str, &str) {
    name.split_once('.').expect("Record.field")
}

fn check_warnings(text: &str, expected: Expect) {
    let parsed = parse_with_places(text, "app.yaml", &vars(&[])).expect("nothing is refused");
    let [Document::App(app)] = parsed.documents.as_slice() else { panic!("{text} is one app") };
    let line = |warning: Problem| format!("{} {}\n  {}\n", warning.code, warning.message, warning.help);
    expected.assert_eq(&written_without_effect(app, &parsed.places[0]).into_iter().map(line).collect::<String>());
}

#[test]
fn the_table_has_every_retired_field() {
    let retired: BTreeSet<String> = all_fields().into_iter().filter(|(_, field)| field.retired).map(|(name, _)| name).collect();
    assert_eq!(retired, RETIRED.iter().map(|(name, ..)| (*name).to_owned()).collect());
}

#[test]
fn written_defaults_leave_the_canonical_form_unchanged() {
    let planned: [(&str, &[&str]); 9] = [
        ("Route.compress", &["false"]),
        ("Route.websocket", &["false"]),
        ("Route.responseHeaders", &["{}"]),
        ("Resources.cpu", &["100m"]),
        ("Placement.spread", &["[node, zone]"]),
        ("Placement.affinity", &["[]"]),
        ("Placement.antiAffinity", &["[]"]),
        ("Placement.tolerations", &["[]"]),
        ("Placement.priority", &["0"]),
    ];
    for (name, accepted) in RETIRED.iter().map(|(name, accepted, _)| (*name, *accepted)).chain(planned) {
        let (record, field) = split(name);
        for value in accepted {
            let written = canonical_bytes(&manifest(record, &format!("{field}: {value}")));
            assert_eq!(written, canonical_bytes(&manifest(record, "")), "{name}: {value}");
        }
    }
}

#[test]
fn other_values_get_one_refusal_with_the_remedy() {
    let fields = all_fields();
    for (name, _, refused) in RETIRED {
        let (record, field) = split(name);
        let problems = parse(&manifest(record, &format!("{field}: {refused}")), "app.yaml", &vars(&[])).expect_err(name);
        let problems: Vec<_> = problems.0.iter().filter(|problem| !["kind", "metadata.name"].contains(&&*problem.path)).collect();
        let [problem] = problems.as_slice() else { panic!("{name}: {problems:?}") };
        assert!(problem.code == Code::E0107 && problem.message.ends_with("is retired"), "{problem:?}");
        assert_eq!(problem.help, fields[*name].instead);
    }
}

#[test]
fn remedies_name_only_fields_in_effect() {
    let fields = all_fields();
    let is_refused = |word: &str| {
        let mut namesakes = fields.values().filter(|field| field.name == word).peekable();
        namesakes.peek().is_some() && namesakes.all(|field| !field.is_in_effect())
    };
    for (name, field) in fields.iter().filter(|(_, field)| !field.is_in_effect()) {
        assert!(field.instead.len() > "remove it".len(), "{name} names no way");
        let mut quoted = field.instead.split('`').skip(1).step_by(2).flat_map(|code| code.split(['.', ':']));
        assert_eq!(quoted.find(|word| is_refused(word)), None, "{name}");
    }
}

#[test]
fn suggestions_leave_out_retired_fields() {
    check(
        &rolled_out("{deadlin: 5m}"),
        expect![[r#"
        error[E0102]: unknown field `deadlin` in `spec.rollout`
         --> app.yaml:7:13
          |
        7 |   rollout: {deadlin: 5m}
          |             ^^^^^^^ unknown field
          = help: the fields are strategy, steps, watch, gate, autoRollback
    "#]],
    );
    check(
        &manifest("Scale", "rps: 5"),
        expect![[r#"
        error[E0102]: unknown field `rps` in `scale` of component `web`
         --> app.yaml:6:37
          |
        6 |     web: {source: ./a.wasm, scale: {rps: 5}}
          |                                     ^^^ unknown field
          = help: the fields are replicas, min, max, target, stabilize, perNode
    "#]],
    );
    check(
        &manifest("Scale", "stabilize: 5s"),
        expect![[r#"
        error[E0103]: `scale.stabilize` of component `web` must be a map of down, and this is `5s`
         --> app.yaml:6:48
          |
        6 |     web: {source: ./a.wasm, scale: {stabilize: 5s}}
          |                                                ^^ expected a map
    "#]],
    );
}

#[test]
fn warns_about_defaults_that_promise_what_does_not_happen() {
    check_warnings(
        &rolled_out("{maxSurge: 25%, healthyAfter: 1s, deadline: 5m}"),
        expect![[r#"
        E0107 `spec.rollout.maxSurge` is retired and has no effect: a new revision starts all its instances at once, beside the old ones
          remove it: on a full node a new instance takes over the memory of an old one, so a rollout needs no extra capacity
        E0107 `spec.rollout.healthyAfter` is retired and has no effect: an instance counts as soon as it is ready
          remove it: a new revision is judged by real requests; `rollout.gate` and `rollout.watch` set how strictly and how long
        E0107 `spec.rollout.deadline` is retired and has no effect: a rollout that makes no progress keeps waiting, and does not fail
          remove it; limit the wait with   shoal apply --timeout 5m   and give up with   shoal rollout abort
    "#]],
    );
    check_warnings(
        &manifest("Scale", "tolerance: 10%, idleAfter: 60s, stabilize: {down: 5m}"),
        expect![[r#"
        E0107 `scale.tolerance` of component `web` is retired and has no effect: the margin around the target is built in, and is not a fixed percentage
          remove it: the number of instances has a margin built in, and `stabilize.down` delays scaling down
        E0107 `scale.idleAfter` of component `web` is retired and has no effect: `stabilize.down` applies instead, which is 5m
          remove it
    "#]],
    );
    check_warnings(
        &manifest("Route", "retry: {attempts: 2}"),
        expect![[r#"
        E0107 `routes[1].retry` of component `web` is retired and has no effect: the gateway retries by fixed rules, with a different number of attempts and no retry budget
          remove it: requests that are safe to repeat are retried already; retrying a 5xx multiplies load, and is left to the client
    "#]],
    );
    check_warnings(
        &(hello("{source: ./a.wasm}") + "  defaults: {scale: {tolerance: 10%}}\n"),
        expect![[r#"
        E0107 `scale.tolerance` of component `web` is retired and has no effect: the margin around the target is built in, and is not a fixed percentage
          remove it: the number of instances has a margin built in, and `stabilize.down` delays scaling down
    "#]],
    );
}

#[test]
fn defaults_that_hold_get_no_warning() {
    for (record, fields) in [
        ("Rollout", "maxUnavailable: 0, autoRollback: true, watch: 60s, deadline: null"),
        ("Scale", "min: 0, idleAfter: 60s, stabilize: {up: 0s}"),
        ("Route", "compress: false, priority: 0"),
        ("Placement", "spread: [node, zone], priority: 0"),
        ("Resources", "cpu: 100m"),
    ] {
        check_warnings(&manifest(record, fields), expect![""]);
    }
}
