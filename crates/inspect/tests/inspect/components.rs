//! Tests `inspect` and the reported problems, one component per row.

use std::collections::BTreeMap;

use expect_test::{Expect, expect};
use inspect::{InspectError, host_interfaces, inspect};
use model::{
    app::{Component, Route},
    problem::Problem,
    quantity::{Bytes, Millis},
};

use crate::support;

fn component(routed: bool) -> Component {
    let route = Route {
        host: "hello.localhost".into(),
        path: "/".into(),
        exact: false,
        parameters: false,
        methods: Vec::new(),
        headers: BTreeMap::new(),
        rewrite: None,
        timeout: Millis(30_000),
        idle_timeout: Millis(300_000),
        max_body: Bytes(10 << 20),
        tls: None,
        https: None,
        auth: Default::default(),
        rate_limit: None,
        cors: None,
        response_headers: BTreeMap::new(),
        redirect: None,
        compress: false,
        hash_by: None,
        allow_headers: Vec::new(),
        websocket: false,
    };
    Component { routes: if routed { vec![route] } else { Vec::new() }, ..support::component() }
}

fn problem_text(problem: &Problem) -> String {
    format!("{} {}\n  {}: {}\n  help: {}\n", problem.code, problem.message, problem.path, problem.label, problem.help)
}

#[track_caller]
fn check_bytes(bytes: &[u8], routed: bool, expected: Expect) {
    let name = "web".parse().unwrap();
    let text = match inspect(bytes) {
        Err(error) => problem_text(&error.problem(&name)),
        Ok(inspection) => {
            let problems: String =
                host_interfaces::incompatibilities(&inspection, &component(routed), &name).iter().map(problem_text).collect();
            format!("{:?}\n{problems}", inspection.handler)
        }
    };
    expected.assert_eq(&text);
}

#[track_caller]
fn check(text: &str, expected: Expect) {
    check_bytes(&wat::parse_str(text).unwrap(), true, expected);
}

/// A component with these imports and an HTTP handler.
fn with_imports(names: &[&str]) -> String {
    let imports: String = names.iter().map(|name| format!("(import \"{name}\" (instance))")).collect();
    format!("(component {imports} (instance $i) (export \"wasi:http/incoming-handler@0.2.12\" (instance $i)))")
}

