//! Tests code files and linking.

use std::{fs, os::unix::fs::PermissionsExt, sync::Arc};

use model::id::Digest;
use runtime::{
    ComponentMetrics, EngineKind, OpenError, ProgramConfig, SandboxError, Settings,
    code_store::{self, CodeStore},
    compile::Compiled,
};

use crate::support::{TestRuntime, compile_into, compiled, config, fetch, handler, sample, settings};

const EMPTY_HANDLER: &str = r#"(func (export "handle") (param i32 i32))"#;

/// A valid code file with code of another compiler is rejected with E0302.
fn check_incompatible(code: &[u8]) {
    let directory = tempfile::tempdir().unwrap();
    let code = Compiled { kind: EngineKind::Wasi02, bytes: code.to_vec(), host_bytes: 0, shared: Vec::new() };
    let path = CodeStore::new(directory.path()).put(&Digest::of(b"x"), &code).unwrap();
    let error = TestRuntime::new().runtime.open(&path).err().unwrap();
    assert!(matches!(error, OpenError::Incompatible { .. }), "{error:?}");
    assert_eq!(error.code(), "E0302");
}

#[test]
fn rejects_code_of_other_engines() {
    check_incompatible(b"");
    check_incompatible(b"#!/bin/sh");
    let other_settings = wasmtime::Engine::default();
    check_incompatible(&other_settings.precompile_component(&wat::parse_str(handler(EMPTY_HANDLER)).unwrap()).unwrap());
}

/// The modified file is detected by its timestamps.
#[test]
fn verifies_modified_code_file_again() {
    let bench = TestRuntime::new();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(compiled(&sample("lean")).file_name().unwrap());
    let write = |bytes: &[u8]| {
        let _ = fs::remove_file(&path);
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
    };
    let whole = fs::read(compiled(&sample("lean"))).unwrap();
    write(&whole);
    assert_eq!(bench.runtime.open_cached(&path).unwrap().kind(), EngineKind::Wasi02);
    assert_eq!(bench.runtime.open_cached(&path).unwrap().kind(), EngineKind::Wasi02);
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    write(&changed);
    assert!(matches!(bench.runtime.open_cached(&path), Err(OpenError::Damaged { .. })));
    write(&whole);
    assert!(bench.runtime.open_cached(&path).is_ok());
}

#[test]
fn rejects_damaged_code_file() {
    let whole = compiled(&sample("hello"));
    let directory = tempfile::tempdir().unwrap();
    let bytes = fs::read(&whole).unwrap();
    let check = |bytes: &[u8], mode: u32| {
        let path = directory.path().join(format!("{mode:o}-{}", bytes.len()));
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        TestRuntime::new().runtime.open(&path).map(drop).map_err(|error| error.code())
    };
    assert_eq!(check(&bytes, 0o400), Ok(()));
    assert_eq!(check(&bytes[..bytes.len() / 2], 0o400), Err(model::Code::E0302));
    assert_eq!(check(&bytes, 0o644), Err(model::Code::E0302));
    let missing = TestRuntime::new().runtime.open(&directory.path().join("missing")).err().unwrap();
    assert!(matches!(missing, OpenError::Read { .. }), "{missing:?}");
}

#[test]
fn names_unknown_import() {
    let bench = TestRuntime::new();
    let component = r#"(component (import "acme:rockets/launch@1.0.0" (instance (export "go" (func)))))"#;
    let code = bench.open(&wat::parse_str(component).unwrap());
    let error = bench.runtime.program(&code, config()).err().unwrap();
    assert_eq!(error.code(), "E0204");
    assert!(error.to_string().contains("acme:rockets/launch@1.0.0"), "{error}");
}

#[test]
fn rejects_component_without_http_handler() {
    let bench = TestRuntime::new();
    let code = bench.open(&wat::parse_str("(component)").unwrap());
    let error = bench.runtime.program(&code, config()).err().unwrap();
    assert_eq!(error.code(), "E0205");
    assert!(error.to_string().contains("incoming-handler"), "{error}");
}

/// One component with the memories of five composed parts, one with the table of a large server.
#[tokio::test]
async fn starts_large_components() {
    let bench = TestRuntime::with_settings(Settings { slots: 16, ..settings() });
    let parts = "(core module $part (memory 1) (table 10 funcref))".to_owned() + &"(core instance (instantiate $part))".repeat(5);
    let composed = handler(EMPTY_HANDLER).replacen("(core module", &format!("{parts} (core module"), 1);
    bench.program_from_wat(&composed).probe().await.unwrap();
    bench.program_from_wat(&handler(&format!("(table 60000 funcref) {EMPTY_HANDLER}"))).probe().await.unwrap();
}

