//! `rollout`: what it accepts, what it refuses, and how it is printed.

use serde_json::json;

use super::*;

/// `rollout` is printed as `expected`, which is read back as the same app, from YAML and from canonical JSON.
fn check_printed(rollout: &str, expected: Expect) {
    let bytes = canonical_bytes(&rolled_out(rollout));
    let app: App = serde_json::from_str(&bytes).expect("the canonical form is read");
    expected.assert_eq(&to_value(&app, &Default::default())["spec"]["rollout"].to_string());
    assert_eq!(canonical_bytes(&to_yaml(&app)), bytes);
}

fn check_refused(rollouts: &[&str], expected: Expect) {
    let lines = |rollout: &&str| {
        let problems = parse(&rolled_out(rollout), "app.yaml", &vars(&[])).expect_err(rollout);
        problems
            .0
            .into_iter()
            .map(|problem| format!("{} {}\n  {}", problem.code, problem.message, problem.help).trim_end().to_owned() + "\n")
    };
    expected.assert_eq(&rollouts.iter().flat_map(lines).collect::<String>());
}

#[test]
fn prints_what_differs_from_the_defaults() {
    check_printed("{strategy: canary}", expect![[r#"{"strategy":"canary"}"#]]);
    check_printed(
        "{strategy: blueGreen, watch: 0s, autoRollback: false}",
        expect![[r#"{"strategy":"blueGreen","watch":"0s","autoRollback":false}"#]],
    );
    check_printed(
        "{watch: 24h, gate: {errors: 100%, factor: 2, requests: 1000}}",
        expect![[r#"{"watch":"1d","gate":{"errors":"100%","requests":1000}}"#]],
    );
    check_printed("{gate: {errors: 0%, factor: 1, requests: 1}}", expect![[r#"{"gate":{"errors":"0%","factor":1,"requests":1}}"#]]);
}

#[test]
fn steps_imply_a_canary() {
    check_printed(
        "{steps: [{weight: 0}, {weight: 5, hold: 90s}, {weight: 5, hold: 0s}, {weight: 100}]}",
        expect![[r#"{"strategy":"canary","steps":[{"weight":0},{"weight":5,"hold":"90s"},{"weight":5,"hold":"0s"},{"weight":100}]}"#]],
    );
}

#[test]
fn written_defaults_leave_the_canonical_form_unchanged() {
    let plain = canonical_bytes(&hello("{source: ./hello.wasm}"));
    assert!(!plain.contains("rollout"), "{plain}");
    for rollout in [
        "",
        "{}",
        "{strategy: rolling}",
        "{steps: []}",
        "{watch: 60s}",
        "{watch: 1m}",
        "{gate: {}}",
        "{gate: {errors: 5%}}",
        "{gate: {factor: 2}}",
        "{gate: {requests: 20}}",
        "{autoRollback: true}",
    ] {
        assert_eq!(canonical_bytes(&rolled_out(rollout)), plain, "{rollout}");
    }
}

#[test]
fn rejects_wrong_steps() {
    let too_many = format!("{{steps: [{}]}}", ["{weight: 1}"; limits::STEPS_MAX + 1].join(", "));
    check_refused(
        &[
            "{steps: [{weight: 50}, {weight: 10}]}",
            "{steps: [{weight: 50}, {weight: 101}]}",
            "{steps: [{weight: 50}, {hold: 1m}]}",
            "{strategy: rolling, steps: [{weight: 10}]}",
            "{strategy: blueGreen, steps: [{weight: 10}]}",
            &too_many,
        ],
        expect![[r#"
            E0106 step 2 of `spec.rollout` falls from 50 to 10 percent
              write 50 or more; each weight is the total percentage, not an increment
            E0106 `spec.rollout.steps[1].weight` is 101, and it must be 0 to 100
              write a whole number, 0 to 100
            E0105 `spec.rollout.steps[1]` has no `weight`
              add   weight: …
            E0106 `spec.rollout` has `steps`, which only a canary follows
              write   strategy: canary   or remove `steps`
            E0106 `spec.rollout` has `steps`, which only a canary follows
              write   strategy: canary   or remove `steps`
            E0106 `spec.rollout` has 21 steps, and the limit is 20
              write fewer steps with longer holds
        "#]],
    );
}

#[test]
fn rejects_values_out_of_range() {
    check_refused(
        &[
            "{watch: 25h}",
            "{gate: {errors: 101%}}",
            "{gate: {errors: 1000%}}",
            "{gate: {errors: 5}}",
            "{gate: {factor: 0}}",
            "{gate: {requests: 0}}",
            "{gate: {requests: 1001}}",
            "{autoRollback: no}",
        ],
        expect![[r#"
            E0106 `spec.rollout.watch` is 25h
              write 0s to 1d
            E0106 `spec.rollout.gate.errors` is 101%
              write 0% to 100%
            E0106 `spec.rollout.gate.errors` is 1000%
              write 0% to 100%
            E0103 `spec.rollout.gate.errors` must be a percentage like 20%, and this is the number 5
            E0106 `spec.rollout.gate.factor` is 0, and it must be 1 to 1000000
              write a whole number, 1 to 1000000
            E0106 `spec.rollout.gate.requests` is 0, and it must be 1 to 1000
              write a whole number, 1 to 1000
            E0106 `spec.rollout.gate.requests` is 1001, and it must be 1 to 1000
              write a whole number, 1 to 1000
            E0103 `spec.rollout.autoRollback` must be true or false, and this is `no`
              write autoRollback: false
        "#]],
    );
}

#[test]
fn rejects_other_strategies() {
    check_refused(
        &["{strategy: recreate}", "{strategy: recreat}", "{strategy: bluegreen}"],
        expect![[r#"
            E0106 `spec.rollout.strategy` is `recreate`, and it must be one of rolling, canary, blueGreen
              write   strategy: rolling   which needs no extra capacity: on a full node a new instance takes over the memory of an old one
            E0106 `spec.rollout.strategy` is `recreat`, and it must be one of rolling, canary, blueGreen
              write one of rolling, canary, blueGreen
            E0106 `spec.rollout.strategy` is `bluegreen`, and it must be one of rolling, canary, blueGreen
              did you mean `blueGreen`?
        "#]],
    );
}

#[test]
fn the_canonical_form_has_the_same_rules() {
    let text = hello(&format!("{{source: \"sha256:{}\"}}", "0".repeat(64))) + "  rollout: {steps: [{weight: 10}]}\n";
    let mut app: serde_json::Value = serde_json::from_str(&canonical_bytes(&text)).expect("JSON");
    from_canonical(app.clone()).expect("what a manifest may say");
    app["spec"]["rollout"]["steps"] = json!([{"weight": 101}]);
    let problems = from_canonical(app).expect_err("more than all requests");
    assert_eq!(problems.0.iter().map(|problem| problem.path.as_str()).collect::<Vec<_>>(), ["spec.rollout.steps[0].weight"]);
}
