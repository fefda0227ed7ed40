//! Default resources of a Namespace. Goal: each field comes from the nearest place that sets it, a printed app means the same in its namespace,
//! and a conflict of two numbers names both places.

use proptest::{option, prelude::*};

use super::*;
use crate::{
    app::Resources,
    manifest::objects::namespace_from_canonical,
    object::Limits,
    quantity::{Bytes, Millis},
};

fn namespace(limits: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {{name: team}}\nspec: {{limits: {limits}}}\n")
}

fn limits(text: &str) -> Limits {
    match parse(&namespace(text), "team.yaml", &BTreeMap::new()).map(|mut documents| documents.remove(0)) {
        Ok(Document::Namespace(namespace)) => namespace.spec.limits,
        other => panic!("it is no Namespace: {other:?}"),
    }
}

/// The app of `text` in a namespace with `limits`, or what is wrong with it.
fn completed(text: &str, limits: &Limits) -> Result<App, String> {
    let output = |problems: Problems| render(&problems, |_| Some(text.to_owned()), false);
    let mut parsed = parse_with_places(text, "app.yaml", &BTreeMap::new()).map_err(output)?;
    let Document::App(mut app) = parsed.documents.remove(0) else { panic!("it is an app") };
    match complete(&mut app, &parsed.places[0], limits) {
        Ok(()) => Ok(app),
        Err(problems) => Err(output(problems.into_iter().map(|problem| parsed.places[0].locate(problem)).collect())),
    }
}

/// The app `team/hello` with these `resources` in its defaults and in its component `web`.
fn app(defaults: &str, component: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello, namespace: team}}\nspec:\n  defaults: {{resources: {defaults}}}\n  \
         components:\n    web: {{source: ./a.wasm, resources: {component}}}\n"
    )
}

fn web(app: &App) -> &Resources {
    &app.spec.components.values().next().expect("one component").resources
}