#[test]
fn accepts_any_wasi_02_patch_version() {
    check(
        &with_imports(&[
            "wasi:cli/environment@0.2.0",
            "wasi:io/streams@0.2.6",
            "wasi:clocks/wall-clock@0.2.10",
            "wasi:http/types@0.2.99",
            "wasi:http/outgoing-handler@0.2.12",
            "wasi:sockets/tcp@0.2.3",
            "wasi:config/store@0.2.0-rc.1",
        ]),
        expect![[r#"
            Http02
        "#]],
    );
}

#[test]
fn rejects_unknown_imports_with_help() {
    check(
        &with_imports(&[
            "acme:billing/ledger@1.2.0",
            "wasi:keyvalue/store@0.2.0-draft",
            "wasi:keyvalue/atomics@0.2.0-draft",
            "wasi:http/types@0.2.0",
        ]),
        expect![[r#"
            Http02
            E0204 component `web` imports `acme:billing/ledger@1.2.0`, and nothing provides it
              spec.components.web: `acme:billing` is not a package of this host
              help: name the library that exports it:   uses: {"acme:billing": ./library.wasm}
        "#]],
    );
    check(
        &with_imports(&["wasi:http/types@0.1.0", "wasi:http/types@0.2.0-rc-2023-11-10"]),
        expect![[r#"
            Http02
            E0204 component `web` imports `wasi:http/types@0.1.0`, and nothing provides it
              spec.components.web: version 0.1.0, and the host has 0.2.12 and 0.3.0; it also imports `wasi:http/types@0.2.0-rc-2023-11-10`
              help: build the component against `wasi:http/types@0.2.12`
        "#]],
    );
    check(
        &with_imports(&["wasi:clocks/timezone@0.2.0", "wasi:config/runtime@0.2.0-draft", "wasi:threads/spawn@0.1.0"]),
        expect![[r#"
            Http02
            E0204 component `web` imports `wasi:clocks/timezone@0.2.0`, and nothing provides it
              spec.components.web: `wasi:clocks@0.2.12` has no `timezone` here
              help: the host has monotonic-clock, wall-clock of `wasi:clocks@0.2.12`
            E0204 component `web` imports `wasi:config/runtime@0.2.0-draft`, and nothing provides it
              spec.components.web: the host has `wasi:config/store@0.2.0-rc.1`
              help: build the component without `wasi:config/runtime`
            E0204 component `web` imports `wasi:threads/spawn@0.1.0`, and nothing provides it
              spec.components.web: `wasi:threads` is not supported
              help: build the component without `wasi:threads`
        "#]],
    );
    check(
        &with_imports(&["wasi:http/incoming-handler@0.2.0", "wasi:io/poll"]),
        expect![[r#"
            Http02
            E0204 component `web` imports `wasi:http/incoming-handler@0.2.0`, and nothing provides it
              spec.components.web: a middleware of WASI 0.2
              help: build it for `wasi:http/handler@0.3.0` and set `next`, or name the program behind it in `uses`
            E0204 component `web` imports `wasi:io/poll`, and nothing provides it
              spec.components.web: an import without a version, and the host has 0.2.12 and 0.3.0
              help: build the component against `wasi:io/poll@0.2.12`
        "#]],
    );
    check(
        r#"(component (import "log" (func)) (instance $i) (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#,
        expect![[r#"
            Http02
            E0204 component `web` imports `log`, and nothing provides it
              spec.components.web: a function outside any interface
              help: name the library that exports it:   uses: {"log": ./library.wasm}
        "#]],
    );
}

#[test]
fn accepts_type_imports() {
    check(
        r#"(component (type $t string) (import "name" (type (eq $t))) (instance $i) (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#,
        expect![[r#"
            Http02
        "#]],
    );
}

#[test]
fn rejects_wasi_03_release_candidates() {
    let made_for = |version: &str| {
        format!(
            "(component (import \"wasi:http/types@{version}\" (instance)) (instance $i) (export \"wasi:http/handler@{version}\" (instance $i)))"
        )
    };
    check(
        &made_for("0.3.0-rc-2025-09-16"),
        expect![[r#"
            Http03
            E0203 component `web` is made for WASI 0.3.0-rc-2025-09-16, a release candidate, and this host supports only releases
              spec.components.web.source: answers requests by `wasi:http/handler`
              help: build it for the final WASI 0.3.0, or for WASI 0.2; with Spin use spin-sdk 7 (Rust) or 5 (Python)
        "#]],
    );
    check(
        &with_imports(&["wasi:clocks/monotonic-clock@0.3.0-draft"]),
        expect![[r#"
            Http02
            E0203 component `web` is made for WASI 0.3.0-draft, a release candidate, and this host supports only releases
              spec.components.web.source: imports interfaces of WASI 0.3
              help: build it for the final WASI 0.3.0, or for WASI 0.2; with Spin use spin-sdk 7 (Rust) or 5 (Python)
        "#]],
    );
    check(
        &made_for("0.3.0"),
        expect![[r#"
        Http03
    "#]],
    );
    check(
        &made_for("0.3.7"),
        expect![[r#"
        Http03
    "#]],
    );
    check(
        &made_for("0.4.0"),
        expect![[r#"
            Http03
            E0204 component `web` imports `wasi:http/types@0.4.0`, and nothing provides it
              spec.components.web: version 0.4.0, and the host has 0.2.12 and 0.3.0
              help: build the component against `wasi:http/types@0.2.12`
            E0205 component `web` has routes, but exports no `wasi:http/incoming-handler` or `wasi:http/handler`
              spec.components.web.routes: it exports `wasi:http/handler@0.4.0`
              help: export `wasi:http/incoming-handler@0.2.12` (in Rust `#[wstd::http_server]`); messages of a Queue arrive as requests too
        "#]],
    );
}

#[test]
fn names_release_candidate_despite_unknown_encoding() {
    let mut bytes = wat::parse_str("(component (import \"wasi:http/types@0.3.0-rc-2025-09-16\" (instance)))").unwrap();
    // An unknown section kind.
    bytes.extend([0x7f, 0x00]);
    check_bytes(
        &bytes,
        true,
        expect![[r#"
            None
            E0203 component `web` is made for WASI 0.3.0-rc-2025-09-16, a release candidate, and this host supports only releases
              spec.components.web.source: imports interfaces of WASI 0.3
              help: build it for the final WASI 0.3.0, or for WASI 0.2; with Spin use spin-sdk 7 (Rust) or 5 (Python)
        "#]],
    );
}

#[test]
fn rejects_routes_without_http_handler() {
    check(
        "(component)",
        expect![[r#"
            None
            E0205 component `web` has routes, but exports no `wasi:http/incoming-handler` or `wasi:http/handler`
              spec.components.web.routes: it exports nothing
              help: export `wasi:http/incoming-handler@0.2.12` (in Rust `#[wstd::http_server]`); messages of a Queue arrive as requests too
        "#]],
    );
    check_bytes(
        &wat::parse_str("(component)").unwrap(),
        false,
        expect![[r#"
            None
        "#]],
    );
    check(
        "(component (instance $i) (export \"wasi:cli/run@0.2.12\" (instance $i)))",
        expect![[r#"
            Command
            E0205 component `web` has routes, but exports no `wasi:http/incoming-handler` or `wasi:http/handler`
              spec.components.web.routes: a program that runs once (`wasi:cli/run`)
              help: use `kind: Job` to run it to completion, or answer requests instead (in Rust `#[wstd::http_server]`)
        "#]],
    );
    check(
        "(component (instance $i) (export \"wasi:http/incoming-handler@0.1.0\" (instance $i)))",
        expect![[r#"
            None
            E0205 component `web` has routes, but exports no `wasi:http/incoming-handler` or `wasi:http/handler`
              spec.components.web.routes: it exports `wasi:http/incoming-handler@0.1.0`
              help: export `wasi:http/incoming-handler@0.2.12` (in Rust `#[wstd::http_server]`); messages of a Queue arrive as requests too
        "#]],
    );
}

#[test]
fn finds_run_export_of_offered_versions() {
    let cases: [(&[&str], bool); 7] = [
        (&["wasi:cli/run@0.2.0"], true),
        (&["wasi:cli/run@0.3.0"], true),
        (&["wasi:http/incoming-handler@0.2.0", "wasi:cli/run@0.2.6"], true),
        (&["wasi:http/incoming-handler@0.2.0"], false),
        (&["wasi:cli/run@0.3.0-rc-2025-09-16"], false),
        (&["wasi:cli/run@0.1.0"], false),
        (&["wasi:cli/run"], false),
    ];
    for (exports, expected) in cases {
        let exports: Vec<String> = exports.iter().map(ToString::to_string).collect();
        let inspection = inspect::Inspection::from_names(0, model::id::Digest::of(b""), None, &[], &exports);
        assert_eq!(inspection.exports_run(), expected, "{exports:?}");
    }
}

#[test]
fn rejects_core_module_with_conversion_help() {
    let import = r#"(import "wasi_snapshot_preview1" "fd_write" (func (param i32 i32 i32 i32) (result i32)))"#;
    check(
        &format!("(module {import} (func (export \"_start\")))"),
        expect![[r#"
        E0202 the source of component `web` is a core module, not a component
          spec.components.web.source: a program for WASI preview 1
          help: build for the target wasm32-wasip2 instead of wasm32-wasip1, or wrap it: `wasm-tools component new x.wasm --adapt wasi_snapshot_preview1.command.wasm -o y.wasm`
    "#]],
    );
    check(
        &format!("(module {import} (func (export \"_initialize\")))"),
        expect![[r#"
        E0202 the source of component `web` is a core module, not a component
          spec.components.web.source: a library for WASI preview 1
          help: build for the target wasm32-wasip2 instead of wasm32-wasip1, or wrap it: `wasm-tools component new x.wasm --adapt wasi_snapshot_preview1.reactor.wasm -o y.wasm`
    "#]],
    );
    check(
        "(module (func (export \"_start\")))",
        expect![[r#"
        E0202 the source of component `web` is a core module, not a component
          spec.components.web.source: a core module without WASI
          help: build for the target wasm32-wasip2, or wrap it: `wasm-tools component new x.wasm -o y.wasm`
    "#]],
    );
}

#[test]
fn rejects_other_file_types_by_name() {
    check_bytes(
        b"",
        true,
        expect![[r#"
        E0201 the source of component `web` is not WebAssembly: it is empty
          spec.components.web.source: not WebAssembly
          help: name the `.wasm` file your build produces
    "#]],
    );
    check_bytes(
        b"not wasm at all",
        true,
        expect![[r#"
        E0201 the source of component `web` is not WebAssembly: it does not begin with the four bytes `\0asm`
          spec.components.web.source: not WebAssembly
          help: name the `.wasm` file your build produces
    "#]],
    );
    check_bytes(
        b"  (component)",
        true,
        expect![[r#"
        E0201 the source of component `web` is not WebAssembly: it is the text format, which must be parsed first
          spec.components.web.source: the text format
          help: parse it first: `wasm-tools parse x.wat -o x.wasm`
    "#]],
    );
    check_bytes(
        b"\x7fELF\x02\x01",
        true,
        expect![[r#"
        E0201 the source of component `web` is not WebAssembly: it is an ELF file; code compiled elsewhere is never accepted, only the component itself
          spec.components.web.source: not WebAssembly
          help: name the `.wasm` file your build produces
    "#]],
    );
    check_bytes(
        b"\x1f\x8b\x08",
        true,
        expect![[r#"
        E0201 the source of component `web` is not WebAssembly: it is an archive or compressed
          spec.components.web.source: not WebAssembly
          help: name the `.wasm` file your build produces
    "#]],
    );
    check_bytes(
        b"\0asm",
        true,
        expect![[r#"
        E0201 the source of component `web` is truncated: it ends inside the section at byte 4
          spec.components.web.source: truncated
          help: build or copy it again
    "#]],
    );
    let whole = wat::parse_str(with_imports(&["wasi:http/types@0.2.0"])).unwrap();
    check_bytes(
        &whole[..whole.len() / 2],
        true,
        expect![[r#"
        E0201 the source of component `web` is truncated: it ends inside the section at byte 48
          spec.components.web.source: truncated
          help: build or copy it again
    "#]],
    );
    let mut damaged = wat::parse_str("(component (core module) (core instance (instantiate 0)))").unwrap();
    let index = damaged.len() - 2;
    assert_eq!(damaged[index - 4..], [0x02, 0x04, 0x01, 0x00, 0x00, 0x00], "a section with one instance of module 0");
    damaged[index] = 7;
    check_bytes(
        &damaged,
        true,
        expect![[r#"
        E0201 the source of component `web` is not valid WebAssembly: unknown module 7: module index out of bounds (at byte 21)
          spec.components.web.source: not valid
          help: build it again; `wasm-tools validate x.wasm` shows the details
    "#]],
    );
}

#[test]
fn rejects_component_beyond_limits() {
    let names: Vec<String> = (0..=inspect::limits::EXTERNS_MAX).map(|number| format!("a:b/c{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    check(
        &with_imports(&names),
        expect![[r#"
        E0201 the source of component `web` has more than 1000 imports
          spec.components.web.source: exceeds the limits
          help: split it into several components
    "#]],
    );
    let long = format!("a:b/{}", "c".repeat(inspect::limits::NAME_BYTES_MAX));
    check(
        &with_imports(&[&long]),
        expect![[r#"
        E0201 the source of component `web` has more than 512 bytes in the name of an import or export
          spec.components.web.source: exceeds the limits
          help: split it into several components
    "#]],
    );
    let deep = (0..=inspect::limits::NESTING_MAX).fold(String::new(), |inner, _| format!("(component {inner})"));
    check(
        &format!("(component {deep})"),
        expect![[r#"
        E0201 the source of component `web` has more than 32 levels of nested components
          spec.components.web.source: exceeds the limits
          help: split it into several components
    "#]],
    );
}

/// A type section with `levels` nested component types, three bytes per level.
fn nested_types(levels: usize) -> Vec<u8> {
    let mut section = vec![0x01];
    for _ in 0..levels {
        section.extend([0x41, 0x01, 0x01]);
    }
    let mut bytes = b"\0asm\x0d\0\x01\0\x07".to_vec();
    let mut length = section.len();
    while length >= 0x80 {
        bytes.push(0x80 | u8::try_from(length & 0x7f).unwrap());
        length >>= 7;
    }
    bytes.push(u8::try_from(length).unwrap());
    bytes.extend(section);
    bytes
}

#[test]
fn deeply_nested_types_do_not_overflow_stack() {
    // A quarter of the default stack size.
    let stack = std::thread::Builder::new().stack_size(512 << 10);
    let checked = stack.spawn(|| {
        assert!(inspect(&nested_types(inspect::limits::NESTED_TYPES_MAX)).is_err(), "validated and rejected");
        assert!(inspect(&nested_types(1_000_000)).is_ok(), "left to the compiler process");
    });
    checked.unwrap().join().unwrap();
}

#[test]
fn reads_size_digest_language_and_names() {
    let bytes = wat::parse_str(
        r#"(component
            (core module (@producers (language "C11" "") (processed-by "clang" "19")) (func))
            (import "wasi:io/poll@0.2.0" (instance))
            (instance $i)
            (export "wasi:http/incoming-handler@0.2.0" (instance $i))
            (@custom "x" "y"))"#,
    )
    .unwrap();
    let inspection = inspect(&bytes).unwrap();
    assert_eq!(inspection.size, u64::try_from(bytes.len()).unwrap());
    assert_eq!(inspection.digest, model::id::Digest::of(&bytes));
    assert_eq!(inspection.language.as_deref(), Some("C"));
    assert_eq!(inspection.imports[0].to_string(), "wasi:io/poll@0.2.0");
    assert_eq!(inspection.exports[0].to_string(), "wasi:http/incoming-handler@0.2.0");
}

/// componentize-py 0.25 and componentize-qjs link an interpreter, .NET names its core library.
#[test]
fn detects_language_from_linked_libraries() {
    let language = |inside: &str| {
        let rust = r#"(core module (@producers (language "Rust" "") (processed-by "rustc" "1.96.0")) (func))"#;
        inspect(&wat::parse_str(format!("(component {inside} {rust})")).unwrap()).unwrap().language
    };
    let library = |name: &str| format!(r#"(core module (global (export "{name}:memory_base") i32 (i32.const 0)))"#);
    assert_eq!(language("").as_deref(), Some("Rust"));
    assert_eq!(language(&library("libpython3.14.so")).as_deref(), Some("Python"));
    assert_eq!(language(&library("componentize_qjs_runtime.wasm")).as_deref(), Some("JavaScript"));
    assert_eq!(language(&library("libc.so")).as_deref(), Some("Rust"));
    let data = r#"(core module (memory 1) (data (i32.const 0) "\00System.Private.CoreLib\00"))"#;
    assert_eq!(language(data).as_deref(), Some("C#"));
}

#[test]
fn rejects_oversized_file_without_reading_it() {
    let size = usize::try_from(inspect::limits::COMPONENT_BYTES_MAX).unwrap() + 1;
    // Zeroed pages are not touched, so they use no memory.
    assert_eq!(inspect(&vec![0; size]), Err(InspectError::TooLarge { size: u64::try_from(size).unwrap() }));
}
