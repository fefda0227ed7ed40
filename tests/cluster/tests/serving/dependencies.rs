//! Dependencies: what a library in `uses` may do, and how `shoal rollout refresh` replaces it.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex},
};

use cluster_tests::{eventually, guest, load::Load, node::Node, raw, registry};
use model::id::Digest;
use serde_json::{Value, json};

use crate::sources::{demand, layer, respond};

/// Each argument of `parts-nosy`, the group that it needs, and a part of its answer when it has that group.
const IMPORTS: [(&str, &str, &str); 14] = [
    ("env-0.2", "env", "hunter2"),
    ("env-0.3", "env", "hunter2"),
    ("config", "env", "blue"),
    ("variables", "env", "blue"),
    ("files-0.2", "files", "/"),
    ("files-0.3", "files", "/"),
    ("keyvalue", "stores", "Ok"),
    ("keyvalue-2", "stores", "Ok"),
    ("keyvalue-spin", "stores", "Ok"),
    ("http-0.2", "egress", "Ok(200)"),
    ("tcp-0.2", "egress", "Ok"),
    ("udp-0.2", "egress", "("),
    ("tcp-0.3", "egress", "Ok"),
    ("lookup-0.2", "egress", "("),
];

const DATA: &str = "{apiVersion: shoal.dev/v1, kind: Store, metadata: {name: data}, spec: {buckets: {values: {}}}}\n---\n\
                    {apiVersion: shoal.dev/v1, kind: Config, metadata: {name: colors}, spec: {data: {color: blue}}}\n---\n\
                    {apiVersion: shoal.dev/v1, kind: Secret, metadata: {name: db}, spec: {data: {password: hunter2}}}";

fn app(name: &str, dependency: &Value) -> Value {
    let web =
        json!({"source": guest("parts-host"), "routes": [{"host": format!("{name}.localhost")}], "uses": {"acme:markdown": dependency}});
    let spec = json!({"components": {"web": web}, "rollout": {"watch": "2s"}});
    json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": name}, "spec": spec})
}

/// An app whose component has something of every group.
fn app_with_access(inherit: &[&str]) -> String {
    let mut app = app("shop", &json!({"source": guest("parts-nosy"), "inherit": inherit}));
    app["spec"]["components"]["api"] = json!({"source": guest("hello")});
    let web = &mut app["spec"]["components"]["web"];
    web["secrets"] = json!({"PASSWORD": {"secret": "db", "key": "password"}});
    web["config"] = json!({"config": "colors"});
    web["files"] = json!([{"from": "./notes.txt", "to": "/etc/notes.txt"}]);
    web["egress"] = json!({"allow": ["tcp://127.0.0.1:9"]});
    web["links"] = json!({"http": {"api": {"to": "api"}}, "store": {"default": {"to": "data", "bucket": "values"}}});
    app.to_string()
}

async fn get(node: &Node, app: &str, path: &str) -> raw::Answer {
    raw::get(&node.http, &format!("{app}.localhost"), &format!("/{path}")).await.expect("an answer")
}

fn says(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}

/// A registry whose tag `markdown:1` has the guest that was pushed last.
#[derive(Clone, Default)]
struct Tag(Arc<Mutex<Vec<Vec<u8>>>>);

impl Tag {
    /// Returns the digest of the manifest.
    fn push(&self, path: &Path) -> Digest {
        let wasm = fs::read(path).expect("the guest");
        let manifest = json!({"layers": [layer("application/wasm", &wasm)]}).to_string();
        self.0.lock().expect("not poisoned").extend([wasm, manifest.clone().into_bytes()]);
        Digest::of(manifest.as_bytes())
    }

