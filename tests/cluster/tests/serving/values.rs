//! Configs, Secrets and Namespaces with the real binary: how guests receive values and updates, and that secrets leak nowhere else.

use std::{fs, path::Path, process::Stdio};

use bytes::Bytes;
use cluster_tests::{
    eventually, guest,
    node::{CommandOutput, Node, kill},
    raw,
    tls::{Authority, connect, send_h1},
};
use http::Request;
use http_body_util::Full;
use rustix::process::{Signal, kill_process};

/// Only guests may output this secret.
const CANARY: &str = "canary-4c1f0b7e";

/// An App that refers to the Config and the Secret below.
fn app() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: settings}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         env: {{PLACE: here}}\n      config: {{config: colors}}\n      secrets: {{PASSWORD: {{secret: db, key: password}}}}\n      \
         routes: [{{host: settings.localhost}}]\n",
        guest("settings").display()
    )
}

fn config(color: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {{name: colors}}\nspec: {{data: {{color: {color}}}}}\n")
}

fn secret(password: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: db}}\nspec: {{data: {{password: {password}}}}}\n")
}

async fn response_body(node: &Node) -> Option<String> {
    raw::get(&node.http, "settings.localhost", "/").await.ok().filter(|answer| answer.status == 200).map(|answer| answer.body)
}

async fn until_served(node: &Node, line: &str) {
    eventually(line, || async { response_body(node).await.filter(|body| body.lines().any(|found| found == line)) }).await;
}

fn run(node: &Node, command: &str, manifest: &str) -> CommandOutput {
    let path = node.write("values.yaml", manifest);
    node.shoal(&[command, "-f", path.to_str().unwrap()])
}