#[test]
fn prints_namespace_limits() {
    check(
        &namespace("{queue: {wait: 1s}, memory: 64Mi, cpu: 100m, timeout: 1m, cpuTime: ~}"),
        expect![[r#"
            apiVersion: shoal.dev/v1
            kind: Namespace
            metadata:
              name: team
            spec:
              limits:
                memory: 64Mi
                cpu: 100m
                queue:
                  wait: 1s
                timeout: 1m
        "#]],
    );
}

#[test]
fn field_position_is_its_last_definition() {
    let limits = limits("{memory: 32Mi, maxInFlight: 7, queue: {length: 5, wait: 1s}, timeout: 10s}");
    let defaults = "{maxInFlight: 8, queue: {length: 6}, timeout: 20s}";
    let app = completed(&app(defaults, "{queue: {wait: 2s}, timeout: 30s, maxInFlight: ~}"), &limits).expect("it fits");
    let expected = Resources {
        memory: Bytes(32 << 20),
        max_in_flight: 8,
        queue_length: 6,
        queue_wait: Millis(2_000),
        // Its built-in default, and set all the same.
        timeout: Millis(30_000),
        ..Resources::default()
    };
    assert_eq!(*web(&app), expected);
}

#[test]
fn resource_conflict_names_both_sources() {
    let check = |limits: &Limits, component: &str, expected: Expect| {
        expected.assert_eq(&completed(&app("{}", component), limits).expect_err("they do not fit"));
    };
    check(
        &limits("{instanceMemory: 100Mi}"),
        "{memory: 200Mi}",
        expect![[r#"
            error[E0106]: `resources.memory` of component `web` is 200Mi
             --> app.yaml:7:49
              |
            7 |     web: {source: ./a.wasm, resources: {memory: 200Mi}}
              |                                                 ^^^^^
              = help: one sandbox may have 1Mi to 100Mi, which is the memory limit of its instance by `limits` of the Namespace `team`: also raise `instanceMemory`
        "#]],
    );
    check(
        &limits("{memory: 100Mi}"),
        "{instanceMemory: 90Mi}",
        expect![[r#"
            error[E0106]: `resources.instanceMemory` of component `web` is 90Mi
             --> app.yaml:7:57
              |
            7 |     web: {source: ./a.wasm, resources: {instanceMemory: 90Mi}}
              |                                                         ^^^^
              = help: one sandbox has 100Mi by `limits` of the Namespace `team`: set at least that amount, or also lower `memory`
        "#]],
    );
    check(
        &Limits::default(),
        "{memory: 300Mi}",
        expect![[r#"
            error[E0106]: `resources.memory` of component `web` is 300Mi
             --> app.yaml:7:49
              |
            7 |     web: {source: ./a.wasm, resources: {memory: 300Mi}}
              |                                                 ^^^^^
              = help: one sandbox may have 1Mi to 256Mi, which is the memory limit of its instance by default: also raise `instanceMemory`
        "#]],
    );
    // With the limit of the namespace it would have been wrong, and the component sets another.
    let own = app("{}", "{memory: 200Mi, instanceMemory: 300Mi}");
    assert!(completed(&own, &limits("{memory: 10Mi, instanceMemory: 20Mi}")).is_ok());
    assert!(completed(&app("{}", "{memory: 300Mi}"), &limits("{instanceMemory: 1Gi}")).is_ok(), "the namespace has room for it");
}

#[test]
fn rejects_invalid_namespace_limits() {
    check(
        &namespace("{memory: 1Gi, timeout: 2h, cpu: 2, maxInFlight: 0}"),
        expect![[r#"
            error[E0106]: `spec.limits.memory` is 1Gi
             --> app.yaml:4:25
              |
            4 | spec: {limits: {memory: 1Gi, timeout: 2h, cpu: 2, maxInFlight: 0}}
              |                         ^^^
              = help: one sandbox may have 1Mi to 256Mi, which is the memory limit of its instance by default: also raise `instanceMemory`

            error[E0106]: `spec.limits.timeout` is 2h
             --> app.yaml:4:39
              |
            4 | spec: {limits: {memory: 1Gi, timeout: 2h, cpu: 2, maxInFlight: 0}}
              |                                       ^^ out of range
              = help: write 1ms to 1h

            error[E0106]: `spec.limits.maxInFlight` is 0, and it must be 1 to 1000000
             --> app.yaml:4:64
              |
            4 | spec: {limits: {memory: 1Gi, timeout: 2h, cpu: 2, maxInFlight: 0}}
              |                                                                ^ out of range
              = help: write a whole number, 1 to 1000000
        "#]],
    );
    check(
        &namespace("{instanceMemory: 32Mi}"),
        expect![[r#"
            error[E0106]: `spec.limits.instanceMemory` is 32Mi
             --> app.yaml:4:33
              |
            4 | spec: {limits: {instanceMemory: 32Mi}}
              |                                 ^^^^
              = help: one sandbox has 64Mi by default: set at least that amount, or also lower `memory`
        "#]],
    );
}

#[test]
fn canonical_namespace_keeps_the_removal_of_limits() {
    let canonical = |text: &str| parse(text, "team.yaml", &BTreeMap::new()).expect("it is right")[0].to_canonical();
    let mut without = canonical(&namespace("{}"));
    assert_eq!(without["spec"], serde_json::json!({"quota": {}, "limits": {}}));
    let mut with = canonical(&namespace("{memory: 32Mi, queue: {length: 5}}"));
    assert_eq!(with["spec"], serde_json::json!({"quota": {}, "limits": {"memory": 32 << 20, "queueLength": 5}}));
    for form in [&mut without, &mut with] {
        form.as_object_mut().expect("a map").remove("kind");
        assert!(namespace_from_canonical(form.clone()).is_ok());
    }
    with["spec"]["limits"]["cpu"] = 0.into();
    let output = namespace_from_canonical(with).expect_err("`cpu` is out of range");
    assert!(output.to_string().contains("E0106") && output.to_string().contains("`spec.limits.cpu`"), "{output}");
}

fn some_limits() -> impl Strategy<Value = Limits> {
    let memory = || option::of((1..64_u64).prop_map(|size| Bytes(size << 20)));
    let instance_memory = option::of((64..512_u64).prop_map(|size| Bytes(size << 20)));
    let time = || option::of(prop_oneof![Just(5_000), Just(30_000), 1..9_999_u64].prop_map(Millis));
    let count = || option::of(prop_oneof![Just(100), Just(1_024), 1..999_u32]);
    (memory(), instance_memory, count(), count(), time(), time(), time()).prop_map(
        |(memory, instance_memory, max_in_flight, queue_length, queue_wait, timeout, cpu_time)| Limits {
            reserve: None,
            memory,
            instance_memory,
            cpu: None,
            max_in_flight,
            queue_length,
            queue_wait,
            timeout,
            cpu_time,
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    /// For all resources of a component and all limits of its namespace, the printed form means the same there.
    #[test]
    fn printed_app_keeps_its_meaning_in_namespace(own in some_limits(), limits in some_limits()) {
        let mut app = completed(&app("{}", "{}"), &Limits::default()).expect("it fits");
        app.spec.components.values_mut().for_each(|component| component.resources = own.resources());
        let text = crate::syntax::yaml::write(&to_value(&app, &limits));
        prop_assert_eq!(completed(&text, &limits), Ok(app), "{}", text);
    }

    #[test]
    fn namespace_limits_round_trip(limits in some_limits()) {
        prop_assert_eq!(Limits::of_text(&limits.to_text()), limits);
    }
}
