//! Spin manifests and what they become.

use std::{collections::BTreeMap, fs, path::Path};

use expect_test::expect;

use super::convert;
use crate::input::documents::{Documents, FileArgs};

const HEAD: &str = "spin_manifest_version = 2\n[application]\nname = \"My_Shop\"\n";

const SHOP: &str = r#"
[variables]
greeting = { default = "Hello" }
api_host = { required = true }
token = { required = true, secret = true }

[[trigger.http]]
route = "/users/:id/..."
component = "api"
[[trigger.http]]
route = "/health"
component = "api"
[[trigger.http]]
route = { private = true }
component = "queries"
[[trigger.http]]
route = "/static/..."
component = { source = { url = "https://a.example/spin_static_fs.wasm", digest = "sha256:00" }, files = [{ source = "assets", destination = "/" }] }

[component.api]
source = "api.wasm"
environment = { PRICE = "${var.none}" }
key_value_stores = ["default", "my_cache"]
allowed_outbound_hosts = ["https://{{ api_host }}/", "http://self", "http://queries.spin.internal"]
files = ["assets/*.txt", { source = "assets", destination = "/all" }]
exclude_files = ["**/draft.txt"]
variables = { message = "{{greeting}}, world", key = "{{ token }}", header = "Bearer {{ token }}" }
build = { command = ["npm install", "npm run build"], watch = ["assets/**/*.txt"] }

[component.queries]
source = { registry = "r.example", package = "shop:queries", version = "1.0.0" }
allowed_outbound_hosts = ["https://*.example:*"]
"#;

fn project(rest: &str) -> tempfile::TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(root.path().join("assets")).expect("made");
    for (name, text) in [("assets/a.txt", "a"), ("assets/draft.txt", ""), ("spin.toml", &format!("{HEAD}{rest}"))] {
        fs::write(root.path().join(name), text).expect("written");
    }
    root
}

