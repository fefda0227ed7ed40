//! Middleware: a component with `next` stands in front of a component, a site or an upstream.

use std::{fs, path::PathBuf};

use bytes::Bytes;
use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw, registry};
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::{guests::parity, sources::respond};

const HOST: &str = "shop.localhost";
const PARTNER: &str = "https://partner.example";
const KEY: &str = "0123456789abcdef0123456789abcdef";

/// `ana:secret`.
const LOGIN: (&str, &str) = ("authorization", "Basic YW5hOnNlY3JldA==");

fn app(components: &Value) -> String {
    json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": "shop"}, "spec": {"components": components}}).to_string()
}

fn keys() -> String {
    let spec = json!({"type": "apiKeys", "data": {"ana": KEY}});
    json!({"apiVersion": "shoal.dev/v1", "kind": "Secret", "metadata": {"name": "keys"}, "spec": spec}).to_string()
}

fn login(next: &str) -> Value {
    json!({"source": guest("wiki-login"), "env": {"USER": "ana", "PASSWORD": "secret"}, "routes": [{"host": HOST}], "next": next})
}

/// A component of the world `wasi:http/middleware`, which passes each request to its imported handler.
fn standard_middleware(node: &Node) -> PathBuf {
    let mut resolve = wit_parser::Resolve::default();
    for (name, text) in worlds::WASI_0_3 {
        resolve.push_str(name, text).expect("valid WIT");
    }
    let package = resolve.push_str("test.wit", "package test:layer; world layer { include wasi:http/middleware@0.3.0; }").expect("WIT");
    let world = resolve.select_world(&[package], None).expect("one world");
    let text = r#"(module
        (import "wasi:http/handler@0.3.0" "handle" (func $next (param i32 i32)))
        (memory (export "memory") 1)
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024)
        (func (export "wasi:http/handler@0.3.0#handle") (param i32) (result i32) (call $next (local.get 0) (i32.const 8)) i32.const 8))"#;
    let mut module = wat::parse_str(text).expect("a valid module");
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).expect("the world is embedded");
    let path = node.write("layer.wasm", "");
    fs::write(&path, ComponentEncoder::default().module(&module).expect("a module").encode().expect("a component")).expect("written");
    path
}

/// An upstream that answers with the head of the request.
fn mirror() -> Value {
    let address = registry::scripted(|_, head, stream| respond(stream, "200 OK", head.as_bytes()));
    json!({"upstream": {"targets": [format!("http://{address}")]}})
}

