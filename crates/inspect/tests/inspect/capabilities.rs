//! Tests WASI 0.2 and 0.3 components: concurrency, reuse and permissions.

use std::collections::BTreeSet;

use expect_test::{Expect, expect};
use inspect::{Handler, Inspection, host_interfaces, inspect, permission};
use model::{
    app::{Component, Reuse, ReuseMode},
    egress::Egress,
};

use crate::support;

fn component(mode: Option<ReuseMode>, rules: &[&str]) -> Component {
    let egress = Egress::allowing(rules.iter().map(|rule| rule.parse().unwrap()).collect());
    Component { reuse: mode.map(|mode| Reuse { mode: Some(mode), ..Reuse::default() }), egress, ..support::component() }
}

fn file(imports: &[&str], exports: &[&str]) -> Inspection {
    let imports: String = imports.iter().map(|name| format!("(import \"{name}\" (instance))")).collect();
    let exports: String = exports.iter().map(|name| format!("(export \"{name}\" (instance $i))")).collect();
    inspect(&wat::parse_str(format!("(component {imports} (instance $i) {exports})")).unwrap()).unwrap()
}

#[test]
fn accepts_component_with_wasi_02_and_03_imports() {
    let inspection = file(
        &[
            "wasi:cli/environment@0.2.0",
            "wasi:cli/types@0.3.1",
            "wasi:clocks/system-clock@0.3.0",
            "wasi:filesystem/preopens@0.3.0",
            "wasi:http/types@0.3.0",
            "wasi:http/types@0.2.9",
            "wasi:http/client@0.3.0",
            "wasi:io/streams@0.2.6",
            "wasi:logging/logging@0.1.0-draft",
            "wasi:random/random@0.3.0",
            "wasi:sockets/ip-name-lookup@0.3.0",
        ],
        &["wasi:http/incoming-handler@0.2.0", "wasi:http/handler@0.3.0"],
    );
    assert_eq!((inspection.handler, inspection.needs_concurrency), (Handler::Http03, true));
    assert_eq!(host_interfaces::incompatibilities(&inspection, &component(None, &[]), &"web".parse().unwrap()), []);
}

