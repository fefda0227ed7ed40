//! `kind: Job`.

use super::*;
use crate::{object::Limits, quantity::Bytes};

fn job(fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: report}}\nspec: {{source: \"{}\", {fields}}}\n",
        crate::id::Digest::of(b"a")
    )
}

#[test]
fn is_printed_as_written_and_accepted_in_canonical_form() {
    let text =
        job("args: [a], completions: 9, parallelism: 2, retries: 0, timeout: 2d, suspend: true, resources: {memory: 1Gi, cpuTime: 3h}, \
                    schedule: {cron: '@daily', overlap: replace}, links: {http: {api: {to: shop/api}}}");
    let printed = outcome(&text, None, &[]);
    expect![[r#"
        apiVersion: shoal.dev/v1
        kind: Job
        metadata:
          name: report
        spec:
          source: sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb
          args:
          - a
          links:
            http:
              api:
                to: shop/api
          resources:
            memory: 1Gi
            cpuTime: 3h
          completions: 9
          parallelism: 2
          retries: 0
          timeout: 2d
          schedule:
            cron: "@daily"
            overlap: replace
          suspend: true
    "#]]
    .assert_eq(&printed);
    assert_eq!(canonical_bytes(&printed), canonical_bytes(&text));
    assert!(from_canonical(serde_json::from_str(&canonical_bytes(&text)).expect("JSON")).is_ok());
    // Stored logs have this form.
    expect![[r#"{"metadata":{"name":"report","namespace":"default","labels":{},"annotations":{},"protected":false},"spec":{"components":{"task":{"source":{"digest":{"digest":"sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb","from":"sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"}},"env":{},"config":{},"args":[],"routes":[],"scale":{"replicas":1},"resources":{"memory":67108864,"instanceMemory":67108864,"cpu":100,"maxInFlight":100,"queueLength":1024,"queueWait":5000,"timeout":30000,"cpuTime":5000}}},"job":{"completions":1,"parallelism":1,"retries":3,"timeout":3600000,"suspend":false}}}"#]].assert_eq(&canonical_bytes(&job("")));
}

#[test]
fn books_the_memory_of_one_task_also_by_the_limits_of_its_namespace() {
    for (fields, mebibytes) in [("", 512), ("resources: {memory: 8Mi}", 8)] {
        let mut parsed = parse_with_places(&job(fields), "job.yaml", &vars(&[])).expect("a manifest");
        let Document::App(app) = &mut parsed.documents[0] else { panic!("a Job") };
        let limits = Limits { memory: Some(Bytes(512 << 20)), max_in_flight: Some(3), ..Limits::default() };
        complete(app, &parsed.places[0], &limits).expect("it fits");
        assert_eq!(app.spec.components["task"].resources.instance_memory, Bytes(mebibytes << 20));
        assert!(from_canonical(serde_json::json!(app)).is_ok());
    }
}

#[test]
fn refusals_name_the_cause_and_the_remedy() {
    for (fields, expected) in [
        ("completions: 1000000000", ["`spec.completions`", "10000000"]),
        ("parallelism: 4", ["above its `completions` of 1", "completions: 4"]),
        ("timeout: 8d", ["`spec.timeout` is 8d", "1ms to 7d"]),
        ("schedule: {cron: '0 0 3 * * *'}", ["`schedule.cron` of the Job has 6 fields", "there are no seconds"]),
        ("schedule: {cron: '0 0 30 2 *'}", ["a date that does not exist", "`L` is the last day"]),
        ("schedule: {cron: '@daily', timeZone: Berlin}", ["not a known time zone", "write Europe/Berlin"]),
        ("links: {http: {api: {to: api}}}", ["names no other app", "APP/COMPONENT"]),
        ("resources: {memory: 5Gi}", ["`resources.memory` of the Job is 5Gi", "at most 4Gi"]),
        ("resources: {maxInFlight: 5}", ["unknown field `maxInFlight`", "job.yaml"]),
        ("routes: []", ["unknown field `routes`", "job.yaml"]),
    ] {
        let output = outcome(&job(fields), None, &[]).replace("app.yaml", "job.yaml");
        assert!(output.matches("error[").count() == 1 && expected.iter().all(|part| output.contains(part)), "{fields}: {output}");
    }
    let both = format!("{}---\n{}", job("").replace("report", "hello"), hello("{source: ./a.wasm}"));
    assert!(outcome(&both, None, &[]).contains("is defined twice"));
}