async fn get(node: &Node, path: &str, headers: &[(&str, &str)]) -> raw::Answer {
    let request = headers.iter().fold(Request::get(path).header("host", HOST), |request, (name, value)| request.header(*name, *value));
    raw::send(&node.http, request.body(Full::<Bytes>::default()).expect("a valid request")).await.expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_middleware_guards_a_sleeping_component_through_every_gateway() {
    let cluster = Cluster::start(1, 1).await;
    let on = |index: usize| json!({"nodeSelector": {"node": cluster.nodes[index].ready()["node"]}});
    let first = &cluster.nodes[0];
    let mut components = json!({
        "login": login("layer"),
        "layer": {"source": standard_middleware(first), "next": "web", "placement": on(1)},
        "web": {"source": guest("wiki-web"), "uses": {"acme:markdown": guest("wiki-markdown")}, "scale": {"min": 0}},
    });
    components["login"]["placement"] = on(0);
    first.apply(&app(&components)).expect(0);
    for node in &cluster.nodes {
        let page = eventually("the page", || async { Some(get(node, "/", &[LOGIN]).await).filter(|answer| answer.status == 200) }).await;
        assert_eq!(page.body, "<h1>Wiki</h1>\n<p>Welcome, <em>ana</em>.</p>\n");
        assert_eq!(get(node, "/", &[("x-forwarded-user", "ana")]).await.status, 401);
    }
    let described = first.run("describe app shop").expect(0).out;
    assert!(described.contains("next:") && described.contains("acme:markdown"), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_middleware_cannot_forge_the_caller() {
    let node = Node::start().await;
    node.apply(&keys()).expect(0);
    let routes = json!([{"host": HOST}, {"host": HOST, "path": "/admin", "auth": {"apiKeys": {"secret": "keys"}}}]);
    node.apply(&app(&json!({"front": {"source": guest("parts-forger"), "routes": routes, "next": "old"}, "old": mirror()}))).expect(0);

    let bearer = format!("Bearer {KEY}");
    for (path, headers, caller) in [("/admin", &[("authorization", bearer.as_str())][..], Some("ana")), ("/", &[], None)] {
        let seen = get(&node, path, headers).await.body;
        let header = |name: &str| seen.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        assert_eq!((header("x-shoal-caller"), header("x-shoal-claims"), header("x-shoal-next")), (caller, None, None), "{seen}");
        assert_eq!((header("x-forwarded-for"), header("x-forwarded-proto")), (Some("127.0.0.1"), Some("http")), "{seen}");
        assert_eq!((header("host"), header("x-forwarded-user")), (Some(HOST), Some("forged")), "{seen}");
    }
    assert_eq!(get(&node, "/admin;x", &[]).await.status, 401, "the upstream may ignore path parameters");
    assert_eq!(get(&node, "/anonymous", &[]).await.status, 500);
    node.until_says("logs shop", "E0313: the call to `next` was denied").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_covers_every_path_of_a_page_behind_a_middleware() {
    let node = Node::start().await;
    node.apply(&keys()).expect(0);
    fs::create_dir(node.data().with_file_name("site")).expect("made");
    node.write("site/index.html", "public");
    node.write("site/admin.html", "private");
    let routes = json!([{"host": HOST}, {"host": HOST, "path": "/admin", "auth": {"apiKeys": {"secret": "keys"}}}]);
    let front = json!({"source": standard_middleware(&node), "routes": routes, "next": "pages"});
    node.apply(&app(&json!({"front": front, "pages": {"source": "./site"}}))).expect(0);
    assert_eq!(get(&node, "/", &[]).await.body, "public");
    for path in ["/admin", "/admin.html"] {
        assert_eq!(get(&node, path, &[]).await.status, 401, "{path}");
    }
    assert_eq!(get(&node, "/admin", &[("authorization", &format!("Bearer {KEY}"))]).await.body, "private");
}

#[tokio::test(flavor = "multi_thread")]
async fn its_path_with_a_suffix_passes_a_middleware() {
    let node = Node::start().await;
    fs::create_dir(node.data().with_file_name("site")).expect("made");
    node.write("site/index.html", "public");
    node.write("site/admin.html", "private");
    for (mut web, path, expected) in [(json!({"source": "./site"}), "/admin.html", "private"), (mirror(), "/admin.css", "get /admin.css ")]
    {
        let mut front = login("web");
        (front["routes"][0]["path"], web["routes"]) = (json!("/admin"), json!([{"host": HOST, "cors": {"origins": [PARTNER]}}]));
        node.apply(&app(&json!({"login": front, "web": web}))).expect(0);
        assert_eq!((get(&node, "/", &[]).await.status, get(&node, path, &[]).await.status), (200, 401), "{path}");
        let page = get(&node, path, &[LOGIN]).await;
        assert!(page.body.starts_with(expected), "{path}: {}", page.body);
        for (path, allowed) in [("/page.html", PARTNER), (path, "")] {
            let preflight = Request::options(path).header("host", HOST).header("origin", PARTNER);
            let preflight = preflight.header("access-control-request-method", "GET").body(Full::<Bytes>::default());
            let answer = raw::send(&node.http, preflight.expect("a valid request")).await.expect("an answer");
            assert_eq!(answer.header("access-control-allow-origin"), allowed, "{path}");
        }
        node.run("delete app shop --yes").expect(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_stream_and_open_streams_do_not_block_other_requests() {
    let node = Node::start().await;
    let mut front = login("web");
    front["reuse"] = json!({"mode": "concurrent", "sandboxes": 1, "maxConcurrent": 100});
    let web = json!({"source": guest("keeper"), "reuse": {"mode": "concurrent", "maxConcurrent": 100}});
    node.apply(&app(&json!({"login": front, "web": web}))).expect(0);

    // More than a sandbox may have of other outgoing requests.
    let mut open = Vec::new();
    for _ in 0..40 {
        let mut stream = TcpStream::connect(&node.http).await.expect("a connection");
        let head = format!("POST /echo HTTP/1.1\r\nhost: {HOST}\r\n{}: {}\r\ntransfer-encoding: chunked\r\n\r\n", LOGIN.0, LOGIN.1);
        stream.write_all(format!("{head}5\r\nfirst\r\n").as_bytes()).await.expect("sent");
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains("first") {
            assert!(stream.read_buf(&mut received).await.expect("read") > 0, "{}", String::from_utf8_lossy(&received));
        }
        open.push(stream);
    }
    assert_eq!(get(&node, "/count", &[LOGIN]).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standard_middleware_needs_next() {
    let node = Node::start().await;
    let refused = node.apply(&app(&json!({"front": {"source": standard_middleware(&node), "routes": [{"host": HOST}]}}))).expect(1);
    assert!(refused.err.contains("E0204") && refused.err.contains("next"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_revision_is_a_way_around_a_middleware() {
    let node = Node::start().await;
    let asset = "/app-4f3a9c1b2d.js";
    ["private", "public"].iter().for_each(|site| fs::create_dir(node.data().with_file_name(site)).expect("made"));
    ["private/index.html", "public/index.html", &format!("private{asset}")].iter().for_each(|file| drop(node.write(file, file)));
    let open = |site: &str| app(&json!({"web": {"source": site, "routes": [{"host": HOST}]}}));
    node.apply(&open("./private")).expect(0);
    let front = json!({"source": guest("parts-forger"), "routes": [{"host": HOST}], "next": "web"});
    node.apply_with_permissions(&app(&json!({"front": front, "web": {"source": "./private"}}))).expect(0);

    assert_eq!(get(&node, "/anonymous", &[]).await.status, 500, "the standby would answer 404");
    assert!(get(&node, asset, &[]).await.header("cache-control").contains("private"));
    for refused in [node.run("rollout abort app/shop"), node.apply(&open("./public"))] {
        assert!(refused.code != 0 && refused.err.contains("loses the protection of `next`"), "{refused:?}");
    }
    node.run("apply --yes --no-gate").expect(0);
    assert_eq!(get(&node, asset, &[]).await.status, 404);
}

/// Reads until `text` has arrived, or the connection has ended.
async fn receives(stream: &mut TcpStream, text: &str) -> bool {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(text) {
        if !matches!(stream.read_buf(&mut received).await, Ok(1..)) {
            return false;
        }
    }
    true
}

async fn open_echo(node: &Node) -> TcpStream {
    let mut stream = TcpStream::connect(&node.http).await.expect("a connection");
    let head = format!("POST /echo HTTP/1.1\r\nhost: {HOST}\r\ntransfer-encoding: chunked\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("sent");
    assert!(echoes(&mut stream).await);
    stream
}

async fn echoes(stream: &mut TcpStream) -> bool {
    stream.write_all(b"4\r\nping\r\n").await.is_ok() && receives(stream, "ping").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_middleware_ends_the_streams_that_have_missed_it() {
    let node = Node::start().await;
    let source = standard_middleware(&node);
    let front = |next: &str| json!({"source": source, "routes": [{"host": HOST}], "next": next});
    let web = |version: &str| json!({"source": guest("keeper"), "env": {"V": version}, "reuse": {"mode": "concurrent"}});
    node.apply(&app(&json!({"front": front("web"), "web": web("1")}))).expect(0);
    let (mut stream, opened) = (open_echo(&node).await, std::time::Instant::now());
    node.apply(&app(&json!({"front": front("web"), "web": web("2")}))).expect(0);
    // The gateway checks a request again only after its first second.
    while opened.elapsed().as_secs() == 0 {
        assert!(echoes(&mut stream).await);
    }
    assert!(echoes(&mut stream).await);

    let mut inserted = login("web");
    inserted["routes"] = json!([]);
    node.apply_with_permissions(&app(&json!({"front": front("login"), "login": inserted, "web": web("2")}))).expect(0);
    assert_eq!(get(&node, "/count", &[]).await.status, 401);
    assert!(!echoes(&mut stream).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_a_middleware_outlasts_the_name_of_its_next() {
    let node = Node::start().await;
    let with_next = |name: &str, program: &str| {
        let front = json!({"source": guest("parts-forger"), "routes": [{"host": HOST}], "next": name, "resources": {"timeout": "2m"}});
        app(&json!({"front": front, name: {"source": guest(program)}}))
    };
    node.apply(&with_next("web", "hello")).expect(0);
    node.apply_with_permissions(&with_next("renamed", "echo")).expect(0);
    let mut stream = TcpStream::connect(&node.http).await.expect("a connection");
    let head = format!("POST /buffered HTTP/1.1\r\nhost: {HOST}\r\nexpect: 100-continue\r\ncontent-length: 1\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("sent");
    assert!(receives(&mut stream, "100 Continue").await);

    node.run("rollout undo app/shop --yes").expect(0);
    node.until_says("get instances", "draining").await;
    stream.write_all(b"x").await.expect("sent");
    assert!(receives(&mut stream, "Hello from Shoal").await);
    eventually("the end of `renamed`", || async { (!node.run("get instances").out.contains("renamed")).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_javascript_middleware_of_the_manual_runs() {
    if !cluster_tests::engines::available(&["javascript"]) {
        return;
    }
    let manual = include_str!("../../../../docs/operate/composition.md");
    let example = manual.split("```js\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
    let project = parity::directory_with(&[("app.mjs", example)]);
    parity::shoal(project.path(), "componentize app.mjs").expect(0);
    let node = Node::start().await;
    parity::supply_code(&node, "javascript");
    let front = json!({"source": project.path().join("app.wasm"), "routes": [{"host": HOST}], "next": "web"});
    node.apply(&app(&json!({"front": front, "web": {"source": guest("hello")}}))).expect(0);
    parity::keep_code(&node, "javascript");
    let answer = get(&node, "/page", &[]).await;
    assert_eq!((answer.body.as_str(), answer.header("x-frame-options")), ("Hello from Shoal! You asked for /page\n", "DENY"));
}
