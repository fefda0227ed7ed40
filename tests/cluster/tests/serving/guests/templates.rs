//! Every project of `shoal new` builds, passes its own test and serves. A language whose toolchain is missing is skipped.
//!
//! The projects stay in the user's cache with their tools, and are built again only when `shoal new` writes something else.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use bytes::Bytes;
use cluster_tests::{
    binary, engines,
    node::{CommandOutput, Node},
    raw,
};
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

use crate::guests::parity::{cache_directory, keep_code, node_with_code};

/// Marks a project that was built and passed its test.
const BUILT: &str = "built";

#[tokio::test(flavor = "multi_thread")]
async fn rust_project_serves() {
    let libraries = shell(Path::new("."), "test -d \"$(rustc --print target-libdir --target wasm32-wasip2)\"");
    if libraries.code != 0 {
        return test_support::skip("the target is missing: `rustup target add wasm32-wasip2`");
    }
    check("rust", "cargo test --target-dir target").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn javascript_project_serves() {
    if engines::available(&["javascript"]) {
        check("javascript", "npm test").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn typescript_project_serves() {
    if engines::available(&["javascript"]) {
        check("typescript", "npm test").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn python_project_serves() {
    let install = "python3 -m venv .venv && .venv/bin/pip install --quiet -r requirements.txt";
    if engines::available(&["python"]) {
        check("python", &format!("{install} && .venv/bin/python -m unittest discover tests")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn go_project_serves() {
    check("go", "go test ./src/...").await;
}

async fn check(language: &str, own_test: &str) {
    let cache = cache_directory();
    fs::create_dir_all(&cache).unwrap();
    // One language at a time, also among checkouts: each build and compilation takes all cores.
    let turn = fs::File::create(cache.join("lock")).unwrap();
    turn.lock().unwrap();
    let project = cache.join(language);
    update(&project, language);
    // The tools of a project without a script are those of this program.
    if !project.join(BUILT).exists() || !project.join("build.sh").exists() {
        let build = shell(&project, &format!("'{}' build -f app.yaml", binary().display()));
        if build.code != 0 && build.err.contains(" is needed: ") {
            return test_support::skip(build.err.replace('\n', " "));
        }
        if build.code != 0 && !is_online(&project, language) {
            return test_support::skip("the package registry cannot be reached");
        }
        build.expect(0);
        shell(&project, own_test).expect(0);
        fs::write(project.join(BUILT), "").unwrap();
    }

    let node = node_with_code(language).await;
    let manifest = fs::read_to_string(project.join("app.yaml")).unwrap().replace("GREETING: Hello", "GREETING: Moin");
    let changed = project.join("changed.yaml");
    fs::write(&changed, manifest).unwrap();
    node.shoal(&["apply", "-f", changed.to_str().unwrap(), "--accept-permissions"]).expect(0);
    assert_eq!(send(&node, "GET", "/", "").await, (200, json!({"message": "Moin, world!"})));
    assert_eq!(send(&node, "POST", "/", r#"{"name": "Zoë"}"#).await, (200, json!({"message": "Moin, Zoë!"})));
    assert_eq!(send(&node, "POST", "/", "{").await.0, 400);
    for visits in 1..=2 {
        assert_eq!(send(&node, "POST", "/visits", "").await, (200, json!({"visits": visits})));
    }
    keep_code(&node, language);
    assert_eq!(node.stop().await, 0);
}

fn is_online(project: &Path, language: &str) -> bool {
    let probe = match language {
        "rust" => "cargo info wstd",
        "python" => "python3 -m pip index versions --retries 0 componentize-py",
        _ => "npm view --prefer-online --fetch-retries 0 hono version",
    };
    shell(project, probe).code == 0
}

/// Makes the files of `project` those of a new project, and keeps what earlier builds installed.
fn update(project: &Path, language: &str) {
    let fresh = tempfile::tempdir().unwrap();
    let new = Command::new(binary()).args(["new", "shop", "--language", language]).current_dir(fresh.path()).output().unwrap();
    CommandOutput::from(new).expect(0);
    let mut files = BTreeMap::new();
    collect(&fresh.path().join("shop"), Path::new(""), &mut files);
    let record = project.join("files.json");
    let earlier: BTreeMap<PathBuf, String> = serde_json::from_slice(&fs::read(&record).unwrap_or_default()).unwrap_or_default();
    if earlier == files {
        return;
    }
    for path in earlier.keys().map(PathBuf::as_path).chain([Path::new(BUILT)]) {
        let _ = fs::remove_file(project.join(path));
    }
    for (path, text) in &files {
        let path = project.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    fs::write(record, serde_json::to_vec(&files).unwrap()).unwrap();
}

fn collect(root: &Path, below: &Path, files: &mut BTreeMap<PathBuf, String>) {
    for entry in fs::read_dir(root.join(below)).unwrap() {
        let path = below.join(entry.unwrap().file_name());
        if root.join(&path).is_dir() {
            collect(root, &path, files);
        } else {
            let text = fs::read_to_string(root.join(&path)).unwrap();
            files.insert(path, text);
        }
    }
}

fn shell(directory: &Path, line: &str) -> CommandOutput {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(directory).stdin(Stdio::null());
    // The lints of this workspace are not those of a project.
    command.env_remove("RUSTC_WORKSPACE_WRAPPER").output().unwrap().into()
}

async fn send(node: &Node, method: &str, path: &str, body: &'static str) -> (u16, Value) {
    let request = Request::builder().method(method).uri(path).header("host", "shop.localhost");
    let answer = raw::send(&node.http, request.body(Full::new(Bytes::from_static(body.as_bytes()))).unwrap()).await.unwrap();
    (answer.status, serde_json::from_str(&answer.body).unwrap_or_else(|_| panic!("{answer:?}\n{}", node.shoal(&["logs", "shop"]).out)))
}