/// 60,000 functions have 1.9 MB of metadata, of which 1 MiB is free.
#[tokio::test]
async fn charges_function_metadata_as_memory() {
    let bench = TestRuntime::new();
    let functions = "(func $f) (elem func $f)".to_owned() + &"(func)".repeat(60_000);
    let component = handler(&format!("{functions} {EMPTY_HANDLER}"));
    let metrics = Arc::new(ComponentMetrics::default());
    bench.program_from_wat_with(&component, ProgramConfig { metrics: Arc::clone(&metrics), ..config() }).probe().await.unwrap();
    let kept_bytes = 60_004 * 32 - (1 << 20);
    assert_eq!(metrics.read().memory_peak_bytes, kept_bytes);
    let error =
        bench.program_from_wat_with(&component, ProgramConfig { memory_bytes: kept_bytes - 1, ..config() }).probe().await.unwrap_err();
    assert_eq!(error, SandboxError::Memory { limit_bytes: kept_bytes - 1, wanted_bytes: kept_bytes });
}

#[test]
fn rejects_component_larger_than_slot() {
    let bench = TestRuntime::new();
    let open = |component: &str| bench.runtime.open(&compiled(&wat::parse_str(component).unwrap())).err().unwrap().to_string();
    let modules = "(core module $one (memory 1)) ".to_owned() + &"(core instance (instantiate $one)) ".repeat(9);
    let memories = open(&format!("(component {modules})"));
    assert!(memories.starts_with("the component does not fit into a sandbox: ") && memories.contains("maximum of 8"), "{memories}");
    let table = open(&handler(&format!("(table 100001 funcref) {EMPTY_HANDLER}")));
    assert!(table.starts_with("the component does not fit into a sandbox: ") && table.contains("100001"), "{table}");
    let code = bench.open(&wat::parse_str(handler(EMPTY_HANDLER)).unwrap());
    let error = bench.runtime.program(&code, ProgramConfig { memory_bytes: 5 << 30, ..config() }).err().unwrap();
    assert!(matches!(error, OpenError::TooLarge { .. }) && error.code() == "E0303", "{error:?}");
}

#[test]
fn an_engine_is_compiled_once_and_again_when_its_file_is_damaged() {
    let (directory, bench) = (tempfile::tempdir().unwrap(), TestRuntime::new());
    let store = CodeStore::new(directory.path());
    let put = |engine: usize, program: &str| {
        let text = handler(&format!(r#"(func (export "handle") (param i32 i32) {})"#, "nop ".repeat(300_000 + engine)));
        let image = format!(r#"(core module (memory 1) (data (i32.const 0) "{program}")) (core instance"#);
        let wasm = wat::parse_str(text.replace("(core instance", &image)).unwrap();
        let (path, modules_compiled) = compile_into(&store, &wasm);
        bench.runtime.program(&bench.runtime.open(&path).unwrap(), config()).unwrap();
        (modules_compiled == 1, path)
    };
    let [first, second, other] = [put(0, "one"), put(0, "two"), put(1, "one")];
    assert_eq!([first.0, second.0, other.0], [true, false, true]);
    let engine = code_store::shared_files(&first.1).unwrap().remove(0);
    fs::remove_file(&engine).unwrap();
    fs::write(&engine, "damaged").unwrap();
    assert_eq!(bench.runtime.open(&second.1).err().unwrap().code(), "E0302");
    assert!(put(0, "two").0);
}

#[tokio::test]
async fn an_engine_with_one_fetch_event_never_gets_a_second_request() {
    for (text, kept) in [("FetchEvent#respondWith", 0), ("FetchEvent#respondWith export_incomingHandler", 1)] {
        let (bench, reuse) =
            (TestRuntime::new(), Some(model::app::Reuse { mode: Some(model::app::ReuseMode::Serial), ..Default::default() }));
        let module = wat::parse_str(format!(r#"(module (memory 1) (data (i32.const 0) "{text}"))"#)).unwrap();
        let module_section = [vec![1, u8::try_from(module.len()).unwrap()], module].concat();
        let code = bench.open(&[sample("lean"), module_section].concat());
        let program = bench.runtime.program(&code, ProgramConfig { reuse, ..config() }).unwrap();
        fetch(&program, "/").await.unwrap();
        assert_eq!(bench.live_sandboxes(), kept, "{text}");
    }
}
