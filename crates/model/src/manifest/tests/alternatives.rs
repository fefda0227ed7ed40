//! Fields that people expect, and defaults that they write out.

use super::*;
use crate::manifest::alternatives::FIELDS;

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

fn split(name: &str) -> (&str, &str) {
    name.split_once('.').expect("Record.field")
}

#[test]
fn written_defaults_leave_the_canonical_form_unchanged() {
    let defaults: [(&str, &[&str]); 9] = [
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
    for (name, accepted) in defaults {
        let (record, field) = split(name);
        for value in accepted {
            let written = canonical_bytes(&manifest(record, &format!("{field}: {value}")));
            assert_eq!(written, canonical_bytes(&manifest(record, "")), "{name}: {value}");
        }
    }
}

#[test]
fn an_expected_field_is_refused_with_its_alternative() {
    for (record, field, help) in FIELDS {
        let problems = parse(&manifest(record, &format!("{field}: 1")), "app.yaml", &vars(&[])).expect_err(field);
        let problem = problems.0.iter().find(|problem| problem.path.ends_with(field)).expect(field);
        assert!(problem.code == Code::E0102 && problem.help == *help, "{problem:?}");
    }
}

#[test]
fn suggestions_name_only_existing_fields() {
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