#[test]
fn rejects_interfaces_missing_in_wasi_03() {
    let missing =
        ["wasi:http/handler@0.3.0", "wasi:io/poll@0.3.0", "wasi:clocks/timezone@0.3.0", "wasi:cli/run@0.3.0", "wasi:logging/logging@0.1.0"];
    for name in missing {
        assert!(!host_interfaces::is_offered(name), "{name}");
    }
    let inspection = file(&["wasi:http/handler@0.3.0", "wasi:sockets/tcp@0.3.0"], &["wasi:http/handler@0.3.0"]);
    let problems = host_interfaces::incompatibilities(&inspection, &component(None, &[]), &"web".parse().unwrap());
    let report: String =
        problems.iter().map(|problem| format!("{} {}: {}; {}\n", problem.code, problem.message, problem.label, problem.help)).collect();
    expect![[r#"
        E0204 component `web` imports `wasi:http/handler@0.3.0`, and nothing provides it: a middleware without `next`; name the component behind it:   next: COMPONENT
        E0204 component `web` imports `wasi:sockets/tcp@0.3.0`, and nothing provides it: `wasi:sockets@0.3.0` has no `tcp` here; the host has types, ip-name-lookup of `wasi:sockets@0.3.0`
    "#]].assert_eq(&report);
}

/// Bindings for a larger world import `wasi:http/handler` only for its types.
#[test]
fn ignores_imports_that_only_define_types() {
    let check = |inside: &str, expected: &[&str]| {
        let text = format!(
            r#"(component
                 (import "wasi:http/types@0.3.0" (instance $types (export "response" (type (sub resource)))))
                 (type (list u8))
                 (alias export $types "response" (type $response))
                 (import "acme:named/type" (type (eq $response)))
                 (type $handler (instance (alias outer 1 $response (type $r)) (export "response" (type (eq $r))) {inside}))
                 (import "wasi:http/handler@0.3.0" (instance (type $handler))))"#
        );
        let inspection = inspect(&wat::parse_str(text).unwrap()).unwrap();
        let names: Vec<&str> = inspection.imports.iter().map(|import| import.name.as_str()).collect();
        assert_eq!(names, expected, "{inside}");
    };
    let without = ["wasi:http/types@0.3.0", "acme:named/type"];
    let with = ["wasi:http/types@0.3.0", "acme:named/type", "wasi:http/handler@0.3.0"];
    check("", &without);
    check(r#"(type $list (list u8)) (export "list" (type (eq $list)))"#, &without);
    check(r#"(export "handle" (func))"#, &with);
    check(r#"(export "own" (type (sub resource)))"#, &with);
}

#[track_caller]
fn check_concurrency(inside: &str, expected: bool) {
    let bytes = wat::parse_str(format!("(component {inside})")).unwrap();
    assert_eq!(inspect::needs_concurrency(&bytes), expected, "{inside}");
    assert_eq!(inspect(&bytes).unwrap().needs_concurrency, expected, "{inside}");
}

#[test]
fn detects_async_features() {
    for plain in [
        "",
        "(import \"wasi:http/types@0.2.0\" (instance))",
        "(import \"acme:a/b@0.3.0\" (instance))",
        "(type (list u8))",
        "(import \"f\" (func (param \"a\" string)))",
    ] {
        check_concurrency(plain, false);
    }
    for concurrent in [
        "(import \"wasi:clocks/types@0.3.0\" (instance))",
        "(type (stream u8))",
        "(type (future))",
        "(import \"f\" (func async (param \"a\" string)))",
        "(import \"acme:a/b\" (instance (type (future string))))",
        "(component (type (component (type (instance (type (stream)))))))",
        "(core func (canon waitable-set.new))",
        "(core func (canon task.cancel))",
        "(import \"f\" (func $f async)) (core func (canon lower (func $f) async))",
        "(core module $m (func (export \"f\"))) (core instance $i (instantiate $m)) \
         (component (core func (canon backpressure.inc)))",
    ] {
        check_concurrency(concurrent, true);
    }
    assert!(!inspect::needs_concurrency(b"not wasm at all"));
}

#[test]
fn rejects_concurrent_reuse_for_wasi_02() {
    let name = "web".parse().unwrap();
    for (export, mode, refused) in [
        ("wasi:http/incoming-handler@0.2.0", ReuseMode::Concurrent, true),
        ("wasi:http/incoming-handler@0.2.0", ReuseMode::Serial, false),
        ("wasi:http/incoming-handler@0.2.0", ReuseMode::Fresh, false),
        ("wasi:http/handler@0.3.0", ReuseMode::Concurrent, false),
        ("wasi:http/handler@0.3.0", ReuseMode::Fresh, false),
        ("wasi:cli/run@0.2.0", ReuseMode::Concurrent, true),
    ] {
        let problems = host_interfaces::incompatibilities(&file(&[], &[export]), &component(Some(mode), &[]), &name);
        let codes: Vec<&str> = problems.iter().map(|problem| problem.code.as_str()).collect();
        assert_eq!(codes, if refused { vec!["E0210"] } else { vec![] }, "{export} {mode:?}");
        assert!(
            problems
                .iter()
                .all(|problem| problem.help.contains("reuse: {mode: serial}") && problem.path == "spec.components.web.reuse.mode")
        );
    }
}

#[test]
fn rejects_reuse_without_mode_for_wasi_02() {
    let report = |export: &str, reuse: Reuse| {
        let component = Component { reuse: Some(reuse), ..component(None, &[]) };
        let problems = host_interfaces::incompatibilities(&file(&[], &[export]), &component, &"web".parse().unwrap());
        problems.iter().map(|problem| format!("{} {}", problem.code, problem.path)).collect::<Vec<_>>()
    };
    let older = "wasi:http/incoming-handler@0.2.0";
    let newer = "wasi:http/handler@0.3.0";
    let often = Reuse { max_requests: 1_000, ..Reuse::default() };
    assert_eq!(report(older, often.clone()), ["E0210 spec.components.web.reuse"]);
    assert_eq!(report(newer, often.clone()), [""; 0], "WASI 0.3 reuses sandboxes by default");
    assert_eq!(report(older, Reuse::default()), [""; 0], "defaults are accepted");
    for mode in [ReuseMode::Fresh, ReuseMode::Serial] {
        assert_eq!(report(older, Reuse { mode: Some(mode), ..often.clone() }), [""; 0], "{mode:?}");
    }
}

#[track_caller]
fn check_permissions(mode: Option<ReuseMode>, rules: &[&str], inspection: Option<&Inspection>, expected: Expect) {
    let report: String = permission::required(&component(mode, rules), inspection).iter().map(|one| format!("{one}\n")).collect();
    expected.assert_eq(&report);
}

#[test]
fn lists_permissions_of_component() {
    let imports = [
        "wasi:io/poll@0.2.0",
        "wasi:http/types@0.2.0",
        "wasi:http/outgoing-handler@0.2.0",
        "wasi:sockets/tcp@0.2.0",
        "wasi:sockets/udp@0.2.0",
    ];
    let mut older = file(&imports, &["wasi:http/incoming-handler@0.2.0"]);
    check_permissions(
        None,
        &["https://api.example"],
        Some(&older),
        expect![[r#"
        reach https://api.example:443
        call wasi:http/outgoing-handler
        call wasi:sockets
    "#]],
    );
    older.language = Some("Python".into());
    check_permissions(
        Some(ReuseMode::Serial),
        &[],
        Some(&older),
        expect![[r#"
        keep a sandbox for several requests
        call wasi:http/outgoing-handler
    "#]],
    );
    older.language = Some("JavaScript".into());
    check_permissions(
        Some(ReuseMode::Fresh),
        &[],
        Some(&older),
        expect![[r#"
        call wasi:sockets
    "#]],
    );
    let newer = file(&["wasi:http/client@0.3.0"], &["wasi:http/handler@0.3.0"]);
    check_permissions(
        None,
        &[],
        Some(&newer),
        expect![[r#"
        keep a sandbox for several requests
        call wasi:http/outgoing-handler
    "#]],
    );
    check_permissions(
        Some(ReuseMode::Fresh),
        &[],
        Some(&newer),
        expect![[r#"
        call wasi:http/outgoing-handler
    "#]],
    );
    check_permissions(
        None,
        &["http://10.0.0.0/8", "https://api.example"],
        None,
        expect![[r#"
        reach http://10.0.0.0/8:80
        reach https://api.example:443
    "#]],
    );
}

#[test]
fn narrower_egress_rule_is_no_added_permission() {
    let gained = |before: &[&str], after: &[&str]| {
        let [before, after] = [before, after].map(|rules| permission::required(&component(None, rules), None));
        permission::added(&before, &after).map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(gained(&["https://*.example"], &["https://a.example"]), [""; 0]);
    assert_eq!(gained(&["https://a.example"], &["https://*.example"]), ["reach https://*.example:443"]);
    assert_eq!(gained(&["https://a.example"], &[]), [""; 0]);
    assert_eq!(permission::added(&BTreeSet::new(), &BTreeSet::new()).count(), 0);
}

#[test]
fn inspection_from_names_equals_inspection_from_bytes() {
    let read = file(&["wasi:http/types@0.3.0"], &["wasi:http/handler@0.3.0"]);
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
    let built =
        Inspection::from_names(read.size, read.digest, None, &names(&["wasi:http/types@0.3.0"]), &names(&["wasi:http/handler@0.3.0"]));
    assert_eq!(built, read);
}

#[test]
fn recognizes_imports_of_language_runtimes() {
    for (language, import, brought) in [
        (Some("Python"), "wasi:sockets/tcp@0.2.0", true),
        (Some("Python"), "wasi:http/outgoing-handler@0.2.0", false),
        (Some("JavaScript"), "wasi:http/outgoing-handler@0.2.0", true),
        (Some("JavaScript"), "wasi:sockets/tcp@0.2.0", false),
        (Some("Rust"), "wasi:filesystem/types@0.2.0", true),
        (Some("Rust"), "wasi:sockets/tcp@0.2.0", false),
        (Some("Rust"), "acme:a/b@1.0.0", false),
        (None, "wasi:filesystem/types@0.2.0", false),
    ] {
        let mut inspection = file(&[import], &[]);
        inspection.language = language.map(str::to_owned);
        assert_eq!(inspection.is_runtime_import(&inspection.imports[0]), brought, "{language:?} {import}");
    }
}
