//! Invalid input is rejected with an error that names the operation, the object and a remedy, and changes nothing.

use std::{fs, path::PathBuf, process::Command};

use cluster_tests::{
    eventually, guest,
    node::{self, CommandOutput, Node},
    raw,
};

fn manifest(name: &str, source: &str, host: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {source}\n      \
         routes: [{{host: {host}}}]\n"
    )
}

fn hello(name: &str, host: &str) -> String {
    manifest(name, &guest("hello").display().to_string(), host)
}

/// Applies a component made of `bytes` and expects an error that contains all `words`.
#[track_caller]
fn expect_rejected(node: &Node, bytes: &[u8], words: &[&str]) -> CommandOutput {
    let path = node.data().with_file_name("bad.wasm");
    fs::write(&path, bytes).unwrap();
    let output = node.apply(&manifest("bad", &path.display().to_string(), "bad.localhost")).expect(1);
    for word in words {
        assert!(output.err.contains(word), "`{word}` is not in\n{}", output.err);
    }
    assert!(!node.shoal(&["get", "apps"]).expect(0).out.contains("bad"), "a rejected app was written");
    output
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_components_that_cannot_run_with_a_remedy() {
    let node = Node::start().await;
    let preview1 = wat::parse_str(
        r#"(module (import "wasi_snapshot_preview1" "fd_write" (func (param i32 i32 i32 i32) (result i32))) (memory (export "memory") 1) (func (export "_start")))"#,
    )
    .unwrap();
    expect_rejected(&node, &preview1, &["E0202", "wasm-tools component new", "--adapt"]);
    let whole = fs::read(guest("hello")).unwrap();
    expect_rejected(&node, &whole[..whole.len() / 2], &["E0201"]);
    expect_rejected(&node, b"not wasm at all", &["E0201"]);
    let candidate =
        wat::parse_str(r#"(component (import "wasi:http/types@0.3.0-rc-2025-09-16" (instance)) (instance $i) (export "wasi:http/handler@0.3.0-rc-2025-09-16" (instance $i)))"#)
            .unwrap();
    expect_rejected(&node, &candidate, &["E0203"]);
    let unknown = wat::parse_str(r#"(component (import "acme:billing/ledger@1.2.0" (instance)))"#).unwrap();
    expect_rejected(&node, &unknown, &["E0204", "acme:billing/ledger@1.2.0", "help:"]);
    let silent = wat::parse_str("(component)").unwrap();
    expect_rejected(&node, &silent, &["E0205"]);
}

/// Users copy the samples. Those in other languages may not be built.
#[test]
fn every_sample_manifest_passes_lint() {
    let samples = guest("hello").ancestors().nth(4).unwrap().to_owned();
    let mut checked = 0;
    for sample in fs::read_dir(&samples).unwrap().map(|entry| entry.unwrap().path().join("app.yaml")).filter(|path| path.is_file()) {
        let output = CommandOutput::from(Command::new(cluster_tests::binary()).args(["lint", "-f"]).arg(&sample).output().unwrap());
        let errors: Vec<&str> = output.err.lines().filter(|line| line.starts_with("error") && !line.starts_with("error[E0207]")).collect();
        assert!(errors.is_empty(), "{}: {}", sample.display(), output.err);
        checked += 1;
    }
    assert!(checked > 10, "only {checked} samples in {}", samples.display());
}

#[tokio::test(flavor = "multi_thread")]
async fn route_conflict_names_the_owner() {
    let node = Node::start().await;
    node.apply(&hello("first", "same.localhost")).expect(0);
    let output = node.apply(&hello("second", "same.localhost")).expect(1);
    for word in ["E0401", "first/web", "same.localhost"] {
        assert!(output.err.contains(word), "`{word}` is not in\n{}", output.err);
    }
    assert!(!node.shoal(&["get", "apps"]).expect(0).out.contains("second"));
    assert_eq!(raw::get(&node.http, "same.localhost", "/").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_invalid_document_rejects_the_whole_apply() {
    let node = Node::start().await;
    let output =
        node.apply(&format!("{}---\n{}", hello("good", "good.localhost"), hello("bad", "bad.localhost").replace("routes", "rotues")));
    let output = output.expect(1);
    assert!(output.err.contains("E0102") && output.err.contains("routes"), "{}", output.err);
    assert!(!node.shoal(&["get", "apps"]).expect(0).out.contains("good"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_oversized_requests_and_keeps_serving() {
    let node = Node::start().await;
    node.apply(&manifest("echo", &guest("echo").display().to_string(), "echo.localhost")).expect(0);

    let huge = "POST / HTTP/1.1\r\nHost: echo.localhost\r\nContent-Length: 1073741824\r\n\r\n";
    let response = raw::exchange(&node.http, huge.as_bytes(), 1 << 16).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    assert!(response.contains("E0506"), "{response}");

    let headers: String = (0..10_000).map(|number| format!("X-Header-{number}: value\r\n")).collect();
    let response =
        raw::exchange(&node.http, format!("GET / HTTP/1.1\r\nHost: echo.localhost\r\n{headers}\r\n").as_bytes(), 1 << 16).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 431"), "{response}");

    let mut endless = b"POST / HTTP/1.1\r\nHost: echo.localhost\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    for _ in 0..12 {
        endless.extend_from_slice(b"100000\r\n");
        endless.resize(endless.len() + 0x10_0000, b'x');
        endless.extend_from_slice(b"\r\n");
    }
    let response = raw::exchange(&node.http, &endless, 64 << 20).await.unwrap();
    // The guest echoes the body until it exceeds the limit of 10 MiB: the response is 413 or incomplete.
    assert!(response.starts_with("HTTP/1.1 413") || !response.ends_with("0\r\n\r\n"), "a body beyond the limit was completed");

    let upload = "PUT /v1/artifacts/sha256:0000000000000000000000000000000000000000000000000000000000000000 HTTP/1.1\r\nHost: localhost\r\n\
                  Content-Length: 1073741824\r\n\r\n";
    let response = raw::exchange(&node.api, upload.as_bytes(), 1 << 16).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 413") && response.contains("E0409"), "{response}");

    assert_eq!(raw::get(&node.http, "echo.localhost", "/").await.unwrap().status, 200);
    assert_eq!(raw::get(&node.api, "localhost", "/healthz").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_websocket_upgrades_with_501() {
    let node = Node::start().await;
    node.apply(&hello("hello", "hello.localhost")).expect(0);
    let upgrade = "GET / HTTP/1.1\r\nHost: hello.localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let response = raw::exchange(&node.http, upgrade.as_bytes(), 4096).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 501") && response.contains("E0508"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_panic_returns_500_and_logs_a_backtrace() {
    let node = Node::start().await;
    node.apply(&manifest("crash", &guest("crash").display().to_string(), "crash.localhost")).expect(0);
    let answer = raw::get(&node.http, "crash.localhost", "/").await.unwrap();
    assert_eq!(answer.status, 500, "{answer:?}");
    assert!(!answer.body.contains("wasm") && !answer.body.contains("panicked"), "{answer:?}");
    let request = answer.header("x-request-id").to_owned();
    let log = eventually("the crash in the log", || {
        let output = node.shoal(&["logs", "crash", "--request", &request]);
        async move { output.out.contains("wasm backtrace").then_some(output.out) }
    })
    .await;
    assert!(log.contains("crash"), "no symbolized frame: {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_a_port_in_use_and_a_locked_data_directory() {
    let node = Node::start().await;
    let other = tempfile::tempdir().unwrap();
    let start = |data: PathBuf, http: &str| -> CommandOutput {
        let mut command: Command = node::server_command(&data, &other.path().join("ready.json"));
        command.args(["--http", http]).output().unwrap().into()
    };
    let output = start(other.path().join("data"), &node.http).expect(1);
    assert!(output.err.contains("E0601") && output.err.contains(&node.http) && output.err.contains("--http"), "{}", output.err);
    let output = start(node.data(), "127.0.0.1:0").expect(1);
    assert!(output.err.contains("E0602") && output.err.contains(&node.supervisor().as_raw_nonzero().to_string()), "{}", output.err);
    assert_eq!(raw::get(&node.api, "localhost", "/healthz").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_api_requires_tls_and_a_token() {
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--api", "0.0.0.0:0"]).await;
    let api = node.ready()["api"].as_str().unwrap().to_owned();
    assert!(api.starts_with("https://"), "{api}");
    let url = api.replace("0.0.0.0", "127.0.0.1");
    let data = node.data();
    let run_locally = |args: &[&str]| -> CommandOutput {
        let mut command = node.command(args);
        command.env_remove("SHOAL_SERVER").arg("--data-dir").arg(&data).output().unwrap().into()
    };
    let cluster = run_locally(&["member", "list", "-o", "json"]).expect(0).out;
    let digest = serde_json::from_str::<serde_json::Value>(&cluster).unwrap()["authority"].as_str().unwrap().to_owned();
    let token = |role: &str| {
        let made = run_locally(&["token", "create", role, "--role", role, "--ttl", "1h", "-o", "json"]).expect(0).out;
        serde_json::from_str::<serde_json::Value>(&made).unwrap()["token"].as_str().unwrap().to_owned()
    };
    let run_remotely = |token: Option<&str>, digest: &str, args: &[&str]| -> CommandOutput {
        let mut command = node.command(args);
        command.env("SHOAL_SERVER", &url).env("SHOAL_CA_DIGEST", digest);
        if let Some(token) = token {
            command.env("SHOAL_TOKEN", token);
        }
        command.output().unwrap().into()
    };
    let refused = run_remotely(None, &digest, &["get", "apps"]).expect(7);
    assert!(refused.err.contains("E0423"), "{refused:?}");
    let viewer = token("viewer");
    run_remotely(Some(&viewer), &digest, &["get", "apps"]).expect(0);
    assert!(run_remotely(Some(&viewer), &digest, &["whoami"]).expect(0).out.contains("viewer"));
    let refused = run_remotely(Some(&viewer), &digest, &["join-token", "create", "worker"]).expect(7);
    assert!(refused.err.contains("E0421"), "{refused:?}");
    run_remotely(Some(&token("admin")), &digest, &["join-token", "create", "worker"]).expect(0);
    let made = run_locally(&["token", "create", "ci", "--role", "deployer", "-n", "team", "--ttl", "1h", "-o", "json"]).expect(0).out;
    let bound = serde_json::from_str::<serde_json::Value>(&made).unwrap()["token"].as_str().unwrap().to_owned();
    for args in [&["delete", "app", "hello", "--yes"][..], &["rollout", "history", "app/hello"], &["logs", "hello"], &["why", "hello"]] {
        let elsewhere = [args, &["-n", "default"]].concat();
        let refused = run_remotely(Some(&bound), &digest, &elsewhere).expect(7);
        assert!(refused.err.contains("E0421"), "{args:?}: {refused:?}");
        // A token for one namespace selects it by default.
        assert_eq!(run_remotely(Some(&bound), &digest, args).code, 6, "{args:?}");
    }
    // The token sees only its own namespace, which is empty.
    for args in [&["events"][..], &["get", "instances", "-A"]] {
        let seen = run_remotely(Some(&bound), &digest, args);
        assert!(seen.code == 0 && !seen.out.contains("hello"), "{args:?}: {seen:?}");
    }
    let other = Node::start().await;
    let foreign = serde_json::from_str::<serde_json::Value>(&other.shoal(&["member", "list", "-o", "json"]).expect(0).out).unwrap();
    let refused = run_remotely(Some(&viewer), foreign["authority"].as_str().unwrap(), &["get", "apps"]);
    assert!(refused.code != 0 && refused.err.contains("E0610"), "{refused:?}");

    // After `login`, commands need neither an address nor a token. A failed login is not saved.
    let run_with_context = |args: &[&str]| -> CommandOutput { node.command(args).env_remove("SHOAL_SERVER").output().unwrap().into() };
    let login = |token: &str, name: &str| {
        let file = node.write("login.token", token);
        run_with_context(&["login", &url, "--ca-digest", &digest, "--token-file", file.to_str().unwrap(), "--name", name])
    };
    let refused = login(&viewer.replace(|sign: char| sign.is_ascii_lowercase(), "x"), "wrong");
    assert!(refused.code != 0, "{refused:?}");
    login(&viewer, "home").expect(0);
    assert!(run_with_context(&["whoami"]).expect(0).out.contains("viewer"));
    let contexts = run_with_context(&["context", "list"]).expect(0).out;
    assert!(contexts.contains("home") && !contexts.contains("wrong"), "{contexts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_rejects_writes_and_loses_none() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    fs::create_dir(&data).unwrap();
    let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=96m", "shoal-test"]).arg(&data).output().unwrap();
    if !mount.status.success() {
        test_support::skip(format!("a file system of its own needs the right to mount: {}", String::from_utf8_lossy(&mount.stderr)));
        return;
    }
    let _unmount = Unmount(data.clone());
    let node = Node::start_in(directory, &[]).await;
    node.apply(&hello("before", "before.localhost")).expect(0);
    let filler = data.join("filler");
    let _ = fs::write(&filler, vec![1_u8; 128 << 20]);
    let output = node.apply(&manifest("during", &guest("echo").display().to_string(), "during.localhost")).expect(1);
    assert!(output.err.contains("E0406") && output.err.contains("space"), "{}", output.err);
    assert_eq!(raw::get(&node.http, "before.localhost", "/").await.unwrap().status, 200);
    fs::remove_file(&filler).unwrap();
    eventually("a successful write", || {
        let output = node.apply(&manifest("after", &guest("echo").display().to_string(), "after.localhost"));
        async move { (output.code == 0).then_some(()) }
    })
    .await;
    let node = Node::start_in(node.cut_power(), &[]).await;
    let apps = node.shoal(&["get", "apps"]).expect(0).out;
    assert!(apps.contains("before") && apps.contains("after") && !apps.contains("during"), "{apps}");
}

struct Unmount(PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn lint_warns_about_mistyped_queues_and_topics() {
    let directory = tempfile::tempdir().unwrap();
    fs::copy(guest("hello"), directory.path().join("hello.wasm")).unwrap();
    let lint = |trigger: &str| {
        let manifest = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\n\
             spec: {{components: {{mailer: {{source: ./hello.wasm, triggers: {{messages: {trigger}}}}}}}}}\n---\n\
             apiVersion: shoal.dev/v1\nkind: Queue\nmetadata: {{name: orders}}\nspec: {{topics: {{placed: {{}}}}}}\n"
        );
        let file = directory.path().join("app.yaml");
        fs::write(&file, manifest).unwrap();
        CommandOutput::from(Command::new(cluster_tests::binary()).args(["lint", "-f"]).arg(&file).output().unwrap()).expect(0)
    };
    let warnings = lint("{from: ordrs, topic: placed, deadLetter: failed}").err;
    assert_eq!(warnings.matches("did you mean the Queue `orders`?").count(), 1, "{warnings}");
    assert!(lint("{from: orders, topic: paid}").err.contains("the Queue `orders` has: placed"));
    for trigger in ["{from: orders, topic: placed}", "{from: elsewhere, topic: paid}"] {
        assert!(lint(trigger).out.contains("no problems found"), "{trigger}");
    }
}