#[test]
fn an_app_becomes_an_app_a_store_and_a_secret() {
    let root = project(SHOP);
    let converted = convert(&root.path().join("spin.toml"), &format!("{HEAD}{SHOP}")).expect("it can run");
    expect![[r#"
        apiVersion: shoal.dev/v1
        kind: Store
        metadata:
          name: my-shop
        spec:
          buckets:
            default: {}
            my-cache: {}
        ---
        apiVersion: shoal.dev/v1
        kind: Secret
        metadata:
          name: my-shop-variables
        spec:
          data:
            api_header:
              fromEnv: SPIN_VARIABLE_API_HEADER
            token:
              fromEnv: SPIN_VARIABLE_TOKEN
        ---
        apiVersion: shoal.dev/v1
        kind: App
        metadata:
          name: my-shop
        spec:
          vars:
            host:
              default: my-shop.localhost
            api_host: {}
            greeting:
              default: Hello
          components:
            api:
              source: api.wasm
              build:
                command: (npm install) && (npm run build)
                watch:
                - assets
              env:
                PRICE: $${var.none}
              routes:
              - host: ${var.host}
                path: /health
                exact: true
              - host: ${var.host}
                path: /health/
                exact: true
              - host: ${var.host}
                path: /users/:id
                parameters: true
              spin:
                routes:
                - /users/:id/...
                - /health
                selfRoutes:
                  "/users/:id/...": api
                  /health: api
                  /static/...: http-4
              files:
              - from: assets/a.txt
                to: /assets/a.txt
              - from: assets/a.txt
                to: /all/a.txt
              secrets:
                header:
                  secret: my-shop-variables
                  key: api_header
                key:
                  secret: my-shop-variables
                  key: token
              config:
                message: ${var.greeting}, world
              links:
                store:
                  default:
                    to: my-shop
                    bucket: default
                    access: write
                  my-cache:
                    to: my-shop
                    bucket: my-cache
                    access: write
                http:
                  api:
                    to: api
                  http-4:
                    to: http-4
                  queries:
                    to: queries
              egress:
                allow:
                - https://${var.api_host}
            queries:
              source: oci://r.example/shop/queries:1.0.0
              spin:
                routes: []
              egress:
                allow:
                - https://*.example
            http-4:
              source: assets
              routes:
              - host: ${var.host}
                path: /static
                rewrite: /
        https://*.example:* of component `queries` becomes https://*.example: other ports and loopback need rules of their own, in an --overlay
    "#]].assert_eq(&format!("{}\n{}\n", converted.manifest, converted.notes.join("\n")));
}

#[test]
fn variables_come_from_flags_and_from_the_env_file() {
    let root = project(SHOP);
    let args = FileArgs { vars: vec!["token=s3".to_owned()], ..FileArgs::single(root.path().join("spin.toml")) };
    let missing = Documents::load(&args, None).expect_err("`api_host` is required").render(false);
    assert!(missing.contains("--var api_host=VALUE"), "{missing}");
    fs::write(root.path().join(".env"), "SPIN_VARIABLE_API_HOST=pay.example\nSPIN_VARIABLE_TOKEN=other\n").expect("written");
    let documents = Documents::load(&args, None).expect("all have values");
    let [_, secret, app] = &documents.canonical()[..] else { panic!("{documents:?}") };
    assert_eq!(secret["spec"]["data"], serde_json::json!({"api_header": "Bearer s3", "token": "s3"}));
    let api = &app["spec"]["components"]["api"];
    assert_eq!([&api["egress"]["allow"][0], &api["env"]["PRICE"]], ["https://pay.example:443", "${var.none}"]);
    assert!(documents.plaintext_secrets().is_empty() && documents.texts.values().all(|text| !text.contains("s3")));
    let converted = convert(&args.files[0], &format!("{HEAD}{SHOP}")).expect("it can run");
    assert!(converted.secret_values(&BTreeMap::new()).is_err_and(|problem| problem.help.contains("SPIN_VARIABLE_TOKEN")));
}

#[test]
fn hosts_stores_and_builds_mean_what_they_do_in_spin() {
    let root = project(
        r#"
[variables]
traces = { default = "" }
peer = { default = "p.example" }
[component.cache]
source = "a.wasm"
key_value_stores = ["cache"]
allowed_outbound_hosts = ["{{ traces }}", "https://{{ peer }}", "*://{{ peer }}:81", "http://a.example:8000..8002", "http://*.spin.internal"]
[[trigger.http]]
route = "/..."
[trigger.http.component]
source = { url = "https://a.example/spin_static_fs.wasm", digest = "sha256:00" }
files = [{ source = "assets", destination = "/" }]
build.command = "make"
"#,
    );
    for (vars, rules) in [(vec![], 6), (vec!["traces=https://t.example".to_owned()], 7), (vec!["peer=".to_owned()], 2)] {
        let documents = Documents::load(&FileArgs { vars, ..FileArgs::single(root.path().join("spin.toml")) }, None).expect("it can run");
        let cache = &documents.canonical()[1]["spec"]["components"]["cache"];
        let allowed = cache["egress"]["allow"].as_array().expect("rules");
        assert!(allowed.len() == rules && allowed.contains(&"http://a.example:8001".into()), "{allowed:?}");
        assert_eq!(cache["links"]["http"]["cache-component"]["to"], "cache");
        assert!(documents.texts.values().any(|text| text.contains("command: make")));
    }
}

#[test]
fn dependencies_become_uses_and_middleware_becomes_a_chain() {
    let root = project(
        r#"
[[trigger.http]]
route = "/..."
component = "web"
dependencies.middleware = [{ component = "login", inherit_configuration = ["allowed_outbound_hosts"] }, { path = "log.wasm" }]
[component.login]
source = "login.wasm"
[component.web]
source = "web.wasm"
environment = { KEY = "k" }
allowed_outbound_hosts = ["https://id.example"]
dependencies."acme:geo/lookup" = { path = "geo.wasm", export = "other:geo/lookup", inherit_configuration = ["allowed_outbound_hosts"] }
dependencies."acme:markdown" = { version = "1.0.0", registry = "r.example" }
"#,
    );
    let file = root.path().join("spin.toml");
    expect![[r#"
        apiVersion: shoal.dev/v1
        kind: App
        metadata:
          name: my-shop
        spec:
          vars:
            host:
              default: my-shop.localhost
          components:
            web:
              source: web.wasm
              env:
                KEY: k
              spin:
                routes:
                - /...
              egress:
                allow:
                - https://id.example
              uses:
                "acme:geo/lookup":
                  source: geo.wasm
                  export: other:geo/lookup
                  inherit:
                  - egress
                "acme:markdown":
                  source: oci://r.example/acme/markdown:1.0.0
            web-login:
              source: login.wasm
              routes:
              - host: ${var.host}
                path: /
              spin:
                routes:
                - /...
              next: web-middleware
              egress:
                allow:
                - https://id.example
            web-middleware:
              source: log.wasm
              spin:
                routes:
                - /...
              next: web"#]]
    .assert_eq(&convert(&file, &fs::read_to_string(&file).expect("read")).expect("it can run").manifest);
    Documents::load(&FileArgs::single(file), None).expect("the manifest is valid");
}

#[test]
fn a_middleware_that_cannot_be_translated_is_never_left_out() {
    let root = project("[[trigger.http]]\nroute = '/'\ncomponent = { source = 'a.wasm' }\ndependencies.middleware = { path = 'b.wasm' }\n");
    let file = root.path().join("spin.toml");
    let refusal = convert(&file, &fs::read_to_string(&file).expect("read")).expect_err("it is no list").render(false);
    assert!(refusal.contains("`trigger.http[0].dependencies` is not supported"), "{refusal}");

    let locked = serde_json::json!({"components": [{"id": "web", "trigger_dependencies": {"middleware": [{}]}}]});
    let Ok(model::remote::Remote::Oci(pinned)) = "oci://r.example/shop:1".parse() else { panic!("a reference") };
    assert_eq!(super::registry_app::unlocked(&locked, &pinned)["component"]["web"]["dependencies"][0], "middleware");
}

#[test]
fn a_route_may_have_any_letters() {
    let root = project("[[trigger.http]]\nroute = '/u/:id/é'\ncomponent = { source = 'a.wasm' }\n");
    let documents = Documents::load(&FileArgs::single(root.path().join("spin.toml")), None).expect("it can run");
    assert!(documents.apps[0].app.routes().any(|(.., route)| route.path == "/u/:id/%C3%A9"));
}

#[test]
fn what_cannot_work_is_refused_with_its_field() {
    let app = r#"
trigger.redis = [{ channel = "a", component = "a" }]
trigger.http = [
    { route = "/users/:id/a", component = "a", executor = { type = "wagi" } },
    { route = "/users/:id/b", component = "b" },
    { route = "/ok", static_response = { status_code = 200 } },
]
component.a = { source = "a.wasm", sqlite_databases = ["default"], ai_models = [], allowed_outbound_hosts = ["redis://localhost"] }
component.b = { source = "b.wasm", variables = { x = "{{ y }}" }, files = ["gone.txt"], colour = "red" }
"#;
    let refusal = |text: &str| convert(Path::new("spin.toml"), text).expect_err("it cannot run").render(false);
    let text = format!("spin_manifest_version = 2\napplication.name = \"a\"\n{app}");
    expect![[r#"
        error[E0215]: spin.toml: `trigger.redis` is not supported
          = help: let an HTTP component consume a Queue with `triggers.messages`

        error[E0215]: spin.toml: `trigger.http[0].executor` is not supported
          = help: use a `wasi:http` component

        error[E0215]: spin.toml: `trigger.http[2].static_response` is not supported
          = help: use a `wasi:http` component

        error[E0215]: spin.toml: `component.a.sqlite_databases` is not supported
          = help: keep the data in `key_value_stores`, or reach a database server with a client library over tcp://HOST:PORT

        error[E0215]: spin.toml: `component.a.allowed_outbound_hosts` has redis://localhost, which is not supported
          = help: the only supported Spin interfaces are variables and key-value; use a client library over tcp://HOST:PORT

        error[E0215]: spin.toml: `component.b.colour` is not supported
          = help: remove it

        error[E0215]: spin.toml: `component.b.files` cannot be read: there is no `gone.txt`
          = help: correct it, or build the app first

        error[E0215]: spin.toml: `component.b.variables.x` uses `y`, which is not declared
          = help: add it to `[variables]`
        error[E0215]: spin.toml: this is not a version 2 Spin manifest
          = help: it needs `spin_manifest_version = 2` and `[application]` with a `name`; `spin doctor` upgrades version 1
        error[E0101]: spin.toml:2: string values must be quoted, expected literal string"#]]
    .assert_eq(&[refusal(&text), refusal("spin_manifest_version = \"1\""), refusal("a = 1\nb =")].join("\n"));
}
