//! `upstream`: its defaults, its stored form, and the fields that it refuses.

use serde_json::json;

use super::*;
use crate::{frozen, id::Digest, object::Limits, quantity::Bytes, upstream::UPSTREAM_DIGEST};

const UPSTREAM: &str = "upstream: {targets: ['http://old.example']}";

fn app_in_namespace(text: &str, limits: &Limits) -> App {
    let mut parsed = parse_with_places(text, "app.yaml", &vars(&[])).unwrap_or_else(|problems| panic!("{text}: {problems:?}"));
    let Document::App(mut app) = parsed.documents.remove(0) else { panic!("{text} is an app") };
    complete(&mut app, &parsed.places[0], limits).expect("the limits fit");
    app
}

fn upstream_app(fields: &str) -> App {
    app_in_namespace(&hello(&format!("{{{fields}}}")), &Limits::default())
}

#[track_caller]
fn check_refused(fields: &str, expected: &str) {
    let shown = outcome(&hello(&format!("{{{fields}}}")), None, &[]);
    assert!(shown.matches("error[").count() == 1 && shown.contains(expected), "{fields}: {shown}");
}

#[test]
fn an_exported_upstream_means_the_same_in_its_namespace() {
    let strict = Limits { max_in_flight: Some(7), memory: Some(Bytes(128 << 20)), ..Limits::default() };
    for (fields, limits, expected) in [
        ("routes: [{host: a.test}]", &Limits::default(), (1024, 1 << 30)),
        ("routes: [{host: a.test, maxBody: 10Mi}], resources: {maxInFlight: 100}", &Limits::default(), (100, 10 << 20)),
        ("routes: [{host: a.test}]", &strict, (7, 1 << 30)),
        ("routes: [{host: a.test}], resources: {maxInFlight: 1024, timeout: 5m}", &strict, (1024, 1 << 30)),
    ] {
        let upstream = "{targets: ['HTTPS://Old.example/', 'http://[2001:db8::1]:81'], protocol: http2, tls: {serverName: a.test}}";
        let app = app_in_namespace(&hello(&format!("{{upstream: {upstream}, {fields}}}")), limits);
        let web = &app.spec.components["web"];
        assert_eq!((web.resources.max_in_flight, web.routes[0].max_body.0), expected, "{fields}");
        assert_eq!(app_in_namespace(&yaml::write(&to_value(&app, limits)), limits), app);
        assert_eq!(from_canonical(json!(app)).expect("it is canonical"), app);
    }
}

#[test]
fn a_revision_has_the_targets_as_egress_rules_and_no_artifact() {
    let frozen = frozen::freeze(&upstream_app(&format!("{UPSTREAM}, placement: {{nodeSelector: {{net: old}}}}"))).expect("it is complete");
    let web = &frozen.spec.components[0];
    assert_eq!((web.digest, json!(web.egress)), (UPSTREAM_DIGEST, json!(["http://old.example:80"])));
    assert!(frozen.artifacts().is_empty() && frozen.node_selector(&web.name).is_some());
    assert!(frozen.has_data(&web.name), "it stays in the region of its targets");
}

#[test]
fn defaults_for_guests_leave_an_upstream_alone() {
    let defaults = "  defaults: {source: ./a.wasm, env: {A: b}, resources: {memory: 8Mi, timeout: 9s}}\n";
    let app = app_in_namespace(&(hello(&format!("{{{UPSTREAM}}}")) + defaults), &Limits::default());
    assert_eq!(app, upstream_app(&format!("{UPSTREAM}, resources: {{timeout: 9s}}")));
}

#[test]
fn fields_without_effect_are_refused() {
    for field in [
        "build: {command: make}",
        "env: {A: b}",
        "config: {config: shared}",
        "secrets: {A: {secret: db, key: a}}",
        "args: [a]",
        "files: [{from: ./a, to: /a}]",
        "reuse: {}",
        "links: {http: {api: {to: other/api}}}",
        "egress: {allow: ['https://a.test']}",
        "resources: {memory: 64Mi}",
        "resources: {instanceMemory: 1Gi}",
        "resources: {reserve: 8Mi}",
        "resources: {cpu: 100m}",
        "resources: {cpuTime: 1s}",
        "routes: [{host: a.test, websocket: true}]",
        "routes: [{host: a.test, hashBy: ip}]",
    ] {
        check_refused(&format!("{UPSTREAM}, {field}"), "would have no effect");
    }
    check_refused(&format!("{UPSTREAM}, source: ./a.wasm"), "are mutually exclusive");
}

#[test]
fn a_wrong_upstream_gets_one_error() {
    for (upstream, expected) in [
        ("'http://a.test'", "must be a map of targets"),
        ("{}", "has no `targets`"),
        ("{targets: []}", "has 0 targets"),
        ("{targets: ['a.test:80']}", "start it with http://"),
        ("{targets: ['tcp://a.test:80']}", "start it with http://"),
        ("{targets: ['http://a.test/v1']}", "without a path"),
        ("{targets: ['http://10.0.0.0/8']}", "one host"),
        ("{targets: ['http://*.test']}", "one server"),
        ("{targets: ['http://ana@a.test']}", "without a user name"),
        ("{targets: ['http://a.test', 'http://A.test:80/']}", "twice"),
        ("{targets: ['http://a.test'], tls: {serverName: a.test}}", "no target uses TLS"),
        ("{targets: ['https://a.test'], tls: {serverName: 'a.test:443'}}", "is not a host name"),
        ("{targets: ['https://a.test'], tls: {ca: ./ca.pem}}", "contains no certificate"),
        ("{targets: ['https://a.test'], tls: {ca: '-----BEGIN PRIVATE KEY-----'}}", "contains a private key"),
    ] {
        check_refused(&format!("upstream: {upstream}"), expected);
    }
}

#[test]
fn the_api_has_the_same_rules() {
    for (field, value, code) in [
        ("source", json!({"digest": {"digest": Digest::of(b""), "from": ""}}), Code::E0112),
        ("egress", json!({"allow": ["https://a.test:443"]}), Code::E0112),
        ("upstream", json!({"targets": ["http://0.0.0.0/0:80"]}), Code::E0103),
        ("upstream", json!(null), Code::E0105),
    ] {
        let mut app = json!(upstream_app(UPSTREAM));
        app["spec"]["components"]["web"][field] = value;
        assert_eq!(from_canonical(app).expect_err(field).0[0].code, code);
    }
}

#[test]
fn a_target_that_is_always_denied_gets_a_warning() {
    for (target, expected) in [("localhost:81", 1), ("127.0.0.1:7070", 1), ("127.0.0.1:81", 0)] {
        let app = upstream_app(&format!("upstream: {{targets: ['http://{target}']}}"));
        assert_eq!(warnings(&app, &["127.0.0.1:7070".to_owned()]).len(), expected, "{target}");
    }
}
