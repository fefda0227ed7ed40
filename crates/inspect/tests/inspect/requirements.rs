//! Tests the requirements of components against the limits of sandboxes.

use expect_test::{Expect, expect};
use inspect::{SandboxRequirements, host_interfaces, inspect, limits};
use model::{
    app::{Component, Resources},
    quantity::Bytes,
};

use crate::support;

fn needs(text: &str) -> SandboxRequirements {
    let bytes = wat::parse_str(text).unwrap();
    let needs = inspect(&bytes).unwrap().needs;
    assert_eq!(inspect::sandbox_requirements(&bytes).unwrap(), needs);
    needs
}

/// An inner component instantiates a module of the outer one twice, and is instantiated twice itself.
#[test]
fn counts_every_instantiated_module() {
    let found = needs(
        r#"(component $outer
            (core module $part (import "a" "b" (func)) (memory 2) (table 10 funcref) (global i32 (i32.const 1)) (func) (func))
            (core module $unused (memory 100) (table 1000 funcref))
            (component $inner
                (alias outer $outer $part (core module $mine))
                (core module $give (func (export "b")))
                (core instance $given (instantiate $give))
                (core instance (instantiate $mine (with "a" (instance $given))))
                (core instance (instantiate $mine (with "a" (instance $given)))))
            (instance (instantiate $inner))
            (instance (instantiate $inner)))"#,
    );
    let memory_bytes = 4 * (2 * 65_536 + 10 * 8);
    // Module: two for the import, one each for memory, table, global and two functions. Its import comes from one
    // function.
    let records = 4 * 7 + 2;
    assert_eq!(found, SandboxRequirements { core_instances: 6, memories: 4, tables: 4, table_elements: 10, memory_bytes, records });
    assert_eq!(needs("(component)"), SandboxRequirements::default());
}

#[track_caller]
fn check(text: &str, resources: Resources, expected: Expect) {
    let inspection = inspect(&wat::parse_str(text).unwrap()).unwrap();
    let component = Component { resources, ..support::component() };
    let problems = host_interfaces::incompatibilities(&inspection, &component, &"web".parse().unwrap());
    let report: String = problems.iter().map(|one| format!("{} {}: {}\n  {}\n", one.code, one.path, one.message, one.help)).collect();
    expected.assert_eq(&report);
}

#[test]
fn rejects_component_that_exceeds_sandbox_limits() {
    let instances = |module: &str, count: u32| {
        format!("(component (core module $m {module}) {})", "(core instance (instantiate $m))".repeat(count as usize))
    };
    check(&instances("(memory 1)", limits::MEMORIES_MAX), Resources::default(), expect![""]);
    check(
        &instances("(memory 1) (table 1 funcref) (table 1 funcref)", limits::MEMORIES_MAX + 1),
        Resources::default(),
        expect![[r#"
            E0303 spec.components.web.source: component `web` has 9 memories, and a sandbox allows at most 8
              no setting raises this limit: remove unused code (`wasm-opt -O`) or split the component
            E0303 spec.components.web.source: component `web` has 18 tables, and a sandbox allows at most 16
              no setting raises this limit: remove unused code (`wasm-opt -O`) or split the component
        "#]],
    );
    check(&instances("(table 100000 funcref)", 1), Resources::default(), expect![""]);
    check(
        &instances("(table 100001 funcref)", 1),
        Resources::default(),
        expect![[r#"
            E0303 spec.components.web.source: component `web` has 100001 elements in one table, and a sandbox allows at most 100000
              no setting raises this limit: remove unused code (`wasm-opt -O`) or split the component
        "#]],
    );
}

#[test]
fn rejects_memory_limit_below_initial_memory() {
    let begins_with = |pages: u32| format!("(component (core module $m (memory {pages})) (core instance (instantiate $m)))");
    check(&begins_with(1_024), Resources::default(), expect![""]);
    check(
        &begins_with(1_025),
        Resources::default(),
        expect![[r#"
            E0303 spec.components.web.resources.memory: component `web` starts with 65Mi of memory, and `resources.memory` allows 64Mi
              write   resources: {memory: 128Mi}   or more
        "#]],
    );
    check(
        &begins_with(8_192),
        Resources { memory: Bytes(32 << 20), ..Resources::default() },
        expect![[r#"
            E0303 spec.components.web.resources.memory: component `web` starts with 512Mi of memory, and `resources.memory` allows 32Mi
              write   resources: {memory: 512Mi, instanceMemory: 2Gi}   or more
        "#]],
    );
}

#[test]
fn rejects_too_many_modules() {
    let modules = |count: usize| wat::parse_str(format!("(component {})", "(core module)".repeat(count))).unwrap();
    assert!(inspect(&modules(limits::MODULES_MAX)).is_ok());
    let error = inspect(&modules(limits::MODULES_MAX + 1)).unwrap_err();
    assert!(error.to_string().contains("more than 999 core modules"), "{error}");
}