/// Every file below `directory` that contains `text`.
fn files_containing(directory: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files_containing(&path, text));
        } else if fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes())) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn sets_and_unsets_single_keys_of_a_secret() {
    let node = Node::start().await;
    let from_file = |key: &str, value: &str| format!("--from-file={key}={}", node.write(key, value).display());
    let keys = || {
        let secret: serde_json::Value = serde_json::from_str(&node.shoal(&["get", "secret", "db", "-o", "json"]).expect(0).out).unwrap();
        secret["status"]["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    let start = |key| node.command(&["secret", "set", "db", &from_file(key, "one")]).stdout(Stdio::null()).spawn().unwrap();
    for mut command in ["a", "b", "c", "d", "password"].map(start) {
        assert!(command.wait().unwrap().success());
    }
    assert_eq!(keys(), "a b c d password");
    run(&node, "apply", &format!("{}---\n{}", app(), config("blue"))).expect(0);
    until_served(&node, "env PASSWORD=one").await;
    node.shoal(&["secret", "set", "db", &from_file("password", "two")]).expect(0);
    node.shoal(&["secret", "unset", "db", "a", "b"]).expect(0);
    until_served(&node, "env PASSWORD=two").await;
    for (key, code) in [("password", "E0417"), ("a", "E0402")] {
        let refused = node.shoal(&["secret", "unset", "db", "c", key]);
        assert!(refused.code != 0 && refused.err.contains(code), "{refused:?}");
    }
    assert_eq!(keys(), "c d password");
    let replaced = node.shoal(&["secret", "set", "db", "--yes", &from_file("password", "three")]).expect(0);
    assert_eq!((keys().as_str(), replaced.err.contains("removed: c, d")), ("password", true), "{replaced:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_values_without_a_revision_and_leaks_no_secret() {
    let node = Node::start().await;
    let first = format!("{CANARY}-1");
    let all = format!("{}---\n{}---\n{}", app(), config("blue"), secret(&first));
    run(&node, "plan", &all).expect(2);
    run(&node, "apply", &all).expect(0);
    let body = response_body(&node).await.expect("an answer");
    for line in ["config color=blue", &format!("config PASSWORD={first}"), &format!("env PASSWORD={first}"), "env PLACE=here"] {
        assert!(body.lines().any(|found| found == line), "`{line}` is not in\n{body}");
    }
    assert!(run(&node, "diff", &all).expect(0).out.is_empty(), "`diff` lists unchanged values");

    let second = format!("{CANARY}-2");
    let planned = run(&node, "plan", &secret(&second)).expect(2);
    assert!(planned.out.contains("data.password: (another value)") && !planned.out.contains(CANARY), "{}", planned.out);
    let applied = run(&node, "apply", &secret(&second)).expect(0);
    assert!(applied.out.contains("secret/db changed"), "{}", applied.out);
    until_served(&node, &format!("env PASSWORD={second}")).await;
    run(&node, "apply", &config("green")).expect(0);
    until_served(&node, "config color=green").await;
    let revisions = node.shoal(&["get", "revisions", "settings", "-o", "name"]).expect(0).out;
    assert_eq!(revisions.lines().count(), 1, "{revisions}");

    // A restarted worker serves with the previous values, even without a control plane.
    let control_plane = node.child("control-plane").expect("a control plane");
    kill_process(control_plane, Signal::STOP).unwrap();
    kill(node.child("worker").expect("a worker"));
    until_served(&node, &format!("env PASSWORD={second}")).await;
    kill_process(control_plane, Signal::CONT).unwrap();

    let refused = node.shoal(&["delete", "secret", "db", "--yes"]).expect(7);
    assert!(refused.err.contains("E0417") && refused.err.contains("settings"), "{}", refused.err);
    let mut outputs = refused.err;
    for question in [
        &["get", "secret", "db", "-o", "yaml"][..],
        &["get", "app", "settings", "-o", "json"],
        &["describe", "secret", "db"],
        &["secret", "list"],
        &["events"],
        &["audit"],
        &["logs", "settings", "--access"],
    ] {
        let CommandOutput { out, err, .. } = node.shoal(question).expect(0);
        outputs += &format!("{out}{err}");
    }
    assert!(outputs.contains("password") && !outputs.contains(CANARY), "{outputs}");
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.expect("metrics").body;
    let shown = format!("{}{metrics}", node.log());
    assert!(!shown.contains(CANARY), "a log or metric contains a secret");
    assert_eq!(files_containing(&node.data(), CANARY), Vec::<String>::new());

    // After a power loss the worker's memory is empty, and a server sends the secrets again.
    let directory = node.cut_power();
    let node = Node::start_in(directory, &[]).await;
    until_served(&node, &format!("env PASSWORD={second}")).await;
    assert_eq!(files_containing(&node.data(), CANARY), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_secret_version_stays_and_undo_uses_the_newest() {
    let node = Node::start().await;
    run(&node, "apply", &format!("{}---\n{}---\n{}", app(), config("blue"), secret("one"))).expect(0);
    run(&node, "apply", &app().replace("PLACE: here", "PLACE: there").replace("key: password", "key: password, version: 1")).expect(0);
    run(&node, "apply", &secret("two")).expect(0);
    let version = node.shoal(&["get", "secret", "db", "-o", "json"]).expect(0).out;
    assert!(version.contains("\"number\": 2"), "{version}");
    until_served(&node, "env PLACE=there").await;
    assert!(response_body(&node).await.expect("an answer").contains("env PASSWORD=one\n"), "a pinned version changed");
    node.shoal(&["rollout", "undo", "app/settings"]).expect(0);
    until_served(&node, "env PLACE=here").await;
    assert!(response_body(&node).await.expect("an answer").contains("env PASSWORD=two\n"), "an undo restored an old secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_the_renewed_certificate_of_a_tls_secret() {
    let (directory, old, new, other) = (Authority::new(), Authority::new(), Authority::new(), Authority::new());
    let place = tempfile::tempdir().unwrap();
    let certificates = place.path().join("certificates");
    fs::create_dir(&certificates).unwrap();
    directory.write(&certificates, "hello.localhost");
    let path = certificates.to_str().unwrap().to_owned();
    let node = Node::start_in(place, &["--https", "127.0.0.1:0", "--cert-dir", &path]).await;
    let files = node.data().with_file_name("pair");
    fs::create_dir(&files).unwrap();
    let tls = "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: web}\nspec:\n  type: tls\n  data:\n    \
               tls.crt: {fromFile: ./pair/hello.localhost.crt}\n    tls.key: {fromFile: ./pair/hello.localhost.key}\n";
    let app = |tls: &str| {
        let hello = guest("hello");
        format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
             routes: [{{host: hello.localhost{tls}}}]\n",
            hello.display()
        )
    };
    run(&node, "apply", &app("")).expect(0);
    connect(&node.https, "hello.localhost", &directory.client(&[])).await.expect("the certificate of the directory");

    old.write(&files, "hello.localhost");
    other.write(&certificates.with_file_name("data").with_file_name("pair"), "other");
    fs::copy(files.join("other.key"), files.join("hello.localhost.key")).unwrap();
    let refused = run(&node, "apply", tls).expect(1);
    assert!(refused.err.contains("E0513") && refused.err.contains("the key does not belong"), "{}", refused.err);
    assert!(!format!("{}{}", refused.err, node.log()).contains("PRIVATE KEY"));

    old.write(&files, "hello.localhost");
    run(&node, "apply", &format!("{}---\n{tls}", app(", tls: {secret: web}"))).expect(0);
    eventually("the certificate of the secret", || async { connect(&node.https, "hello.localhost", &old.client(&[])).await.ok() }).await;
    new.write(&files, "hello.localhost");
    run(&node, "apply", tls).expect(0);
    let stream =
        eventually("the new certificate", || async { connect(&node.https, "hello.localhost", &new.client(&["http/1.1"])).await.ok() })
            .await;
    let request = Request::get("https://hello.localhost/").header("host", "hello.localhost").body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send_h1(stream, request).await.unwrap().status, 200);
    // The worker stores its own key, and never that of a Secret.
    let held = files_containing(&node.data(), "PRIVATE KEY");
    let of_worker: Vec<_> = held.iter().filter(|path| path.contains("/worker/") && !path.contains("/worker/identity/")).collect();
    assert!(of_worker.is_empty(), "{of_worker:?}");

    node.apply_confirmed(&app("")).expect(0);
    eventually("the certificate of the directory again", || async {
        connect(&node.https, "hello.localhost", &directory.client(&[])).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_namespace_hosts_and_quota() {
    let node = Node::start().await;
    let namespace =
        "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\nspec: {hosts: [\"*.team.test\"], quota: {apps: 1}}\n";
    let app = |name: &str, host: &str| {
        let hello = guest("hello");
        format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}, namespace: team}}\nspec:\n  components:\n    web:\n      \
             source: {}\n      routes: [{{host: {host}}}]\n",
            hello.display()
        )
    };
    // The Namespace is below the App in the manifest and applies to it.
    let refused = run(&node, "apply", &format!("{}---\n{namespace}", app("one", "elsewhere.test"))).expect(7);
    for word in ["E0418", "team", "elsewhere.test"] {
        assert!(refused.err.contains(word), "`{word}` is not in {}", refused.err);
    }
    assert_eq!(node.shoal(&["get", "namespace", "team"]).code, 6, "a part of a rejected manifest was written");
    run(&node, "apply", &format!("{}---\n{namespace}", app("one", "one.team.test"))).expect(0);
    let second = run(&node, "apply", &app("two", "two.team.test")).expect(7);
    assert!(second.err.contains("E0418") && second.err.contains("quota"), "{}", second.err);

    let printed = node.shoal(&["get", "namespace", "team", "-o", "yaml"]).expect(0).out;
    assert!(run(&node, "apply", &printed).expect(0).out.contains("namespace/team unchanged"));
    let wider = printed.replace("apps: 1", "apps: 2");
    run(&node, "apply", &wider).expect(0);
    let stale = run(&node, "apply", &wider.replace("apps: 2", "apps: 3")).expect(9);
    assert!(stale.err.contains("E0403"), "{}", stale.err);
    run(&node, "apply", &app("two", "two.team.test")).expect(0);
    let in_use = node.shoal(&["delete", "namespace", "team", "--yes"]).expect(7);
    assert!(in_use.err.contains("E0417") && in_use.err.contains("team/one"), "{}", in_use.err);
    for name in ["one", "two"] {
        node.shoal(&["-n", "team", "delete", "app", name, "--yes"]).expect(0);
        node.shoal(&["-n", "team", "wait", &format!("app/{name}"), "--for", "deleted"]).expect(0);
    }
    node.shoal(&["delete", "namespace", "team", "--yes"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn host_belongs_to_one_namespace_unless_shared() {
    let node = Node::start().await;
    let app = |namespace: &str, host: &str, path: &str| {
        let hello = guest("hello");
        format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: web, namespace: {namespace}}}\nspec:\n  components:\n    web:\n      \
             source: {}\n      routes: [{{host: {host}, path: {path}}}]\n",
            hello.display()
        )
    };
    run(&node, "apply", &app("bank", "\"*.bank.test\"", "/")).expect(0);
    for command in ["plan", "apply"] {
        let refused = run(&node, command, &app("team", "pay.bank.test", "/login")).expect(7);
        for word in ["E0419", "pay.bank.test", "*.bank.test", "`bank`"] {
            assert!(refused.err.contains(word), "`{word}` is not in {}", refused.err);
        }
    }
    let shared = "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\nspec: {hosts: [pay.bank.test]}\n";
    run(&node, "apply", &format!("{}---\n{shared}", app("team", "pay.bank.test", "/login"))).expect(0);
    run(&node, "apply", &app("bank", "\"*.bank.test\"", "/new")).expect(0);
    let answer = eventually("both are served", || async {
        let theirs = raw::get(&node.http, "pay.bank.test", "/login").await.ok().filter(|answer| answer.status == 200);
        let own = raw::get(&node.http, "shop.bank.test", "/new").await.ok().filter(|answer| answer.status == 200);
        theirs.zip(own)
    })
    .await;
    assert_eq!((answer.0.status, answer.1.status), (200, 200));
}
