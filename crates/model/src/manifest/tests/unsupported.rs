//! What the format knows and this version does not do.

use super::*;

#[test]
fn accepts_defaults_and_rejects_unsupported_fields() {
    check(
        &hello(
            "\n      source: ./a.wasm\n      resources: {memory: 64Mi, cpu: 0.1, queue: {length: 1024}, timeout: 30s}\n      reuse: {mode: fresh}\n      \
             egress: {allow: []}\n      links: {http: {}}\n      scale: {min: 0, max: 100}\n      placement: {spread: [node, zone]}\n      \
             routes: [{host: a.com, compress: false, tls: \"off\"}]\n",
        ),
        expect![[r#"
            apiVersion: shoal.dev/v1
            kind: App
            metadata:
              name: hello
            spec:
              components:
                web:
                  source: ./a.wasm
                  routes:
                  - host: a.com
                    path: /
                  scale:
                    min: 0
                    max: 100
                  reuse:
                    mode: fresh
        "#]],
    );
    check(
        &hello(
            "\n      source: oci://ghcr.io/acme/web:1\n      resources: {memory: 128Mi, cpu: 2}\n      secrets: {A: {secret: b, key: c}}\n      \
             egress: {allow: [\"https://a.com:443\", \"tcp://a.com:5432\"]}\n      scale: {min: 1}\n      config: {config: shared}\n      \
             routes: [{host: a.com, compress: true, tls: {acme: le}}]\n",
        ),
        expect![[r#"
            error[E0102]: unknown field `acme` in `routes[0].tls` of component `web`
              --> app.yaml:13:52
               |
            13 |       routes: [{host: a.com, compress: true, tls: {acme: le}}]
               |                                                    ^^^^ unknown field
               = help: write   tls: auto   and name the issuer in `acme` of the Cluster
        "#]],
    );
}

#[test]
fn rejects_invalid_scale_with_help() {
    for (scale, expected) in [
        ("{replicas: 0}", ""),
        ("{replicas: 1000}", ""),
        ("{replicas: 1000000000}", "`scale.replicas` of component `web` is 1000000000, and it must be 0 to 1000"),
        ("{min: 1, max: 6, target: {concurrency: 50%}, stabilize: {down: 30s}}", ""),
        ("{min: 7, max: 6}", "`scale.min` of component `web` is 7, above its `max` of 6"),
        ("{min: 1, target: {concurrency: 500}}", "`scale.target.concurrency` of component `web` is 500"),
        ("{replicas: 2, min: 1}", "`replicas` and `min` of `scale` of component `web` are mutually exclusive"),
        ("{min: 1, target: {rps: 50}}", "unknown field `rps` in `scale.target` of component `web`"),
        ("{perNode: true}", ""),
    ] {
        let output = outcome(&hello(&format!("{{source: ./a.wasm, scale: {scale}}}")), None, &[]);
        assert_eq!(output.matches("error[").count(), usize::from(!expected.is_empty()), "{scale}: {output}");
        assert!(output.contains(expected), "{scale}: {output}");
    }
}

#[test]
fn validates_then_rejects_unsupported_kinds() {
    let text = "apiVersion: shoal.dev/v1\nkind: Queue\nmetadata: {name: telemetry}\nspec: {topics: {positions: {retention: 1h, maxBytes: 256Mb}}}\n\
                ---\napiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: keys}\nspec: {type: apiKey, data: {keys: {fromFile: ./a, fromEnv: B}}}\n";
    check(
        text,
        expect![[r#"
            error[E0106]: `spec.topics.positions.maxBytes`: `256Mb` is not a size
             --> app.yaml:4:54
              |
            4 | spec: {topics: {positions: {retention: 1h, maxBytes: 256Mb}}}
              |                                                      ^^^^^ invalid
              = help: write a whole number and Ki, Mi, Gi (or k, M, G): 64Mi

            error[E0106]: `spec.type` is `apiKey`, and it must be one of opaque, tls, registry, apiKeys
             --> app.yaml:9:14
              = help: did you mean `apiKeys`?

            error[E0112]: `fromFile` and `fromEnv` of `spec.data.keys` are mutually exclusive
             --> app.yaml:9:51
              = help: keep one of them
        "#]],
    );
}

#[test]
fn large_manifest_reports_unsupported_fields() {
    let text = include_str!("drones.yaml");
    expect![[r#"
        error[E0102]: unknown field `maxSurge` in `spec.rollout`
         --> app.yaml:6:13
          |
        6 |   rollout: {maxSurge: 1, autoRollback: true}
          |             ^^^^^^^^ unknown field
          = help: remove it: on a full node a new instance takes over the memory of an old one, so a rollout needs no extra capacity

        error[E0102]: unknown field `wasi:keyvalue` in `links` of component `api`
          --> app.yaml:18:9
           |
        18 |         wasi:keyvalue: {tracks: {to: tracks, bucket: tracks, access: read}}
           |         ^^^^^^^^^^^^^ unknown field
           = help: write `store` instead

        error[E0102]: unknown field `shoal:messaging` in `links` of component `api`
          --> app.yaml:19:9
           |
        19 |         shoal:messaging: {telemetry: {to: telemetry, topics: [positions]}}
           |         ^^^^^^^^^^^^^^^ unknown field
           = help: write `queue` instead

        error[E0102]: unknown field `group` in `triggers.messages` of component `processor`
          --> app.yaml:27:64
           |
        27 |       triggers: {messages: {from: telemetry, topic: positions, group: processors, maxInFlight: 32, retries: 5, deadLetter: dead}}
           |                                                                ^^^^^ unknown field
           = help: remove it: the instances of a component share its messages, and every component gets each message

        error[E0102]: unknown field `wasi:keyvalue` in `links` of component `processor`
          --> app.yaml:28:15
           |
        28 |       links: {wasi:keyvalue: {tracks: {to: tracks, bucket: tracks, access: write}}}
           |               ^^^^^^^^^^^^^ unknown field
           = help: write `store` instead

        error[E0102]: unknown field `queueLag` in `scale.target` of component `processor`
          --> app.yaml:29:41
           |
        29 |       scale: {min: 1, max: 30, target: {queueLag: 500}}
           |                                         ^^^^^^^^ unknown field
           = help: remove it: the lag of `triggers.messages` scales the component by itself
    "#]].assert_eq(&outcome(text, None, &[]));
}