    fn serve(&self) -> String {
        let blobs = self.0.clone();
        let host = registry::scripted(move |_, head, stream| {
            let (path, blobs) = (head.split(' ').nth(1).unwrap_or_default(), blobs.lock().expect("not poisoned").clone());
            match blobs.iter().rfind(|blob| path.ends_with("/manifests/1") || path.ends_with(&format!("/{}", Digest::of(blob)))) {
                Some(blob) => respond(stream, "200 OK", blob),
                None => respond(stream, "404 Not Found", b""),
            }
        });
        format!("oci://{host}/markdown:1")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependency_gets_only_the_groups_that_it_inherits() {
    let node = Node::start().await;
    node.write("notes.txt", "private");
    node.apply(DATA).expect(0);
    node.apply(&app_with_access(&[])).expect(0);
    assert_eq!(get(&node, "shop", "own").await.body, "hunter2");
    // These come first, because the log takes only a few traps at a time.
    for (import, interface) in [("http-0.2", "http/outgoing-handler"), ("http-0.3", "http/client"), ("tcp-0.3", "sockets/types")] {
        assert_eq!(get(&node, "shop", import).await.status, 500);
        says(&node.until_says("logs shop", &format!("` of `wasi:{interface}@")).await.out, "the dependency `acme:markdown` called `");
    }
    for (import, group, _) in IMPORTS {
        let answer = get(&node, "shop", import).await;
        if import.starts_with("env") || group == "files" {
            assert_eq!((answer.status, answer.body.as_str()), (200, "[]"), "{import}");
        } else {
            assert_eq!(answer.status, 500, "{import}: {}", answer.body);
        }
    }
    let inspected = &node.json("inspect app.yaml")[2];
    assert_eq!((&inspected["dependency"], inspected["denied"].as_array().map(Vec::len)), (&json!("acme:markdown"), Some(4)));

    let everything = app_with_access(&["egress", "env", "files", "stores"]);
    says(&node.apply(&everything).err, "E0211");
    says(&node.run("plan").expect(2).out, "let acme:markdown use its");
    node.apply_with_permissions(&everything).expect(0);
    for (import, _, expected) in IMPORTS {
        let answer = get(&node, "shop", import).await;
        assert!(answer.status == 200 && answer.body.contains(expected), "{import}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_names_the_function_whose_type_differs() {
    let node = Node::start().await;
    let library = r#"(component
        (core module $code (func (export "f") (param i32) (result i32) local.get 0))
        (core instance $code (instantiate $code))
        (func $f (param "text" u32) (result u32) (canon lift (core func $code "f")))
        (instance $render (export "to-html" (func $f)))
        (export "acme:markdown/render@1.0.0" (instance $render)))"#;
    fs::write(node.write("library.wasm", ""), wat::parse_str(library).expect("a component")).expect("written");
    node.write("app.yaml", &app("shop", &json!("./library.wasm")).to_string());
    let refused = node.run("plan").expect(1).err;
    ["E0217", "acme:markdown/render@1.0.0", "to-html"].iter().for_each(|part| says(&refused, part));

    says(&node.apply(&app("shop", &json!(guest("hello"))).to_string()).expect(1).err, "does not export `acme:markdown/render@1.0.0`");
    node.run("get app shop").expect(6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependency_needs_its_own_signature() {
    let node = Node::start().await;
    node.apply(&app("shop", &json!(guest("parts-plain"))).to_string()).expect(0);
    node.apply(&demand(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"), &["default"])).expect(0);
    let refused = node.apply(&app("shop", &json!(guest("wiki-markdown"))).to_string()).expect(7).err;
    ["`acme:markdown`", "has no signature"].iter().for_each(|part| says(&refused, part));
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_releases_the_apps_that_follow_a_tag_and_stops_at_a_failure() {
    let (node, tag) = (Node::start().await, Tag::default());
    let (reference, first) = (tag.serve(), tag.push(&guest("parts-plain")));
    let apps = [("a", reference.clone()), ("b", reference.clone()), ("pinned", format!("{reference}@{first}"))];
    let manifest = apps.map(|(name, source)| app(name, &json!(source)).to_string());
    node.apply(&manifest.join("\n---\n")).expect(0);
    let refresh = format!("rollout refresh {reference} --batch 1");
    let answers = async || [get(&node, "a", "x").await.body, get(&node, "b", "x").await.body, get(&node, "pinned", "x").await.body];
    let load = Load::of_path(&node.http, "a.localhost", "/x", 1);

    tag.push(&guest("wiki-markdown"));
    says(&node.run(&format!("{refresh} --dry-run")).expect(2).out, "skip: pinned by digest");
    assert_eq!(answers().await, ["x", "x", "x"]);
    says(&node.run(&refresh).expect(0).out, "refreshed 2 apps");
    assert_eq!(answers().await, ["<p>x</p>\n", "<p>x</p>\n", "x"]);
    node.run(&refresh).expect(0);
    node.run("plan").expect(0);

    tag.push(&guest("parts-nosy"));
    for batch in [1, 5] {
        let stopped = node.run(&format!("rollout refresh {reference} --batch {batch}"));
        assert!(stopped.code != 0 && stopped.err.contains("stopped after 1 of 2 apps"), "{stopped:?}");
    }
    assert_eq!(node.json("get app b")["status"]["wanted"], 2);

    tag.push(&guest("parts-plain"));
    node.run(&refresh).expect(0);
    assert_eq!(answers().await, ["x", "x", "x"]);
    node.run("rollout undo app/b").expect(0);
    eventually("the earlier library", || async { (get(&node, "b", "x").await.body == "<p>x</p>\n").then_some(()) }).await;
    assert_eq!(load.finish().await.failed(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_goes_no_further_than_a_first_batch_without_requests() {
    let (node, tag) = (Node::start().await, Tag::default());
    let reference = tag.serve();
    tag.push(&guest("parts-plain"));
    let manifest = ["a", "b"].map(|name| app(name, &json!(reference)).to_string().replace("\"2s\"", "\"5s\""));
    node.apply(&manifest.join("\n---\n")).expect(0);
    let refresh = format!("rollout refresh {reference} --batch 1");
    let status = |name: &str| node.json(&format!("get app {name}"))["status"].take();

    tag.push(&guest("parts-nosy"));
    says(&node.run(&refresh).err, "no request has tested the new version");
    assert_eq!((&status("a")["release"]["paused"], &status("b")["wanted"]), (&json!(true), &json!(1)));
    eventually("the rollback", || async {
        assert_eq!(get(&node, "a", "x").await.body, "x");
        (status("a")["release"]["stage"] == "rolledBack").then_some(())
    })
    .await;

    tag.push(&guest("wiki-markdown"));
    says(&node.run(&format!("{refresh} --untested")).expect(0).out, "refreshed 2 apps");
    assert_eq!(get(&node, "b", "x").await.body, "<p>x</p>\n");

    node.apply(&manifest.join("\n---\n").replace("\"5s\"", "\"0s\"")).expect(0);
    tag.push(&guest("parts-nosy"));
    says(&node.run(&refresh).err, "they have no automatic rollback");
    assert_eq!(get(&node, "a", "x").await.body, "<p>x</p>\n");
}
