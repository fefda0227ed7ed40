//! YAML that is right, and a manifest that is not.

use super::*;

#[test]
fn unknown_field_error_suggests_similar_name() {
    check(
        &hello("{source: ./a.wasm, rotues: [], replicas: 2, image: x, quux: 1}"),
        expect![[r#"
            error[E0102]: unknown field `rotues` in component `web`
             --> app.yaml:6:29
              |
            6 |     web: {source: ./a.wasm, rotues: [], replicas: 2, image: x, quux: 1}
              |                             ^^^^^^ did you mean `routes`?
              = help: write `routes`

            error[E0102]: unknown field `replicas` in component `web`
             --> app.yaml:6:41
              |
            6 |     web: {source: ./a.wasm, rotues: [], replicas: 2, image: x, quux: 1}
              |                                         ^^^^^^^^ `replicas` belongs under `scale`
              = help: write scale: {replicas: …}

            error[E0102]: unknown field `image` in component `web`
             --> app.yaml:6:54
              |
            6 |     web: {source: ./a.wasm, rotues: [], replicas: 2, image: x, quux: 1}
              |                                                      ^^^^^ here it is called `source`
              = help: write `source`

            error[E0102]: unknown field `quux` in component `web`
             --> app.yaml:6:64
              |
            6 |     web: {source: ./a.wasm, rotues: [], replicas: 2, image: x, quux: 1}
              |                                                                ^^^^ unknown field
              = help: the fields are source, upstream, build, listen, next, uses, env, config, secrets, args, files, volume, routes, scale, resources, reuse, health, links, triggers, egress, placement, spin
        "#]],
    );
    check(
        "apiVersion: shoal.dev/v1\nkind: App\nmetdata: {name: a}\nspec: {components: {web: {source: a.wasm}}}\n",
        expect![[r#"
        error[E0105]: the App has no `metadata`
         --> app.yaml:1:1
          |
        1 | apiVersion: shoal.dev/v1
          | ^^^^^^^^^^ `metadata` is missing here
          = help: add   metadata: {…}

        error[E0102]: unknown field `metdata` in the document
         --> app.yaml:3:1
          |
        3 | metdata: {name: a}
          | ^^^^^^^
          = help: did you mean `metadata`?
    "#]],
    );
    let merged =
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: a}\nspec:\n  components:\n    a: &a {source: ./a.wasm}\n    b: {<<: *a}\n";
    check(
        merged,
        expect![[r#"
        error[E0105]: component `b` has no `source`
         --> app.yaml:7:5
          |
        7 |     b: {<<: *a}
          |     ^ `source` is missing here
          = help: add   source: ./app.wasm

        error[E0102]: unknown field `<<` in component `b`
         --> app.yaml:7:9
          |
        7 |     b: {<<: *a}
          |         ^^ merge keys are not supported
          = help: put shared settings in defaults: spec: {defaults: {…}}
    "#]],
    );
}

#[test]
fn rejects_yaml_merge_keys() {
    let app = |inside: &str| hello(&format!("{{source: ./a.wasm, env: &env {{A: b}}}}\n    api:\n      source: ./b.wasm\n      {inside}"));
    check(
        &app("env:\n        <<: *env\n        LEVEL: debug\n"),
        expect![[r#"
            error[E0102]: unknown field `<<` in `env` of component `api`
              --> app.yaml:10:9
               |
            10 |         <<: *env
               |         ^^ merge keys are not supported
               = help: put shared settings in defaults: spec: {defaults: {…}}
        "#]],
    );
    let config = |inside: &str| format!("apiVersion: shoal.dev/v1\nkind: Config\nmetadata: &all {{name: a}}\n{inside}");
    for (text, line) in [
        (app("resources: {<<: *env}\n"), 9),
        (app("config: {<<: *env}\n"), 9),
        (app("routes:\n        - {host: a.localhost, headers: {<<: *env}}\n"), 10),
        (hello("{source: ./a.wasm}\n    <<: [{api: {source: ./b.wasm}}]"), 7),
        (config("spec: {data: {<<: *all}}\n"), 4),
        (config("spec: {data: {k: v}}\n<<: *all\n"), 5),
    ] {
        let refused = outcome(&text, None, &[]);
        assert_eq!(refused.matches("error[").count(), 1, "{refused}");
        assert!(refused.contains("merge keys are not supported") && refused.contains(&format!("app.yaml:{line}:")), "{refused}");
    }
    assert!(!outcome(&app("env: {\"<<\": text}\n"), None, &[]).contains("error["), "it may be an ordinary key");
}

#[test]
fn names_code_fences_and_comments_in_json() {
    let yaml = "apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {name: a}\nspec:\n  data:\n    k: |\n      ```\n      // text\n";
    let json = r#"{
  "apiVersion": "shoal.dev/v1",
  "kind": "Config", "metadata": {"name": "a"},
  "spec": {"data": {"k": "\" // text"}}
}"#;
    for (text, cause, place) in [
        (format!("```yaml\n{yaml}```\n"), "code fence", "1:1"),
        (format!("Use this:\n\n```json\n{json}\n```\n"), "code fence", "3:1"),
        (format!("// note\n{json}"), "comment", "1:1"),
        (json.replace("{\n", "{\n  // note\n"), "comment", "2:3"),
        (json.replace("{\n", "{ /* note */\n"), "comment", "1:3"),
        (json.replace("v1\",", "v1\", // note: this"), "comment", "2:33"),
        (json.replace("}}", "}} // note"), "comment", "4:41"),
    ] {
        let refused = outcome(&text, None, &[]);
        assert!(refused.contains(cause) && refused.contains(&format!("app.yaml:{place}")), "{text}: {refused}");
        assert_eq!(refused.matches("error[").count(), 1, "{refused}");
    }
    for text in [yaml, json] {
        assert!(!outcome(text, None, &[]).contains("error["), "values may contain both");
        let refused = outcome(&format!("{text}\n]"), None, &[]);
        assert!(refused.contains("E0101") && !refused.contains("it contains"), "{refused}");
    }
}

#[test]
fn reports_non_ascii_spaces() {
    let app = hello("{source: ./a.wasm}");
    let config = "apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {name: a}\nspec:\n  data:\n    k: v\n";
    for (text, from, to, place) in [
        (app.as_str(), "apiVersion: ", "apiVersion:\u{a0}", "1:12"),
        (&app, "kind: ", "kind:\u{a0}", "2:6"),
        (&app, "  components:", "\u{a0} components:", "5:1"),
        (&app, "    web: ", "    web:\u{202f}", "6:"),
        (config, "k: v", "k:\u{a0}v", "6:"),
        (config, "kind: Config", "\u{200b}kind: Config", "2:1"),
    ] {
        let refused = outcome(&text.replace(from, to), None, &[]);
        let named = ["no-break space (U+", "invisible character (U+"].iter().any(|name| refused.contains(name));
        assert!(named && refused.contains(&format!("app.yaml:{place}")), "{to:?}: {refused}");
    }
    let title = hello("{source: ./a.wasm, env: {TITLE: \"10\u{a0}km:\u{a0}all\"}}");
    assert!(outcome(&title, None, &[]).contains("TITLE: "), "text may have them");
}

#[test]
fn help_never_suggests_unsupported_fields() {
    for (component, expected) in [
        ("{source: ./a.wasm, livenessProbe: {}}", "write `health`"),
        ("{source: ./a.wasm, trigers: {}}", "did you mean `triggers`?"),
        ("{source: ./a.wasm, replicas: 3}", "write scale: {replicas: …}"),
        ("{source: ./a.wasm, image: x}", "write `source`"),
    ] {
        let refused = outcome(&hello(component), None, &[]);
        assert!(refused.contains(expected), "{refused}");
    }
    let document = |version: &str, kind: &str| format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: a}}\nspec: {{}}\n");
    for (version, kind, expected) in [
        ("batch/v1", "CronJob", "`triggers.cron`"),
        ("batch/v1", "Job", "shoal has its own Job"),
        ("shoal.dev/v1", "job", "did you mean `Job`?"),
        ("shoal.dev/v1", "app", "did you mean `App`?"),
        ("shoal.dev/v1", "Function", "the kinds are App, Job, Store, Queue, Volume, Secret, Config, Namespace"),
    ] {
        let refused = outcome(&document(version, kind), None, &[]);
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn accepts_namespace_without_spec() {
    let text = "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\n";
    assert!(outcome(text, None, &[]).contains("name: team"), "{}", outcome(text, None, &[]));
    assert!(outcome(&text.replace("Namespace", "Config"), None, &[]).contains("the Config has no `spec`"));
}

#[test]
fn wrong_type_error_shows_correct_syntax() {
    check(
        &hello(
            "\n      source: 1.5\n      env: [A]\n      args: one\n      config: {A: {B: 1}}\n      build: make\n      scale: {replicas: two}\n      \
             routes:\n        - {host: 8080, exact: yes, methods: GET, timeout: [1s]}\n        - web.localhost\n",
        ),
        expect![[r#"
            error[E0103]: `source` of component `web` must be the path of a file or a digest, and this is the number 1.5
             --> app.yaml:7:15
              |
            7 |       source: 1.5
              |               ^^^ expected the path of a file or a digest
              = help: quote it: source: "1.5"

            error[E0103]: `env` of component `web` must be a map, and this is a list
             --> app.yaml:8:12
              |
            8 |       env: [A]
              |            ^^^ expected a map

            error[E0103]: `args` of component `web` must be a list, and this is `one`
             --> app.yaml:9:13
              |
            9 |       args: one
              |             ^^^ expected a list
              = help: put it into a list: args: [one]

            error[E0103]: `config.A` of component `web` must be text, and this is a map
              --> app.yaml:10:19
               |
            10 |       config: {A: {B: 1}}
               |                   ^^^^^^ expected text

            error[E0103]: `build` of component `web` must be a map of command, dir, watch, and this is `make`
              --> app.yaml:11:14
               |
            11 |       build: make
               |              ^^^^ expected a map

            error[E0103]: `scale.replicas` of component `web` must be a whole number, and this is `two`
              --> app.yaml:12:25
               |
            12 |       scale: {replicas: two}
               |                         ^^^ expected a whole number

            error[E0103]: `routes[0].host` of component `web` must be text, and this is the number 8080
              --> app.yaml:14:18
               |
            14 |         - {host: 8080, exact: yes, methods: GET, timeout: [1s]}
               |                  ^^^^ expected text
               = help: quote it: host: "8080"

            error[E0103]: `routes[0].exact` of component `web` must be true or false, and this is `yes`
              --> app.yaml:14:31
               |
            14 |         - {host: 8080, exact: yes, methods: GET, timeout: [1s]}
               |                               ^^^ expected true or false
               = help: write exact: true

            error[E0103]: `routes[0].methods` of component `web` must be a list, and this is `GET`
              --> app.yaml:14:45
               |
            14 |         - {host: 8080, exact: yes, methods: GET, timeout: [1s]}
               |                                             ^^^ expected a list
               = help: put it into a list: methods: [GET]

            error[E0103]: `routes[0].timeout` of component `web` must be a duration like 30s, and this is a list
              --> app.yaml:14:59
               |
            14 |         - {host: 8080, exact: yes, methods: GET, timeout: [1s]}
               |                                                           ^^^^ expected a duration like 30s

            error[E0103]: `routes[1]` of component `web` must be a map of host, path, exact, parameters, …, and this is `web.localhost`
              --> app.yaml:15:11
               |
            15 |         - web.localhost
               |           ^^^^^^^^^^^^^ expected a map
        "#]],
    );
    check(
        &hello("{source: ./a.wasm, scale: {replicas: \"2\"}}"),
        expect![[r#"
        error[E0103]: `scale.replicas` of component `web` must be a whole number, and this is the text "2"
         --> app.yaml:6:47
          |
        6 |     web: {source: ./a.wasm, scale: {replicas: "2"}}
          |                                               ^^^ expected a whole number
          = help: remove the quotes: replicas: 2
    "#]],
    );
    check(
        &hello("{source: ./a.wasm, env: {A: }, scale: 3, routes: {host: a.localhost}}"),
        expect![[r#"
            error[E0103]: `env.A` of component `web` must be text, and this is empty
             --> app.yaml:6:36
              |
            6 |     web: {source: ./a.wasm, env: {A: }, scale: 3, routes: {host: a.localhost}}
              |                                    ^ expected text
              = help: for an empty string write A: ""

            error[E0103]: `scale` of component `web` must be a map of replicas, min, max, target, …, and this is the number 3
             --> app.yaml:6:48
              |
            6 |     web: {source: ./a.wasm, env: {A: }, scale: 3, routes: {host: a.localhost}}
              |                                                ^ expected a map

            error[E0103]: `routes` of component `web` must be a list, and this is a map
             --> app.yaml:6:59
              |
            6 |     web: {source: ./a.wasm, env: {A: }, scale: 3, routes: {host: a.localhost}}
              |                                                           ^^^^^^^^^^^^^^^^^^^ expected a list
              = help: put a `-` in front: routes is a list
        "#]],
    );
}

#[test]
fn missing_field_error_shows_line_to_add() {
    check(
        &hello("{routes: [{path: /}], build: {}}"),
        expect![[r#"
        error[E0105]: component `web` has no `source`
         --> app.yaml:6:5
          |
        6 |     web: {routes: [{path: /}], build: {}}
          |     ^^^ `source` is missing here
          = help: add   source: ./app.wasm

        error[E0105]: `routes[0]` of component `web` has no `host`
         --> app.yaml:6:20
          |
        6 |     web: {routes: [{path: /}], build: {}}
          |                    ^^^^^^^^^ `host` is missing here
          = help: add   host: …

        error[E0105]: `build` of component `web` has no `command`
         --> app.yaml:6:32
          |
        6 |     web: {routes: [{path: /}], build: {}}
          |                                ^^^^^ `command` is missing here
          = help: add   command: …
    "#]],
    );
    check(
        &hello(""),
        expect![[r#"
        error[E0105]: component `web` has no `source`
         --> app.yaml:6:5
          |
        6 |     web:
          |     ^^^ `source` is missing here
          = help: add   source: ./app.wasm
    "#]],
    );
    check(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {}\nspec:\n",
        expect![[r#"
            error[E0105]: `metadata` has no `name`
             --> app.yaml:3:1
              |
            3 | metadata: {}
              | ^^^^^^^^ `name` is missing here
              = help: add   name: NAME

            error[E0105]: `spec` has no `components`
             --> app.yaml:4:1
              |
            4 | spec:
              | ^^^^ `components` is missing here
              = help: add   components: {…}
        "#]],
    );
}

#[test]
fn out_of_range_error_shows_range() {
    check(
        &hello("{source: \"\", reuse: {sandboxes: 0}}"),
        expect![[r#"
        error[E0106]: `source` of component `web` names no file
         --> app.yaml:6:19
          |
        6 |     web: {source: "", reuse: {sandboxes: 0}}
          |                   ^^
          = help: write the file's path: source: ./app.wasm

        error[E0106]: `reuse.sandboxes` of component `web` is 0, and it must be 1 to 1000000
         --> app.yaml:6:42
          |
        6 |     web: {source: "", reuse: {sandboxes: 0}}
          |                                          ^ out of range
          = help: write a whole number, 1 to 1000000
    "#]],
    );
    check(
        &hello("{source: sha256:12, reuse: {sandboxes: 1000001}}"),
        expect![[r#"
        error[E0106]: `source` of component `web`: `sha256:12` is not a digest
         --> app.yaml:6:19
          |
        6 |     web: {source: sha256:12, reuse: {sandboxes: 1000001}}
          |                   ^^^^^^^^^ invalid
          = help: write it as sha256: and 64 hex digits

        error[E0106]: `reuse.sandboxes` of component `web` is 1000001, and it must be 1 to 1000000
         --> app.yaml:6:49
          |
        6 |     web: {source: sha256:12, reuse: {sandboxes: 1000001}}
          |                                                 ^^^^^^^ out of range
          = help: write a whole number, 1 to 1000000
    "#]],
    );
    check(
        &hello("{source: ./a.wasm, reuse: {sandboxes: -1}, env: {\"A=B\": x}, resources: {memory: 64MB, cpu: lots}}"),
        expect![[r#"
            error[E0106]: `reuse.sandboxes` of component `web` is -1, and it must be 1 to 1000000
             --> app.yaml:6:48
              |
            6 |     web: {source: ./a.wasm, reuse: {sandboxes: -1}, env: {"A=B": x}, resources: {memory: 64MB, cpu: lots}}
              |                                                ^^ out of range
              = help: write a whole number, 1 to 1000000

            error[E0106]: `A=B` is not a valid environment variable name
             --> app.yaml:6:59
              |
            6 |     web: {source: ./a.wasm, reuse: {sandboxes: -1}, env: {"A=B": x}, resources: {memory: 64MB, cpu: lots}}
              |                                                           ^^^^^
              = help: a name cannot contain `=`

            error[E0106]: `resources.memory` of component `web`: `64MB` is not a size
             --> app.yaml:6:90
              |
            6 |     web: {source: ./a.wasm, reuse: {sandboxes: -1}, env: {"A=B": x}, resources: {memory: 64MB, cpu: lots}}
              |                                                                                          ^^^^ invalid
              = help: write a whole number and Ki, Mi, Gi (or k, M, G): 64Mi

            error[E0106]: `resources.cpu` of component `web`: `lots` is not a CPU quantity
             --> app.yaml:6:101
              |
            6 |     web: {source: ./a.wasm, reuse: {sandboxes: -1}, env: {"A=B": x}, resources: {memory: 64MB, cpu: lots}}
              |                                                                                                     ^^^^ invalid
              = help: write millicores or cores: 250m, 1, 0.5
        "#]],
    );
    let names = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: Hello_World, namespace: -a, labels: {\"a b\": c}}\nspec:\n  components:\n    \
                 Web_1: {source: ./a.wasm}\n";
    check(
        names,
        expect![[r#"
            error[E0106]: `Hello_World` is not a name for `metadata.name`
             --> app.yaml:3:18
              |
            3 | metadata: {name: Hello_World, namespace: -a, labels: {"a b": c}}
              |                  ^^^^^^^^^^^ not a name
              = help: write `hello-world`: use lower-case letters, digits and `-`, starting and ending with a letter or digit, at most 63 characters

            error[E0106]: `-a` is not a name for `metadata.namespace`
             --> app.yaml:3:42
              |
            3 | metadata: {name: Hello_World, namespace: -a, labels: {"a b": c}}
              |                                          ^^ not a name
              = help: use lower-case letters, digits and `-`, starting and ending with a letter or digit, at most 63 characters

            error[E0106]: `a b` is not a label key
             --> app.yaml:3:55
              |
            3 | metadata: {name: Hello_World, namespace: -a, labels: {"a b": c}}
              |                                                       ^^^^^
              = help: use letters, digits, `-`, `_`, `.` and `/`

            error[E0106]: `Web_1` is not a valid name for an entry of `spec.components`
             --> app.yaml:6:5
              |
            6 |     Web_1: {source: ./a.wasm}
              |     ^^^^^ not a name
              = help: write `web-1`: use lower-case letters, digits and `-`, starting and ending with a letter or digit, at most 63 characters
        "#]],
    );
}

#[test]
fn rejects_mutually_exclusive_fields() {
    check(
        &hello("{source: ./a.wasm, scale: {replicas: 1, perNode: false}}"),
        expect![[r#"
        error[E0112]: `replicas` and `perNode` of `scale` of component `web` are mutually exclusive
         --> app.yaml:6:50
          |
        6 |     web: {source: ./a.wasm, scale: {replicas: 1, perNode: false}}
          |                                                  ^^^^^^^ `replicas` is set on line 6
          = help: keep one of them
    "#]],
    );
}

#[test]
fn config_reference_excludes_inline_values() {
    let refused = "error[E0112]: `config` of component `web` names a Config and holds values too";
    for (defaults, config, expected) in [
        ("{}", "{config: colors}", "kind: App"),
        ("{config: {config: colors}}", "{}", "kind: App"),
        ("{}", "{config: colors, other: v}", refused),
        ("{config: {theme: dark}}", "{config: colors}", refused),
        ("{config: {config: colors}}", "{theme: dark}", refused),
    ] {
        let text =
            hello(&format!("{{source: ./a.wasm, config: {config}}}")).replace("spec:\n", &format!("spec:\n  defaults: {defaults}\n"));
        let output = outcome(&text, None, &[]);
        assert!(output.contains(expected), "{text}{output}");
    }
}

/// What is named by its digest is a file, and what is beside the manifest may be a directory.
#[test]
fn rejects_file_below_a_file() {
    let digest = format!("sha256:{}", "0".repeat(64));
    for (files, expected) in [
        ("{from: ./x, to: /x}, {from: DIGEST, to: /x/y}", "kind: App"),
        ("{from: DIGEST, to: /x}, {from: DIGEST, to: /x/y}", "`files[1]` of component `web` is mounted at `/x/y`, inside the file /x"),
        ("{from: ./a, to: /x/y/z}, {from: DIGEST, to: /x}", "`files[0]` of component `web` is mounted at `/x/y/z`, inside the file /x"),
        ("{from: DIGEST, to: /x/}", "`files[0]` of component `web` is mounted at `/x/`, a directory"),
    ] {
        let text = hello(&format!("{{source: ./a.wasm, files: [{}]}}", files.replace("DIGEST", &digest)));
        let output = outcome(&text, None, &[]);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn validates_health_checks_and_node_selectors() {
    check(
        &hello(
            "{source: ./a.wasm, health: {http: {path: health, interval: 1ms, timeout: 2h}}, placement: {nodeSelector: {\"a b\": c}, priority: 3}}",
        ),
        expect![[r#"
            error[E0106]: `health` is not a path for the health check of component `web`
             --> app.yaml:6:51
              |
            6 |     web: {source: ./a.wasm, health: {http: {path: health, interval: 1ms, timeout: 2h}}, placement: {nodeSelector: {"a b": c}, priority: 3}}
              |                                                   ^^^^^^ invalid
              = help: write a path like /health, in visible ASCII; encode other characters as %XX

            error[E0106]: `health.http.interval` of component `web` is 1ms
             --> app.yaml:6:69
              |
            6 |     web: {source: ./a.wasm, health: {http: {path: health, interval: 1ms, timeout: 2h}}, placement: {nodeSelector: {"a b": c}, priority: 3}}
              |                                                                     ^^^ out of range
              = help: write 100ms to 1d

            error[E0106]: `health.http.timeout` of component `web` is 2h
             --> app.yaml:6:83
              |
            6 |     web: {source: ./a.wasm, health: {http: {path: health, interval: 1ms, timeout: 2h}}, placement: {nodeSelector: {"a b": c}, priority: 3}}
              |                                                                                   ^^ out of range
              = help: write 1ms to 1h

            error[E0106]: `a b` is not a label key
             --> app.yaml:6:116
              |
            6 |     web: {source: ./a.wasm, health: {http: {path: health, interval: 1ms, timeout: 2h}}, placement: {nodeSelector: {"a b": c}, priority: 3}}
              |                                                                                                                    ^^^^^
              = help: use letters, digits, `-`, `_`, `.` and `/`
        "#]],
    );
}
